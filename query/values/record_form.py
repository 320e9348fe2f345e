"""The stored form of records: rows of a table as one value, or what ROW(…) makes."""

from __future__ import annotations

from collections.abc import Sequence

import msgpack

from query.types import BPCHAR, Value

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
    both = zip(fields, values, strict=True)
    return fields, [each.rstrip(" ") if kind == BPCHAR and isinstance(each, str) else each for (_, kind), each in both]
