"""Runs a driver for each app that has volumes on this node, and deletes what the cluster state has given up."""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from functools import partial
from math import inf

import trio

from consensus.ledger.features.volume_records import AppVolumes, Leftover, Reason, Tidied
from daemon.apps.images.service import ImageService
from daemon.apps.packages.channel import Channel
from daemon.apps.packages.programs import Programs
from daemon.apps.volumes import replica_files
from daemon.apps.volumes.context import UserIndex, VolumeContext
from daemon.apps.volumes.driver import AppDriver
from daemon.apps.volumes.first_conversion import begin_first_conversion
from daemon.apps.volumes.process_files import ProcessFiles
from daemon.apps.volumes.repositories import Repositories
from daemon.apps.volumes.snapshots import SharePause
from daemon.apps.volumes.store_remains import StoreRemains
from daemon.cluster.core import NodeCore
from mesh.backoff import Backoff
from mesh.errors import ConflictError, FailedError, FreecloudError, MissingError, UnavailableError
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.kept.model import KeptFolder
from scheduler.agent.runner import Runner
from scheduler.volumes.attachments import Attachments
from scheduler.volumes.calls import call
from scheduler.volumes.contents import Contents
from scheduler.volumes.folders import Place, apps_in
from scheduler.volumes.pacing import Pacing
from scheduler.volumes.run_files import VolumeRun
from scheduler.volumes.tools.tools import VolumeTools
from storage.objects.service import Files

EXPORTS_MAX = 4
OLD_UPLOADS_EVERY_S = 6 * 3600.0


def make_node(core: NodeCore, runner: Runner, files: Files, channel: Channel, images: ImageService) -> VolumeNode:
    runtime, sandbox = runner.context.runtime, runner.context.sandbox
    tools = VolumeTools(runtime, sandbox, runner.context.allowance, Programs(channel, core.events.add))
    contents = Contents(tools, sandbox, images.host, lambda image: images.provide(image, lambda text: None))
    me, root = core.identity.node_id, core.home.volumes
    on_first = partial(begin_first_conversion, core)
    attachments = Attachments(
        me, root, core.ledger, runtime, sandbox, contents, core.change_signal.reader, core.events.add, on_first
    )
    return VolumeNode(
        VolumeContext(core, runner, attachments, contents, tools, Repositories(files), set(), UserIndex(), Pacing())
    )


