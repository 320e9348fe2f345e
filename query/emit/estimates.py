"""PostgreSQL's cost and selectivity estimates for tables without statistics, which decide evaluation order.

Source: PostgreSQL 15, `cost_qual_eval` in `costsize.c`, `clauselist_selectivity` in `clausesel.c`, `selfuncs.h`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from math import prod

from query.bound.bound import (
    Among,
    Apply,
    ArrayOfItems,
    Bound,
    BoundQuery,
    BoundSelect,
    BoundSet,
    Choice,
    ColumnOf,
    ComparedWith,
    ComparedWithItems,
    Constant,
    Extreme,
    HasRows,
    Input,
    IsSame,
    IsWhat,
    Logic,
    Reread,
    TableScan,
)
from query.bound.bound_parts import parts_of, within
from query.bound.volatile import is_volatile
from query.emit.fallibility import has_query, is_harmless
from query.emit.terms import comparison_of, has_column, terms_of
from query.values.array_form import unpack

HASHED_FROM, HASHED_COST, QUERY_COST = 9, 2, 1000

TWO_CALLS = ("bit_length(", "date_part(text,date)", "timestamptz(date,time)")
"""How the names of functions begin that are written in SQL there, by two others."""

EQUAL, UNEQUAL, UNKNOWN = 0.005, 1 / 3, 0.5
"""Shares of rows for which `=` holds, and `<`, and anything else."""

LETTER, WILDCARDS = 0.2, {"_": 0.9, "%": 5.0}
"""What each sign of a pattern makes of the share."""

ROWS, SOME_ITEMS = 200, 10
"""Of any table, about; of any array."""


def cost(value: Bound) -> float:
    """For each row, in calls of a function."""
    match value:
        case Choice(branches=((Apply(arguments=(first, _)) as test, Constant(value=None)),)) if first == value.default:
            return cost(test)  # NULLIF
        case Among() if apart := [item for item in value.items if has_column(item)]:  # each is compared by itself
            listed, operand = len(value.items) - len(apart), cost(value.operand)
            searching = operand + _search_cost(listed) if listed and has_column(value.operand) else 0
            return searching + len(apart) * (operand + 1) + sum(map(cost, apart))
        case Logic("or", (Apply() as decides, Logic("and", (Apply() as same, *_, rest)))):
            if decides.arguments == same.arguments:  # `row_comparisons`: one call for each pair
                return cost(decides) + cost(rest)
    return _own_cost(value) + sum(map(cost, parts_of(value)))


def _own_cost(part: Bound) -> float:
    match part:
        case Apply(function="bpchar_padded"):
            return 0
        case Apply() if part.function.startswith(TWO_CALLS):
            return 2
        case Apply() | IsSame() | Extreme():
            return has_column(part)  # else it is computed beforehand
        case Reread():
            return 2
        case Among():
            return _search_cost(len(part.items))
        case ComparedWithItems(array=Constant(value=bytes(items))):  # one comparison is among its parts
            return _search_cost(len(unpack(items)[1])) - 1
        case ComparedWithItems(array=array):
            return (len(array.items) if isinstance(array, ArrayOfItems) else SOME_ITEMS) / 2 - 1
        case HasRows() | ComparedWith(all=True):
            return QUERY_COST
    return 0


def _search_cost(items: int) -> float:
    return HASHED_COST if items >= HASHED_FROM else max(1, items / 2)


def found_rows(where: Bound) -> int:
    """For how many of a table it seems to hold."""
    shares = Selectivity(lambda left, right: 1 - EQUAL if left == right else EQUAL)
    return max(1, round(ROWS * shares.of_all(terms_of(where))))


def computed_to_estimate(part: BoundQuery | Bound) -> Iterator[Bound]:
    """Values such as `to_date('x', 'YYYY')` that WHERE compares with those of rows: the planner wants to know them."""
    match part:
        case BoundQuery(BoundSet(left=left, right=right)):
            yield from (*computed_to_estimate(left), *computed_to_estimate(right))
        case BoundQuery(BoundSelect(source=TableScan(), where=where)) if where is not None and not is_harmless(where):
            yield from computed_to_estimate(Logic("and", tuple(terms_of(where))))
        case BoundQuery():
            return
        case Logic():
            for operand in part.operands:
                yield from computed_to_estimate(operand)
        case _:
            _, *sides = comparison_of(part) or ("",)
            if any(map(has_column, sides)):
                yield from filter(_is_stable, sides)


def _is_stable(value: Bound) -> bool:
    return not (
        has_column(value) or has_query(value) or is_harmless(value) or is_volatile(value) or within(value, Input)
    )


class Selectivity:
    """Estimates the selectivity of conditions: the fraction of rows that pass.

    Args:
        equal: Returns the selectivity of an equality between two expressions.
    """

    def __init__(self, equal: Callable[[Bound, Bound], float]) -> None:
        self._equal = equal

    def of_all(self, terms: Sequence[Bound]) -> float:
        """Two limits of one value are taken for a narrow range."""
        limits = {limit for limit in map(_limit_of, terms) if limit}
        ranges = sum(is_upper and (False, value) in limits for is_upper, value in limits)
        others = prod(self._of(term) for term in terms if not _limit_of(term))
        return others * UNEQUAL ** (len(limits) - 2 * ranges) * EQUAL**ranges

    def _of(self, term: Bound) -> float:
        if found := comparison_of(term):
            sign, left, right = found
            if sign == "=":
                return self._equal(left, right)
            return 1 - self._equal(left, right) if sign == "<>" else UNEQUAL
        match term:
            case Constant():
                return term.value == 1
            case HasRows() | Logic("not", (HasRows(),)) if len({each.source for each in within(term, ColumnOf)}) < 2:
                return 1  # it is asked once, before all rows
            case Logic("not", (ComparedWithItems() as test,)):  # with a NULL among them neither may hold
                return self._of(replace(test, condition=Logic("not", (test.condition,)), all=not test.all))
            case Logic("not", (operand,)):
                return 1 - self._of(operand)
            case Logic("and"):
                return self.of_all(term.operands)
            case Logic():
                return 1 - prod(1 - self._of(operand) for operand in term.operands)
        return self._of_test(term)

    def _of_test(self, term: Bound) -> float:
        match term:
            case IsWhat(what="null"):
                return 1 - EQUAL if term.negated else EQUAL
            case IsSame():
                return self._equal(term.left, term.right)
            case Among():
                return min(1, sum(self._equal(term.operand, item) for item in term.items))
            case Apply() if term.function.endswith("like"):
                joins = len({each.source for each in within(term, ColumnOf)}) > 1
                share = EQUAL if joins else _share_of_pattern(term.arguments[1], any_case="ic" in term.function)
                return 1 - share if term.function.endswith("nlike") else share
            case ComparedWithItems(array=array):
                items = unpack(array.value)[1] if isinstance(array, Constant) and array.value else range(SOME_ITEMS)
                shares = [0 if item is None else self._of(term.condition) for item in items]
                return prod(shares) if term.all else 1 - prod(1 - share for share in shares)
        return UNKNOWN


def _limit_of(term: Bound) -> tuple[bool, Bound] | None:
    """Whether it is an upper one, and of what."""
    sign, left, right = comparison_of(term) or ("=", term, term)
    if sign in ("=", "<>") or has_column(left) == has_column(right):
        return None
    return (sign[0] == "<", left) if has_column(left) else (sign[0] == ">", right)


def _share_of_pattern(pattern: Bound, *, any_case: bool) -> float:
    """Source: `like_selectivity` in `like_support.c`."""
    if not isinstance(pattern, Constant) or not isinstance(text := pattern.value, str):
        return EQUAL
    if not (text.startswith(("%", "_")) or (any_case and text[:1].isalpha())):
        return EQUAL
    return min(1, prod(WILDCARDS.get(sign, LETTER) for sign in re.findall(r"\\?.", text.lstrip("%_"))))
