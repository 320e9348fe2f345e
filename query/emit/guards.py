"""Conditions that cannot fail are tested first, as PostgreSQL tests cheap ones first: `v::int > 0 AND k = 'age'`.

Source: PostgreSQL 15, `order_qual_clauses` in `createplan.c`, `cost_qual_eval` in `costsize.c`.
"""

from __future__ import annotations

from dataclasses import replace

from query.bind.folding import is_strict
from query.bound import (
    Aggregated,
    Among,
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
    Extreme,
    HasRows,
    IsSame,
    IsWhat,
    Joined,
    Logic,
    OnlyValue,
    Relabel,
    Reread,
    RowOf,
    Windowed,
)
from query.bound_parts import all_parts, rewritten, within
from query.emit.lifted import sources_of
from query.functions.all import find
from query.functions.library import Inline, Scalar
from query.types import BOOL
from query.values.array_form import unpack
from query.volatile import is_volatile

OF_ANOTHER_ROW = ("window_lag", "window_lead", "window_first_value", "window_last_value", "window_nth_value")
"""How the names of those functions begin whose first argument is computed for one row of the window."""

HASHED_COST, QUERY_COST = 2, 1000


def may_fail(value: Bound) -> bool:
    """Whether it can end in an error: all that SQLite does not do by itself."""
    return any(map(fails_itself, all_parts(value)))


def fails_itself(part: Bound) -> bool:
    """The same, whatever its parts do."""
    if isinstance(part, Apply):
        does = find(part.function)
        return not isinstance(does, Inline) or does.otherwise is not None
    return isinstance(part, Reread | EachElement)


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
    source = None if source is None else _without_conditions(_as_inner(source, _needed_by(where)), terms)
    terms += _terms(where)
    if len(terms) > 1:
        own = set(sources_of(source))
        terms.sort(key=lambda term: _rank(term, own))
    if len(terms) > 1 and not isinstance(source, Joined) and _looks_up_failing(terms[-1]):
        # SQLite puts off the queries that speak of the row.
        before = [term for term in terms[:-1] if _has_query(term) and not _may_lead(term)]
        if before:
            last = Choice(BOOL, ((Logic("and", tuple(before)), terms[-1]),), None)
            terms = [*(term for term in terms[:-1] if term not in before), last]
    return source, Logic("and", tuple(terms))


def _as_inner(source: BoundSource, needed: set[int]) -> BoundSource:
    """An outer join is an inner one if WHERE drops all rows without a partner. SQLite finds that out, too, and would
    then test WHERE for pairs that ON does not join."""
    if not isinstance(source, Joined) or not needed:
        return source
    optional = {"left": [source.right], "right": [source.left], "full": [source.left, source.right]}.get(source.kind)
    if optional and all(needed.intersection(sources_of(side)) for side in optional):
        source = replace(source, kind="inner")
    return replace(source, left=_as_inner(source.left, needed))


def _needed_by(where: Bound) -> set[int]:
    """Relations without a row of which it does not hold."""
    found: set[int] = set()
    for term in _terms(where):
        match term:
            case IsWhat(what="null", negated=True):
                found |= _null_without(term.operand)
            case _:
                found |= _null_without(term)
    return found


def _null_without(value: Bound) -> set[int]:
    """Relations without a row of which it is NULL, as far as strict functions tell."""
    match value:
        case ColumnOf():
            return {value.source}
        case Relabel() | Reread() | Among():
            return _null_without(value.operand)
        case Logic():
            return set.intersection(*map(_null_without, value.operands))
        case Apply() if isinstance(does := find(value.function), Inline | Scalar) and is_strict(does):
            return set[int]().union(*map(_null_without, value.arguments))
    return set()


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


def _rank(term: Bound, own: set[int]) -> tuple[int, float]:
    """What cannot fail; what is the same for all rows; the others by their cost; what PostgreSQL makes a join of."""
    if not may_fail(term) and not _has_query(term):
        return 0, 0
    if not is_volatile(term) and own.isdisjoint(column.source for column in within(term, ColumnOf)):
        return 1, 0
    match term:
        case HasRows() | ComparedWith(all=False) | Logic("not", (HasRows(),)) if len(own) == 1:
            return 3, 0
    return 2, sum(map(_cost, all_parts(term)))


def _cost(part: Bound) -> float:
    """For each row, in calls of a function; without that of its parts."""
    match part:
        case Apply() | IsSame() | Extreme():
            return any(isinstance(each, ColumnOf) for each in all_parts(part))  # else it is computed beforehand
        case Reread():
            return 2
        case Among():
            return min(len(part.items) / 2, HASHED_COST)
        case ComparedWithItems(array=Constant(value=bytes(items))):  # one comparison is among its parts
            return min(len(unpack(items)[1]) / 2, HASHED_COST) - 1
        case HasRows() | ComparedWith(all=True):
            return QUERY_COST
    return 0


def _has_query(term: Bound) -> bool:
    return any(isinstance(part, HasRows | OnlyValue | ArrayOfRows | ComparedWith) for part in all_parts(term))


def _may_lead(term: Bound) -> bool:
    """Whether SQLite may find the rows by it."""
    match term:
        case ComparedWith(all=True) | Logic("not"):
            return False
    return True


def _looks_up_failing(term: Bound) -> bool:
    """`v::int IN (SELECT …)`, which no index helps with."""
    match term:
        case ComparedWith(Apply(arguments=(wanted, _))):
            return may_fail(wanted)
    return False
