"""Polls busy sockets directly, bypassing trio's scheduler.

trio makes about 45 calls to get from a readable socket to its task, and as many to wait again. On a CPU that has just
woken, that is a tenth of the latency of a small Raft commit. Busy descriptors therefore have their own epoll set, with
trio's set nested in it. While trio is idle, the node's clock waits on this set and runs the callbacks.

This needs private parts of trio, and no other module may use any. `_checked_runner` tries each of them before the event
loop starts. If one is missing or has another shape, as with another trio version, tasks wait through trio as usual.
"""

from __future__ import annotations

import select
from collections.abc import Callable, Sized
from math import inf
from typing import Any

import trio

EVENTS_MAX = 256
"""The most ready descriptors that one poll handles before trio can run again."""

POLL_S_MAX = 3600.0


class DirectPoller:
    """An epoll set that runs read callbacks directly, bypassing trio's scheduler.

    Args:
        runner: trio's internal runner for this event loop.
    """

    def __init__(self, runner: Any) -> None:
        self._trio = runner
        self._callbacks: dict[int, Callable[[], None]] = {}
        self._epoll = select.epoll()
        self._epoll.register(runner.io_manager._epoll, select.EPOLLIN)

    def close(self) -> None:
        self._epoll.close()

    def wait(self, limit_s: float) -> bool:
        """Poll for up to `limit_s` and run the callbacks. Return whether trio has runnable tasks or I/O events."""
        trio_is_ready = False
        for descriptor, _ in self._epoll.poll(min(limit_s, POLL_S_MAX), EVENTS_MAX):
            callback = self._callbacks.get(descriptor)
            if callback is None:
                trio_is_ready = True  # or a descriptor that another callback has just unregistered
            else:
                callback()
        return trio_is_ready or bool(self._trio.runq)

    @property
    def trio_waits_for_idleness(self) -> bool:
        """Whether a task, usually a test, is waiting for all other tasks to block.

        The event loop must then sleep in trio instead of in this poller, so that trio can detect the idleness.
        """
        return bool(self._trio.waiting_for_idle)

    def drain(self) -> None:
        """Run read callbacks until no registered descriptor is readable."""
        while ready := [one for one, _ in self._epoll.poll(0.0, EVENTS_MAX) if one in self._callbacks]:
            for descriptor in ready:
                if descriptor in self._callbacks:
                    self._callbacks[descriptor]()

    def trio_deadline(self) -> float:
        """Return the time of trio's next timeout, by which polling must stop. Read callbacks can change it."""
        deadline: float = self._trio.deadlines.next_deadline()
        return deadline

    async def watch_readable(self, descriptor: int, callback: Callable[[], bool]) -> None:
        """Call `callback` whenever the descriptor is readable, until it returns False.

        `callback` runs outside any task and must not block. Its exceptions are raised here.
        """
        task = trio.lowlevel.current_task()
        failures: list[BaseException] = []

        def on_readable() -> None:
            try:
                if callback():
                    return
            except BaseException as error:
                failures.append(error)
            if self._unregister(descriptor):  # else the task was cancelled meanwhile
                trio.lowlevel.reschedule(task)

        def abort(_cancel: object) -> trio.lowlevel.Abort:
            self._unregister(descriptor)
            return trio.lowlevel.Abort.SUCCEEDED

        self._callbacks[descriptor] = on_readable
        self._epoll.register(descriptor, select.EPOLLIN)
        await trio.lowlevel.wait_task_rescheduled(abort)
        if failures:
            raise failures[0]

    def _unregister(self, descriptor: int) -> bool:
        was_registered = self._callbacks.pop(descriptor, None) is not None
        if was_registered:
            self._epoll.unregister(descriptor)
        return was_registered


class UnknownTrioError(Exception):
    """The private parts of this version of trio are not those that the poller needs."""


def create_poller() -> DirectPoller:
    """Create a poller for an event loop that is starting, and so has no task or timeout yet.

    Raises:
        UnknownTrioError: The poller cannot work with this version of trio.
    """
    try:
        return DirectPoller(_checked_runner())
    except (ImportError, AttributeError, LookupError, TypeError, ValueError, RuntimeError) as error:
        raise UnknownTrioError(f"{type(error).__name__}: {error}") from error


def _checked_runner() -> Any:
    """Return trio's runner, after reading every attribute that `DirectPoller` reads later."""
    from trio._core._run import GLOBAL_RUN_CONTEXT

    runner: Any = GLOBAL_RUN_CONTEXT.runner
    deadline = runner.deadlines.next_deadline()
    checks = {
        "runq": isinstance(runner.runq, Sized) and not runner.runq,
        "waiting_for_idle": isinstance(runner.waiting_for_idle, Sized) and not runner.waiting_for_idle,
        "deadlines.next_deadline": isinstance(deadline, float) and deadline == inf,
        "io_manager._epoll": isinstance(runner.io_manager._epoll, select.epoll),
    }
    if changed := [name for name, is_known in checks.items() if not is_known]:
        raise TypeError(f"unexpected value of {', '.join(changed)}")
    return runner
