"""Naming and cleanup of the files in a SQLite state's directory (see `consensus.fsm.sqlite_state`)."""

from __future__ import annotations

from consensus.fsm.checkpoint import MARK, WAL, WAL_INDEX
from consensus.fsm.state_copies import COPY
from consensus.log.disk import RealDisk

SUFFIX = ".state"


def file_name(number: int) -> str:
    return f"{number:08x}{SUFFIX}"


def newest(disk: RealDisk) -> int:
    """Return the number of the newest complete state file; 0 if there is none."""
    return max((int(name.removesuffix(SUFFIX), 16) for name in disk.list() if name.endswith(SUFFIX)), default=0)


def remove_all_but(disk: RealDisk, number: int, *, and_copies: bool = False) -> None:
    """Remove old and partial files, keeping state file `number`. Set `and_copies` only if no transfer is running."""
    name = file_name(number)
    kept = {name, name + WAL, name + WAL_INDEX, name.removesuffix(SUFFIX) + MARK}
    for found in disk.list():
        if found not in kept and (and_copies or not found.endswith(COPY)):
            disk.remove(found)
