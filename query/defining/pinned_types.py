"""Make implicit casts explicit, so that a stored expression keeps its meaning when a column's type changes.

For example, `a <> '1.5'` continues to compare numerics. PostgreSQL stores bound expressions, and deparses them with
constant types and implicit casts before rebinding them (`ATPostAlterTypeCleanup`). Here they are stored as written, so
the casts are found by trial: a cast was implicit if adding it leaves the bound expression unchanged.
"""

from __future__ import annotations

from collections.abc import Collection

from query.bound.bound import Apply, Bound, Constant, Relabel
from query.bound.bound_parts import within
from query.catalog.definitions import Table
from query.defining.draft import Draft
from query.defining.expressions import bind, plain_type
from query.errors import SqlError
from query.parse import tree
from query.parse.rewriting import nodes, rewritten
from query.parse.statement import parse_expression
from query.parse.written_queries import written
from query.types import UNKNOWN

PLACE = "check constraints"


def pinned(draft: Draft, table: Table, text: str, columns: Collection[str]) -> str:
    """A stored expression with the casts that it implies in this table, if it speaks of one of these columns."""
    expression = parse_expression(text) if text else None
    parts = list(nodes(expression))
    names = [each for each in parts if isinstance(each, tree.Name) and each.parts[-1] in columns]
    if expression is None or not names:
        return text
    meant = bind(draft, expression, table, PLACE)
    found: tuple[Bound, ...] = (*within(meant, Constant), *within(meant, Relabel), *within(meant, Apply))
    types = sorted({each.type for each in found} - {UNKNOWN})
    own = {column.name: column.type for column in table.columns}
    untyped = [each for each in parts if isinstance(each, tree.Literal) and each.kind in ("string", "null")]
    cast = [each.operand for each in parts if isinstance(each, tree.Cast)]
    wanted: list[tree.Name | tree.Literal] = [*untyped, *names]
    for part in (each for each in wanted if each not in cast):
        for type_ in types:
            if isinstance(part, tree.Name) and own[part.parts[-1]] == type_:
                continue
            tried = _with_cast(expression, part, type_)
            try:
                is_same = bind(draft, parse_expression(written(tried)), table, PLACE) == meant
            except SqlError:  # with that type it means nothing
                is_same = False
            if is_same:
                expression = tried
                break
    return written(expression)


def _with_cast(expression: tree.Expression, part: tree.Expression, type_: int) -> tree.Expression:
    return rewritten(expression, lambda node: tree.Cast(part, plain_type(type_), 0) if node == part else node)
