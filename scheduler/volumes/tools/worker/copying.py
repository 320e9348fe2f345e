"""Makes one file equal to another, by a reflink or by writing only the blocks that differ."""

from __future__ import annotations

import errno
import fcntl
import os
from concurrent.futures import ThreadPoolExecutor

FICLONE = 0x80049409 if os.uname().machine.startswith("ppc") else 0x40049409

SEGMENT_BYTES = 32 << 20
READ_BYTES = 256 << 10
"""Two buffers of this size stay in the processor's cache."""

BLOCK_BYTES = 16 << 10
THREADS_MAX = 4


def clone(source: int, target: int) -> bool:
    """Let the target share the source's blocks. Return False if the file system cannot do that."""
    try:
        fcntl.ioctl(target, FICLONE, source)
    except OSError:
        return False  # a real fault of the disk fails the copy that follows
    return True


def next_data(descriptor: int, offset: int) -> int | None:
    """Return the first offset from this one on that is not in a hole, or None."""
    try:
        return os.lseek(descriptor, offset, os.SEEK_DATA)
    except OSError as error:
        if error.errno == errno.ENXIO:
            return None
        if error.errno == errno.EINVAL:  # the file system does not report holes
            return offset
        raise


def update(source: int, target: int, size: int) -> int:
    """Copy the first `size` bytes where they differ, and return how many were written. Holes stay holes."""
    starts, offset = [], 0
    while found := [each for each in (next_data(source, offset), next_data(target, offset)) if each is not None]:
        if min(found) >= size:
            break
        starts.append(min(found))
        offset = starts[-1] + SEGMENT_BYTES

    def update_segment(start: int) -> int:
        return _update_range(source, target, start, min(size, start + SEGMENT_BYTES))

    if len(starts) <= 1:
        return sum(map(update_segment, starts))
    with ThreadPoolExecutor(min(THREADS_MAX, len(os.sched_getaffinity(0)))) as pool:
        return sum(pool.map(update_segment, starts))


def _update_range(source: int, target: int, start: int, end: int) -> int:
    written, new, old = 0, bytearray(), bytearray()
    for offset in range(start, end, READ_BYTES):
        length = min(READ_BYTES, end - offset)
        if len(new) != length:
            new, old = bytearray(length), bytearray(length)
        _read(source, new, offset)
        _read(target, old, offset)
        if new != old:
            written += _write_differences(target, memoryview(new), old, offset)
    return written


def _read(descriptor: int, buffer: bytearray, offset: int) -> None:
    """Fill the buffer, with zeros beyond the end of the file."""
    filled = os.preadv(descriptor, [buffer], offset)
    while filled < len(buffer):
        count = os.preadv(descriptor, [memoryview(buffer)[filled:]], offset + filled)
        if not count:
            buffer[filled:] = bytes(len(buffer) - filled)
            return
        filled += count


def _write_differences(target: int, new: memoryview, old: bytearray, offset: int) -> int:
    runs: list[list[int]] = []
    for at in range(0, len(new), BLOCK_BYTES):
        if not old.startswith(new[at : at + BLOCK_BYTES], at):
            if not runs or runs[-1][1] != at:
                runs.append([at, at])
            runs[-1][1] = min(len(new), at + BLOCK_BYTES)
    for start, end in runs:
        write_at(target, new[start:end], offset + start)
    return sum(end - start for start, end in runs)


def write_at(descriptor: int, content: memoryview, offset: int) -> None:
    while content:
        count = os.pwrite(descriptor, content, offset)
        content, offset = content[count:], offset + count
