"""Coalesces the follow-up work of messages that arrive together.

One read from a link may hold a single vote or sixty-four RPCs. Each handler only registers its follow-up, such as
stepping a Raft group or flushing a link. Each follow-up runs once after the last message, without an event-loop
iteration in between, which would usually cost more than the work.
"""

from __future__ import annotations

from collections.abc import Callable
from types import TracebackType


class Batch:
    """A context manager that defers and deduplicates callbacks until the block ends. The block must not await."""

    def __init__(self) -> None:
        self._depth = 0
        self._deferred: dict[Callable[[], None], None] = {}

    def defer(self, callback: Callable[[], None]) -> bool:
        """Run `callback` once at the end of the batch. Outside a batch, return False: the caller must run it.

        Args:
            callback: Must not raise. It may schedule further callbacks.
        """
        if self._depth:
            self._deferred[callback] = None
            return True
        return False

    def run_at_end(self, callback: Callable[[], None]) -> None:
        """Run `callback` at the end of the batch, after those already scheduled. Outside a batch, run it now."""
        if self._depth:
            self._deferred[callback] = None
        else:
            callback()

    def __enter__(self) -> None:
        self._depth += 1

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            deferred = self._deferred
            while deferred and self._depth == 1:
                callback = next(iter(deferred))
                del deferred[callback]
                callback()
        finally:
            self._depth -= 1
