"""Find the columns that a statement reads and writes, for checking column-level privileges."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from query.bound.bound import BoundQuery, ColumnOf, TableScan
from query.bound.bound_changes import BoundChange
from query.bound.bound_parts import rewritten
from query.catalog.catalog import Catalog
from query.catalog.definitions import Table
from query.catalog.privileges import ANY_COLUMN, NO_COLUMN, OF_COLUMNS, Need, meant_by, on_column


def by_columns(
    needs: Iterable[Need], statements: Sequence[BoundQuery | BoundChange], catalog: Catalog
) -> frozenset[Need]:
    """What statements need, with the columns that they name, if there are privileges for them in the catalog."""
    found = []
    used: set[tuple[int, str, int]] | None = None
    (first, *others) = statements
    changed = first.table if isinstance(first, BoundChange) and first.kind != "insert" and not others else 0
    for table, privilege, owner in needs:
        wanted = privilege
        if (privilege == "r" and table == changed) or (privilege in OF_COLUMNS and _has_some(catalog, table)):
            if used is None:
                used = {each for statement in statements for each in _used(statement, catalog)}
            columns = sorted(column for of, letter, column in used if (of, letter) == (table, privilege))
            if _has_some(catalog, table):
                wanted += "".join(on_column(privilege, column) for column in columns)
            if not columns:
                wanted += NO_COLUMN if privilege == "r" and table == changed else ANY_COLUMN
        found.append((table, wanted, owner))
    return frozenset(found)


def _has_some(catalog: Catalog, table: int) -> bool:
    found = catalog.find(table)
    grants = found.grants if isinstance(found, Table) else ()
    return any(meant_by(letter)[1] for grant in grants for letter in grant.privileges)


def _used(statement: BoundQuery | BoundChange, catalog: Catalog) -> set[tuple[int, str, int]]:
    """Tables, privileges and columns. What a table computes, or checks, by itself is not asked for."""
    tables: dict[int, int] = {}
    columns: set[tuple[int, int]] = set()
    written: set[tuple[int, str, int]] = set()

    def look(part: Any) -> None:
        if isinstance(part, TableScan):
            tables[part.source] = part.table
        elif isinstance(part, ColumnOf) and part.column > 0:
            columns.add((part.source, part.column))

    if isinstance(statement, BoundChange):
        table = catalog.table(statement.table)
        tables[statement.source] = table.oid
        written = {(table.oid, "a" if statement.kind == "insert" else "w", column) for column in statement.given}
        computed = {column.number for column in table.columns if column.generated}
        met = statement.conflict.values if statement.conflict is not None else None
        written |= {(table.oid, "w", column) for column, _ in met or () if column not in computed}
        values = tuple((number, value) for number, value in statement.values if number not in computed)
        statement = replace(statement, checks=(), values=values)
    rewritten(statement, look)
    return written | {(tables[source], "r", column) for source, column in columns if source in tables}
