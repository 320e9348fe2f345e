"""A thread that repeats some work while a test does other things."""

from __future__ import annotations

import threading
from types import TracebackType
from typing import Self


class AtWork:
    """Works in a thread of its own, from entering to leaving.

    Args:
        name: The thread's.
        pause_s: After each piece of work.
    """

    def __init__(self, name: str, pause_s: float) -> None:
        self._pause_s = pause_s
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._repeat, name=name)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._ended.set()
        self._thread.join()

    def work(self) -> None:
        """One piece of it."""
        raise NotImplementedError

    def _repeat(self) -> None:
        while not self._ended.wait(self._pause_s):
            self.work()
