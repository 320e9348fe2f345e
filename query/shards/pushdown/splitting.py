"""Split a query on one sharded table into a subquery to run where the shards are, and a query to merge the results."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from mesh.dataclass import dataclass
from query import types
from query.bound.bound import (
    Aggregated,
    Apply,
    Bound,
    BoundQuery,
    BoundSelect,
    ColumnOf,
    CommonScan,
    Constant,
    Derived,
    Failing,
    Input,
    Logic,
    Output,
    Relabel,
    Sorting,
    TableScan,
    Windowed,
)
from query.bound.bound_parts import common_uses, rewritten, within
from query.bound.plain_queries import plain_targets
from query.bound.volatile import VOLATILE
from query.catalog.catalog import Catalog
from query.functions.all import needs_session
from query.shards.pushdown.enum_labels import needs_labels
from query.shards.pushdown.partial_aggregates import PARTIAL_ROWS, NotPushable, PartialColumns

AGGREGATE, DISTINCT, TOP_K = "partial aggregate", "distinct", "top-k"

_CANDIDATES = PARTIAL_ROWS + 1
_NAMED_OBJECTS = types.NAMES_OBJECTS - {types.RECORD}


@dataclass(frozen=True, slots=True)
class Split:
    """A query split for pushdown: `fragment` runs on the shards, and `merge` combines their results.

    `merge` reads those results as the relation numbered `PARTIAL_ROWS`.
    """

    kind: str
    query: BoundQuery  # both halves in one, with views and subqueries in FROM flattened
    fragment: BoundQuery
    merge: BoundQuery
    order_by: int = 0  # the fragment's column by which its rows must be sorted for the merge step; 0: none
    checks: tuple[BoundQuery, ...] = ()  # on the fragment's rows; if one has a row, the merge step may be inexact


def split(query: BoundQuery, catalog: Catalog, parameters: int) -> Split:
    """Split a query. A top-k fragment takes its row count as one more parameter.

    Raises:
        NotPushable: The query has to run on streamed rows.
    """
    query = flattened(query)
    body = query.body
    if query.locked:
        raise NotPushable("the query locks rows")
    if not isinstance(body, BoundSelect) or not isinstance(body.source, TableScan) or query.common:
        raise NotPushable("the query does not read exactly one table")
    if within((body, query.order, query.limit, query.offset), BoundQuery):
        raise NotPushable("the query has a subquery")
    if any(call.function in VOLATILE for call in within(query, Apply)):
        raise NotPushable("the query calls a volatile function")
    if body.is_grouped:
        found = _grouped(AGGREGATE, query, body, body.group)
    elif body.rows is not None or within((body, query.order), Windowed):
        raise NotPushable("the query calls a window function or a set-returning function")
    elif body.distinct_on:
        raise NotPushable("the query has DISTINCT ON")
    elif body.distinct and (query.order or query.limit is None):
        found = _grouped(DISTINCT, query, body, body.targets)
    elif query.order and query.limit is not None:
        found = _top_k(query, body, _index_direction(query.order, body.source.table, catalog), parameters)
    else:
        raise NotPushable("the query has neither an aggregate nor ORDER BY with LIMIT")
    _check_portable(found.fragment)
    return found


def flattened(query: BoundQuery) -> BoundQuery:
    """Merge plain views, subqueries in FROM and a single WITH query into the query that reads them."""
    body, common = query.body, query.common
    if not isinstance(body, BoundSelect):
        return query
    match body.source, common:
        case Derived(source, inner, lateral=False), ():
            pass
        case CommonScan(source, number), (only,) if only.number == number and not only.materialized:
            if only.recursive or common_uses(query)[number] > 1:
                return query
            inner = only.query
        case _:
            return query
    inner = flattened(inner)
    targets, rows = plain_targets(inner), inner.body
    if not targets or not isinstance(rows, BoundSelect) or not isinstance(rows.source, TableScan):
        return query
    if body.groups is not None and not all(isinstance(target, ColumnOf) for target in targets):
        return query  # two equal expressions would become one key of a grouping set

    def column(part: Any) -> Any:
        return targets[part.column - 1] if isinstance(part, ColumnOf) and part.source == source else None

    outer, order = rewritten((replace(body, source=None), query.order), column)
    if len(set(outer.group)) < len(body.group):
        return query
    where = Logic("and", (rows.where, outer.where)) if rows.where and outer.where else rows.where or outer.where
    return replace(query, body=replace(outer, source=rows.source, where=where), order=order, common=())


def _grouped(kind: str, query: BoundQuery, body: BoundSelect, keys: tuple[Bound, ...]) -> Split:
    assert isinstance(body.source, TableScan), "`split` has checked it"
    columns = PartialColumns(body.source.source, keys)
    merging, order = rewritten((replace(body, source=None, where=None), query.order), columns)
    count = Aggregated(types.INT8, "count()", ())
    has_rows = None
    if keys and not columns.group:  # all keys are constants, and the row of an empty part would become a group
        has_rows = Apply(types.BOOL, "int8gt", (count, Constant(types.INT8, 0)))
    order_by, checks = 0, tuple(map(_has_two_forms, columns.ambiguous))
    if kind == DISTINCT:  # it shows the first of equal rows
        order_by, checks = columns.add(Aggregated(types.INT8, "min(int8)", (_row_id(body.source),))).column, ()
    targets = tuple(columns.targets) or (count,)
    partial = BoundSelect(targets, body.source, body.where, tuple(columns.group), is_grouped=True, having=has_rows)
    merge = replace(query, body=replace(merging, source=CommonScan(PARTIAL_ROWS, 0)), order=order)
    return Split(kind, query, _query(partial), merge, order_by, checks=checks)


def _has_two_forms(key: ColumnOf) -> BoundQuery:
    """Return a query that has a row if two of the fragment's rows have equal keys that look different."""
    forms = Aggregated(types.INT8, "count(any)", (Relabel(types.BYTEA, key),), distinct=True)
    several = Apply(types.BOOL, "int8gt", (forms, Constant(types.INT8, 1)))
    return _query(BoundSelect((forms,), CommonScan(PARTIAL_ROWS, 0), group=(key,), is_grouped=True, having=several))


