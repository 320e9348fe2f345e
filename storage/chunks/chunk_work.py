"""Runs chunk encryption, decryption and hashing in threads, because they take milliseconds and release the GIL."""

from __future__ import annotations

import os
from collections.abc import Callable

from mesh.loop.threads import Threads

WORK_THREADS_MAX = 2
"""The limit per node. One processor is left to the event loop: with two threads on two processors, sixteen uploads are
a tenth slower.
"""

SHORT_BYTES = 32 * 1024
"""Work on this many bytes takes less time than a round trip to a thread (160 µs)."""


class ChunkWork:
    """A node's threads for CPU-bound work on chunks."""

    def __init__(self) -> None:
        self._threads = Threads(max(1, min(WORK_THREADS_MAX, (os.cpu_count() or 1) - 1)))
        self._spare = Threads(1)

    async def run[ResultT](self, size_bytes: int, act: Callable[[], ResultT]) -> ResultT:
        """Return the result of `act`, which runs in a thread if `size_bytes` is large."""
        return act() if size_bytes <= SHORT_BYTES else await self._threads.run(act)

    async def run_on_spare_cpu[ResultT](self, size_bytes: int, act: Callable[[], ResultT]) -> ResultT:
        """Like `run`, but use the event loop's processor. Call it only while the loop is idle."""
        return act() if size_bytes <= SHORT_BYTES else await self._spare.run(act)
