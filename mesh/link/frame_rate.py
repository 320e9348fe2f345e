"""A token-bucket rate limit on small frames from untrusted nodes.

Each frame has a fixed CPU cost, but flow control counts only bytes. Without this limit, every read full of empty frames
would block the event loop for a third of a heartbeat interval. An honest untrusted node has at most a few hundred
responses outstanding, and paces its tunnels.
"""

from __future__ import annotations

from math import inf

from mesh.errors import ProtocolError

SMALL_BYTES = 1024
BURST_MAX = 2000
PER_SECOND_MAX = 10_000


class FrameRate:
    """The token bucket that limits the rate of small frames on one link."""

    def __init__(self, now: float) -> None:
        self._tokens = float(BURST_MAX)
        self._refilled_at = now

    def consume(self, now: float, size_bytes: int) -> None:
        """Count a received frame, and raise ProtocolError if it exceeds the rate limit."""
        if size_bytes >= SMALL_BYTES:
            return
        self._tokens = min(BURST_MAX, self._tokens + (now - self._refilled_at) * PER_SECOND_MAX) - 1
        self._refilled_at = now
        if self._tokens < 0:
            why = f"the limit is {PER_SECOND_MAX} per second, with bursts of {BURST_MAX}"
            raise ProtocolError("the peer sent too many small frames", why=why, code="limit.frame-rate")


class FramePace:
    """Keeps the tunnels of an untrusted node well below the limit, however small the writes of its apps are.

    While a tunnel waits, further writes gather in its socket and then share a frame.
    """

    EVERY_S = 2 / PER_SECOND_MAX
    BURST_S = BURST_MAX / 4 * EVERY_S

    def __init__(self) -> None:
        self._used_until = -inf

    def must_wait(self, now: float) -> bool:
        return self._used_until >= now

    def reserve(self, now: float, size_bytes: int) -> float:
        """Count a frame, and return the seconds to wait before sending it."""
        if size_bytes >= SMALL_BYTES:
            return 0.0
        start = max(self._used_until, now - self.BURST_S)
        self._used_until = start + self.EVERY_S
        return max(0.0, start - now)
