"""Reads a project's files from its uploaded archive, and makes the smaller archives of its services."""

from __future__ import annotations

import gzip
import tarfile
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterator, Mapping
from contextlib import aclosing, asynccontextmanager
from pathlib import PurePosixPath
from typing import IO

import trio

from daemon.apps.compose.sources import FILE_BYTES_MAX, PathKind
from scheduler.bundles.archive import ENTRIES_MAX
from scheduler.bundles.archive_entries import PIECE_BYTES, Entry, entries
from scheduler.bundles.bundles import BundleStore


def is_within(path: str, folders: Collection[str]) -> bool:
    """Check whether a normalized path is one of these paths, or lies below one."""
    return path in folders or any(str(parent) in folders for parent in PurePosixPath(path).parents)


def _entries(archive: IO[bytes]) -> Iterator[tuple[str, Entry]]:
    """Yield the entries of an archive that was inspected before, with their normalized paths."""
    archive.seek(0)
    for entry in entries(archive, ENTRIES_MAX):
        yield str(PurePosixPath(entry.name)), entry
        for _ in entry.pieces or ():
            continue


def paths_in(archive: IO[bytes]) -> frozenset[str]:
    """Return the paths of an archive's files and folders."""
    return frozenset(ArchiveSource("", archive, {}).kinds)


class ArchiveSource:
    """A compose `Source` that answers from an archive. The files in `contents` take the place of the archive's."""

    def __init__(self, name: str, archive: IO[bytes], contents: Mapping[str, bytes]) -> None:
        self.name = name
        self._archive = archive
        self._contents = contents
        self.kinds = dict.fromkeys(contents, PathKind.FILE)
        for path, entry in _entries(archive):
            self.kinds.setdefault(path, PathKind.EMPTY_FOLDER if entry.pieces is None else PathKind.FILE)
        for path in list(self.kinds):
            self.kinds |= dict.fromkeys(map(str, PurePosixPath(path).parents), PathKind.FOLDER)

    def kind(self, path: str) -> PathKind:
        return self.kinds.get(path, PathKind.MISSING)

    def read(self, path: str) -> bytes:
        if path in self._contents:
            return self._contents[path]
        content, listing = bytearray(), _entries(self._archive)  # a zip stays open while `listing` exists
        for piece in next(entry.pieces or () for name, entry in listing if name == path):
            content += piece
            if len(content) > FILE_BYTES_MAX:
                break
        return bytes(content[: FILE_BYTES_MAX + 1])


def copy_part(archive: IO[bytes] | None, into: IO[bytes], new_name: Callable[[str], str | None]) -> None:
    """Write a .tar.gz of the entries to which `new_name` gives a name. The same entries give the same bytes."""
    with gzip.GzipFile(fileobj=into, mode="wb", mtime=0, filename="", compresslevel=1) as packed:
        for path, entry in () if archive is None else _entries(archive):
            if (name := new_name(path)) is None or name == ".":
                continue
            member = tarfile.TarInfo(name)
            member.type = tarfile.DIRTYPE if entry.pieces is None else tarfile.REGTYPE
            member.mode = 0o755 if entry.pieces is None or entry.executable else 0o644
            member.size = entry.size_bytes
            packed.write(member.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape"))
            for piece in entry.pieces or ():
                packed.write(piece)
            packed.write(bytes(-member.size % tarfile.BLOCKSIZE))
        packed.write(bytes(2 * tarfile.BLOCKSIZE))


@asynccontextmanager
async def part_of(
    store: BundleStore, bundle: str | None, new_name: Callable[[str], str | None]
) -> AsyncIterator[AsyncIterator[bytes]]:
    """Yield the pieces of an archive that `copy_part` makes from a bundle. Without one, the archive is empty."""
    with store.scratch_file() as file:
        if bundle is None:
            copy_part(None, file, new_name)
        else:
            await store.with_archive(bundle, lambda archive: copy_part(archive, file, new_name))
        file.seek(0)
        async with aclosing(_pieces(file)) as pieces:
            yield pieces


async def _pieces(file: IO[bytes]) -> AsyncGenerator[bytes]:
    while piece := await trio.to_thread.run_sync(file.read, PIECE_BYTES):
        yield piece
