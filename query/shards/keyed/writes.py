"""The checks that sharded tables add to a small write on the fast path.

A check only ever admits a write. If it finds a possible violation, or needs another node, the general path runs the
statement again and reports any error.
"""

from __future__ import annotations

from collections.abc import Sequence

from query.catalog.catalog import Catalog
from query.catalog.definitions import ShardedTable, Table
from query.emit.changes import EmittedChange
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.writing.constraints import places_of, references_to, unique_keys
from query.prepared import Row
from query.shards.keyed.lookups import ROWS_MAX, KeyLookup, KeyLookups
from query.shards.reading.local_copy import Indexes
from query.shards.reading.scanning import Batch
from query.shards.reading.selecting import has_key_form, key_form
from query.shards.writing.row_limit import check_row_sizes
from query.store.columns import named, stored_type


class _Probe:
    """Looks up the values that a written row has at some positions."""

    def __init__(self, lookup: KeyLookup, places: Sequence[int]) -> None:
        self.lookup, self._places = lookup, places
        table = lookup.table
        self._converted = [(at, column) for at, column in enumerate(named(table, lookup.key)) if has_key_form(column)]
        self._shard_at = lookup.key.index(table.shard_key) if table.shard_key in lookup.key else None

    def is_complete(self, values: Row) -> bool:
        return all(values[place] is not None for place in self._places)

    def rows(self, lookups: KeyLookups, values: Row) -> Batch | None:
        key = [values[place] for place in self._places]
        if None in key:
            return []
        shard = None if self._shard_at is None else self.lookup.shard_of(key[self._shard_at])
        for at, column in self._converted:
            key[at] = key_form(column, key[at])
        return lookups.rows(self.lookup, key, shard)


class ShardedWrite:
    """The lookups that a write needs because the store lacks most rows of the sharded tables."""

    def __init__(self, table: Table, unique: Sequence[_Probe], parents: Sequence[_Probe]) -> None:
        self._table, self._unique, self._parents = table, unique, parents

    def check(self, lookups: KeyLookups, rows: Sequence[ChangedRow]) -> list[tuple[int, Batch]] | None:
        """Check the rows' unique keys, and return the sharded rows that they reference, each with its table.

        The store finds duplicates among the rows themselves.

        Raises:
            SqlError, apsw.Error: The general path is needed, as for the result None.
        """
        if len(rows) > ROWS_MAX:
            return None
        if isinstance(self._table, ShardedTable):
            check_row_sizes(self._table, rows)
        referenced = []
        for row in rows:
            if row.values is None:
                continue
            for probe in self._unique:
                found = probe.rows(lookups, row.values)
                if found is None or (found and any(other[0] != row.number for other in found)):
                    return None
            for probe in self._parents:
                found = probe.rows(lookups, row.values)
                if found is None or (not found and probe.is_complete(row.values)):
                    return None
                referenced.append((probe.lookup.table.oid, found))
        return referenced


def sharded_write(written: EmittedChange, catalog: Catalog) -> ShardedWrite | None:
    """Plan the checks of a write to a table that involves shards. Return None if it needs the general path."""
    table = catalog.table(written.table)
    if not written.concerns_others:
        return ShardedWrite(table, (), ())
    referenced = {number for each in references_to(catalog, table) for number in each.key.target_columns}
    if written.kind == "delete" or (written.kind == "update" and not referenced.isdisjoint(written.changed)):
        return None
    places = places_of(table)
    changed = written.changed if written.kind == "update" else frozenset(places)
    unique, parents = [], []
    if isinstance(table, ShardedTable):
        plain = Indexes(table, catalog).unique
        for key in unique_keys(table, catalog).values():
            if key not in plain:  # it has a predicate
                return None
            if not changed.isdisjoint(key):
                unique.append(_Probe(KeyLookup(table, key, ()), [places[number] for number in key]))
    for foreign in table.foreign_keys:
        if isinstance(parent := catalog.table(foreign.target), ShardedTable) and not changed.isdisjoint(
            foreign.columns
        ):
            pairs = zip(named(table, foreign.columns), named(parent, foreign.target_columns), strict=True)
            if any(stored_type(own) != stored_type(other) for own, other in pairs):
                return None
            lookup = KeyLookup(parent, foreign.target_columns, tuple(column.number for column in parent.columns))
            parents.append(_Probe(lookup, [places[number] for number in foreign.columns]))
    return ShardedWrite(table, unique, parents)
