"""Threads for what is done with every piece of a file, without the turns of trio's loop that `trio.to_thread` takes.

That one lets the loop turn once before a thread begins, and twice until its end is told. A MiB that is stored passes
through five threads, on nodes whose processors have better things to do. Here whoever waits is woken between two turns.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, TypeVar

import trio

from mesh.loop.clock import NodeClock
from mesh.loop.poller import Arrivals

T = TypeVar("T")

_BELL = trio.lowlevel.RunVar["_Bell | None"]("the bell of threads")


class Threads:
    """So many at once; who comes when all are at work waits for one.

    They know nothing of trio, so what they do cannot call back into the loop.
    """

    def __init__(self, count: int) -> None:
        self._count = count
        self._limiter = trio.CapacityLimiter(count)

    async def run(self, do: Callable[[], T]) -> T:
        """Have it done in a thread, and return what comes of it. A cancellation waits for the end."""
        bell = _bell()
        if bell is None:
            return await trio.to_thread.run_sync(do, limiter=self._limiter)
        await trio.lowlevel.checkpoint_if_cancelled()
        place = object()
        try:
            self._limiter.acquire_on_behalf_of_nowait(place)
        except trio.WouldBlock:
            await self._limiter.acquire_on_behalf_of(place)
        try:
            return await bell.result_of(do)
        finally:
            self._limiter.release_on_behalf_of(place)

    async def end(self) -> None:
        """Wait until nobody is at work; nobody can be from then on."""
        for _ in range(self._count):
            await self._limiter.acquire_on_behalf_of(object())


class _Bell:
    """Tells one loop that threads are done."""

    def __init__(self, arrivals: Arrivals) -> None:
        self._arrivals = arrivals
        self._done: list[tuple[trio.lowlevel.Task, Any]] = []  # with what is to be returned or raised there
        self._lock = threading.Lock()  # who is woken may end the loop, and with it the pipe
        self._bell, self._rope = os.pipe()
        os.set_blocking(self._bell, False)

    async def result_of(self, do: Callable[[], T]) -> T:
        task = trio.lowlevel.current_task()
        trio.lowlevel.start_thread_soon(do, lambda result: self._ring(task, result))  # a name costs two calls
        result: T = await trio.lowlevel.wait_task_rescheduled(lambda _: trio.lowlevel.Abort.FAILED)
        return result

    def _ring(self, task: trio.lowlevel.Task, result: Any) -> None:
        """In the thread."""
        with self._lock:
            self._done.append((task, result))
            if len(self._done) == 1:
                os.write(self._rope, b"\0")

    def _wake(self) -> bool:
        with self._lock:
            done, self._done = self._done, []
            with suppress(BlockingIOError):
                os.read(self._bell, 1)
        for task, result in done:
            trio.lowlevel.reschedule(task, result)
        return True

    async def listen(self) -> None:
        """Until the loop ends."""
        try:
            await self._arrivals.each(self._bell, self._wake)
        finally:
            os.close(self._bell)
            os.close(self._rope)


def _bell() -> _Bell | None:
    """This loop's; None where descriptors are read by trio alone."""
    try:
        return _BELL.get()
    except LookupError:
        clock = trio.lowlevel.current_clock()
        arrivals = clock.arrivals if isinstance(clock, NodeClock) else None
        _BELL.set(bell := None if arrivals is None else _Bell(arrivals))
        if bell is not None:
            trio.lowlevel.spawn_system_task(bell.listen)
        return bell