class VolumeNode:
    """This node's share of the work on volumes."""

    def __init__(self, context: VolumeContext) -> None:
        self.context = context
        self._drivers: dict[str, AppDriver] = {}
        self._exports = trio.Semaphore(EXPORTS_MAX)
        self._setting_aside = trio.Lock()  # held while a leftover is recorded, but not in its place yet
        self._store_remains = StoreRemains(context)
        self._deleted_uploads: set[str] = set()
        self._uploads_at = -inf

    async def run(self) -> None:
        self._drivers = {}
        wait = self.context.waiter()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_tidy)
            nursery.start_soon(ProcessFiles(self.context).run)
            while True:
                wanted = self._apps_here()
                for app in wanted - self._drivers.keys():
                    self._drivers[app] = AppDriver(self.context, app)
                    nursery.start_soon(self._drivers[app].run)
                for app in self._drivers.keys() - wanted:
                    self._drivers.pop(app).scope.cancel()
                    self.context.attachments.blocked.pop(app, None)
                await wait(inf)

    def _apps_here(self) -> set[str]:
        """Return the apps that have folders or runs here. A driver also stays until its last job has ended."""
        context = self.context
        state = context.core.ledger.state.volumes
        known = {app for app, _, _ in state.folders_on(context.me) | state.folders_on(context.me, in_store=True)}
        busy = {app for app, driver in self._drivers.items() if driver.snapshots.lock.locked()}
        return known | busy | {app for app, runs in context.attachments.runs.items() if runs}

    async def snapshot(self, app: str, reason: Reason, share: SharePause | None = None) -> int:
        record = await self.context.latest_record(app)
        if record is None or record.node != self.context.me:
            raise UnavailableError(f"the volumes of {app} have just left this node", hint="try again")
        wait = self.context.waiter()
        with trio.move_on_after(5):
            while app not in self._drivers:
                await wait(trio.current_time() + 0.1)
        if app not in self._drivers:
            raise UnavailableError(f"this node is not ready to take a snapshot of {app}", hint="try again")
        try:
            return await self._drivers[app].snapshots.take(reason, share=share)
        except OSError as error:
            raise FailedError(f"cannot take a snapshot of {app}", why=str(error)) from error

    async def repair_repository(self, record: AppVolumes, unreadable: Collection[str]) -> None:
        """Delete the objects whose chunks were lost with the volumes' node, which must not be running."""
        context, folders = self.context, self.context.attachments.folders(record.app)

        async def check_write() -> None:
            now = await context.latest_record(record.app)
            if now is None or now.epoch != record.epoch:
                raise ConflictError(f"the volumes of {record.app} were replaced meanwhile", hint="try again")

        async with context.attachments.jobs[record.app]:
            await context.repositories.delete_objects(record.repository, unreadable)
            await trio.to_thread.run_sync(folders.prepare)
            job = await context.contents.job(folders, has_owners=record.has_owners)
            async with context.repositories.serve(record.repository, check_write=check_write) as repository:
                await context.tools.repair(job, repository)

    async def set_aside(self, kept: KeptFolder) -> None:
        async with self._setting_aside:
            await replica_files.set_aside(self.context, kept)

    @asynccontextmanager
    async def pack(self, app: str, name: str, folder: str) -> AsyncIterator[AsyncIterator[bytes]]:
        """Yield a tar archive of a folder that was set aside."""
        context, folders = self.context, self.context.attachments.folders(app)
        await context.latest_record(app)
        async with self._setting_aside:
            kept = {(each.app, each.name, each.folder): each for each in self._leftovers() if each.is_kept}
        place = (
            None if (leftover := kept.get((app, name, folder))) is None else context.attachments.place(app, leftover)
        )
        if place is None or not await call(place.mount, place.exists):
            raise MissingError(f"this node has no folder {folder} of {app}/{name}")
        job = await context.contents.job(place.folders, has_owners=place.has_owners, name=secrets.token_hex(4))
        pending = await call(place.mount, place.pending)
        content, is_foreign = place.content, pending is not None and pending.is_foreign
        async with self._exports:
            await context.attachments.stop(app, partial(_uses, place))
            await trio.to_thread.run_sync(folders.prepare)
            await trio.to_thread.run_sync(context.contents.give, place)
            try:
                async with context.tools.pack(job, content, is_foreign=is_foreign) as archive:
                    yield archive
            finally:
                with trio.CancelScope(shield=True):
                    await trio.to_thread.run_sync(remove_tree, job.folder)

    def _leftovers(self) -> list[Leftover]:
        return [each for each in self.context.core.ledger.state.volumes.leftovers if each.node == self.context.me]

    async def _keep_tidy(self) -> None:
        wait, backoff, is_checked, problem = self.context.waiter(), Backoff(1.0, 300.0), False, ""
        while True:
            try:
                if not is_checked:
                    await self._report_unknown()
                    is_checked = True
                due_at = await replica_files.discard_expired(self.context)
                await self._delete_leftovers()
                await self._store_remains.tidy()
                if self.context.core.ledger.is_leader:
                    await self._delete_stored()
            except (FreecloudError, OSError) as error:
                if not isinstance(error, UnavailableError) and str(error) != problem:
                    problem = str(error)
                    self.context.core.events.add("volume.failed", f"cannot delete the remains of a volume: {error}")
                await trio.sleep(backoff.failed(0.0))
            else:
                backoff = Backoff(1.0, 300.0)
                await wait(due_at)

    async def _report_unknown(self) -> None:
        """Set aside the folders that the cluster state does not know, as after a forced recovery of the mesh."""
        context, attachments = self.context, self.context.attachments
        for app in await trio.to_thread.run_sync(apps_in, context.core.home.volumes):
            await context.latest_record(app)
            async with attachments.locks[app]:
                present = await trio.to_thread.run_sync(attachments.folders(app).contents)
                known = context.core.ledger.state.volumes.folders_on(context.me)
                found = [
                    Leftover(app, context.me, *each, is_kept=True) for each in present if (app, *each) not in known
                ]
            if found:
                await context.propose(Tidied(found=tuple(found)))

    async def _delete_leftovers(self) -> None:
        attachments = self.context.attachments
        for leftover in (each for each in self._leftovers() if not each.is_kept):
            app, folders = leftover.app, attachments.folders(leftover.app)
            if leftover.is_replicated and attachments.mounts.get(app) is None:
                continue
            async with self._setting_aside:
                place = attachments.place(app, leftover)
            await attachments.stop(app, partial(_uses, place))
            async with attachments.jobs[app]:
                if _was_converted(leftover, self.context.record(app)):
                    await self.context.contents.delete_plain(place)
                else:
                    await self.context.contents.delete(place)
                await self.context.propose(Tidied(deleted=(leftover,)))
                async with attachments.locks[app]:
                    known = self.context.core.ledger.state.volumes.folders_on(self.context.me)
                    if not await attachments.live(app) and not any(each[0] == app for each in known):
                        await trio.to_thread.run_sync(folders.delete_if_unused)
            self.context.core.change_signal.notify()

    async def _delete_stored(self) -> None:
        """Delete the repositories of removed volumes, and the archives of imports that have ended."""
        context, state = self.context, self.context.core.ledger.state.volumes
        for repository in state.dead_repositories:
            await context.repositories.delete(repository)
            await context.propose(Tidied(repositories=(repository,)))
        ended = {each.operation.upload for each in state.outcomes if each.operation.upload}
        for upload in ended - self._deleted_uploads:
            await context.repositories.delete_upload(upload)
        self._deleted_uploads = ended
        if ended and trio.current_time() >= self._uploads_at + OLD_UPLOADS_EVERY_S:
            await context.repositories.delete_old_uploads(
                {each.operation.upload for each in state.apps.values() if each.operation}
            )
            self._uploads_at = trio.current_time()


def _was_converted(leftover: Leftover, record: AppVolumes | None) -> bool:
    """Return whether a plain folder's content is now the volume in the store, which keeps its mirror."""
    volume = None if record is None else record.volume(leftover.name)
    return not leftover.is_replicated and volume is not None and volume.folder == leftover.folder


def _uses(place: Place, run: VolumeRun) -> bool:
    return run.uses(place.content.name, is_replicated=place.mount is not None)
