"""Refuses SQL entries that would not fit on this node's disk.

A committed entry that does not fit would hold up all later ones, including the deletions that make room.
"""

from __future__ import annotations

from consensus.fsm.sqlite_part import SqlitePart
from consensus.log.disk import NoSpace
from daemon.local.disk_reserve import MIB, WRITE_BYTES
from mesh.errors import ExhaustedError
from query.channel.messages import Answer, Failure, Propose, failure_of
from query.store.commit_size import NEW_PAGE_COPIES
from query.store.entries import (
    REFUSED,
    SHARD_MAP_KINDS,
    SQL,
    Commit,
    Fragment,
    ReservingCommit,
    Stage,
    StageImages,
    Together,
)
from query.store.staging import discarding
from query.store.tables import StoreTables

ROOM_BYTES = 16 * MIB
ROOM_BYTES_MAX = 1024 * MIB

STAGED_COPIES = 4
"""A large transaction is written to the Raft log, to its staged parts, to the write-ahead log and to its tables.

Its size is unknown until its last part, so it must leave this multiple of its parts free. One that is refused has then
taken only a third of the free space.
"""

SMALL_ENTRY_BYTES = 64 * 1024

ENTRY_COPIES = 3
"""An entry is written to the Raft log, to the write-ahead log and to the file."""

FULL = "Delete rows, or free some space; see `freecloud disk`."
TOO_LARGE = "Change fewer rows in one transaction, use TRUNCATE or DROP TABLE, or free some space."
HELD_BACK = "A checkpoint makes room a few seconds after the oldest open transaction ends. Retry then."


class DiskRoom:
    """Admits the proposals that fit on the disk, and counts their space as taken until they have a result."""

    def __init__(self, store: SqlitePart[StoreTables]) -> None:
        self._store = store
        self._promised: dict[int, int] = {}  # bytes by the number of the call
        self._promised_bytes = 0

    def admit(self, call: Propose) -> Answer | Failure | None:
        """Return the reply that refuses a proposal. After None, the caller must `release` it."""
        free_bytes, size_bytes = self._store.disk_space()
        free_bytes -= self._promised_bytes
        needed_bytes = ENTRY_COPIES * len(call.entry)
        copies = NEW_PAGE_COPIES if len(call.entry) <= SMALL_ENTRY_BYTES else STAGED_COPIES
        if free_bytes < copies * size_bytes + _margin(size_bytes):  # else there is room to rewrite every page
            entry = _decode(call.entry)
            entries = [_decode(each) for each in entry.entries] if isinstance(entry, Together) else [entry]
            try:
                needed_bytes = max(needed_bytes, self._commit_bytes(entries, size_bytes))
                hint = self._obstacle(entries, needed_bytes, free_bytes, size_bytes)
            except NoSpace:
                hint = FULL
            if hint and isinstance(entry, Together):  # the process then proposes each one alone
                return Answer(call.number, "\n".join([REFUSED] * len(entries)))
            if hint:
                what = "too full for this transaction" if hint == TOO_LARGE else "full"
                error = ExhaustedError(f"this node's disk is {what}", hint=hint, code="sql.53100")
                return failure_of(call.number, error)
        self._promised[call.number] = needed_bytes
        self._promised_bytes += needed_bytes
        return None

    def release(self, call: Propose) -> None:
        self._promised_bytes -= self._promised.pop(call.number)

    def _commit_bytes(self, entries: list[object], size_bytes: int) -> int:
        with self._store.reading() as tables:
            estimated_bytes = sum(tables.commit_bytes(entry) for entry in entries if isinstance(entry, Commit))
        return min(estimated_bytes, NEW_PAGE_COPIES * size_bytes)

    def _obstacle(self, entries: list[object], needed_bytes: int, free_bytes: int, size_bytes: int) -> str:
        """Return the hint for entries that do not fit, or "" if they do."""
        store, margin_bytes = self._store, _margin(size_bytes)
        spare_bytes = free_bytes - store.growth_bytes()
        writes_rows = any(map(_writes_rows, entries))
        if writes_rows and spare_bytes < margin_bytes and spare_bytes + store.unused_bytes() < margin_bytes:
            return FULL
        parts = [entry for entry in entries if isinstance(entry, Stage | StageImages | Fragment)]
        with store.reading() as tables:
            staged_bytes = sum(tables.staged_bytes(part.transaction) for part in parts)
        if staged_bytes > max(spare_bytes // STAGED_COPIES, WRITE_BYTES):
            return TOO_LARGE
        if needed_bytes > max(spare_bytes - WRITE_BYTES, WRITE_BYTES):
            return TOO_LARGE
        # Even a deletion must not take the room of the checkpoint, which alone can shorten the write-ahead log.
        is_checkpoint_possible = spare_bytes + self._promised_bytes >= 0  # else only the node's reserve can help
        if store.has_long_wal and is_checkpoint_possible and spare_bytes < needed_bytes + WRITE_BYTES:
            return HELD_BACK
        return ""


def cleanup_after(refused: Propose) -> bytes | None:
    """Return the entry that discards the parts that a refused proposal's transaction has staged, if it has any."""
    match _decode(refused.entry):
        case Commit(staged=transaction) if transaction:
            return SQL.encode(discarding(transaction))
        case Stage() | StageImages() | Fragment() as part if part.number > 0:
            return SQL.encode(discarding(part.transaction))
    return None


def _margin(size_bytes: int) -> int:
    """Return the room below which rows are refused. It absorbs errors of the estimates, which grow with the file."""
    return min(ROOM_BYTES + size_bytes // 8, ROOM_BYTES_MAX)


def _decode(payload: bytes) -> object:
    return None if payload.startswith(SHARD_MAP_KINDS, 2) else SQL.decode(payload)


def _writes_rows(entry: object) -> bool:
    if isinstance(entry, Commit | Stage):
        return any(changes.inserted or changes.updated for changes in entry.tables)
    return isinstance(entry, Fragment | ReservingCommit)  # the latter always inserts
