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
        self._due: dict[Callable[[], None], None] = {}

    def later(self, do: Callable[[], None]) -> bool:
        """Schedule `do` to run once at the end of the batch. Outside a batch, return False: the caller must run it.

        Args:
            do: Must not raise. It may schedule further callbacks.
        """
        if self._depth:
            self._due[do] = None
            return True
        return False

    def last(self, do: Callable[[], None]) -> None:
        """Run `do` at the end of the batch, after the callbacks already scheduled. Outside a batch, run it now."""
        if self._depth:
            self._due[do] = None
        else:
            do()

    def __enter__(self) -> None:
        self._depth += 1

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            due = self._due
            while due and self._depth == 1:
                do = next(iter(due))
                del due[do]
                do()
        finally:
            self._depth -= 1
