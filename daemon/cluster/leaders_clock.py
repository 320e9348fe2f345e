"""Estimates the Raft leader's wall clock, by which every node checks the expiry of API tokens.

Expiry times are stored in the leader's time (`consensus.ledger.apply_credentials`), and two machines' clocks may differ
by hours. The leader is queried when a client presents a token, about once a minute at most. Between queries, and while
there is no leader, the local monotonic clock advances the last answer.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import trio

from consensus.ledger.ledger import Ledger
from daemon.base.clock import deadline_in
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from mesh.loop.clock import boottime
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer
from mesh.versioned import Codec

QUERY_S = 1.0
QUERY_EVERY_S = 60.0
RETRY_S = 5.0
"""Replaces `QUERY_EVERY_S` until a leader has answered once, because this node's own clock is used until then."""

CLOCK = Codec()


@CLOCK.message("clock.read")
@dataclass(frozen=True, slots=True)
class ReadClock:
    """A request for a node's wall-clock time."""


@CLOCK.message("clock.time")
@dataclass(frozen=True, slots=True)
class ClockTime:
    wall_ms: int


READ_CLOCK = Method(
    "clock.read", ReadClock, ClockTime, CLOCK, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, early=True
)


class LeadersClock:
    """The leader's wall clock, as far as this node knows it."""

    def __init__(self, ledger: Ledger, peers: Peers, server: RpcServer, wall_ms: Callable[[], int]) -> None:
        self._ledger = ledger
        self._peers = peers
        self._wall_ms = wall_ms
        self._ahead_ms: int | None = None  # the leader's wall clock minus the local monotonic clock
        self._last_query: tuple[NodeId, float] | None = None
        self._query_lock = trio.Lock()
        server.register(READ_CLOCK, self._serve)

    async def now_ms(self) -> int:
        """Return the leader's Unix time in milliseconds, or this machine's if no leader has answered yet."""
        if self._ledger.is_leader:
            return self._wall_ms()
        leader = self._ledger.leader
        if self._query_lock.locked() or (leader is not None and self._is_due(leader)):
            async with self._query_lock:  # concurrent callers share one query
                leader = self._ledger.leader
                if leader is not None and self._is_due(leader):
                    await self._query(leader)
        return self._wall_ms() if self._ahead_ms is None else int(boottime() * 1000) + self._ahead_ms

    def _is_due(self, leader: NodeId) -> bool:
        if self._last_query is None:
            return True
        queried, at = self._last_query
        every_s = RETRY_S if self._ahead_ms is None else QUERY_EVERY_S
        return queried != leader or trio.current_time() - at >= every_s

    async def _query(self, leader: NodeId) -> None:
        self._last_query = leader, trio.current_time()
        with suppress(FreecloudError):  # the previous answer, if any, stays in use
            answer = await self._peers.call(leader, READ_CLOCK, ReadClock(), deadline=deadline_in(QUERY_S))
            self._ahead_ms = answer.wall_ms - int(boottime() * 1000)

    async def _serve(self, caller: Caller, request: ReadClock) -> ClockTime:
        return ClockTime(self._wall_ms())
