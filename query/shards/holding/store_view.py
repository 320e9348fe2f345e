"""Read what shard storage needs from one snapshot of the replicated database: placement, schemas and changed rows."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import replace
from itertools import takewhile

import apsw

from consensus.fsm.state_head import HEAD_TABLE
from consensus.replica.epochs import epoch_of
from query.catalog.catalog import Catalog
from query.catalog.definitions import Column, ShardedTable
from query.shards.holding.backend import Row, listed
from query.shards.holding.state import HeldColumn, HeldTable
from query.shards.shard_map import ShardMap
from query.shards.snapshot import has_shards, read_map
from query.store.columns import compared, stored_type

INDEX_COLUMNS_MAX = 8
"""Further columns hardly narrow a lookup, and an index's name in PostgreSQL must list them all in 63 bytes."""


class StoreView:
    """Reads shard placement and recently changed rows from one snapshot of the node's replicated database.

    The given connection must be in a read transaction.
    """

    def __init__(self, connection: apsw.Connection) -> None:
        self.connection = connection
        ((index, term),) = connection.execute(f"SELECT applied, term FROM {HEAD_TABLE}")
        self.index: int = index
        self.epoch = epoch_of(term)
        self.has_shards = has_shards(connection)
        self.map = read_map(connection) if self.has_shards else ShardMap()

    def survived(self, epoch: int) -> int:
        """Return an index up to which the entries of an earlier epoch are part of this store's history."""
        if not self.has_shards or epoch > self.epoch:
            return 0
        row = self.connection.execute("SELECT entry FROM shard_epochs WHERE epoch = ?", (epoch,)).fetchone()
        return row[0] if row else 0

    def followed(self, catalog: Catalog, tables: Iterable[HeldTable]) -> tuple[HeldTable, ...]:
        """Return a copy's tables after the changes in the catalog. Existing tables get no new index yet."""
        known = {table.oid: table for table in tables}
        followed = {oid: replace(table, dropped_at=table.dropped_at or catalog.version) for oid, table in known.items()}
        for oid, first_id, truncated in self.connection.execute("SELECT oid, first_id, truncated FROM shard_tables"):
            if isinstance(defined := catalog.find(oid), ShardedTable):
                table = _followed(known.get(oid), defined, wanted_indexes(catalog, oid))
                if not 0 < table.truncated_id <= first_id or table.truncated_at > truncated:
                    pending = (first_id, truncated) if first_id > table.first_id else (0, 0)
                    table = replace(table, truncated_id=pending[0], truncated_at=pending[1])
                followed[oid] = table
        return tuple(followed[oid] for oid in sorted(followed))

    def is_marked(self, table: int, row: int, shard: int) -> bool:
        text = "SELECT 1 FROM shard_marks WHERE oid = ? AND id = ? AND shard = ?"
        return bool(self.connection.execute(text, (table, row, shard)).get)

    def deleted(self, table: HeldTable, shards: Iterable[int], above: int, up_to: int) -> Iterator[Row]:
        """Yield entry, `_id` and shard of the rows that left these shards between two log indexes."""
        return self._marked("SELECT m.entry, m.id, m.shard FROM shard_marks m", "NOT", table, shards, above, up_to)

    def written(self, table: HeldTable, shards: Iterable[int], above: int, up_to: int) -> Iterator[Row]:
        """Yield the entry and the row for each row of these shards that was last written between two log indexes."""
        columns = "".join(f", t.c{number}" for number in range(1, len(table.columns) + 1))
        source = f"shard_marks m CROSS JOIN store.t{table.oid} t ON t._id = m.id"
        query = f"SELECT m.entry, m.id, m.shard, t._stamp{columns} FROM {source}"
        return self._marked(query, "", table, shards, above, up_to)

    def _marked(
        self, query: str, negation: str, table: HeldTable, shards: Iterable[int], above: int, up_to: int
    ) -> Iterator[Row]:
        which = f"m.oid = ? AND {negation} m.live AND +m.entry > ? AND +m.entry <= ? AND +m.shard IN ({listed(shards)})"
        with closing(self.connection.execute(f"{query} WHERE {which}", (table.oid, above, up_to))) as rows:
            yield from rows


def wanted_indexes(catalog: Catalog, oid: int) -> tuple[tuple[int, ...], ...]:
    """Return the columns to index: those of keys and foreign keys, and the leading plain columns of indexes."""
    table = catalog.table(oid)
    found = [key.columns for key in table.keys] + [foreign.columns for foreign in table.foreign_keys]
    found += (tuple(takewhile(bool, (part.column for part in index.parts))) for index in catalog.btrees(oid))
    wanted = {columns[:INDEX_COLUMNS_MAX] for columns in found if columns}
    return tuple(sorted(one for one in wanted if not any(one == other[: len(one)] for other in wanted - {one})))


def _followed(old: HeldTable | None, defined: ShardedTable, indexes: tuple[tuple[int, ...], ...]) -> HeldTable:
    known = dict(enumerate(old.columns, 1)) if old else {}
    columns = tuple(_column(column, known.get(column.number)) for column in defined.columns)
    if old is None:
        return HeldTable(defined.oid, columns, indexes)
    same = {number for number, column in enumerate(columns, 1) if column == known.get(number)}
    kept = tuple(index for index in old.indexes if same.issuperset(index))
    return replace(old, columns=columns, indexes=kept, dropped_at=0, is_partial=False)


def _column(column: Column, known: HeldColumn | None) -> HeldColumn:
    name = f"c{column.number}"
    if column.dropped:  # older snapshots still read its values, whose type the definition may have lost
        return known or HeldColumn("ANY", name)
    return HeldColumn(stored_type(column), compared(column, name))
