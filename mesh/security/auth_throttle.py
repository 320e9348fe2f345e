"""Per-client exponential back-off after repeated authentication failures."""

from __future__ import annotations

from math import inf

FAILURE_TTL_S = 60.0
"""A client's failures are forgotten this long after its last one."""

EXPONENT_MAX = 10
"""The cap on the back-off exponent. It is high enough to exceed any configured maximum delay."""


class AuthThrottle:
    """Counts failed logins per client, and computes when each client may try again.

    Args:
        free_max: The number of recent failures after which delays begin.
        pause_s_max: The maximum delay. Delays are 1, 2, 4 … seconds.
        clients_max: The most clients to track. The client whose last failure is oldest is evicted.
    """

    def __init__(self, free_max: int, *, pause_s_max: float, clients_max: int) -> None:
        self._free_max = free_max
        self._pause_s_max = pause_s_max
        self._clients_max = clients_max
        self._failures: dict[str, tuple[int, float]] = {}  # failure count and last time; the most recent client is last

    def ready_at(self, client: str, now: float) -> float:
        """Return the earliest time at which this client may try again, or `-inf` if it is not throttled."""
        count, last = self._recent_failures(client, now)
        exponent = count - self._free_max
        return last + min(self._pause_s_max, 2.0 ** min(exponent, EXPONENT_MAX)) if exponent >= 0 else -inf

    def failed(self, client: str, now: float) -> None:
        """Record a failed attempt by this client."""
        count, _ = self._recent_failures(client, now)
        self._failures.pop(client, None)
        self._failures[client] = (count + 1, now)
        if len(self._failures) > self._clients_max:
            del self._failures[next(iter(self._failures))]

    def _recent_failures(self, client: str, now: float) -> tuple[int, float]:
        count, last = self._failures.get(client, (0, now))
        return (0, now) if now - last > FAILURE_TTL_S else (count, last)
