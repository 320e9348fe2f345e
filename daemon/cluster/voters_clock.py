"""What time it is by the clocks of most voters: one that is wrong, the leader's too, moves it by nothing."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import trio

from consensus.ledger.ledger import Ledger
from daemon.cluster.leaders_clock import ASK_S, READ_CLOCK, ReadClock
from mesh.errors import FreecloudError
from mesh.names import NodeId
from mesh.peers.peers import Peers


class VotersClock:
    """Of the ledger's voters, as this node hears them."""

    def __init__(self, me: NodeId, ledger: Ledger, peers: Peers, wall_ms: Callable[[], int]) -> None:
        self._me = me
        self._ledger = ledger
        self._peers = peers
        self._wall_ms = wall_ms

    async def now_ms(self) -> int | None:
        """The latest time that a majority of them has reached; None if too few answer."""
        voters = self._ledger.quorum().voters
        times: list[int] = []

        async def ask(voter: NodeId) -> None:
            with suppress(FreecloudError):  # the others will do, or there is no answer
                deadline = trio.current_time() + ASK_S
                times.append((await self._peers.call(voter, READ_CLOCK, ReadClock(), deadline=deadline)).wall_ms)

        async with trio.open_nursery() as nursery:
            for voter in voters:
                if voter == self._me:
                    times.append(self._wall_ms())
                else:
                    nursery.start_soon(ask, voter)
        return reached_by_most(times, len(voters))


def reached_by_most(times_ms: list[int], clocks: int) -> int | None:
    """The latest time that more than half of so many clocks have reached, of which these have answered."""
    needed = clocks // 2 + 1
    return sorted(times_ms, reverse=True)[needed - 1] if len(times_ms) >= needed else None
