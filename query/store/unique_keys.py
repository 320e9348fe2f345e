"""Finds duplicate keys and builds unique-violation errors. As in PostgreSQL, they name the oldest violated key."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from consensus.fsm.sqlite_state import SqliteState
from mesh.dataclass import dataclass
from mesh.errors import ProtocolError
from query.catalog.definitions import Column, Index, Key, Table
from query.store import error_details
from query.store.columns import compared, named
from query.store.refusals import NotApplied
from query.types import Value

KEYS_AT_ONCE = 10_000
"""Index keys checked for duplicates per step, which takes a few milliseconds."""


@dataclass(frozen=True, slots=True)
class _Part:
    name: str  # as shown in errors
    value: str  # the SQLite expression for the value
    compared: str  # the SQLite expression that is compared for equality
    column: Column | None = None  # None: an expression


@dataclass(frozen=True, slots=True)
class UniqueKey:
    """A primary key, unique constraint or unique index, as SQLite expressions."""

    oid: int
    name: str
    parts: tuple[_Part, ...]
    where: str = "1"  # the predicate of a partial index


def of_key(table: Table, key: Key) -> UniqueKey:
    """Describe a primary key or unique constraint as SQLite expressions, for finding duplicates."""
    return UniqueKey(key.oid, key.name, tuple(map(_part, named(table, key.columns))))


def of_index(table: Table, index: Index) -> UniqueKey:
    """Describe an index's key and predicate as SQLite expressions, for finding duplicates."""
    parts = [
        _part(table.columns[part.column - 1]) if part.column else _Part(part.expression, part.stored, part.stored)
        for part in index.parts
    ]
    return UniqueKey(index.oid, index.name, tuple(parts), f"({index.stored_where})" if index.stored_where else "1")


def taken(state: SqliteState, table: Table, indexes: Sequence[Index], row: Mapping[int, Value]) -> NotApplied:
    """Return the "duplicate key value" error for a row that SQLite rejected, naming the oldest violated key."""
    keys = [of_key(table, key) for key in table.keys] + [of_index(table, index) for index in indexes if index.unique]
    given = ", ".join(f"? AS c{column.number}" for column in table.columns)
    values = [row.get(column.number) for column in table.columns]
    for key in sorted(keys, key=lambda key: key.oid):
        listed = ", ".join([*(part.compared for part in key.parts), *(part.value for part in key.parts)])
        found = state.row(f"SELECT {listed} FROM (SELECT {given}) WHERE {key.where}", values)
        same = " AND ".join(f"{part.compared} = ?" for part in key.parts)
        count = len(key.parts)
        if found and state.row(f"SELECT 1 FROM t{table.oid} WHERE {same} AND {key.where}", found[:count]):
            what = f'duplicate key value violates unique constraint "{key.name}"'
            return NotApplied("23505", what, f"{_shown(key, found[count:])} already exists.")
    raise ProtocolError(f"a row of {table.name} was to be there twice")


def check_distinct(state: SqliteState, table: Table, key: UniqueKey) -> Iterator[None]:
    """Verify that a key is unique by scanning an existing index on it, yielding between steps.

    Raises:
        NotApplied: Two rows have the same key.
    """
    first, name = key.parts[0].compared, f"t{table.oid}"
    parts = ", ".join(part.compared for part in key.parts)
    some = " AND ".join([*(f"{part.value} IS NOT NULL" for part in key.parts), key.where])
    row = state.row(f"SELECT {first} FROM {name} WHERE {first} IS NOT NULL AND {key.where} ORDER BY {first} LIMIT 1")
    while row is not None:
        low = row[0]
        beyond = f"{first} > ? AND {key.where} ORDER BY {first} LIMIT 1 OFFSET {KEYS_AT_ONCE}"
        row = state.row(f"SELECT {first} FROM {name} WHERE {beyond}", (low,))
        limits, given = (f"{first} >= ? AND {first} < ?", (low, row[0])) if row else (f"{first} >= ?", (low,))
        if state.row(f"SELECT 1 FROM {name} WHERE {limits} AND {some} GROUP BY {parts} HAVING count(*) > 1", given):
            raise duplicated(state, table, key, limits, given)
        yield


def first_duplicate(table: int, key: UniqueKey, among: str = "1") -> str:
    """Return a query for the lowest duplicated key, which selects its first row's id and the key's values."""
    values = ", ".join(part.value for part in key.parts)
    parts = ", ".join(part.compared for part in key.parts)
    some = " AND ".join(f"{part.value} IS NOT NULL" for part in key.parts)
    group = f"WHERE {among} AND {some} AND {key.where} GROUP BY {parts} HAVING count(*) > 1"
    return f"SELECT min(_id), {values} FROM t{table} {group} ORDER BY {parts} LIMIT 1"


def duplicated(
    state: SqliteState, table: Table, key: UniqueKey, among: str = "1", given: Sequence[Value] = ()
) -> NotApplied:
    """Find a duplicate key and return the "could not create unique index" error.

    The SQL condition `among`, with the parameters `given`, restricts the search.
    """
    found = state.row(first_duplicate(table.oid, key, among), given)
    if found is None:
        raise ProtocolError(f"no rows of {table.name} are equal")
    return not_unique(key, found[1:])


def not_unique(key: UniqueKey, values: Sequence[Value]) -> NotApplied:
    """Return the "could not create unique index" error for these duplicated values."""
    what = f'could not create unique index "{key.name}"'
    return NotApplied("23505", what, f"{_shown(key, values)} is duplicated.")


def _part(column: Column) -> _Part:
    text = f"c{column.number}"
    return _Part(column.name, text, compared(column, text), column)


def _shown(key: UniqueKey, values: Sequence[Value]) -> str:
    texts = [error_details.value(part.column, value) for part, value in zip(key.parts, values, strict=True)]
    return error_details.key([part.name for part in key.parts], texts)
