"""Rows in PostgreSQL's binary format, in and out.

Source: PostgreSQL 15, COPY, "Binary Format"; `src/backend/commands/copyfromparse.c`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from struct import Struct

from query.context.settings import DEFAULT_SETTINGS, Settings
from query.errors import SqlError
from query.prepared import ResultColumn, Row
from query.types import Value
from query.values.codecs import codec_of

SIGNATURE = b"PGCOPY\n\xff\r\n\0"
HEADER = SIGNATURE + bytes(8)
END = b"\xff\xff"
NULL = b"\xff\xff\xff\xff"
INT16 = Struct("!h")
INT32 = Struct("!i")
HEAD = Struct("!II")
FIELD_BYTES_MAX = 64 * 1024 * 1024

WITH_OIDS = 1 << 16
CRITICAL = 0xFFFF << 16


class BinaryReader:
    """Parses binary COPY data into rows of fields. The input may be split at any byte."""

    def __init__(self, table: str, columns: int) -> None:
        self._table = table
        self._columns = columns
        self._waiting = bytearray()
        self._needed = 0  # so much has to wait before it is looked at again
        self._has_begun = False
        self._is_over = False
        self._number = 0

    def feed(self, payload: bytes, *, is_last: bool = False) -> list[tuple[int, list[bytes | None]]]:
        """The rows that are whole by now, with their numbers.

        Raises:
            SqlError: 22P04: it is no such format, or, with the last piece, not whole. The trailer may be missing.
        """
        self._waiting += payload
        found: list[tuple[int, list[bytes | None]]] = []
        if len(self._waiting) < self._needed and not is_last:
            return found
        rest, was_over = bytes(self._waiting), self._is_over
        try:
            at = 0 if self._has_begun else self._begin(rest)
            while self._has_begun and not self._is_over and (row := self._row(rest, at)) is not None:
                fields, at = row
                found.append((self._number, fields))
            at += len(END) if self._is_over and not was_over else 0
            if self._is_over and len(rest) > at:
                raise SqlError("22P04", "received copy data after EOF marker")
            if is_last and not self._is_over and (at < len(rest) or not self._has_begun):
                what = "unexpected EOF in COPY data" if self._has_begun else "COPY file signature not recognized"
                raise SqlError("22P04", what)
        except SqlError as error:
            error.fields.setdefault("W", f"COPY {self._table}, line {self._number + 1}")
            raise
        del self._waiting[:at]
        # A large row is looked at again when it has grown by half, or it would take the square of its time.
        self._needed = len(self._waiting) * 3 // 2
        return found

    def _begin(self, rest: bytes) -> int:
        """Behind the header; 0: it has not all come."""
        if not rest.startswith(SIGNATURE[: len(rest)]):
            raise SqlError("22P04", "COPY file signature not recognized")
        if len(rest) < len(HEADER):
            return 0
        flags, extension = HEAD.unpack_from(rest, len(SIGNATURE))
        if flags & WITH_OIDS:
            raise SqlError("22P04", "invalid COPY file header (WITH OIDS)")
        if flags & CRITICAL:
            raise SqlError("22P04", "unrecognized critical flags in COPY file header")
        if extension > FIELD_BYTES_MAX:
            raise SqlError("22P04", "invalid COPY file header (wrong length)")
        end = len(HEADER) + extension
        self._has_begun = len(rest) >= end
        return end if self._has_begun else 0

    def _row(self, rest: bytes, at: int) -> tuple[list[bytes | None], int] | None:
        """The row there, and where the next one begins; None: it has not all come, or there are no more."""
        if at + 2 > len(rest):
            return None
        (count,) = INT16.unpack_from(rest, at)
        if count == -1:
            self._is_over = True
            return None
        if count != self._columns:
            raise SqlError("22P04", f"row field count is {count}, expected {self._columns}")
        fields: list[bytes | None] = []
        at += 2
        for _ in range(count):
            if at + 4 > len(rest):
                return None
            (length,) = INT32.unpack_from(rest, at)
            if not -1 <= length <= FIELD_BYTES_MAX:
                raise SqlError("22P04", "invalid field size")
            end = at + 4 + max(length, 0)
            if end > len(rest):
                return None
            fields.append(None if length < 0 else rest[at + 4 : end])
            at = end
        self._number += 1
        return fields, at


def binary_writer(
    columns: Sequence[ResultColumn], settings: Settings = DEFAULT_SETTINGS
) -> Callable[[Sequence[Row]], list[bytes]]:
    """What turns rows into binary ones."""
    codecs = [(codec_of(column.type, settings), column.typmod) for column in columns]
    head = INT16.pack(len(columns))

    def field(value: Value, place: int) -> bytes:
        if value is None:
            return NULL
        codec, typmod = codecs[place]
        payload = codec.write_binary(value, typmod)
        return INT32.pack(len(payload)) + payload

    def write(rows: Sequence[Row]) -> list[bytes]:
        return [head + b"".join([field(value, place) for place, value in enumerate(row)]) for row in rows]

    return write
