"""Fairness between sessions: keep slow statements off the event loop, and lower the priority of their threads."""

from __future__ import annotations

import os
import threading
from contextlib import suppress

PASSES = 50
"""Times that a slow statement skips the event loop before another try: with fewer rows or warm caches it may fit."""

LONG_ONES_MAX = 1000

NICENESS = 5
"""The nice value of threads that run long statements, so that the event loop and the daemon go first.

It is moderate, because a thread that waits for a CPU may be holding the GIL.
"""


class SlowStatements:
    """Remembers the statements of one process that recently exceeded their time slice on the event loop."""

    def __init__(self) -> None:
        self._passes: dict[int, int] = {}  # remaining skips of the event loop, by statement hash

    def gives(self, statement: int) -> bool:
        """Return whether to try this statement on the event loop. A recently slow one would delay other sessions."""
        left = self._passes.get(statement, 0)
        if left > 1:
            self._passes[statement] = left - 1
        elif left:
            del self._passes[statement]
        return not left

    def __contains__(self, statement: int) -> bool:
        return statement in self._passes

    def was_long(self, statement: int) -> None:
        """Record that a statement exceeded its time slice."""
        self._passes[statement] = PASSES
        if len(self._passes) > LONG_ONES_MAX:
            del self._passes[next(iter(self._passes))]


def lower_priority() -> None:
    """Lower the scheduling priority of the calling thread, and of threads that it starts."""
    if os.sched_getscheduler(0) != os.SCHED_IDLE:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
    thread = threading.get_native_id()
    os.setpriority(os.PRIO_PROCESS, thread, max(NICENESS, os.getpriority(os.PRIO_PROCESS, thread)))  # never raise it


def spare_a_processor() -> None:
    """Keep the calling thread, and threads that it starts, off one CPU if there are several.

    Nice values have no effect against kernel threads or other login sessions: while all CPUs are busy, the completion
    of a disk write waits for the next scheduler tick.
    """
    allowed = sorted(os.sched_getaffinity(0))
    if len(allowed) > 1:
        del allowed[os.getpid() % len(allowed)]  # nodes on one machine should not all spare the same CPU
        with suppress(PermissionError):  # some sandboxes forbid it, and it is only a courtesy
            os.sched_setaffinity(0, allowed)
