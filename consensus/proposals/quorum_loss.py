"""Decides when a node stops waiting for the leader of a Raft group, and refuses reads and writes at once."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

import trio

from consensus.proposals.outcomes import Quorum
from consensus.replica.group import Group
from consensus.replica.group_effects import Mode

LEADERLESS_S = 7.0
"""Covers an election, and a short break of the links."""

REFUSAL_PAUSE_S = 0.05
"""Delays a refusal, so that a task that retries without a pause of its own does not occupy the event loop."""

REASON = "this node has had no leader for several seconds"


class QuorumLoss:
    """Tracks for how long a group has had no leader.

    Args:
        quorum: Returns the group's voters, and which of them answer.
        is_mesh_lost: Returns whether the cluster state has lost its quorum. An index group then need not wait itself.
    """

    def __init__(
        self, group: Group, quorum: Callable[[], Quorum], is_mesh_lost: Callable[[], bool] = lambda: False
    ) -> None:
        self._group, self._quorum, self._is_mesh_lost = group, quorum, is_mesh_lost
        self._leaderless_since = inf

    def is_lost(self) -> bool:
        """Check whether too few voters answer, and no leader has been known for `LEADERLESS_S`."""
        if self.note_leader() < LEADERLESS_S and not self._is_mesh_lost():
            return False
        quorum = self._quorum()
        if self._group.configuration.main in quorum.reached and self._group.mode is Mode.REPLICA:
            return False  # the main node of two is about to continue alone
        return bool(quorum.voters) and len(quorum.reached) < quorum.needed and not quorum.leader_known_indirectly

    def note_leader(self) -> float:
        """Return the seconds for which the group has had no leader, counted from the first call that found none.

        A node that was suspended therefore gets the whole time to reconnect, and a group that slept to elect a leader.
        """
        if self._group.leader is not None:
            self.restart()
            return 0.0
        now = trio.current_time()
        self._leaderless_since = min(self._leaderless_since, now)
        return now - self._leaderless_since

    def restart(self) -> None:
        """Wait the whole time again, because the group has a leader or is about to get one."""
        self._leaderless_since = inf
