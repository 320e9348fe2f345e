"""Infer the unique constraints and indexes that an ON CONFLICT clause targets.

Source: PostgreSQL 15, `plancat.c` (infer_arbiter_indexes).
"""

from __future__ import annotations

from collections.abc import Callable

from query.bind.equivalents import comparable, joined_by
from query.bound.bound import Bound
from query.catalog.catalog import Catalog
from query.catalog.definitions import Table
from query.errors import SqlError
from query.parse import tree
from query.parse.statement import parse_expression

Bind = Callable[[tree.Expression], Bound]
"""What an expression of the table's columns means: `a = '2'` is written in many ways."""


def arbiters(written: tree.Conflict, table: Table, catalog: Catalog, bind: Bind) -> tuple[int, ...]:
    """Their numbers; (): all. None of them may be one that is broken for a while."""
    found: list[int] = []
    if written.constraint:
        found = [key.oid for key in table.keys if key.name == written.constraint]
        if not found:
            raise SqlError("42704", f'constraint "{written.constraint}" for table "{table.name}" does not exist')
    elif written.columns:
        found = _inferred(written, table, catalog, lambda each: comparable(bind(each)))
    for key in table.keys:
        if key.deferrable and (key.oid in found or not found):
            what = "ON CONFLICT does not support deferrable unique constraints/exclusion constraints as arbiters"
            raise SqlError("55000", what, fields={"s": catalog.schema_of(table).name, "t": table.name, "n": key.name})
    return tuple(found)


def _inferred(written: tree.Conflict, table: Table, catalog: Catalog, bind: Bind) -> list[int]:
    visible = {column.name for column in table.columns if column.is_visible}
    for each in written.columns:
        if isinstance(each, tree.Name) and each.parts[-1] not in visible:
            raise SqlError("42703", f'column "{each.parts[-1]}" does not exist', position=written.columns_at + 1)

    def meant(number: int) -> Bound:
        column = table.columns[number - 1]
        return bind(parse_expression(column.generated) if column.hidden else tree.Name((column.name,), 0))

    wanted = set(map(bind, written.columns))
    given = set() if written.where is None else joined_by("and", bind(written.where))
    found = [key.oid for key in table.keys if set(map(meant, key.columns)) == wanted]
    for index in catalog.indexes(table.oid):
        is_on_them = index.unique and {meant(part.column) for part in index.parts} == wanted
        if is_on_them and (not index.where or joined_by("and", bind(parse_expression(index.where))) <= given):
            found.append(index.oid)
    if not found:
        raise SqlError("42P10", "there is no unique or exclusion constraint matching the ON CONFLICT specification")
    return found
