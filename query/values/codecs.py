"""Look up the codec for a type's text and binary wire formats.

Each family of types has a module that defines `CODECS`, and is imported on first use.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module

from mesh.dataclass import dataclass
from query import types
from query.context.settings import DEFAULT_SETTINGS, Settings
from query.errors import unsupported
from query.types import Value


@dataclass(frozen=True, slots=True)
class Codec:
    """A type's input and output functions for the text and binary formats. They are never called with NULL.

    `typmod` is the modifier of a column or cast, as in `varchar(5)`, or -1 for none. Invalid input raises `SqlError`
    with PostgreSQL's message.
    """

    read_text: Callable[[str, int, Settings], Value]
    write_text: Callable[[Value, int, Settings], str]
    read_binary: Callable[[bytes, int], Value]
    write_binary: Callable[[Value, int], bytes]


FAMILIES: dict[str, tuple[int, ...]] = {
    "query.values.numbers": (
        types.BOOL,
        types.INT2,
        types.INT4,
        types.INT8,
        types.FLOAT4,
        types.FLOAT8,
        types.NUMERIC,
        types.OID,
        *types.REFERENCES,
    ),
    "query.values.texts": (
        types.TEXT,
        types.VARCHAR,
        types.CITEXT,
        types.BPCHAR,
        types.NAME,
        types.CHAR,
        types.UNKNOWN,
        types.BYTEA,
        types.UUID,
        types.VOID,
    ),
    "query.values.dates": (
        types.DATE,
        types.TIME,
        types.TIMETZ,
        types.TIMESTAMP,
        types.TIMESTAMPTZ,
        types.INTERVAL,
    ),
    "query.values.addresses": (types.INET, types.CIDR),
    "query.values.json_codecs": (types.JSON, types.JSONB),
    "query.values.jsonpath": (types.JSONPATH,),
    "query.values.records": (types.RECORD,),
    "query.values.system": (
        types.TID,
        types.XID,
        types.XID8,
        types.INT2VECTOR,
        types.OIDVECTOR,
        types.NODE_TREE,
        types.ANYARRAY,
        types.ACLITEM,
    ),
    "query.values.arrays": tuple(types.ELEMENT_OF),
}
"""Which module has the codecs of which types."""

_modules = {type_: module for module, members in FAMILIES.items() for type_ in members}


_RECORDS = (types.RECORD, types.ARRAY_OF[types.RECORD])


def has_codec(type_: int) -> bool:
    """Return whether this database has a built-in type."""
    return type_ in _modules


def codec_of(type_: int, session: Settings = DEFAULT_SETTINGS) -> Codec:
    """The codec of a type by its number; 0A000 for one that this database does not have.

    Args:
        session: The binary format of an enum needs its catalog, also within an array or a record.
    """
    module = _modules.get(type_)
    if module is None:
        if not types.enum_of(type_):
            raise unsupported(f"type with OID {type_}")
        from query.values.enums import enum_codec

        return enum_codec(type_, session)
    if session is not DEFAULT_SETTINGS and type_ in _RECORDS:
        from query.values.records import record_codec

        return record_codec(type_, session)
    codec: Codec = import_module(module).CODECS[type_]
    return codec
