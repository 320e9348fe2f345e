"""Decides when an app's processes may start with its volumes, and knows the processes that have them.

A record of each run is on disk, so a restarted daemon can pause or stop the runs of its predecessor.
"""

from __future__ import annotations

import json
import secrets
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from math import inf
from pathlib import Path

import trio

from consensus.ledger.features.volume_records import AddVolume, AppVolumes, Leftover, SetOwners, Volume, for_volumes
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FailedError, FreecloudError, OutcomeUnknown, UnavailableError
from mesh.names import NodeId
from scheduler.agent.assignments import Ledger
from scheduler.agent.context import RunRole
from scheduler.agent.replica_files import ReplicaFolder, user_of
from scheduler.agent.written_files import kept_paths, note_uncollected
from scheduler.containers.model import ContainerRun, Mount
from scheduler.manifest.manifest import FormerVolume, VolumeSpec
from scheduler.runtimes import procfs
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.private_mount import note_mount
from scheduler.runtimes.process import ProcessRun, read_record
from scheduler.runtimes.runtime import FILE_BYTES_MAX, Launch, Runtime
from scheduler.runtimes.sandbox import Sandbox
from scheduler.volumes import exchange, first_files, links, mount_points, place_checks, run_files, stored_runs
from scheduler.volumes.calls import NotMountedError, call
from scheduler.volumes.contents import Contents, mounts_of
from scheduler.volumes.folders import ASK_LEADER, AppFolders, Place, apps_in
from scheduler.volumes.layer_data import LINKED_PATH
from scheduler.volumes.mounted import Mounts, mount_of
from scheduler.volumes.run_files import VolumeRun
from scheduler.volumes.seen_files import Written
from scheduler.volumes.steps import UNNAMED, may_write
from scheduler.volumes.tools.model import SeenFolder

LEDGER_S = 5.0
CHECK_EVERY_S = 1.0
MOUNT_S = 20.0


@dataclass(frozen=True, slots=True)
class AttachRequest:
    """A run that is about to start; see `scheduler.agent.context.Volumes`."""

    plan: ReplicaPlan
    role: RunRole
    work: Path | None
    run_folder: Path
    run_id: str
    on_wait: Callable[[], None]


