"""A query whose results can fail in several places computes them in PostgreSQL's order, and so has its error.

That is: groups and partitions with NULL as the last; for each row all window functions, whoever needs them; then the
columns from left to right; then the sort. A query with LIMIT, which may be over long before, is left alone.

Source: PostgreSQL 15, `ExecWindowAgg` in `nodeWindowAgg.c`, `make_sort_input_target` in `planner.c`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from query.bound import (
    Bound,
    BoundQuery,
    BoundSelect,
    Choice,
    ColumnOf,
    Constant,
    Derived,
    FirstKnown,
    IsWhat,
    TableScan,
    Windowed,
)
from query.bound_parts import all_parts, relations_of, rewritten
from query.catalog import Catalog
from query.emit.guards import fails_itself, fetched_first, may_fail
from query.emit.late_errors import apart, behind
from query.types import BOOL, BPCHAR, DATE, INT2, INT4, INT8, TEXT, VARCHAR
from query.volatile import gives_volatile

BELOW_BYTES = frozenset((BOOL, INT2, INT4, INT8, DATE, TEXT, VARCHAR, BPCHAR))
"""SQLite sorts these before any bytes; and by one key much faster than by two."""


def in_order(query: BoundQuery, catalog: Catalog, source: int) -> BoundQuery:
    """The same query; it is a whole statement, so all its columns are wanted.

    Args:
        source: A number that no relation has.
    """
    body = query.body
    if not isinstance(body, BoundSelect) or query.limit or query.offset or query.locked:
        return query
    parts = [part for target in body.targets for part in all_parts(target)]
    windows = list(dict.fromkeys(part for part in parts if isinstance(part, Windowed)))
    if not (windows or body.group or query.order) or body.rows or body.distinct_on or body.groups is not None:
        return query
    may_be_skipped = any(each not in body.targets and fetched_first(each) for each in windows)
    if (len(set(filter(fails_itself, parts))) < 2 and not may_be_skipped) or gives_volatile(query):
        return query
    body = replace(body, group=_nulls_last(body.group, body, catalog))
    if windows:
        body = _windows_first(body, windows, catalog)
    query = replace(query, body=body)
    if not body.distinct and all(key.target for key in query.order) and query.order:
        return _sorted_last(query, body, source)
    return query


def _nulls_last(keys: tuple[Bound, ...], body: BoundSelect, catalog: Catalog) -> tuple[Bound, ...]:
    """The same groups. SQLite begins with NULL, and may go on doing so where an index spares it the sort."""
    tables = {each.source: each.table for each in relations_of(body.source) if isinstance(each, TableScan)}
    found: list[Bound] = []
    for key in keys:
        if not isinstance(key, ColumnOf) or key.not_null:
            found.append(key)
        elif key.source not in tables or _is_indexed(catalog, tables[key.source], key.column):
            return keys
        elif key.type in BELOW_BYTES:
            found.append(FirstKnown(key.type, (key, Constant(key.type, b""))))
        else:
            found += IsWhat(key, "null", negated=False), key
    return tuple(found)


def _is_indexed(catalog: Catalog, oid: int, column: int) -> bool:
    table = catalog.table(oid)
    keys = [*(key.columns for key in table.keys), *(key.columns for key in table.foreign_keys)]
    indexes = ([part.column for part in index.parts] for index in catalog.indexes(oid))
    return any(column in columns for columns in (*keys, *indexes))


def _windows_first(body: BoundSelect, windows: list[Windowed], catalog: Catalog) -> BoundSelect:
    """The first column raises their errors: those of functions such as `lag`, then those of aggregates."""
    functions: list[Bound] = []
    aggregates: list[Bound] = []
    instead = {}
    for window in windows:
        instead[window] = new = replace(window, partition=_nulls_last(window.partition, body, catalog))
        if (both := apart(new)) is not None:
            raising, instead[window] = both
            aggregates.append(raising)
        elif fetched_first(new) is not None:
            functions.append(Choice(TEXT, ((IsWhat(new, "null", negated=False), Constant(TEXT, None)),), None))

    def change(part: Any) -> Any:
        if isinstance(part, BoundQuery):  # its windows are its own
            return part
        return instead[part] if isinstance(part, Windowed) else None

    first, *others = rewritten(body.targets, change)
    checks = functions + aggregates
    return replace(body, targets=(behind(checks, first) if checks else first, *others))


def _sorted_last(query: BoundQuery, body: BoundSelect, source: int) -> BoundQuery:
    """SQLite would compute the columns that it sorts by after the others."""
    if not any(may_fail(key.expression) for key in query.order):
        return query
    rows = BoundQuery(body, query.outputs, offset=Constant(INT8, 0))  # or it would make one query of the two
    columns = tuple(ColumnOf(each.type, source, place, each.typmod) for place, each in enumerate(body.targets, 1))
    order = tuple(replace(key, expression=columns[key.target - 1]) for key in query.order)
    return replace(query, body=BoundSelect(columns, Derived(source, rows)), order=order)
