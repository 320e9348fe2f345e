"""The Raft entries of the SQL store: a transaction's row changes, and the versions that they were computed from.

See docs/design/sql.md for the design, and `query.catalog.definitions` for the catalog's objects.
"""

from __future__ import annotations

from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.versioned import Codec, Limits

PART = "sql"
"""The name of the SQL store's sub-state-machine in the cluster's Raft group."""


SHARD_MAP_KINDS = b"sql.shards."
"""The kind prefix of shard map entries (`query.shards.transitions`). A kind must be shorter than 32 characters."""

NO_TENURE = 0
"""The lock epoch of a transaction that may have lost its locks. It matches no epoch, not even itself."""


CATALOG = 0
"""The pseudo table oid that stands for the catalog."""

SQL = Codec()
"""The codec of the SQL store's Raft entries."""

ROW_BYTES_MAX = 16 * 1024 * 1024
"""The largest row. Each daemon holds about three copies in memory, and blocks its event loop while writing it."""

JOINED = Codec(Limits(total_bytes_max=ROW_BYTES_MAX + 64 * 1024, bytes_max=ROW_BYTES_MAX, items_max=100_000))
"""The codec of a `Commit` that is too large for one Raft entry and is reassembled from `Fragment`s."""


@dataclass(frozen=True, slots=True)
class ObjectChange:
    """The creation, redefinition or removal of one catalog object."""

    oid: int
    before: int  # the Raft index of the definition being replaced; 0 for a new object
    definition: bytes  # encoded by `query.catalog.definitions.CATALOG`; b"" drops the object and its rows


@dataclass(frozen=True, slots=True)
class TableChanges:
    """A transaction's row changes to one table. Rows are msgpack lists, which are fast and opaque to other layers."""

    table: int
    definition: int  # the Raft index of the table definition that was used; 0: defined by this entry
    columns: tuple[int, ...]  # the columns given; others are NULL on insert and unchanged on update
    inserted: bytes = b""  # [[value, …], …]; row ids are assigned in this order when the entry is applied
    updated: bytes = b""  # [[row, stamp, value, …], …]: the row id, and the Raft index of its last change
    deleted: bytes = b""  # [[row, stamp], …]
    emptied: bool = False  # TRUNCATE: first delete all rows, without a conflict check


@dataclass(frozen=True, slots=True)
class TableRead:
    """A table that must not have changed since it was read, for SERIALIZABLE."""

    table: int  # or `CATALOG`
    changed: int  # the Raft index of the table's last change when it was read


@dataclass(frozen=True, slots=True)
class SequenceAt:
    """The final position of a sequence that the transaction created or restarted."""

    sequence: int
    value: int
    is_called: bool  # as in `setval`: if true, the next value comes after `value`


@JOINED.message("sql.commit")
@SQL.message("sql.commit")
@dataclass(frozen=True, slots=True)
class Commit:
    """The Raft entry that commits a SQL transaction. It is applied or refused atomically."""

    objects: tuple[ObjectChange, ...]
    tables: tuple[TableChanges, ...]
    reads: tuple[TableRead, ...] = ()
    staged: bytes = b""  # the transaction id of earlier `Stage` entries, whose changes are applied first
    sequences: tuple[SequenceAt, ...] = ()


@dataclass(frozen=True, slots=True)
class RowsSeen:
    """Share-locked rows of one table, which must be unchanged at commit. The check does not modify them."""

    table: int
    definition: int  # as in `TableChanges`
    columns: tuple[int, ...]  # the columns to compare; 0 means the stamp, which covers the whole row
    rows: bytes  # [[row, value, …], …]


@SQL.message("sql.sharing-commit")
@dataclass(frozen=True, slots=True)
class SharingCommit(Commit):
    """A commit of a transaction that used FOR SHARE or FOR KEY SHARE. Those rows are verified before any change."""

    seen: tuple[RowsSeen, ...] = ()


@dataclass(frozen=True, slots=True)
class Reliance:
    """The locks that a commit relies on: the locked tables, and the epoch of the lock manager that granted them.

    After a failover, a new lock manager may grant the same locks again. Nodes use this record to detect such conflicts,
    which row version checks miss; see `query.store.lock_epochs`.
    """

    tenure: int  # the lock epoch in which all the locks were held
    since: int  # reads under the locks were at least as new as this Raft index; 0: no such reads
    locked: tuple[int, ...]  # tables locked by LOCK TABLE, FOR UPDATE and the like
    referred: tuple[int, ...]  # tables whose rows the transaction may newly reference by foreign key


