"""Frees the space of deleted files within seconds when the disk is nearly full, and measures how much is left to free.

An unused chunk normally stays for 45 minutes, so that a download of a deleted object can finish. Only that grace period
is skipped: two garbage collection sweeps must still find the chunk unused, and no upload may be able to claim it.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from contextlib import suppress
from itertools import islice
from math import inf

import trio

from consensus.log.disk import NoSpace
from mesh.errors import FreecloudError
from mesh.loop.sleep import sleep_on_grid
from storage.chunks.compaction import Compaction
from storage.chunks.lazy_store import LazyChunkStore
from storage.maintenance.repair import BATCH, RepairWorker
from storage.objects.service import Files

SHORT_BYTES = 128 * 1024 * 1024

POLL_S = 5.0
SHORT_POLL_S = 1.0
KEPT_S = 1.0
PAUSE_S, PAUSE_S_MAX = 2.0, 60.0
"""Between sweeps on a short disk. The pause doubles while an upload or a silent node holds the chunks back."""

PAUSE_FACTOR = 9
"""A sweep or a measurement is followed by a rest of this many times its duration."""

MEASURE_S = 1.5


class Reclaim:
    """The background task that deletes unreferenced chunks sooner than usual while disk space is low.

    Args:
        room_bytes: Returns the space that this node's disk still has for chunks.
    """

    def __init__(
        self,
        store: LazyChunkStore,
        files: Files,
        repair_worker: RepairWorker,
        compaction: Compaction,
        room_bytes: Callable[[], int],
    ) -> None:
        self._store = store
        self._files = files
        self._repair_worker = repair_worker
        self._compaction = compaction
        self._room_bytes = room_bytes
        self._measured: tuple[Hashable, int | None] = (None, None)
        self._measure_at = -inf

    def is_short(self) -> bool:
        return self._room_bytes() < SHORT_BYTES

    async def run(self) -> None:
        """Sweep while the disk is short and there is something to gain. Raises DiskError if the process must end."""
        swept: Hashable = None
        due, paused_until, pause_s = -inf, -inf, PAUSE_S
        while True:
            await sleep_on_grid(SHORT_POLL_S if self.is_short() else POLL_S)
            began = trio.current_time()
            if not self.is_short() or began < paused_until:
                continue
            if (contents := self._contents()) != swept:
                pause_s = PAUSE_S
            elif began < due:
                continue
            is_done = False
            with suppress(NoSpace):  # the index has no room to note a deletion; the next sweep tries again
                is_done = await self.sweep()
            now = trio.current_time()
            swept, paused_until = contents, now + PAUSE_FACTOR * (now - began)
            due, pause_s = inf if is_done else now + pause_s, min(2 * pause_s, PAUSE_S_MAX)

    async def sweep(self) -> bool:
        """Sweep and compact once, and return whether nothing is left to free."""
        began = trio.current_time()
        if await self._repair_worker.sweep(KEPT_S):
            await self._compaction.round()
        return self._repair_worker.is_clean_since(began)

    def _contents(self) -> Hashable:
        """Return a value that changes when objects are removed or replaced."""
        buckets = self._files.indexes.available_buckets(or_removed=True)
        return tuple(buckets), self._store.statistics().chunks

    async def pending_bytes(self) -> int | None:
        """Measure this node's unused chunks by its own copy of the index. None: it failed or took too long."""
        contents, began = self._contents(), trio.current_time()
        if self._measured[0] != contents and began >= self._measure_at:
            self._measure_at, size_bytes = began + MEASURE_S, None
            with trio.move_on_after(MEASURE_S) as scope, suppress(FreecloudError):  # the caller says "unknown"
                size_bytes = await self._measure()
            self._measured = (None if size_bytes is None else contents, size_bytes)
            self._measure_at = trio.current_time() + PAUSE_FACTOR * MEASURE_S if scope.cancelled_caught else -inf
        return self._measured[1]

    async def _measure(self) -> int:
        names = await trio.to_thread.run_sync(self._store.names)
        needed, size_bytes = None, 0
        while batch := await trio.to_thread.run_sync(lambda: list(islice(names, BATCH))):
            if needed is None:
                needed = await self._files.needed_chunks(is_fresh=False)
            size_bytes += await trio.to_thread.run_sync(self._store.size_of, [n for n in batch if n not in needed])
        return size_bytes
