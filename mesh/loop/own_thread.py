"""A thread of one's own, for short work that is done all day long.

trio's pool of threads is for work that is rare: each hop there and back takes several turns of the loop. This one takes
a single one, by a pipe that the waiting task reads itself.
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


class OwnThread:
    """`async with OwnThread("log") as thread: await thread.run(…)`; one piece of work at a time."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._work: SimpleQueue[_Work[Any] | None] = SimpleQueue()
        self._under_way: _Work[Any] | None = None

    async def __aenter__(self) -> OwnThread:
        self._bell, self._rope = os.pipe()
        os.set_blocking(self._bell, False)
        self._thread = threading.Thread(target=self._serve, name=self._name, daemon=True)
        self._thread.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._work.put(None)
        self._thread.join()  # it has nothing to do, and ends at once
        os.close(self._bell)
        os.close(self._rope)

    async def run(self, do: Callable[[], T]) -> T:
        """Have it done there, and wait for it as `finished` does."""
        self.start(do)
        result: T = await self.finished()
        return result

    def start(self, do: Callable[[], Any]) -> None:
        """Have it done there from now on; somebody waits for the end."""
        assert self._under_way is None, "one piece of work at a time"
        self._under_way = _Work(do)
        self._work.put(self._under_way)

    def do_within(self, limit_s: float, do: Callable[[], Any]) -> bool:
        """Have it done there while this loop stands still, for no longer than that; returns whether it is done.

        Then that is all, and nobody waits for it. If it is not, or has failed, it is like what was started.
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
        """Tell the end of each piece of work without a turn of the loop, until one needs a task: `finished` has that.

        Args:
            is_routine: Whether `ended` is all that is to be done about the work that has just succeeded.
            ended: Waits for nothing, and may start the next.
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
            if self._under_way is None:  # else `finished` waits for it
                raise

    async def finished(self) -> Any:
        """The result of what was, or will be, started. A cancellation waits for what is under way: a write cannot be
        taken back."""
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
    """Something to be done, and what came of it."""

    def __init__(self, do: Callable[[], T], *, is_watched: bool = False) -> None:
        self._do = do
        self._results: list[T] = []
        self._error: BaseException | None = None
        self._watching = [True] if is_watched else []  # taken out by who is first: the work's end, or who gives up
        self._end = threading.Lock()
        if is_watched:
            self._end.acquire()

    @property
    def has_failed(self) -> bool:
        return self._error is not None

    def ends_within(self, limit_s: float) -> bool:
        """Wait for the end, without a loop; False: it is told in another way."""
        if self._end.acquire(timeout=limit_s):
            return True
        try:
            self._watching.pop()
        except IndexError:
            return self._end.acquire()  # it ends at this moment
        return False

    def was_watched(self) -> bool:
        """It has ended: tell who waits for that without a loop, if anybody does."""
        try:
            self._watching.pop()
        except IndexError:
            return False
        self._end.release()
        return True

    def carry_out(self) -> None:
        try:
            self._results.append(self._do())
        except BaseException as error:  # it belongs to whoever waits
            self._error = error

    def result(self) -> T:
        if self._error is not None:
            raise self._error
        return self._results[0]
