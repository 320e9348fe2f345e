"""Quorum-first replication: send entries immediately to just enough followers for a quorum, and batch for the rest.

A small Append costs the leader and the follower almost as much as a batch, and a commit waits only for the fastest
replies. Deferring the other followers therefore frees time for the commit path. A commit still needs a full quorum.

The preferred followers are chosen by a race after each heartbeat: all followers get the next entries immediately, and
the first to persist them win. If a preferred follower dies, each write is delayed briefly until the next race.

Source: the "thrifty" replicas of EPaxos (Moraru, Andersen, Kaminsky, SOSP 2013, §6), with followers that catch up.
"""

from __future__ import annotations

from math import inf

from consensus.raft.core import Core
from consensus.raft.progress import Progress

LACKING_MAX = 256
"""Sends are no longer deferred once a follower lacks this many entries, or `LACKING_BYTES_MAX` are uncommitted."""

LACKING_BYTES_MAX = 64 * 1024

STEADY = 8
"""Consecutive commits that count as a steady stream. Fewer are probably one operation that a client is waiting for."""


class CommitCadence:
    """Predicts the next write in a steady stream, so that the leader can piggyback the commit index on its Append.

    Args:
        pause_s_max: The longest gap between two commits of one stream.
    """

    def __init__(self, pause_s_max: float) -> None:
        self._pause_s_max = pause_s_max
        self._last = -inf
        self._in_a_row = 0

    def note_commit(self, now: float) -> float:
        """Record a commit. Return how long to wait for the next one, or 0 if commits are not arriving steadily."""
        pause_s, self._last = now - self._last, now
        self._in_a_row = self._in_a_row + 1 if pause_s <= self._pause_s_max else 0
        return min(2 * pause_s, self._pause_s_max) if self._in_a_row >= STEADY else 0.0

    def reset(self) -> None:
        self._in_a_row = 0


class QuorumFirst:
    """Chooses the followers that get new entries immediately to form a quorum. The rest get delayed batches."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._needed = 0  # followers needed for a majority with the leader; 0: defer none
        self._race_from = 0  # the race is won by acknowledging this index or a later one
        self._arrived: list[Progress] = []
        self.preferred: tuple[Progress, ...] = ()
        """The followers that get entries immediately. While this is empty, all of them do."""

    def start_race(self) -> None:
        """Start choosing the fastest followers again: all get the next entries, and the first to ack are preferred.

        The others then get entries in delayed batches, except in a joint configuration.
        """
        members = self._core.members.current
        is_plain = not members.is_joint and members.is_voter(self._core.me)
        self._needed = len(members.voters) // 2 if is_plain else 0
        self._race_from = self._core.log.last_index + 1
        self._arrived = []
        self.preferred = ()

    def acknowledged(self, peer: Progress) -> None:
        """Record a follower's ack. The first voters to complete a quorum will get later entries without delay."""
        has_arrived = peer.counted >= self._race_from and peer not in self._arrived
        if has_arrived and self._core.members.current.is_voter(peer.node_id):
            self._arrived.append(peer)
            if len(self._arrived) == self._needed:
                self.preferred = tuple(self._arrived)

    def prefer(self, peer: Progress) -> None:
        """Send this follower new entries immediately, because a client is waiting there.

        Only enough followers for a quorum get entries immediately, so another one is moved to delayed batches.
        """
        counts = peer.counted == peer.match
        if (
            counts
            and self.preferred
            and peer not in self.preferred
            and self._core.members.current.is_voter(peer.node_id)
        ):
            self.preferred = (peer, *self.preferred[:-1])

    def can_wait(self, peer: Progress, uncommitted_bytes: int) -> bool:
        """Return whether a follower's missing entries can wait for a later batch, as faster followers form a quorum."""
        if not self.preferred or peer in self.preferred or peer.awaited >= peer.next_index:
            return False
        if peer.node_id in self._core.members.current.learners:
            return False  # a learner must stay caught up to be promoted
        lacking = self._core.log.last_index + 1 - peer.next_index
        return lacking < LACKING_MAX and uncommitted_bytes < LACKING_BYTES_MAX
