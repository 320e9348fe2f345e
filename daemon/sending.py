"""A file as the body of a request: its size is told first where it can be known, and then it has that size or fails.

With the size a daemon refuses at once what it has no room for, and takes a shorter way with what is small.
"""

from __future__ import annotations

import io
import os
import stat
from collections.abc import Callable, Iterator
from typing import BinaryIO

from mesh.errors import FailedError, UsageError

PIECE_BYTES = 256 * 1024


def body_of(content: BinaryIO, on_sent: Callable[[int], None]) -> tuple[int | None, Iterator[bytes]]:
    """How many bytes are left of a file, None if only its end will tell; and these bytes.

    Raises:
        UsageError: It cannot be read.
        FailedError: It has another size by now. The pieces raise both, too, and before the last of them.
    """
    end = _end_of(content)
    size_bytes = None if end is None else end - content.tell()
    first = _read(content)
    second = _read(content) if first else b""
    if _end_of(content) != end:
        raise _changed(content)
    # What lies in /proc and /sys says 0 or 4096 whatever it holds, so reading is believed before the file system is.
    if size_bytes is not None and not second:
        size_bytes = len(first)
    elif size_bytes is not None and size_bytes < len(first) + len(second):
        size_bytes = None
    return size_bytes, _pieces(content, first, second, size_bytes, on_sent)


def _end_of(content: BinaryIO) -> int | None:
    """By its own word, if it has one."""
    if isinstance(content, io.BytesIO):
        return len(content.getvalue())
    try:
        facts = os.fstat(content.fileno())
    except OSError:  # it has no descriptor
        return None
    return facts.st_size if stat.S_ISREG(facts.st_mode) and content.seekable() else None


def _pieces(
    content: BinaryIO, piece: bytes, following: bytes, size_bytes: int | None, on_sent: Callable[[int], None]
) -> Iterator[bytes]:
    """One piece ahead: with the last byte that was announced the daemon would keep the beginning of a grown file."""
    sent = 0
    while piece:
        sent += len(piece)
        if size_bytes is not None and (sent >= size_bytes if following else sent != size_bytes):
            raise _changed(content)
        yield piece
        on_sent(sent)
        piece, following = following, _read(content) if following else b""


def _read(content: BinaryIO) -> bytes:
    try:
        return content.read(PIECE_BYTES)
    except OSError as error:  # further up it would be taken for one of the connection
        raise UsageError(f"cannot read {_name_of(content)}", why=error.strerror or "") from error


def _changed(content: BinaryIO) -> FailedError:
    return FailedError(
        f"{_name_of(content)} changed its size while it was sent", hint="send it when nobody writes to it"
    )


def _name_of(content: BinaryIO) -> str:
    name = getattr(content, "name", None)
    return name if isinstance(name, str) else "the file"
