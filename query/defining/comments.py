"""Plan COMMENT ON, which sets or removes a catalog object's description.

Source: PostgreSQL 15, `comment.c` (CommentObject).
"""

from __future__ import annotations

from dataclasses import replace

from query.catalog.catalog import constraints_of
from query.catalog.definitions import Check, ForeignKey, Key, Table, View
from query.defining.columns import find_column, with_column
from query.defining.draft import Draft, kind_of
from query.errors import SqlError, unsupported
from query.parse.definition_tree import Comment


def comment(draft: Draft, statement: Comment) -> str:
    text = statement.text or ""
    match statement.kind:
        case "column":
            _on_column(draft, statement, text)
        case "constraint":
            _on_constraint(draft, statement, text)
        case "schema":
            schema = draft.schema(statement.name[0])
            draft.require_owner(schema)
            draft.put(replace(schema, comment=text))
        case "table" | "view" | "materialized view" | "index" | "sequence" as kind:
            if draft.find(statement.name) is None and draft.key_named(statement.name) is not None:
                raise unsupported("a comment on the index of a constraint", position=statement.at + 1)
            found = draft.relation(statement.name)
            if kind_of(found) != kind:
                raise SqlError("42809", f'"{found.name}" is not {"an" if kind == "index" else "a"} {kind}')
            draft.put(replace(draft.owned(found), comment=text))
        case kind:
            raise unsupported(f"COMMENT ON {kind.upper()}", position=statement.at + 1)
    return "COMMENT"


def _on_column(draft: Draft, statement: Comment, text: str) -> None:
    found = draft.relation(statement.name[:-1])
    name = statement.name[-1]
    if isinstance(found, Table) and (column := find_column(draft.owned(found), name)) is not None:
        draft.put(with_column(found, replace(column, comment=text)))
    elif isinstance(found, View) and any(column.name == name for column in draft.owned(found).columns):
        columns = (replace(column, comment=text) if column.name == name else column for column in found.columns)
        draft.put(replace(found, columns=tuple(columns)))
    else:
        raise SqlError("42703", f'column "{name}" of relation "{found.name}" does not exist')


def _on_constraint(draft: Draft, statement: Comment, text: str) -> None:
    table = draft.owned(draft.table(statement.on))
    name = statement.name[-1]
    found = next((each for each in constraints_of(table) if each.name == name), None)
    match found:
        case Key():
            keys = (replace(each, comment=text) if each is found else each for each in table.keys)
            draft.put(replace(table, keys=tuple(keys)))
        case ForeignKey():
            foreign = (replace(each, comment=text) if each is found else each for each in table.foreign_keys)
            draft.put(replace(table, foreign_keys=tuple(foreign)))
        case Check():
            checks = (replace(each, comment=text) if each is found else each for each in table.checks)
            draft.put(replace(table, checks=tuple(checks)))
        case None:
            raise SqlError("42704", f'constraint "{name}" for table "{table.name}" does not exist')
