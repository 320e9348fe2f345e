"""Cache the rows that a transaction fetched from shards by key, to save round trips in constraint checks and commit."""

from __future__ import annotations

from collections.abc import Mapping

from query.shards.reading.scanning import Batch
from query.types import Value

Key = tuple[Value, ...]

Found = tuple[int, Batch]
"""A log index, and the committed rows that had some key then, with all their columns."""

BY_ID = (0,)

ENTRY_BYTES = 250
VALUE_BYTES = 48
SHARDS_MAX = 100_000


class RowCache:
    """A transaction's cache of rows fetched from one sharded table. It is cleared when full, which is always safe."""

    def __init__(self, bytes_max: int) -> None:
        self.shards: dict[int, int] = {}
        """By `_id`, the shard in which a row was last seen."""
        self._found: dict[tuple[int, ...], dict[Key, Found]] = {}
        self._bytes, self._bytes_max = 0, bytes_max

    def __bool__(self) -> bool:
        return bool(self._found)

    def get(self, columns: tuple[int, ...], key: Key) -> Found | None:
        return self._found.get(columns, {}).get(key)

    def matching(self, values: Mapping[int, Value]) -> list[tuple[tuple[int, ...], Key, Found]]:
        """Return the entries that include all rows with these values, which are given by column."""
        keys = ((columns, tuple([values.get(number) for number in columns])) for columns in self._found)
        return [(columns, key, found) for columns, key in keys if (found := self._found[columns].get(key))]

    def add(self, columns: tuple[int, ...], key: Key, as_of: int, rows: Batch) -> None:
        self.add_rows(as_of, rows)
        self._count(ENTRY_BYTES + _size(key))
        self._found.setdefault(columns, {})[key] = as_of, rows

    def add_rows(self, as_of: int, rows: Batch) -> None:
        for row in rows:
            self._count(ENTRY_BYTES + _size(row))
            self._found.setdefault(BY_ID, {})[row[:1]] = as_of, [row]

    def add_shards(self, rows: Batch) -> None:
        if len(self.shards) < SHARDS_MAX:
            self.shards.update([row[:2] for row in rows])

    def _count(self, size: int) -> None:
        self._bytes += size
        if self._bytes > self._bytes_max:
            self._found, self._bytes = {}, size


def _size(values: Key) -> int:
    return VALUE_BYTES * len(values) + sum([len(value) for value in values if isinstance(value, str | bytes)])
