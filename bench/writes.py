"""Claim: a node that has little to do writes little to its disk.

Each part runs a new mesh on an ext4 file system of its own, on a loop device, and counts the sectors that the device
receives during `--count` seconds. The count includes the journal, and no other program's writes. The full size covers
one round of PostgreSQL's archiving, and two of its checkpoints. It needs root.

docs/reference/measurements.md has the method.
"""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.harness import Claim, Figure, Run, main
from bench.meshes import moment, scratch, unmeasured
from bench.reference import DAY_S, device_bytes
from bench.samples import NotMeasuredError
from daemon.config.home import sync_file_system
from scheduler.postgres.archive import SEGMENT_BYTES
from scheduler.postgres.settings import WAL_KEEP_KB
from tests.e2e import isolation
from tests.e2e.cluster import Cluster, Daemon, cluster
from tests.e2e.git_server import git_server
from tests.e2e.managed_postgres import connect, postgres_cluster, wait_for_copies
from tests.e2e.postgres_clients import superuser_on

FULL_S = 600
REST_S = 60
STEP_S = 3
WRITE_BACK_S = 30
"""Linux's default for `vm.dirty_expire_centisecs`. A machine that waits longer would hide repeated writes of a page."""

PARTS = {
    "site": "a static site",
    "git": "a static site that follows a Git branch",
    "postgres": "PostgreSQL without a client",
    "commits": f"PostgreSQL with a commit every {STEP_S} s",
    "laptop": f"PostgreSQL with a commit every {STEP_S} s, beside a part-time node",
}

Step = Callable[[], object]


def measure(run: Run) -> None:
    if not isolation.can_be_apart():
        raise NotMeasuredError("mounting a loop device needs root")
    isolation.move_apart()
    for part in run.parts:
        run.note(PARTS[part])
        start = _site if part in ("site", "git") else _postgres
        with unmeasured(), _own_device() as folder, start(folder, part) as (mesh, step):
            # The set-up's last WAL is archived up to ten minutes later.
            _written(folder, step, min(REST_S, run.count) + run.count * (part == "postgres"))
            per_day = _written(folder, step, run.count) / run.count * DAY_S / 1e6
            basis = f"sum of {len(mesh.nodes)} nodes, {run.count} s, extrapolated"
            run.figure(Figure(f"disk writes, {PARTS[part]}", per_day, "MB a day", basis))


@contextmanager
def _own_device() -> Iterator[Path]:
    with scratch() as outer, scratch() as folder:
        # Without these options, the kernel would fill the inode tables in the background.
        options = "lazy_itable_init=0,lazy_journal_init=0"
        subprocess.run(["mkfs.ext4", "-q", "-E", options, outer / "image", "16G"], check=True, capture_output=True)
        subprocess.run(["mount", "-o", "loop", outer / "image", folder], check=True, capture_output=True)
        try:
            yield folder
        finally:
            subprocess.run(["umount", "--lazy", folder], check=True)


def _written(folder: Path, step: Step, seconds: int) -> int:
    """Call `step` regularly for this long, and return the bytes that the folder's device has received."""
    sync_file_system(folder)
    before, began = device_bytes(folder), time.monotonic()
    for elapsed_s in range(STEP_S, seconds + 1, STEP_S):
        step()
        time.sleep(max(0.0, began + elapsed_s - time.monotonic()))
        if elapsed_s % WRITE_BACK_S == 0:
            sync_file_system(folder)
    sync_file_system(folder)
    after = device_bytes(folder)
    if before is None or after is None:
        raise NotMeasuredError("the kernel has no counters for the loop device")
    return after - before


@contextmanager
def _site(folder: Path, part: str) -> Iterator[tuple[Cluster, Step]]:
    with scratch() as served, git_server(served) as server, cluster(folder) as mesh:
        (node,), repository = mesh.start(1, "--local-git-hosts", server.host), server.repository("site")
        repository.commit({"app.yaml": "name: site\nruntime: static\n", "index.html": "Hello"})
        done = node.run("deploy", repository.url, *["--follow"] * (part == "git"))
        assert done.status == 0, done.err
        yield mesh, lambda: None


@contextmanager
def _postgres(folder: Path, part: str) -> Iterator[tuple[Cluster, Step]]:
    copies = 1 if part == "laptop" else 3
    with postgres_cluster(folder, copies) as mesh, connect(mesh.nodes[0]) as client:
        if part == "laptop":
            mesh.add("--part-time")
        client.execute("CREATE TABLE beats (id serial PRIMARY KEY, at timestamptz DEFAULT now())")
        _age(wait_for_copies(mesh, copies))
        yield mesh, lambda: part != "postgres" and client.execute("INSERT INTO beats DEFAULT VALUES")


def _age(nodes: list[Daemon]) -> None:
    """Pass the first hours, in which a server creates WAL segments instead of reusing old ones."""
    waiting = "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'"
    with superuser_on(nodes[0], "first") as primary:
        for _ in range((WAL_KEEP_KB << 10) // SEGMENT_BYTES + 6):
            primary.execute("SELECT pg_logical_emit_message(true, '', '')")
            primary.execute("SELECT pg_switch_wal()")
    for node in nodes:
        with superuser_on(node, "first") as member:
            moment("the WAL to be archived", lambda: member.execute(waiting).fetchone() == (0,), 120.0)
            member.execute("CHECKPOINT")


CLAIM = Claim("writes", __doc__ or "", measure, smoke=6, full=FULL_S, realtime=False, parts=tuple(PARTS))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
