"""Files of zeroes, which the log is written into: made when there is time, so that no write has to wait for room."""

from __future__ import annotations

from consensus.log.disk import ZEROES, Disk, NoSpace


def make_zeroed(disk: Disk, name: str, size_bytes: int, start: bytes = b"") -> None:
    """A synced file of zeroes with this start; nothing of it is left when the disk is full."""
    disk.remove(name)
    file = disk.create(name)
    try:
        disk.preallocate(file, size_bytes)
        disk.pwrite(file, 0, start)
        disk.fsync(file)
    except NoSpace:
        disk.remove(name)
        raise
    finally:
        disk.close(file)


def zero_again(disk: Disk, name: str, size_bytes: int) -> None:
    """Have nothing but zeroes in a file of this size; piece by piece, for others wait for this disk."""
    file = disk.open(name)
    try:
        for offset in range(0, size_bytes, len(ZEROES)):
            disk.pwrite(file, offset, ZEROES[: size_bytes - offset])
            disk.fsync(file)
    finally:
        disk.close(file)


def begin_zeroed(disk: Disk, name: str, start: bytes) -> None:
    """Write the start of a file of zeroes."""
    file = disk.open(name)
    try:
        disk.pwrite(file, 0, start)
        disk.fsync(file)
    finally:
        disk.close(file)


def size_of_file(disk: Disk, name: str) -> int:
    """In bytes."""
    file = disk.open(name)
    try:
        return disk.size(file)
    finally:
        disk.close(file)
