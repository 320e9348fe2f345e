"""Slows an app while its changes outrun the copies that a follower gets."""

from __future__ import annotations

from math import inf

GAIN = 0.75
"""A copy gains on the app if it is smaller than this fraction of the previous one."""

SHARE_MIN = 1 / 64
PAUSE_S_MAX = 1.0


class Throttle:
    """A token bucket that lets the app write a share of what the follower is sent.

    The share is halved for each copy that has not gained. However slow the follower is, the app may write one burst
    after each pause of `PAUSE_S_MAX`. If no lower share could help, the app runs freely again.
    """

    def __init__(self, burst_bytes: int) -> None:
        self._burst = burst_bytes
        self.reset()

    def reset(self) -> None:
        self.share = 1.0
        self.has_given_up = False
        self.paused_until = inf
        self._previous_copy_bytes = 0
        self._granted_bytes = 0  # by the bursts since that copy
        self._credit = float(self._burst)

    def repeat_copy(self, copied_bytes: int) -> None:
        """Note that a copy of this size did not suffice."""
        if self._previous_copy_bytes and copied_bytes > GAIN * self._previous_copy_bytes:
            if self.share == SHARE_MIN or self._granted_bytes > copied_bytes:
                self.has_given_up, self.paused_until = True, inf
            self.share = max(SHARE_MIN, self.share / 2)
        self._previous_copy_bytes, self._granted_bytes = copied_bytes, 0

    def sent(self, size: int) -> None:
        self._credit = min(self._burst, self._credit + size * self.share)
        if self._credit >= 0:
            self.paused_until = inf

    def written(self, size: int, now: float) -> None:
        if self.share < 1 and not self.has_given_up:
            self._credit -= size
            if self._credit < 0:
                self.paused_until = min(self.paused_until, now + PAUSE_S_MAX)

    def is_pausing(self, now: float) -> bool:
        if now >= self.paused_until:
            self._credit, self.paused_until = self._burst, inf
            self._granted_bytes += self._burst
        return self.paused_until != inf
