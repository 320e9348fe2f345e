"""What PostgreSQL expects of tables that it has no statistics of. By that it chooses what to compute first.

Source: PostgreSQL 15, `cost_qual_eval` in `costsize.c`, `clauselist_selectivity` in `clausesel.c`, `selfuncs.h`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from math import prod

from query.bound import (
    Among,
    Apply,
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
from query.bound_parts import parts_of, within
from query.emit.failing import has_query, is_harmless
from query.emit.terms import comparison_of, has_column, operands_of, terms_of
from query.types import BOOL
from query.values.array_form import unpack
from query.volatile import is_volatile

HASHED_FROM, HASHED_COST, QUERY_COST = 9, 2, 1000

TWO_CALLS = ("bit_length(", "date_part(text,date)", "timestamptz(date,time)")
"""How the names of functions begin that are written in SQL there, by two others."""

EQUAL, UNEQUAL, UNKNOWN = 0.005, 1 / 3, 0.5
"""Shares of rows for which `=` holds, and `<`, and anything else."""

LETTER, WILDCARDS = 0.2, {"_": 0.9, "%": 5.0}
"""What each sign of a pattern makes of the share."""

ROWS = 200
"""Of any table, about."""


def cost(value: Bound) -> float:
    """For each row, in calls of a function."""
    match value:
        case Choice(branches=((Apply(arguments=(first, _)) as test, Constant(value=None)),)) if first == value.default:
            return cost(test)  # NULLIF
        case Logic("or", (Apply() as decides, Logic("and", (Apply() as same, *_, rest)))):
            if decides.arguments == same.arguments:  # `rows_compared`: one call for each pair
                return cost(decides) + cost(rest)
    return _own_cost(value) + sum(map(cost, parts_of(value)))


def _own_cost(part: Bound) -> float:
    match part:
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
        case HasRows() | ComparedWith(all=True):
            return QUERY_COST
    return 0


def _search_cost(items: int) -> float:
    return HASHED_COST if items >= HASHED_FROM else max(1, items / 2)


def different_rows(query: BoundQuery) -> int:
    """How many a query seems to give."""
    body = query.body
    if not isinstance(body, BoundSelect):
        return ROWS
    columns = set(within(body.targets, ColumnOf))
    values = prod(2 if column.type == BOOL else ROWS for column in columns)
    return min(values, ROWS if body.where is None else found_rows(body.where))


def found_rows(where: Bound) -> int:
    """For how many of a table it seems to hold."""
    return max(1, round(ROWS * _share_of_all(terms_of(where))))


def computed_to_estimate(query: BoundQuery) -> Iterator[Bound]:
    """Values such as `to_date('x', 'YYYY')` that WHERE compares with those of rows: the planner wants to know them."""
    match query.body:
        case BoundSet(left=left, right=right):
            yield from (*computed_to_estimate(left), *computed_to_estimate(right))
        case BoundSelect(source=TableScan(), where=where) if where is not None and not is_harmless(where):
            for term in terms_of(where):
                for _, *sides in filter(None, map(comparison_of, operands_of(term, "or"))):
                    if any(map(has_column, sides)):
                        yield from filter(_is_stable, sides)


def _is_stable(value: Bound) -> bool:
    return not (
        has_column(value) or has_query(value) or is_harmless(value) or is_volatile(value) or within(value, Input)
    )


def _share_of_all(terms: list[Bound]) -> float:
    """Two limits of one value are taken for a narrow range."""
    limits = {(found[0][0], found[1]) for found in map(comparison_of, terms) if found and _is_a_limit(*found)}
    ranges = sum(sign == "<" and (">", value) in limits for sign, value in limits)
    return prod(map(_share, terms)) * (EQUAL / UNEQUAL**2) ** ranges


def _is_a_limit(sign: str, _: Bound, limit: Bound) -> bool:
    return sign not in ("=", "<>") and not has_column(limit)


def _share(term: Bound) -> float:
    if found := comparison_of(term):
        if found[0] == "=":
            return 1 - EQUAL if found[1] == found[2] else EQUAL
        return 1 - EQUAL if found[0] == "<>" else UNEQUAL
    match term:
        case Constant():
            return term.value == 1
        case HasRows() | Logic("not", (HasRows(),)) if len({each.source for each in within(term, ColumnOf)}) < 2:
            return 1  # it is asked once, before all rows
        case Logic("not", (operand,)):
            return 1 - _share(operand)
        case Logic("and"):
            return _share_of_all(list(term.operands))
        case Logic():
            return 1 - prod(1 - _share(operand) for operand in term.operands)
    return _share_of_test(term)


def _share_of_test(term: Bound) -> float:
    match term:
        case IsWhat(what="null", negated=True):
            return 1 - EQUAL
        case IsWhat(what="null") | IsSame():
            return EQUAL
        case Among():
            return min(1, EQUAL * len(term.items))
        case Apply() if term.function.endswith("like"):
            share = _share_of_pattern(term.arguments[1], any_case="ic" in term.function)
            return 1 - share if term.function.endswith("nlike") else share
        case ComparedWithItems(array=Constant(value=bytes(items))):
            shares = [0 if item is None else _share(term.condition) for item in unpack(items)[1]]
            return prod(shares) if term.all else 1 - prod(1 - share for share in shares)
    return UNKNOWN


def _share_of_pattern(pattern: Bound, *, any_case: bool) -> float:
    """Source: `like_selectivity` in `like_support.c`."""
    if not isinstance(pattern, Constant) or not isinstance(text := pattern.value, str):
        return EQUAL
    if not (text.startswith(("%", "_")) or (any_case and text[:1].isalpha())):
        return EQUAL
    return min(1, prod(WILDCARDS.get(sign, LETTER) for sign in re.findall(r"\\?.", text.lstrip("%_"))))
