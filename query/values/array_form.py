"""The stored form of arrays: the dimensions and a flat list of elements."""

from __future__ import annotations

from collections.abc import Sequence

import msgpack

from query.errors import SqlError
from query.types import Value

Dimensions = Sequence[tuple[int, int]]
"""Of each its lower bound and its length; an array without elements has none."""

ELEMENTS_MAX = 10_000_000
"""PostgreSQL's is 134,217,727; here an element takes a hundred bytes while it is worked on."""

DIMENSIONS_MAX = 6


def pack(dimensions: Dimensions, elements: Sequence[Value]) -> bytes:
    if not elements:
        dimensions = ()
    packed: bytes = msgpack.packb([[list(dimension) for dimension in dimensions], elements])
    return packed


def unpack(stored: Value) -> tuple[list[tuple[int, int]], list[Value]]:
    dimensions, elements = msgpack.unpackb(stored)
    return [(lower, length) for lower, length in dimensions], elements


def listed(elements: Sequence[Value], lower: int = 1) -> bytes:
    """An array of one dimension."""
    return pack([(lower, len(elements))], elements)


def checked_size(lengths: Sequence[int]) -> int:
    """How many elements there are in such dimensions; 54000 for more than PostgreSQL allows."""
    count = 1
    for length in lengths:
        count *= length
    if count > ELEMENTS_MAX:
        raise SqlError("54000", f"array size exceeds the maximum allowed ({ELEMENTS_MAX})")
    return count
