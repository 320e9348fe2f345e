"""Lifeguard's local health score: how much a node trusts its own failure detector.

A node that misses acks from all members is more likely to be slow than to be the only survivor. Each sign of local
slowness lengthens its timeouts, and each ack shortens them.

Source: Lifeguard (DSN'18) §III.A (local health multiplier).
"""

from __future__ import annotations


class Awareness:
    """The local health score, from 0 (healthy) to `limit`. Probe timeouts are multiplied by score + 1.

    Args:
        start: The initial score. A starting node assumes that it is slow until acks show otherwise.
        limit: The worst score.
    """

    def __init__(self, start: int, limit: int) -> None:
        self._score = min(start, limit)
        self._limit = limit

    @property
    def score(self) -> int:
        return self._score

    @property
    def multiplier(self) -> int:
        return self._score + 1

    def apply_delta(self, delta: int) -> None:
        """Adjust the score: -1 for an acked probe; positive if this node was suspected, paused, or missed nacks."""
        self._score = max(0, min(self._limit, self._score + delta))
