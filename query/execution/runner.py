"""Where statements run: at once on the loop if they are short, else in a thread, so that others go on meanwhile.

Nobody knows before how long one takes. It is begun on the loop and stopped when its time is up; what it has done is
forgotten, and it begins anew in a thread. A thread costs 0.16 ms, as much as five short statements.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TypeVar

import apsw
import trio

from query.context.interrupts import CpuBudget, Deadline, run_until, watch
from query.errors import SqlError
from query.execution.replay import Replay
from query.execution.sequences import NoValueLeft
from query.execution.sqlite_errors import translated
from query.execution.turns import Turns, lower_priority
from query.shards.reading.errors import SnapshotTooOld
from query.spill.rows import Pace

T = TypeVar("T")

ON_THE_LOOP_S = 0.004
"""Less than a tick of a busy machine's scheduler."""

TURNS_MAX = 2
"""A job gets another turn if it spent the first one waiting for a processor or importing a module."""

THREADS_MAX = 24
"""Who wants one more waits until another statement is done, if it ever is. Each takes 8 MiB of what the process may
have, for its stack."""

NEVER = float("inf")

CATCH_UP_PAUSES_S = (0.0, 0.02, 0.05, 0.1, 0.2, 0.4, 0.8, 1.6)
"""Before each new try of a job whose snapshot was older than the copies on the holders of a shard."""


class NeedsThread(apsw.InterruptError):
    """A job on the loop is about to wait for other nodes. It begins anew in a thread, and does not count as long."""


class TakesLong(Exception):
    """A statement is not over within its turn, and can be executed by the worker; nothing of it is left here."""


