"""Quiescence: when an idle replica may stop its timers, and how it restarts them.

Raft's safety does not depend on timers, and a read lease expires long before its leader quiesces. The driver may
therefore stop calling `tick`, provided that it detects a dead leader by other means.

Source: quiescence in CockroachDB (`replica_raft_quiesce.go`); hibernating regions in TiKV (RFC 31).
"""

from __future__ import annotations

from consensus.raft.core import Core
from consensus.raft.roles import Roles
from mesh.names import NodeId


class Sleep:
    """Decides whether a replica may quiesce (stop its timers), and wakes it. It has no state of its own."""

    def __init__(self, core: Core, roles: Roles) -> None:
        self._core = core
        self._roles = roles

    def may_begin(self) -> bool:
        """Return whether this replica is an idle leader with a live quorum, and all live followers are up to date."""
        leadership = self._roles.leadership
        if leadership is None or not leadership.ready or leadership.transfer.target is not None:
            return False
        return self._is_done() and not self._core.members.current.is_joint and leadership.replication.may_sleep()

    def is_caught_up_with(self, leader: NodeId, term: int, commit: int) -> bool:
        """Return whether this follower may quiesce: it is idle and caught up with `leader` at `term` and `commit`."""
        core = self._core
        return core.leader == leader and core.term == term and core.log.commit == commit and self._is_done()

    def _is_done(self) -> bool:
        log, roles = self._core.log, self._roles
        is_busy = len(roles.reads) or roles.receiver.installing is not None or roles.writes.since is not None
        return not is_busy and log.last_index == log.commit == log.stable == log.applied

    def end(self, now: float, *, grace_s: float | None) -> None:
        """Leave quiescence and restart the timers.

        Args:
            now: The current monotonic time.
            grace_s: Extra time that a follower waits for a leader that is alive but may still be quiescent. None if
                the leader's node has gone silent, which triggers an early election as a closed connection does.
        """
        self._core.now = now
        election = self._roles.election
        if self._roles.leadership is not None:
            self._roles.leadership.replication.woken_at = now
        elif grace_s is None:
            election.reset_timer()
            election.leader_link_closed()
        else:
            election.hear_leader()
            election.deadline += grace_s
