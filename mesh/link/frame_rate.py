"""How many small frames a member may send that is not trusted: a bucket that fills with time.

A frame costs the same whatever its size, and windows count bytes alone: one read of empty frames would hold up the
loop for a third of a heartbeat, and the next read again. A guest only answers, and never has more than some hundred
questions to answer at once.
"""

from __future__ import annotations

from mesh.errors import ProtocolError

SMALL_BYTES = 1024
AT_ONCE_MAX = 2000
A_SECOND_MAX = 10_000


class FrameRate:
    """Of one link."""

    def __init__(self, now: float) -> None:
        self._left = float(AT_ONCE_MAX)
        self._at = now

    def take(self, now: float, size_bytes: int) -> None:
        """A frame has come; raises ProtocolError if it is one too many."""
        if size_bytes >= SMALL_BYTES:
            return
        self._left = min(AT_ONCE_MAX, self._left + (now - self._at) * A_SECOND_MAX) - 1
        self._at = now
        if self._left < 0:
            why = f"the limit is {A_SECOND_MAX} per second, with bursts of {AT_ONCE_MAX}"
            raise ProtocolError("the peer sent too many small frames", why=why, code="limit.frame-rate")