@SQL.message("sql.relying-commit")
@dataclass(frozen=True, slots=True)
class RelyingCommit(SharingCommit):
    """The Raft entry that commits a transaction that relied on table or row locks.

    It is refused if the lock manager changed, as in a leader failover, and conflicting locks may have been granted.
    """

    reliance: Reliance = Reliance(NO_TENURE, 0, (), ())


@dataclass(frozen=True, slots=True)
class RowImages:
    """Copies of a sharded table's rows, sent with a commit so that nodes without the shards can check for conflicts."""

    table: int
    definition: int  # as in `TableChanges`
    columns: tuple[int, ...]  # all columns that are not dropped
    rows: bytes  # [[row, stamp, value, …], …], as they were before the transaction


@SQL.message("sql.sharded-commit")
@dataclass(frozen=True, slots=True)
class ShardedCommit(RelyingCommit):
    """The Raft entry that commits a transaction that defines, writes or locks a sharded table.

    It is also used for a table linked to a sharded one by a foreign key.
    """

    since: int = 0  # the store's index before the transaction's first statement
    images: tuple[RowImages, ...] = ()


@SQL.message("sql.stage-images")
@dataclass(frozen=True, slots=True)
class StageImages:
    """A Raft entry with copies of the sharded rows that a transaction's conflict checks need.

    It is sent ahead of a commit that is too large for one entry.
    """

    transaction: bytes
    number: int  # in the same sequence as `Stage.number`
    images: tuple[RowImages, ...]


@SQL.message("sql.stage")
@dataclass(frozen=True, slots=True)
class Stage:
    """Part of a transaction that is too large for one Raft entry. It stays invisible until its `Commit`."""

    transaction: bytes  # 16 random bytes
    number: int  # 0, 1, 2 …
    tables: tuple[TableChanges, ...]


@SQL.message("sql.fragment")
@dataclass(frozen=True, slots=True)
class Fragment:
    """A Raft entry that carries a slice of a row, or of a set of catalog changes, too large for a single entry.

    Concatenated, the fragments decode (with the codec `JOINED`) to a `Commit`, whose rows stay invisible until the
    transaction commits. If it has no rows and is the first data that the transaction sent, it carries the final
    commit's catalog changes and read set instead.
    """

    transaction: bytes
    number: int  # in the same sequence as `Stage.number`
    data: bytes
    is_last: bool  # this fragment completes the encoded `Commit`


@SQL.message("sql.together")
@dataclass(frozen=True, slots=True)
class Together:
    """A batch of one node's SQL entries in a single Raft entry. Each is applied or refused independently.

    The result has one line per entry, in order: that entry's result, or `REFUSED`. A refused entry changes nothing, so
    the proposer can propose it again alone to get the error.
    """

    entries: tuple[bytes, ...]


REFUSED = "refused"


@SQL.message("sql.reserve")
@dataclass(frozen=True, slots=True)
class Reserve:
    """Reserves up to `count` of a sequence's next values for the proposer. The result is "FIRST LAST", inclusive."""

    sequence: int  # 0: oids for catalog objects
    count: int
    definition: int = added(31, 0)  # the Raft index that the sequence's definition must have; 0: any


@SQL.message("sql.reserving-commit", level=31)
@dataclass(frozen=True, slots=True)
class ReservingCommit:
    """Reserves sequence values like `Reserve`, and applies a commit that has predicted them.

    If the prediction was wrong, the reserved values replace the predicted ones in `column`. The result is
    "FIRST LAST 1" if the commit was applied. It is "FIRST LAST 0" if the values could not be replaced or the commit
    was refused, and the proposer then repeats its statement with these values.
    """

    sequence: int
    count: int
    definition: int
    first: int  # the predicted one
    commit: bytes  # a `Commit` that can be applied in one step
    column: int = 0  # the only one that depends on the values: each inserted row has one there; 0: there is none
    highest: int = 0  # the largest value of that column's type


@SQL.message("sql.release", level=31)
@dataclass(frozen=True, slots=True)
class Release:
    """Gives back the unused end of a reservation. It has no effect if the sequence has moved or changed since."""

    sequence: int
    definition: int
    first: int
    last: int


@SQL.message("sql.set-sequence")
@dataclass(frozen=True, slots=True)
class SetSequence:
    """Sets a sequence's position, for `setval` and ALTER SEQUENCE … RESTART."""

    sequence: int
    value: int
    is_called: bool  # as in `setval`: if true, the next value comes after `value`
