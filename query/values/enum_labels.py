"""The labels of an enum, and the key by which rows store each.

A key is a byte string that never changes, and keys sort as their labels do. There is always another key between two,
so adding or renaming a label rewrites no row, and SQLite sorts and indexes enum columns without the catalog.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from struct import Struct

from query.catalog.definitions import EnumLabel

_WHOLE_BYTES = 2
"""A key is a fixed-point number: these bytes are its whole part, and any further ones its fraction."""

_FIRST = 0x6000
"""The key of a new enum's first label. More labels fit on either side of it than a catalog record can have."""

_FLOAT4 = Struct("f")


def new_labels(names: Iterable[str], new_number: Callable[[], int]) -> tuple[EnumLabel, ...]:
    """Make the labels of a new enum."""
    return tuple(
        EnumLabel(new_number(), name, float(place + 1), (_FIRST + place).to_bytes(_WHOLE_BYTES))
        for place, name in enumerate(names)
    )


def with_label(labels: Sequence[EnumLabel], place: int, name: str, oid: int) -> tuple[EnumLabel, ...]:
    """Return the labels with a new one at index `place`."""
    if not labels:
        return new_labels([name], lambda: oid)
    if place in (0, len(labels)):
        step, end = (1, labels[-1]) if place else (-1, labels[0])
        order, key = end.order + step, (int.from_bytes(end.key) + step).to_bytes(_WHOLE_BYTES)
    else:
        before, after = labels[place - 1], labels[place]
        (order,) = _FLOAT4.unpack(_FLOAT4.pack((before.order + after.order) / 2))
        if order in (before.order, after.order):  # `enumsortorder` is a float4; PostgreSQL renumbers as well
            labels = [replace(label, order=float(number)) for number, label in enumerate(labels, 1)]
            order = place + 0.5
        key = _between(before.key, after.key)
    return (*labels[:place], EnumLabel(oid, name, order, key), *labels[place:])


def _between(low: bytes, high: bytes) -> bytes:
    """Return the key halfway between two. Its fraction has no trailing zeros, so bytes compare as the numbers do."""
    size = max(len(low), len(high)) + 1
    middle = (sum(int.from_bytes(key.ljust(size, b"\0")) for key in (low, high)) // 2).to_bytes(size)
    return middle[:_WHOLE_BYTES] + middle[_WHOLE_BYTES:].rstrip(b"\0")
