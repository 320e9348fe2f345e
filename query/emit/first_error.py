"""Evaluate a query's results in PostgreSQL's order, so that the same error is raised if several are possible.

Window partitions are processed with NULL last. For each row, all window functions are evaluated, needed or not, and
then the columns from left to right. Sorting comes last. Queries with LIMIT may stop early and are not rewritten.

Source: PostgreSQL 15, `ExecWindowAgg` in `nodeWindowAgg.c`, `make_sort_input_target` in `planner.c`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from query.bound.bound import (
    Aggregated,
    Apply,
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
from query.bound.bound_parts import all_parts, relations_of, rewritten, within
from query.bound.volatile import gives_volatile, is_volatile
from query.catalog.catalog import Catalog
from query.emit.estimates import computed_to_estimate, found_rows
from query.emit.fallibility import fails_itself, has_query, may_fail
from query.emit.guards import fetched_first
from query.emit.late_errors import apart, behind
from query.emit.scans import indexed_columns
from query.emit.terms import has_column
from query.types import BOOL, BPCHAR, DATE, INT2, INT4, INT8, TEXT, VARCHAR

BELOW_BYTES = frozenset((BOOL, INT2, INT4, INT8, DATE, TEXT, VARCHAR, BPCHAR))
"""SQLite sorts these before any bytes; and by one key much faster than by two."""

TWO_ERRORS = re.compile(r"chr|numeric_(log|power|to_number)|dpow|make_time|to_(date|timestamp)|.*_(trunc|part|bin)")
"""How the names of functions begin that have one error for some values, and another for others."""

EARLY_MAX = 16
"""Of the values that are computed once more, before all rows."""

EXTREMES = ("min(", "max(", "bool_and(", "bool_or(", "every(")


def in_order(query: BoundQuery, catalog: Catalog, source: int) -> BoundQuery:
    """The same query; it is a whole statement, so all its columns are wanted.

    Args:
        source: A number that no relation has.
    """
    early = [] if query.limit or query.offset or query.locked else list(dict.fromkeys(computed_to_estimate(query)))
    query = _results_in_order(query, catalog, source)
    if not early:
        return query
    no_limit = behind(list(map(_only_its_error, early[:EARLY_MAX])), Constant(INT8, None))  # SQLite begins with LIMIT
    return replace(query, limit=no_limit)


def _only_its_error(value: Bound) -> Bound:
    return Choice(TEXT, ((IsWhat(value, "null", negated=False), Constant(TEXT, None)),), None)


def _results_in_order(query: BoundQuery, catalog: Catalog, source: int) -> BoundQuery:
    body = query.body
    if not isinstance(body, BoundSelect) or query.limit or query.offset or query.locked:
        return query
    if (short := _by_one_row(body, source)) is not None and not query.order:
        return replace(query, body=short)
    windows = windows_of(body)
    if not (windows or query.order) or body.rows or body.distinct_on or body.groups is not None:
        return query
    may_be_skipped = any(each not in body.targets and fetched_first(each) for each in windows)
    if not (may_be_skipped or _has_several_errors(*body.targets, body.where if windows else None)) or gives_volatile(
        query
    ):
        return query
    if windows:
        body = windows_first(body, catalog)
    query = replace(query, body=body)
    if not body.distinct and all(key.target for key in query.order) and query.order:
        return _sorted_last(query, body, source)
    return query


def _has_several_errors(*values: Bound | None) -> bool:
    failing = {part for value in values if value is not None for part in all_parts(value) if fails_itself(part)}
    return len(failing) > 1 or any(isinstance(part, Apply) and TWO_ERRORS.match(part.function) for part in failing)


def _by_one_row(body: BoundSelect, source: int) -> BoundSelect | None:
    """For `max(1)` one row of a table is enough, and for `max(NULL)` none. None: it is another query."""
    if not body.is_grouped or body.group or body.groups is not None or not isinstance(body.source, TableScan):
        return None
    results = (body.targets, body.having, body.rows, body.distinct_on)
    if body.where is None or not may_fail(body.where) or within(results, ColumnOf):
        return None
    aggregates = within(results, Aggregated)
    if not all(each.function.startswith(EXTREMES) and each.filter is None for each in aggregates):
        return None
    if any(map(is_volatile, aggregates)) or (aggregates and found_rows(body.where) == 1):
        return None
    is_wanted = any(
        not isinstance(it, Constant) or it.value is not None for each in aggregates for it in each.arguments
    )
    first = BoundQuery(BoundSelect((), body.source, body.where), (), limit=Constant(INT8, int(is_wanted)))
    return replace(body, source=Derived(source, first), where=None)


def _nulls_last(keys: tuple[Bound, ...], body: BoundSelect, catalog: Catalog) -> tuple[Bound, ...]:
    """The same groups. SQLite begins with NULL, and may go on doing so where an index spares it the sort."""
    tables = {each.source: each.table for each in relations_of(body.source) if isinstance(each, TableScan)}
    found: list[Bound] = []
    for key in keys:
        if not has_column(key) or is_volatile(key) or has_query(key) or (isinstance(key, ColumnOf) and key.not_null):
            found.append(key)
        elif isinstance(key, ColumnOf) and len(tables) == 1 and _is_indexed(key, tables, catalog):
            return keys
        elif key.type in BELOW_BYTES:
            found.append(FirstKnown(key.type, (key, Constant(key.type, b""))))
        else:
            found += IsWhat(key, "null", negated=False), key
    return tuple(found)


def _is_indexed(key: ColumnOf, tables: Mapping[int, int], catalog: Catalog) -> bool:
    return key.source in tables and key.column in indexed_columns(catalog, tables[key.source])


def windows_of(body: BoundSelect) -> list[Windowed]:
    """Those of its columns, each once."""
    return list(dict.fromkeys(part for each in body.targets for part in all_parts(each) if isinstance(part, Windowed)))


def windows_first(body: BoundSelect, catalog: Catalog) -> BoundSelect:
    """The first column raises their errors: those of functions such as `lag`, then those of aggregates."""
    functions: list[Bound] = []
    aggregates: list[Bound] = []
    instead = {}
    for window in windows_of(body):
        instead[window] = new = replace(window, partition=_nulls_last(window.partition, body, catalog))
        if (both := apart(new)) is not None:
            raising, instead[window] = both
            aggregates.append(raising)
        elif fetched_first(new) is not None:
            functions.append(_only_its_error(new))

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
