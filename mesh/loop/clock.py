"""A node's trio clock, with cheap timers that share wake-ups.

Waking an idle CPU with cold caches costs many times the work that it wakes for. Timers with slack therefore fire when
the event loop runs anyway, at the latest for a heartbeat. Sleeping tasks are rescheduled directly, because a cancel
scope would add half to the cost.

Unlike CLOCK_MONOTONIC, this clock advances during system suspend, so deadlines expire as if the daemon had been
stopped. Otherwise a resumed laptop could propose a change to the cluster state again, hours after its caller gave up.
"""

from __future__ import annotations

import random
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any

import trio

from mesh.loop.poller import DirectPoller, UnknownTrioError, create_poller

BOOTTIME = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
boottime = partial(time.clock_gettime, BOOTTIME)


@dataclass(slots=True, eq=False)
class Alarm:
    """A timer that may fire at any time between `due` and `latest`, so that several timers can share one wake-up.

    It calls `callback` before `latest` only if the event loop is awake anyway.
    """

    callback: Callable[[], None]
    due: float = inf
    latest: float = inf


class NodeClock(trio.abc.Clock, trio.abc.Instrument):
    """A trio clock that also fires timer callbacks and polls busy sockets, bypassing trio's scheduler.

    `mesh.loop.clock.run` installs it as both the clock and an instrument of the event loop.
    """

    def __init__(self, read: Callable[[], float] = boottime) -> None:
        self._read = read
        self._offset = random.uniform(10_000, 1_000_000)  # as in trio, so that it is not mixed with other clocks
        self._alarms: dict[Alarm, None] = {}
        self._first_due = inf  # a lower bound on every alarm's `due`
        self._first_latest = inf  # the earliest `latest` of any alarm
        self._is_first_known = True  # False if `_first_latest` must be recomputed before the loop sleeps
        self._failure: BaseException | None = None
        self.poller: DirectPoller | None = None
        """The poller that reads busy sockets without trio's scheduler, or None if it is unavailable."""
        self.why_no_poller = ""
        self._has_polled = False  # whether the poller has run since the last iteration
        self.iterations = 0
        """The count of event-loop iterations. While it is unchanged, no new input has been processed."""

    # --- alarms -------------------------------------------------------------------------------------------------

    def schedule(self, alarm: Alarm, due: float, latest: float) -> None:
        """Schedule the alarm to fire once between `due` and `latest`, replacing its previous schedule."""
        self._invalidate_first(alarm)
        alarm.due, alarm.latest = due, latest
        self._alarms[alarm] = None
        self._first_due = min(self._first_due, due)
        self._first_latest = min(self._first_latest, latest)

    def cancel(self, alarm: Alarm) -> None:
        """Cancel the alarm."""
        self._invalidate_first(alarm)
        self._alarms.pop(alarm, None)

    def _invalidate_first(self, alarm: Alarm) -> None:
        if alarm.latest == self._first_latest:
            self._is_first_known = False

    # --- called by trio -----------------------------------------------------------------------------------------

    def start_clock(self) -> None:
        try:
            self.poller = create_poller()
        except UnknownTrioError as error:
            self.why_no_poller = str(error)

    def after_run(self) -> None:
        if self.poller is not None:
            self.poller.close()

    def current_time(self) -> float:
        return self._read() + self._offset

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Return how many seconds trio may sleep. trio calls this when it has no task to run.

        If possible, spend the idle time here instead, running the read callbacks of sockets that bypass trio's
        scheduler.
        """
        if self._failure is not None:
            raise self._failure
        poller = self.poller
        while (
            (remaining_s := self._remaining_s(deadline)) > 0
            and poller is not None
            and not poller.trio_waits_for_idleness
        ):
            if poller.wait(remaining_s):
                self._has_polled = True
                return 0.0
            deadline = poller.trio_deadline()
        return remaining_s

    def _remaining_s(self, deadline: float) -> float:
        if not self._is_first_known:
            self._first_latest = min([alarm.latest for alarm in self._alarms], default=inf)
            self._is_first_known = True
        return min(deadline, self._first_latest) - self.current_time()

    def after_io_wait(self, timeout: float) -> None:
        """Poll sockets and fire the alarms that are due. trio calls this once per event-loop iteration."""
        self.iterations += 1
        try:
            if self.poller is not None and self.poller.trio_waits_for_idleness:
                self.poller.drain()
            elif self.poller is not None and not self._has_polled:
                self.poller.wait(0.0)  # always-runnable tasks must not starve the polled sockets
            self._has_polled = False
            now = self.current_time()
            if now < self._first_due:
                return
            for alarm in [alarm for alarm in self._alarms if alarm.due <= now]:
                self.cancel(alarm)
                alarm.callback()
            self._first_due = min([alarm.due for alarm in self._alarms], default=inf)
        except BaseException as error:
            # trio would disable this instrument and continue, leaving the node alive but without timers.
            self._failure = error
            raise


def reader() -> Callable[[], float]:
    """Return a faster `trio.current_time` for hot paths. Looking up the clock costs twice as much as reading it."""
    return trio.lowlevel.current_clock().current_time


def fallback_warning() -> str:
    """Return a line for the log if this event loop runs without the poller, or else ""."""
    clock = trio.lowlevel.current_clock()
    if not isinstance(clock, NodeClock) or not clock.why_no_poller:
        return ""
    return (
        f"direct socket polling is off, because trio {trio.__version__} has other internals ({clock.why_no_poller}); "
        "the node works, but writes are about a tenth slower"
    )


async def watch_readable(descriptor: int, callback: Callable[[], bool]) -> None:
    """Call `callback` whenever the descriptor is readable, until it returns False. Use the poller if there is one."""
    clock = trio.lowlevel.current_clock()
    if isinstance(clock, NodeClock) and clock.poller is not None:
        await clock.poller.watch_readable(descriptor, callback)
        return
    while True:
        await trio.lowlevel.wait_readable(descriptor)
        if not callback():
            return


def run(main: Callable[..., Awaitable[Any]], *arguments: object) -> Any:
    """Call `trio.run` with a `NodeClock`."""
    clock = NodeClock()
    return trio.run(main, *arguments, clock=clock, instruments=[clock])
