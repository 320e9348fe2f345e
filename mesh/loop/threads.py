"""A thread pool for work on file chunks, with less scheduling overhead than `trio.to_thread`.

`trio.to_thread` takes one event-loop iteration to start a job and two to report its end, and each stored MiB passes
through five jobs. Here the waiting task is rescheduled directly, between two iterations.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import trio

from mesh.loop.clock import NodeClock
from mesh.loop.poller import DirectPoller

_WAKEUP_PIPE = trio.lowlevel.RunVar["_WakeupPipe | None"]("thread pool wake-up pipe")


class Threads:
    """A pool that runs at most `count` jobs in threads at once. Further callers wait.

    The threads have no trio context, so a job cannot call back into the event loop.
    """

    def __init__(self, count: int) -> None:
        self._count = count
        self._limiter = trio.CapacityLimiter(count)

    async def run[T](self, function: Callable[[], T]) -> T:
        """Run `function` in a thread and return its result. Cancellation waits for the job to finish."""
        pipe = _wakeup_pipe()
        if pipe is None:
            return await trio.to_thread.run_sync(function, limiter=self._limiter)
        await trio.lowlevel.checkpoint_if_cancelled()
        borrower = object()
        try:
            self._limiter.acquire_on_behalf_of_nowait(borrower)
        except trio.WouldBlock:
            await self._limiter.acquire_on_behalf_of(borrower)
        try:
            return await pipe.run(function)
        finally:
            self._limiter.release_on_behalf_of(borrower)

    async def shutdown(self) -> None:
        """Wait for running jobs to finish, and block all further jobs."""
        for _ in range(self._count):
            await self._limiter.acquire_on_behalf_of(object())


class _WakeupPipe:
    """A wake-up pipe through which worker threads report finished jobs to one event loop."""

    def __init__(self, poller: DirectPoller) -> None:
        self._poller = poller
        self._done: list[tuple[trio.lowlevel.Task, Any]] = []  # each waiting task with its result or exception
        self._lock = threading.Lock()  # a woken task may end the loop, which closes the pipe
        self._read_fd, self._write_fd = os.pipe()
        os.set_blocking(self._read_fd, False)

    async def run[T](self, function: Callable[[], T]) -> T:
        task = trio.lowlevel.current_task()
        trio.lowlevel.start_thread_soon(
            function, lambda result: self._notify(task, result)
        )  # naming it costs two calls
        result: T = await trio.lowlevel.wait_task_rescheduled(lambda _: trio.lowlevel.Abort.FAILED)
        return result

    def _notify(self, task: trio.lowlevel.Task, result: Any) -> None:
        """Queue a job's result and wake the event loop. Runs in the worker thread."""
        with self._lock:
            self._done.append((task, result))
            if len(self._done) == 1:
                os.write(self._write_fd, b"\0")

    def _wake(self) -> bool:
        with self._lock:
            done, self._done = self._done, []
            with suppress(BlockingIOError):
                os.read(self._read_fd, 1)
        for task, result in done:
            trio.lowlevel.reschedule(task, result)
        return True

    async def listen(self) -> None:
        """Reschedule the tasks whose jobs have finished, until the event loop ends."""
        try:
            await self._poller.watch_readable(self._read_fd, self._wake)
        finally:
            os.close(self._read_fd)
            os.close(self._write_fd)


def _wakeup_pipe() -> _WakeupPipe | None:
    """Return the pipe through which pool threads wake this event loop when a job ends, creating it on first use.

    Return None if the loop has no `DirectPoller` to watch the pipe.
    """
    try:
        return _WAKEUP_PIPE.get()
    except LookupError:
        clock = trio.lowlevel.current_clock()
        poller = clock.poller if isinstance(clock, NodeClock) else None
        _WAKEUP_PIPE.set(pipe := None if poller is None else _WakeupPipe(poller))
        if pipe is not None:
            trio.lowlevel.spawn_system_task(pipe.listen)
        return pipe
