"""Measures how long each node takes to store a copy, to choose the first targets of a write and its hedging delay."""

from __future__ import annotations

from math import inf

from mesh.names import NodeId

SOONER_S = 0.05
"""At least, for as many nodes as make a chunk safe to have taken it, before the rest is given it as well. They need
half as long when it goes to them alone: a home's way out is narrow, and so is the disk of each."""

SOONER_S_MAX = 1.0

WEIGHT = 0.2
"""Of the last chunk in the time that is usual."""

KNOWN_S = 30.0
"""Then a node whose copies nobody has waited for is asked for a durable one again: it may have become quicker. And one
that would take no other kind, as an older program does, is not sent each of them twice for so long."""


class WriteLatency:
    """Estimates of each peer's chunk write latency, on trio's clock."""

    def __init__(self) -> None:
        self._took_s: dict[NodeId, float] = {}  # each of the others, for its last durable copy
        self._known_at: dict[NodeId, float] = {}  # when that was
        self._refused_at: dict[NodeId, float] = {}
        self._usual_s = 0.0  # until a chunk is safe

    def expected_s(self, node_id: NodeId) -> float:
        """For a durable copy; `inf` as long as it has not answered."""
        return self._took_s.get(node_id, 0.0)

    def begin(self, node_id: NodeId) -> None:
        self._took_s[node_id] = inf

    def end(self, node_id: NodeId, begun: float, now: float) -> None:
        """It has made a copy durable."""
        self._took_s[node_id], self._known_at[node_id] = now - begun, now

    def may_leave(self, node_id: NodeId, now: float) -> bool:
        """Whether to give it a copy that need not be durable at once."""
        is_known = now < self._known_at.get(node_id, -inf) + KNOWN_S
        return is_known and now >= self._refused_at.get(node_id, -inf) + KNOWN_S

    def refused(self, node_id: NodeId, now: float) -> None:
        """It did not take such a one."""
        self._refused_at[node_id] = now

    def note_safe(self, took_s: float) -> None:
        self._usual_s += WEIGHT * (took_s - self._usual_s)

    def patience_s(self) -> float:
        """With the first copies of a chunk, before one more is asked to count."""
        return max(SOONER_S, min(2 * self._usual_s, SOONER_S_MAX))
