"""What repair and moves may take of a node's network together: those who use the mesh meanwhile need some, too."""

from __future__ import annotations

from math import inf

import trio

SAVED_S = 1.0
"""What was not used is saved up for so long: a few small pieces wait for nothing."""


class Throttle:
    """A token bucket that is paid into debt: how large a chunk is, is known when it has come.

    Args:
        bytes_a_second: For all who share it.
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
