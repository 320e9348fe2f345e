"""Look rows up by key in a node's shard file. The work is bounded, so the event loop can do it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import apsw

from query.shards.holding.backend import index_name
from query.shards.holding.file_sql import selected
from query.shards.holding.state import CopyState
from query.shards.messages import PAGE_BYTES
from query.types import Value

QUERIES_KEPT = 256


class Search(NamedTuple):
    """The shape of a lookup, which does not depend on the values that it looks for."""

    table: int
    operands: tuple[str, ...]  # the leading expressions of an index, or `_id`
    counts: tuple[int, ...]  # the number of values for each operand
    columns: tuple[int, ...]
    rows_max: int


Found = tuple[CopyState, list[tuple[Any, ...]]]
"""One state of the file, and `_id`, shard, `_stamp` and the columns of its matching rows, in no particular order."""


class KeyReader:
    """A connection for lookups, which reads the file's state again only after the file has changed."""

    def __init__(self, connection: apsw.Connection, read_state: Callable[[apsw.Connection], CopyState]) -> None:
        connection.set_busy_timeout(0)
        self._connection, self._read_state = connection, read_state
        self._state = CopyState()
        self._data_version = -1
        self._queries: dict[Search, str | None] = {}

    def find(self, search: Search, values: Sequence[Value]) -> Found | None:
        """Return the matching rows, or None if no index serves the search or its result is too large."""
        connection = self._connection
        if query := self._queries.get(search):
            found = self._select(query, values, search.rows_max)
            if connection.data_version() == self._data_version:
                return found
        with connection:
            state = self._read_state(connection)
            if state.tables != self._state.tables or len(self._queries) >= QUERIES_KEPT:
                self._queries.clear()
            self._state, self._data_version = state, connection.data_version()
            query = self._queries[search] = _query(state, search)
            if query:
                return self._select(query, values, search.rows_max)
        return None

    def _select(self, query: str, values: Sequence[Value], rows_max: int) -> Found | None:
        rows: list[tuple[Any, ...]] = []
        size = 0
        for row in (cursor := self._connection.execute(query, values)):
            size += row[-1]
            if size > PAGE_BYTES or len(rows) == rows_max:
                cursor.close()
                return None
            rows.append(row[:-1])
        return self._state, rows

    def close(self) -> None:
        self._connection.close()


def _query(state: CopyState, search: Search) -> str | None:
    table = state.table(search.table)
    if table is None or table.is_partial:
        return None
    indexes: dict[tuple[str, ...], str] = {("_id",): "NOT INDEXED"}
    for index in table.indexes:
        leading = tuple(table.columns[number - 1].compared for number in index[: len(search.operands)])
        indexes[leading] = f"INDEXED BY {index_name(table, index)}"
    if search.operands not in indexes:
        return None
    pairs = zip(search.operands, search.counts, strict=True)
    match = " AND ".join(f"{operand} IN ({','.join('?' * count)})" for operand, count in pairs)
    return (
        f"SELECT {selected(table, search.columns)}, _bytes FROM t{table.oid} {indexes[search.operands]} WHERE {match}"
    )
