"""The child process that copies, checks or deletes a node's data folders.

It runs in the containers' user namespace if the node's user could not otherwise read their files.
"""

from __future__ import annotations

import os
import resource
import sqlite3
import sys
import time
from pathlib import Path
from typing import Any

from daemon.base.child_job import progress, run_job
from daemon.base.sizes import format_size
from daemon.config.home import DATA_FOLDERS
from daemon.disk.tree_copy import NO_ROOM, WORK, Check, Copy, Pass
from daemon.disk.walk import Walk
from mesh.errors import DiskError, ExhaustedError
from scheduler.agent.closed_folders import remove_tree
from scheduler.volumes.tools.worker.settling import sync_file_system

ROUNDS_MAX = 3
SHORT_ROUND_S = 10.0
"""After a round of copying and checking that is this short, little is left for the time when the node is stopped."""

SPARE_BYTES_MAX, SPARE_SHARE = 1 << 30, 0.05
MEASURE_S = 600.0
PROGRESS_EVERY_S = 1.0
DEPTH_MAX = 100_000


def _size_bytes(root: Path) -> int:
    """Return the space that the data folders take. It is too low if they cannot be measured completely."""
    walk = Walk({"": "data"}, (), (), MEASURE_S)
    for name in DATA_FOLDERS:
        if (root / name).is_dir():
            walk.run(str(root / name))
    return walk.sizes["data"]


def _check_room(target: Path, total_bytes: int) -> None:
    disk = os.statvfs(target)
    spare_bytes = min(SPARE_BYTES_MAX, int(SPARE_SHARE * disk.f_blocks * disk.f_frsize))
    free_bytes = disk.f_bavail * disk.f_frsize + _size_bytes(target)
    if total_bytes + spare_bytes > free_bytes:
        raise ExhaustedError(
            f"the disk of {target} is too small",
            why=f"the data takes {format_size(total_bytes)}, and the disk has {format_size(free_bytes)} free, "
            f"of which {format_size(spare_bytes)} must stay free",
            hint="free some space on it, or choose another disk",
            code=NO_ROOM,
        )


def _run(kind: type[Pass], source: Path, target: Path, *, is_live: bool, total_bytes: int = 0) -> None:
    done_bytes, shown_at = 0, time.monotonic()
    activity = "copying" if kind is Copy else "checking"

    def advance(size_bytes: int) -> None:
        nonlocal done_bytes, shown_at
        done_bytes += size_bytes
        if total_bytes and time.monotonic() >= shown_at + PROGRESS_EVERY_S:
            shown_at = time.monotonic()
            progress(f"{activity}: {min(99, 100 * done_bytes // total_bytes)}% of {format_size(total_bytes)}")

    progress(f"{activity} {format_size(total_bytes) if is_live else 'the last changes'}")
    kind(source, target, is_live=is_live, advance=advance).run(DATA_FOLDERS)


def copy_live(source: Path, target: Path) -> None:
    """Copy and check as much as possible while the node runs."""
    progress("measuring the data")
    total_bytes = _size_bytes(source)
    _check_room(target, total_bytes)
    for _ in range(ROUNDS_MAX):
        began = time.monotonic()
        for kind in (Copy, Check):
            _run(kind, source, target, is_live=True, total_bytes=total_bytes)
        if time.monotonic() - began < SHORT_ROUND_S:
            return


def finish(source: Path, target: Path) -> None:
    """Copy the rest, and return only if the whole copy is equal and durable. Nothing may be using the folders."""
    for kind in (Copy, Check):
        _run(kind, source, target, is_live=False)
    _delete(target / WORK)
    sync_file_system(str(target))


def _delete(folder: Path) -> None:
    remove_tree(folder)
    if os.path.lexists(folder):
        raise DiskError(f"cannot delete all of {folder}", hint="check its disk, and the owners of its files")


def _work(job: dict[str, Any]) -> dict[str, Any]:
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))  # each level of a tree takes two descriptors
    sys.setrecursionlimit(DEPTH_MAX)
    target = Path(job["target"])
    try:
        if job["task"] == "delete":
            for name in (*DATA_FOLDERS, WORK):
                _delete(target / name)
        elif job["task"] == "finish":
            finish(Path(job["source"]), target)
        else:
            os.nice(10)
            copy_live(Path(job["source"]), target)
    except (OSError, sqlite3.Error) as error:
        raise DiskError(f"cannot {job['task']} the data in {target}", why=str(error)) from error
    return {"result": {}}


if __name__ == "__main__":
    run_job(_work, "the process that moves the data")
