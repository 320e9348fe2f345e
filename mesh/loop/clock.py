"""The clock of a node's loop: trio waits by it, and it wakes those who sleep.

An idle processor has forgotten everything, and each wake-up costs many times what it is for. So whoever need not be
punctual gets up when the loop turns anyway, for a heartbeat at the latest. And sleepers are put back on the loop's
queue directly: a cancel scope, made, expired, delivered and closed, costs half as much again as all the rest.

The time in which the machine sleeps counts (Linux's CLOCK_MONOTONIC stands still there): whoever waited for something
when a laptop was closed finds in the morning that his time is over, as if the daemon had been stopped. A change of the
ledger would otherwise be proposed once more, hours after its caller has given up.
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

from mesh.loop.poller import Arrivals, arrivals_of_this_loop

BOOTTIME = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
boottime = partial(time.clock_gettime, BOOTTIME)


@dataclass(slots=True, eq=False)
class Alarm:
    """When to call somebody: from `due` on if the loop is awake, at `latest` in any case."""

    ring: Callable[[], None]
    due: float = inf
    latest: float = inf


class NodeClock(trio.abc.Clock, trio.abc.Instrument):
    """Give it to `trio.run` as both `clock` and one of the `instruments`; see `run`."""

    def __init__(self, read: Callable[[], float] = boottime) -> None:
        self._read = read
        self._offset = random.uniform(10_000, 1_000_000)  # as trio's own: these times mean nothing elsewhere
        self._set: dict[Alarm, None] = {}
        self._first_due = inf  # no alarm is due before
        self._first_latest = inf  # when the first has to ring
        self._is_first_known = True  # not when it was moved or is gone: then it is looked up before the loop sleeps
        self._failure: BaseException | None = None
        self.arrivals: Arrivals | None = None
        """What is read without a turn of the loop; None where that can't be."""
        self._has_looked = False  # for arrivals, since the loop turned last
        self.turns = 0
        """Of the loop: while this stays the same, nothing that has arrived meanwhile was looked at."""

    # --- what sleepers ask ------------------------------------------------------------------------------------

    def set(self, alarm: Alarm, due: float, latest: float) -> None:
        """Have it ring then, once; an alarm that is set already is moved."""
        self._forget_first(alarm)
        alarm.due, alarm.latest = due, latest
        self._set[alarm] = None
        self._first_due = min(self._first_due, due)
        self._first_latest = min(self._first_latest, latest)

    def unset(self, alarm: Alarm) -> None:
        """It is not wanted any more."""
        self._forget_first(alarm)
        self._set.pop(alarm, None)

    def _forget_first(self, alarm: Alarm) -> None:
        if alarm.latest == self._first_latest:
            self._is_first_known = False

    # --- what trio asks ---------------------------------------------------------------------------------------

    def start_clock(self) -> None:
        self.arrivals = arrivals_of_this_loop()

    def after_run(self) -> None:
        if self.arrivals is not None:
            self.arrivals.close()

    def current_time(self) -> float:
        return self._read() + self._offset

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Seconds until the loop has to turn, asked when nothing is to be done. What arrives is taken meanwhile."""
        if self._failure is not None:
            raise self._failure
        arrivals = self.arrivals
        while (left_s := self._left_s(deadline)) > 0 and arrivals is not None and not arrivals.trio_waits_for_idleness:
            if arrivals.wait(left_s):
                self._has_looked = True
                return 0.0
            deadline = arrivals.trio_deadline()
        return left_s

    def _left_s(self, deadline: float) -> float:
        if not self._is_first_known:
            self._first_latest = min([alarm.latest for alarm in self._set], default=inf)
            self._is_first_known = True
        return min(deadline, self._first_latest) - self.current_time()

    def after_io_wait(self, timeout: float) -> None:
        """The loop turns: let everybody get up whose time has come."""
        self.turns += 1
        try:
            if self.arrivals is not None and self.arrivals.trio_waits_for_idleness:
                self.arrivals.settle()
            elif self.arrivals is not None and not self._has_looked:
                self.arrivals.wait(0.0)  # tasks that are always ready must not keep them waiting
            self._has_looked = False
            now = self.current_time()
            if now < self._first_due:
                return
            for alarm in [alarm for alarm in self._set if alarm.due <= now]:
                self.unset(alarm)
                alarm.ring()
            self._first_due = min([alarm.due for alarm in self._set], default=inf)
        except BaseException as error:
            # trio would go on without this clock's alarms, and the node would live and do nothing.
            self._failure = error
            raise


def reader() -> Callable[[], float]:
    """`trio.current_time` of this loop for who asks all the time: the way to the clock costs twice what it does."""
    return trio.lowlevel.current_clock().current_time


async def whenever_readable(descriptor: int, take: Callable[[], bool]) -> None:
    """`Arrivals.each` where this loop has that; elsewhere the same, with a turn of the loop for each call."""
    clock = trio.lowlevel.current_clock()
    if isinstance(clock, NodeClock) and clock.arrivals is not None:
        await clock.arrivals.each(descriptor, take)
        return
    while True:
        await trio.lowlevel.wait_readable(descriptor)
        if not take():
            return


def run(main: Callable[..., Awaitable[Any]], *arguments: object) -> Any:
    """`trio.run` by a clock of this kind."""
    clock = NodeClock()
    return trio.run(main, *arguments, clock=clock, instruments=[clock])
