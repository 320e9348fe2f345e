"""What the ledger carries for the SQL tables: a transaction's rows, with what they were computed from.

See docs/design/sql.md for why, and `query.catalog.definitions` for what the catalog's objects are.
"""

from __future__ import annotations

from mesh.dataclass import dataclass
from mesh.versioned import Codec, Limits
from query.catalog.definitions import NEWER_KIND

PART = "sql"
"""The part's name in the ledger."""

FEATURE_LEVEL = 7
"""An older program stops at the first entry about these tables."""

TOGETHER_LEVEL = 8
"""One that knows them stops at the first `Together`."""

DEFINITIONS_LEVEL = 10
"""Before it, nobody can read a table's definition as it is written now."""

FRAGMENTS_LEVEL = 11
"""Before it, no row is larger than an entry."""

SHARING_LEVEL = 11
"""Before it, a row that is only to be looked at is told as changed."""

TENURES_LEVEL = 12
"""Before it, the ledger knows nothing of locks."""

ROUTINES_LEVEL = 20
"""Adds enums, functions, triggers, extensions, materialized views, and indexes that are only recorded."""

SHARDS_LEVEL = 17
"""Adds sharded tables and attached instances."""

SHARD_MAP_KINDS = b"sql.shards."
"""The prefix of the entries in `query.shards.transitions`. A whole kind has fewer than 32 letters."""

NO_TENURE = 0
"""Of locks that may have lapsed: it is another one than any, itself too."""

BEHIND = "feature.behind"
"""The code of the error that says so."""

CATALOG = 0
"""Stands for the catalog where a table's number is told."""

SQL = Codec()
"""Of entries: each is one message of the ledger."""

ROW_BYTES_MAX = 16 * 1024 * 1024
"""Each daemon has a row in its memory, some three times, and writes it in one turn of its loop."""

JOINED = Codec(Limits(total_bytes_max=ROW_BYTES_MAX + 64 * 1024, bytes_max=ROW_BYTES_MAX, items_max=100_000))
"""Of what is too large for an entry, and comes as `Fragment`s."""


@dataclass(frozen=True, slots=True)
class ObjectChange:
    """An object of the catalog is made, gets another definition, or goes."""

    oid: int
    before: int  # the entry that the definition is from which this one replaces; 0: there was none
    definition: bytes  # as `query.catalog.definitions.CATALOG` writes it; b"": it goes, with all that a table holds


@dataclass(frozen=True, slots=True)
class TableChanges:
    """Rows of one table, as msgpack of lists: quick to make and to read, and never looked into by anybody else."""

    table: int
    definition: int  # the entry that the definition is from with which these were computed; 0: from this very one
    columns: tuple[int, ...]  # whose values follow; an inserted row has NULL in the others, an updated one keeps them
    inserted: bytes = b""  # [[value, …], …]; their numbers are given out when they are applied, in this order
    updated: bytes = b""  # [[row, stamp, value, …], …]: which row, and the entry that it was last changed by
    deleted: bytes = b""  # [[row, stamp], …]
    emptied: bool = False  # TRUNCATE: all rows go first, whatever they are


@dataclass(frozen=True, slots=True)
class TableRead:
    """A table that must not have changed since it was read, for SERIALIZABLE."""

    table: int  # or `CATALOG`
    changed: int  # the last entry that had changed its rows then


@dataclass(frozen=True, slots=True)
class SequenceAt:
    """Where a sequence stands when the transaction is over: it was made, or restarted, by it."""

    sequence: int
    value: int
    is_called: bool  # the next value is the one behind it


@JOINED.message("sql.commit")
@SQL.message("sql.commit")
@dataclass(frozen=True, slots=True)
class Commit:
    """A whole transaction; it is applied or refused as one."""

    objects: tuple[ObjectChange, ...]
    tables: tuple[TableChanges, ...]
    reads: tuple[TableRead, ...] = ()
    staged: bytes = b""  # the pieces that `Stage` sent before belong to it, and come first
    sequences: tuple[SequenceAt, ...] = ()


@dataclass(frozen=True, slots=True)
class RowsSeen:
    """Rows of one table that have to be as they were, and stay so."""

    table: int
    definition: int  # as of `TableChanges`
    columns: tuple[int, ...]  # that count; 0: the stamp, and so all
    rows: bytes  # [[row, value, …], …]


@SQL.message("sql.sharing-commit")
@dataclass(frozen=True, slots=True)
class SharingCommit(Commit):
    """Of a transaction that has said FOR SHARE, or FOR KEY SHARE: those rows are looked at before anything changes."""

    seen: tuple[RowsSeen, ...] = ()


