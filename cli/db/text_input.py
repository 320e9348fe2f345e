"""Streaming input of SQL and CSV as editors save them: UTF-8, with or without a byte order mark, or UTF-16 with one."""

from __future__ import annotations

import codecs
import sys
from collections.abc import Iterable, Iterator
from itertools import chain

from mesh.errors import UsageError


def as_utf8(parts: Iterable[bytes], name: str) -> Iterator[bytes]:
    """Drop a byte order mark and convert UTF-16; pass anything else through for the reader to validate.

    Args:
        parts: The lines or blocks of a file. UTF-16 comes out as lines, everything else in the same parts.
        name: The file, for errors.

    Raises:
        UsageError: The file is UTF-32, or has the byte order mark of UTF-16 and is not valid UTF-16.
    """
    rest = iter(parts)
    first = next(rest, b"")
    if first.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)):
        raise UsageError(f"cannot read {name}", why="UTF-32 is not supported", hint="save it as UTF-8")
    if first.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        yield from _lines_of_utf16(chain([first], rest), name)
    elif first:
        yield first.removeprefix(codecs.BOM_UTF8)
        yield from rest


def _lines_of_utf16(parts: Iterable[bytes], name: str) -> Iterator[bytes]:
    line = bytearray()
    try:
        for text in codecs.iterdecode(parts, "utf-16"):
            *ends, begun = text.encode().split(b"\n")
            for end in ends:
                yield bytes(line) + end + b"\n"
                line.clear()
            line += begun
    except UnicodeDecodeError as error:
        why = f"it is not valid UTF-16 ({error.reason})"
        raise UsageError(f"cannot read {name}", why=why, hint="save it as UTF-8") from error
    if line:
        yield bytes(line)


def stdin_lines() -> Iterator[str]:
    """Yield the lines of stdin as they arrive.

    A line that is not UTF-8 is read in the locale's encoding. Bytes that are invalid there too become surrogates.
    """
    for line in as_utf8(sys.stdin.buffer, "stdin"):
        try:
            text = line.decode()
        except UnicodeDecodeError:
            text = line.decode(sys.stdin.encoding, "surrogateescape")
        yield text
