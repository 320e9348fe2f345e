"""When a replica may do without its timers, and how it takes them up again.

Nothing that is agreed rests on a timer, and a lease has run out long before its leader sleeps. So whoever drives a
replica may stop to `tick` it, as long as he sees to it by other means that a dead leader is noticed.

Source: quiescence in CockroachDB (`replica_raft_quiesce.go`); hibernating regions in TiKV (RFC 31).
"""

from __future__ import annotations

from consensus.raft.core import Core
from consensus.raft.roles import Roles
from mesh.names import NodeId


class Sleep:
    """Of one replica; it has no state of its own."""

    def __init__(self, core: Core, roles: Roles) -> None:
        self._core = core
        self._roles = roles

    def may_begin(self) -> bool:
        """Whether this replica leads, a quorum has just answered it, and nobody who answers lacks anything."""
        leadership = self._roles.leadership
        if leadership is None or not leadership.ready or leadership.transfer.target is not None:
            return False
        return self._is_done() and not self._core.members.current.is_joint and leadership.replication.may_sleep()

    def is_level_with(self, leader: NodeId, term: int, commit: int) -> bool:
        """Whether this replica follows that leader, and has applied just what it has."""
        core = self._core
        return core.leader == leader and core.term == term and core.log.commit == commit and self._is_done()

    def _is_done(self) -> bool:
        log, roles = self._core.log, self._roles
        is_busy = len(roles.reads) or roles.receiver.installing is not None or roles.writes.since is not None
        return not is_busy and log.last_index == log.commit == log.stable == log.applied

    def end(self, now: float, *, patience_s: float | None) -> None:
        """Have timers again.

        Args:
            now: The time.
            patience_s: So much longer than otherwise a follower waits for its leader, whose node lives and may sleep
                on. None: that node has fallen silent, which is as good as its link's end.
        """
        self._core.now = now
        election = self._roles.election
        if self._roles.leadership is not None:
            self._roles.leadership.replication.woken_at = now
        elif patience_s is None:
            election.reset_timer()
            election.leader_link_closed()
        else:
            election.hear_leader()
            election.deadline += patience_s
