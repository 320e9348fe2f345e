"""Decide whether to emulate PostgreSQL's evaluation order for a query, and find out whether it would fail."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from query.bind.context import Context
from query.bind.simplifying import simplified
from query.bound.bound import (
    Aggregated,
    Apply,
    Bound,
    BoundQuery,
    BoundSelect,
    BoundSet,
    ColumnOf,
    ComparedWithItems,
    Constant,
    FunctionScan,
    Input,
    RowOf,
    SystemScan,
    TableScan,
)
from query.bound.bound_parts import parts_of, rewritten, within
from query.bound.plain_queries import pulled_up
from query.bound.volatile import VOLATILE
from query.catalog.catalog import Catalog
from query.emit.fallibility import has_query, is_harmless
from query.emit.late_errors import OR_NULL
from query.emit.scans import indexed_columns
from query.emit.terms import operands_of
from query.retrace.join_problem import RELATIONS_MAX, CannotEmulate, sides_of
from query.retrace.results import selects_of
from query.retrace.values import Values, is_long, query_of
from query.types import BOOL, Value

ROWS_MAX = 50
"""Of a table. One with more is soon analyzed by PostgreSQL (`autovacuum_analyze_threshold`), and has other plans."""

OF_A_VALUE = ("21", "22", "42601", "54000", "0A000")
"""How the SQLSTATEs begin that an expression has for some rows, and not for others."""


def tables_of(query: BoundQuery) -> set[int]:
    """Those that it reads; none if it cannot be retraced, or somebody could tell that it was."""
    parts = within(query, object)
    scans = [part for part in parts if isinstance(part, TableScan)]
    return set() if len(scans) > 2 * RELATIONS_MAX or any(map(_forbids, parts)) else {scan.table for scan in scans}


def _forbids(part: object) -> bool:
    match part:
        case Apply():
            return part.function in VOLATILE
        case RowOf():
            return bool(part.source)
        case BoundQuery():
            return bool(part.locked)
    return isinstance(part, FunctionScan | SystemScan)


def doubts_of(query: BoundQuery, catalog: Catalog) -> list[BoundQuery]:
    """What WHERE computes of single tables, for all their rows. By a join or a key SQLite may have found its answer
    without a row that PostgreSQL fails for; but not if these have no error."""
    body = (pulled_up(query) or query).body
    if isinstance(body, BoundSet) and not query.limit:
        return doubts_of(body.left, catalog) + doubts_of(body.right, catalog)
    if not isinstance(body, BoundSelect) or body.where is None or query.limit:
        return []
    scans = {scan.source: scan for scan in within((body.source, body.where), TableScan)}
    keys = {(scan.source, column) for scan in scans.values() for column in indexed_columns(catalog, scan.table)}
    may_skip = len(scans) > 1 or any((each.source, each.column) in keys for each in within(body.where, ColumnOf))
    if not may_skip or any(_has_other_indexes(scan.table, catalog) for scan in scans.values()):
        return []
    if len(scans) == 1 and any(_names_a_row(term, keys) for term in operands_of(body.where)):
        return []
    found: dict[int, list[Bound]] = {}
    for where in (body.where, *(each.where for each in within(body.where, BoundSelect) if each.where)):
        for source, value in _of_one_relation(where):
            found.setdefault(source, []).append(value)
    return [query_of(BoundSelect(tuple(found[source]), scans[source])) for source in found if source in scans]


def _names_a_row(term: Bound, keys: set[tuple[int, int]]) -> bool:
    """Both look at no other one then."""
    match sides_of(term):
        case (ColumnOf() as key, Constant() | Input()) | (Constant() | Input(), ColumnOf() as key):
            return (key.source, key.column) in keys
    return False


def _has_other_indexes(table: int, catalog: Catalog) -> bool:
    """Than `search` knows of: PostgreSQL may pass over the same rows by them, so an answer is not called in doubt."""
    return bool(catalog.indexes(table)) or any(len(key.columns) > 1 for key in catalog.table(table).keys)


def _of_one_relation(value: Bound) -> Iterator[tuple[int, Bound]]:
    if is_harmless(value) or isinstance(value, Aggregated):
        return
    sources = _sources(value)
    if len(sources) == 1 and not has_query(value):
        yield sources.pop(), value
    else:
        for part in parts_of(value):
            yield from _of_one_relation(part)


def _sources(value: Bound) -> set[int]:
    """The relations that it needs a row of: ANY and ALL bring the items of their array along."""
    if isinstance(value, ColumnOf):
        return {value.source}
    found = {source for part in parts_of(value) for source in _sources(part)}
    return found - {value.source} if isinstance(value, ComparedWithItems) else found


def with_values(query: BoundQuery, inputs: Sequence[Value], context: Context) -> BoundQuery | None:
    """As PostgreSQL plans it, with constants for its parameters. None: they are too long.

    Raises:
        SqlError: Of what is computed from them alone.
    """
    if any(map(is_long, inputs)):
        return None

    def constant(part: object) -> Bound | None:
        if not isinstance(part, Input) or not part.number:  # 0 is an array's element
            return None
        return Constant(part.type, inputs[part.number - 1], part.typmod)

    found, failure = simplified(rewritten(query, constant), context)
    if failure is not None:
        raise failure
    return found


def retrace(query: BoundQuery, values: Values) -> bool:
    """Whether PostgreSQL comes to its end; False: that is not known.

    Raises:
        SqlError: The first that it comes upon.
    """
    try:
        selects = selects_of(query, values.catalog)
        for select in selects:
            select.estimate(values)
        for select in selects:
            select.execute(values)
    except CannotEmulate:
        return False
    return True


def lenient(query: BoundQuery) -> BoundQuery:
    """With NULL for the calls in WHERE that fail. For one that `retrace` has come to the end of: each row was decided
    without those calls there, so their values do not matter."""
    query = pulled_up(query) or query
    match body := query.body:
        case BoundSet():
            return replace(query, body=replace(body, left=lenient(body.left), right=lenient(body.right)))
        case BoundSelect() if body.where is not None:
            return replace(query, body=replace(body, where=Apply(BOOL, OR_NULL, (body.where,))))
    return query
