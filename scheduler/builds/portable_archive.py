# ruff: noqa: PTH102, PTH115, PTH123
# Paths are strings here, because `pathlib` takes too much CPU for each entry.
"""The child process that packs a directory of a build into an archive, or unpacks one.

    python -m scheduler.builds.portable_archive pack|unpack NAME TREE ARCHIVE

An archive is one zstd frame with a checksum. It holds a line with the build's name, and then one record per entry:

    kind 1 | number of the parent directory 4 | length of the name 1 | size 8 | mtime in ns 8 | name | content

It is not a tar file, because `tarfile` needs four times the CPU for Django, which is most of a minute on a free host.
An entry has no path, owner or mode. Its parent must be a directory that an earlier record created, and nothing is ever
replaced, so no link can lead a write outside. Files keep their times, which cached bytecode depends on.

The process exits with status 1 after writing the cause to standard error.
"""

from __future__ import annotations

import io
import os
import stat
import struct
import sys
from collections.abc import Iterator

import zstandard

RECORD = struct.Struct("<BIBQq")
END, DIRECTORY, SYMLINK, HARD_LINK, FILE = range(5)
"""The size of a hard link is the number of its file among those with the flag `SHARED`."""

EXECUTABLE, SHARED = 0x10, 0x20
"""Flags of `FILE`."""

LEVEL = 3
BLOCK_BYTES = 256 << 10
LINK_BYTES_MAX = 4095

ENTRIES_MAX = 1_000_000
BYTES_MAX = 16 << 30
PATHS_BYTES_MAX = 64 << 20
"""Of the paths of directories and shared files, which unpacking keeps in memory."""

SPARE_BYTES = 64 << 20
"""Unpacking leaves this much of the disk free."""


class ArchiveError(Exception):
    """The archive is invalid, or the tree cannot be packed."""


