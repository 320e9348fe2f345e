"""A dedicated worker thread for short, frequent jobs.

A round trip through trio's thread pool takes several event-loop iterations. Here it takes one, because the thread
signals completion through a pipe that the waiting task reads.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from queue import SimpleQueue
from types import TracebackType
from typing import Any, Generic, TypeVar

import trio

from mesh.loop.clock import whenever_readable

T = TypeVar("T")


class DedicatedThread:
    """A worker thread that runs one blocking job at a time for a trio task.

    Usage: `async with DedicatedThread("log") as thread: await thread.run(…)`.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._work: SimpleQueue[_Work[Any] | None] = SimpleQueue()
        self._under_way: _Work[Any] | None = None

    async def __aenter__(self) -> DedicatedThread:
        self._bell, self._rope = os.pipe()
        os.set_blocking(self._bell, False)
        self._thread = threading.Thread(target=self._serve, name=self._name, daemon=True)
        self._thread.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._work.put(None)
        self._thread.join()  # the thread is idle, so this does not block
        os.close(self._bell)
        os.close(self._rope)

    async def run(self, do: Callable[[], T]) -> T:
        """Run `do` in the thread and return its result. Cancellation waits for the job to finish."""
        self.start(do)
        result: T = await self.finished()
        return result

    def start(self, do: Callable[[], Any]) -> None:
        """Start `do` in the thread. A task must collect the result with `finished` or `pass_on`."""
        assert self._under_way is None, "one piece of work at a time"
        self._under_way = _Work(do)
        self._work.put(self._under_way)

    def do_within(self, limit_s: float, do: Callable[[], Any]) -> bool:
        """Run `do` in the thread, blocking the event loop for up to `limit_s`. Return whether it succeeded in time.

        On success its return value is discarded. If it failed or is still running, a task must collect the outcome with
        `finished` or `pass_on`.
        """
        assert self._under_way is None, "one piece of work at a time"
        self._under_way = work = _Work(do, is_watched=True)
        self._work.put(work)
        if not work.ends_within(limit_s):
            return False
        if work.has_failed:
            os.write(self._rope, b"\0")
            return False
        self._under_way = None
        return True

    async def pass_on(self, is_routine: Callable[[], bool], ended: Callable[[], None]) -> None:
        """Report the thread's finished jobs to a callback, which is cheaper than waking the calling task for each.

        Return when a job fails or needs more than the callback. The caller then collects its result with `finished`.

        Args:
            is_routine: Returns whether calling `ended` is enough to handle the job that just succeeded.
            ended: The callback. It must not block, and may start the next job.
        """

        def ring() -> bool:
            assert self._under_way is not None, "the bell rings for some work alone"
            if self._under_way.has_failed or not is_routine():
                return False
            os.read(self._bell, 1)
            self._under_way = None
            ended()
            return True

        try:
            await whenever_readable(self._bell, ring)
        except trio.Cancelled:
            if self._under_way is None:  # otherwise `finished` waits for the running job
                raise

    async def finished(self) -> Any:
        """Wait for the current or next job and return its result.

        Cancellation waits for a running job, because a write cannot be undone.
        """
        try:
            await trio.lowlevel.wait_readable(self._bell)
        except trio.Cancelled:
            if self._under_way is None:
                raise
            with trio.CancelScope(shield=True):
                await trio.lowlevel.wait_readable(self._bell)
        os.read(self._bell, 1)
        assert self._under_way is not None, "the bell rings for some work alone"
        done, self._under_way = self._under_way, None
        return done.result()

    def _serve(self) -> None:
        while (work := self._work.get()) is not None:
            work.carry_out()
            if not work.was_watched():
                os.write(self._rope, b"\0")


class _Work(Generic[T]):
    """A job for the worker thread, and its result or exception."""

    def __init__(self, do: Callable[[], T], *, is_watched: bool = False) -> None:
        self._do = do
        self._results: list[T] = []
        self._error: BaseException | None = None
        self._watching = [True] if is_watched else []  # popped on completion or timeout, whichever is first
        self._end = threading.Lock()
        if is_watched:
            self._end.acquire()

    @property
    def has_failed(self) -> bool:
        return self._error is not None

    def ends_within(self, limit_s: float) -> bool:
        """Block until the worker thread finishes this job, or return False after `limit_s`.

        After a timeout, the thread reports completion through the pipe that wakes the event loop.
        """
        if self._end.acquire(timeout=limit_s):
            return True
        try:
            self._watching.pop()
        except IndexError:
            return self._end.acquire()  # the job is completing right now
        return False

    def was_watched(self) -> bool:
        """Return whether the event loop's thread is blocked waiting for this finished job, and if so unblock it."""
        try:
            self._watching.pop()
        except IndexError:
            return False
        self._end.release()
        return True

    def carry_out(self) -> None:
        try:
            self._results.append(self._do())
        except BaseException as error:  # raised again in the waiting task
            self._error = error

    def result(self) -> T:
        if self._error is not None:
            raise self._error
        return self._results[0]
