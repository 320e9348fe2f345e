"""Interruptible sleeps for background loops, which share wake-ups on an idle node. See `mesh.loop.clock`."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

import trio

from mesh.loop.clock import Alarm, NodeClock
from mesh.machine import TIMER_GRID_S, TIMER_SLACK_S, align_to_grid

SOON_S = 0.25
SLACK_SLEEP_S_MIN = 0.6
"""Sleeps shorter than this get no timer slack, because they time an operation in progress, such as a probe."""


def next_grid_time(every_s: float = TIMER_GRID_S) -> float:
    """Return a time about `every_s` from now, aligned to the grid that periodic tasks share to save wake-ups."""
    return align_to_grid(trio.current_time() + every_s - TIMER_GRID_S / 2)


async def sleep_on_grid(every_s: float = TIMER_GRID_S) -> None:
    """Sleep for about `every_s`. The end is aligned to a common grid, so periodic tasks wake together."""
    await Sleep(allow_slack=True).until(next_grid_time(every_s))


class Sleep:
    """An interruptible sleep for one background task, whose deadline can be moved without waking the task.

    It uses a `NodeClock` alarm. Under another clock, such as a test's virtual clock, it uses a cancel scope.

    Args:
        allow_slack: Whether a long sleep may last up to `TIMER_SLACK_S` longer, to share a wake-up.
    """

    def __init__(self, *, allow_slack: bool = False) -> None:
        self._slack_s = TIMER_SLACK_S if allow_slack else 0.0
        self._alarm = Alarm(self._resume)
        self._clock: NodeClock | None = None
        self._now: Callable[[], float] = trio.current_time  # replaced by a faster call under a NodeClock
        self._scope: trio.CancelScope | None = None  # used without a NodeClock
        self._task: trio.lowlevel.Task | None = None  # the sleeping task
        self._due = inf
        self._woken = False
        self.is_asleep = False
        """Whether the task is asleep and `wake` has not been called."""
        self.was_woken = False
        """Whether the last sleep was ended by `wake` rather than by its deadline."""

    @property
    def ends_soon(self) -> bool:
        """Whether the sleeping task is due to wake within `SOON_S` seconds.

        This saves timer resets: a timeout that every heartbeat extends needs to be moved only when it is about to fire.
        """
        return self.is_asleep and self._due < self._now() + SOON_S

    async def until(self, due: float) -> float:
        """Sleep until `due` or `wake`. Return the seconds overslept, which are negative if woken early."""
        slept_at = trio.current_time()
        self._due = due
        if self._woken:
            await trio.lowlevel.checkpoint()
        else:
            await self._wait(slept_at)
        self.is_asleep = False
        self.was_woken, self._woken = self._woken, False
        return trio.current_time() - max(self._due, slept_at)

    def move(self, due: float) -> None:
        """Change when the sleeping task wakes, unless that time has already passed.

        An overdue task keeps its deadline, so that it can see how long it overslept and detect a stalled process.
        """
        if due == self._due:
            return  # setting the alarm again close to its deadline would remove its slack
        now = self._now()
        if self._task is not None and self._due > now:
            self._due = max(due, now)
            self._set_alarm(now)

    def shorten(self, due: float) -> None:
        """Move the deadline only if `due` is earlier.

        For deadlines that rarely expire, an occasional needless wake-up is cheaper than a reset on every input.
        """
        if due < self._due:
            self.move(due)

    def wake(self) -> None:
        """End the current sleep, or skip the next one. Cheap and idempotent."""
        self.is_asleep = False
        self._woken = True
        if self._task is not None:
            if self._clock is not None:
                self._clock.cancel(self._alarm)
            self._resume()

    async def _wait(self, now: float) -> None:
        self.is_asleep, self._task = True, trio.lowlevel.current_task()
        clock = trio.lowlevel.current_clock()
        if isinstance(clock, NodeClock):
            self._clock, self._now = clock, clock.current_time
            self._set_alarm(now)
            await trio.lowlevel.wait_task_rescheduled(self._abort)
            return
        with trio.CancelScope() as self._scope:
            self._set_alarm(now)
            await trio.lowlevel.wait_task_rescheduled(self._on_scope_cancelled)
        await trio.lowlevel.checkpoint_if_cancelled()  # the cancellation may have come from an outer scope

    def _set_alarm(self, now: float) -> None:
        if self._clock is not None:
            has_slack = self._due >= now + SLACK_SLEEP_S_MIN
            self._clock.schedule(self._alarm, self._due, self._due + self._slack_s if has_slack else self._due)
        elif self._scope is not None:
            self._scope.deadline = self._due

    def _resume(self) -> None:
        if self._task is not None:
            trio.lowlevel.reschedule(self._task)
            self._task = None

    def _abort(self, _cancel: object) -> trio.lowlevel.Abort:
        """Cancel the alarm when trio cancels the sleeping task."""
        if self._clock is not None:
            self._clock.cancel(self._alarm)
        self.is_asleep, self._task = False, None
        return trio.lowlevel.Abort.SUCCEEDED

    def _on_scope_cancelled(self, _cancel: object) -> trio.lowlevel.Abort:
        self._resume()
        return trio.lowlevel.Abort.FAILED
