"""The stored form of records: whole-row values and the results of ROW(…)."""

from __future__ import annotations

from collections.abc import Sequence

import msgpack

from query.context import interrupts
from query.types import ARRAY_OF, BPCHAR, Value
from query.values import array_form

Field = tuple[str, int]
"""Its name and its type."""


def pack(fields: Sequence[Field], values: Sequence[Value]) -> bytes:
    packed: bytes = msgpack.packb([fields, values])
    return packed


def unpack(stored: Value) -> tuple[list[Field], list[Value]]:
    fields, values = msgpack.unpackb(stored)
    return [(name, type_) for name, type_ in fields], values


def unpack_bare(stored: Value) -> tuple[list[Field], list[Value]]:
    """To be compared, or taken out. A char(n) lies in a record with its blanks, for fields have no modifiers."""
    fields, values = unpack(stored)
    return fields, [_bare(each, type_) for (_, type_), each in zip(fields, values, strict=True)]


def _bare(value: Value, type_: int) -> Value:
    if type_ == ARRAY_OF[BPCHAR] and value is not None:
        dimensions, elements = array_form.unpack(value)
        return array_form.pack(dimensions, [_bare(each, BPCHAR) for each in interrupts.checked(elements)])
    return value.rstrip(" ") if type_ == BPCHAR and isinstance(value, str) else value
