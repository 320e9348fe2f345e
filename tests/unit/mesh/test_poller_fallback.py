"""The event loop runs without the poller if any private part of trio is missing or has changed."""

import os
import re
import select
import shutil
import subprocess
import sys
from collections import deque
from math import inf
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import trio._core._run

from daemon.config.home import Home
from mesh.loop.poller import UnknownTrioError, create_poller
from tests.e2e.cluster import cluster
from tests.unit.test_house import PACKAGES, ROOT

PRIVATE_NAMES = (
    *("_run", "GLOBAL_RUN_CONTEXT", "runner", "runq", "io_manager", "_epoll"),
    *("deadlines", "next_deadline", "waiting_for_idle"),
)

PROGRAM = """
import os, trio
from mesh.loop.clock import Alarm, fallback_warning, run, watch_readable

async def main():
    here, there = os.pipe()
    clock = trio.lowlevel.current_clock()
    await trio.sleep(0.001)
    clock.schedule(Alarm(lambda: os.write(there, b"x")), 0, 0)
    await watch_readable(here, lambda: not os.read(here, 1))
    print(fallback_warning())

run(main)
"""


def trio_without(name: str, folder: Path) -> dict[str, str]:
    """Make a working copy of trio in which a name was changed, and return the variables that select it."""
    copy = shutil.copytree(Path(trio.__file__).parent, folder / "trio", ignore=shutil.ignore_patterns("_tests"))
    for path in copy.rglob("*.py"):
        text, count = re.subn(rf"\b_?{name}\b", r"\g<0>_renamed", path.read_text())
        if count:
            path.write_text(text)
        if path.stem == name:
            path.rename(path.with_stem(f"{name}_renamed"))
    return {"PYTHONPATH": str(folder)}


@pytest.mark.parametrize("name", PRIVATE_NAMES)
def test_sockets_and_timers_work_with_a_trio_that_lacks_a_name(name, tmp_path):
    environment = os.environ | trio_without(name, tmp_path)
    done = subprocess.run([sys.executable, "-c", PROGRAM], env=environment, capture_output=True, text=True, timeout=60)
    assert (done.returncode, done.stderr) == (0, "")
    assert "direct socket polling is off" in done.stdout
    assert name in done.stdout


@pytest.mark.parametrize(
    "change",
    [
        {"runq": object()},
        {"runq": ([], [])},
        {"waiting_for_idle": lambda: False},
        {"deadlines": SimpleNamespace(next_deadline=inf)},
        {"deadlines": SimpleNamespace(next_deadline=lambda: None)},
        {"deadlines": SimpleNamespace(next_deadline=lambda now: inf)},
        {"deadlines": SimpleNamespace(next_deadline=lambda: [][0])},
        {"io_manager": SimpleNamespace(_epoll=0)},
        {"io_manager": SimpleNamespace(_epoll=None)},
    ],
)
def test_a_part_of_another_shape_is_refused_at_the_start(change, monkeypatch):
    with select.epoll() as epoll:
        deadlines, io_manager = SimpleNamespace(next_deadline=lambda: inf), SimpleNamespace(_epoll=epoll)
        double = SimpleNamespace(runq=deque(), waiting_for_idle={}, deadlines=deadlines, io_manager=io_manager)
        monkeypatch.setattr(trio._core._run, "GLOBAL_RUN_CONTEXT", SimpleNamespace(runner=double))
        create_poller().close()
        vars(double).update(change)
        with pytest.raises(UnknownTrioError):
            create_poller()


def test_only_the_poller_uses_private_names_and_all_of_them_are_tested():
    files = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]
    private = re.compile(r"\btrio(\.\w+)*(\.| import (.*, )?)_[a-zA-Z]")
    assert [path.name for path in files if private.search(path.read_text())] == ["poller.py"]
    used = re.findall(r"\b(?:runner|_trio)\.([\w.]+)", (ROOT / "mesh/loop/poller.py").read_text())
    assert {name for path in used for name in path.split(".")} <= set(PRIVATE_NAMES)


@pytest.mark.slow
def test_a_mesh_runs_sql_without_the_poller_and_each_node_logs_that_once(tmp_path):
    with cluster(tmp_path / "mesh") as mesh:
        mesh.environment = trio_without("deadlines", tmp_path)
        first, second = mesh.start(2)
        created = first.run("db", "query", "CREATE TABLE notes AS SELECT 41 + 1 AS answer")
        assert created.status == 0, created.err
        assert "42" in second.run("db", "query", "SELECT answer FROM notes").out
        logs = [Home(node.home).daemon_log.read_text() for node in mesh.nodes]
        assert [log.count("direct socket polling is off") for log in logs] == [1, 1]
