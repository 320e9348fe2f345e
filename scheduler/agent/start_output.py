"""Counts what a process app's start command has generated as files of its release.

A command that fills in a shipped configuration, or collects a site's assets, does so again for the next release. If
those files counted as the app's data, they would hide the next release's.
Of a container's start, only the times are noted.
"""

from __future__ import annotations

import logging
import time

import trio

from scheduler.agent import container_starts, file_kinds
from scheduler.agent.generated_assets import generated_assets
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.agent.written_files import INVENTORY, add_to_inventory, is_sqlite, read_inventory, written_below
from scheduler.manifest.manifest import STATIC
from scheduler.runtimes.messages import ReplicaPlan

logger = logging.getLogger(__name__)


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
            self._earlier = await trio.to_thread.run_sync(self._list_written)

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
                    await trio.to_thread.run_sync(self._record, earlier)

    def _record_end(self) -> None:
        try:
            container_starts.end(self._folder.work, self._end_ns)
        except OSError as error:
            logger.warning("cannot record the end of the start of %s: %s", self._plan.replica_id, error)

    def _mounts(self) -> set[str]:
        volumes = [each for each in self._plan.volumes if not each.is_merged]
        return {each.path for each in volumes} | {each.path for each in self._plan.folders}

    def _list_written(self) -> set[str]:
        return set(written_below(self._folder.work, read_inventory(self._folder.path), ".", self._mounts()))

    def _record(self, earlier: set[str]) -> None:
        work = self._folder.work
        try:
            inventory = read_inventory(self._folder.path)
            written = written_below(work, inventory, ".", self._mounts()).items()
            new = {path: each for path, each in written if path not in earlier and each.st_mtime_ns <= self._end_ns}
            output = {*generated_assets(new, inventory), *(new.keys() & inventory.keys())}
            databases = {path for path in output if file_kinds.is_database(path) or is_sqlite(work, path, new[path])}
            if output - databases:
                add_to_inventory(self._folder.path, {path: new[path] for path in output - databases})
        except OSError as error:  # the files then count as the app's, which loses nothing
            logger.warning("cannot record what the start of %s has generated: %s", self._plan.replica_id, error)
