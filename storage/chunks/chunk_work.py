"""Runs chunk encryption, decryption and hashing in threads, because they take milliseconds and release the GIL."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import TypeVar

from mesh.loop.threads import Threads

WORK_THREADS_MAX = 2
"""For all of that on this node. One processor is left to the loop: with two threads on two, sixteen uploads are a tenth
slower."""

SHORT_BYTES = 32 * 1024
"""What takes less time than the way to a thread and back (160 µs)."""

ResultT = TypeVar("ResultT")


class ChunkWork:
    """A node's threads for CPU-bound work on chunks."""

    def __init__(self) -> None:
        self._threads = Threads(max(1, min(WORK_THREADS_MAX, (os.cpu_count() or 1) - 1)))
        self._spare = Threads(1)

    async def do(self, size_bytes: int, act: Callable[[], ResultT]) -> ResultT:
        """What comes of it; in a thread, if it may take long for so many bytes."""
        return act() if size_bytes <= SHORT_BYTES else await self._threads.run(act)

    async def do_beside(self, size_bytes: int, act: Callable[[], ResultT]) -> ResultT:
        """The same on the processor that is left to the loop, by who knows that the loop has nothing to do."""
        return act() if size_bytes <= SHORT_BYTES else await self._spare.run(act)
