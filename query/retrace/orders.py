"""Reproduce the output order of PostgreSQL's sorts and hash tables.

Source: PostgreSQL 15, `sort_template.h` (Bentley and McIlroy, "Engineering a Sort Function", 1993), `simplehash.h`,
`hashfn.c` (Jenkins's lookup3) on a little-endian machine, `hash_numeric` in `numeric.c`.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence
from decimal import Decimal
from itertools import pairwise

from query import types
from query.functions.hashes import hash_bytes, rotated
from query.types import Value

WORD = 2**32 - 1
FILLED_MAX = 0.9
FEW, MANY = 7, 40
"""Fewer are sorted by insertion; of more the pivot is a median of nine."""

SortKey = tuple[bytes, ...]


def sort_order(keys: Sequence[SortKey]) -> list[int]:
    """Their places from the smallest on. Equal ones do not keep their order."""
    return _sorted(list(range(len(keys))), keys)


def _sorted(places: list[int], keys: Sequence[SortKey]) -> list[int]:
    count = len(places)
    if count < FEW or all(keys[one] <= keys[other] for one, other in pairwise(places)):
        return sorted(places, key=keys.__getitem__)

    def swap(one: int, other: int, many: int = 1) -> None:
        for step in range(many):
            places[one + step], places[other + step] = places[other + step], places[one + step]

    swap(0, _pivot([keys[place] for place in places]))
    pivot, front, low, high, back = keys[places[0]], 1, 1, count - 1, count - 1
    while low <= high:  # those that equal the pivot gather at both ends
        if keys[places[low]] <= pivot:
            if keys[places[low]] == pivot:
                swap(front, low)
                front += 1
            low += 1
        elif keys[places[high]] >= pivot:
            if keys[places[high]] == pivot:
                swap(high, back)
                back -= 1
            high -= 1
        else:
            swap(low, high)
    below, above = low - front, back - high
    swap(0, low - min(front, below), min(front, below))
    swap(low, count - min(above, count - back - 1), min(above, count - back - 1))
    return _sorted(places[:below], keys) + places[below : count - above] + _sorted(places[count - above :], keys)


def _pivot(keys: Sequence[SortKey]) -> int:
    def median(a: int, b: int, c: int) -> int:
        if keys[a] < keys[b]:
            return b if keys[b] < keys[c] else c if keys[a] < keys[c] else a
        return b if keys[b] > keys[c] else a if keys[a] < keys[c] else c

    middle, last, step = len(keys) // 2, len(keys) - 1, len(keys) // 8
    if len(keys) > MANY:
        return median(*(median(at - step, at, at + step) for at in (step, middle, last - step)))
    return median(0, middle, last) if len(keys) > FEW else middle


def table_order(hashes: Sequence[int], expected: float) -> list[int]:
    """The places of groups as a hash aggregate gives them, that was made for so many."""
    size = 2
    while size < int(expected / FILLED_MAX) or int(size * FILLED_MAX) < len(hashes):
        size *= 2
    homes = [_spread(each) % size for each in hashes]
    slots: dict[int, int] = {}
    for place, at in enumerate(homes):
        while at in slots and (at - homes[place]) % size <= (at - homes[slots[at]]) % size:
            at = (at + 1) % size
        moved = place
        while at in slots:
            slots[at], moved = moved, slots[at]
            at = (at + 1) % size
        slots[at] = moved
    free = next(at for at in range(size) if at not in slots)
    return [slots[at] for at in sorted(slots, key=lambda at: (free - at) % size)]


def _spread(word: int) -> int:
    word = (word ^ word >> 16) * 0x85EBCA6B & WORD
    word = (word ^ word >> 13) * 0xC2B2AE35 & WORD
    return word ^ word >> 16


def hash_of(key: Iterable[tuple[int, Value]]) -> int:
    """Of values with their types. It is PostgreSQL's for whole numbers, numerics, texts, bytes, dates and times."""
    found = 0
    for type_, value in key:
        found = rotated(found, 1) ^ _hash_of_one(type_, value)
    return found


def _hash_of_one(type_: int, value: Value) -> int:
    match value:
        case int():
            high = value >> 32
            return _hash_of_bytes(struct.pack("<I", (value ^ (~high if value < 0 else high)) & WORD))
        case float():
            return _hash_of_bytes(struct.pack("<d", value)) if value else 0
        case str():
            return _hash_of_numeric(value) if type_ == types.NUMERIC else _hash_of_bytes(value.encode())
    return 0 if value is None else _hash_of_bytes(value)


def _hash_of_numeric(text: str) -> int:
    number = Decimal(text)
    if not number.is_finite() or not number:
        return 0 if number else WORD
    weight, first = divmod(number.adjusted(), 4)
    digits = "0" * (3 - first) + "".join(map(str, number.as_tuple().digits)).rstrip("0")
    groups = [int(digits[at : at + 4].ljust(4, "0")) for at in range(0, len(digits), 4)]
    return (_hash_of_bytes(struct.pack(f"<{len(groups)}h", *groups)) ^ weight) & WORD


def _hash_of_bytes(data: bytes) -> int:
    return hash_bytes(data) & WORD
