"""Requests to the leader's advisory lock manager, and its replies. They share the connection used for row locks."""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.locking.messages import LOCKS

GRANTED, BUSY, DEADLOCK, FULL, FAILED = "granted", "busy", "deadlock", "full", "failed"
"""Outcomes. FAILED: the manager could not write to the Raft log."""

BATCH = 1000
"""Locks per message."""


@dataclass(frozen=True, slots=True)
class Lock:
    """Identifies an advisory lock by its database, its key and its mode, shared or exclusive."""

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
    """Asks the leader for an advisory lock that the requesting session does not hold yet."""

    number: int
    session: int
    holder: int  # its transaction, as in `Ask`
    lock: Lock
    waits: bool


@LOCKS.message("locks.advisory.release")
@dataclass(frozen=True, slots=True)
class Release:
    """Asks the leader to release a session's advisory locks, or cancel its wait for one of them. It has no reply."""

    session: int
    locks: tuple[Lock, ...]


@LOCKS.message("locks.advisory.in-session")
@dataclass(frozen=True, slots=True)
class InSession:
    """Reports to the leader which session runs a transaction, so that deadlock detection covers its advisory locks."""

    session: int
    holder: int


@LOCKS.message("locks.advisory.lease-lost")
@dataclass(frozen=True, slots=True)
class LeaseLost:
    """A node's report to the leader that its lease on advisory locks was revoked, and that it has released them all."""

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
    """One row of `pg_locks`: a held or awaited advisory or table lock, or a wait for another transaction's row."""

    pid: int  # 0: look it up by `holder`
    holder: int  # a transaction of the requesting node
    is_granted: bool
    advisory: Lock | None = None
    table: int = 0
    mode: str = ""  # of the table lock


@LOCKS.message("locks.advisory.reply")
@dataclass(frozen=True, slots=True)
class Reply:
    """The leader's reply to a request for an advisory lock, a transaction id or the rows of `pg_locks`."""

    number: int
    outcome: str = GRANTED
    value: int = 0  # the lease of a lock, or a transaction id
    rows: tuple[Listed, ...] = ()
    is_last: bool = True


ToManager = Acquire | Release | InSession | LeaseLost | NextId | ListLocks
