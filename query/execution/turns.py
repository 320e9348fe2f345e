"""Fairness between sessions: which statements get a turn on the event loop, and the priority of the others."""

from __future__ import annotations

import os
import threading
from contextlib import suppress

PASSES = 50
"""A statement is quicker when there are fewer rows, and slower the first time."""

LONG_ONES_MAX = 1000

NICENESS = 5
"""Of threads that compute for long: the loop, the daemon and whoever else has a moment's work go first. Not more: a
thread that waits for a processor may hold Python's lock meanwhile."""


class Turns:
    """The statements of one process that recently took longer than a turn."""

    def __init__(self) -> None:
        self._passes: dict[int, int] = {}  # by a statement that was too long for a turn: how often it gets none

    def gives(self, statement: int) -> bool:
        """Whether a statement of this hash is to be tried on the loop. One that was too long lately is not: each try
        would take a turn from others."""
        left = self._passes.get(statement, 0)
        if left > 1:
            self._passes[statement] = left - 1
        elif left:
            del self._passes[statement]
        return not left

    def was_long(self, statement: int) -> None:
        """It did not end within its turn."""
        self._passes[statement] = PASSES
        if len(self._passes) > LONG_ONES_MAX:
            del self._passes[next(iter(self._passes))]


def lower_priority() -> None:
    """Of the calling thread, and of those that it starts."""
    if os.sched_getscheduler(0) != os.SCHED_IDLE:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
    thread = threading.get_native_id()
    os.setpriority(os.PRIO_PROCESS, thread, max(NICENESS, os.getpriority(os.PRIO_PROCESS, thread)))  # never up


def spare_a_processor() -> None:
    """Keep the calling thread, and those that it starts, off one processor of several.

    Priorities do not count against the kernel's threads, or those of another login: while all processors compute, the
    end of a write to the disk waits for the next tick.
    """
    allowed = sorted(os.sched_getaffinity(0))
    if len(allowed) > 1:
        del allowed[os.getpid() % len(allowed)]  # not the same one for all nodes of a machine
        with suppress(PermissionError):  # some sandboxes forbid it, and it is only a courtesy
            os.sched_setaffinity(0, allowed)
