"""Encodes backend (server to client) messages.

Source: PostgreSQL 15, sections 55.7 and 55.8.
"""

from __future__ import annotations

from collections.abc import Sequence
from struct import Struct

from mesh.errors import ConflictError, DamagedError, DeadlineError, DiskError, FreecloudError, Kind, OutcomeUnknown
from query import types
from query.backend import Notice, TransactionStatus
from query.errors import SqlError
from query.prepared import ResultColumn

INT32 = Struct("!i")
HEAD = Struct("!ci")
COLUMN = Struct("!IhIhih")

PARSE_COMPLETE = b"1\0\0\0\4"
BIND_COMPLETE = b"2\0\0\0\4"
CLOSE_COMPLETE = b"3\0\0\0\4"
NO_DATA = b"n\0\0\0\4"
EMPTY_QUERY = b"I\0\0\0\4"
PORTAL_SUSPENDED = b"s\0\0\0\4"
COPY_DONE = b"c\0\0\0\4"
AUTHENTICATION_OK = b"R\0\0\0\x08\0\0\0\0"
READY = {standing: b"Z\0\0\0\5" + standing.value.encode() for standing in TransactionStatus}

SIZES = {
    types.BOOL: 1,
    types.CHAR: 1,
    types.NAME: 64,
    types.INT8: 8,
    types.INT2: 2,
    types.INT4: 4,
    types.REGPROC: 4,
    types.OID: 4,
    types.FLOAT4: 4,
    types.FLOAT8: 8,
    types.UNKNOWN: -2,
    types.DATE: 4,
    types.TIME: 8,
    types.TIMESTAMP: 8,
    types.TIMESTAMPTZ: 8,
    types.INTERVAL: 16,
    types.TIMETZ: 12,
    types.REGCLASS: 4,
    types.REGTYPE: 4,
    types.VOID: 4,
    types.UUID: 16,
}
"""`pg_type.typlen`; all others have -1: values differ in length."""

SQLSTATES: dict[Kind, str] = {
    Kind.USAGE: "22023",
    Kind.MISSING: "42704",
    Kind.REFUSED: "42501",
    Kind.UNAVAILABLE: "57P03",  # psycopg and JDBC take it for what it is: try again later
    Kind.CONFLICT: "40001",
    Kind.EXHAUSTED: "53400",
    Kind.FAILED: "XX000",
}
"""What a mesh's errors are to a client that knows PostgreSQL alone."""

FINER_SQLSTATES: dict[type[FreecloudError], str] = {
    OutcomeUnknown: "08007",
    DeadlineError: "57014",
    ConflictError: "40001",
    DiskError: "58030",
    DamagedError: "XX001",
}


def sqlstate_of(error: FreecloudError) -> str:
    """The code that clients act on."""
    if isinstance(error, SqlError):
        return error.sqlstate
    for cls, sqlstate in FINER_SQLSTATES.items():
        if isinstance(error, cls):
            return sqlstate
    return SQLSTATES[error.kind]


def message(kind: bytes, body: bytes) -> bytes:
    return HEAD.pack(kind, len(body) + 4) + body


def text(value: str) -> bytes:
    """With the zero at its end; one within, which no text of PostgreSQL's has, would end it early."""
    return value.replace("\0", "").encode("utf-8", "replace") + b"\0"


def error_response(error: FreecloudError, severity: str = "ERROR", offset: int = 0) -> bytes:
    """An error with all that is known of it.

    Args:
        offset: Characters in front of the statement, in what the client has sent; the position counts from there.
    """
    fields = [("S", severity), ("V", severity), ("C", sqlstate_of(error)), ("M", error.what)]
    fields += [("D", error.why), ("H", error.hint)]
    if isinstance(error, SqlError):
        if error.position:
            fields.append(("P", str(error.position + offset)))
        fields += error.fields.items()
    return _fields(b"E", fields)


def notice_response(notice: Notice) -> bytes:
    return _fields(
        b"N",
        [
            ("S", notice.severity),
            ("V", notice.severity),
            ("C", notice.sqlstate),
            ("M", notice.text),
            ("D", notice.detail),
            ("H", notice.hint),
            ("P", str(notice.position or "")),
        ],
    )


def _fields(kind: bytes, fields: Sequence[tuple[str, str]]) -> bytes:
    return message(kind, b"".join(letter.encode() + text(value) for letter, value in fields if value) + b"\0")


def row_description(columns: Sequence[ResultColumn], formats: Sequence[int]) -> bytes:
    """Names and types of a result's columns; one format for each."""
    parts = [len(columns).to_bytes(2, "big")]
    for column, code in zip(columns, formats, strict=True):
        size = SIZES.get(column.type, -1)
        parts += text(column.name), COLUMN.pack(column.table, column.number, column.type, size, column.typmod, code)
    return message(b"T", b"".join(parts))


def parameter_description(parameter_types: Sequence[int]) -> bytes:
    count = len(parameter_types)
    return message(b"t", Struct(f"!H{count}I").pack(count, *parameter_types))


def command_complete(tag: str) -> bytes:
    return message(b"C", text(tag))


def parameter_status(name: str, value: str) -> bytes:
    return message(b"S", text(name) + text(value))


def backend_key(process: int, key: int) -> bytes:
    return message(b"K", Struct("!iI").pack(process, key))


def copy_response(kind: bytes, columns: int, binary: bool) -> bytes:
    """That COPY begins: `G` in, `H` out."""
    return message(kind, Struct(f"!bh{columns}h").pack(binary, columns, *[int(binary)] * columns))


def copy_rows(rows: Sequence[bytes]) -> bytes:
    """Each as a message of its own: clients take one for one."""
    return b"".join([HEAD.pack(b"d", len(row) + 4) + row for row in rows])


def authentication(code: int, body: bytes = b"") -> bytes:
    """A step of the login: 10 which ways there are, 11 go on, 12 the last word."""
    return message(b"R", INT32.pack(code) + body)


def negotiate_version(newest: int, unknown: Sequence[str]) -> bytes:
    """The protocol that will be spoken instead, and options that are not known here."""
    return message(b"v", INT32.pack(newest) + INT32.pack(len(unknown)) + b"".join(map(text, unknown)))


def text_description(columns: Sequence[ResultColumn] | None) -> bytes:
    """Describe a result before Bind has chosen its formats. `None` stands for a statement without rows."""
    return NO_DATA if columns is None else row_description(columns, (0,) * len(columns))
