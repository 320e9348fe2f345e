"""Refuses SQL entries that would not fit on this node's disk.

A committed entry that does not fit would hold up all later ones, including the deletions that make room.
"""

from __future__ import annotations

from consensus.fsm.sqlite_part import SqlitePart
from consensus.log.disk import NoSpace
from daemon.local.disk_reserve import MIB, WRITE_BYTES
from mesh.errors import ExhaustedError
from query.channel.messages import Answer, Failure, Propose, failure_of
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
"""With less room for the database file, this node refuses to insert or update rows."""

STAGED_COPIES = 4
"""A large transaction is written to the Raft log, to its staged parts, to the write-ahead log and to its tables.

Its size is unknown until its last part, so it must leave this multiple of its parts free. One that is refused has then
taken only a third of the free space.
"""

SMALL_ENTRY_BYTES = 64 * 1024

REWRITE_COPIES = 2
"""A rewritten table takes its size in the write-ahead log, and again in the file."""

ENTRY_COPIES = 3
"""An entry is written to the Raft log, to the write-ahead log and to the file."""

FULL = "Delete rows, or free some space; see `freecloud disk`."
TOO_LARGE = "Change fewer rows in one transaction, use TRUNCATE or DROP TABLE, or free some space."
HELD_BACK = "A checkpoint makes room a few seconds after the oldest open transaction ends. Retry then."


def refusal_without_room(store: SqlitePart[StoreTables], call: Propose, proposed_bytes: int) -> Answer | Failure | None:
    """Return the reply that refuses a proposal, or None if the disk has room for it.

    Args:
        proposed_bytes: The size of the earlier proposals that have no result yet.
    """
    free_bytes, size_bytes = store.disk_space()
    free_bytes -= ENTRY_COPIES * proposed_bytes
    copies = REWRITE_COPIES if len(call.entry) <= SMALL_ENTRY_BYTES else STAGED_COPIES
    if free_bytes >= copies * size_bytes + ROOM_BYTES:  # enough to rewrite every page
        return None
    entry = _decode(call.entry)
    entries = [_decode(each) for each in entry.entries] if isinstance(entry, Together) else [entry]
    try:
        hint = _obstacle(store, entries, free_bytes, size_bytes)
    except NoSpace:
        hint = FULL
    if not hint:
        return None
    if isinstance(entry, Together):  # the process then proposes each one alone
        return Answer(call.number, "\n".join([REFUSED] * len(entries)))
    what = "this node's disk is full" if hint != TOO_LARGE else "this node's disk is too full for this transaction"
    return failure_of(call.number, ExhaustedError(what, hint=hint, code="sql.53100"))


def cleanup_after(refused: Propose) -> bytes | None:
    """Return the entry that discards the parts that a refused proposal's transaction has staged, if it has any."""
    match _decode(refused.entry):
        case Commit(staged=transaction) if transaction:
            return SQL.encode(discarding(transaction))
        case Stage() | StageImages() | Fragment() as part if part.number > 0:
            return SQL.encode(discarding(part.transaction))
    return None


def _obstacle(store: SqlitePart[StoreTables], entries: list[object], free_bytes: int, size_bytes: int) -> str:
    """Return the hint for entries that do not fit, or "" if they do."""
    growth_bytes = store.growth_bytes()
    free_bytes -= growth_bytes
    if free_bytes < ROOM_BYTES and any(map(_writes_rows, entries)) and free_bytes + store.unused_bytes() < ROOM_BYTES:
        return FULL
    commits = [entry for entry in entries if isinstance(entry, Commit)]
    with store.reading() as tables:
        needed_bytes = sum(map(tables.commit_bytes, commits))
        parts = [entry for entry in entries if isinstance(entry, Stage | StageImages | Fragment)]
        staged_bytes = sum(tables.staged_bytes(part.transaction) for part in parts)
    if staged_bytes > max(free_bytes // STAGED_COPIES, WRITE_BYTES):
        return TOO_LARGE
    needed_bytes = min(needed_bytes, REWRITE_COPIES * size_bytes)
    if needed_bytes > max(free_bytes, WRITE_BYTES):
        return TOO_LARGE
    # Even a deletion must not take the room of a large checkpoint, which alone can shorten the write-ahead log.
    if commits and growth_bytes > WRITE_BYTES and 0 <= free_bytes < needed_bytes + WRITE_BYTES:
        return HELD_BACK
    return ""


def _decode(payload: bytes) -> object:
    return None if payload.startswith(SHARD_MAP_KINDS, 2) else SQL.decode(payload)


def _writes_rows(entry: object) -> bool:
    if isinstance(entry, Commit | Stage):
        return any(changes.inserted or changes.updated for changes in entry.tables)
    return isinstance(entry, Fragment | ReservingCommit)  # the latter always inserts
