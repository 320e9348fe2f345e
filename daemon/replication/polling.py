"""Paces the leader's polls of the members' nodes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from math import inf

import trio

from consensus.ledger.features.replica_sets import ReplicaSet
from mesh.names import NodeId

POLL_EVERY_S, BUSY_POLL_EVERY_S = 1.0, 0.25
HELD_POLL_EVERY_S = 0.04
"""While the primary is being replaced, every round trip is part of the clients' pause."""

HURRY_S = 5.0
"""The time after which a replacement that is stuck is polled more slowly."""

OTHERS_MAX = 16
"""The nodes without a member that are polled while one may be needed."""


class Pace:
    """The interval between the polls for one replica set."""

    def __init__(self, now: float) -> None:
        self._free_at = now  # when the primary was last seen not to be held

    def every_s(self, group: ReplicaSet, now: float, silent: Collection[NodeId]) -> float:
        if not group.is_held:
            self._free_at = now
        elif now - self._free_at < HURRY_S:
            return HELD_POLL_EVERY_S
        is_copying = group.joiner is not None and group.joiner.node not in silent
        return BUSY_POLL_EVERY_S if group.is_held or is_copying or not group.in_sync else POLL_EVERY_S


class Polls[Report]:
    """Asks nodes for their reports, with at most one open request for each.

    Args:
        ask: Returns a node's report, or None if it does not answer.
        observe: Is given each report, with its node and its time.
    """

    def __init__(
        self, ask: Callable[[NodeId], Awaitable[Report | None]], observe: Callable[[NodeId, Report, float], None]
    ) -> None:
        self._ask, self._observe = ask, observe
        self._asking: set[NodeId] = set()
        self._asked_at: dict[NodeId, float] = {}
        self.latest: dict[NodeId, Report] = {}
        self.silent: set[NodeId] = set()
        """The nodes that have not answered their last poll."""

    def start_if_due(self, nursery: trio.Nursery, node: NodeId, every_s: float) -> None:
        now = trio.current_time()
        if node not in self._asking and now - self._asked_at.get(node, -inf) >= 0.9 * every_s:
            self._asking.add(node)
            self._asked_at[node] = now
            nursery.start_soon(self._poll, node)

    async def _poll(self, node: NodeId) -> None:
        report = await self._ask(node)
        self._asking.discard(node)
        if report is None:
            self.silent.add(node)
            return
        self.silent.discard(node)
        self.latest[node] = report
        self._observe(node, report, trio.current_time())
