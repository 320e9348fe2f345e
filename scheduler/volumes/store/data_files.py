"""The folder `data`: a sparse file for each inode that has content, named by its number.

A data file may be shorter than its inode's size, or absent. The rest reads as zeros.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from mesh.loop.linux_calls import punch_hole, sync_file_system
from scheduler.volumes.store.checksums import CHUNK_BYTES
from scheduler.volumes.store.failures import failure

SHARDS = 256
DESCRIPTORS_MAX = 192
SINGLE_SYNCS_MAX = 64
"""If more files have changed, one sync of the whole file system is faster."""


def shard_of(inode: int) -> int:
    """Return the subfolder's number. Files that were created together share one."""
    return (inode >> 8) % SHARDS


def path_of(folder: Path | str, inode: int) -> str:
    return f"{folder}/{shard_of(inode):02x}/{inode}"


def write_all(descriptor: int, data: bytes, offset: int) -> None:
    written = os.pwrite(descriptor, data, offset)
    while written < len(data):
        written += os.pwrite(descriptor, data[written:], offset + written)


def sync_path(path: Path | str) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def inodes_in(folder: Path, shard: int) -> list[int]:
    """Return the inodes that have a file in a subfolder."""
    try:
        names = os.listdir(f"{folder}/{shard:02x}")  # noqa: PTH208
    except FileNotFoundError:
        return []
    return [int(name) for name in names if name.isascii() and name.isdigit()]


class Unsynced(NamedTuple):
    """The files that were changed or deleted. It shares nothing with `DataFiles`, so any thread can flush it."""

    folder: Path
    inodes: set[int]

    def flush(self) -> None:
        if len(self.inodes) > SINGLE_SYNCS_MAX:
            sync_file_system(self.folder)
        elif self.inodes:
            files = [path_of(self.folder, inode) for inode in self.inodes]
            for path in (*files, *{file.rpartition("/")[0] for file in files}):
                with suppress(FileNotFoundError):  # deleted, or never written
                    sync_path(path)
            sync_path(self.folder)


class DataFiles:
    """Reads and changes data files through a bounded cache of descriptors. Methods raise DiskError."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._folder_name = str(folder)
        self._descriptors: dict[int, int] = {}  # the least recently used comes first
        self._unsynced: set[int] = set()

    def close(self) -> None:
        while self._descriptors:
            os.close(self._descriptors.popitem()[1])

    def _descriptor(self, inode: int, flags: int = 0) -> int:
        descriptor = self._descriptors.pop(inode, None)
        if descriptor is None:
            if len(self._descriptors) >= DESCRIPTORS_MAX:
                os.close(self._descriptors.pop(next(iter(self._descriptors))))
            path = path_of(self._folder_name, inode)
            descriptor = os.open(path, flags | os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
        self._descriptors[inode] = descriptor
        return descriptor

    def _created(self, inode: int) -> int:
        try:
            return self._descriptor(inode, os.O_CREAT)
        except FileNotFoundError:
            Path(path_of(self.folder, inode)).parent.mkdir(0o700)
            return self._descriptor(inode, os.O_CREAT)

    def mark_unsynced(self, inode: int) -> None:
        if len(self._unsynced) <= SINGLE_SYNCS_MAX:
            self._unsynced.add(inode)

    def take_unsynced(self) -> Unsynced:
        inodes, self._unsynced = self._unsynced, set()
        return Unsynced(self.folder, inodes)

    def read(self, inode: int, offset: int, size: int) -> bytes | None:
        """Return up to `size` bytes, or None if the inode has no file."""
        try:
            return os.pread(self._descriptor(inode), size, offset)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise failure(f"cannot read {path_of(self.folder, inode)}", error) from error

    def write(self, inode: int, offset: int, data: bytes) -> None:
        self.mark_unsynced(inode)
        try:
            write_all(self._created(inode), data, offset)
        except OSError as error:
            raise failure(f"cannot write {path_of(self.folder, inode)}", error) from error

    def shorten(self, inode: int, length: int) -> None:
        """Discard what a file has from `length` on."""
        self.mark_unsynced(inode)
        try:
            descriptor = self._descriptor(inode)
            if os.fstat(descriptor).st_size > length:
                os.ftruncate(descriptor, length)
        except FileNotFoundError:
            return
        except OSError as error:
            raise failure(f"cannot truncate {path_of(self.folder, inode)}", error) from error

    def clear_chunk(self, inode: int, chunk: int) -> None:
        """Make a chunk of an existing file read as zeros."""
        self.mark_unsynced(inode)
        try:
            punch_hole(self._descriptor(inode), chunk * CHUNK_BYTES, CHUNK_BYTES)
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise failure(f"cannot write {path_of(self.folder, inode)}", error) from error
            self.write(inode, chunk * CHUNK_BYTES, bytes(CHUNK_BYTES))

    def remove(self, inode: int) -> None:
        self.mark_unsynced(inode)
        try:
            if inode in self._descriptors:
                os.close(self._descriptors.pop(inode))
            os.unlink(path_of(self._folder_name, inode))  # noqa: PTH108
        except FileNotFoundError:
            return
        except OSError as error:
            raise failure(f"cannot delete {path_of(self.folder, inode)}", error) from error

    def next_data(self, inode: int, offset: int) -> int | None:
        """Return the first offset from `offset` on that is not in a hole of an existing file."""
        try:
            return next_data(self._descriptor(inode), offset)
        except OSError as error:
            raise failure(f"cannot read {path_of(self.folder, inode)}", error) from error

    def evict(self, inode: int, offset: int, size: int) -> None:
        """Drop a range that was just read from the page cache."""
        if inode in self._descriptors:
            os.posix_fadvise(self._descriptors[inode], offset, size, os.POSIX_FADV_DONTNEED)


def chunks_with_data(descriptor: int) -> Iterator[int]:
    """Yield the numbers of a file's chunks that are not entirely in a hole."""
    offset = next_data(descriptor, 0)
    while offset is not None:
        yield offset // CHUNK_BYTES
        offset = next_data(descriptor, (offset // CHUNK_BYTES + 1) * CHUNK_BYTES)


def next_data(descriptor: int, offset: int) -> int | None:
    try:
        return os.lseek(descriptor, offset, os.SEEK_DATA)
    except OSError as error:
        if error.errno == errno.ENXIO:
            return None
        raise
