"""Text and binary formats of json and jsonb.

A json value is validated and stored verbatim. A jsonb value is stored in normalized form.

Source: PostgreSQL 15, section 8.14.
"""

from __future__ import annotations

import json

from query import types
from query.context.settings import DEFAULT_SETTINGS, Settings
from query.errors import SqlError
from query.types import Value
from query.values.codecs import Codec
from query.values.json_form import decode, invalid, read, write

_CHECKER = json.JSONDecoder(parse_int=len, parse_constant=lambda word: _refuse(word))
"""Reads no number: they may have more digits than Python takes."""


def _refuse(word: str) -> None:
    raise invalid(f'Token "{word.lstrip("-")}" is invalid.')


def read_json(text: str, _typmod: int, _settings: Settings) -> str:
    decode(_CHECKER, text)
    return text


def read_jsonb(text: str, _typmod: int, _settings: Settings) -> str:
    return write(read(text))


def _text(value: Value, _typmod: int, _settings: Settings) -> str:
    return str(value)


def utf8(payload: bytes) -> str:
    try:
        return payload.decode()
    except UnicodeDecodeError as error:
        byte = payload[error.start]
        raise SqlError("22021", f'invalid byte sequence for encoding "UTF8": 0x{byte:02x}') from None


def _from_binary(payload: bytes, typmod: int) -> str:
    if payload[:1] != b"\x01":
        raise SqlError("XX000", f"unsupported jsonb version number {payload[0] if payload else 0}")
    return read_jsonb(utf8(payload[1:]), typmod, DEFAULT_SETTINGS)


CODECS = {
    types.JSON: Codec(
        read_json,
        _text,
        lambda payload, typmod: read_json(utf8(payload), typmod, DEFAULT_SETTINGS),
        lambda value, _typmod: str(value).encode(),
    ),
    types.JSONB: Codec(read_jsonb, _text, _from_binary, lambda value, _typmod: b"\x01" + str(value).encode()),
}
