"""The trio loops that drive machines: wait for a deadline or an input, feed, carry out."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

import trio

from mesh.loop.sleep import Sleep
from mesh.machine import Machine

OutputT = TypeVar("OutputT")


class Driver(Generic[OutputT]):
    """Wakes a machine at its deadlines and whenever an input was fed to it.

    Whoever feeds an input to the machine calls `wake()` or `look()` afterwards; all feeding happens in the trio
    thread, so the machine needs no lock.

    Args:
        machine: The machine to drive.
        perform: Carries out one output. It decides nothing, and starts a task for what takes time.
        patient: Whether its far deadlines are none to the moment; see `mesh.loop.sleep`.
    """

    def __init__(self, machine: Machine[OutputT], perform: Callable[[OutputT], None], *, patient: bool = False) -> None:
        self._machine = machine
        self._perform = perform
        self._sleep = Sleep(patient=patient)

    def wake(self) -> None:
        """Have the loop look at the machine again, together with all that is fed to it before the loop's turn."""
        self._sleep.wake()

    def look(self) -> None:
        """Do what the loop would do, without waking it: for inputs that come one by one, all day long."""
        if self._sleep.is_sound:
            self._look()
            self._sleep.move(self._machine.next_deadline())
        else:
            self._sleep.wake()

    def hurry(self) -> None:
        """`look` for an input that somebody waits for: what is due by the clock is left to the loop."""
        if self._sleep.is_sound:
            self._perform(self._machine.take_output())
            self._sleep.shorten(self._machine.next_deadline())
        else:
            self._sleep.wake()

    async def run(self) -> None:
        """Drive for ever; ends only by cancellation or by an error from `perform`."""
        while True:
            await self._sleep.until(self._machine.next_deadline())
            self._look()

    def _look(self) -> None:
        now = trio.current_time()
        if self._machine.next_deadline() <= now:
            self._machine.tick(now)
        self._perform(self._machine.take_output())
