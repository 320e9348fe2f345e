"""A token-bucket rate limit on small frames from untrusted nodes.

Each frame has a fixed CPU cost, but flow control counts only bytes. Without this limit, every read full of empty frames
would block the event loop for a third of a heartbeat interval. An honest untrusted node only sends responses, and has
at most a few hundred outstanding.
"""

from __future__ import annotations

from mesh.errors import ProtocolError

SMALL_BYTES = 1024
AT_ONCE_MAX = 2000
A_SECOND_MAX = 10_000


class FrameRate:
    """The token bucket that limits the rate of small frames on one link."""

    def __init__(self, now: float) -> None:
        self._left = float(AT_ONCE_MAX)
        self._at = now

    def take(self, now: float, size_bytes: int) -> None:
        """Count a received frame, and raise ProtocolError if it exceeds the rate limit."""
        if size_bytes >= SMALL_BYTES:
            return
        self._left = min(AT_ONCE_MAX, self._left + (now - self._at) * A_SECOND_MAX) - 1
        self._at = now
        if self._left < 0:
            why = f"the limit is {A_SECOND_MAX} per second, with bursts of {AT_ONCE_MAX}"
            raise ProtocolError("the peer sent too many small frames", why=why, code="limit.frame-rate")
