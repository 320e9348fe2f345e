"""Bounds how stale anonymous reads of public buckets can be, and delays CDN cache purges accordingly.

A node serves anonymous reads from its own copy, which it confirms with the leader at most once in `CONFIRM_EVERY_S`.
A response may be cached only if that confirmation began less than `CACHEABLE_S` ago. A purge is sent `PURGE_DELAY_S`
after a change, so every cacheable response that any node sends after the purge includes the change.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf

import trio

from mesh.errors import UnavailableError

CONFIRM_EVERY_S = 1.0
CACHEABLE_S = 1.5

PURGE_DELAY_S = 2.0
"""The difference from `CACHEABLE_S` lets the last response with the old content reach the CDN before the purge."""


class Freshness:
    """Confirms with the Raft leader that this node's copy of bucket metadata is current, for anonymous reads.

    Concurrent readers share one confirmation.

    Args:
        refresh: Brings the copy up to date. It returns 0, or the copy's age if there is no quorum.
    """

    def __init__(self, refresh: Callable[[], Awaitable[float]]) -> None:
        self._refresh = refresh
        self._lock = trio.Lock()
        self._confirmed_at = -inf  # when the last successful attempt began
        self._next_at = -inf
        self.has_failed = False

    @property
    def is_cacheable(self) -> bool:
        return trio.current_time() < self._confirmed_at + CACHEABLE_S

    async def confirm(self) -> None:
        """Ask the leader if that is due. Without a quorum only one reader waits, and the others use the old copy."""
        asked_at = trio.current_time()
        if asked_at < self._next_at or (self.has_failed and self._lock.locked()):
            return
        async with self._lock:
            if asked_at < self._next_at:
                return
            began = trio.current_time()
            age_s = inf
            with suppress(UnavailableError):  # nothing may cache what the old copy serves
                age_s = await self._refresh()
            self.has_failed = bool(age_s)
            if self.has_failed:
                self._next_at = trio.current_time() + CONFIRM_EVERY_S
            else:
                self._confirmed_at, self._next_at = began, began + CONFIRM_EVERY_S
