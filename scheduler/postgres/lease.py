"""Decides for how long a primary may answer without asking whether it was replaced, and when its successor may begin.

A lease counts from the time at which the node asked, and an answer proves that no promotion had been committed by then.
A successor counts its wait from the time at which it saw its promotion, which is later. The two clocks need not agree.
"""

from __future__ import annotations

from math import inf

from consensus.ledger.features.postgres_records import Origin, Server
from consensus.raft.messages import Configuration
from scheduler.replication.model import can_be_replaced

LEASE_S = 0.8
"""The same in every timing profile, because the successor relies on it."""

CLOCK_MARGIN = 1.25
"""The successor's clock may run this much faster than the old primary's."""


class PrimaryLease:
    """The lease of one PostgreSQL process, which may begin as a replica."""

    def __init__(self, member_id: str, seconds: float = LEASE_S) -> None:
        self._id, self._seconds = member_id, seconds
        self._predecessor = ""
        self.until = -inf
        """No other member admits clients before this time."""
        self.serves_from = inf
        """The leases of all earlier primaries have ended by this time. The epoch may not be confirmed before it."""

    def enter_epoch(self, server: Server, now: float) -> None:
        self.until = min(self.until, now + self._seconds)  # the primary may have got its first replica
        if server.primary.id != self._id:
            self._predecessor = server.primary.id
        elif self.serves_from == inf:
            has_stopped = any(each.id == self._predecessor for each in server.replicas)  # it has handed over
            has_waited = server.in_sync  # in an earlier process
            is_first = server.origin is Origin.EMPTY
            self.serves_from = now if has_stopped or has_waited or is_first else now + self._seconds * CLOCK_MARGIN

    def renew_alone(self, server: Server, raft: Configuration, now: float) -> bool:
        """Renew the lease of a primary that nobody can replace. Return False if the node must ask."""
        if server.primary.id != self._id or can_be_replaced(server, raft):
            return False
        # A first replica counts only after `enter_epoch`, whereas the voters change without notice.
        self.until = now + self._seconds if server.replicas else inf
        return True

    def renew_by_quorum(self, server: Server, asked_at: float) -> bool:
        """Take the result of a linearizable read of the cluster state. Return False if the primary was replaced."""
        if server.primary.id != self._id:
            return False
        self.renew_by_replica(asked_at)
        return True

    def renew_by_replica(self, asked_at: float) -> None:
        """Take a passed barrier. A successor has every acknowledged commit, so it was promoted after this one began."""
        self.until = max(self.until, asked_at + self._seconds)
