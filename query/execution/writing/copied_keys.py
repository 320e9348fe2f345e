"""Check the unique keys of rows that a COPY has inserted, a batch at a time."""

from __future__ import annotations

from collections.abc import Callable, Sequence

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
    lock: Callable[[Row], None],
) -> bool:
    """Return whether a batch of COPY rows violates no unique key. If it does, the caller finds the duplicate.

    Args:
        lookup: SQL that selects the rows with a key, except the one with a given row id.
        places: The positions of the key's columns among a row's values.
        lock: Called with each key if all are unique.
    """
    wanted = [(*[row.values[place] for place in places], row.number) for row in rows if row.values is not None]
    connection.show(lookup)
    if connection.sqlite.executemany(lookup, wanted).fetchall():
        return False
    for each in wanted:
        if None not in each:
            lock(each[:-1])
    return True
