"""Turns a local folder or file into a tar stream, without a temporary copy."""

from __future__ import annotations

import io
import os
import stat
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from cli import output
from mesh.errors import FailedError, UsageError
from mesh.tar_files import PortableTarFile

PIECE_BYTES = 256 << 10
JOURNALS = ("-wal", "-journal")
"""SQLite keeps these files beside a database, which is incomplete without them."""

Entry = tuple[Path, str]
"""A local path, and its name in the archive."""


class PieceReader(io.RawIOBase):
    """A file that returns one piece for each read, whatever size is asked for."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces

    def read(self, size: int = -1) -> Any:
        return next(self._pieces, b"")


def is_tar(path: Path) -> bool:
    """Check whether a file begins like a tar archive, which may be compressed."""
    try:
        with PortableTarFile.open(path) as archive:
            return archive.next() is not None
    except tarfile.TarError, EOFError:
        return False


def folder_entries(folder: Path) -> Iterator[Entry]:
    """List a folder and everything in it, parents first. Links in it are not followed."""
    yield folder.resolve(), "."
    pending = [(folder, "")]
    while pending:
        directory, prefix = pending.pop()
        for path in sorted(directory.iterdir()):
            yield path, prefix + path.name
            if stat.S_ISDIR(path.lstat().st_mode):
                pending.append((path, f"{prefix}{path.name}/"))


def file_entries(file: Path, name: str) -> list[Entry]:
    file = file.resolve()
    journals = [(Path(f"{file}{suffix}"), name + suffix) for suffix in JOURNALS]
    return [(file, name), *(each for each in journals if each[0].is_file())]


def content_bytes(entries: Iterable[Entry]) -> int:
    """Add up the sizes of the files, each hard link only once. Raises UsageError if a folder cannot be read."""
    total, linked = 0, set[tuple[int, int]]()
    try:
        for facts in (path.lstat() for path, _ in entries):
            if stat.S_ISREG(facts.st_mode) and (key := (facts.st_dev, facts.st_ino)) not in linked:
                total += facts.st_size
                if facts.st_nlink > 1:
                    linked.add(key)
    except OSError as error:
        raise UsageError(f"cannot read {error.filename or 'a file'}", why=error.strerror or "") from error
    return total


def packed(entries: Iterable[Entry]) -> Iterator[bytes]:
    """Yield a tar archive in pieces, none of them empty.

    Raises:
        UsageError: A file cannot be read.
        FailedError: A file changed while it was read. The archive then lacks its end marker.
    """
    buffer = bytearray()
    first_names: dict[tuple[int, int], str] = {}
    try:
        for path, name in entries:
            for piece in _member(path, name, first_names):
                buffer += piece
                if len(buffer) >= PIECE_BYTES:
                    yield bytes(buffer)
                    buffer.clear()
    except OSError as error:
        raise UsageError(f"cannot read {error.filename or 'a file'}", why=error.strerror or "") from error
    yield bytes(buffer) + bytes(2 * tarfile.BLOCKSIZE)


def _member(path: Path, name: str, first_names: dict[tuple[int, int], str]) -> Iterator[bytes]:
    facts, member = path.lstat(), tarfile.TarInfo(name)
    member.mode, member.mtime = stat.S_IMODE(facts.st_mode), int(facts.st_mtime)
    member.uid, member.gid = facts.st_uid, facts.st_gid  # only a container's volume keeps them
    if stat.S_ISDIR(facts.st_mode):
        member.type = tarfile.DIRTYPE
    elif stat.S_ISLNK(facts.st_mode):
        member.type, member.linkname = tarfile.SYMTYPE, os.readlink(path)  # noqa: PTH115 (the text must stay as it is)
    elif not stat.S_ISREG(facts.st_mode):
        output.warn(f"skipped {path}, which is a socket, a pipe or a device")
        return
    elif facts.st_nlink > 1 and (first := first_names.setdefault((facts.st_dev, facts.st_ino), name)) != name:
        member.type, member.linkname = tarfile.LNKTYPE, first
    else:
        member.size = facts.st_size
    yield member.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape")
    if member.isreg():
        left = member.size
        with path.open("rb") as file:
            while left and (piece := file.read(min(left, PIECE_BYTES))):
                left -= len(piece)
                yield piece
            after = os.fstat(file.fileno())
        if left or (after.st_size, after.st_mtime_ns) != (facts.st_size, facts.st_mtime_ns):
            hint = "nothing was imported; stop the program that writes to it, and try again"
            raise FailedError(f"{path} changed while it was being uploaded", hint=hint)
        yield bytes(-member.size % tarfile.BLOCKSIZE)
