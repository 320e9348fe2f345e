"""Comparisons of rows: column by column, and the first that differs decides.

Between two row constructors a NULL field makes the result unknown. Any other row, such as a variable or a table's
whole row, is a composite value: its NULL fields equal each other and sort after all other values.

Source: PostgreSQL 15, sections 9.24.5 and 9.24.6.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from query.bound.bound import Bound, Choice, ColumnOf, Constant, FirstKnown, Input, IsWhat, Logic, Relabel, RowOf
from query.bound.volatile import once
from query.errors import SqlError
from query.types import BOOL, UNKNOWN

Operate = Callable[[str, Bound, Bound, int], Bound]
"""Binds an operator between two values, at a place of the text."""


Same = Callable[[Bound, Bound, int], Bound]
"""Binds IS NOT DISTINCT FROM."""


def is_constructor(value: Bound | None) -> bool:
    """Return whether a value was written as ROW(…) or (…, …)."""
    return isinstance(value, RowOf) and not value.names


def is_missing(row: RowOf) -> Bound:
    """Bind whether the row itself is NULL, as when an outer join has found none."""
    return IsWhat(row, "null", negated=False) if row.source else Constant(BOOL, 0)


def _refuse_incomparable(name: str, left: Sequence[Bound], right: Sequence[Bound], at: int) -> None:
    if len(left) != len(right):
        raise SqlError("42601", "unequal number of entries in row expressions", position=at + 1)
    if name not in ("=", "<>", "<", "<=", ">", ">="):
        raise SqlError("0A000", f"could not determine interpretation of row comparison operator {name}")


def records_compared(operate: Operate, same: Same, name: str, left: RowOf, right: RowOf, at: int) -> Bound:
    """Bind an operator between two composite values."""
    _refuse_incomparable(name, left.items, right.items, at)

    def decision(one: Bound, other: Bound) -> Bound:
        """Order two fields; the result is NULL if they are the same."""
        low, high = (one, other) if name[0] == "<" else (other, one)
        branches = (
            (same(one, other, at), Constant(BOOL, None)),
            (IsWhat(high, "null", negated=False), Constant(BOOL, 1)),
            (IsWhat(low, "null", negated=False), Constant(BOOL, 0)),
        )
        return Choice(BOOL, branches, operate(name[0], one, other, at))

    found: Bound
    pairs = zip(left.items, right.items, strict=True)
    if name in ("=", "<>"):
        equal = Logic("and", tuple(same(one, other, at) for one, other in pairs))
        found = equal if name == "=" else Logic("not", (equal,))
    else:
        found = FirstKnown(BOOL, (*(once(decision, *pair) for pair in pairs), Constant(BOOL, int("=" in name))))
    unknown = tuple((is_missing(row), Constant(BOOL, None)) for row in (left, right) if row.source)
    return Choice(BOOL, unknown, found) if unknown else found


def rows_compared(operate: Operate, name: str, left: Sequence[Bound], right: Sequence[Bound], at: int) -> Bound:
    """Bind an operator between two row constructors."""
    _refuse_incomparable(name, left, right, at)
    if name in ("=", "<>"):
        pairs = tuple(operate(name, one, other, at) for one, other in zip(left, right, strict=True))
        return pairs[0] if len(pairs) == 1 else Logic("and" if name == "=" else "or", pairs)

    is_plain = all(isinstance(each, ColumnOf | Constant | Input) for each in (*left[1:], *right[1:]))
    if not all(isinstance(each, ColumnOf | Constant | Input) for each in (*left, *right)):
        left, right = list(map(_hidden, left, right, strict=False)), list(map(_hidden, right, left, strict=False))

    def before(rest: Bound, one: Bound, other: Bound) -> Bound:
        same = operate("=", one, other, at)
        known = () if is_plain else (IsWhat(same, "true", negated=False),)  # behind a NULL nothing is computed
        equal = Logic("and", (same, *known, rest))
        return Logic("or", (operate(name[0], one, other, at), equal))

    found = operate(name, left[-1], right[-1], at)
    for one, other in zip(reversed(left[:-1]), reversed(right[:-1]), strict=True):
        found = once(partial(before, found), one, other)
    return found


def _hidden(item: Bound, partner: Bound) -> Bound:
    """PostgreSQL computes both of a pair, even if one is known to be NULL."""
    if isinstance(item, ColumnOf | Input | RowOf) or item.type == UNKNOWN:
        return item
    if isinstance(item, Constant) and item.value is not None and isinstance(partner, ColumnOf):
        return item  # an index of numerics serves only for what is seen to be a constant
    return Relabel(item.type, item, item.typmod, hides=True)
