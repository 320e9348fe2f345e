"""Starts the new volumes of a container app with the files that its container on this node has at their paths.

As for a process app, the volumes are added to the release that runs, and its replica creates them when it starts again.
They then tie the app to this node, and stay in use if the next release fails. Data that the node finds in a container's
layer gets volumes in the same way.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path

import trio

from consensus.ledger.ledger_entries import AmendRelease
from consensus.ledger.records import Release
from daemon.apps.volumes.context import LEDGER_S
from daemon.apps.volumes.keeper import Keeper
from daemon.apps.volumes.messages import KeepLayer, LayerFiles
from daemon.apps.volumes.process_files import ask_processes_to_follow
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from gossip.record import ReplicaRemark
from mesh.errors import ConflictError, FailedError, FreecloudError
from scheduler.agent.container_launch import find_image
from scheduler.agent.file_kinds import is_database
from scheduler.agent.replica import Replica
from scheduler.agent.runner import Runner
from scheduler.manifest.container_spec import SharedMount
from scheduler.manifest.image_volumes import with_carried
from scheduler.manifest.manifest import CONTAINER_VOLUMES_MAX, VolumeSpec, decode_manifest, encode_manifest
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.volumes import layer_data
from scheduler.volumes.attachments import Attachments
from scheduler.volumes.choice import free_name
from scheduler.volumes.contents import describe_layer
from scheduler.volumes.layer_data import LINKED_PATH, Finding
from scheduler.volumes.seen_files import Written

STOP_S = 600.0
"""The wait for a replica that is stopping, whose layer the app's next start would take over."""


