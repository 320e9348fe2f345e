"""Check the unique keys of rows that are inserted into a sharded table, all at once.

These checks only admit rows. If one fails, the row-by-row check finds the duplicate, if there is one, and reports it.
"""

from __future__ import annotations

from collections.abc import Sequence

from query.catalog.catalog import Catalog
from query.catalog.definitions import ShardedTable, Table
from query.context import interrupts
from query.execution.connection import Connection
from query.execution.uncommitted.changed_rows import ChangedRow
from query.prepared import Row
from query.shards.writing.row_limit import check_row_sizes
from query.store.columns import compared, named

REMEMBERED_KEYS_MAX = 50
"""The transaction remembers that this few keys were free, because its next statements often use them."""


def free_keys(
    connection: Connection, table: Table, columns: tuple[int, ...], rows: Sequence[ChangedRow], *, are_all: bool
) -> list[Row] | None:
    """Return the keys of rows that the transaction has just inserted, or None if another row may have one of them.

    Args:
        are_all: The transaction has written no other rows.
    """
    if not rows or any(row.number > 0 for row in rows) or not connection.shards.has_columns(table.oid, columns):
        return None
    keys = _keys(table, columns, rows)
    if _are_committed(connection, table, columns, keys):
        return None
    if are_all and not any(compared(column, "") for column in named(table, columns)):
        return keys if len(set(keys)) == len(keys) else None
    match = (f"{compared(each, f'c{each.number}')} = {compared(each, '?')}" for each in named(table, columns))
    twice = f"SELECT 1 FROM x{table.oid} WHERE {' AND '.join(match)} AND _over IS NULL AND NOT _gone LIMIT 1 OFFSET 1"
    connection.show(f"t{table.oid}")
    return None if connection.sqlite.executemany(twice, keys).fetchall() else keys


def needs_only_free_keys(table: Table, catalog: Catalog) -> bool:
    """Return whether the store can check an insert by itself, once `may_commit` has admitted its rows."""
    if any(isinstance(catalog.table(key.target), ShardedTable) for key in table.foreign_keys):
        return False
    unique = (index for index in catalog.indexes(table.oid) if index.unique)
    return all(not index.where and all(part.column for part in index.parts) for index in unique)


def may_commit(connection: Connection, table: Table, catalog: Catalog, rows: Sequence[ChangedRow]) -> bool:
    """Return whether no committed row of a sharded table has a key of these rows. Raise 54000 if one is too large."""
    if not isinstance(table, ShardedTable):
        return True
    check_row_sizes(table, rows)
    unique = [key.columns for key in table.keys]
    unique += (tuple(part.column for part in index.parts) for index in catalog.indexes(table.oid) if index.unique)
    return not any(_are_committed(connection, table, columns, _keys(table, columns, rows)) for columns in unique)


def _are_committed(connection: Connection, table: Table, columns: tuple[int, ...], keys: Sequence[Row]) -> bool:
    if len(keys) <= REMEMBERED_KEYS_MAX:
        return bool(keys and connection.shards.lookup(table.oid, columns, keys))
    return connection.shards.has_any(table.oid, columns, keys)


def _keys(table: Table, columns: tuple[int, ...], rows: Sequence[ChangedRow]) -> list[Row]:
    """Return the rows' keys, without those that have a NULL."""
    live = [column.number for column in table.columns if not column.dropped]
    values = [row.values for row in rows if row.values is not None]
    parts = [[each[place] for each in values] for place in map(live.index, columns)]
    return [key for key in interrupts.checked(zip(*parts, strict=True)) if None not in key]
