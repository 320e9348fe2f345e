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
from typing import Any

import trio

from mesh.loop.clock import watch_readable


class DedicatedThread:
    """A worker thread that runs one blocking job at a time for a trio task.

    Usage: `async with DedicatedThread("log") as thread: await thread.run(…)`.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._work: SimpleQueue[_Work[Any] | None] = SimpleQueue()
        self._current: _Work[Any] | None = None

    async def __aenter__(self) -> DedicatedThread:
        self._read_fd, self._write_fd = os.pipe()
        os.set_blocking(self._read_fd, False)
        self._thread = threading.Thread(target=self._serve, name=self._name, daemon=True)
        self._thread.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._work.put(None)
        self._thread.join()  # the thread is idle, so this does not block
        os.close(self._read_fd)
        os.close(self._write_fd)

    async def run[T](self, function: Callable[[], T]) -> T:
        """Run `function` in the thread and return its result. Cancellation waits for the job to finish."""
        self.start(function)
        result: T = await self.wait_result()
        return result

    def start(self, function: Callable[[], Any]) -> None:
        """Start `function` in the thread. A task collects the result with `wait_result` or `forward_completions`."""
        assert self._current is None, "the thread runs one job at a time"
        self._current = _Work(function)
        self._work.put(self._current)

    def run_blocking(self, limit_s: float, function: Callable[[], Any]) -> bool:
        """Run `function` in the thread, blocking the loop for up to `limit_s`. Return whether it succeeded in time.

        On success its return value is discarded. If it failed or is still running, a task must collect the outcome with
        `wait_result` or `forward_completions`.
        """
        assert self._current is None, "the thread runs one job at a time"
        self._current = work = _Work(function, has_waiter=True)
        self._work.put(work)
        if not work.wait(limit_s):
            return False
        if work.has_failed:
            os.write(self._write_fd, b"\0")
            return False
        self._current = None
        return True

    async def forward_completions(self, is_routine: Callable[[], bool], on_done: Callable[[], None]) -> None:
        """Report the thread's finished jobs to a callback, which is cheaper than waking the calling task for each.

        Return when a job fails or needs more than the callback. The caller then collects its result with `wait_result`.

        Args:
            is_routine: Returns whether calling `on_done` is enough to handle the job that just succeeded.
            on_done: The callback. It must not block, and may start the next job.
        """

        def on_readable() -> bool:
            assert self._current is not None, "the pipe is written only when a job finishes"
            if self._current.has_failed or not is_routine():
                return False
            os.read(self._read_fd, 1)
            self._current = None
            on_done()
            return True

        try:
            await watch_readable(self._read_fd, on_readable)
        except trio.Cancelled:
            if self._current is None:  # otherwise `wait_result` waits for the running job
                raise

    async def wait_result(self) -> Any:
        """Wait for the current or next job and return its result.

        Cancellation waits for a running job, because a write cannot be undone.
        """
        try:
            await trio.lowlevel.wait_readable(self._read_fd)
        except trio.Cancelled:
            if self._current is None:
                raise
            with trio.CancelScope(shield=True):
                await trio.lowlevel.wait_readable(self._read_fd)
        os.read(self._read_fd, 1)
        assert self._current is not None, "the pipe is written only when a job finishes"
        done, self._current = self._current, None
        return done.result()

    def _serve(self) -> None:
        while (work := self._work.get()) is not None:
            work.execute()
            if not work.release_waiter():
                os.write(self._write_fd, b"\0")


class _Work[T]:
    """A job for the worker thread, and its result or exception."""

    def __init__(self, function: Callable[[], T], *, has_waiter: bool = False) -> None:
        self._do = function
        self._results: list[T] = []
        self._error: BaseException | None = None
        self._waiter_token = [True] if has_waiter else []  # popped on completion or timeout, whichever is first
        self._done_lock = threading.Lock()
        if has_waiter:
            self._done_lock.acquire()

    @property
    def has_failed(self) -> bool:
        return self._error is not None

    def wait(self, limit_s: float) -> bool:
        """Block until the worker thread finishes this job, or return False after `limit_s`.

        After a timeout, the thread reports completion through the pipe that wakes the event loop.
        """
        if self._done_lock.acquire(timeout=limit_s):
            return True
        try:
            self._waiter_token.pop()
        except IndexError:
            return self._done_lock.acquire()  # the job is completing right now
        return False

    def release_waiter(self) -> bool:
        """Return whether the event loop's thread is blocked waiting for this finished job, and if so unblock it."""
        try:
            self._waiter_token.pop()
        except IndexError:
            return False
        self._done_lock.release()
        return True

    def execute(self) -> None:
        try:
            self._results.append(self._do())
        except BaseException as error:  # raised again in the waiting task
            self._error = error

    def result(self) -> T:
        if self._error is not None:
            raise self._error
        return self._results[0]
