"""The files in the folder of a state: what they are called, and which of them count (see `sqlite_state`)."""

from __future__ import annotations

from consensus.fsm.checkpoint import LOG, LOG_INDEX, MARK
from consensus.fsm.state_copies import COPY
from consensus.log.disk import RealDisk

SUFFIX = ".state"


def file_name(number: int) -> str:
    """Of the state's file with this number."""
    return f"{number:08x}{SUFFIX}"


def newest(disk: RealDisk) -> int:
    """The number of the newest whole file; 0: there is none."""
    return max((int(name.removesuffix(SUFFIX), 16) for name in disk.list() if name.endswith(SUFFIX)), default=0)


def remove_all_but(disk: RealDisk, number: int, *, and_copies: bool = False) -> None:
    """Remove older files and halves of new ones; copies only where nobody can be fetching or sending them."""
    name = file_name(number)
    kept = {name, name + LOG, name + LOG_INDEX, name.removesuffix(SUFFIX) + MARK}
    for found in disk.list():
        if found not in kept and (and_copies or not found.endswith(COPY)):
            disk.remove(found)
