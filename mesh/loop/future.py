"""A one-shot future."""

from __future__ import annotations

import trio


class OneShotFuture[ResultT]:
    """A one-shot future. Only the first result counts. It has no timeout of its own; use a cancel scope."""

    def __init__(self) -> None:
        self._done = trio.Event()
        self._results: list[ResultT] = []

    def set_result(self, result: ResultT) -> None:
        """Set the result and wake the waiting tasks, unless a result is already set."""
        if not self._results:
            self._results.append(result)
            self._done.set()

    @property
    def result(self) -> ResultT | None:
        """The result, or None if it is not set yet."""
        return self._results[0] if self._results else None

    async def wait(self) -> ResultT:
        """Wait for the result and return it."""
        await self._done.wait()
        return self._results[0]
