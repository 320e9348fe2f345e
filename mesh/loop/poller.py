"""What arrives is taken without a turn of trio's loop.

From a socket that can be read to the task that reads it trio makes some 45 calls, and as many to wait again: on a
processor that slept meanwhile, a tenth of the time that a small change of the ledger takes. So descriptors that are
read all day long have a set of their own, in which trio's is nested. While there is nothing for trio to do, the node's
clock waits for this set, and hands on what came.

trio tells others about its kqueue and its completion port, and has no name for its epoll set. Where it isn't found, as
with another trio or on another system, tasks read as they do everywhere.
"""

from __future__ import annotations

import select
from collections.abc import Callable
from typing import Any

import trio

AT_ONCE_MAX = 256
"""Descriptors that are looked at before trio's turn comes again."""

LONG_S = 3600.0


class Arrivals:
    """The descriptors of one loop.

    Args:
        runner: trio's loop.
    """

    def __init__(self, runner: Any) -> None:
        self._trio = runner
        self._runnable = runner.runq
        self._takers: dict[int, Callable[[], None]] = {}
        self._set = select.epoll()
        self._set.register(runner.io_manager._epoll, select.EPOLLIN)

    def close(self) -> None:
        self._set.close()

    def wait(self, limit_s: float) -> bool:
        """Take what comes next; returns whether trio has something to do, or was to be asked."""
        is_trios = False
        for descriptor, _ in self._set.poll(min(limit_s, LONG_S), AT_ONCE_MAX):
            take = self._takers.get(descriptor)
            if take is None:
                is_trios = True  # or one that was forgotten by another's taker
            else:
                take()
        return is_trios or bool(self._runnable)

    @property
    def trio_waits_for_idleness(self) -> bool:
        """Somebody wants to know when there is nothing to do, as tests do: then trio waits by itself, and `settle`s."""
        return bool(self._trio.waiting_for_idle)

    def settle(self) -> None:
        """Take all that has come, and what comes of it."""
        while ready := [one for one, _ in self._set.poll(0.0, AT_ONCE_MAX) if one in self._takers]:
            for descriptor in ready:
                if descriptor in self._takers:
                    self._takers[descriptor]()

    def trio_deadline(self) -> float:
        """When trio has to turn, as of now: a taker may have moved it."""
        deadline: float = self._trio.deadlines.next_deadline()
        return deadline

    async def each(self, descriptor: int, take: Callable[[], bool]) -> None:
        """Call this whenever the descriptor can be read, until it returns False.

        It is called outside of any task, so it waits for nothing. What it raises is raised here.
        """
        task = trio.lowlevel.current_task()
        failures: list[BaseException] = []

        def arrive() -> None:
            try:
                if take():
                    return
            except BaseException as error:
                failures.append(error)
            if self._forget(descriptor):  # else the task was cancelled meanwhile
                trio.lowlevel.reschedule(task)

        def give_up(_cancel: object) -> trio.lowlevel.Abort:
            self._forget(descriptor)
            return trio.lowlevel.Abort.SUCCEEDED

        self._takers[descriptor] = arrive
        self._set.register(descriptor, select.EPOLLIN)
        await trio.lowlevel.wait_task_rescheduled(give_up)
        if failures:
            raise failures[0]

    def _forget(self, descriptor: int) -> bool:
        was_known = self._takers.pop(descriptor, None) is not None
        if was_known:
            self._set.unregister(descriptor)
        return was_known


def arrivals_of_this_loop() -> Arrivals | None:
    """None where there can be none; see the module."""
    try:
        from trio._core._run import GLOBAL_RUN_CONTEXT

        return Arrivals(GLOBAL_RUN_CONTEXT.runner)
    except (ImportError, AttributeError):
        return None
