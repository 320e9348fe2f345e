"""ADD CONSTRAINT … USING INDEX: a primary key or unique constraint replaces a unique index.

Source: PostgreSQL 15, `parse_utilcmd.c` (transformIndexConstraint).
"""

from __future__ import annotations

from dataclasses import replace

from query.catalog.definitions import Index, ReferencedIndex, Table
from query.defining.draft import Draft
from query.errors import SqlError, unsupported
from query.parse.table_tree import KeyClause


def take_over_index(draft: Draft, table: Table, clause: KeyClause) -> KeyClause:
    """Remove the index that the clause names, and return the clause with that index's columns."""
    index = _index(draft, table, clause.index)
    if problem := _problem(index):
        detail = "Cannot create a primary key or unique constraint using such an index."
        raise SqlError("42809", problem, detail=detail, position=clause.at + 1)
    if clause.deferrable and isinstance(index, ReferencedIndex):
        raise unsupported("a deferrable constraint using an index that a foreign key has referenced")
    name = clause.name or index.name
    if name != index.name:
        draft.notice(f'ALTER TABLE / ADD CONSTRAINT USING INDEX will rename index "{index.name}" to "{name}"')
    draft.remove(index.oid)
    return replace(clause, name=name, columns=tuple(table.columns[part.column - 1].name for part in index.parts))


def _index(draft: Draft, table: Table, name: str) -> Index:
    qualified = (draft.catalog.schema_of(table).name, name)
    found = draft.find(qualified)
    if found is None:
        if draft.key_named(qualified) is not None:
            raise SqlError("55000", f'index "{name}" is already associated with a constraint')
        raise SqlError("42704", f'index "{name}" does not exist')
    if not isinstance(found, Index):
        raise SqlError("42809", f'"{name}" is not an index')
    if found.table != table.oid:
        raise SqlError("55000", f'index "{name}" does not belong to table "{table.name}"')
    return found


def _problem(index: Index) -> str:
    """Return why the index cannot become a constraint, or "" if it can."""
    if not index.unique:
        return f'"{index.name}" is not a unique index'
    if any(part.expression for part in index.parts):
        return f'index "{index.name}" contains expressions'
    if index.where:
        return f'"{index.name}" is a partial index'
    for number, part in enumerate(index.parts, 1):
        if part.descending or part.nulls_first:
            return f'index "{index.name}" column number {number} does not have default sorting behavior'
    return ""
