"""Comparisons of rows: column by column, and the first that differs decides."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from query.bound.bound import Bound, ColumnOf, Constant, Input, IsWhat, Logic, Relabel, RowOf
from query.bound.volatile import once
from query.errors import SqlError
from query.types import UNKNOWN

Operate = Callable[[str, Bound, Bound, int], Bound]
"""Binds an operator between two values, at a place of the text."""


def rows_compared(operate: Operate, name: str, left: Sequence[Bound], right: Sequence[Bound], at: int) -> Bound:
    """The operator of this name between two rows."""
    if len(left) != len(right):
        raise SqlError("42601", "unequal number of entries in row expressions", position=at + 1)
    if name in ("=", "<>"):
        pairs = tuple(operate(name, one, other, at) for one, other in zip(left, right, strict=True))
        return pairs[0] if len(pairs) == 1 else Logic("and" if name == "=" else "or", pairs)
    if name not in ("<", "<=", ">", ">="):
        raise SqlError("0A000", f"could not determine interpretation of row comparison operator {name}")

    is_plain = all(isinstance(each, ColumnOf | Constant | Input) for each in (*left[1:], *right[1:]))
    if not all(isinstance(each, ColumnOf | Constant | Input) for each in (*left, *right)):
        left, right = list(map(_hidden, left, right)), list(map(_hidden, right, left))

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
