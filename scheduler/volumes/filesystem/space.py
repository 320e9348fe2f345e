"""Refuses changes before the store's disk is full, because a committed frame must fit into the store."""

from __future__ import annotations

import os
import time
from pathlib import Path

RESERVE_BYTES = 64 << 20
"""Stays free for deletions. The size of meta.db is reserved too, because SQLite writes each changed page twice."""

RESERVE_INODES = 256
BLOCK_BYTES = 4096
FILE_BYTES = 2 * BLOCK_BYTES
"""Claimed by a write that can allocate an inode or two partial blocks."""

FULL_BELOW_BYTES = 2 << 20
MEASUREMENT_SECONDS = 0.25


class Space:
    """The room on the store's disk, less the reserve and the claims of uncommitted changes."""

    def __init__(self, database: Path) -> None:
        self._folder = os.fspath(database.parent)
        self._database_files = (os.fspath(database), f"{database}-wal")
        self._claimed = 0
        self._uncut_claims = 0
        self._room = 0
        self._expires_at = 0.0

    @property
    def is_full(self) -> bool:
        return not self.has_room(FULL_BELOW_BYTES)

    def has_room(self, size: int) -> bool:
        """Return whether `size` bytes fit. A negative size reaches into the reserve."""
        if size > self._room or time.monotonic() > self._expires_at:
            self.measure()
        return size <= self._room

    def claim(self, size: int) -> None:
        self._room -= size
        self._claimed += size
        self._uncut_claims += size

    def take_claims(self) -> int:
        """Return the bytes claimed since the last call, to be released when the store has written them."""
        size, self._uncut_claims = self._uncut_claims, 0
        return size

    def release(self, size: int) -> None:
        self._claimed -= size

    def measure(self) -> tuple[os.statvfs_result, int]:
        """Return the disk's figures, and the bytes of it that the app can still use."""
        disk = os.statvfs(self._folder)
        reserve = RESERVE_BYTES + sum(map(_size, self._database_files))
        available = disk.f_bavail * disk.f_frsize - reserve - self._claimed
        self._room = available
        if disk.f_files:  # btrfs has no limit, and reports 0
            self._room = min(available, (disk.f_favail - RESERVE_INODES) * FILE_BYTES - self._claimed)
        self._expires_at = time.monotonic() + MEASUREMENT_SECONDS
        return disk, max(0, available)


def _size(path: str) -> int:
    try:
        return os.stat(path).st_size  # noqa: PTH116
    except FileNotFoundError:
        return 0
