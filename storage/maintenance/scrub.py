"""Scrubbing: detects bit rot in local chunks while other nodes still have good copies.

Each chunk is read and verified once every two weeks, in small batches. A corrupt chunk is fetched again immediately.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from itertools import islice

import trio

from consensus.log.disk import NoSpace
from mesh.errors import DamagedError, MissingError, UnavailableError
from mesh.job import Jobs
from storage.chunks.lazy_store import LazyChunkStore
from storage.replication.replicator import ChunkReplicator

EVERY_S = 14 * 24 * 3600
"""About the usual interval between scrubs in Ceph and ZFS."""

SCAN_EVERY_S = 3600.0
PAUSE_FACTOR = 9
"""The pause after each chunk, as a multiple of its duration. Scrubbing thus uses a tenth of the disk's time."""

BATCH = 512
FETCH_S = 60.0


class Scrub:
    """The background task that verifies local chunks and replaces corrupt ones.

    Args:
        store: The local chunk store.
        replicator: Fetches a good copy from another node.
        jobs: Records the progress of rounds that have work to do.
        note: Records an event, as (kind, text).
    """

    def __init__(
        self, store: LazyChunkStore, replicator: ChunkReplicator, jobs: Jobs, note: Callable[[str, str], None]
    ) -> None:
        self._store = store
        self._replicator = replicator
        self._jobs = jobs
        self._note = note

    async def run(self) -> None:
        """Verify the chunks that are due, until cancelled. A full disk is not fatal.

        Raises:
            DiskError: The process must end.
        """
        while True:
            with suppress(NoSpace):  # recording a verification needs space too
                await self.round()
            await trio.sleep(SCAN_EVERY_S)

    async def round(self) -> int:
        """Verify all chunks that have not been verified for two weeks, and return how many were damaged."""
        damaged = 0
        names = await trio.to_thread.run_sync(self._store.names)
        while batch := await trio.to_thread.run_sync(lambda: list(islice(names, BATCH))):
            due = await trio.to_thread.run_sync(self._store.unverified_for, batch, EVERY_S)
            if not due:
                continue
            with self._jobs.running("files.scrub", "verifying chunk checksums", len(due)) as job:
                for name in due:
                    began = trio.current_time()
                    damaged += not await self._verify(name)
                    job.done += 1
                    await trio.sleep(PAUSE_FACTOR * (trio.current_time() - began))
        return damaged

    async def _verify(self, name: bytes) -> bool:
        """Verify a chunk and return whether it was intact. If not, repair it or report the failure."""
        try:
            await trio.to_thread.run_sync(self._store.check, name)
        except MissingError:
            return True  # it was deleted meanwhile
        except DamagedError:
            try:
                ciphertext = await self._replicator.fetch_for_repair(name, deadline=trio.current_time() + FETCH_S)
                await trio.to_thread.run_sync(self._store.put, name, ciphertext)
            except (UnavailableError, NoSpace) as error:
                self._note("files.damaged", f"found a damaged chunk and cannot repair it yet: {error}")
            else:
                self._note("files.mended", "repaired a damaged chunk from another copy")
            return False
        return True
