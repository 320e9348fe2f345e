"""Buffers result rows for a cursor, or for a query that is still open when the next statement starts."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Awaitable, Callable, Sequence

import msgpack

from query.prepared import Row
from query.spill.files import Spill, SpillFile

PORTION = 1000
"""Rows that are found, written or read between two turns of others."""

Pace = Callable[[], Awaitable[None]]
"""Awaited between two portions of a statement's work: others go on, and it raises 57014 as `Runner.run` does."""

SHARE = 8
"""Of a sort's memory they have this part: they may stay for long, and a session may have many."""


class RowBuffer:
    """A row buffer, indexed from 0. The newest rows stay in memory, and older ones are packed into a `SpillFile`."""

    def __init__(self, spill: Spill) -> None:
        self._file = SpillFile(spill, spill.limits.sort_bytes // SHARE)
        self._firsts = [0]  # the row with which each portion begins, and then `_last`
        self._offsets = [0]
        self._last: list[Row] = []
        self._unpacked: tuple[int, Sequence[Row]] = -1, ()  # the portion that was read last

    @property
    def count(self) -> int:
        """Of all that were added."""
        return self._firsts[-1] + len(self._last)

    def add(self, rows: Sequence[Row]) -> None:
        """Raises as `SpillFile`; the rows are kept all the same."""
        before = len(self._last)
        self._last += rows
        if before >= PORTION:
            self._file.write(msgpack.packb(self._last[:before]), self._offsets[-1])
            self._offsets.append(self._file.size_bytes)
            self._firsts.append(self._firsts[-1] + before)
            del self._last[:before]

    def between(self, begin: int, end: int) -> list[Row]:
        """As a slice; raises as `SpillFile`."""
        found: list[Row] = []
        end = min(end, self.count)
        while (place := begin + len(found)) < end:
            number = bisect_right(self._firsts, place) - 1
            assert number >= 0, "nobody asks for what was forgotten"
            first = self._firsts[number]
            found += self._portion(number)[place - first : end - first]
        return found

    def forget(self, end: int) -> None:
        """Nobody will ask for those before this one. The file goes when that is true of all in it."""
        if end >= self._firsts[-1]:
            del self._last[: end - self._firsts[-1]]
            self._firsts, self._offsets, self._unpacked = [end], [0], (-1, ())
            self._file.clear()

    def close(self) -> None:
        self.forget(self.count)

    def _portion(self, number: int) -> Sequence[Row]:
        if number == len(self._firsts) - 1:
            return self._last
        if self._unpacked[0] != number:
            begin, end = self._offsets[number : number + 2]
            self._unpacked = number, msgpack.unpackb(self._file.read(end - begin, begin), use_list=False)
        return self._unpacked[1]
