"""Find the committed rows of a sharded table that have one key, with one query on a copy and one on the store.

The copy is read first. The store's query then returns, from one snapshot, the buffered rows, the marks of the copy's
rows, and the facts that decide whether the copy was valid for that snapshot.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import Any, NamedTuple

import apsw

from consensus.fsm.state_head import HEAD_TABLE
from consensus.replica.epochs import epoch_of
from query.catalog.definitions import ShardedTable
from query.shards.holding.key_reader import Search
from query.shards.keys import shard_function
from query.shards.messages import Holders, Scope
from query.shards.reading.local_copy import coverage
from query.shards.reading.scanning import ROW_ID, Batch
from query.shards.reading.selecting import column_list
from query.shards.shard_map import ShardMap
from query.shards.snapshot import decode_map
from query.store.columns import compared
from query.types import Value

ROWS_MAX = 16
"""The most rows of a key in a copy, and in the buffer. Each row count needs its own SQLite statements."""

TEXTS_KEPT = 1000

FACTS = 6
"""The number of columns that precede a buffered row in the store's query."""


class KeyLookup:
    """A search of a sharded table by the leading columns of an index.

    Args:
        key: Those columns.
        columns: The columns to return.
    """

    __slots__ = ("key", "search", "shard_of", "table")

    def __init__(self, table: ShardedTable, key: tuple[int, ...], columns: tuple[int, ...]) -> None:
        self.table, self.key = table, key
        operands = tuple([compared(table.columns[number - 1], f"c{number}") for number in key])
        self.search = Search(table.oid, operands, (1,) * len(key), columns, ROWS_MAX)
        self.shard_of = shard_function(table)


class Fetched(NamedTuple):
    """The rows of a key that another node has sent."""

    scope: Scope
    map_version: int
    rows: Batch

    def is_valid(self, shard_map: ShardMap, epoch: int, index: int) -> bool:
        """Return whether the buffer of a later snapshot still has every change that these rows may lack."""
        scope = self.scope
        is_same = shard_map.version == self.map_version and epoch == scope.epoch and index >= scope.index
        return is_same and all(shard_map.place(shard).floor <= scope.floor for shard in scope.shards)


class KeyLookups:
    """Runs lookups on the newest state of the store. For the event loop."""

    def __init__(self, sqlite: apsw.Connection, holders: Holders) -> None:
        self.sqlite, self.holders = sqlite, holders
        self._map, self._map_id = ShardMap(), (-1, -1)

    def rows(
        self, lookup: KeyLookup, key: Sequence[Value], shard: int | None, fetched: Fetched | None = None
    ) -> Batch | None:
        """Return the rows in `_id` order, or None if they are too many or need a request to a holder.

        Args:
            key: The values, in the form that the index has.
            shard: The only shard whose rows matter; None: all.
            fetched: Replaces the node's own copy.

        Raises:
            apsw.Error: The table is gone, or the query on the store was too slow.
        """
        search, file = lookup.search, self.holders.local_file
        found = None if fetched or file is None else file.find(search, key)
        held = fetched.rows if fetched else found[1] if found else ()
        inputs = [value for row in held for value in row[:2]]
        stored: Any = self.sqlite.execute(_store_query(search, len(held)), (*inputs, *key)).fetchall()
        if not 0 < len(stored) <= ROWS_MAX:
            return None
        index, term, map_entry, first_id, is_trimmed, marked = stored[0][:FACTS]
        rows: Batch = [] if stored[0][FACTS] is None else [row[FACTS:] for row in stored]
        if is_trimmed:
            epoch = epoch_of(term)
            if (epoch, map_entry) != self._map_id and not self._load_map(epoch, map_entry):
                return None
            valid: Sequence[int] | frozenset[int]
            if fetched:
                if not fetched.is_valid(self._map, epoch, index):
                    return None
                valid = fetched.scope.shards
            else:
                covered = found and coverage(self._map, found[0], self.holders.local, epoch, index)
                if not covered or (covered.remote if shard is None else shard in covered.remote):
                    return None
                valid = covered.local
            for place, row in enumerate(held):
                if row[1] in valid and row[0] >= first_id and not marked >> place & 1:
                    rows.append(row)
        return sorted(rows, key=ROW_ID) if len(rows) > 1 else rows

    def is_elsewhere(self, shard: int) -> bool:
        """Return whether the node was no holder of a shard at the last lookup, or has not seen its holders yet."""
        return self.holders.local not in self._map.ids(self._map.place(shard).holders)

    def _load_map(self, epoch: int, entry: int) -> bool:
        """Decode the shard map that an entry wrote. Return False if another one has replaced it meanwhile."""
        written = self.sqlite.execute("SELECT map FROM store.shard_map WHERE entry = ?", (entry,)).get
        if written is not None:
            self._map, self._map_id = decode_map(written), (epoch, entry)
        return written is not None


@lru_cache(TEXTS_KEPT)
def _store_query(search: Search, held: int) -> str:
    """Return the query on the store. Its parameters are `_id` and shard of each row of the copy, and then the key."""
    oid = search.table
    is_marked = f"EXISTS (SELECT 1 FROM store.shard_marks WHERE oid = {oid} AND id = ? AND shard = ?)"
    marked = " + ".join(f"{1 << place} * {is_marked}" for place in range(held)) or "0"
    match = " AND ".join(f"{operand} = ?" for operand in search.operands)
    return (
        f"SELECT applied, term, (SELECT entry FROM store.shard_map), first_id, trimmed, {marked},"
        f" _id, NULL, _stamp{column_list(search.columns)}"
        f" FROM store.{HEAD_TABLE} CROSS JOIN store.shard_tables s LEFT JOIN store.t{oid} ON {match}"
        f" WHERE s.oid = {oid} LIMIT {ROWS_MAX + 1}"
    )
