"""Text and binary formats of types used mainly by system catalogs, such as oidvector, aclitem and tid.

Source: PostgreSQL 15, `int.c`, `oid.c` (the vectors), `acl.c`, `tid.c`.
"""

from __future__ import annotations

import re
from struct import Struct
from typing import NoReturn

from query import types
from query.context import interrupts
from query.context.settings import DEFAULT_SETTINGS, Settings
from query.errors import SqlError
from query.types import Value
from query.values.array_form import listed, unpack
from query.values.arrays import CODECS as ARRAYS
from query.values.codecs import Codec, codec_of
from query.values.texts import TEXT

_TID = re.compile(r"\s*\((\d{1,10}),(\d{1,5})\)")
_PLACE = Struct("!IH")  # a block, and a row within
_PLACES = 1 << 48
"""So many can be told. Rows that a transaction has made have numbers below 0, which are the last ones of them."""


def _vector(element: int) -> Codec:
    """An array that looks like `1 2 3`; clients are sent it as any other array, counted from 0."""
    array = ARRAYS[types.ARRAY_OF[element]]

    def read(text: str, _typmod: int = -1, settings: Settings = DEFAULT_SETTINGS) -> bytes:
        return listed([codec_of(element).read_text(item, -1, settings) for item in interrupts.checked(text.split())], 0)

    def write(value: Value, _typmod: int = -1, _settings: Settings = DEFAULT_SETTINGS) -> str:
        return " ".join(map(str, unpack(value)[1]))

    return Codec(read, write, array.read_binary, array.write_binary)


def _tid(block: int, row: int) -> int:
    number = block << 16 | row
    return number - _PLACES if number >= _PLACES // 2 else number


def _read_tid(text: str, _typmod: int = -1, _settings: Settings = DEFAULT_SETTINGS) -> int:
    found = _TID.match(text)
    if found is None or int(found[1]) >> 32 or int(found[2]) >> 16:
        raise SqlError("22P02", f'invalid input syntax for type tid: "{text}"')
    return _tid(int(found[1]), int(found[2]))


def _write_tid(value: Value, _typmod: int = -1, _settings: Settings = DEFAULT_SETTINGS) -> str:
    assert isinstance(value, int), "it is stored so"
    return f"({value >> 16 & 0xFFFFFFFF},{value & 0xFFFF})"


def _write_binary_tid(value: Value, _typmod: int = -1) -> bytes:
    assert isinstance(value, int), "it is stored so"
    return _PLACE.pack(value >> 16 & 0xFFFFFFFF, value & 0xFFFF)


def _read_binary_tid(payload: bytes, _typmod: int = -1) -> int:
    if len(payload) != _PLACE.size:
        raise SqlError("22P03", "incorrect binary data format")
    return _tid(*_PLACE.unpack(payload))


def _read_nothing(*_: object) -> NoReturn:
    raise SqlError("0A000", "cannot accept a value of type pg_node_tree")


def _no_array(*_: object) -> NoReturn:
    """Columns of this type, such as `attmissingval`, are all NULL."""
    raise SqlError("0A000", "cannot accept a value of type anyarray")


CODECS = {
    types.ANYARRAY: Codec(_no_array, _no_array, _no_array, _no_array),
    types.TID: Codec(_read_tid, _write_tid, _read_binary_tid, _write_binary_tid),
    types.XID: codec_of(types.OID),
    types.XID8: codec_of(types.INT8),
    types.INT2VECTOR: _vector(types.INT2),
    types.OIDVECTOR: _vector(types.OID),
    types.NODE_TREE: Codec(_read_nothing, TEXT.write_text, _read_nothing, TEXT.write_binary),
    types.ACLITEM: TEXT,
}