def _top_k(query: BoundQuery, body: BoundSelect, direction: int, parameters: int) -> Split:
    """Select the first rows of each part as they are stored. The merge step computes the select list.

    Ties and errors follow the order in which a whole table is read: that of an index, or else that of `_id`.
    """
    assert isinstance(body.source, TableScan), "`split` has checked it"
    row_id = _row_id(body.source)
    used = (each for each in within((body.targets, query.order), ColumnOf) if each.source == row_id.source)
    stored = tuple(dict.fromkeys((row_id, *used)))

    def reading(source: int, value: Any) -> Any:
        moved = {each: ColumnOf(each.type, source, place, each.typmod) for place, each in enumerate(stored, 1)}
        return rewritten(value, lambda part: moved.get(part) if isinstance(part, ColumnOf) else None)

    order = tuple(replace(key, target=0) for key in query.order)
    if not query.with_ties:
        order += (Sorting(row_id, direction < 0, direction < 0),)
    fragment = replace(
        _query(BoundSelect(stored, body.source, body.where)),
        order=order,
        limit=Input(types.INT8, parameters + 1),
        with_ties=query.with_ties,
    )
    candidates = CommonScan(PARTIAL_ROWS, 0)
    if not direction:
        rows = BoundSelect(reading(PARTIAL_ROWS, body.targets), candidates)
        merge = replace(query, body=rows, order=reading(PARTIAL_ROWS, query.order))
        return Split(TOP_K, query, fragment, merge, 1)
    chosen = replace(
        _query(BoundSelect(reading(PARTIAL_ROWS, stored), candidates)),
        order=reading(PARTIAL_ROWS, order),
        limit=query.limit,
        offset=query.offset or Constant(types.INT8, 0),  # keeps SQLite from computing the select list before the sort
        with_ties=query.with_ties,
    )
    rows = BoundSelect(reading(_CANDIDATES, body.targets), Derived(_CANDIDATES, chosen))
    return Split(TOP_K, query, fragment, BoundQuery(rows, query.outputs), 1)


def _index_direction(order: tuple[Sorting, ...], oid: int, catalog: Catalog) -> int:
    """Return 1 if an index has the rows in this order, -1 if it has them in reverse, and 0 if none has."""
    table = catalog.table(oid)
    keys = [*(key.columns for key in table.keys), *(key.columns for key in table.foreign_keys)]
    indexes = [[(column, False) for column in key] for key in keys]
    indexes += [[(part.column, part.descending) for part in it.parts] for it in catalog.btrees(oid) if not it.where]
    wanted = [
        (key.expression.column if isinstance(key.expression, ColumnOf) else None, key.descending) for key in order
    ]
    for direction in (1, -1):
        if [(column, descending == (direction > 0)) for column, descending in wanted] in indexes:
            return direction
    return 0


def _check_portable(fragment: BoundQuery) -> None:
    """Refuse a fragment whose result depends on more of the session than its settings and its times."""
    for call in within(fragment, Apply):
        if needs_session(call.function):
            raise NotPushable("the query calls a function that depends on the session or the catalog")
    if within(fragment, Failing):
        raise NotPushable("the query has a constant that cannot be computed")
    if any(getattr(part, "type", 0) in _NAMED_OBJECTS for part in within(fragment, object)):
        raise NotPushable("the query uses an object identifier type")
    if needs_labels(fragment):
        raise NotPushable("the query needs the labels of an enum")


def _row_id(scan: TableScan) -> ColumnOf:
    return ColumnOf(types.INT8, scan.source, 0, not_null=True)


def _query(body: BoundSelect) -> BoundQuery:
    return BoundQuery(body, tuple(Output("", target.type, target.typmod) for target in body.targets))
