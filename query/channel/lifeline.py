"""A pipe whose reader dies when its writer does, whatever the reader is doing.

The kernel sends the signal, for a process that is busy with one long expression gets round to nothing by itself. (The
usual `PR_SET_PDEATHSIG` goes by the thread that started the process, and a loop's threads come and go.)

Source: fcntl(2), "Managing signals".
"""

from __future__ import annotations

import fcntl
import os
import select
import signal

F_SETSIG = 10
"""Of Linux; Python has no name for it."""


def die_with(lifeline: int) -> None:
    """Have this process killed when the other end of this pipe is closed.

    Args:
        lifeline: The end to read from. Nothing is ever written to it.
    """
    fcntl.fcntl(lifeline, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(lifeline, F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(lifeline, fcntl.F_SETFL, fcntl.fcntl(lifeline, fcntl.F_GETFL) | os.O_ASYNC)
    poll = select.poll()  # select(2) knows no descriptors from 1024 on, and a busy daemon hands over such ones
    poll.register(lifeline, select.POLLIN)
    if poll.poll(0):  # it was closed before the kernel was asked
        os.kill(os.getpid(), signal.SIGKILL)
