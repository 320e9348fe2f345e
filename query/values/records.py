"""Output formats of records, such as (1,"a b",). Input is unsupported, because the field types are unknown.

Source: PostgreSQL 15, section 8.16.6, and `rowtypes.c`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import partial
from typing import NoReturn

from query import types
from query.context.settings import DEFAULT_SETTINGS, Settings
from query.errors import SqlError
from query.types import Value
from query.values.arrays import array_codec
from query.values.codecs import Codec, codec_of
from query.values.record_form import unpack

_NEEDS_QUOTES = re.compile(r'["\\(), \t\n\r\f\v]')


def record_text(texts: Sequence[str | None]) -> str:
    """The fields in brackets; nothing stands for NULL."""
    return f"({','.join('' if text is None else _field(text) for text in texts)})"


def _field(text: str) -> str:
    if text and not _NEEDS_QUOTES.search(text):
        return text
    return '"' + text.replace("\\", "\\\\").replace('"', '""') + '"'


def write_text(value: Value, _typmod: int, settings: Settings) -> str:
    fields, values = unpack(value)
    return record_text(
        [
            None if item is None else codec_of(type_).write_text(item, -1, settings)
            for (_, type_), item in zip(fields, values, strict=True)
        ]
    )


def write_binary(value: Value, _typmod: int, session: Settings = DEFAULT_SETTINGS) -> bytes:
    fields, values = unpack(value)
    parts = [len(fields).to_bytes(4, "big")]
    for (_, type_), item in zip(fields, values, strict=True):
        parts.append(type_.to_bytes(4, "big"))
        if item is None:
            parts.append(b"\xff\xff\xff\xff")
        else:
            payload = codec_of(type_, session).write_binary(item, -1)
            parts += (len(payload).to_bytes(4, "big"), payload)
    return b"".join(parts)


def _refuse(*_: object) -> NoReturn:
    raise SqlError("0A000", "input of anonymous composite types is not implemented")


def record_codec(type_: int, session: Settings) -> Codec:
    """Make the codec of records, or of arrays of them, whose fields may be of a session's enums."""
    codec = Codec(_refuse, write_text, _refuse, partial(write_binary, session=session))
    return codec if type_ == types.RECORD else array_codec(types.RECORD, codec)


CODECS = {types.RECORD: Codec(_refuse, write_text, _refuse, write_binary)}