class _Budget:
    """Counts the entries and bytes of a tree against their limits."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max, self._bytes, self._entries = bytes_max, 0, 0

    def add(self, size: int) -> None:
        self._entries, self._bytes = self._entries + 1, self._bytes + size
        if self._entries > ENTRIES_MAX:
            raise ArchiveError(f"it has more than {ENTRIES_MAX:,} entries")
        if self._bytes > self._bytes_max:
            raise ArchiveError(f"its files are larger than the limit of {self._bytes_max >> 20:,} MiB")


def header(name: str) -> bytes:
    return f"freecloud build {name}\n".encode()


def record(kind: int, parent: int, name: bytes, size: int = 0, mtime_ns: int = 0) -> bytes:
    return RECORD.pack(kind, parent, len(name), size, mtime_ns) + name


def pack(name: str, root: str, archive: str) -> None:
    """Write the directories, files and links below `root`. No link is followed."""
    with (
        open(archive, "wb", opener=lambda path, flags: os.open(path, flags | os.O_NOFOLLOW, 0o600)) as file,
        zstandard.ZstdCompressor(LEVEL, write_checksum=True).stream_writer(file) as stream,
    ):
        stream.write(header(name))
        for piece in _records(root):
            stream.write(piece)
        stream.write(record(END, 0, b""))


def _records(root: str) -> Iterator[bytes]:
    from scheduler.volumes.tools.worker import tree

    directories, shared, budget = {"": 0}, dict[tuple[int, int], int](), _Budget(BYTES_MAX)
    for path, entry in tree.walk(root):
        above, _, last = path.rpartition("/")
        parent, name = directories[above], os.fsencode(last)
        budget.add(entry.size if entry.is_file and entry.identity not in shared else 0)
        if entry.is_directory:
            directories[path] = len(directories)
            yield record(DIRECTORY, parent, name)
        elif stat.S_ISLNK(entry.mode):
            target = os.fsencode(os.readlink(f"{root}/{path}"))
            yield record(SYMLINK, parent, name, len(target)) + target
        elif entry.identity in shared:
            yield record(HARD_LINK, parent, name, shared[entry.identity])
        elif entry.is_file:
            kind = FILE | (EXECUTABLE if entry.mode & stat.S_IXUSR else 0) | (SHARED if entry.links > 1 else 0)
            if kind & SHARED:
                shared[entry.identity] = len(shared)
            yield record(kind, parent, name, entry.size, entry.mtime_ns)
            with tree.opened(root, path, entry) as descriptor:
                left = entry.size
                while left:
                    if not (block := os.read(descriptor, min(left, BLOCK_BYTES))):
                        raise ArchiveError(f"{path[:200]!r} shrank while it was read")
                    left -= len(block)
                    yield block


def unpack(name: str, root: str, archive: str) -> None:
    """Create `root` with an archive's entries. They belong to this process's user, and others may only read them."""
    os.umask(0o022)
    os.mkdir(root, 0o755)
    disk = os.statvfs(root)
    budget = _Budget(min(BYTES_MAX, max(0, disk.f_bavail * disk.f_frsize - SPARE_BYTES)))
    with open(archive, "rb") as file, zstandard.ZstdDecompressor().stream_reader(file, BLOCK_BYTES) as raw:
        stream = io.BufferedReader(raw, BLOCK_BYTES)
        if stream.read(len(header(name))) != header(name):
            raise ArchiveError("it belongs to another build")
        descriptor = os.open(root, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            _Unpacker(stream, descriptor, budget).run()
        finally:
            os.close(descriptor)
        if stream.read(1):  # this also verifies the checksum
            raise ArchiveError("it has data after its end")


class _Unpacker:
    def __init__(self, stream: io.BufferedIOBase, root: int, budget: _Budget) -> None:
        self._stream, self._root, self._budget = stream, root, budget
        self._directories, self._shared = [b""], list[bytes]()
        self._paths_bytes = 0

    def run(self) -> None:
        while True:
            kind, parent, length, size, mtime_ns = RECORD.unpack(self._read(RECORD.size))
            if kind == END:
                return
            name = self._read(length)
            if parent >= len(self._directories) or name in (b"", b".", b"..") or b"/" in name or b"\0" in name:
                raise ArchiveError(f"the entry {name!r} has an invalid name or parent")
            self._create(kind, self._directories[parent] + name, size, mtime_ns)

    def _create(self, kind: int, path: bytes, size: int, mtime_ns: int) -> None:
        is_file, root = kind & ~(EXECUTABLE | SHARED) == FILE, self._root
        self._budget.add(size if is_file else 0)
        if is_file:
            self._write(path, 0o755 if kind & EXECUTABLE else 0o644, size, mtime_ns)
            if kind & SHARED:
                self._remember(self._shared, path)
        elif kind == DIRECTORY:
            os.mkdir(path, 0o755, dir_fd=root)
            self._remember(self._directories, path + b"/")
        elif kind == SYMLINK and size <= LINK_BYTES_MAX and b"\0" not in (target := self._read(size)):
            os.symlink(target, path, dir_fd=root)
        elif kind == HARD_LINK and size < len(self._shared):
            os.link(self._shared[size], path, src_dir_fd=root, dst_dir_fd=root, follow_symlinks=False)
        else:
            raise ArchiveError(f"the entry {path[-200:]!r} is invalid")

    def _write(self, path: bytes, mode: int, size: int, mtime_ns: int) -> None:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode, dir_fd=self._root)
        try:
            while size:
                block = self._read(min(size, BLOCK_BYTES))
                size -= len(block)
                while block:
                    block = block[os.write(descriptor, block) :]
            os.utime(descriptor, ns=(mtime_ns, mtime_ns))
        finally:
            os.close(descriptor)

    def _remember(self, paths: list[bytes], path: bytes) -> None:
        self._paths_bytes += len(path)
        if self._paths_bytes > PATHS_BYTES_MAX:
            raise ArchiveError(f"its paths are longer than {PATHS_BYTES_MAX >> 20} MiB in total")
        paths.append(path)

    def _read(self, size: int) -> bytes:
        if len(content := self._stream.read(size)) < size:
            raise ArchiveError("it is truncated")
        return content


def main() -> None:
    task, *arguments = sys.argv[1:]
    try:
        {"pack": pack, "unpack": unpack}[task](*arguments)
    except (ArchiveError, OSError, zstandard.ZstdError) as error:
        sys.exit(str(error)[:500])


if __name__ == "__main__":
    main()
