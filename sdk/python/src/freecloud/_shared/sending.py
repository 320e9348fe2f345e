# Generated from daemon/sending.py by `make docs`. Do not edit.
"""Streams a file as a request body, and aborts the upload if the file changes meanwhile.

The size is announced where it is known, so that the daemon can refuse early and use its fast path for small objects.
The daemon discards a body that ends early, so the last block is held back until the file is known to be unchanged.
"""

from __future__ import annotations

import io
import os
import stat
import zlib
from collections.abc import Callable, Iterator
from typing import BinaryIO

from freecloud.errors import FailedError, UsageError

PIECE_BYTES = 256 * 1024


class FileChanged(FailedError):
    """A file changed while it was being sent."""


def body_of(content: BinaryIO, on_sent: Callable[[int], None]) -> tuple[int | None, Iterator[bytes]]:
    """Return the number of bytes left in a file (None if unknown) and an iterator over them.

    Raises:
        UsageError: The file cannot be read.
        FailedError: The file changed. The iterator raises both errors too, always before its last piece.
    """
    watch = _Watch(content)
    size_bytes = watch.size_bytes
    first = _read(content)
    second = _read(content) if first else b""
    watch.check()
    # Files in /proc and /sys report a size of 0 or 4096 whatever they hold, so trust what was read.
    if size_bytes is not None and not second:
        size_bytes = len(first)
    elif size_bytes is not None and size_bytes < len(first) + len(second):
        size_bytes = None
    return size_bytes, _pieces(content, first, second, size_bytes, watch, on_sent)


class _Watch:
    """Detector of changes to a regular file while it is read.

    Timestamps miss writes through a memory map, writes within one tick of the file system's clock and, on Windows,
    a restored mtime. So the file is also read once beforehand: two passes that agree saw a state that really existed.
    """

    def __init__(self, content: BinaryIO) -> None:
        self._content = content
        self._before = _stat_of(content)
        self._checksum: int | None = None
        self.size_bytes: int | None = None
        if self._before is not None:
            self._start = content.tell()
            self.size_bytes = self._before.st_size - self._start
            self._checksum = self._read_checksum(self.size_bytes)
        elif isinstance(content, io.BytesIO):
            self.size_bytes = len(content.getvalue()) - content.tell()

    def check(self) -> None:
        """Raise FailedError if the size or the modification time has changed."""
        before, now = self._before, _stat_of(self._content)
        if before and now and (now.st_size, now.st_mtime_ns) != (before.st_size, before.st_mtime_ns):
            raise _changed(self._content)

    def check_content(self, checksum: int) -> None:
        """Raise FailedError unless the bytes that were read, which have this CRC-32, are the file's only version."""
        before, now = self._before, _stat_of(self._content)
        if not (before and now) or self._checksum is None:
            return
        # A new ctime is either a write with the mtime restored, or harmless: chmod, a new link, a rename.
        if checksum != self._checksum or (
            now.st_ctime_ns != before.st_ctime_ns and self._read_checksum(before.st_size - self._start) != checksum
        ):
            raise _changed(self._content)

    def _read_checksum(self, size_bytes: int) -> int | None:
        """Return the CRC-32 of the bytes to send; None if there are none, or not as many as the file reports."""
        if size_bytes <= 0:
            return None
        checksum = count = 0
        position = self._content.tell()
        self._content.seek(self._start)
        while count <= size_bytes and (piece := _read(self._content)):
            checksum, count = zlib.crc32(piece, checksum), count + len(piece)
        self._content.seek(position)
        return checksum if count == size_bytes else None


def _stat_of(content: BinaryIO) -> os.stat_result | None:
    """Return the status of a regular file; None for a pipe, a device or any other stream."""
    if not isinstance(getattr(content, "raw", content), io.FileIO):  # a decompressor has its archive's descriptor
        return None
    try:
        facts = os.fstat(content.fileno())
    except OSError:
        return None
    return facts if stat.S_ISREG(facts.st_mode) and content.seekable() else None


def _pieces(
    content: BinaryIO,
    piece: bytes,
    following: bytes,
    size_bytes: int | None,
    watch: _Watch,
    on_sent: Callable[[int], None],
) -> Iterator[bytes]:
    """Read one piece ahead, because the daemon stores the object as soon as it has the last announced byte."""
    sent = checksum = 0
    while piece:
        sent, checksum = sent + len(piece), zlib.crc32(piece, checksum)
        if size_bytes is not None and (sent >= size_bytes if following else sent != size_bytes):
            raise _changed(content)
        watch.check()
        if not following:
            watch.check_content(checksum)
        yield piece
        on_sent(sent)
        piece, following = following, _read(content) if following else b""


def _read(content: BinaryIO) -> bytes:
    try:
        return content.read(PIECE_BYTES)
    except OSError as error:  # further up it would be taken for one of the connection
        raise UsageError(f"cannot read {_name_of(content)}", why=error.strerror or "") from error


def _changed(content: BinaryIO) -> FailedError:
    hint = "nothing was stored; try again when no program is writing to it, or upload a copy"
    return FileChanged(f"{_name_of(content)} changed while it was being uploaded", hint=hint)


def _name_of(content: BinaryIO) -> str:
    name = getattr(content, "name", None)
    return name if isinstance(name, str) else "the file"
