"""Recognize statements that read one sharded table by key, and run them on the rows of that key.

The rows become parameters of a CTE that shadows the table, so the statement itself is unchanged and tests every
condition again.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache

from query.bound.bound import Bound, BoundQuery, BoundSelect, Constant, Input, Relabel, TableScan
from query.bound.bound_changes import BoundChange
from query.catalog.catalog import Catalog
from query.catalog.definitions import ShardedTable
from query.emit.queries import EmittedQuery
from query.execution.fast_path.inlined_rows import Changed, Types, parameter_rows, takes_tables, with_tables
from query.execution.uncommitted.overlay import tables_named
from query.shards.keyed.lookups import TEXTS_KEPT, KeyLookup
from query.shards.pushdown.filters import filters_of
from query.shards.pushdown.splitting import flattened
from query.shards.reading.local_copy import Indexes
from query.shards.reading.pruning import PYTHON_TYPES
from query.shards.reading.scanning import Batch
from query.shards.reading.selecting import has_key_form
from query.store.columns import stored_type
from query.types import Value

_COLUMNS = re.compile(r"\bc(\d+)\b")


class KeyedScan:
    """The only table scan of a statement, whose WHERE clause gives a value for each column of a lookup's key.

    Args:
        equal: The parameter or constant that each compared column must equal.
    """

    __slots__ = ("_has_shard", "_places", "_sources", "_texts", "_types", "_written", "lookup", "skipped_requests")

    def __init__(self, written: EmittedQuery, lookup: KeyLookup, equal: dict[int, Input | Constant]) -> None:
        self.lookup, self._written = lookup, written
        self.skipped_requests = 0  # see `query.shards.keyed.remote`
        table, columns = lookup.table, lookup.search.columns
        self._has_shard = table.shard_key in equal
        numbers = (*lookup.key, table.shard_key) if self._has_shard else lookup.key
        self._sources = [(equal[number], PYTHON_TYPES[stored_type(table.columns[number - 1])]) for number in numbers]
        self._types = tuple([(number, stored_type(table.columns[number - 1])) for number in columns])
        live = {column.number: place for place, column in enumerate(each for each in table.columns if not each.dropped)}
        self._places = [live.get(number) for number in columns]  # among the values of an uncommitted row
        self._texts: dict[int, str] = {}  # by the number of rows

    def key(self, inputs: Sequence[Value]) -> tuple[list[Value], int | None] | None:
        """Return one execution's key and, if it is known, its shard. None: a value is NULL or needs a conversion."""
        key = []
        for source, types in self._sources:
            value = inputs[source.number - 1] if isinstance(source, Input) else source.value
            if not isinstance(value, types):
                return None
            key.append(value)
        shard = self.lookup.shard_of(key.pop()) if self._has_shard else None
        return key, shard

    def shard(self, inputs: Sequence[Value]) -> int | None:
        """Return the only shard that an execution reads, if it is known."""
        return found[1] if (found := self.key(inputs)) else None

    def over(self, rows: Batch, inputs: Sequence[Value], own: Sequence[Changed]) -> tuple[str, list[Value]]:
        """Return the statement's SQL and parameters for these committed rows and the transaction's own changes."""
        for _, changed in own:
            numbers = {row.number for row in changed}
            rows = [row for row in rows if row[0] not in numbers]
            for number, stamp, values in ((row.number, row.stamp, row.values) for row in changed):
                if values is not None:
                    rows.append((number, 0, stamp, *[None if at is None else values[at] for at in self._places]))
        parameters = list(inputs)
        for row in rows:
            parameters += row[0], *row[2:]
        text = self._texts.get(len(rows))
        if text is None:
            table = _table(self.lookup.table.oid, self._types, self._written.inputs + 1, len(rows))
            text = self._texts[len(rows)] = with_tables(self._written.text, table)
        return text, parameters


@lru_cache(TEXTS_KEPT)
def _table(oid: int, columns: Types, first: int, rows: int) -> str:
    names = ["_id", "_stamp", *(f"c{number}" for number, _ in columns)]
    parts = parameter_rows(columns, first, rows) or [f"SELECT {', '.join(['NULL'] * len(names))} WHERE 0"]
    return f"t{oid}({', '.join(names)}) AS NOT MATERIALIZED ({' UNION ALL '.join(parts)})"


def keyed_scan(statement: BoundQuery | BoundChange, written: EmittedQuery, catalog: Catalog) -> KeyedScan | None:
    """Plan the lookup of a query, UPDATE or DELETE. Return None unless it reads only one sharded table, by key."""
    if isinstance(statement, BoundChange):
        if statement.kind == "insert":
            return None
        scan, where = statement.rows, statement.where
    elif isinstance(body := flattened(statement).body, BoundSelect):
        scan, where = body.source, body.where
    else:
        return None
    if not isinstance(scan, TableScan) or not isinstance(table := catalog.find(scan.table), ShardedTable):
        return None
    if tables_named(written.text) != [table.oid] or not takes_tables(written.text):
        return None
    equal = _equalities(table, where, scan.source)
    if not (key := Indexes(table, catalog).best_for(equal)):
        return None
    columns = tuple(column.number for column in table.columns)  # a write needs them all, for the row's image
    if isinstance(statement, BoundQuery):
        named = set(_COLUMNS.findall(written.text))
        columns = tuple(number for number in columns if str(number) in named)
    return KeyedScan(written, KeyLookup(table, key, columns), equal)


def _equalities(table: ShardedTable, where: Bound | None, source: int) -> dict[int, Input | Constant]:
    found = {}
    for each in filters_of(where, source):
        if each.operator == "in" and len(each.values) == 1 and not each.is_array:
            (value,) = each.values
            while isinstance(value, Relabel):
                value = value.operand
            if isinstance(value, Input | Constant) and not has_key_form(table.columns[each.column - 1]):
                found[each.column] = value
    return found