class LayerKeeper:
    """Looks at the writable layers of this node's containers, and turns their folders into volumes."""

    def __init__(self, core: NodeCore, runner: Runner, attachments: Callable[[], Attachments]) -> None:
        self._core = core
        self._runner = runner
        self._attachments = attachments
        self._keeper = Keeper(core, runner, attachments)
        self._locks: defaultdict[str, trio.Lock] = defaultdict(trio.Lock)

    async def look(self, app: str, paths: Sequence[str]) -> LayerFiles:
        """Say at which of these paths the app's containers have written."""
        changed, with_data = set(), set()
        async with self._locks[app], self._layers(app) as layers:
            for plan, work in layers:
                for path in paths:
                    _, written = await self._attachments().written_at(plan, work, path)
                    if written is not Written.NOTHING:
                        changed.add(path)
                    if written is Written.DATA:
                        with_data.add(path)
        return LayerFiles(len(layers), tuple(sorted(changed)), tuple(sorted(with_data)))

    async def unkept(self, replica: Replica, ignored: Sequence[str]) -> tuple[list[str], int]:
        """Return the first of the data files that a container has outside its volumes, and their number."""
        found = await self._find(replica, ignored)
        names, count = found.in_folders, found.in_folders_count
        if not _links_files(replica.plan):
            names, count = [*found.linked, *names], count + found.linked_count
        return [f"/{name}" for name in names], count

    async def keep(self, replica: Replica, ignored: Sequence[str] = ()) -> list[str]:
        """Give volumes to the data in the layer of an app's only container, and describe those that are new.

        Raises:
            FreecloudError: See `carry`.
        """
        app = replica.plan.app
        async with self._locks[app]:
            if replica.has_files and replica.plan.volumes != self._runner.context.current_plan(replica.plan).volumes:
                await self._keeper.attach(replica)  # completes an earlier call that was cut short
            found = await self._find(replica, ignored)
            paths = [f"/{folder}" for folder in found.folders]
            if found.linked and not _links_files(replica.plan):
                paths.append(LINKED_PATH)
            if paths:
                request = KeepLayer(app, wanted=self._new_volumes(replica.plan, paths))
                return await self._carry(request, lambda mount: _describe_found(mount, found))
            if any(map(is_database, found.linked)):  # a one-off command must open the same file as the replica
                async with replica.commands.excluded():
                    await replica.restart_in_place()
            else:
                await self._replicate_linked(replica, found.linked)
            return []

    async def _replicate_linked(self, replica: Replica, files: Sequence[str]) -> None:
        """Copy the files that are not links yet into a replicated volume, and have them reported."""
        attachments, app = self._attachments(), replica.plan.volume_app
        runs = attachments.runs.get(app, {}).values()
        if any(run.linked and Path(run.linked).name in run.replicated for run in runs) and files:
            attachments.unlinked_files[app] = ascii(f"/{files[0][:200]}")[1:-1]
            await attachments.collect(app)
        else:
            attachments.unlinked_files.pop(app, None)

    async def _find(self, replica: Replica, ignored: Sequence[str]) -> Finding:
        plan = replica.plan
        if not replica.has_files or replica.report.remark is ReplicaRemark.COMPLETED:
            return Finding([], [], 0, [], 0)
        prepared = await find_image(plan, self._runner.context)
        layer = await describe_layer(plan, replica.folder.work, prepared.host, prepared.image, ignored)
        what = f"cannot read the files of {plan.replica_id}"
        return Finding(*json.loads(await prepared.host.run_module(what, layer_data.__name__, layer)))

    def _new_volumes(self, plan: ReplicaPlan, paths: Sequence[str]) -> tuple[VolumeSpec, ...]:
        if len(plan.volumes) + len(paths) > CONTAINER_VOLUMES_MAX:
            why = f"an app has at most {CONTAINER_VOLUMES_MAX} volumes"
            raise FailedError(f"cannot keep the files of {plan.app} in {paths[0]}", why=why)
        record = self._core.ledger.state.volumes.apps.get(plan.app)
        names = [] if record is None else [each.name for each in record.volumes]
        return tuple(VolumeSpec(free_name(path, names), path) for path in paths)

    async def carry(self, request: KeepLayer) -> None:
        """Create the requested volumes from the app's only container. If that fails, the app goes on without them.

        Raises:
            ConflictError: The app's replicas have changed since the caller looked.
            FailedError: The volumes cannot be on this node, or the files cannot be copied.
        """
        async with self._locks[request.app]:
            await self._carry(request, lambda mount: describe(request.app, mount))

    async def _carry(self, request: KeepLayer, explain: Callable[[SharedMount], str]) -> list[str]:
        """Add the volumes once no command runs in the container, whose restart would kill it."""
        async with AsyncExitStack() as exclusions:
            for replica in self._replicas(request.app):
                await exclusions.enter_async_context(replica.commands.excluded())
            return await self._add_volumes(request, explain)

    async def _add_volumes(self, request: KeepLayer, explain: Callable[[SharedMount], str]) -> list[str]:
        app, mounts = request.app, mounts_in(request)
        await self._keeper.claim_home(mounts[0].app, [each.path for each in mounts])
        async with self._layers(app) as layers:
            plan, _ = _only(app, layers)
        state = self._core.ledger.state
        numbers = {plan.release, state.apps[app].current} if app in state.apps else set()
        releases = [state.releases[app, number] for number in sorted(numbers, reverse=True)]
        await self._amend(releases, request)
        try:
            await self._create(plan)
        except FreecloudError:
            await self._take_back(plan, releases, request)
            raise
        if self._created(request) != request:
            raise _changed(app)
        sentences = [explain(mount) for mount in mounts]
        for sentence in sentences:
            self._core.events.add("volume.added", sentence)
        await ask_processes_to_follow(self._core, app)
        return sentences

    @asynccontextmanager
    async def _layers(self, app: str) -> AsyncIterator[list[tuple[ReplicaPlan, Path]]]:
        """Yield the plan and the work folder of each container that runs here, or waits to be started again."""
        known = self._core.ledger.state.apps.get(app)
        with trio.move_on_after(STOP_S) as waiting:
            for replica in self._runner.replicas():
                if known and replica.retiring and (replica.plan.app, replica.plan.release) == (app, known.current):
                    await replica.ended.wait()
        if waiting.cancelled_caught:
            raise FailedError(f"cannot read the files of {app}", why=f"a replica has not stopped after {STOP_S:g} s")
        async with self._runner.context.kept().awaited(app) as kept:
            layers = [(each.plan, each.folder.work) for each in self._replicas(app) if each.has_files]
            layers += [(each.plan, each.folder.work) for each in kept if each.plan is not None]
            yield [(plan, work) for plan, work in layers if plan.container is not None]

    def _replicas(self, app: str) -> list[Replica]:
        return [each for each in self._runner.replicas() if each.plan.app == app and not each.retiring]

    def _restartable(self, plan: ReplicaPlan) -> Replica | None:
        """Return the replica that has a container's layer or is about to get it, unless it has completed."""
        for replica in self._replicas(plan.app):
            if replica.plan.release == plan.release and replica.report.remark is not ReplicaRemark.COMPLETED:
                return replica
        return None

    async def _create(self, plan: ReplicaPlan) -> None:
        if (replica := self._restartable(plan)) is not None:
            await self._keeper.attach(replica)
            return
        async with self._layers(plan.app) as layers:
            plan, work = _only(plan.app, layers)
            if self._restartable(plan) is not None or (plan.app, plan.release) not in self._core.ledger.state.releases:
                raise _changed(plan.app)
            manifest = decode_manifest(self._core.ledger.state.releases[plan.app, plan.release].manifest)
            amended = replace(plan, volumes=manifest.volumes, container=manifest.container)
            await self._attachments().take_over(amended, work)

    async def _amend(self, releases: Sequence[Release], added: KeepLayer) -> None:
        """Store these releases as they were, with these volumes added."""
        ledger = self._core.ledger
        for release in releases:
            manifest = decode_manifest(release.manifest)
            if manifest.container is None:
                continue
            amended = release.manifest
            if mounts_in(added):
                amended = encode_manifest(with_carried(manifest, added.wanted, added.mounts))
            entry = AmendRelease(release.app, release.number, release.created_ms, amended)
            deadline = deadline_in(LEDGER_S)
            committed = await ledger.propose(entry, deadline=deadline)
            await ledger.wait_index(committed.index, deadline=deadline)

    async def _take_back(self, plan: ReplicaPlan, releases: Sequence[Release], request: KeepLayer) -> None:
        """Remove the volumes that could not be created from the releases, so that the container runs again."""
        async with self._attachments().locks[mounts_in(request)[0].app]:
            await self._core.ledger.read_barrier(deadline=deadline_in(LEDGER_S))
            await self._amend(releases, self._created(request))
            if (replica := self._restartable(plan)) is not None and replica.run_facts is None:
                await replica.restart_in_place()

    def _created(self, request: KeepLayer) -> KeepLayer:
        """Return the part of a request whose volumes exist."""
        record = self._core.ledger.state.volumes.apps.get(mounts_in(request)[0].app)
        names = [] if record is None else [each.name for each in record.volumes]
        wanted = tuple(each for each in request.wanted if each.name in names)
        return replace(request, wanted=wanted, mounts=tuple(each for each in request.mounts if each.volume in names))


def mounts_in(request: KeepLayer) -> list[SharedMount]:
    """Return where the container gets the volumes that a request creates. They all belong to one app."""
    return [*(SharedMount(each.path, request.app, each.name) for each in request.wanted), *request.mounts]


def describe(app: str, mount: SharedMount) -> str:
    return f"the volume {mount.app}/{mount.volume} starts with the files that {app} has at {mount.path}"


def _describe_found(mount: SharedMount, found: Finding) -> str:
    place = f"data in {mount.path}"
    if mount.path == LINKED_PATH:
        place = f"data beside the files of its image, such as {ascii('/' + found.linked[0][:200])[1:-1]}"
    return f"{mount.app} has written {place}, which is now kept in the volume {mount.app}/{mount.volume}"


def _links_files(plan: ReplicaPlan) -> bool:
    return any(each.path == LINKED_PATH for each in plan.volumes)


def _only(app: str, layers: Sequence[tuple[ReplicaPlan, Path]]) -> tuple[ReplicaPlan, Path]:
    if len(layers) != 1:
        raise _changed(app)
    return layers[0]


def _changed(app: str) -> ConflictError:
    what = f"cannot put the files of {app} into a volume"
    return ConflictError(what, why="its replicas have changed meanwhile", hint="try again")
