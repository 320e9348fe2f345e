"""Plan a query whose work can be pushed down to the nodes that store its table's shards."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from mesh.dataclass import dataclass
from query.bound.bound import Bound, BoundQuery, BoundSelect, BoundValues, Constant, Input, Output, TableScan
from query.bound.bound_parts import within
from query.catalog.catalog import Catalog
from query.catalog.definitions import ShardedTable
from query.emit.functions import RequiredFunction, sql_name
from query.emit.queries import EmittedQuery, Emitter, write_query
from query.errors import SqlError
from query.functions.library import Rows
from query.prepared import Row
from query.shards.pushdown.filters import Filter, filters_of
from query.shards.pushdown.fragments import Fragment, PartEmitter, fragment_of
from query.shards.pushdown.partial_aggregates import NotPushable
from query.shards.pushdown.splitting import TOP_K, Split, split
from query.types import INT8


@dataclass(frozen=True, slots=True)
class Pushdown:
    """The reusable plan of a query that is pushed down to shards. It depends on no parameter values or snapshot."""

    table: ShardedTable
    split: Split
    parameters: int  # the fragment and the merge step each take one more
    fragment: Fragment
    encoded: bytes
    sent: frozenset[int]  # the parameters that the fragment uses
    merge: EmittedQuery
    checks: tuple[EmittedQuery, ...]
    on_buffer: EmittedQuery  # the whole query, for when the buffer has all rows that it can match
    filters: tuple[Filter, ...]
    values: EmittedQuery | None  # one column: LIMIT and OFFSET of a top-k query, then the values of the filters


def plan_pushdown(query: BoundQuery, catalog: Catalog, parameters: int) -> Pushdown:
    """Plan a query that reads a sharded table. Raises `NotPushable` if it has to run on streamed rows."""
    halves = split(query, catalog, parameters)
    body = halves.query.body
    assert isinstance(body, BoundSelect) and isinstance(body.source, TableScan), "`split` accepts nothing else"
    table = catalog.table(body.source.table)
    if not isinstance(table, ShardedTable):
        raise NotPushable("the query does not read exactly one table")
    if not catalog.entry_of(table.oid):
        raise NotPushable("the transaction has changed the table")
    filters = tuple(filters_of(body.where, body.source.source))
    values = [value for each in filters for value in each.values]
    if halves.kind == TOP_K:
        values[:0] = query.limit or Constant(INT8, None), query.offset or Constant(INT8, 0)
    try:
        fragment = fragment_of(halves.fragment, table, catalog)
        merge, *checks = (_merge(each, halves, catalog, parameters) for each in (halves.merge, *halves.checks))
        on_buffer = write_query(PartEmitter(catalog, f"store.t{table.oid}"), halves.query)
    except SqlError as error:
        raise NotPushable(error.what) from error
    sent = frozenset(each.number for each in within(halves.fragment, Input))
    computed = write_values(values, catalog) if values else None
    encoded = fragment.encode()
    return Pushdown(
        table, halves, parameters, fragment, encoded, sent, merge, tuple(checks), on_buffer, filters, computed
    )


def write_values(values: Sequence[Bound], catalog: Catalog) -> EmittedQuery:
    """Write a query that returns one row for each of these expressions."""
    rows = BoundValues(tuple((value,) for value in values))
    return write_query(Emitter(catalog), BoundQuery(rows, (Output("", values[0].type),)))


def rows_function(width: int) -> RequiredFunction:
    """Return a table-valued function. Its argument is a function that returns the rows, as an `apsw.pyobject`."""
    columns = tuple(f"c{place}" for place in range(1, width + 1))
    return RequiredFunction(sql_name(f"given rows {width}"), Rows(_given, columns), arity=1)


def _given(rows: object) -> Iterable[Row]:
    assert callable(rows), "only `running` binds this parameter"
    found: Iterable[Row] = rows()
    return found


def _merge(query: BoundQuery, halves: Split, catalog: Catalog, parameters: int) -> EmittedQuery:
    function = rows_function(len(halves.fragment.outputs))
    rows = f"{function.name}(?{parameters + 1})"
    if halves.order_by:
        rows = f"(SELECT * FROM {rows} ORDER BY c{halves.order_by} LIMIT -1 OFFSET 0)"
    written = write_query(PartEmitter(catalog, rows), query)
    return replace(written, functions=written.functions | {function.name: function}, inputs=parameters + 1)
