"""Read and write enum constants in stored expressions and views as label oids, so RENAME VALUE cannot break them."""

from __future__ import annotations

import re
from dataclasses import replace

from query.bind.context import Context
from query.catalog.catalog import Catalog
from query.context.settings import Settings
from query.resolution.user_types import naming
from query.types import Value, enum_of
from query.values.arrays import array_codec
from query.values.codecs import Codec
from query.values.enums import enum_codec

MARK = "\ufdd0"
"""A Unicode noncharacter, which stands before the oid of a label."""

MARKED = re.compile(f"{MARK}([0-9]+)")


def _codec(catalog: Catalog, type_: int, settings: Settings) -> Codec:
    """Make a codec that reads labels and marked oids, and writes marked oids."""
    enum = catalog.enum(type_)
    keys = {f"{MARK}{label.oid}": label.key for label in (enum.labels if enum is not None else ())}
    marks: dict[Value, str] = {key: mark for mark, key in keys.items()}
    plain = enum_codec(enum_of(type_), settings)
    codec = replace(
        plain,
        read_text=lambda text, typmod, settings: keys.get(text) or plain.read_text(text, typmod, settings),
        write_text=lambda value, typmod, settings: marks.get(value) or plain.write_text(value, typmod, settings),
    )
    return codec if type_ == enum_of(type_) else array_codec(enum_of(type_), codec)


def read_constant(context: Context, type_: int, text: str) -> Value:
    """Read a string constant as a value of an enum or of its array type."""
    settings = context.settings
    codec = _codec(context.catalog, type_, settings) if MARK in text else enum_codec(type_, settings)
    with naming(context.catalog, context.database, context.search_path):
        return codec.read_text(text, -1, settings)


def stored_constant(context: Context, type_: int, value: Value) -> str:
    """Write such a value as the string constant of a stored expression."""
    return _codec(context.catalog, type_, context.settings).write_text(value, -1, context.settings)
