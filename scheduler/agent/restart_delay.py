"""The delay before a replica restarts: the usual backoff, or much longer if all deploys of its app have failed."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import trio

from scheduler.planning.eviction import RETRY_S

CHECK_EVERY_S = 2.0


class RetryFacts(NamedTuple):
    has_only_failed: bool  # all deploys of the replica's app have failed
    secrets_hash: int  # changes with the replica's secrets


class RestartDelay:
    """Waits before an app replica is restarted: for the usual backoff, or much longer if the app has never worked.

    The longer wait ends early if the app's secrets change, because that may have fixed it.
    """

    def __init__(self, facts: Callable[[], RetryFacts]) -> None:
        self._facts = facts
        self._tried = facts().secrets_hash

    async def wait(self, backoff_s: float, report: Callable[[float], None], *, was_healthy: bool) -> None:
        """Wait for the backoff. If the app has only failed, wait until `RETRY_S` or until its secrets have changed.

        Args:
            report: Called with the time to wait; again if the leader records the failure during the backoff.
            was_healthy: Whether the replica has ever been healthy. It then waits only for the backoff.
        """
        retry_at = trio.current_time() + RETRY_S

        def is_delayed() -> bool:
            return not was_healthy and self._facts() == (True, self._tried) and trio.current_time() < retry_at

        was_delayed = is_delayed()
        report(max(backoff_s, RETRY_S) if was_delayed else backoff_s)
        await trio.sleep(backoff_s)
        if is_delayed() and not was_delayed:
            report(RETRY_S - backoff_s)
        while is_delayed():  # noqa: ASYNC110 (orders have one change channel, and the runner reads it)
            await trio.sleep(CHECK_EVERY_S)
        self._tried = self._facts().secrets_hash
