"""Evaluate the keys of `(k, v::int) IN (SELECT …)` as lazily as PostgreSQL's hash join, to avoid extra errors.

No key is evaluated if no subquery row matches the constant keys, and evaluation stops at the first NULL key.

Source: PostgreSQL 15, `ExecHashJoinImpl` in `nodeHashjoin.c`, `ExecHashGetHashValue` in `nodeHash.c`.
"""

from __future__ import annotations

from dataclasses import replace

from query.bound.bound import (
    Apply,
    Bound,
    BoundQuery,
    BoundSelect,
    Choice,
    ColumnOf,
    ComparedWith,
    Derived,
    HasRows,
    IsWhat,
    Logic,
    TableScan,
)
from query.bound.bound_parts import within
from query.bound.plain_queries import plain_targets
from query.bound.volatile import draws_rows, is_volatile
from query.emit.fallibility import may_fail

KEYS_MAX = 4
"""Each is computed once more for each later one that can fail."""


def with_lazy_keys(where: Bound) -> Bound:
    """A condition that holds for the same rows; it may be NULL for false, and false for NULL."""
    match where:
        case Logic("and"):
            return replace(where, operands=tuple(map(with_lazy_keys, where.operands)))
        case ComparedWith(all=False) if may_fail(where) and not is_volatile(where) and not draws_rows(where.query):
            return _lazy(where)
    return where


def _lazy(value: ComparedWith) -> Bound:
    whole = value.condition
    terms = whole.operands if isinstance(whole, Logic) and whole.operator == "and" else (whole,)
    pairs = [term for term in terms if isinstance(term, Apply) and _is_pair(term, value.source)]
    if len(pairs) < len(terms) or len(pairs) > KEYS_MAX:
        return value
    constant = tuple(pair for pair in pairs if not within(pair.arguments[0], ColumnOf))
    guards: list[Bound] = []
    if _is_a_scan(value.query):
        known = (IsWhat(pair.arguments[1], "null", negated=True) for pair in pairs)
        rows = BoundSelect((), Derived(value.source, value.query), Logic("and", (*constant, *known)))
        guards.append(HasRows(BoundQuery(rows, ())))
    for place, pair in enumerate(pairs):
        if pair in constant:
            continue
        key, column = pair.arguments
        if guards and may_fail(key):
            lazy = Choice(key.type, ((Logic("and", tuple(guards)), key),), None, key.typmod)
            pairs[place] = replace(pair, arguments=(lazy, column))
        guards.append(IsWhat(key, "null", negated=True))
    return replace(value, condition=Logic("and", tuple(pairs)) if len(pairs) > 1 else pairs[0])


def _is_pair(term: Apply, source: int) -> bool:
    """Whether it compares a key with a column of the query."""
    if len(term.arguments) != 2 or within(term, BoundQuery):
        return False
    left, right = ({column.source for column in within(side, ColumnOf)} for side in term.arguments)
    return source not in left and right == {source}


def _is_a_scan(query: BoundQuery) -> bool:
    """Whether it can be asked for a first row, once for the whole statement, at the price of one pass at most."""
    body = query.body
    if not isinstance(body, BoundSelect) or not plain_targets(query) or within(body, BoundQuery):
        return False
    table = body.source
    return isinstance(table, TableScan) and all(column.source == table.source for column in within(body, ColumnOf))
