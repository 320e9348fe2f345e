"""The clock of coroutine unit tests. It skips idle time, and leaves out stalls of the process.

trio's `MockClock` jumps whenever all tasks wait, so it suits only tests without threads and sockets (the `autojump`
mark). This clock also serves tests with loopback sockets, real disks and worker threads: it skips time in small steps,
and only while the kernel reports that no thread of the process is at work.
"""

import threading
from pathlib import Path

import trio

from mesh.loop.clock import NodeClock, boottime

STEP_S = 0.05
"""The most that one skip, or one stall of any length, adds to the time."""

QUIET_S = 0.005
"""The real time for which the loop waits for input before a skip."""


class VirtualClock(NodeClock):
    def __init__(self):
        super().__init__(self._advance)
        self._real = self._virtual = boottime()
        self._children = _children()

    def _advance(self):
        before, self._real = self._real, boottime()
        self._virtual += min(self._real - before, STEP_S)
        return self._virtual

    def deadline_to_sleep_time(self, deadline):
        arrivals = self.poller
        if arrivals is None or arrivals.trio_waits_for_idleness or self._failure is not None:
            return super().deadline_to_sleep_time(deadline)
        was_idle = False
        while (left_s := self._remaining_s(deadline)) > 0:
            began = boottime()
            if arrivals.wait(min(left_s, QUIET_S)):
                self._has_polled = True
                return 0.0
            deadline = arrivals.trio_deadline()
            is_quiet = boottime() - began >= QUIET_S
            if was_idle and is_quiet:  # checked before the wait, so that a thread's last message has arrived
                skip_s = max(0.0, min(self._remaining_s(deadline), STEP_S))
                self._virtual += skip_s
            was_idle = is_quiet and not _is_a_thread_working() and _children() <= self._children
        return left_s


def _thread_files(name):
    for folder in Path("/proc/self/task").iterdir():
        try:
            yield int(folder.name), (folder / name).read_text()
        except FileNotFoundError, ProcessLookupError:  # the thread has ended
            continue


def _is_a_thread_working():
    """Return whether another thread is runnable or waits for the disk."""
    me = threading.get_native_id()
    return any(thread != me and text.rpartition(") ")[2][:1] != "S" for thread, text in _thread_files("stat"))


def _children():
    """Return the child processes. Those that a test starts live in real time."""
    return {pid for _, text in _thread_files("children") for pid in text.split()}


def run(main):
    clock = VirtualClock()
    return trio.run(main, clock=clock, instruments=[clock])
