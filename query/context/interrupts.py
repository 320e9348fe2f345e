"""Safe points: the only places where a running statement is stopped.

Each thread has a current deadline. SQLite's progress handler tests it, and so do `check` and `checked`, which belong in
every loop or recursion whose length a client controls. No exception is raised by a signal or from another thread, so
the code between two safe points always runs to its end.

SQLite goes on after an exception in a virtual table's `BestIndexObject`, `Eof` or `Close`, so those have no safe point.

Source: PostgreSQL, `CHECK_FOR_INTERRUPTS` and `HOLD_INTERRUPTS` in `miscadmin.h`.
"""

from __future__ import annotations

import threading
import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import chain, compress
from math import inf
from operator import length_hint
from time import monotonic, thread_time

import apsw

from query.errors import SqlError

STEPS = 5000
"""SQLite instructions between two calls of the progress handler: about 0.2 ms."""

ITEMS = 64
"""Items that `checked` yields between two safe points."""

BRIEF_S = 0.008

TRIES = 2
"""Of a brief call. The first one may have imported a module or collected garbage."""


class CpuBudgetExceeded(Exception):
    """Raised when a function that was called with a CPU time limit reaches it before returning."""


class Deadline:
    """The monotonic time at which a statement's running work must be interrupted. Any thread may change it."""

    def __init__(self, at: float) -> None:
        self.at = at
        self.has_fired = False
        """A safe point has told the job to stop."""

    def expire(self) -> None:
        """Stop the job at its next safe point."""
        self.at = -inf

    def is_reached(self) -> bool:
        return monotonic() > self.at

    def stops_sqlite(self) -> bool:
        return self.is_reached()

    def check(self) -> None:
        """Raise InterruptError if the job has to stop."""
        self.has_fired = self.has_fired or self.is_reached()
        if self.has_fired:
            raise _interrupted()


class CpuBudget(Deadline):
    """A limit on how long SQL work may occupy the event loop. It counts CPU time, so machine load does not affect it.

    Args:
        sqlite_until: A monotonic time after which SQLite is stopped even if CPU time is left, as on a slow disk.
    """

    def __init__(self, seconds: float, sqlite_until: float = inf) -> None:
        super().__init__(monotonic() + seconds)
        self._cpu_until, self._sqlite_until = thread_time() + seconds, sqlite_until

    def expire(self) -> None:
        self.at = self._cpu_until = -inf

    def is_reached(self) -> bool:
        if (now := monotonic()) > self.at:  # reading the CPU time takes a system call
            self.at = now + self._cpu_until - thread_time()
        return now > self.at

    def stops_sqlite(self) -> bool:
        return monotonic() > self._sqlite_until or self.is_reached()


_NO_DEADLINE = Deadline(inf)


class _Current(threading.local):
    deadline = _NO_DEADLINE


_current = _Current()


def _interrupted() -> apsw.InterruptError:
    return apsw.InterruptError("the job was cancelled or has reached its deadline")


def run_until[T](deadline: Deadline, job: Callable[[], T]) -> T:
    """Run a job under a deadline.

    Once the deadline has fired, the job's result or SQL error is discarded. SQLite reports some interrupts as other
    errors, which the job may have handled as such.

    Raises:
        InterruptError: The job was stopped at a safe point.
    """
    before, _current.deadline = _current.deadline, deadline
    try:
        result = job()
    except (apsw.Error, SqlError, SystemError) as error:
        if not deadline.has_fired:
            raise
        _current.deadline = before
        _release_frames(error)
        raise _interrupted() from error
    finally:
        _current.deadline = before
    if deadline.has_fired:
        raise _interrupted()
    return result


def _release_frames(error: BaseException | None) -> None:
    """Free the job's local variables. A cursor among them would keep the connection on its old snapshot."""
    while error is not None:
        traceback.clear_frames(error.__traceback__)
        error = error.__context__


def check() -> None:
    """Raise InterruptError if this thread's job has to stop."""
    if monotonic() > _current.deadline.at:
        _current.deadline.check()


def checked[T](items: Iterable[T]) -> Iterable[T]:
    """Iterate once, with a safe point at the start and after every `ITEMS` items. Nothing is read ahead."""
    check()
    if length_hint(items, ITEMS + 1) <= ITEMS:
        return items
    return compress(items, chain.from_iterable(iter(_admit_items, None)))


def _admit_items() -> Sequence[bool]:
    check()
    return (True,) * ITEMS


def raise_if_fired() -> None:
    """Raise InterruptError if an earlier safe point has told the job to stop."""
    if _current.deadline.has_fired:
        raise _interrupted()


def watch(connection: apsw.Connection) -> None:
    """Make a connection's statements obey the deadline of the thread that runs them."""
    connection.set_progress_handler(_on_progress, STEPS)


def _on_progress() -> bool:
    deadline = _current.deadline
    if deadline.stops_sqlite():
        deadline.has_fired = True
        deadline.expire()
    return deadline.has_fired


@contextmanager
def held() -> Iterator[Deadline]:
    """Switch off all safe points within the block. Yield the suspended deadline."""
    before, _current.deadline = _current.deadline, _NO_DEADLINE
    try:
        yield before
    finally:
        _current.deadline = before


def give_way() -> None:
    """Announce long work without safe points. A job on the event loop stops here, to be restarted elsewhere."""
    if isinstance(_current.deadline, CpuBudget):
        _current.deadline.expire()
    check()


def call_briefly[T](function: Callable[..., T], arguments: Sequence[object], seconds: float = BRIEF_S) -> T:
    """Call a function with a CPU budget. There is none outside the main thread, where no other session waits.

    Raises:
        CpuBudgetExceeded: The call takes longer.
    """
    check()
    if threading.current_thread() is not threading.main_thread():
        return function(*arguments)
    for _ in range(TRIES):
        with suppress(apsw.InterruptError):
            return run_until(CpuBudget(seconds), partial(function, *arguments))
    raise CpuBudgetExceeded
