"""Track how current a server's shard replicas are, and check whether they can serve a reader's snapshot.

The server commits this progress record in the same transaction as the rows.
"""

from __future__ import annotations

from functools import lru_cache

from mesh.dataclass import dataclass
from mesh.versioned import Codec, Limits
from query.shards.messages import Scope, Unusable

COPY = Codec(Limits(total_bytes_max=64 * 1024 * 1024, items_max=100_000))


class CopyUnusable(Exception):
    """Raised when a shard replica cannot serve a read. The reader is sent `response`, and tries another replica."""

    def __init__(self, why: str, *, is_too_new: bool = False) -> None:
        super().__init__(why)
        self.response = Unusable(why, is_too_new)


@dataclass(frozen=True, slots=True)
class HeldColumn:
    type: str  # `columns.stored_type`
    compared: str  # `columns.compared`, as SQLite text


@dataclass(frozen=True, slots=True)
class HeldTable:
    """The columns and indexes of a table in one server's shard storage, and any pending TRUNCATE or DROP.

    Truncated or dropped rows stay until the transactions that may still see them can no longer commit.
    """

    oid: int
    columns: tuple[HeldColumn, ...]
    indexes: tuple[tuple[int, ...], ...] = ()  # column numbers
    first_id: int = 1  # lower rows were truncated and have been deleted
    truncated_id: int = 0  # lower rows are to be deleted once the horizon reaches `truncated_at`; 0: none
    truncated_at: int = 0
    dropped_at: int = 0  # the table is to be dropped once the horizon reaches this index; 0: it exists
    is_partial: bool = False  # a shard arrived after the table was dropped, so its rows are missing


@dataclass(frozen=True, slots=True)
class Incoming:
    """The progress of fetching a group of newly assigned shards from other servers, so that it can resume."""

    shards: tuple[int, ...]
    floors: tuple[int, ...]  # of each shard when the copy began; the marks above them are replayed at the end
    table: int = 0  # tables with a lower number are done
    after: tuple[int, int] = (0, 0)


@COPY.message("shards.copy", version=2, upgrades={1: lambda fields: [*fields, False, [], [], []]})
@dataclass(frozen=True, slots=True)
class CopyState:
    changes: int = 0  # the number of committed writes, which fences writers; 0: there is no copy
    epoch: int = 0  # the mesh's recovery epoch, to which all indexes here belong
    seen: int = 0  # the store's index at the last write; an older store must not change the copy
    version: int = 0  # of the shard map that it has acted on
    as_of: int = 0  # the complete shards have every change up to this index that no later change has replaced
    ceiling: int = 0  # no change above this index is in the copy
    complete: tuple[int, ...] = ()
    incoming: tuple[Incoming, ...] = ()
    leaving: tuple[int, ...] = ()  # shards whose rows are still to be deleted
    tables: tuple[HeldTable, ...] = ()
    purged: int = 0  # rows deleted in bulk since the last compaction
    keeps_extra: bool = False  # the node is part-time, or was until recently; see `extra_copies`
    extra: tuple[int, ...] = ()  # as `complete`, for the shards that the map does not give it
    older: tuple[int, ...] = ()  # extra copies that may lack changes that have left the buffer
    comparing: tuple[Incoming, ...] = ()  # the progress of their catching up, without floors

    def table(self, oid: int) -> HeldTable | None:
        return next((table for table in self.tables if table.oid == oid), None)

    def stored_shards(self) -> set[int]:
        """Return every shard that can have rows in the copy."""
        return self.followed_shards().union(self.leaving, *(group.shards for group in self.incoming))

    def followed_shards(self) -> set[int]:
        """Return the shards into which the buffer is drained."""
        return {*self.complete, *self.extra, *self.older}


@lru_cache(8)
def decode_state(written: bytes) -> CopyState:
    return COPY.decode(written, CopyState)


def readable_table(state: CopyState, scope: Scope, survived: int | None) -> HeldTable | None:
    """Return the table to read, or None if the copy is valid and has no rows of it.

    Args:
        survived: If the reader is in another epoch than the copy, the index up to which they share their history.

    Raises:
        CopyUnusable: The copy is not valid for the reader's snapshot.
    """
    if survived is not None and state.ceiling > survived:
        raise CopyUnusable("its copy is from another history of the mesh")
    if not set(state.complete + state.extra).issuperset(scope.shards):
        raise CopyUnusable("it has no complete copy of the shard")
    as_of = state.as_of if survived is None else min(state.as_of, survived)
    if as_of < scope.floor:
        raise CopyUnusable(f"its copy is current to log index {as_of}, and {scope.floor} is needed")
    if state.ceiling > scope.index:
        why = f"its copy has changes up to log index {state.ceiling}, and the snapshot is at {scope.index}"
        raise CopyUnusable(why, is_too_new=True)
    table = state.table(scope.table)
    if scope.index < state.seen if table is None else table.is_partial:
        raise CopyUnusable("the table has been dropped", is_too_new=True)
    return table
