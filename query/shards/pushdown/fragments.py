"""Serialize fragments (subqueries pushed down to shards), and translate them and their merge queries for SQLite.

A fragment travels as a bound query with the definition of its table. The receiving node needs no catalog, session or
privileges for it, and declines one with a construct or a function that its version lacks.
"""

from __future__ import annotations

from dataclasses import fields, replace
from functools import lru_cache, partial
from typing import Any

import msgpack

from query.bound import bound
from query.bound.bound import Aggregated, BoundQuery, BoundSource, ColumnOf, CommonScan, TableScan
from query.bound.bound_parts import within
from query.catalog.catalog import Catalog
from query.catalog.definitions import CATALOG, Column, Index, Table
from query.emit.queries import EmittedQuery, Emitter, write_query
from query.functions.library import Aggregate
from query.shards.pushdown.partial_aggregates import EXTREMES, Extreme

FRAGMENT_ROWS = "fragment_rows"
"""A written fragment reads this name. The node that runs it defines the name with `WITH`."""

_PARTS = {
    kind.__name__: kind
    for kind in (
        *(bound.Constant, bound.Input, bound.ColumnOf, bound.Apply, bound.Relabel, bound.Reread, bound.EachElement),
        *(bound.Logic, bound.IsWhat, bound.IsSame, bound.Choice, bound.FirstKnown, bound.Extreme, bound.Among),
        *(bound.ComparedWithItems, bound.ArrayOfItems, bound.RowOf, bound.Aggregated, bound.Sorting, bound.TableScan),
        *(bound.BoundSelect, bound.Output, bound.BoundQuery),
    )
}


class PartEmitter(Emitter):
    """Emits SQLite SQL for either part of a distributed query: the subquery on the shards, or the final merge.

    `rows` is the SQL of the FROM item from which that part reads its input.
    """

    def __init__(self, catalog: Catalog, rows: str) -> None:
        super().__init__(catalog)
        self._rows = rows

    def _source(self, source: BoundSource, *, is_joined: bool = False) -> str:
        written = super()._source(source, is_joined=is_joined)
        is_replaced = isinstance(source, TableScan) or (isinstance(source, CommonScan) and not source.common)
        return f"{self._rows} AS r{source.source}" if is_replaced else written  # type: ignore[union-attr]

    def _aggregate(self, value: Aggregated, over: str) -> str:
        scaled = self._whole(value.arguments[0]) if value.function == "count(any)" and not value.distinct else None
        if scaled is None and value.function not in EXTREMES:
            return super()._aggregate(value, over)
        filtered = "" if value.filter is None else f" FILTER (WHERE {self.condition(value.filter)})"
        if scaled is not None:  # for an average; the numeric's text would cost a call of Python for each row
            return f"count({scaled.text}){filtered}{over}"
        does = Aggregate(partial(Extreme, *EXTREMES[value.function]), strict=False, typed=True)
        return self.call(value.function, does, value.arguments) + filtered


class Fragment:
    """A subquery to push down to a table's shards, already translated to SQLite SQL.

    Args:
        definitions: Its table, followed by the table's indexes.
    """

    def __init__(self, query: BoundQuery, definitions: list[Table | Index]) -> None:
        self._query, self._definitions = query, definitions
        (scan,) = within(query, TableScan)
        used = {each.column for each in within(query, ColumnOf) if each.source == scan.source and each.column > 0}
        self.columns = tuple(sorted(used))
        catalog = Catalog({each.oid: (1, each) for each in definitions}, 1)
        self.written: EmittedQuery = write_query(PartEmitter(catalog, FRAGMENT_ROWS), query)

    def over(self, rows: str) -> EmittedQuery:
        """Return the fragment over a SELECT with `_id`, `_stamp` and the fragment's columns."""
        return replace(self.written, text=f"WITH {FRAGMENT_ROWS} AS NOT MATERIALIZED ({rows}) {self.written.text}")

    def encode(self) -> bytes:
        definitions = [CATALOG.encode(each) for each in self._definitions]
        return bytes(msgpack.packb([definitions, self._query], default=_fields))


def fragment_of(query: BoundQuery, table: Table, catalog: Catalog) -> Fragment:
    """Prepare a fragment with only those parts of its table's definition that the emitter uses."""
    columns = tuple(
        Column(it.number, "", it.type, it.typmod, it.not_null, canonical=it.canonical) for it in table.columns
    )
    plain = Table(table.oid, table.schema, table.name, 0, columns, table.keys, table.foreign_keys)
    return Fragment(query, [plain, *catalog.btrees(table.oid)])


@lru_cache(32)
def decode_fragment(encoded: bytes) -> Fragment:
    """Prepare a fragment from another node.

    Raises:
        ValueError: This version does not know its format.
        FreecloudError: This version lacks one of its functions or cannot read its definitions.
    """
    try:
        definitions, query = msgpack.unpackb(encoded, use_list=False, object_hook=_part)
        return Fragment(query, [CATALOG.decode(each) for each in definitions])
    except (KeyError, TypeError) as error:
        raise ValueError(f"unknown format of a fragment: {error}") from error


def _fields(part: Any) -> dict[str, list[object]]:
    return {type(part).__name__: [getattr(part, each.name) for each in fields(part)]}


def _part(encoded: dict[str, tuple[Any, ...]]) -> object:
    ((name, values),) = encoded.items()
    return _PARTS[name](*values)
