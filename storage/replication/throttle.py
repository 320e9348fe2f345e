"""Limits the combined bandwidth of repair and rebalancing on a node, to leave some for clients."""

from __future__ import annotations

from math import inf

import trio

SAVED_S = 1.0
"""What was not used is saved up for so long: a few small pieces wait for nothing."""


class Throttle:
    """A token bucket that may go negative, because a chunk's size is known only after the transfer.

    Args:
        bytes_a_second: The rate that all callers share.
    """

    def __init__(self, bytes_a_second: float = inf) -> None:
        self._bytes_a_second = bytes_a_second
        self._paid_until = -inf

    async def pay(self, size_bytes: int) -> None:
        """Wait until so many more bytes have had their time."""
        now = trio.current_time()
        self._paid_until = max(self._paid_until, now - SAVED_S) + size_bytes / self._bytes_a_second
        if self._paid_until > now:
            await trio.sleep_until(self._paid_until)
