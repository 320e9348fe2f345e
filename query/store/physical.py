"""The stored tables and indexes that a definition asks for, as statements for SQLite.

All follows from definitions alone: what has to be done is the difference between what the old one asks for and what the
new one does. An index is called `k` and the number of its key, `f` and that of a foreign key, `i` and its own.
"""

from __future__ import annotations

from collections.abc import Iterable

from query.catalog.definitions import Column, Index, IndexPart, Table, UnbuiltIndex
from query.store.columns import compared, named, stored_type


def create_table(table: Table) -> str:
    """An empty one, without its indexes."""
    return _create(f"t{table.oid}", table)


def create_like(name: str, table: Table) -> str:
    """The same under another name."""
    return _create(name, table)


def new_columns(old: Table, new: Table) -> list[str]:
    """What gives the stored table its new columns. One that is dropped keeps its place and its values."""
    added = new.columns[len(old.columns) :]
    return [f"ALTER TABLE t{new.oid} ADD COLUMN c{column.number} {stored_type(column)}" for column in added]


def kept_columns(old: Table, new: Table) -> list[str]:
    """What a table that is written anew takes from the old one."""
    same = (was for was, now in zip(old.columns, new.columns, strict=False) if not _is_other(was, now))
    return ["_id", "_stamp", *(f"c{column.number}" for column in same)]


def is_rewritten(old: Table, new: Table) -> bool:
    """Whether columns have other forms: then the stored table is written anew, and its indexes are made anew."""
    return any(_is_other(was, now) for was, now in zip(old.columns, new.columns, strict=False))


def indexes_of(table: Table) -> dict[str, str]:
    """By name, the statements that make those of its keys, and of its foreign keys.

    Whoever deletes a row has to look for others that refer to it: without an index, in all of them.
    """
    found = {f"k{key.oid}": _index("UNIQUE INDEX", f"k{key.oid}", table, key.columns) for key in table.keys}
    keys = {key.columns for key in table.keys}
    for foreign in table.foreign_keys:
        if foreign.columns not in keys:
            found[f"f{foreign.oid}"] = _index("INDEX", f"f{foreign.oid}", table, foreign.columns)
    return found


def create_index(index: Index, table: Table) -> str:
    """The statement for one that CREATE INDEX has made; "": SQLite cannot have it, and statements do without."""
    parts = [_part(part, table) for part in index.parts]
    if isinstance(index, UnbuiltIndex) or not all(parts) or (index.where and not index.stored_where):
        return ""
    unique = "UNIQUE " if index.unique else ""
    where = f" WHERE ({index.stored_where})" if index.stored_where else ""
    return f"CREATE {unique}INDEX i{index.oid} ON t{table.oid} ({', '.join(parts)}){where}"


def place_of(statement: str) -> str:
    """What such a statement makes an index on: the table, its columns, and which of its rows."""
    return statement.partition(" ON ")[2]


def order_of(name: str, table: Table, indexes: Iterable[Index]) -> str:
    """What an index of this table is ordered by; `indexes` are those that CREATE INDEX has made on it."""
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
    is_compared_otherwise = now.canonical and compared(was, "") != compared(now, "")  # older entries stay as applied
    return not now.dropped and (stored_type(was) != stored_type(now) or is_compared_otherwise)
