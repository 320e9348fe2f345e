"""A pipe that kills the reading process when the writing process exits.

The kernel sends the signal, because a process that is evaluating a long expression cannot poll. `PR_SET_PDEATHSIG` is
unsuitable: it fires when the spawning thread exits, and the event loop's helper threads are short-lived.

Source: fcntl(2), "Managing signals".
"""

from __future__ import annotations

import fcntl
import os
import select
import signal

F_SETSIG = 10
"""Of Linux; Python has no name for it."""


def kill_with(lifeline: int, pid: int) -> None:
    """Have a process that holds this end of a pipe killed when the other end is closed."""
    fcntl.fcntl(lifeline, fcntl.F_SETOWN, pid)
    fcntl.fcntl(lifeline, F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(lifeline, fcntl.F_SETFL, fcntl.fcntl(lifeline, fcntl.F_GETFL) | os.O_ASYNC)


def die_with(lifeline: int) -> None:
    """Have this process killed when the other end of this pipe is closed.

    Args:
        lifeline: The end to read from. Nothing is ever written to it.
    """
    kill_with(lifeline, os.getpid())
    poll = select.poll()  # select(2) knows no descriptors from 1024 on, and a busy daemon hands over such ones
    poll.register(lifeline, select.POLLIN)
    if poll.poll(0):  # it was closed before the kernel was asked
        os.kill(os.getpid(), signal.SIGKILL)