@dataclass(frozen=True, slots=True)
class Reliance:
    """Locks that a transaction went by, and that the check of its rows does not make up for (`store.tenures`)."""

    tenure: int  # under which it had all of them
    since: int  # what it has read behind them was no older than this entry; 0: it has read nothing then
    locked: tuple[int, ...]  # tables, by LOCK TABLE, or FOR UPDATE and its like
    referred: tuple[int, ...]  # tables to whose rows it may make new references


@SQL.message("sql.relying-commit")
@dataclass(frozen=True, slots=True)
class RelyingCommit(SharingCommit):
    """Of a transaction that has such locks."""

    reliance: Reliance = Reliance(NO_TENURE, 0, (), ())


@dataclass(frozen=True, slots=True)
class RowImages:
    """Stored rows of a sharded table that certification needs, and that the buffer may lack."""

    table: int
    definition: int  # as of `TableChanges`
    columns: tuple[int, ...]  # all that are not dropped
    rows: bytes  # [[row, stamp, value, …], …], as they were before the transaction


@SQL.message("sql.sharded-commit")
@dataclass(frozen=True, slots=True)
class ShardedCommit(RelyingCommit):
    """A transaction that defines, writes or locks a sharded table, or a table joined to one by a foreign key."""

    since: int = 0  # the store's index before the transaction's first statement
    images: tuple[RowImages, ...] = ()


@SQL.message("sql.stage-images")
@dataclass(frozen=True, slots=True)
class StageImages:
    """Images of a `ShardedCommit` that is too large for one entry."""

    transaction: bytes
    number: int  # counted together with each `Stage`
    images: tuple[RowImages, ...]


@SQL.message("sql.stage")
@dataclass(frozen=True, slots=True)
class Stage:
    """A piece of a transaction that is too large for one entry; nobody sees it before its `Commit`."""

    transaction: bytes  # 16 random bytes
    number: int  # 0, 1, 2 …
    tables: tuple[TableChanges, ...]


@SQL.message("sql.fragment")
@dataclass(frozen=True, slots=True)
class Fragment:
    """Some bytes of a piece that cannot be cut otherwise: one large row, or very many definitions.

    Joined they are a `Commit`, as `JOINED` writes it. Its rows count as those of a `Stage`. If it has none, and is the
    transaction's first piece, it says in the commit's stead what is defined and what was read.
    """

    transaction: bytes
    number: int  # counted together with each `Stage`
    data: bytes
    is_last: bool  # of its piece


@SQL.message("sql.together")
@dataclass(frozen=True, slots=True)
class Together:
    """Entries that one node had ready at the same time: each is applied, or refused, as if it had come alone.

    Its `Done` has a line for each of them, in their order: the `detail` of its own, or `REFUSED`. Why it was refused is
    told to whoever proposes it alone: it has changed nothing.
    """

    entries: tuple[bytes, ...]


REFUSED = "refused"


@SQL.message("sql.reserve")
@dataclass(frozen=True, slots=True)
class Reserve:
    """So many of a sequence's next values, for this proposer alone; its `Done` says "FIRST LAST", or "FIRST FIRST"."""

    sequence: int  # 0: numbers for objects of the catalog
    count: int


@SQL.message("sql.set-sequence")
@dataclass(frozen=True, slots=True)
class SetSequence:
    """`setval`, and ALTER SEQUENCE … RESTART."""

    sequence: int
    value: int
    is_called: bool  # the next value is the one behind it


def level_of(payload: bytes) -> int:
    """The feature level that an entry needs which goes alone."""
    if NEWER_KIND.search(payload):
        return ROUTINES_LEVEL
    if payload.startswith(SQL.encode(Fragment(b"", 0, b"", is_last=True)).partition(b"\xc4")[0]):  # up to its fields
        return FRAGMENTS_LEVEL
    if payload.startswith(SQL.encode(SharingCommit((), ())).partition(b"\x90")[0]):
        return SHARING_LEVEL
    if payload.startswith(SQL.encode(RelyingCommit((), ())).partition(b"\x90")[0]):
        return TENURES_LEVEL
    if payload.startswith(SQL.encode(ShardedCommit((), ())).partition(b"\x90")[0]):
        return SHARDS_LEVEL
    if payload.startswith(SQL.encode(StageImages(b"", 0, ())).partition(b"\xc4")[0]):
        return SHARDS_LEVEL
    if payload.startswith(SHARD_MAP_KINDS, 2):  # behind msgpack's headers of the list and of the kind
        return SHARDS_LEVEL
    head, no_objects, _ = SQL.encode(Commit((), ())).partition(b"\x90")  # msgpack's empty list; the rest may be large
    defines = payload.startswith(head) and not payload.startswith(head + no_objects)
    return DEFINITIONS_LEVEL if defines else FEATURE_LEVEL
