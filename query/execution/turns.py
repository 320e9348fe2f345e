"""Ends statements wherever they are, even where they compute in Python and SQLite asks nobody.

SQLite looks at the clock between two steps of its machine. A single call of a function can take minutes. So a timer of
the kernel runs beside each statement on the loop, and its signal ends whatever Python does at that moment. In a thread
an exception does so that another one raises there.
"""

from __future__ import annotations

import ctypes
import os
import signal
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from types import FrameType
from typing import TypeVar

import apsw

from query.context import cpu_budget
from query.store import equal_values

T = TypeVar("T")

AGAIN_S = 0.02
"""Where nobody can be told of an error, as when an object is freed, Python passes over it: then it is raised again."""

PASSES = 50
"""A statement is quicker when there are fewer rows, and slower the first time."""

LONG_ONES_MAX = 1000

NICENESS = 5
"""Of threads that compute for long: the loop, the daemon and whoever else has a moment's work go first. Not more: a
thread that waits for a processor may hold Python's lock meanwhile."""


class Turns:
    """Of one process; they end by themselves once `watch` was called."""

    def __init__(self) -> None:
        self._is_watching = False
        self._is_taken = self._is_over = False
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

    def watch(self) -> None:
        """Have the signal from now on; for the main thread, where the loop has to be."""
        signal.signal(signal.SIGALRM, self._end)
        cpu_budget.watch()
        self._is_watching = True

    def take(self, job: Callable[[], T], seconds: float) -> T:
        """The result of a job on the loop.

        Raises:
            InterruptError: It took longer than that.
        """
        if not self._is_watching:
            return job()
        signal.setitimer(signal.ITIMER_REAL, seconds, AGAIN_S)
        try:
            self._is_taken, self._is_over = True, False
            result = job()
        except SystemError as error:  # see `Aside.run`
            if self._is_over:
                raise apsw.InterruptError("its turn is over") from error
            raise
        finally:
            self._is_taken = False
            signal.setitimer(signal.ITIMER_REAL, 0)
        return result

    def _end(self, _signal: int, frame: FrameType | None) -> None:
        if _is_within_index(frame) or _is_importing(frame):
            return
        if self._is_taken and frame is not None and frame.f_code is not TAKE:  # else it has ended in this very moment
            self._is_over = True
            raise apsw.InterruptError("its turn is over")


TAKE = Turns.take.__code__


def _is_within_index(frame: FrameType | None) -> bool:
    """There it may be a write that is ended: see `whole_writes`."""
    return frame is not None and frame.f_globals is vars(equal_values)


def _is_importing(frame: FrameType | None) -> bool:
    """An import that is ended may keep Python's lock for all imports, and the thread would wait for it for ever."""
    while frame is not None and frame.f_code is not TAKE:
        if frame.f_code.co_filename == "<frozen importlib._bootstrap>":
            return True
        frame = frame.f_back
    return False


class _Current(threading.local):
    aside: Aside | None = None  # the one that last ran a job in this thread


_current = _Current()


def uninterrupted() -> AbstractContextManager[None]:
    """Postpone `Aside.end` until the block is over. The block must be short, or watch for a cancel itself.

    A job must use `Future`, `Condition`, `Event` and `trio.from_thread` only inside this block. An asynchronous
    exception can leave the lock of the first three held, and the task that waits for the thread asleep forever.
    """
    return nullcontext() if _current.aside is None else _current.aside.postponing()


class Aside:
    """A job in a thread, one after the other; `end` is for any other thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._thread = 0
        self._is_ended = False
        self.used_s = 0.0
        """Of a processor, by the last job. The clock would tell how busy the loop is, whose thread goes first."""

    def begin(self) -> None:
        """A job is to follow; from now on it can be ended."""
        self._is_ended, self.used_s = False, 0.0

    def run(self, job: Callable[[], T]) -> T:
        """The result of the job.

        Raises:
            InterruptError: It was ended.
        """
        thread, began = threading.get_ident(), time.thread_time()
        lower_priority()
        _current.aside = self
        with self._lock:
            if self._is_ended:
                raise apsw.InterruptError("it was ended before it began")
            self._thread = thread
        try:
            return job()
        except SystemError as error:  # raised where SQLite takes no errors: when it asks whether there is another row
            if self._is_ended:
                raise apsw.InterruptError("it was ended") from error
            raise
        finally:
            if self._is_left():
                _spare_the_next()
            self.used_s = time.thread_time() - began

    @contextmanager
    def postponing(self) -> Iterator[None]:
        """See `uninterrupted`. An exception that `end` has already sent is raised before the block begins."""
        thread = threading.get_ident()
        with self._lock:
            if is_outermost := self._thread == thread:
                self._thread = 0
        try:
            yield
        finally:
            if is_outermost:
                with self._lock:
                    if self._is_ended:
                        raise apsw.InterruptError("it was ended")
                    self._thread = thread

    def _is_left(self) -> bool:
        """The thread is free from now on; returns whether the job was ended meanwhile."""
        with self._lock:
            self._thread = 0
            return self._is_ended

    def end(self) -> None:
        """If there is no job nothing happens."""
        with self._lock:
            self._is_ended = True
            if self._thread:
                _raise(self._thread)
                self._thread = 0


def release_frames(interrupt: BaseException) -> None:
    """Free the local variables of an interrupted job.

    The job may have opened a cursor that no `with` block had taken yet. The traceback would keep that cursor, and
    the cursor would keep the connection on its old snapshot until the next garbage collection.
    """
    error: BaseException | None = interrupt
    while error is not None:
        traceback.clear_frames(error.__traceback__)
        error = error.__context__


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


def _raise(thread: int) -> None:
    """Between two steps of Python in that thread."""
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(apsw.InterruptError))


def _spare_the_next() -> None:
    """Have what may have come too late raised here, and not in the thread's next job.

    To take it back would be shorter. But Python 3.11 goes on looking for it then, at each step, as long as it runs, and
    stands still as soon as somebody traces or profiles it.
    """
    with suppress(apsw.InterruptError):
        for _ in range(100):  # it looks at each turn
            pass
