"""A set of inode numbers, as bitmaps. A million files that were created in a row take 0.2 MB."""

from __future__ import annotations

NUMBERS_PER_BITMAP = 1024


class InodeSet:
    def __init__(self) -> None:
        self._bitmaps: dict[int, int] = {}

    def __contains__(self, number: int) -> bool:
        index, bit = divmod(number, NUMBERS_PER_BITMAP)
        return bool(self._bitmaps.get(index, 0) >> bit & 1)

    def add(self, number: int) -> None:
        index, bit = divmod(number, NUMBERS_PER_BITMAP)
        self._bitmaps[index] = self._bitmaps.get(index, 0) | 1 << bit

    def discard(self, number: int) -> None:
        index, bit = divmod(number, NUMBERS_PER_BITMAP)
        if rest := self._bitmaps.pop(index, 0) & ~(1 << bit):
            self._bitmaps[index] = rest
