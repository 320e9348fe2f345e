"""A bitmap of row ids, which makes even a very large set quick to send between processes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from typing import cast

PAGE = 4096
"""Consecutive row ids per bitmap page."""


class RowNumbers(AbstractSet[int]):
    """An immutable set of row ids, stored as a paged bitmap.

    Args:
        pages: Little-endian bitmaps, keyed by `row id // PAGE`.
    """

    def __init__(self, pages: Mapping[int, bytes]) -> None:
        self.pages = pages

    @classmethod
    def of(cls, numbers: Iterable[int]) -> RowNumbers:
        """Build a bitmap from row ids."""
        pages: dict[int, bytearray] = {}
        for number in numbers:
            page = pages.get(number // PAGE)
            if page is None:
                page = pages[number // PAGE] = bytearray(PAGE // 8)
            page[number % PAGE // 8] |= 1 << number % 8
        return cls({place: bytes(page) for place, page in pages.items()})

    @classmethod
    def _from_iterable[S](cls, it: Iterable[S]) -> AbstractSet[S]:
        return frozenset(it)  # `&` and similar operators return a plain set

    def __contains__(self, number: object) -> bool:
        assert isinstance(number, int), "rows have nothing else"
        page = self.pages.get(number // PAGE)
        return page is not None and bool(page[number % PAGE // 8] >> number % 8 & 1)

    def __iter__(self) -> Iterator[int]:
        for place, page in self.pages.items():
            bits = int.from_bytes(page, "little")
            yield from (place * PAGE + bit for bit in range(PAGE) if bits >> bit & 1)

    def __len__(self) -> int:
        return sum(int.from_bytes(page, "little").bit_count() for page in self.pages.values())

    def __or__[S](self, other: AbstractSet[S]) -> AbstractSet[int | S]:
        """Return the union as a bitmap: expanding a million ids to add one would block other sessions."""
        more = other if isinstance(other, RowNumbers) else RowNumbers.of(cast("AbstractSet[int]", other))
        pages = dict(self.pages)
        for place, page in more.pages.items():
            bits = int.from_bytes(page, "little") | int.from_bytes(pages.get(place, b""), "little")
            pages[place] = bits.to_bytes(PAGE // 8, "little")
        return RowNumbers(pages)

    __ror__ = __or__

    def __le__(self, other: AbstractSet[object]) -> bool:
        if not isinstance(other, RowNumbers):
            return super().__le__(other)
        return not any(
            int.from_bytes(page, "little") & ~int.from_bytes(other.pages.get(place, b""), "little")
            for place, page in self.pages.items()
        )

    def isdisjoint(self, other: Iterable[int]) -> bool:
        if not isinstance(other, RowNumbers):
            return not any(number in self for number in other)
        return not any(
            int.from_bytes(page, "little") & int.from_bytes(other.pages[place], "little")
            for place, page in self.pages.items()
            if place in other.pages
        )
