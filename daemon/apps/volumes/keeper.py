"""Gives volumes to the data that a process app has written in its replica's folder on this node.

The volumes are added to the app's stored releases, so that a rollback has them too. The replica then starts again in
its own folder, and creates them from its files as it creates any new volume. The data of a process that uses its
main app's volumes gets a further one of those.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace

import trio

from consensus.ledger.ledger_entries import AmendRelease
from daemon.apps.volumes.context import LEDGER_S, VolumeContext
from daemon.apps.volumes.home_node import claim_volumes
from daemon.apps.volumes.process_files import ask_processes_to_follow
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from gossip.record import ReplicaHealth
from mesh.errors import FailedError
from scheduler.agent import replica_files
from scheduler.agent.replica import Replica
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.agent.runner import Runner
from scheduler.agent.written_files import (
    ensure_inventory,
    kept_paths,
    load_inventory,
    look_at,
    shipped_folders,
    written_below,
    written_files,
)
from scheduler.main_volumes import with_main_volumes
from scheduler.manifest.found_volumes import volume_obstacle, with_added
from scheduler.manifest.manifest import Manifest, VolumeSpec, decode_manifest, encode_manifest
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.volumes.attachments import Attachments
from scheduler.volumes.choice import can_take_over, covers, volumes_for

ATTACH_S = 3600.0
"""For the replica to stop, and for the files of former volumes to be copied."""

START_S = 30.0
"""The wait for the replica to be healthy again. The caller goes on without that."""

CHECK_EVERY_S = 1.0


class Keeper:
    """Turns the data in the folders of this node's replicas into volumes."""

    def __init__(self, core: NodeCore, runner: Runner, attachments: Callable[[], Attachments]) -> None:
        self._core = core
        self._runner = runner
        self._attachments = attachments
        self._locks: defaultdict[str, trio.Lock] = defaultdict(trio.Lock)

    async def keep(self, replica: Replica, wanted: Sequence[VolumeSpec]) -> list[VolumeSpec]:
        """Attach volumes to all of a replica's data, and return those that are new.

        Args:
            wanted: The new volumes of the app's next release. Those that have files to start with are attached now.

        Raises:
            FailedError: The volumes cannot be on this node, the replica does not start with them, or a command of
                `apps exec` keeps running in it.
        """
        if replica.plan.uses_main_volumes:
            async with self._locks[replica.plan.main_app]:
                return await self._keep_of_process(replica)
        app = replica.plan.app
        async with self._locks[app]:
            if not self._must_attach(replica):
                _, added = await self._missing_volumes(replica, wanted)
                if not added:
                    return []
            async with replica.commands.excluded():
                await self.attach(replica)  # completes an earlier call that a restart of the daemon has cut short
                data, added = await self._missing_volumes(replica, wanted)  # a command may have written more
                if added:
                    await self.claim_home(app, data)
                    await self._amend(replica.plan, added)
                    await self.attach(replica)
                return added

    async def _missing_volumes(
        self, replica: Replica, wanted: Sequence[VolumeSpec]
    ) -> tuple[Sequence[str], list[VolumeSpec]]:
        """Return a replica's data outside its volumes, and the volumes to attach now."""
        plan, folder = replica.plan, replica.folder
        data = (await written_files(plan, self._runner.context, folder)).data
        added = [spec for spec in wanted if await self._has_first_files(spec, plan, folder)]
        if self._manifest(plan.app).installation is None:  # a catalog entry states its volumes
            added += await self._volumes_for(data, plan, folder, [*plan.volumes, *wanted])
        return data, added

    async def keep_stopped(self, replica: Replica) -> list[VolumeSpec]:
        """Add volumes for the data of a replica that a move has stopped. It creates them if the move is abandoned."""
        plan, folder = replica.plan, replica.folder
        data = (await written_files(plan, self._runner.context, folder)).data
        if not data or self._manifest(plan.app).installation is not None:
            return []
        added = await self._volumes_for(data, plan, folder, plan.volumes)
        await self._amend(plan, added)
        for each in (*self._main_replicas(plan), replica):
            await each.restart_in_place()
        return added

    async def link_databases(self, replica: Replica) -> None:
        """Restart a replica that has created a SQLite database in a `writes` volume, which makes that a link."""
        if await self._attachments().has_unlinked_database(replica.plan):
            async with replica.commands.excluded():
                await replica.restart_in_place()
                await self._wait_until_started(replica)

    async def keep_ended(self, plan: ReplicaPlan, folder: ReplicaFolder, data: Sequence[str]) -> tuple[VolumeSpec, ...]:
        """Put the data of a replica that has ended into volumes. Return all that now hold files of its folder."""
        if plan.uses_main_volumes:
            return await self._keep_ended_process(plan, folder, data)
        await self.claim_home(plan.app, data)
        manifest, record = self._manifest(plan.app), self._core.ledger.state.volumes.apps.get(plan.app)
        added = await self._volumes_for(data, plan, folder, manifest.volumes)
        amended = with_added(manifest, added)
        encode_manifest(amended)  # during an upgrade this fails, and must do so before the files have left the folder
        needed = [each for each in amended.volumes if any(covers(each, path) for path in data)]
        own = [each for each in plan.volumes if record is not None and record.volume(each.name) is not None]
        plan = replace(plan, volumes=with_added(replace(manifest, volumes=tuple(own)), needed).volumes)
        sandbox = self._runner.context.sandbox
        await trio.to_thread.run_sync(replica_files.make_folder, folder, sandbox, replica_files.user_of(plan))
        await self._attachments().take_over(plan, folder.work)
        if added:
            await self._amend(plan, added)
        for successor in self._runner.replicas():
            if successor.plan.app == plan.app and self._lacks_volumes(successor):
                await successor.restart_in_place()
        return plan.volumes

    async def _keep_of_process(self, replica: Replica) -> list[VolumeSpec]:
        data = (await written_files(replica.plan, self._runner.context, replica.folder)).data
        if not data and not self._must_attach(replica):
            return []
        async with replica.commands.excluded():
            added = await self._add_to_main_app(replica.plan, replica.folder, data)
            await self.attach(replica)
        return added

    async def _keep_ended_process(
        self, plan: ReplicaPlan, folder: ReplicaFolder, data: Sequence[str]
    ) -> tuple[VolumeSpec, ...]:
        await self._add_to_main_app(plan, folder, data)
        present = with_main_volumes(self._core.ledger.state, plan)
        if not present.volumes:
            return plan.volumes
        sandbox = self._runner.context.sandbox
        await trio.to_thread.run_sync(replica_files.make_folder, folder, sandbox, replica_files.user_of(present))
        await self._attachments().take_over(present, folder.work)
        return present.volumes

    async def _add_to_main_app(self, plan: ReplicaPlan, folder: ReplicaFolder, data: Sequence[str]) -> list[VolumeSpec]:
        """Add volumes for the data of a process. They start with the main replica's files."""
        if not (present := with_main_volumes(self._core.ledger.state, plan).volumes):
            return []  # the owner has given up the app's data
        added = await self._volumes_for(data, plan, folder, present)
        async with AsyncExitStack() as commands:
            for replica in self._main_replicas(plan):
                if added or self._must_attach(replica):
                    await commands.enter_async_context(replica.commands.excluded())
            if added:
                await self.claim_home(plan.main_app, data)
                await self._amend(plan, added)
            for replica in self._main_replicas(plan):
                await self.attach(replica)
        return added

    def _main_replicas(self, plan: ReplicaPlan) -> list[Replica]:
        return [each for each in self._runner.replicas() if each.plan.app == plan.main_app and not each.retiring]

    async def _has_first_files(self, spec: VolumeSpec, plan: ReplicaPlan, folder: ReplicaFolder) -> bool:
        record = self._core.ledger.state.volumes.apps.get(plan.app)
        if (record is not None and record.volume(spec.name) is not None) or not folder.work.exists():
            return False
        if spec.sources:
            return can_take_over(spec)
        await ensure_inventory(plan, self._runner.context, folder)
        top = (spec.path.rpartition("/")[0] or ".") if spec.is_file else spec.path
        found = await look_at(folder.work, written_below, top, kept_paths(plan))
        return any(covers(spec, path) for written in found for path in written)

    async def _volumes_for(
        self, data: Sequence[str], plan: ReplicaPlan, folder: ReplicaFolder, present: Sequence[VolumeSpec]
    ) -> list[VolumeSpec]:
        if not data:
            return []
        record = self._core.ledger.state.volumes.apps.get(plan.volume_app or plan.app)
        names = [] if record is None else [each.name for each in record.volumes]
        shipped = shipped_folders(await load_inventory(plan, self._runner.context, folder))
        shares = [each.path for each in plan.folders]
        return await trio.to_thread.run_sync(volumes_for, data, shipped, present, shares, names)

    async def claim_home(self, app: str, data: Sequence[str]) -> None:
        """Make this node the one that can create a volume of the app, or raise FailedError."""
        await claim_volumes(self._core, app, f"cannot keep {data[0] if data else 'the files'} of {app} in a volume")

    async def _amend(self, plan: ReplicaPlan, added: Sequence[VolumeSpec]) -> None:
        """Add volumes to the releases that run or can run with them. The replica's own comes last."""
        ledger, app = self._core.ledger, plan.volume_app or plan.app
        running = plan.release if app == plan.app else 0
        numbers = [number for name, number in ledger.state.releases if name == app]
        for number in sorted(numbers, key=lambda each: each == running):
            release, known = ledger.state.releases.get((app, number)), ledger.state.apps.get(app)
            if release is None or known is None:
                continue
            manifest = decode_manifest(release.manifest)
            is_in_use = number in (running, known.current)
            if manifest.uses_main_volumes:
                continue
            if manifest.container is not None or (volume_obstacle(manifest, 1) and not is_in_use):
                continue
            amended = encode_manifest(with_added(manifest, added))
            deadline = deadline_in(LEDGER_S)
            committed = await ledger.propose(AmendRelease(app, number, release.created_ms, amended), deadline=deadline)
            await ledger.wait_index(committed.index, deadline=deadline)
        for spec in added:
            self._core.events.add("volume.added", describe(app, spec))
        await ask_processes_to_follow(self._core, app)

    async def attach(self, replica: Replica) -> None:
        """Restart a replica whose release has gained volumes, and wait until those exist."""
        if not self._must_attach(replica):
            return
        wait, app = self._core.change_signal.reader(), replica.plan.app
        with trio.move_on_after(ATTACH_S):
            if replica.report.health in (ReplicaHealth.BACKING_OFF, ReplicaHealth.FAILED):
                await replica.restart_in_place()
            while self._lacks_volumes(replica):
                await replica.restart_in_place()
                await wait(trio.current_time() + CHECK_EVERY_S)
            while not replica.retiring and not self._has_folders(replica.plan):
                if replica.report.health in (ReplicaHealth.BACKING_OFF, ReplicaHealth.FAILED):
                    raise FailedError(f"cannot put the files of {app} into a volume", why=replica.report.detail)
                await wait(trio.current_time() + CHECK_EVERY_S)
            await self._wait_until_started(replica)
            return
        raise FailedError(f"cannot put the files of {app} into a volume", why=f"it took more than {ATTACH_S:g} s")

    async def _wait_until_started(self, replica: Replica) -> None:
        wait = self._core.change_signal.reader()
        with trio.move_on_after(START_S):
            while replica.report.health is ReplicaHealth.STARTING:
                await wait(trio.current_time() + CHECK_EVERY_S)

    def _must_attach(self, replica: Replica) -> bool:
        has_failed = replica.has_files and bool(replica.plan.volumes) and not self._has_folders(replica.plan)
        return has_failed or self._lacks_volumes(replica)

    def _lacks_volumes(self, replica: Replica) -> bool:
        if replica.retiring:
            return False
        plan, current = replica.plan, self._runner.context.current_plan(replica.plan)
        return (current.volumes, current.shared_mounts) != (plan.volumes, plan.shared_mounts)

    def _has_folders(self, plan: ReplicaPlan) -> bool:
        record = self._core.ledger.state.volumes.apps.get(plan.volume_app)
        names = [*(each.name for each in plan.volumes), *(each.volume for each in plan.shared_mounts)]
        return record is not None and all(record.volume(name) is not None for name in names)

    def _manifest(self, app: str) -> Manifest:
        state = self._core.ledger.state
        if app not in state.apps:
            raise FailedError(f"app {app} was removed")
        return decode_manifest(state.releases[app, state.apps[app].current].manifest)


async def keep_new_data(context: VolumeContext, app: str) -> str:
    """Add volumes for what an app has written outside its own until a move stopped it, and describe the first one.

    The caller then abandons the move, so that the replica creates them here. The next move takes them along.
    """
    keeper = Keeper(context.core, context.runner, lambda: context.attachments)
    for replica in context.runner.replicas():
        if replica.plan.volume_app != app or replica.retiring or not replica.plan.volumes:
            continue
        if added := await keeper.keep_stopped(replica):
            return describe(app, added[0])
    return ""


def describe(app: str, spec: VolumeSpec) -> str:
    """Say what a new volume holds."""
    if not spec.is_found:
        return f"the volume {app}/{spec.name} starts with the files that {app} has at {spec.path}"
    place = "its own folder" if spec.path == "." else f"{spec.path}/"
    return f"{app} has written data in {place}, which is now kept in the volume {app}/{spec.name}"
