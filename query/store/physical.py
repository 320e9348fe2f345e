"""Generates the SQLite DDL for the catalog's tables and indexes.

The statements depend only on the definitions, so a schema change is the difference between the old and new statements.
An index is named `k<oid>` for a primary or unique key, `f<oid>` for a foreign key, and `i<oid>` for CREATE INDEX.
"""

from __future__ import annotations

from collections.abc import Iterable

from query.catalog.definitions import Column, Index, IndexPart, Table, UnbuiltIndex
from query.store.columns import compared, named, stored_type


def create_table(table: Table) -> str:
    """Return the table's SQLite CREATE TABLE statement, without indexes."""
    return _create(f"t{table.oid}", table)


def create_like(name: str, table: Table) -> str:
    """Return a CREATE TABLE statement for a SQLite table called `name` with the columns of `table`."""
    return _create(name, table)


def new_columns(old: Table, new: Table) -> list[str]:
    """Return the ALTER TABLE statements that add new columns. A dropped column keeps its position and values."""
    added = new.columns[len(old.columns) :]
    return [f"ALTER TABLE t{new.oid} ADD COLUMN c{column.number} {stored_type(column)}" for column in added]


def kept_columns(old: Table, new: Table) -> list[str]:
    """Return the SQLite columns that a table rewrite copies unchanged."""
    same = (was for was, now in zip(old.columns, new.columns, strict=False) if not _is_other(was, now))
    return ["_id", "_stamp", *(f"c{column.number}" for column in same)]


def is_rewritten(old: Table, new: Table) -> bool:
    """Return whether a column's storage type or comparison changed, which rebuilds the table and its indexes."""
    return any(_is_other(was, now) for was, now in zip(old.columns, new.columns, strict=False))


def indexes_of(table: Table) -> dict[str, str]:
    """Return the CREATE INDEX statements for the table's primary, unique and foreign keys, by index name.

    Foreign keys are indexed because deleting a referenced row would otherwise scan the referencing table.
    """
    found = {f"k{key.oid}": _index("UNIQUE INDEX", f"k{key.oid}", table, key.columns) for key in table.keys}
    keys = {key.columns for key in table.keys}
    for foreign in table.foreign_keys:
        if foreign.columns not in keys:
            found[f"f{foreign.oid}"] = _index("INDEX", f"f{foreign.oid}", table, foreign.columns)
    return found


def create_index(index: Index, table: Table) -> str:
    """Return the SQLite statement for a user's index, or "" if SQLite cannot build it and queries run without it."""
    parts = [_part(part, table) for part in index.parts]
    if isinstance(index, UnbuiltIndex) or not all(parts) or (index.where and not index.stored_where):
        return ""
    unique = "UNIQUE " if index.unique else ""
    where = f" WHERE ({index.stored_where})" if index.stored_where else ""
    return f"CREATE {unique}INDEX i{index.oid} ON t{table.oid} ({', '.join(parts)}){where}"


def place_of(statement: str) -> str:
    """Return the part of a CREATE INDEX statement after ON: the table, key and predicate."""
    return statement.partition(" ON ")[2]


def order_of(name: str, table: Table, indexes: Iterable[Index]) -> str:
    """Return the named SQLite index's key as an ORDER BY list. `indexes` are the table's user-created indexes."""
    for index in indexes:
        if name == f"i{index.oid}":
            return ", ".join(_part(part, table) for part in index.parts)
    (columns,) = (foreign.columns for foreign in table.foreign_keys if name == f"f{foreign.oid}")
    return ", ".join(compared(column, f"c{column.number}") for column in named(table, columns))


def _part(part: IndexPart, table: Table) -> str:
    if part.column:
        text = compared(table.columns[part.column - 1], f"c{part.column}")
    else:
        text = f"({part.stored})" if part.stored else ""
    return f"{text} DESC" if text and part.descending else text


def _create(name: str, table: Table) -> str:
    columns = "".join(f", c{column.number} {stored_type(column)}" for column in table.columns)
    return f"CREATE TABLE {name} (_id INTEGER PRIMARY KEY, _stamp INTEGER NOT NULL{columns}) STRICT"


def _index(kind: str, name: str, table: Table, numbers: tuple[int, ...]) -> str:
    parts = ", ".join(compared(column, f"c{column.number}") for column in named(table, numbers))
    return f"CREATE {kind} {name} ON t{table.oid} ({parts})"


def _is_other(was: Column, now: Column) -> bool:
    is_compared_otherwise = now.canonical and compared(was, "") != compared(now, "")  # old entries must replay alike
    return not now.dropped and (stored_type(was) != stored_type(now) or is_compared_otherwise)
