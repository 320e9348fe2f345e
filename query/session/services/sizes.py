"""The size of a table or of all databases, including one copy of the rows stored in shards."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgpack

from query.catalog.definitions import ShardedTable
from query.shards.keys import shards_of
from query.shards.messages import Measure, Sizes
from query.shards.writing.involvement import sharded_tables

if TYPE_CHECKING:
    from query.execution.connection import Connection
    from query.session.state import SessionState


def size_bytes(state: SessionState, relation: int) -> int | None:
    """Return the size of a relation, or of all databases for 0. Return None if nothing is stored under this oid."""
    size, stored = state.connection.size_bytes(relation), state.tools.overlay.stored
    if size is None or stored is None:
        return size
    tables = (stored.find(oid) for oid in sharded_tables(stored) if relation in (0, oid))
    return size + sum(_held_bytes(state.connection, table) for table in tables if isinstance(table, ShardedTable))


def _held_bytes(connection: Connection, table: ShardedTable) -> int:
    with connection.shards.snapshot(table.oid) as snapshot:
        answers = connection.shards.router.ask_shards(snapshot, shards_of(table), lambda *_: Measure(table.oid))
    total = 0
    for answer in answers:
        assert isinstance(answer.response, Sizes), "the response to Measure"
        asked = set(answer.scope.shards)
        total += sum(size for shard, _, size in msgpack.unpackb(answer.response.shards) if shard in asked)
    return total
