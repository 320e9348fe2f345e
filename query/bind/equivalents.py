"""Normalize SQL conditions so that equivalent forms compare equal.

For example, an index predicate written with IN comes back from a backup as `= ANY`, and must still match.
"""

from __future__ import annotations

from functools import cache

from query.bound.bound import (
    Among,
    Apply,
    ArrayOfItems,
    Bound,
    ColumnOf,
    ComparedWithItems,
    Constant,
    EachElement,
    Input,
    Logic,
    Relabel,
)
from query.bound.bound_parts import rewritten
from query.resolution.tables import table
from query.types import BOOL, INT2, INT4, INT8

SIGNS = ("=", "<>", "<", "<=", ">", ">=")

WHOLE = frozenset((INT2, INT4, INT8))


@cache
def _comparisons() -> dict[str, tuple[str, str]]:
    """By their functions: the sign, and that of the contrary."""
    lines = (line for sign in SIGNS for line in table("operators").lines(sign))
    return {function: (sign, negator) for sign, _, _, _, function, _, negator, _ in lines if negator}


@cache
def _equality(function: str, sign: str) -> str:
    """The function of `=` for the types that this one takes; "": it is not that of the sign."""
    types = [line[1:3] for line in table("operators").lines(sign) if line[4] == function]
    return next((line[4] for line in table("operators").lines("=") if line[1:3] in types), "")


def with_lists(value: Bound) -> Bound:
    """The same with IN for `= ANY (ARRAY[…])`, and NOT IN for `<> ALL (ARRAY[…])`."""
    found: Bound = rewritten(value, _as_list)
    return found


def _as_list(part: object) -> Bound | None:
    match part:
        case ComparedWithItems(Apply(_, function, (left, ColumnOf() | Relabel(operand=ColumnOf()) as one))):
            equal, items = _equality(function, "<>" if part.all else "="), _items(part.array)
            if equal and items and (left.type == one.type or {left.type, one.type} <= WHOLE):
                found = with_lists(Among(equal, left, tuple(_relabelled(item, one.type) for item in items)))
                return Logic("not", (found,)) if part.all else found
    return None


def _items(array: Bound) -> tuple[Bound, ...]:
    match array:
        case ArrayOfItems(nested=False):
            return array.items
        case EachElement(cast=Relabel(operand=Input())) | Relabel():
            return _items(array.operand)
    return ()


def _relabelled(item: Bound, type_: int) -> Bound:
    if item.type == type_:
        return item
    return Constant(type_, item.value) if isinstance(item, Constant) else Relabel(type_, item)


def comparable(value: Bound) -> Bound:
    """What is equal for an expression and for PostgreSQL's spelling of it. It cannot be executed."""
    return value if isinstance(value, ColumnOf) else _plain(with_lists(value))


def _plain(value: Bound, *, negated: bool = False) -> Bound:
    """Without IN, with NOT innermost, and with signs for the functions that compare."""
    match value:
        case Logic("not", (operand,)):
            return _plain(operand, negated=not negated)
        case Logic():
            word = "and" if (value.operator == "and") != negated else "or"
            parts = {each for part in value.operands for each in joined_by(word, _plain(part, negated=negated))}
            return parts.pop() if len(parts) == 1 else Logic(word, tuple(sorted(parts, key=repr)))
        case Among():
            tests = tuple(Apply(BOOL, value.equal, (value.operand, item)) for item in value.items)
            return _plain(Logic("or", tests), negated=negated)
        case Apply() if value.function in _comparisons():
            sides = (_widest(_plain(each)) for each in value.arguments)
            return Apply(BOOL, _comparisons()[value.function][negated], tuple(sides))
    found: Bound = rewritten(
        value, lambda part: _plain(part) if part is not value and isinstance(part, Bound) else None
    )
    return Logic("not", (found,)) if negated else found


def _widest(value: Bound) -> Bound:
    return Constant(INT8, value.value) if isinstance(value, Constant) and value.type in WHOLE else value


def joined_by(word: str, condition: Bound) -> set[Bound]:
    """The operands of a comparable condition, if it is one of this word; else itself."""
    return set(condition.operands) if isinstance(condition, Logic) and condition.operator == word else {condition}
