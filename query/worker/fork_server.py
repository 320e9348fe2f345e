"""A fork server, which starts processes within milliseconds by forking an idle process with the code preloaded.

A new interpreter needs half a second for its imports. A process with threads or an open database cannot fork safely:
the locks of other threads would stay locked, and SQLite would assume file locks that the child lacks. So the fork
server is split off at startup. It shares the loaded code with its parent.
"""

from __future__ import annotations

import gc
import os
import signal
import socket
import traceback
from collections.abc import Callable, Sequence
from typing import NoReturn

Work = Callable[[Sequence[int]], None]
"""What such a process does, with the descriptors that it is given."""

DESCRIPTORS_MAX = 8


class ForkServer:
    """Forks worker processes, and exits with its parent. Create it before starting threads or opening databases.

    Args:
        work: The main function of each child.
        others: File descriptors that the children must not inherit, because that would delay EOF at the other end.
    """

    def __init__(self, work: Work, others: Sequence[int]) -> None:
        self._end, its = socket.socketpair()
        gc.freeze()  # to look through what is shared would make copies of it
        if os.fork() == 0:
            for descriptor in (self._end.detach(), *others):
                os.close(descriptor)
            _serve(its, work)
        its.close()

    def begin(self, descriptors: Sequence[int]) -> None:
        """Have a process begin that has these descriptors; they are its own."""
        socket.send_fds(self._end, [b"."], list(descriptors))

    def close(self) -> None:
        """No more are wanted; those that there are go on."""
        self._end.close()


def _serve(end: socket.socket, work: Work) -> NoReturn:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # a terminal sends it to all; the first process sees to the end
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # nobody asks how they have ended
    while True:
        said, descriptors, _, _ = socket.recv_fds(end, 1, DESCRIPTORS_MAX)
        if not said:
            os._exit(0)
        if os.fork() == 0:
            end.close()
            _begin(work, descriptors)
        for descriptor in descriptors:
            os.close(descriptor)


def _begin(work: Work, descriptors: Sequence[int]) -> NoReturn:
    """Whatever happens, nothing of the process that it was forked off goes on here."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    status = 1
    try:
        work(descriptors)
        status = 0
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(status)
