"""Reclaims the space of deleted small chunks by moving the live chunks out of sparse segments in small batches."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import trio

from consensus.log.disk import NoSpace
from mesh.job import Jobs
from storage.chunks.lazy_store import LazyChunkStore

SCAN_EVERY_S = 3600.0
PAUSE_FACTOR = 4
"""The pause after each batch, as a multiple of its duration. Compaction thus uses a fifth of the disk's time."""


class Compaction:
    """The background task that frees the space of deleted chunks in segments (files shared by small chunks).

    Args:
        store: The local chunk store.
        jobs: Records the progress of rounds that have work to do.
    """

    def __init__(self, store: LazyChunkStore, jobs: Jobs) -> None:
        self._store = store
        self._jobs = jobs
        self._compacting = trio.Lock()

    async def run(self) -> None:
        """Compact periodically until cancelled. A full disk is not fatal.

        Raises:
            DiskError: The process must end.
        """
        while True:
            with suppress(NoSpace):
                await self.round()
            await trio.sleep(SCAN_EVERY_S)

    async def round(self) -> int:
        """Compact all sparse segments, and return their number."""
        async with self._compacting:
            return await self._round()

    async def _round(self) -> int:
        segments = await trio.to_thread.run_sync(self._store.sparse_segments)
        if segments:
            text = "reclaiming disk space from deleted chunks"
            with self._jobs.running("files.compact", text, len(segments)) as job:
                for segment in segments:
                    await self._empty(self._store.compact(segment))
                    job.done += 1
        return len(segments)

    async def _empty(self, parts: Iterator[int]) -> None:
        moved: int | None = 0
        while moved is not None:
            began = trio.current_time()
            moved = await trio.to_thread.run_sync(next, parts, None)
            await trio.sleep(PAUSE_FACTOR * (trio.current_time() - began))
