"""The trio loop that drives an I/O-free state machine: wait for a deadline or an input, then perform the output."""

from __future__ import annotations

from collections.abc import Callable

import trio

from mesh.loop.sleep import Sleep
from mesh.machine import Machine


class Driver[OutputT]:
    """Runs an I/O-free state machine at its deadlines and after each input.

    Call `wake()` or `step()` after feeding the machine an input. All inputs come from the trio thread, so the machine
    needs no lock.

    Args:
        machine: The state machine to drive.
        perform: Carries out one output. It makes no decisions, and starts a task for slow work.
        allow_slack: Whether distant deadlines may fire slightly late to save wake-ups; see `mesh.loop.sleep`.
    """

    def __init__(
        self, machine: Machine[OutputT], perform: Callable[[OutputT], None], *, allow_slack: bool = False
    ) -> None:
        self._machine = machine
        self._perform = perform
        self._sleep = Sleep(allow_slack=allow_slack)

    def wake(self) -> None:
        """Wake the task that runs the state machine, after an input. Inputs that arrive before it runs are batched."""
        self._sleep.wake()

    def step(self) -> None:
        """Fire the state machine's due timers and carry out its output now, in the calling task.

        This saves waking the driver's task, and suits frequent inputs that arrive one at a time.
        """
        if self._sleep.is_asleep:
            self._step()
            self._sleep.move(self._machine.next_deadline())
        else:
            self._sleep.wake()

    def flush(self) -> None:
        """Carry out the state machine's pending effects in the calling task, for low latency.

        Timers that are due are left to the background task that drives the machine.
        """
        if self._sleep.is_asleep:
            self._perform(self._machine.take_output())
            self._sleep.shorten(self._machine.next_deadline())
        else:
            self._sleep.wake()

    async def run(self) -> None:
        """Drive the state machine until cancelled or until `perform` raises."""
        while True:
            await self._sleep.until(self._machine.next_deadline())
            self._step()

    def _step(self) -> None:
        now = trio.current_time()
        if self._machine.next_deadline() <= now:
            self._machine.tick(now)
        self._perform(self._machine.take_output())
