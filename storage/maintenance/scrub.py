"""Reading every chunk now and then: what has rotten is replaced by another node's copy before all copies have.

Disks lose bits that nobody reads for years. So each chunk is read once in two weeks, a little at a time, and one that
is not what it was is fetched anew at once.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from itertools import islice

import trio

from consensus.log.disk import NoSpace
from mesh.errors import DamagedError, MissingError, UnavailableError
from mesh.job import Jobs
from storage.chunks.lazy_store import Shelf
from storage.replication.replicator import Copies

EVERY_S = 14 * 24 * 3600
"""As long as Ceph and ZFS leave between two of theirs, as a rule."""

LOOK_EVERY_S = 3600.0
REST = 9
"""So many times as long as a chunk took it rests: a tenth of what the disk can do."""

BATCH = 512
FETCH_S = 60.0


class Scrub:
    """One task for the life of the daemon.

    Args:
        store: This node's chunks.
        copies: Where another copy comes from.
        jobs: Told of a round that has something to do.
        note: Told of what was found, as (kind, text).
    """

    def __init__(self, store: Shelf, copies: Copies, jobs: Jobs, note: Callable[[str, str], None]) -> None:
        self._store = store
        self._copies = copies
        self._jobs = jobs
        self._note = note

    async def run(self) -> None:
        """Read what is due, until cancelled. A full disk passes: the node goes on with it.

        Raises:
            DiskError: The process must end.
        """
        while True:
            with suppress(NoSpace):  # to note what was read takes some, too
                await self.round()
            await trio.sleep(LOOK_EVERY_S)

    async def round(self) -> int:
        """Read all that nobody has for two weeks. Returns how many chunks were damaged."""
        damaged = 0
        names = await trio.to_thread.run_sync(self._store.names)
        while batch := await trio.to_thread.run_sync(lambda: list(islice(names, BATCH))):
            due = await trio.to_thread.run_sync(self._store.unread_for, batch, EVERY_S)
            if not due:
                continue
            with self._jobs.running("files.scrub", "verifying chunk checksums", len(due)) as job:
                for name in due:
                    began = trio.current_time()
                    damaged += not await self._is_whole(name)
                    job.done += 1
                    await trio.sleep(REST * (trio.current_time() - began))
        return damaged

    async def _is_whole(self, name: bytes) -> bool:
        """Whether it was; if not, it is now, or told to be lost here."""
        try:
            await trio.to_thread.run_sync(self._store.check, name)
        except MissingError:
            return True  # it went meanwhile
        except DamagedError:
            try:
                sealed = await self._copies.fetch(name, deadline=trio.current_time() + FETCH_S)
                await trio.to_thread.run_sync(self._store.put, name, sealed)
            except (UnavailableError, NoSpace) as error:
                self._note("files.damaged", f"found a damaged chunk and cannot repair it yet: {error}")
            else:
                self._note("files.mended", "repaired a damaged chunk from another copy")
            return False
        return True
