"""Conditions that cannot fail are tested first, as PostgreSQL tests cheap ones first: `v::int > 0 AND k = 'age'`."""

from __future__ import annotations

from dataclasses import replace

from query.bound import (
    Aggregated,
    Apply,
    ArrayOfRows,
    Bound,
    BoundQuery,
    BoundSource,
    Choice,
    ColumnOf,
    ComparedWith,
    ComparedWithItems,
    Constant,
    EachElement,
    HasRows,
    Joined,
    Logic,
    OnlyValue,
    Reread,
    RowOf,
    Windowed,
)
from query.bound_parts import all_parts, rewritten, within
from query.functions.all import find
from query.functions.library import Inline
from query.types import BOOL
from query.volatile import is_volatile

OF_ANOTHER_ROW = ("window_lag", "window_lead", "window_first_value", "window_last_value", "window_nth_value")
"""How the names of those functions begin whose first argument is computed for one row of the window."""


def may_fail(value: Bound) -> bool:
    """Whether it can end in an error: all that SQLite does not do by itself."""
    for part in all_parts(value):
        if isinstance(part, Apply):
            does = find(part.function)
            if not isinstance(does, Inline) or does.otherwise is not None:
                return True
        elif isinstance(part, Reread | EachElement):
            return True
    return False


def query_may_fail(query: BoundQuery) -> bool:
    """The same of all that a query computes."""
    return bool(within(query, Reread)) or any(map(may_fail, within(query, Apply)))


def fetched_first(value: Windowed) -> Bound | None:
    """`lag(a / b)` as `lag(a) / lag(b)`: SQLite would divide for rows that nobody asks for. None: it stays."""
    call = value.call
    if not isinstance(call, Apply) or not call.function.startswith(OF_ANOTHER_ROW):
        return None
    wanted, distance, default = call.arguments[0], call.arguments[1:2], call.arguments[2:]
    if isinstance(wanted, Aggregated) or not may_fail(wanted) or is_volatile(value) or within(wanted, BoundQuery):
        return None
    if any(isinstance(part, RowOf | ComparedWithItems) for part in all_parts(wanted)):
        return None
    if not all(isinstance(each, Constant) and each.value is not None for each in distance):
        return None

    def fetched(part: Bound) -> Bound:
        own = Apply(part.type, call.function, (part, *distance), part.typmod)
        return replace(value, type=part.type, typmod=part.typmod, call=own)

    there = rewritten(wanted, lambda part: fetched(part) if isinstance(part, ColumnOf | Aggregated) else None)
    return Choice(value.type, ((fetched(Constant(BOOL, 1)), there),), default[0] if default else None, value.typmod)


def guarded(source: BoundSource | None, where: Bound | None) -> tuple[BoundSource | None, Bound | None]:
    """The same FROM and WHERE. SQLite tests WHERE before ON, so what inner joins say moves to its front."""
    if where is None or not may_fail(where):
        return source, where
    terms: list[Bound] = []
    source = None if source is None else _without_conditions(source, terms)
    return source, Logic("and", tuple(sorted([*terms, *_terms(where)], key=_comes_late)))


def _without_conditions(source: BoundSource, terms: list[Bound]) -> BoundSource:
    """Those that hold for each of its rows are added to `terms`."""
    if not isinstance(source, Joined) or source.kind in ("right", "full"):
        return source
    source = replace(source, left=_without_conditions(source.left, terms))
    if source.kind != "inner" or source.condition is None or isinstance(source.right, Joined):
        return source
    terms += _terms(source.condition)
    return replace(source, condition=None)


def _terms(condition: Bound) -> list[Bound]:
    if isinstance(condition, Logic) and condition.operator == "and":
        return [term for operand in condition.operands for term in _terms(operand)]
    return [condition]


def _comes_late(term: Bound) -> bool:
    queries = (HasRows, OnlyValue, ArrayOfRows, ComparedWith)
    return may_fail(term) or any(isinstance(part, queries) for part in all_parts(term))
