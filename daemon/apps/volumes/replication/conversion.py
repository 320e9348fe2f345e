"""Carries out the steps that put an app's plain folders into a new store.

The store shares the files' inodes, but nothing changes them until the commit: the app is held, and no member starts.
An abort therefore leaves the folders as they were. After the commit they are leftovers, which the node deletes at once.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import trio

from consensus.ledger.features.volume_records import (
    AdvanceOperation,
    AppVolumes,
    Phase,
    Reason,
    RecordSnapshot,
    VolumeOperation,
)
from daemon.apps.volumes.command_hold import CommandHold
from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.snapshots import Snapshots
from mesh.errors import FailedError
from scheduler.volumes import place_checks, run_files
from scheduler.volumes.calls import CHILD, call_in_child
from scheduler.volumes.folders import Place, pending_name
from scheduler.volumes.store import early_checksums
from scheduler.volumes.store.importing import link_into_store

LINKED_NOTE = ".linked"
"""Holds the id of the last conversion whose store was completed."""


class Conversion:
    """Performs the phases of a conversion on the volumes' node. Each is safe to repeat.

    Args:
        stop_app: Stops all of the app's runs on this node, and returns when they have ended.
    """

    def __init__(
        self,
        context: VolumeContext,
        record: AppVolumes,
        snapshots: Snapshots,
        stop_app: Callable[[], Awaitable[None]],
        hold: CommandHold,
    ) -> None:
        assert record.operation is not None
        self._context = context
        self._record = record
        self._operation: VolumeOperation = record.operation
        self._snapshots = snapshots
        self._stop_app = stop_app
        self._hold = hold
        self._folders = context.attachments.folders(record.app)
        self._early = self._folders.stores / f"{self._operation.id}.checksums"  # the node deletes it with the store
        names = self._operation.names
        self._places = [Place(self._folders, each.name, each.folder) for each in record.volumes if each.name in names]

    async def perform(self) -> None:
        """Complete the current phase."""
        app, operation = self._record.app, self._operation
        has_owners = await self._check_folders()
        if operation.phase is Phase.SAVING:
            verify = partial(self._prepare_stop, has_owners=has_owners)
            await self._snapshots.take(Reason.SCHEDULE, (operation.id, operation.phase), verify)
        elif operation.phase is Phase.STOPPING:
            await self._stop_and_save()
        else:
            await self._link(has_owners=has_owners)
            await self._context.propose(AdvanceOperation(app, operation.id, operation.phase, has_owners))

    async def _check_folders(self) -> bool:
        """Return whether the folders are containers'. The store keeps that form, so all of its users must have it."""
        await trio.to_thread.run_sync(place_checks.require, self._places)
        forms = {place.has_owners for place in self._places}
        forms.update(each.container is not None for each in self._context.users(self._record.app))
        if len(forms) > 1:
            why = "the app is changing between a process and a container"
            raise FailedError(f"cannot replicate the volumes of {self._record.app} yet", why=why)
        return forms.pop()

    async def _stop_and_save(self) -> None:
        record, operation, repositories = self._record, self._operation, self._context.repositories
        if operation.unsaved:  # no run has used the volumes
            await self._stop_app()
            place = (record.app, record.repository, record.epoch, Reason.DEPLOY)
            await self._context.propose(RecordSnapshot(*place, (), 0, operation.id, operation.phase))
            return
        # Only what this snapshot adds is read back, so that the stop stays short.
        verify = partial(repositories.check_files, record.repository, known=await repositories.files(record.repository))
        await self._stop_app()
        await self._snapshots.take(Reason.DEPLOY, (operation.id, operation.phase), verify)

    async def _prepare_stop(self, *, has_owners: bool) -> None:
        await self._read_beforehand(has_owners=has_owners)
        await self._hold.take()

    async def _read_beforehand(self, *, has_owners: bool) -> None:
        """Read the repository back, and the folders for their checksums, while the app runs."""
        job = await self._context.contents.job(self._folders, has_owners=has_owners)
        async with self._context.repositories.serve(self._record.repository) as repository:
            await self._context.tools.check(job, repository)
        command, _ = await self._context.contents.mount_settings(self._folders, CHILD, has_owners=has_owners)
        contents = await trio.to_thread.run_sync(self._contents)
        await call_in_child(
            command, partial(early_checksums.write, self._early, [*contents.values()]), self._record.app
        )

    async def _link(self, *, has_owners: bool) -> None:
        """Build the store, unless it is complete: a commit whose outcome was unknown may have started its primary."""
        folders, member = self._folders, self._operation.id
        async with self._snapshots.lock:
            if await trio.to_thread.run_sync(folders.read_note, LINKED_NOTE) == member:
                return
            command, ids = await self._context.contents.mount_settings(folders, CHILD, has_owners=has_owners)
            entries = await trio.to_thread.run_sync(self._entries)
            owners = (ids.first_id, ids.id_count, ids.first_group)
            link = partial(link_into_store, folders.stores / member, member, entries, *owners, early=self._early)
            await call_in_child(command, partial(link, unshare=await self._unsharing()), folders.app)
            await trio.Path(self._early).unlink(missing_ok=True)
            await trio.to_thread.run_sync(folders.write_note, LINKED_NOTE, member)

    async def _unsharing(self) -> Callable[[], None] | None:
        """Return a function that removes the second names that `writes` volumes have in the replicas' folders."""
        replicas = (each for each in self._context.runner.replicas() if each.plan.volume_app == self._record.app)
        folders = [(each.folder.work, each.plan) for each in replicas if each.plan.container is None]
        return partial(run_files.withdraw, folders, await trio.to_thread.run_sync(self._contents)) if folders else None

    def _contents(self) -> dict[str, Path]:
        return {place.name: place.content for place in self._places}

    def _entries(self) -> dict[str, Path]:
        """Return the source of each entry in the store's root. Blocks."""
        entries = {}
        for place in self._places:
            entries[place.content.name] = place.content
            if place.has_owners and place.pending() is not None:
                entries[pending_name(place.name, place.folder)] = self._folders.pending_note(place.name, place.folder)
        return entries
