"""Reads a store's state without changing or locking it."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from mesh.errors import MissingError
from scheduler.volumes.store.frames import FrameId
from scheduler.volumes.store.log_file import LogFile
from scheduler.volumes.store.ring import Ring
from scheduler.volumes.store.store import LOG, Store


class Summary(NamedTuple):
    group: str
    is_complete: bool
    last: FrameId
    written_at: float
    """When the log was last written, in seconds since 1970. Opening the store writes it too."""
    is_linked: bool
    """No member has opened the store since it was made from plain folders, whose files it still shares."""


def inspect(path: Path) -> Summary:
    """Describe a store. Beside a running member, `last` may be out of date.

    Raises:
        MissingError: There is no store.
        DamagedError, UpgradeNeeded, DiskError: Its log cannot be read.
    """
    if not Store.exists(path):
        raise MissingError(f"cannot inspect the store {path}", why="it does not exist")
    with closing(LogFile(path / LOG, is_writable=False)) as log:
        ring, state = Ring(log), log.state
    is_complete = state.copy_since is None and ring.last.position >= max(state.complete_at, ring.lost_through)
    return Summary(state.group, is_complete, ring.last, (path / LOG).stat().st_mtime, state.is_linked)
