"""Writes the records of a database as one stream of lines, and reads them again.

A record begins with a line that has a NUL byte, and then its kind and header in JSON. No line of a body has that byte.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

MARK = b"\0"


class StreamedRecord(NamedTuple):
    kind: str
    header: Mapping[str, Any]
    body: Iterable[bytes]


def record_line(kind: str, header: Mapping[str, Any]) -> bytes:
    """Return the start of a record."""
    return MARK + json.dumps([kind, header]).encode() + b"\n"


def lines_of(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the whole lines in a stream of pieces."""
    start: list[bytes] = []
    for piece in pieces:
        *whole, rest = piece.split(b"\n")
        for line in whole:
            yield b"".join((*start, line, b"\n"))
            start.clear()
        start.append(rest)


def read_records(pieces: Iterable[bytes]) -> Iterator[StreamedRecord]:
    """Yield each record. The rest of its body is skipped when the next one is requested."""
    lines, following = lines_of(pieces), b""

    def body() -> Iterator[bytes]:
        nonlocal following
        following = b""
        for line in lines:
            if line.startswith(MARK):
                following = line
                return
            yield line

    rest = body()
    while True:
        for _ in rest:
            pass
        if not following:
            return
        kind, header = json.loads(following.removeprefix(MARK))
        rest = body()
        yield StreamedRecord(kind, header, rest)
