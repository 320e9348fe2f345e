"""Check locally whether a sharded table's row has changed since a transaction read it.

While a transaction is open, the node keeps a marker for every row changed after its start. So a row is unchanged if it
is not in the buffer of recent changes and has no marker newer than the version read. An older marker can remain in a
shard that the row has left.
"""

from __future__ import annotations

from query.catalog.catalog import Catalog
from query.catalog.definitions import ShardedTable


def stamp_query(catalog: Catalog | None, table: int) -> str:
    """Return the query for the present stamp of row ?1, which was read with stamp ?2. A deleted row gives NULL."""
    buffered = f"(SELECT _stamp FROM store.t{table} WHERE _id = ?1)"
    if catalog is None or not isinstance(catalog.find(table), ShardedTable):
        return f"SELECT {buffered} WHERE ?2 NOTNULL"
    unmarked = (
        f"(SELECT ?2 FROM store.shard_tables WHERE oid = {table} AND first_id <= ?1"
        f" AND NOT EXISTS (SELECT 1 FROM store.shard_marks WHERE oid = {table} AND id = ?1 AND entry > ?2))"
    )
    return f"SELECT coalesce({buffered}, {unmarked})"
