"""Limits the combined bandwidth of repair and rebalancing on a node, to leave some for clients."""

from __future__ import annotations

from math import inf

import trio

BURST_S = 1.0
"""Unused bandwidth accrues for this long, so that a few small chunks need not wait."""


class Throttle:
    """A token bucket that may go negative, because a chunk's size is known only after the transfer.

    Args:
        bytes_per_second: The rate that all callers share.
    """

    def __init__(self, bytes_per_second: float = inf) -> None:
        self._bytes_per_second = bytes_per_second
        self._paid_until = -inf

    async def pay(self, size_bytes: int) -> None:
        """Charge a transfer of this size, and wait until the rate allows it."""
        now = trio.current_time()
        self._paid_until = max(self._paid_until, now - BURST_S) + size_bytes / self._bytes_per_second
        if self._paid_until > now:
            await trio.sleep_until(self._paid_until)
