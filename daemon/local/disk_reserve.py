"""Keeps a file of reserved disk space, and releases it in small steps when the disk is full.

Even a start, a read or a deletion needs a little space. Each step releases only what is lacking, and only when it is
needed, because the program that filled the disk may take whatever is free. The last quarter is kept for starts.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from consensus.log.disk import NoSpace, is_disk_full
from daemon.config.home import Home
from mesh.loop.sleep import sleep_on_grid

MIB = 1 << 20

RESERVE_BYTES_MAX = 32 * MIB
RESERVE_PERCENT = 4
"""The reserve's share of a disk that is too small for `RESERVE_BYTES_MAX`."""

REFILL_S = 10.0

START_BYTES = MIB // 2
START_RETRIES = 3

READ_BYTES = MIB // 4
"""Enough to open the SQLite files that a request reads."""

WRITE_BYTES = 6 * MIB
"""Enough for a new segment of the Raft log, and for the changes that it holds."""


class DiskReserve:
    """The reserved space on a state directory's file system, and on its data disk. Its only state is the files."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._is_complete = False  # the file's size does not tell, because a copy of it may have holes
        self._data = None if (directory := home.data_directory()) is None else DiskReserve(Home(directory))

    async def keep_filled(self) -> None:
        """Reserve the released space again whenever the disk has room, until cancelled."""
        while True:
            await sleep_on_grid(REFILL_S)
            if not self._is_complete or (self._data is not None and not self._data._is_complete):
                await trio.to_thread.run_sync(self.refill)

    def refill(self) -> None:
        """Reserve the whole space if the disk has ample room. This blocks."""
        self._on_data_disk(DiskReserve.refill)
        free_bytes, capacity_bytes = self._measure()
        if capacity_bytes == 0 or free_bytes < 3 * capacity_bytes:
            return
        try:
            self._home.reserve.touch(mode=0o600)
            with self._home.reserve.open("r+b") as file:  # without `fallocate`, the C library reads and writes it
                os.posix_fallocate(file.fileno(), 0, capacity_bytes)
        except OSError as error:
            if is_disk_full(error):
                return
            if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL):  # this file system cannot reserve space
                raise
        self._is_complete = True

    def make_room(self, needed_bytes: int = WRITE_BYTES) -> None:
        """Release space until `needed_bytes` are free, or until only the part for starts is left."""
        self._on_data_disk(lambda reserve: reserve.make_room(needed_bytes))
        free_bytes, capacity_bytes = self._measure()
        self._release(needed_bytes - free_bytes, kept_bytes=capacity_bytes // 4)

    def make_room_to_start(self) -> None:
        """Release the space for a start. Without a reserve, delete that of the Raft log, which recreates it."""
        self._on_data_disk(DiskReserve.make_room_to_start)
        self._release(START_BYTES - self._measure()[0], kept_bytes=0)
        if self._measure()[0] < READ_BYTES:
            from consensus.log.log_store import BALLAST  # an untrusted node does not otherwise load the log

            (self._home.log / BALLAST).unlink(missing_ok=True)

    async def start_step[T](self, step: Callable[[], Awaitable[T]]) -> T:
        """Run a repeatable step of the start. If the space for it was taken meanwhile, release more and retry."""
        for _ in range(START_RETRIES):
            try:
                return await step()
            except (OSError, NoSpace) as error:
                if not is_disk_full(error):
                    raise
            self.make_room_to_start()
        return await step()

    def _on_data_disk(self, action: Callable[[DiskReserve], None]) -> None:
        with suppress(OSError):  # the node notices by itself that this disk has failed, and waits for it
            if self._data is not None and self._home.chunks.is_dir():
                action(self._data)

    def _release(self, lacking_bytes: int, *, kept_bytes: int) -> None:
        path = self._home.reserve
        if lacking_bytes > 0 and path.exists() and (size_bytes := path.stat().st_size) > kept_bytes:
            self._is_complete = False
            os.truncate(path, max(kept_bytes, size_bytes - lacking_bytes))

    def _measure(self) -> tuple[int, int]:
        """Return the disk's free bytes, and the size of a complete reserve."""
        status = os.statvfs(self._home.root)
        share_bytes = status.f_blocks * status.f_frsize * RESERVE_PERCENT // 100
        return status.f_bavail * status.f_frsize, min(RESERVE_BYTES_MAX, share_bytes)
