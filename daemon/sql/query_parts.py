"""Converts query results from PostgreSQL's protocol to the API's JSON, in batches of about 64 KiB."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from math import isfinite

from daemon.documents.database import QueryResult
from query.pgwire.client_protocol import Columns, CopiedRow, Done, ServerNotice, TextRows
from query.prepared import ResultColumn
from query.resolution.types import all_types
from query.types import BOOL, FLOAT4, FLOAT8, INT2, INT4, INT8, OID

PART_CHARS = 64 * 1024
"""So much of a result makes a part of it."""

JsonValue = str | int | float | bool | None

Readers = Mapping[int, Callable[[str], JsonValue]]
"""What makes a value of PostgreSQL's text, by its type; others stay text."""

Piece = Columns | TextRows | Done | ServerNotice | CopiedRow


class ResultBatcher:
    """Collects the server's columns, rows, notices and command tags into `QueryResult` batches."""

    def __init__(self, readers: Readers) -> None:
        self._readers_of = readers
        self._begin()

    def _begin(self) -> None:
        self._columns: tuple[ResultColumn, ...] | None = None
        self._readers: list[Callable[[str], JsonValue]] = []
        self._rows: list[list[JsonValue]] = []
        self._notices: list[str] = []
        self._copied: list[bytes] = []
        self._is_hex = False
        self._chars = 0

    def take(self, piece: Piece) -> QueryResult | None:
        """What can be told by now, if that is anything."""
        match piece:
            case Columns(columns=columns):
                self._columns = columns
                self._readers = [self._readers_of.get(column.type, str) for column in columns]
            case TextRows(rows=rows):
                for row in rows:
                    pairs = zip(self._readers, row, strict=True)
                    self._rows.append([None if value is None else read(value) for read, value in pairs])
                    self._chars += 1 + len(row) + sum(len(value) for value in row if value is not None)
            case CopiedRow(payload=payload):
                self._copied.append(payload)
                self._chars += len(payload)
            case ServerNotice(notice=notice):
                self._notices.append(f"{notice.severity}: {notice.text}")
            case Done(tag=tag):
                part = self._part(tag)
                self._begin()
                return part
        return self._part(None) if self._chars >= PART_CHARS else None

    def _part(self, tag: str | None) -> QueryResult:
        columns, rows, notices = self._columns, self._rows or self._take_copied(), self._notices
        self._columns, self._rows, self._notices, self._chars = None, [], [], 0
        names = all_types().by_oid
        part: QueryResult = {
            "columns": None
            if columns is None
            else [
                {"name": column.name, "type": names[column.type].name if column.type in names else str(column.type)}
                for column in columns
            ],
            "rows": rows,
            "tag": tag,
            "notices": notices,
        }
        if self._is_hex:
            part["hex"] = True
        return part

    def _take_copied(self) -> list[list[JsonValue]]:
        """Turn the output of COPY into rows. The binary format begins with a signature that is not valid UTF-8."""
        copied, self._copied = self._copied, []
        if not self._is_hex:
            try:
                return [[line.decode().removesuffix("\n")] for line in copied]
            except UnicodeDecodeError:
                self._is_hex = True
        return [[f"\\x{data.hex()}"] for data in copied]


def _float(text: str) -> JsonValue:
    """JSON has no infinite numbers."""
    value = float(text)
    return value if isfinite(value) else text


READERS: Readers = {
    BOOL: lambda text: text == "t",
    **dict.fromkeys((INT2, INT4, INT8, OID), int),
    **dict.fromkeys((FLOAT4, FLOAT8), _float),
}