class Attachments:
    """Gives volumes to the runs on this node, and pauses or stops those runs.

    The runs of an app that mounts another app's volumes count as that app's.

    Args:
        root: The node's directory for volumes.
        waiter: Creates a function that returns after a change of the cluster state or of a replica, or at a time.
        note: Adds an event, given its kind and text.
        on_first: Called with an app when a run has created its first volumes, before any run uses them.
    """

    def __init__(
        self,
        me: NodeId,
        root: Path,
        ledger: Ledger,
        runtime: Runtime,
        sandbox: Sandbox,
        contents: Contents,
        waiter: Callable[[], Callable[[float], Awaitable[None]]],
        note: Callable[[str, str], None],
        on_first: Callable[[str], Awaitable[None]] | None = None,
    ) -> None:
        self._me = me
        self._root = root
        self._ledger = ledger
        self._runtime = runtime
        self._sandbox = sandbox
        self._contents = contents
        self._waiter = waiter
        self._note = note
        self._on_first = on_first
        self.locks: defaultdict[str, trio.Lock] = defaultdict(trio.Lock)
        """By app. No run starts while another task holds the lock."""
        self.jobs: defaultdict[str, trio.Lock] = defaultdict(trio.Lock)
        """By app. A task holds it while a worker uses the folders, and must not wait for it with one of `locks`."""
        self.runs = {app: _read_runs(self.folders(app)) for app in apps_in(root)}
        """By app and run id. Some may have ended."""
        self.blocked: dict[str, str] = {}
        """Why an app must not run, by app. `apps exec` still may, so that the user can delete files."""
        self.unlinked_files: dict[str, str] = {}
        """By app, a file of a replicated volume that its running container has in its layer."""
        self.mounts = Mounts(root)
        self.stored_folders = stored_runs.StoredFolders(me, ledger, note)
        self._paused_until: dict[str, float] = {}

    def folders(self, app: str, *, in_store: bool = False) -> AppFolders:
        """Return an app's plain folders, or those in its store.

        Raises:
            NotMountedError: The store is not mounted on this node.
        """
        return self.mounts.folders(app, self._record(app)) if in_store else AppFolders(self._root, app)

    def place(self, app: str, volume: Volume | Leftover) -> Place:
        """Return the folder of a volume or a leftover. It raises as `folders` does."""
        return Place(self.folders(app, in_store=volume.is_replicated), volume.name, volume.folder)

    async def wait_for_store(self, app: str) -> None:
        """Wait a while for the primary of an app with replicated volumes on this node, as after a promotion."""
        wait = self._waiter()
        with trio.move_on_after(MOUNT_S):
            while self.lacks_store(app):
                await wait(inf)

    def lacks_store(self, app: str) -> bool:
        """Return whether this node is to mount the app's store, and has not."""
        record = self._record(app)
        if record is None or record.replication is None or record.node != self._me:
            return False
        return self.mounts.store(app, record) is None

    def was_paused(self, app: str, since: float) -> bool:
        return self._paused_until.get(app, -inf) >= since

    @asynccontextmanager
    async def attach(self, request: AttachRequest) -> AsyncIterator[Callable[[Launch], Launch]]:
        """Wait until a run may use its volumes, and prepare them. The caller starts the run inside the block.

        Raises:
            FailedError: A folder is missing, or a path is unusable.
            UnavailableError: The app is blocked, a quorum is needed, or an `apps exec` command would have to wait.
        """
        app, wait = request.plan.volume_app, self._waiter()
        request = replace(request, plan=await self._with_mixed_folders(request.plan, request.run_folder.parent))
        while True:
            async with self.locks[app]:
                if (with_volumes := await self._try_to_attach(request)) is not None:
                    yield with_volumes
                    return
            if request.role == "exec":
                raise UnavailableError(f"the volumes of {app} are being moved or replaced", hint="try again")
            request.on_wait()
            await wait(trio.current_time() + CHECK_EVERY_S)

    async def _try_to_attach(self, request: AttachRequest) -> Callable[[Launch], Launch] | None:
        try:
            record = await self._admit(request)
            return None if record is None else await self._link(request, record)
        except NotMountedError:
            if request.role == "exec":
                raise
            return None

    async def _with_mixed_folders(self, plan: ReplicaPlan, replica: Path) -> ReplicaPlan:
        return await trio.to_thread.run_sync(run_files.with_mixed_folders, plan, replica, self._new(plan))

    async def _admit(self, request: AttachRequest) -> AppVolumes | None:
        """Return the app's volumes if the run may start now, after creating those that are new."""
        plan, app = request.plan, request.plan.volume_app
        folders, record = self.folders(app), self._record(app)
        if record is not None and not may_write(record, self._me):
            return None
        if request.role != "exec" and app in self.blocked:
            raise UnavailableError(self.blocked[app])
        if request.role == "replica":
            replicas = [run.app or app for run, _ in await self.live(app) if run.role == "replica"]
            if plan.app in replicas:
                return None
        is_fenced = self._ledger.state.applied < await trio.to_thread.run_sync(folders.fence)
        if is_fenced or self._new(plan):
            await self._ledger.read_barrier(deadline=trio.current_time() + LEDGER_S)
        if await self._are_sources_in_use(plan) or self._waits_for_main_app(plan):
            return None
        if self._is_left_to_replica(request):
            return None
        if self._new(plan) or any(spec.is_merged or spec.is_file for spec in plan.volumes):
            await self._collect_ended(app)
        if await self._changes_store_form(request):
            return None
        is_first = self._record(app) is None
        for name in self._new(plan):
            record = self._record(app)
            if record is not None and (record.node != self._me or record.operation is not None):
                return None
            await self._create(request, name)
        if is_first and self._on_first is not None:
            await self._on_first(app)
        record, index = self._record(app), self._ledger.state.applied
        if record is None or self._new(plan) or not may_write(record, self._me):
            return None
        if is_fenced:
            await trio.to_thread.run_sync(folders.set_fence, index)
        return record if await self._prepare(request, record) else None

    async def _changes_store_form(self, request: AttachRequest) -> bool:
        """Give the app's store the owners that a run needs. Return whether the run must wait for that."""
        plan, app = request.plan, request.plan.volume_app
        record, has_owners = self._record(app), plan.container is not None
        if record is None or record.replication is None or record.replication.has_owners == has_owners:
            return False
        used = [name for name, place in self._places(plan, record).items() if place.mount is not None]
        new = [spec for spec in plan.volumes if spec.name in self._new(plan) and self._belongs_in_store(plan, spec)]
        if not used and not new:
            return False
        if any(run.replicated for run, _ in await self.live(app)):
            if request.role == "replica":
                return True
            raise _changing_form(plan.app)
        if record.operation is None and not self.jobs[app].locked():
            async with self.jobs[app]:
                request.on_wait()
                for volume in (each for each in record.volumes if each.is_replicated):
                    await self._contents.leave_form(self.place(app, volume), is_used=volume.name in used)
                entry = for_volumes(SetOwners(app, record.replication.primary.id, has_owners))
                await self._ledger.propose(entry, deadline=trio.current_time() + LEDGER_S)
                await self._ledger.read_barrier(deadline=trio.current_time() + LEDGER_S)
        return True

    async def _prepare(self, request: AttachRequest, record: AppVolumes) -> bool:
        """Convert or seed the folders that need it. Return False if the run must wait, or be admitted again."""
        plan, places = request.plan, self._places(request.plan, record)
        chosen, is_container = list(places.values()), plan.container is not None
        waiting = await call(mount_of(chosen), place_checks.unprepared, chosen, plan.app, is_container=is_container)
        if not waiting:
            return True
        used = {name for run, _ in await self.live(record.app) for name in run.folders}
        if any(each.content.name in used and each.has_owners != (plan.container is not None) for each in waiting):
            if request.role == "replica":
                return False
            raise _changing_form(plan.app)
        if self.jobs[record.app].locked():
            return False
        async with self.jobs[record.app]:
            request.on_wait()
            for place in waiting:
                await self._contents.prepare(place, plan, is_mounted=place.content.name in used)
        return may_write(self._record(record.app), self._me, [place.content.name for place in places.values()])

    def _places(self, plan: ReplicaPlan, record: AppVolumes) -> dict[str, Place]:
        """Return the folders that a run sees, by volume."""
        names = {spec.name for spec in plan.volumes} if plan.container is None else {m.volume for m in mounts_of(plan)}
        return {each.name: self.place(record.app, each) for each in record.volumes if each.name in names}

    def _record(self, app: str) -> AppVolumes | None:
        return self._ledger.state.volumes.apps.get(app)

    def _new(self, plan: ReplicaPlan) -> list[str]:
        """Return the volumes that a run must create. A container's inner ones come first, and so take their files."""
        record = self._record(plan.volume_app)
        names = sorted({*(spec.name for spec in plan.volumes), *(mount.volume for mount in plan.shared_mounts)})
        if plan.container is not None:
            depths = {mount.volume: mount.path.count("/") for mount in reversed(mounts_of(plan))}
            names.sort(key=lambda name: -depths.get(name, 0))
        return [name for name in names if record is None or record.volume(name) is None]

    def _waits_for_main_app(self, plan: ReplicaPlan) -> bool:
        """Return whether a process has no volumes, or would create one that must start with its main app's files."""
        if not plan.uses_main_volumes:
            return False
        if not plan.volumes and not plan.shared_mounts:
            return True
        is_main_placed = any(each.app == plan.main_app for each in self._ledger.state.assignments.values())
        return is_main_placed and bool(self._new(plan))

    def _is_left_to_replica(self, request: AttachRequest) -> bool:
        """Return whether a one-off command would create a volume that must start with a container's files."""
        plan = request.plan
        if plan.container is None or request.role != "one-off":
            return False
        if not any(spec.is_found and spec.name in self._new(plan) for spec in plan.volumes):
            return False
        assignments = self._ledger.state.assignments.values()
        return any((each.app, each.release) == (plan.app, plan.release) for each in assignments)

    async def written_at(self, plan: ReplicaPlan, work: Path, path: str) -> tuple[SeenFolder | None, Written]:
        """Return where a container has the folder at a path, and what it has written there."""
        record = self._record(plan.volume_app)
        places = {} if record is None or record.node != self._me else self._places(plan, record)
        seen = await self._contents.find_seen(plan, work, path, places)
        return seen, Written.NOTHING if seen is None else await self._contents.look(plan, seen)

    async def _create_from_container(self, plan: ReplicaPlan, work: Path, place: Place) -> bool:
        """Create a volume from what a stopped container has at its path. Return False if it has written nothing."""
        path = next(each.path for each in mounts_of(plan) if each.volume == place.name)
        seen, written = await self.written_at(plan, work, path)
        if written is Written.NOTHING and path != LINKED_PATH:
            return False
        try:
            await self._contents.make_empty(place, has_owners=True)
            if seen is not None and written is not Written.NOTHING:
                await self._contents.carry(place, seen)
            else:
                await self._contents.link_files("fill", plan, work, place, {})
        except BaseException:
            with _uninterrupted(place):
                await self._contents.delete(place)
            raise
        with _uninterrupted(place):
            is_recorded = await self._record_folder(place)
        await self._ledger.read_barrier(deadline=trio.current_time() + LEDGER_S)
        if is_recorded and seen is not None:
            await self._contents.remove_carried(plan, seen)
        return True

    async def _record_folder(self, place: Place) -> bool:
        """Make a folder the volume. If another node was first, delete it and return False."""
        group = "" if place.folders.store is None else place.folders.store.group
        try:
            entry = for_volumes(AddVolume(place.folders.app, place.name, place.folder, group))
            await self._ledger.propose(entry, deadline=trio.current_time() + LEDGER_S)
        except OutcomeUnknown:
            raise
        except Exception as error:
            await self._contents.delete(place)
            if not isinstance(error, ConflictError):
                raise
            return False
        return True

    def _sources(self, app: str, spec: VolumeSpec) -> dict[FormerVolume, Place]:
        """Return the former volumes that hold the latest files for a new one, each with its folder."""
        record, found = self._record(app), {}
        passed_on: set[str] = set()
        for source in spec.sources:
            volume = None if record is None else record.volume(source.name)
            if volume is not None or source.successor in passed_on:
                passed_on.add(source.name)
            if volume is not None and source.successor not in passed_on:
                found[source] = self.place(app, volume)
        return found

    async def _are_sources_in_use(self, plan: ReplicaPlan) -> bool:
        new = [spec for spec in plan.volumes if spec.name in self._new(plan)]
        sources = {each.content.name for spec in new for each in self._sources(plan.volume_app, spec).values()}
        if not sources:
            return False
        return any(sources.intersection(run.folders) for run, _ in await self.live(plan.volume_app))

    async def _create(self, request: AttachRequest, name: str) -> None:
        """Create a folder, and then record it. From then on, its absence is an error."""
        plan, app = request.plan, request.plan.volume_app
        if request.work is None and (plan.container is None or request.role == "exec"):
            raise UnavailableError(f"volume {name} of {app} was removed")
        spec = next((each for each in plan.volumes if each.name == name), UNNAMED)
        place = Place(self.folders(app, in_store=self._belongs_in_store(plan, spec)), name, secrets.token_hex(8))
        if place.mount is not None and place.has_owners != (plan.container is not None):
            raise _changing_form(plan.app)
        may_carry = plan.container is not None and (spec.is_found or app != plan.app)
        if may_carry and request.work is not None and await self._create_from_container(plan, request.work, place):
            return
        sources = self._sources(app, spec)
        mount = mount_of((place, *sources.values()))
        if sources:
            await call(mount, place_checks.require, list(sources.values()))
        folders = {source: each.content for source, each in sources.items()}
        with _uninterrupted(place, *sources.values()):
            await trio.to_thread.run_sync(place.folders.prepare)
            if request.work is None or plan.container is not None:
                await self._contents.make_empty(place, has_owners=True)
            else:
                owner = self._sandbox.owner_of(user_of(plan))
                await call(mount, first_files.create_volume, request.work, spec, place.content, owner, folders)
            if not await self._record_folder(place):
                folders = {}
        await self._ledger.read_barrier(deadline=trio.current_time() + LEDGER_S)
        for source, folder in folders.items():
            if source.is_merged and any(each.name == source.name for each in plan.volumes):
                await call(sources[source].mount, first_files.remove_moved, source, folder, spec)

    def _belongs_in_store(self, plan: ReplicaPlan, spec: VolumeSpec) -> bool:
        """Return whether a new volume is created in the app's store. The first ones are plain until a conversion."""
        record = self._record(plan.volume_app)
        return spec.wants_replication and record is not None and record.replication is not None

    async def _link(self, request: AttachRequest, record: AppVolumes) -> Callable[[Launch], Launch]:
        plan, folders, places = request.plan, self.folders(record.app), self._places(request.plan, record)
        contents = {name: place.content for name, place in places.items()}
        others = [each for each, _ in await self.live(record.app) if not each.has_lost_mount()]
        run = self._describe(request, places)
        run = stored_runs.sharing(run, others) or run
        run = replace(run, linked=await self._link_files(request, places))
        contents |= await self._file_copies(request, record)
        if (run.merged or run.files) and (run.work or not run.in_store):
            await self._collect_live(record.app)
        if plan.container is None:
            run = await self._prepare_folder(request, run, places, [Path(each.run_folder) for each in others])
        mount = stored_runs.joined_by(run, folders)

        def prepare() -> None:
            if run.work and (request.role == "replica" or run.in_store):
                note_mount(Path(run.work), mount)
            folders.prepare()
            (folders.runs / run.run_id).write_text(json.dumps(run.stored()))

        await trio.to_thread.run_sync(prepare)
        self.runs.setdefault(record.app, {})[run.run_id] = run
        add = mount_points.with_folders if plan.container is None else _with_mounts
        lock = folders.writer(plan.app) if request.role == "replica" else None
        return lambda launch: replace(
            add(launch, plan, contents), lock=lock, file_bytes_max=FILE_BYTES_MAX, joins=mount
        )

    async def _prepare_folder(
        self, request: AttachRequest, run: VolumeRun, places: Mapping[str, Place], running: list[Path]
    ) -> VolumeRun:
        """Give the folder of a process its volumes, and a copy in the store if its files must be there."""
        plan, work = request.plan, request.work
        for place in (each for each in places.values() if each.mount is None):
            await trio.to_thread.run_sync(links.give_volume, place.content, self._sandbox.owner_of(user_of(plan)))
        if work is None or run.in_store:
            return run
        is_first = not any(folder.parent == work.parent for folder in running)
        if is_first:
            await exchange.take_files(work, plan, places)
        contents = {name: place.content for name, place in places.items()}
        await trio.to_thread.run_sync(mount_points.place_volumes, work, plan, contents, self._sandbox, running)
        if not await stored_runs.needs_folder(plan, places):
            return run
        return await self.stored_folders.enter(run, self.folders(plan.volume_app))

    async def _collect_ended(self, app: str, ended: VolumeRun | None = None) -> None:
        """Collect the folders in the app's store that have no run. A store that is not mounted here is left out."""
        if self.mounts.store(app, self._record(app)) is not None:
            runs = [run for run in self.runs.get(app, {}).values() if run is not ended]
            await self.stored_folders.collect(self.folders(app, in_store=True), runs)

    def _describe(self, request: AttachRequest, places: Mapping[str, Place]) -> VolumeRun:
        plan, index = request.plan, self._ledger.state.applied
        linked = plan.volumes if plan.container is None else ()
        names = [place.content.name for place in places.values()]
        paths, files = [spec.path for spec in linked], [spec.path for spec in linked if spec.is_file]
        work, other = str(request.work or "") if linked else "", "" if plan.app == plan.volume_app else plan.app
        run = VolumeRun(request.run_id, str(request.run_folder), request.role, index, names, work, paths, files, other)
        if merged := [spec.path for spec in linked if spec.is_merged]:
            run = replace(run, merged=merged, excluded=sorted(kept_paths(plan)))
        if (mount := mount_of(places.values())) is not None:
            replicated = [place.content.name for place in places.values() if place.mount is not None]
            run = replace(run, replicated=replicated, primary=[mount.pid, mount.start_time])
        return run

    async def _link_files(self, request: AttachRequest, places: Mapping[str, Place]) -> str:
        """Give a container links to its data beside the image's files. Return their folder, if the run adds to it."""
        plan = request.plan
        name = next((spec.name for spec in plan.volumes if spec.path == LINKED_PATH), None)
        if name is None or request.work is None or request.role == "exec":
            return ""
        await self._contents.link_files(request.role, plan, request.work, places[name], places)
        return str(places[name].content) if request.role == "replica" else ""

    async def _collect_linked(self, app: str, run: VolumeRun, *, has_ended: bool) -> None:
        if run.linked:
            work = ReplicaFolder(Path(run.run_folder).parent).work
            mount = run.mount(self.folders(app)) if Path(run.linked).name in run.replicated else None
            await self._contents.collect_linked(work, Path(run.linked), mount, has_ended=has_ended)

    async def _file_copies(self, request: AttachRequest, record: AppVolumes) -> dict[str, Path]:
        """Return the file to mount for each volume that keeps a container's changes to one of its `files`."""
        plan, copies = request.plan, dict[str, Path]()
        if plan.container is None or request.work is None:
            return copies
        numbers = {path: number for number, (path, _) in enumerate(plan.container.files)}
        used = {name for run in self.runs.get(record.app, {}).values() for name in run.folders}
        for mount in (each for each in mounts_of(plan) if each.path in numbers):
            place = self._places(plan, record)[mount.volume]
            shipped = ReplicaFolder(request.work.parent).tmp / str(numbers[mount.path])
            copies[mount.volume], replaced = await self._contents.choose_copy(
                place, plan, mount.path, shipped, is_mounted=place.content.name in used
            )
            if replaced:
                what = f"release {plan.release} of {plan.app} replaces {mount.path}, which the app had changed"
                kept = f"that version is {replaced} in the volume {record.app}/{mount.volume}"
                self._note("volume.file-replaced", f"{what}; {kept}")
        return copies

    async def live(self, app: str) -> list[tuple[VolumeRun, ProcessRun]]:
        """Return the runs that have not ended, and forget the others. The caller holds the app's lock."""
        found, known, has_new_files = [], self.runs.get(app, {}), False
        for run in list(known.values()):
            folder = Path(run.run_folder)
            facts = await trio.to_thread.run_sync(read_record, folder)
            if facts is not None and facts.run_id == run.run_id and facts.exit is None:
                if facts.boot_id == procfs.boot_id() and procfs.is_running(facts.shim_pid, facts.shim_start):
                    found.append((run, ProcessRun(folder, facts)))
                    continue
                await self._runtime.abandon(folder)  # its supervisor was killed, and children may have survived
            await self._collect(app, run)
            (self.folders(app).runs / run.run_id).unlink(missing_ok=True)
            del known[run.run_id]
            has_new_files = has_new_files or bool(run.work and (run.merged or run.files))
        if has_new_files:
            await self._refresh(app, [run for run, _ in found if run.role == "replica"])
        return found

    async def release(self, app: str) -> None:
        """Forget the runs that have ended; see `scheduler.agent.context.Volumes`."""
        owners = [owner for owner, runs in self.runs.items() if any((run.app or owner) == app for run in runs.values())]
        try:
            for owner in owners:
                async with self.locks[owner]:
                    await self.live(owner)
        except OSError as error:  # the caller is the replica runner, whose failure would stop the node
            self._note("volume.failed", f"cannot update the list of the runs of {app}: {error}")

    async def _collect(self, app: str, run: VolumeRun) -> None:
        """Put what an ended run has written beside its volumes' links and mounts into the volumes."""
        try:
            await self._collect_linked(app, run, has_ended=True)
        except FreecloudError as error:  # the files stay in the layer, for its next start or to be set aside
            self._note("volume.failed", f"what {app} wrote beside the files of its image is not kept: {error}")
        if run.linked:
            self.unlinked_files.pop(app, None)
        if run.in_store:
            await self._leave_store(app, run)
        if not run.work:
            return
        for path in filter(run.is_outside, run.paths):
            try:
                await exchange.collect(run, self.folders(app), path, has_ended=True)
            except (FailedError, NotMountedError) as error:
                self._note("volume.failed", f"what {app} wrote to {path} is not kept: {error}")
        if run.replicated and (paths := await trio.to_thread.run_sync(run_files.uncollected, run)):
            await trio.to_thread.run_sync(note_uncollected, Path(run.work).parent, paths)

    async def _leave_store(self, app: str, run: VolumeRun) -> None:
        """Collect a folder in the store at the end of its last run. If that fails, a start or snapshot does."""
        if any(each is not run and each.in_store == run.in_store for each in self.runs[app].values()):
            return
        self.stored_folders.expect(app)
        try:
            await self._collect_ended(app, run)
        except NotMountedError:
            return
        except (FailedError, OSError) as error:
            self._note("volume.failed", f"cannot collect the files of {app} yet: {error}")

    async def _collect_live(self, app: str) -> None:
        """Do the same for the running replica, and leave its files as they are. The caller holds the app's lock."""
        for run, _ in await self.live(app):
            await self._collect_linked(app, run, has_ended=False)
            if run.role == "replica" and run.work:
                for path in (*run.files, *run.merged):
                    await exchange.collect(run, self.folders(app), path, has_ended=False)

    async def collect(self, app: str) -> None:
        """Bring an app's `file` and `writes` volumes up to date, as for a snapshot."""
        async with self.locks[app]:
            await self._collect_live(app)
            await self._collect_ended(app)

    async def _refresh(self, app: str, replicas: list[VolumeRun]) -> None:
        for run in replicas:
            with suppress(NotMountedError):  # the replica is about to be stopped
                await exchange.refresh([run], self.folders(app))

    async def has_unlinked_database(self, plan: ReplicaPlan) -> bool:
        """Return whether a replica must start again before another run may open its databases."""
        app = plan.volume_app
        async with self.locks[app]:
            for run, _ in await self.live(app):
                if run.role == "replica" and run.merged and (run.app or app) == plan.app:
                    with suppress(NotMountedError):  # the replica is about to be stopped
                        return bool(await exchange.unlinked_databases(run, self.folders(app)))
        return False

    async def take_over(self, plan: ReplicaPlan, work: Path) -> None:
        """Put the files of a replica that has ended into these volumes, and create those that are new.

        Raises:
            ConflictError: The app's volumes are on another node, or an operation holds them.
        """
        app = plan.volume_app or plan.app
        async with self.locks[app]:
            await self._ledger.read_barrier(deadline=trio.current_time() + LEDGER_S)
            plan = await self._with_mixed_folders(plan, work.parent)
            await self._collect_ended(app)
            for name in self._new(plan):
                await self._create(AttachRequest(plan, "replica", work, work, "", lambda: None), name)
            record = self._record(app)
            if record is None or self._new(plan) or record.node != self._me or record.operation is not None:
                raise ConflictError(f"the volumes of {app} are on another node, or are being moved or replaced")
            if plan.container is not None:
                return
            places = self._places(plan, record)
            await exchange.take_files(work, plan, places)
            await self._refresh(app, [run for run, _ in await self.live(app) if run.role == "replica"])

    async def fence(self, app: str) -> None:
        """Make the next start ask the leader. After a restart, this node's cluster state may be an older one."""
        async with self.locks[app]:
            await trio.to_thread.run_sync(self.folders(app).set_fence, ASK_LEADER)

    async def stop(self, app: str, is_chosen: Callable[[VolumeRun], bool]) -> None:
        """Stop runs gracefully, and return when they have ended."""
        async with self.locks[app]:
            chosen = [process for run, process in await self.live(app) if is_chosen(run)]
        async with trio.open_nursery() as nursery:
            for process in chosen:
                nursery.start_soon(process.stop, process.facts.grace_s)
        async with self.locks[app]:
            if any(is_chosen(run) for run, _ in await self.live(app)):
                raise FailedError(f"a process of {app} did not stop")

    @asynccontextmanager
    async def paused(self, app: str) -> AsyncIterator[None]:
        """Pause all runs of an app, and let none start.

        Raises:
            FailedError: A run could not be paused, or its supervisor resumed it before the end of the block.
        """
        async with self.locks[app]:
            asked: list[ProcessRun] = []
            self._paused_until[app] = inf
            try:
                for _, process in await self.live(app):
                    asked.append(process)
                    if not await process.pause():
                        asked.remove(process)
                await self._collect_live(app)
                yield
            finally:
                with trio.CancelScope(shield=True):
                    errors = [error for process in asked if (error := await process.resume())]
                self._paused_until[app] = trio.current_time()
            if errors:
                hint = "use `pause: false` for a volume that holds no database, or keep large files in another volume"
                raise FailedError(f"cannot take a consistent snapshot of {app}", why=errors[0], hint=hint)


def _with_mounts(launch: Launch, plan: ReplicaPlan, contents: Mapping[str, Path]) -> Launch:
    assert isinstance(launch.container, ContainerRun)
    mounts = {each.path: Mount(contents[each.volume], each.path, not each.read_only) for each in mounts_of(plan)}
    others = [each for each in launch.container.mounts if each.target not in mounts]
    return replace(launch, container=replace(launch.container, mounts=(*others, *mounts.values())))


def _uninterrupted(*places: Place) -> trio.CancelScope:
    """Return a scope in which work on plain folders is not cancelled. Work in a store may wait for a standby."""
    return trio.CancelScope(shield=mount_of(places) is None)


def _changing_form(app: str) -> FailedError:
    return FailedError(
        f"{app} is changing between a process and a container, and both cannot use its volumes at once",
        hint=f"run `freecloud apps stop {app}`, deploy, and start it again",
    )


def _read_runs(folders: AppFolders) -> dict[str, VolumeRun]:
    runs = {}
    for path in folders.runs.glob("*"):
        with suppress(ValueError, TypeError):  # cut short by a crash, before its run could start
            runs[path.name] = VolumeRun(**json.loads(path.read_bytes()))
    return runs
