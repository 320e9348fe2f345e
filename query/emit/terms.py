"""Split a condition into the same list of separately evaluated AND terms as PostgreSQL does.

Source: PostgreSQL 15, `negate_clause` and `canonicalize_qual` in `prepqual.c`, `transformAExprIn` in `parse_expr.c`.
"""

from __future__ import annotations

from dataclasses import replace
from functools import cache

from query.bound.bound import Among, Apply, Bound, BoundQuery, ColumnOf, Constant, Logic
from query.bound.bound_parts import all_parts, within
from query.bound.volatile import is_volatile
from query.resolution.tables import table
from query.types import BOOL
from query.values.keys import key_of

ITEMS_MAX = 8
"""Of an IN that is taken apart: what is looked for is computed for each."""

OPPOSITE = {"=": "<>", "<>": "=", "<": ">=", ">=": "<", ">": "<=", "<=": ">"}


def operands_of(condition: Bound, operator: str = "and") -> list[Bound]:
    """All that this operator joins, as it was written but for brackets."""
    if isinstance(condition, Logic) and condition.operator == operator:
        return [each for operand in condition.operands for each in operands_of(operand, operator)]
    return [condition]


def terms_of(condition: Bound) -> list[Bound]:
    """They hold for the same rows; they may be false where it is NULL."""
    return operands_of(condition if is_volatile(condition) else _canonical(condition, negated=False))


def comparison_of(term: Bound) -> tuple[str, Bound, Bound] | None:
    """Its sign, a key of `OPPOSITE`, and its sides; None: it is something else."""
    match term:
        case Apply(function=function, arguments=(left, right)) if function in _signs():
            return _signs()[function], left, right
        case Logic("not", (operand,)) if found := comparison_of(operand):
            return OPPOSITE[found[0]], found[1], found[2]
    return None


def has_column(value: Bound) -> bool:
    """Outside the queries in it."""
    return any(isinstance(part, ColumnOf) for part in all_parts(value))


@cache
def _signs() -> dict[str, str]:
    return {function: sign for sign in OPPOSITE for _, _, _, _, function, *_ in table("operators").lines(sign)}


def _canonical(value: Bound, *, negated: bool) -> Bound:
    match value:
        case Logic("not", (operand,)):
            return _canonical(operand, negated=not negated)
        case Logic():
            operator = "and" if (value.operator == "and") != negated else "or"
            parts = (_canonical(operand, negated=negated) for operand in value.operands)
            flat = [each for part in parts for each in operands_of(part, operator)]
            return _all(flat) if operator == "and" else _any(flat)
        case Among() if _comes_apart(value):
            return _canonical(_one_by_one(value), negated=negated)
        case Constant():
            return Constant(BOOL, int(value.value == int(not negated)))
    return Logic("not", (value,)) if negated else value


def _all(terms: list[Bound]) -> Bound:
    if Constant(BOOL, 0) in terms:
        return Constant(BOOL, 0)
    terms = [term for term in terms if not isinstance(term, Constant)] or [Constant(BOOL, 1)]
    return Logic("and", tuple(terms)) if len(terms) > 1 else terms[0]


def _any(arms: list[Bound]) -> Bound:
    """What all of them say is said once, before them."""
    if Constant(BOOL, 1) in arms:
        return Constant(BOOL, 1)
    arms = [arm for arm in arms if not isinstance(arm, Constant)] or [Constant(BOOL, 0)]
    if len(arms) == 1:
        return arms[0]
    lists = [dict.fromkeys(operands_of(arm)) for arm in arms]
    shared = {term: None for term in min(lists, key=len) if all(term in each for each in lists)}
    if not shared:
        return Logic("or", tuple(arms))
    return _all([*shared, _any([_all([term for term in each if term not in shared]) for each in lists])])


def _comes_apart(value: Among) -> bool:
    return len(value.items) <= ITEMS_MAX and any(map(has_column, value.items)) and not within(value, BoundQuery)


def _one_by_one(value: Among) -> Bound:
    """Several constants stay together, and come first."""

    def test(item: Bound) -> Bound:
        is_null = any(isinstance(each, Constant) and each.value is None for each in (value.operand, item))
        match value.operand, item:
            case Constant(type_, one), Constant(value=other) if item.type == type_ and not is_null:
                return Constant(BOOL, int(key_of(type_)(one) == key_of(type_)(other)))
        return Constant(BOOL, None) if is_null else Apply(BOOL, value.equal, (value.operand, item))

    known = tuple(item for item in value.items if not has_column(item))
    if len(known) < 2 or all(isinstance(each, Constant) for each in (value.operand, *known)):
        return Logic("or", tuple(map(test, value.items)))
    return Logic("or", (replace(value, items=known), *map(test, filter(has_column, value.items))))
