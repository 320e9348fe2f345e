"""Encodes frontend (client to server) messages. `query.pgwire.messages` decodes them.

Source: PostgreSQL 15, section 55.7.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from struct import Struct, pack

from query.pgwire.protocol import CANCEL_CODE, SSL_CODE, VERSION
from query.pgwire.replies import message, text

INT32 = Struct("!i")

SYNC = b"S\0\0\0\4"
FLUSH = b"H\0\0\0\4"
COPY_DONE = b"c\0\0\0\4"
TERMINATE = b"X\0\0\0\4"
SSL_REQUEST = pack("!ii", 8, SSL_CODE)


def startup(user: str, database: str, options: Mapping[str, str], version: int = VERSION) -> bytes:
    """The first message of all."""
    words = {"user": user, "database": database, **options}
    body = INT32.pack(version) + b"".join(text(name) + text(value) for name, value in words.items()) + b"\0"
    return INT32.pack(len(body) + 4) + body


def cancel(process: int, key: int) -> bytes:
    """The only message of a connection of its own."""
    return pack("!iiiI", 16, CANCEL_CODE, process, key)


def query(script: str) -> bytes:
    return message(b"Q", text(script))


def parse(name: str, statement: str, parameter_types: Sequence[int] = ()) -> bytes:
    count = len(parameter_types)
    return message(b"P", text(name) + text(statement) + pack(f"!H{count}I", count, *parameter_types))


def bind(
    portal: str,
    statement: str,
    parameters: Sequence[bytes | None] = (),
    parameter_formats: Sequence[int] = (),
    result_formats: Sequence[int] = (),
) -> bytes:
    """Parameters in text, and text as the answer, unless formats say otherwise: 1 is binary."""
    parts = [text(portal), text(statement), _formats(parameter_formats), pack("!H", len(parameters))]
    for value in parameters:
        parts += (INT32.pack(-1),) if value is None else (INT32.pack(len(value)), value)
    return message(b"B", b"".join(parts) + _formats(result_formats))


def _formats(codes: Sequence[int]) -> bytes:
    return pack(f"!H{len(codes)}h", len(codes), *codes)


def describe(of: str, name: str) -> bytes:
    """`of` is S for a statement, P for a portal."""
    return message(b"D", of.encode() + text(name))


def execute(portal: str, limit: int = 0) -> bytes:
    return message(b"E", text(portal) + INT32.pack(limit))


def close(of: str, name: str) -> bytes:
    return message(b"C", of.encode() + text(name))


def copy_data(payload: bytes) -> bytes:
    return message(b"d", payload)


def copy_fail(why: str) -> bytes:
    return message(b"f", text(why))


def password(payload: bytes) -> bytes:
    """An answer within the login."""
    return message(b"p", payload)


DESCRIBE_AND_EXECUTE = describe("P", "") + execute("")
"""Nearly every client sends these two after Bind, so the server compares the bytes instead of parsing them."""
