"""Build errors for unknown columns and relations, with hints at the name that the user may have meant.

Source: PostgreSQL 15, `parse_relation.c` (errorMissingColumn, errorMissingRTE).
"""

from __future__ import annotations

from query.bind.context import Context
from query.bind.scope import OF_VERSIONS, Relation, Scope
from query.errors import SqlError, unsupported

DISTANCE_MAX = 3
"""Letters between a name and what may have been meant by it."""


def missing_column(name: str, at: int, scope: Scope, relation: str = "") -> SqlError:
    """That there is no such column; `relation` is what stands before the name."""
    if name in OF_VERSIONS:
        return unsupported(f'the system column "{name}"', position=at + 1)
    what = f"column {relation}.{name} does not exist" if relation else f'column "{name}" does not exist'
    return SqlError("42703", what, hint=_hint(name, scope, relation), position=at + 1)


def missing_relation(name: str, at: int, scope: Scope, context: Context) -> SqlError:
    """That FROM has no relation of this name."""
    for relation in scope.namespace.relations:
        tables = {context.catalog.find(column.output.table) for column in relation.columns}
        if any(getattr(table, "name", "") == name for table in tables):
            hint = f'Perhaps you meant to reference the table alias "{relation.name}".'
            what = f'invalid reference to FROM-clause entry for table "{name}"'
            return SqlError("42P01", what, hint=hint, position=at + 1)
    return SqlError("42P01", f'missing FROM-clause entry for table "{name}"', position=at + 1)


def _hint(name: str, scope: Scope, qualifier: str) -> str:
    """The one or two columns whose names are the nearest, if they are near enough."""
    found: list[str] = []
    nearest = DISTANCE_MAX + 1
    for relation in scope.namespace.relations:
        for column in relation.columns:
            distance = _distance(name, column.name, relation, qualifier)
            if distance > min(nearest, len(name) // 2):
                continue
            found, nearest = [*(found if distance == nearest else ()), f'"{relation.name}.{column.name}"'], distance
    if not 0 < len(found) <= 2:
        return ""
    return f"Perhaps you meant to reference the column {' or the column '.join(found)}."


def _distance(name: str, column: str, relation: Relation, qualifier: str) -> int:
    return _levenshtein(name, column) + (_levenshtein(qualifier, relation.name) if qualifier else 0)


def _levenshtein(one: str, other: str) -> int:
    """So many letters are to be put in, left out or changed."""
    before = list(range(len(other) + 1))
    for row, letter in enumerate(one, 1):
        now = [row]
        for column, theirs in enumerate(other, 1):
            now.append(min(before[column] + 1, now[-1] + 1, before[column - 1] + (letter != theirs)))
        before = now
    return before[-1]
