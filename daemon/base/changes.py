"""A signal that wakes background loops when the cluster state, gossip or local state changes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio


class ChangeSignal:
    """A change counter that tasks can wait on. Several changes in a row cause one wake-up."""

    def __init__(self) -> None:
        self._count = 0
        self._event = trio.Event()

    @property
    def count(self) -> int:
        return self._count

    def notify(self) -> None:
        """Count a change and wake all waiting tasks."""
        self._count += 1
        self._event.set()
        self._event = trio.Event()

    async def wait_after(self, seen: int) -> int:
        """Wait until the count exceeds `seen`, and return it. Always yields to the event loop."""
        if self._count > seen:  # otherwise a loop that signals in every iteration would block the event loop
            await trio.lowlevel.checkpoint()
        while self._count <= seen:
            await self._event.wait()
        return self._count

    def reader(self) -> Callable[[float], Awaitable[None]]:
        """Create a `wait(deadline)` function for one consumer.

        The function returns at the deadline, or once there has been a change since it last returned. A consumer that
        reads the state after each return misses no change, however long its work takes.
        """
        seen = self._count

        async def wait(until: float) -> None:
            nonlocal seen
            with trio.move_on_at(until):
                await self.wait_after(seen)
            seen = self._count

        return wait
