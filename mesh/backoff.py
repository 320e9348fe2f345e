"""Exponential backoff: the delays between repeated attempts. It does no I/O, so state machines can use it."""

from __future__ import annotations

from math import inf

EXPONENT_MAX = 32


def delay_s(first_s: float, retries: int, max_s: float, factor: float = 2.0) -> float:
    """Return `first_s`, multiplied by `factor` for each earlier retry, and capped at `max_s`."""
    return min(max_s, first_s * factor ** min(retries, EXPONENT_MAX))


class Backoff:
    """A delay that doubles with each consecutive failure.

    Args:
        stable_s: A task or process that ran for longer than this before it failed starts again from the first delay.
    """

    def __init__(self, first_s: float, max_s: float, *, stable_s: float = inf) -> None:
        self._first_s, self._max_s, self._stable_s = first_s, max_s, stable_s
        self._retries = 0

    def failed(self, ran_s: float = 0.0) -> float:
        """Count the failure of an attempt that ran for `ran_s`, and return the delay before the next one."""
        if ran_s > self._stable_s:
            self.reset()
        self._retries += 1
        return delay_s(self._first_s, self._retries - 1, self._max_s)

    def reset(self) -> None:
        self._retries = 0

    def skip_to_max(self) -> None:
        """Use the longest delay until the next reset, because an early retry cannot succeed."""
        self._retries = EXPONENT_MAX
