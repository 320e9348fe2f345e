"""Read the replicated state of sharded tables, within the connection's current read transaction.

Recent changes are in a *buffer* on every trusted node, and older rows are on *holders*, the servers that store shards.
The first Raft log entry about a sharded table creates these SQLite tables:

    shard_map       the `ShardMap`, and the entry that last changed it
    shard_tables    for each table: the next `_id`, the first `_id` after TRUNCATE, whether rows were trimmed since, and
                    the entries that last truncated it, last gave it a unique or foreign key, and converted it
    shard_epochs    for each epoch of the Raft log, its last entry for the shard map
    shard_names     the named shards of each table's directory
    shard_marks     rows whose version on the shard's holders does not count; `live`: the buffered row is in this shard
    shard_buffer    the number of marks; their size with their rows, apart from those that a conversion left, which do
                    not count towards the limit; and the last entry that truncated or dropped a table

The buffer of a sharded table is its stored table `t17`. The table's rows are the buffer and the holders' unmarked rows.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache

import apsw

from consensus.fsm.state_head import HEAD_TABLE
from consensus.replica.epochs import epoch_of
from mesh.dataclass import dataclass
from query.shards.messages import Scope
from query.shards.shard_map import SHARD_MAP, ShardMap

CREATE_SHARD_TABLES = (
    "CREATE TABLE shard_map (id INTEGER PRIMARY KEY, entry INTEGER NOT NULL, map BLOB NOT NULL) STRICT",
    """CREATE TABLE shard_tables (oid INTEGER PRIMARY KEY, next_id INTEGER NOT NULL, first_id INTEGER NOT NULL,
        trimmed INTEGER NOT NULL, truncated INTEGER NOT NULL, constrained INTEGER NOT NULL,
        converted INTEGER NOT NULL) STRICT""",
    "CREATE TABLE shard_epochs (epoch INTEGER PRIMARY KEY, entry INTEGER NOT NULL) STRICT",
    """CREATE TABLE shard_names (shard INTEGER NOT NULL, oid INTEGER NOT NULL, name TEXT NOT NULL,
        PRIMARY KEY (shard, oid)) STRICT, WITHOUT ROWID""",
    """CREATE TABLE shard_marks (oid INTEGER NOT NULL, id INTEGER NOT NULL, shard INTEGER NOT NULL,
        entry INTEGER NOT NULL, live INTEGER NOT NULL, bytes INTEGER NOT NULL,
        PRIMARY KEY (oid, id, shard)) STRICT, WITHOUT ROWID""",
    "CREATE INDEX shard_marks_by_shard ON shard_marks (shard, entry)",
    """CREATE TABLE shard_buffer (id INTEGER PRIMARY KEY, marks INTEGER NOT NULL, bytes INTEGER NOT NULL,
        converted_bytes INTEGER NOT NULL, removed INTEGER NOT NULL) STRICT""",
    "INSERT INTO shard_buffer VALUES (1, 0, 0, 0, 0)",
)

BUFFER_BYTES_MAX = 64 * 1024 * 1024

MORE_TO_TRIM = "more"
"""The result of an entry for the shard map that left marks at or below a floor. The next such entry trims on."""


@dataclass(frozen=True, slots=True)
class TableSnapshot:
    """The metadata for reading a sharded table at one Raft log index, such as shard placement and the last TRUNCATE."""

    table: int
    index: int
    map: ShardMap
    first_id: int
    is_trimmed: bool  # False: the buffer has all rows, and no holder needs to be asked
    truncated: int = 0  # the entry that set `first_id`
    epoch: int = 0  # the mesh's recovery epoch

    def scope(self, shards: Iterable[int]) -> Scope:
        listed = tuple(shards)
        floor = max((self.map.place(shard).floor for shard in listed), default=0)
        return Scope(self.table, listed, floor, self.index, self.first_id, self.epoch)


def has_shards(connection: apsw.Connection) -> bool:
    """Return whether the store has ever had a sharded table."""
    return connection.execute("SELECT 1 FROM pragma_table_list('shard_map')").fetchone() is not None


def store_index(connection: apsw.Connection) -> int:
    """Return the log index of the last entry that the connection sees."""
    return int(connection.execute(f"SELECT applied FROM {HEAD_TABLE}").get)  # also where the store is attached


def read_map(connection: apsw.Connection) -> ShardMap:
    """Return the shard map of a store that `has_shards`."""
    row = connection.execute("SELECT map FROM shard_map").fetchone()
    return ShardMap() if row is None else decode_map(row[0])


def read_table(connection: apsw.Connection, table: int) -> TableSnapshot:
    """Return the state of a table that is sharded in the stored catalog."""
    row = connection.execute("SELECT first_id, trimmed, truncated FROM shard_tables WHERE oid = ?", (table,)).fetchone()
    assert row is not None, "the entry that shards a table adds its row"
    ((index, term),) = connection.execute(f"SELECT applied, term FROM {HEAD_TABLE}")
    return TableSnapshot(table, index, read_map(connection), row[0], bool(row[1]), row[2], epoch_of(term))


def buffer_size(connection: apsw.Connection) -> tuple[int, int]:
    """Return the number of marks, and the bytes that count towards the limit, of a store that `has_shards`."""
    ((marks, size),) = connection.execute("SELECT marks, bytes FROM shard_buffer")
    return marks, size


def converted_bytes(connection: apsw.Connection) -> int:
    """Return the size of the buffered rows that conversions have left, which `buffer_size` omits."""
    return int(connection.execute("SELECT converted_bytes FROM shard_buffer").get)


def last_removal(connection: apsw.Connection) -> int:
    """Return the last entry that truncated or dropped a sharded table. Such an entry leaves no marks."""
    return int(connection.execute("SELECT removed FROM shard_buffer").get)


@lru_cache(4)
def decode_map(written: bytes) -> ShardMap:
    return SHARD_MAP.decode(written, ShardMap)
