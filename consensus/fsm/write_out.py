"""Flushes a large file to disk in small slices, so that Raft log writes can run in between.

A disk serves requests in order. One `fsync` of a state file delayed log writes by 150 ms, and on all replicas at once,
because they fill their files at the same pace. Source: sync_file_range(2); PostgreSQL's `checkpoint_flush_after`.
"""

from __future__ import annotations

import ctypes  # trio brings it
import errno
import os
from collections.abc import Callable
from functools import cache

SLICE_BYTES = 512 * 1024
"""Bytes flushed per call: about 2 ms of disk time."""

_WRITE_AND_WAIT = 7  # SYNC_FILE_RANGE_WAIT_BEFORE | _WRITE | _WAIT_AFTER
_UNSUPPORTED = frozenset({errno.ENOSYS, errno.EINVAL, errno.EOPNOTSUPP, errno.EPERM})


def write_out(descriptor: int) -> None:
    """Flush dirty pages in slices, so that the required `fsync` is short. Does nothing without `sync_file_range`.

    Raises:
        OSError: A write failed. The kernel reports this only once, so a later `fsync` may succeed.
    """
    write_range = _write_range()
    if write_range is None:
        return
    for offset in range(0, os.fstat(descriptor).st_size, SLICE_BYTES):
        if write_range(descriptor, ctypes.c_int64(offset), ctypes.c_int64(SLICE_BYTES), _WRITE_AND_WAIT):
            number = ctypes.get_errno()
            if number in _UNSUPPORTED:
                return
            raise OSError(number, os.strerror(number))


@cache
def _write_range() -> Callable[..., int] | None:
    return getattr(ctypes.CDLL(None, use_errno=True), "sync_file_range", None)
