"""Measures how long each node takes to store a copy, to choose the first targets of a write and its hedging delay."""

from __future__ import annotations

from math import inf

from mesh.names import NodeId

HEDGE_S_MIN = 0.05
"""The least time that the quorum gets to store a chunk before the other replicas are sent it too. Alone, the quorum
needs half as long, because a home's uplink and each disk are slow.
"""

HEDGE_S_MAX = 1.0

WEIGHT = 0.2
"""The weight of the last chunk in the moving average."""

KNOWN_S = 30.0
"""How long a latency stays valid. After that a node is asked for a durable copy again, as it may have become faster. A
node that has failed to take an unsynced copy is not offered one for as long.
"""


class WriteLatency:
    """Estimates of each peer's chunk write latency, on trio's clock."""

    def __init__(self) -> None:
        self._took_s: dict[NodeId, float] = {}  # each of the others, for its last durable copy
        self._known_at: dict[NodeId, float] = {}  # when that was
        self._refused_at: dict[NodeId, float] = {}
        self._usual_s = 0.0  # until a chunk is safe

    def expected_s(self, node_id: NodeId) -> float:
        """Return a node's latency for a durable copy; `inf` while it has not answered."""
        return self._took_s.get(node_id, 0.0)

    def begin(self, node_id: NodeId) -> None:
        self._took_s[node_id] = inf

    def end(self, node_id: NodeId, began: float, now: float) -> None:
        """Record that a node has made a copy durable."""
        self._took_s[node_id], self._known_at[node_id] = now - began, now

    def may_defer_sync(self, node_id: NodeId, now: float) -> bool:
        """Return whether to send a node a copy that it need not sync immediately."""
        is_known = now < self._known_at.get(node_id, -inf) + KNOWN_S
        return is_known and now >= self._refused_at.get(node_id, -inf) + KNOWN_S

    def refused(self, node_id: NodeId, now: float) -> None:
        """Record that a node refused an unsynced copy."""
        self._refused_at[node_id] = now

    def note_safe(self, took_s: float) -> None:
        self._usual_s += WEIGHT * (took_s - self._usual_s)

    def hedge_delay_s(self) -> float:
        """Return how long to wait for a chunk's first copies before asking another node for a durable one."""
        return max(HEDGE_S_MIN, min(2 * self._usual_s, HEDGE_S_MAX))