class Runner:
    """Runs what one session has SQLite do.

    Args:
        connection: Its own.
        threads: Shared with the others.
        turns: On the loop.
    """

    def __init__(self, connection: apsw.Connection, threads: trio.CapacityLimiter, turns: Turns) -> None:
        self._sqlite = connection
        self._turns = turns
        self._job_deadline = Deadline(NEVER)
        self._thread_cpu_s = 0.0  # used by the last job in a thread
        self.replay = Replay()
        self._threads = threads
        self.turn_s = ON_THE_LOOP_S
        """For a job on the loop."""
        self.timeout_s = NEVER
        """`statement_timeout`."""
        self.deadline: float | None = None
        """The end of a statement that executes others, on the clock of `time.monotonic`."""
        self.lock_limit_s = NEVER
        """For one wait: `lock_timeout`."""
        self._ends = NEVER  # the time of the job at work
        self._is_cancelled = False
        self._statement = 0
        self.was_aside = False
        """The last job was done in a thread: others have gone on meanwhile."""
        self.may_leave: Callable[[], bool] | None = None
        """Whether the worker can execute the statement that begins: its first job ends with `TakesLong` then."""
        self._pause = trio.CancelScope()
        self.waits_for = ""
        """What a statement waits for at this moment, as PostgreSQL's `wait_event` calls it; "": it does not."""
        self._until = NEVER
        watch(connection)

    def begin_statement(self, statement: int = 0) -> None:
        """Whoever cancels something from now on means the next jobs.

        Args:
            statement: Its hash, by which `Turns` knows it again; 0: it is like no other.
        """
        self._statement = statement
        self._is_cancelled, self.may_leave = False, None

    @property
    def limit_s(self) -> float:
        """The time for the next job or wait."""
        return self.timeout_s if self.deadline is None else max(0.0, self.deadline - time.monotonic())

    def begin_nesting(self) -> None:
        """Let the jobs that follow share one `statement_timeout`, until `deadline` is cleared, and keep them here."""
        self.deadline, self._statement, self.may_leave = time.monotonic() + self.timeout_s, 0, None

    def refuse_late(self) -> None:
        """Raise 57014 if the statement was cancelled or is past its `deadline`."""
        if self._is_cancelled or not self.limit_s:
            raise self._ended()

    def cancel(self) -> None:
        """What runs ends soon; for any task."""
        self._is_cancelled = True
        self._pause.cancel()
        self._job_deadline.expire()

    def refuse_cancelled(self) -> None:
        """Raise 57014 if the statement was."""
        if self._is_cancelled:
            raise self._ended()

    def pace(self) -> Pace:
        """For work of many portions that begins now."""
        ends = time.monotonic() + self.limit_s

        async def between() -> None:
            await trio.lowlevel.checkpoint()
            if self._is_cancelled or time.monotonic() > ends:
                raise self._ended()

        return between

    def pause(self, seconds: float) -> None:
        """Have a job wait. On the loop nobody may: it begins anew in a thread."""
        if self._until != NEVER:
            raise apsw.InterruptError("it has to wait")
        trio.from_thread.run(self._wait, min(seconds, self._ends - time.monotonic()))
        if self._is_cancelled or time.monotonic() >= self._ends:
            self._job_deadline.expire()
            self._job_deadline.check()

    def require_thread(self) -> None:
        """Raise `NeedsThread` if the running job is on the loop."""
        if self._until != NEVER:
            raise NeedsThread("it reads a sharded table")

    async def _wait(self, seconds: float) -> None:
        if self._is_cancelled:  # before the job came here
            return
        self._pause = trio.CancelScope(deadline=trio.current_time() + max(seconds, 0))
        with self._pause, self.waiting("PgSleep"):
            await trio.sleep_forever()

    @contextmanager
    def waiting(self, event: str) -> Iterator[None]:
        """What is done within waits for this, as `waits_for` says it."""
        self.waits_for = event
        try:
            yield
        finally:
            self.waits_for = ""

    async def wait_lock(self, wait: Callable[[], Awaitable[object]], event: str = "transactionid") -> None:
        """Have a statement wait for another transaction.

        Raises:
            SqlError: 57014, as `run`; 55P03, it has waited for too long.
        """
        with self.waiting(event):
            is_over = await self._is_in_time(wait, min(self.limit_s, self.lock_limit_s))
        if is_over:
            return
        if not self._is_cancelled and self.lock_limit_s <= self.limit_s:
            raise SqlError("55P03", "canceling statement due to lock timeout")
        raise self._ended()

    async def wait(self, wait: Callable[[], Awaitable[object]]) -> None:
        """Have a statement wait for something else; raises 57014, as `run`."""
        if not await self._is_in_time(wait, self.limit_s):
            raise self._ended()

    async def _is_in_time(self, wait: Callable[[], Awaitable[object]], seconds: float) -> bool:
        if self._is_cancelled:
            return False
        self._pause = trio.CancelScope(deadline=trio.current_time() + seconds)
        with self._pause:
            await wait()
        return not self._pause.cancelled_caught

    def _ended(self) -> SqlError:
        why = "user request" if self._is_cancelled else "statement timeout"
        return SqlError("57014", f"canceling statement due to {why}")

    def run_now(self, job: Callable[[], T]) -> T:
        """The result of a job that takes a moment.

        Raises:
            InterruptError: It takes longer. What it has left behind is the caller's to take back.
        """
        self._until = time.monotonic() + ON_THE_LOOP_S
        try:
            return self._take_turn(job, ON_THE_LOOP_S)
        finally:
            self._until = NEVER

    def _take_turn(self, job: Callable[[], T], seconds: float) -> T:
        """Run a job on the loop. Python code gets a second turn's time to process what SQLite found in the first."""
        self._job_deadline = CpuBudget(2 * seconds, min(self._until, self._ends))
        return run_until(self._job_deadline, partial(translated, job))

    async def run(
        self,
        job: Callable[[], T],
        *,
        again: Callable[[], object] | None = None,
        is_long: bool = False,
        is_resumed: bool = False,
    ) -> T:
        """The result of a job.

        Args:
            job: Can be begun anew.
            again: Called before that: takes back what the job has left behind.
            is_long: It goes into a thread without a try.
            is_resumed: It continues an earlier job, so it cannot be begun anew.

        Raises:
            SqlError: 57014, it was cancelled, or has taken too long.
            TakesLong: See `may_leave`.
        """
        if self._is_cancelled:
            raise SqlError("57014", "canceling statement due to user request")
        may_leave, self.may_leave = self.may_leave, None
        ends = self._ends = time.monotonic() + self.limit_s
        self.was_aside = False
        if not is_long and (not self._statement or self._turns.gives(self._statement)):
            for _ in range(TURNS_MAX):
                self._until, self._ends, began = time.monotonic() + self.turn_s, ends, time.thread_time()
                modules = len(sys.modules)
                try:
                    return self._take_turn(job, self.turn_s)
                except NoValueLeft:
                    self.may_leave = may_leave  # it begins anew, and may turn out to be long then
                    raise
                except NeedsThread:
                    is_long, stood_still = True, False
                except apsw.InterruptError:
                    stood_still = time.monotonic() > self._until and time.thread_time() - began < self.turn_s / 2
                    stood_still |= len(sys.modules) > modules
                finally:
                    self._until = self._ends = NEVER  # what is done between the jobs has no limit
                if again is not None:
                    again()
                if not stood_still:
                    break
            if self._statement and not is_long:
                self._turns.was_long(self._statement)
        if may_leave is not None and (not is_long or not self._turns.gives(self._statement)) and may_leave():
            raise TakesLong
        try:
            if is_resumed:
                return await self._run_aside(job, ends)
            return await self.replay.run(partial(self._run_until_current, job, again, ends), again)
        finally:
            if may_leave is not None and self._thread_cpu_s > self.turn_s:
                self._turns.was_long(self._statement)

    async def _run_until_current(self, job: Callable[[], T], again: Callable[[], object] | None, ends: float) -> T:
        """Run a job in a thread, and repeat it in a newer snapshot while this node lags behind the holders."""
        for pause_s in CATCH_UP_PAUSES_S:
            try:
                return await self._run_aside(job, ends)
            except SnapshotTooOld:
                if self._sqlite.in_transaction:
                    raise
            if again is not None:
                again()
            if not await self._is_in_time(partial(trio.sleep, pause_s), max(0.0, ends - time.monotonic())):
                raise self._ended()
        return await self._run_aside(job, ends)

    async def _run_aside(self, job: Callable[[], T], ends: float) -> T:
        self.refuse_cancelled()
        self._ends, self.was_aside, self._job_deadline = ends, True, Deadline(ends)
        try:
            return await trio.to_thread.run_sync(self._run_in_thread, job, limiter=self._threads)
        except apsw.InterruptError as error:
            raise self._ended() from error
        finally:
            self._ends = NEVER

    def _run_in_thread(self, job: Callable[[], T]) -> T:
        lower_priority()
        began = time.thread_time()
        try:
            self._job_deadline.check()  # it may have waited long for the thread
            return run_until(self._job_deadline, partial(translated, job))
        finally:
            self._thread_cpu_s = time.thread_time() - began

    async def run_between(self, job: Callable[[], T], *, is_long: bool) -> T:
        """`run` what is no part of the statement that follows: neither its time, nor a reason for it to leave."""
        before = self.timeout_s, self.deadline, self.may_leave, self._statement
        self.timeout_s, self.deadline, self.may_leave, self._statement = NEVER, None, None, 0
        try:
            return await self.run(job, is_long=is_long)
        finally:
            self.timeout_s, self.deadline, self.may_leave, self._statement = before
