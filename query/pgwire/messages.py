"""The frontend (client to server) messages, and their parsers.

A malformed body is a non-fatal error (08P01), because the start of the next message is still known.

Source: PostgreSQL 15, section 55.7; `src/backend/tcop/postgres.c` for the wording of errors.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from struct import Struct, unpack_from

from mesh.dataclass import dataclass
from query.errors import SqlError
from query.values.texts import decoded

INT16 = Struct("!h")
INT32 = Struct("!i")
COUNT = Struct("!H")


@dataclass(frozen=True, slots=True)
class Query:
    """A simple query, which may contain several statements."""

    text: str


@dataclass(frozen=True, slots=True)
class Parse:
    """Creates a prepared statement. The unnamed statement lasts until the next one replaces it."""

    name: str
    text: str
    parameter_types: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class Bind:
    """The Bind message, which creates a portal from a prepared statement and parameter values."""

    portal: str
    statement: str
    parameter_formats: tuple[int, ...]  # 0 text, 1 binary; one stands for all, none is text
    parameters: tuple[bytes | None, ...]
    result_formats: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class Describe:
    """Requests the description of a prepared statement or a portal."""

    of: str  # "S" or "P"
    name: str


@dataclass(frozen=True, slots=True)
class Execute:
    portal: str
    limit: int  # of rows; 0: all


@dataclass(frozen=True, slots=True)
class Close:
    of: str
    name: str


@dataclass(frozen=True, slots=True)
class Flush:
    """Asks the server to send its buffered output."""


@dataclass(frozen=True, slots=True)
class Sync:
    """Ends a series of extended-query messages: the server commits an implicit transaction and sends ReadyForQuery."""


@dataclass(frozen=True, slots=True)
class CopyData:
    payload: bytes


@dataclass(frozen=True, slots=True)
class CopyDone:
    """Marks the end of the client's COPY data."""


@dataclass(frozen=True, slots=True)
class CopyFail:
    why: str


@dataclass(frozen=True, slots=True)
class FunctionCall:
    """The legacy call of a function by OID, which this server rejects."""


@dataclass(frozen=True, slots=True)
class Password:
    """Any authentication response: a password or a SASL message."""

    payload: bytes


@dataclass(frozen=True, slots=True)
class Terminate:
    """Announces that the client is closing the connection."""


Message = (
    Query
    | Parse
    | Bind
    | Describe
    | Execute
    | Close
    | Flush
    | Sync
    | CopyData
    | CopyDone
    | CopyFail
    | FunctionCall
    | Password
    | Terminate
)


def malformed(what: str = "invalid message format") -> SqlError:
    return SqlError("08P01", what)


def read_message(kind: int, body: bytes) -> Message:
    """The record of a message.

    Raises:
        SqlError: 08P01: it is none. 22021: it is not UTF-8.
    """
    try:
        return _READERS[kind](body)
    except struct.error:
        raise malformed("insufficient data left in message") from None


def _cut(body: bytes, at: int) -> tuple[str, int]:
    """A text that ends with a zero, and where it ends."""
    end = body.find(0, at)
    if end < 0:
        raise malformed("invalid string in message")
    return decoded(body[at:end]), end + 1


def _only_text(body: bytes) -> str:
    text, end = _cut(body, 0)
    if end != len(body):
        raise malformed()
    return text


def _parse(body: bytes) -> Parse:
    name, at = _cut(body, 0)
    text, at = _cut(body, at)
    (count,) = COUNT.unpack_from(body, at)
    parameter_types = unpack_from(f"!{count}I", body, at + 2)
    if len(body) != at + 2 + 4 * count:
        raise malformed()
    return Parse(name, text, parameter_types)


def _bind(body: bytes) -> Bind:
    portal, at = _cut(body, 0)
    statement, at = _cut(body, at)
    formats, at = _formats(body, at)
    (count,) = COUNT.unpack_from(body, at)
    at += 2
    if len(formats) > 1 and len(formats) != count:
        raise malformed(f"bind message has {len(formats)} parameter formats but {count} parameters")
    parameters: list[bytes | None] = []
    for _ in range(count):
        (length,) = INT32.unpack_from(body, at)
        at += 4
        if length == -1:
            parameters.append(None)
            continue
        if not 0 <= length <= len(body) - at:
            raise malformed("insufficient data left in message")
        parameters.append(body[at : at + length])
        at += length
    result_formats, at = _formats(body, at)
    if at != len(body):
        raise malformed()
    return Bind(portal, statement, formats, tuple(parameters), result_formats)


def _formats(body: bytes, at: int) -> tuple[tuple[int, ...], int]:
    (count,) = COUNT.unpack_from(body, at)
    if not count:
        return (), at + 2
    formats = unpack_from(f"!{count}h", body, at + 2)
    for code in formats:
        if code not in (0, 1):
            raise SqlError("22023", f"unsupported format code: {code}")
    return formats, at + 2 + 2 * count


def _target(body: bytes, kind: str) -> tuple[str, str]:
    if not body:
        raise malformed("no data left in message")
    of, name = chr(body[0]), _only_text(body[1:])
    if of not in "SP":
        raise malformed(f"invalid {kind} message subtype {body[0]}")
    return of, name


def _execute(body: bytes) -> Execute:
    portal, at = _cut(body, 0)
    (limit,) = INT32.unpack_from(body, at)
    if at + 4 != len(body):
        raise malformed()
    return Execute(portal, max(limit, 0))


def _bare(record: Message) -> Callable[[bytes], Message]:
    """The reader of a message that has no body."""

    def read(body: bytes) -> Message:
        if body:
            raise malformed()
        return record

    return read


_READERS: dict[int, Callable[[bytes], Message]] = {
    ord("Q"): lambda body: Query(_only_text(body)),
    ord("P"): _parse,
    ord("B"): _bind,
    ord("D"): lambda body: Describe(*_target(body, "DESCRIBE")),
    ord("E"): _execute,
    ord("C"): lambda body: Close(*_target(body, "CLOSE")),
    ord("H"): _bare(Flush()),
    ord("S"): _bare(Sync()),
    ord("d"): CopyData,
    ord("c"): _bare(CopyDone()),
    ord("f"): lambda body: CopyFail(_only_text(body)),
    ord("F"): lambda body: FunctionCall(),
    ord("p"): Password,
    ord("X"): lambda body: Terminate(),
}
