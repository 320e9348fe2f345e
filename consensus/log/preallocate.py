"""Preallocates zero-filled segment files, so that log writes never wait for block allocation."""

from __future__ import annotations

from consensus.log.disk import ZEROES, Disk, NoSpace


def make_zeroed(disk: Disk, name: str, size_bytes: int, start: bytes = b"") -> None:
    """Create and fsync a zero-filled file that begins with `start`. If the disk is full, remove it and raise."""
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


def overwrite_with_zeroes(disk: Disk, name: str, size_bytes: int) -> None:
    """Overwrite a file with zeroes, syncing in small steps so that other writes to the disk are not delayed."""
    file = disk.open(name)
    try:
        for offset in range(0, size_bytes, len(ZEROES)):
            disk.pwrite(file, offset, ZEROES[: size_bytes - offset])
            disk.fsync(file)
    finally:
        disk.close(file)


def begin_zeroed(disk: Disk, name: str, start: bytes) -> None:
    """Write `start` at the beginning of a preallocated file, and fsync it."""
    file = disk.open(name)
    try:
        disk.pwrite(file, 0, start)
        disk.fsync(file)
    finally:
        disk.close(file)


def size_of_file(disk: Disk, name: str) -> int:
    file = disk.open(name)
    try:
        return disk.size(file)
    finally:
        disk.close(file)
