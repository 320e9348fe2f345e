"""Postpone the AFTER triggers of a COPY, which is executed as many INSERTs, until its last row is written."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

Postponed = list[Callable[[], Awaitable[None]]]

POSTPONED: ContextVar[Postponed | None] = ContextVar("postponed_triggers", default=None)

POSTPONED_MAX = 50_000
"""Calls that wait in memory. A longer COPY fires them at this interval."""


class AfterCopy:
    """The AFTER trigger calls that one COPY FROM postpones until its last row is written."""

    def __init__(self) -> None:
        self._calls: Postponed = []
        self._batch: Postponed = []

    @contextmanager
    def batch(self) -> Iterator[None]:
        """Collect the calls for a batch of rows, in place of those of an earlier attempt at it."""
        self._batch = []
        token = POSTPONED.set(self._batch)
        try:
            yield
        finally:
            POSTPONED.reset(token)

    async def end_batch(self, *, is_last: bool) -> None:
        self._calls += self._batch
        self._batch = []
        if is_last or len(self._calls) >= POSTPONED_MAX:
            calls, self._calls = self._calls, []
            for call in calls:
                await call()
