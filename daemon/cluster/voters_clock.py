"""The wall-clock time according to a majority of voters, so that one fast clock, even the leader's, has no effect."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import trio

from consensus.ledger.ledger import Ledger
from daemon.cluster.leaders_clock import QUERY_S, READ_CLOCK, ReadClock
from mesh.errors import FreecloudError
from mesh.names import NodeId
from mesh.peers.peers import Peers


class VotersClock:
    """A wall clock that one fast machine cannot advance: the latest time that a majority of Raft voters has reached."""

    def __init__(self, me: NodeId, ledger: Ledger, peers: Peers, wall_ms: Callable[[], int]) -> None:
        self._me = me
        self._ledger = ledger
        self._peers = peers
        self._wall_ms = wall_ms

    async def now_ms(self) -> int | None:
        """Return the latest Unix time in ms that a majority of the voters has reached, or None if too few answer."""
        voters = self._ledger.quorum().voters
        times: list[int] = []

        async def ask(voter: NodeId) -> None:
            with suppress(FreecloudError):  # a majority of answers is enough
                deadline = trio.current_time() + QUERY_S
                times.append((await self._peers.call(voter, READ_CLOCK, ReadClock(), deadline=deadline)).wall_ms)

        async with trio.open_nursery() as nursery:
            for voter in voters:
                if voter == self._me:
                    times.append(self._wall_ms())
                else:
                    nursery.start_soon(ask, voter)
        return majority_time(times, len(voters))


def majority_time(times_ms: list[int], clocks: int) -> int | None:
    """Return the latest time that a majority of `clocks` clocks has reached, or None if there are too few readings."""
    needed = clocks // 2 + 1
    return sorted(times_ms, reverse=True)[needed - 1] if len(times_ms) >= needed else None
