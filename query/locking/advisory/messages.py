"""Requests to the advisory lock manager, and its replies. They share the tunnel of the other locks."""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.locking.messages import LOCKS

GRANTED, BUSY, DEADLOCK, FULL, FAILED = "granted", "busy", "deadlock", "full", "failed"
"""Outcomes. FAILED: the manager could not write to the Raft log."""

BATCH = 1000
"""Locks per message."""


@dataclass(frozen=True, slots=True)
class Lock:
    """An advisory lock in one mode."""

    database: int
    key: int  # a bigint, or two integers as its halves
    is_pair: bool
    is_shared: bool

    @property
    def target(self) -> tuple[int, int, bool]:
        """The part that is equal in locks that can conflict."""
        return self.database, self.key, self.is_pair


@LOCKS.message("locks.advisory.acquire")
@dataclass(frozen=True, slots=True)
class Acquire:
    """Requests a lock that the session does not hold."""

    number: int
    session: int
    holder: int  # its transaction, as in `Ask`
    lock: Lock
    waits: bool


@LOCKS.message("locks.advisory.release")
@dataclass(frozen=True, slots=True)
class Release:
    """Releases locks, and ends a wait for one of them. It has no reply."""

    session: int
    locks: tuple[Lock, ...]


@LOCKS.message("locks.advisory.in-session")
@dataclass(frozen=True, slots=True)
class InSession:
    """Links a transaction to its session in the wait graph."""

    session: int
    holder: int


@LOCKS.message("locks.advisory.lease-lost")
@dataclass(frozen=True, slots=True)
class LeaseLost:
    """Reports that a node found its lease revoked, and has released all locks that it held under it."""

    lease: int


@LOCKS.message("locks.next-id")
@dataclass(frozen=True, slots=True)
class NextId:
    """Requests a transaction id."""

    number: int


@LOCKS.message("locks.list")
@dataclass(frozen=True, slots=True)
class ListLocks:
    """Requests the rows of `pg_locks`."""

    number: int


@dataclass(frozen=True, slots=True)
class Listed:
    """A lock that is held or awaited: an advisory lock, a table, or else another transaction's row."""

    pid: int  # 0: look it up by `holder`
    holder: int  # a transaction of the requesting node
    is_granted: bool
    advisory: Lock | None = None
    table: int = 0
    mode: str = ""  # of the table lock


@LOCKS.message("locks.advisory.reply")
@dataclass(frozen=True, slots=True)
class Reply:
    """Answers the request of this number."""

    number: int
    outcome: str = GRANTED
    value: int = 0  # the lease of a lock, or a transaction id
    rows: tuple[Listed, ...] = ()
    is_last: bool = True


ToManager = Acquire | Release | InSession | LeaseLost | NextId | ListLocks
