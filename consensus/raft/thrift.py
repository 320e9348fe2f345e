"""Thrift: entries go at once to as many followers as a majority needs, and to the others a little later, many together.

A small write costs a follower, and the leader for its sake, nearly as much as a batch does, and the leader waits for
the quickest answers alone. So the others save that work to those who are waited for. What is acknowledged lies on as
many disks as before.

Who they are is found out by a race, again with each heartbeat: all are sent the next entries at once, and those who
have them on their disks first are the first from then on. One that dies costs its successor's writes a moment each,
until the next race.

Source: the "thrifty" replicas of EPaxos (Moraru, Andersen, Kaminsky, SOSP 2013, §6), with followers that catch up.
"""

from __future__ import annotations

from math import inf

from consensus.raft.core import Core
from consensus.raft.progress import Progress

LACKING_MAX = 256
"""Entries; and what is long on its way should begin with it:"""

LACKING_BYTES_MAX = 64 * 1024

STEADY = 8
"""So many commits in a row are a stream that will go on. Fewer are the steps of one change, which somebody watches."""


class Rhythm:
    """When the next commit is to be expected.

    Args:
        pause_s_max: Between two commits of one stream.
    """

    def __init__(self, pause_s_max: float) -> None:
        self._pause_s_max = pause_s_max
        self._last = -inf
        self._in_a_row = 0

    def note_commit(self, now: float) -> float:
        """Returns how long it is worth to wait for the next one; 0 if they do not come steadily."""
        pause_s, self._last = now - self._last, now
        self._in_a_row = self._in_a_row + 1 if pause_s <= self._pause_s_max else 0
        return min(2 * pause_s, self._pause_s_max) if self._in_a_row >= STEADY else 0.0

    def forget(self) -> None:
        self._in_a_row = 0


class Thrift:
    """Which followers can wait for their entries."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._needed = 0  # so many followers and the leader are a majority; 0: nobody waits
        self._race_from = 0  # the entry that decides it, or a later one
        self._arrived: list[Progress] = []
        self.first: tuple[Progress, ...] = ()
        """Those who do not wait; () during a race: all."""

    def start_race(self) -> None:
        """All are sent what comes next at once. In a joint configuration that is never decided."""
        members = self._core.members.current
        is_plain = not members.is_joint and members.is_voter(self._core.me)
        self._needed = len(members.voters) // 2 if is_plain else 0
        self._race_from = self._core.log.last_index + 1
        self._arrived = []
        self.first = ()

    def acknowledged(self, peer: Progress) -> None:
        """During a race: it has something new on its disk."""
        is_there = peer.counted >= self._race_from and peer not in self._arrived
        if is_there and self._core.members.current.is_voter(peer.node_id):
            self._arrived.append(peer)
            if len(self._arrived) == self._needed:
                self.first = tuple(self._arrived)

    def prefer(self, peer: Progress) -> None:
        """It will not wait anyway: another one can."""
        counts = peer.counted == peer.match
        if counts and self.first and peer not in self.first and self._core.members.current.is_voter(peer.node_id):
            self.first = (peer, *self.first[:-1])

    def can_wait(self, peer: Progress, uncommitted_bytes: int) -> bool:
        """Whether this follower is sent later what it lacks now."""
        if not self.first or peer in self.first or peer.awaited >= peer.next_index:
            return False
        if peer.node_id in self._core.members.current.learners:
            return False  # it is to be found caught up
        lacking = self._core.log.last_index + 1 - peer.next_index
        return lacking < LACKING_MAX and uncommitted_bytes < LACKING_BYTES_MAX
