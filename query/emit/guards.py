"""Conditions that cannot fail are tested first, as PostgreSQL tests cheap ones first: `v::int > 0 AND k = 'age'`."""

from __future__ import annotations

from dataclasses import replace

from query.bound import (
    Apply,
    ArrayOfRows,
    Bound,
    BoundSource,
    ComparedWith,
    EachElement,
    HasRows,
    Joined,
    Logic,
    OnlyValue,
    Reread,
)
from query.bound_parts import all_parts
from query.functions.all import find
from query.functions.library import Inline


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
