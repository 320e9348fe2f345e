"""A snapshot whose pause is ended by a stop of the app."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest

from bench.meshes import scratch
from scheduler.runtimes.process import RECORD_NAME, read_record
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.shim_memory import descendants
from tests.acceptance.test_projects import succeeded, write
from tests.e2e.cluster import cluster, wait_until
from tests.tools.restic import require_restic

MANIFEST = "name: busy\nkind: worker\ncommand: python main.py\nvolumes: {data: {path: data, snapshots: manual}}\n"
PROGRAM = """
import time
with open("data/large", "wb", buffering=0) as file:
    file.write(b"x" * (64 << 20))
    print("written", flush=True)
    while True:
        file.write(b"x")
        time.sleep(0.01)
"""


def processes_under(folder: Path) -> list[int]:
    """Return the processes of the runs that have their records in this folder."""
    records = (read_record(path.parent) for path in folder.rglob(RECORD_NAME))
    return [pid for each in records if each and each.exit is None for pid in descendants(each.shim_pid)]


def is_paused(pid: int) -> bool:
    return read_file(f"/proc/{pid}/stat").rpartition(b")")[2].split()[:1] == [b"T"]


@pytest.mark.nightly
def test_a_stop_during_the_pause_fails_neither_and_opens_no_alert(tmp_path: Path) -> None:
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        [node] = mesh.start(1)
        succeeded(node.run("deploy", str(write(tmp_path, {"app.yaml": MANIFEST, "main.py": PROGRAM}))))
        wait_until("the file is written", lambda: "written" in node.run("apps", "logs", "busy").out)
        program = processes_under(node.home / "apps")[-1]
        with node.begin("volumes", "snapshot", "busy") as snapshot:
            jobs = node.home / "volumes/busy/.jobs"
            wait_until("the worker runs", lambda: processes_under(jobs), poll_s=0.01)
            [record] = filter(None, map(read_record, jobs.glob("work/run-*")))
            wait_until("the app is paused", lambda: is_paused(program), poll_s=0.001)
            for pid in (workers := descendants(record.shim_pid)):
                os.kill(pid, signal.SIGSTOP)
            assert is_paused(program)
            with node.begin("apps", "stop", "busy") as stop:
                wait_until("the pause has ended", lambda: not is_paused(program))
                for pid in workers:
                    os.kill(pid, signal.SIGCONT)
                for command in (stop, snapshot):
                    errors = command.communicate()[1]
                    assert command.returncode == 0, errors
        assert len(node.client.get("/v1/volumes/busy/snapshots")["snapshots"]) == 1
        assert node.client.get("/v1/alerts")["alerts"] == []
