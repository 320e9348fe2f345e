"""Check the keys of rows that a COPY has inserted, a batch at a time."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from query.context import interrupts
from query.execution.connection import Connection
from query.execution.uncommitted.changed_rows import ChangedRow
from query.prepared import Row

LOCKED_ROWS_MAX = 100_000
"""A COPY locks no key values once its transaction has changed this many rows, because locks are kept in memory.
The store still checks the keys: the later of two commits with the same key gets 23505."""


def are_free(
    connection: Connection,
    lookup: str,
    places: Sequence[int],
    rows: Sequence[ChangedRow],
    lock: Callable[[Sequence[Row]], None],
) -> bool:
    """Return whether a batch of COPY rows violates no unique key. If it does, the caller finds the duplicate.

    Args:
        lookup: SQL that selects the rows with a key, except the one with a given row id.
        places: The positions of the key's columns among a row's values.
        lock: Called with the keys if all are unique.
    """
    kept = [row for row in rows if row.values is not None]
    parts = [[(row.values or ())[place] for row in kept] for place in places]
    if _look_up(connection, lookup, zip(*parts, [row.number for row in kept], strict=True)):
        return False
    lock([key for key in zip(*parts, strict=True) if None not in key])
    return True


def row_ids(connection: Connection, lookup: str, keys: Iterable[Row]) -> list[int | None]:
    """Return the id of a row for each key, or None for a missing one. `lookup` selects the ids for one key."""
    return [row for (row,) in _look_up(connection, f"SELECT ({lookup})", keys)]


def _look_up(connection: Connection, lookup: str, keys: Iterable[Row]) -> list[Any]:
    """Run a query for each key. Another query stays open meanwhile, or SQLite would lock the store anew each time."""
    connection.show(lookup)
    snapshot = connection.sqlite.execute("SELECT 1 FROM store.changed UNION ALL SELECT 2")
    try:
        return connection.sqlite.executemany(lookup, interrupts.checked(keys)).fetchall()
    finally:
        snapshot.close()
