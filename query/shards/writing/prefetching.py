"""Prefetch the rows that a constraint check will look up one by one, with one request to each shard holder."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from query.catalog.definitions import ShardedTable, Table
from query.execution.connection import Connection
from query.prepared import Row

ID = (0,)
"""Stands for `_id` among column numbers."""


def prefetch(connection: Connection, table: Table, columns: Sequence[int], keys: Iterable[Row]) -> None:
    """Make lookups of these keys local for the rest of the statement. For a whole table, `keys` is not even read."""
    if not isinstance(table, ShardedTable) or not connection.shards.has_columns(table.oid, columns):
        return
    if wanted := [key for key in dict.fromkeys(keys) if None not in key]:
        connection.shards.lookup(table.oid, tuple(columns), wanted)
