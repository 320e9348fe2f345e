"""Bind the hypothetical-set aggregates `rank`, `dense_rank`, `percent_rank` and `cume_dist`.

A call such as `rank(3) WITHIN GROUP (ORDER BY x)` is rewritten to count the rows that sort before the given one.

Source: PostgreSQL 15, `orderedsetaggs.c` (`hypothetical_rank_common`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from query.bound.bound import Aggregated, Apply, Bound, Choice, Constant, IsSame, IsWhat, Logic, Sorting
from query.errors import unsupported
from query.resolution.operators import find_operator
from query.types import BOOL, FLOAT8, INT8

Place = tuple[Bound, Sorting]
"""A value of the row, and the key that it is compared with; both are of one type."""


def standing(function: str, places: Sequence[Place], among: Bound | None) -> Bound:
    """What such a function answers for a row with these values.

    Args:
        function: Its name in the library: `rank(any)`.
        among: Which rows count; None: all.
    """
    return _ANSWERS[function](places, among)


def _one(places: Sequence[Place]) -> Bound:
    """The row itself. Its values stand here as well, where those of single rows are refused."""
    one = Constant(INT8, 1)
    return Choice(INT8, tuple((IsWhat(value, "null", negated=False), one) for value, _ in places), one)


def _rank(places: Sequence[Place], among: Bound | None) -> Bound:
    return _sum(_count(_before(places), among), _one(places))


def _dense_rank(places: Sequence[Place], among: Bound | None) -> Bound:
    if len(places) > 1:
        raise unsupported("dense_rank WITHIN GROUP with several arguments")
    key = places[0][1]
    if key.nulls_first:
        raise unsupported("dense_rank WITHIN GROUP with NULLS FIRST")
    counted = Aggregated(INT8, "count(any)", (key.expression,), distinct=True, filter=_both(_before(places), among))
    return _sum(counted, _one(places))


def _percent_rank(places: Sequence[Place], among: Bound | None) -> Bound:
    """How many are before it, of all others; 0 if there are none."""
    all_ = _count(None, among)
    none = Apply(BOOL, "int8eq", (all_, Constant(INT8, 0)))
    before = Apply(INT8, "int8mi", (_rank(places, among), Constant(INT8, 1)))
    return Choice(FLOAT8, ((none, Constant(FLOAT8, 0.0)),), _share(before, all_))


def _cume_dist(places: Sequence[Place], among: Bound | None) -> Bound:
    """How many are before it or as it is, itself among them, of all with itself."""
    same: Bound = Logic("and", tuple(_is_same(value, key) for value, key in places))
    upto = _count(Logic("or", (_before(places), same)), among)
    return _share(_sum(upto, _one(places)), _sum(_count(None, among), _one(places)))


_ANSWERS: dict[str, Callable[[Sequence[Place], Bound | None], Bound]] = {
    "rank(any)": _rank,
    "dense_rank(any)": _dense_rank,
    "percent_rank(any)": _percent_rank,
    "cume_dist(any)": _cume_dist,
}


def _sum(first: Bound, second: Bound) -> Bound:
    return Apply(INT8, "int8pl", (first, second))


def _share(part: Bound, whole: Bound) -> Bound:
    return Apply(FLOAT8, "float8div", (Apply(FLOAT8, "i8tod", (part,)), Apply(FLOAT8, "i8tod", (whole,))))


def _both(condition: Bound | None, among: Bound | None) -> Bound | None:
    if condition is None or among is None:
        return condition or among
    return Logic("and", (condition, among))


def _count(condition: Bound | None, among: Bound | None) -> Bound:
    return Aggregated(INT8, "count()", (), filter=_both(condition, among))


def _before(places: Sequence[Place]) -> Bound:
    """Whether a row comes before this one: by the first key, or by the next where that is the same."""
    (value, key), *others = places
    found = _comes_first(value, key)
    if not others:
        return found
    return Logic("or", (found, Logic("and", (_is_same(value, key), _before(others)))))


def _is_same(value: Bound, key: Sorting) -> Bound:
    return IsSame(find_operator("=", value.type, value.type).function, key.expression, value)


def _comes_first(value: Bound, key: Sorting) -> Bound:
    operator = find_operator(">" if key.descending else "<", value.type, value.type)
    found = Apply(BOOL, operator.function, (key.expression, value))
    early, late = (key.expression, value) if key.nulls_first else (value, key.expression)
    is_null = Logic("and", (IsWhat(early, "null", negated=False), IsWhat(late, "null", negated=True)))
    return Logic("or", (found, is_null))
