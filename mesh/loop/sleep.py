"""Sleeping: what a node at rest does most. `mesh.loop.clock` says what it costs to wake up."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

import trio

from mesh.loop.clock import Alarm, NodeClock
from mesh.machine import BEAT_S, PATIENCE_S, on_beat

SOON_S = 0.25
FAR_S = 0.6
"""Whoever sleeps for less than this has something under way, such as a probe, and is punctual."""


def next_beat(every_s: float = BEAT_S) -> float:
    """When it is time again for what is done so often."""
    return on_beat(trio.current_time() + every_s - BEAT_S / 2)


async def beat(every_s: float = BEAT_S) -> None:
    """Sleep until then, or a little longer."""
    await Sleep(patient=True).until(next_beat(every_s))


class Sleep:
    """The sleep of one loop. Whoever does the loop's work meanwhile moves the end of it, and need not wake it.

    Under another clock than a node's, as that of a test which jumps over the time, it is a cancel scope that ends it.

    Args:
        patient: Whether a long sleep may last up to `PATIENCE_S` longer.
    """

    def __init__(self, *, patient: bool = False) -> None:
        self._patience_s = PATIENCE_S if patient else 0.0
        self._alarm = Alarm(self._rise)
        self._clock: NodeClock | None = None
        self._now: Callable[[], float] = trio.current_time  # quicker when the clock is known
        self._scope: trio.CancelScope | None = None  # without such a clock
        self._task: trio.lowlevel.Task | None = None  # which waits
        self._due = inf
        self._woken = False
        self.is_sound = False
        """Whether the loop sleeps, and nobody has woken it."""
        self.was_woken = False
        """Whether somebody ended the last sleep: else only time has passed."""

    @property
    def ends_soon(self) -> bool:
        """Whether a deadline that each input moves away has to be told now: so it is looked up for few of them."""
        return self.is_sound and self._due < self._now() + SOON_S

    async def until(self, due: float) -> float:
        """Sleep; returns how many seconds too late it ended, below 0 when it was woken."""
        slept_at = trio.current_time()
        self._due = due
        if self._woken:
            await trio.lowlevel.checkpoint()
        else:
            await self._wait(slept_at)
        self.is_sound = False
        self.was_woken, self._woken = self._woken, False
        return trio.current_time() - max(self._due, slept_at)

    def move(self, due: float) -> None:
        """Have it end then; but what is over already stays so, or nobody would see that this process stood still."""
        if due == self._due:
            return  # and it stays as far away as it was: a patient one does not become punctual by being looked at
        now = self._now()
        if self._task is not None and self._due > now:
            self._due = max(due, now)
            self._set_alarm(now)

    def shorten(self, due: float) -> None:
        """Have it end no later. For deadlines that are hardly ever reached: to rise in vain now and then costs less
        than to set the alarm anew with each input."""
        if due < self._due:
            self.move(due)

    def wake(self) -> None:
        """Have the loop look at what came; cheap, and safe to call any number of times."""
        self.is_sound = False
        self._woken = True
        if self._task is not None:
            if self._clock is not None:
                self._clock.unset(self._alarm)
            self._rise()

    async def _wait(self, now: float) -> None:
        self.is_sound, self._task = True, trio.lowlevel.current_task()
        clock = trio.lowlevel.current_clock()
        if isinstance(clock, NodeClock):
            self._clock, self._now = clock, clock.current_time
            self._set_alarm(now)
            await trio.lowlevel.wait_task_rescheduled(self._give_up)
            return
        with trio.CancelScope() as self._scope:
            self._set_alarm(now)
            await trio.lowlevel.wait_task_rescheduled(self._time_is_up)
        await trio.lowlevel.checkpoint_if_cancelled()  # it may have been another scope's end

    def _set_alarm(self, now: float) -> None:
        if self._clock is not None:
            is_far = self._due >= now + FAR_S
            self._clock.set(self._alarm, self._due, self._due + self._patience_s if is_far else self._due)
        elif self._scope is not None:
            self._scope.deadline = self._due

    def _rise(self) -> None:
        if self._task is not None:
            trio.lowlevel.reschedule(self._task)
            self._task = None

    def _give_up(self, _cancel: object) -> trio.lowlevel.Abort:
        """The loop is cancelled."""
        if self._clock is not None:
            self._clock.unset(self._alarm)
        self.is_sound, self._task = False, None
        return trio.lowlevel.Abort.SUCCEEDED

    def _time_is_up(self, _cancel: object) -> trio.lowlevel.Abort:
        self._rise()
        return trio.lowlevel.Abort.FAILED
