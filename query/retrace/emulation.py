"""Decide whether to emulate PostgreSQL's evaluation order for a query, and find out whether it would fail."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from query.bind.context import Context
from query.bind.simplifying import simplified
from query.bound.bound import (
    Apply,
    Bound,
    BoundQuery,
    BoundSelect,
    BoundSet,
    Constant,
    FunctionScan,
    Input,
    RowOf,
    SystemScan,
    TableScan,
)
from query.bound.bound_parts import rewritten, within
from query.bound.plain_queries import pulled_up
from query.bound.volatile import VOLATILE
from query.emit.late_errors import OR_NULL
from query.retrace.join_problem import RELATIONS_MAX, CannotEmulate
from query.retrace.results import selects_of
from query.retrace.values import Values, is_long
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
