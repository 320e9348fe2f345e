"""Counts what a process app's start command has generated as files of its release.

A command that fills in a shipped configuration, or collects a site's assets, does so again for the next release. If
those files counted as the app's data, they would hide the next release's.
Of a container's start, only the times are noted.
"""

from __future__ import annotations

import logging
import time

import trio

from mesh.errors import FreecloudError
from scheduler.agent import container_starts, start_files
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.agent.written_files import INVENTORY, stored_mount
from scheduler.manifest.manifest import STATIC
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.volumes.calls import call

logger = logging.getLogger(__name__)

STORE_S = 10.0
"""The limit for a folder in a store, whose changes may wait for a standby."""


class StartOutput:
    """Follows the start of one run, which lasts until the run is healthy or has ended."""

    def __init__(self, plan: ReplicaPlan, folder: ReplicaFolder) -> None:
        self._plan, self._folder = plan, folder
        self._earlier: set[str] | None = None  # the files that were written before it; None if it is not followed
        self._end_ns = 0
        self._has_ended = trio.Event()

    async def begin(self) -> None:
        """Note what the app has written already. Call it just before the launch."""
        if self._plan.container is not None:
            await trio.to_thread.run_sync(container_starts.begin, self._folder.work)
        elif self._plan.runtime != STATIC and (self._folder.path / INVENTORY).exists():
            self._earlier = await trio.to_thread.run_sync(start_files.list_written, self._folder.path, self._mounts())

    def end(self) -> None:
        if not self._has_ended.is_set():
            self._end_ns = time.time_ns()
            self._has_ended.set()

    async def record(self) -> None:
        """Add the start's files to the inventory when it ends. A cancellation, as at the run's exit, ends it too."""
        try:
            await self._has_ended.wait()
        finally:
            self.end()
            with trio.CancelScope(shield=True):
                if self._plan.container is not None:
                    await trio.to_thread.run_sync(self._record_end)
                elif (earlier := self._earlier) is not None:
                    await self._record(earlier)

    def _record_end(self) -> None:
        try:
            container_starts.end(self._folder.work, self._end_ns)
        except OSError as error:
            logger.warning("cannot record the end of the start of %s: %s", self._plan.replica_id, error)

    def _mounts(self) -> set[str]:
        volumes = [each for each in self._plan.volumes if not each.is_merged]
        return {each.path for each in volumes} | {each.path for each in self._plan.folders}

    async def _record(self, earlier: set[str]) -> None:
        folder, mounts, mount = self._folder.path, self._mounts(), stored_mount(self._folder.work)
        try:
            if mount is None or mount.stored_work is None:
                await trio.to_thread.run_sync(start_files.record, folder, mounts, earlier, self._end_ns)
                return
            with trio.move_on_after(STORE_S):
                await call(mount, start_files.record_first, mount.stored_work.parent, mounts, self._end_ns)
        except (FreecloudError, OSError) as error:  # the files then count as the app's, which loses nothing
            logger.warning("cannot record what the start of %s has generated: %s", self._plan.replica_id, error)
