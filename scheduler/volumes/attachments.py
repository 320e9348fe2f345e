"""Decides when an app's processes may start with its volumes, and knows the processes that have them.

A record of each run is on disk, so a restarted daemon can pause or stop the runs of its predecessor.
"""

from __future__ import annotations

import json
import secrets
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict, replace
from math import inf
from pathlib import Path

import trio

from consensus.ledger.volume_records import AddVolume, AppVolumes, for_volumes
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FailedError, OutcomeUnknown, UnavailableError
from mesh.names import NodeId
from scheduler.agent.assignments import Ledger
from scheduler.agent.context import RunRole
from scheduler.agent.replica_files import user_of
from scheduler.manifest.manifest import VolumeSpec
from scheduler.runtimes import procfs
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.process import ProcessRun, read_record
from scheduler.runtimes.runtime import Launch, Runtime
from scheduler.runtimes.sandbox import Sandbox
from scheduler.volumes import links
from scheduler.volumes.folders import ASK_LEADER, AppFolders, apps_in
from scheduler.volumes.steps import may_write

LEDGER_S = 5.0
CHECK_EVERY_S = 1.0

FILE_BYTES_MAX = 1 << 50
"""Replaces the limit on the size of one file, because a volume may exceed its `size`."""


@dataclass(frozen=True, slots=True)
class AttachRequest:
    """A run that is about to start; see `scheduler.agent.context.Volumes`."""

    plan: ReplicaPlan
    role: RunRole
    work: Path | None
    run_folder: Path
    run_id: str
    on_wait: Callable[[], None]


@dataclass(frozen=True, slots=True)
class VolumeRun:
    """The record of a replica's process, a one-off command or an `apps exec` command that uses volumes."""

    run_id: str
    run_folder: str
    role: str
    index: int  # of the cluster state that allowed it
    folders: list[str]  # by their names on disk
    work: str  # the folder that holds its links; "" if they are another run's
    paths: list[str]  # of those links, in the order of `folders`
    files: list[str]  # those of the paths that stand for one file


class Attachments:
    """Gives volumes to the runs on this node, and pauses or stops those runs.

    Args:
        root: The node's directory for volumes.
        waiter: Creates a function that returns after a change of the cluster state or of a replica, or at a time.
        note: Adds an event, given its kind and text.
    """

    def __init__(
        self,
        me: NodeId,
        root: Path,
        ledger: Ledger,
        runtime: Runtime,
        sandbox: Sandbox,
        waiter: Callable[[], Callable[[float], Awaitable[None]]],
        note: Callable[[str, str], None],
    ) -> None:
        self._me = me
        self._root = root
        self._ledger = ledger
        self._runtime = runtime
        self._sandbox = sandbox
        self._waiter = waiter
        self._note = note
        self.locks: defaultdict[str, trio.Lock] = defaultdict(trio.Lock)
        """By app. No run starts while another task holds the lock."""
        self.runs = {app: _read_runs(self.folders(app)) for app in apps_in(root)}
        """By app and run id. Some may have ended."""
        self.blocked: dict[str, str] = {}
        """Why an app must not run, by app. `apps exec` still may, so that the user can delete files."""
        self._paused_until: dict[str, float] = {}

    def folders(self, app: str) -> AppFolders:
        return AppFolders(self._root, app)

    def was_paused(self, app: str, since: float) -> bool:
        return self._paused_until.get(app, -inf) >= since

    @asynccontextmanager
    async def attach(self, request: AttachRequest) -> AsyncIterator[Callable[[Launch], Launch]]:
        """Wait until a run may use its volumes, and prepare them. The caller starts the run inside the block.

        Raises:
            FailedError: A folder is missing, or a path is unusable.
            UnavailableError: The app is blocked, a quorum is needed, or an `apps exec` command would have to wait.
        """
        app, wait = request.plan.app, self._waiter()
        while True:
            async with self.locks[app]:
                if (record := await self._admit(request)) is not None:
                    yield await self._link(request, record)
                    return
            if request.role == "exec":
                raise UnavailableError(f"the volumes of {app} are being moved or replaced", hint="try again")
            request.on_wait()
            await wait(trio.current_time() + CHECK_EVERY_S)

    async def _admit(self, request: AttachRequest) -> AppVolumes | None:
        """Return the app's volumes if the run may start now, after creating those that are new."""
        plan, folders = request.plan, self.folders(request.plan.app)
        record = self._record(plan.app)
        if record is not None and not may_write(record, self._me):
            return None
        if request.role != "exec" and plan.app in self.blocked:
            raise UnavailableError(self.blocked[plan.app])
        if request.role == "replica" and any(run.role == "replica" for run, _ in await self.live(plan.app)):
            return None
        is_fenced = self._ledger.state.applied < await trio.to_thread.run_sync(folders.fence)
        if is_fenced or self._new(plan.app, plan.volumes):
            await self._ledger.read_barrier(deadline=trio.current_time() + LEDGER_S)
        for spec in self._new(plan.app, plan.volumes):
            record = self._record(plan.app)
            if record is not None and (record.node != self._me or record.operation is not None):
                return None
            await self._create(request, spec)
        record, index = self._record(plan.app), self._ledger.state.applied
        if self._new(plan.app, plan.volumes) or not may_write(record, self._me):
            return None
        if is_fenced:
            await trio.to_thread.run_sync(folders.set_fence, index)
        return record

    def _record(self, app: str) -> AppVolumes | None:
        return self._ledger.state.volumes.apps.get(app)

    def _new(self, app: str, specs: Iterable[VolumeSpec]) -> list[VolumeSpec]:
        record = self._record(app)
        return [spec for spec in specs if record is None or record.volume(spec.name) is None]

    async def _create(self, request: AttachRequest, spec: VolumeSpec) -> None:
        """Create a folder, and then record it. From then on, its absence is an error."""
        app, id_ = request.plan.app, secrets.token_hex(8)
        folders, owner = self.folders(app), self._sandbox.owner_of(user_of(request.plan))
        if request.work is None:
            raise UnavailableError(f"volume {spec.name} of {app} was removed")
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(folders.prepare)
            await trio.to_thread.run_sync(
                links.create_volume, request.work, spec, folders.content(spec.name, id_), owner
            )
            try:
                entry = for_volumes(AddVolume(app, spec.name, id_))
                await self._ledger.propose(entry, deadline=trio.current_time() + LEDGER_S)
            except OutcomeUnknown:
                raise
            except Exception as error:
                await trio.to_thread.run_sync(folders.delete, spec.name, id_)
                if not isinstance(error, ConflictError):  # otherwise another node was first
                    raise
        await self._ledger.read_barrier(deadline=trio.current_time() + LEDGER_S)

    async def _link(self, request: AttachRequest, record: AppVolumes) -> Callable[[Launch], Launch]:
        plan, folders = request.plan, self.folders(record.app)
        owner = self._sandbox.owner_of(user_of(plan))
        known = {volume.name: folders.content(volume.name, volume.folder) for volume in record.volumes}
        contents = {spec.name: known[spec.name] for spec in plan.volumes}
        names, index = [path.name for path in contents.values()], self._ledger.state.applied
        paths, files = [spec.path for spec in plan.volumes], [spec.path for spec in plan.volumes if spec.is_file]
        work = str(request.work or "")
        run = VolumeRun(request.run_id, str(request.run_folder), request.role, index, names, work, paths, files)

        def prepare() -> None:
            for spec in plan.volumes:
                if not contents[spec.name].is_dir():
                    raise missing_folder(record.app, spec.name)
                links.give_volume(contents[spec.name], owner)
                if request.work is not None:
                    links.link_volume(request.work, spec, contents[spec.name], owner)
            folders.prepare()
            (folders.runs / run.run_id).write_text(json.dumps(asdict(run)))

        await self.live(record.app)  # forgets the runs that have ended
        await trio.to_thread.run_sync(prepare)
        self.runs.setdefault(record.app, {})[run.run_id] = run
        variables = {f"FREECLOUD_VOLUME_{name.upper().replace('-', '_')}": str(path) for name, path in contents.items()}
        return lambda launch: replace(
            launch,
            environment={**launch.environment, **variables},
            writable=(*launch.writable, *contents.values()),
            user=user_of(plan),
            lock=folders.writer if request.role == "replica" else None,
            file_bytes_max=FILE_BYTES_MAX,
        )

    async def live(self, app: str) -> list[tuple[VolumeRun, ProcessRun]]:
        """Return the runs that have not ended, and forget the others. The caller holds the app's lock."""
        found, known = [], self.runs.get(app, {})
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
        return found

    async def release(self, app: str) -> None:
        """Forget the runs that have ended; see `scheduler.agent.context.Volumes`."""
        try:
            async with self.locks[app]:
                await self.live(app)
        except OSError as error:  # the caller is the replica runner, whose failure would stop the node
            self._note("volume.failed", f"cannot update the list of the runs of {app}: {error}")

    async def _collect(self, app: str, run: VolumeRun) -> None:
        """Move a file that an ended run saved by renaming it over its link into the volume."""
        for folder, path in zip(run.folders, run.paths, strict=True) if run.work else ():
            spec = VolumeSpec(folder.partition(".")[0], path, is_file=path in run.files)
            try:
                await trio.to_thread.run_sync(links.collect, Path(run.work), spec, self.folders(app).path / folder)
            except (FailedError, OSError) as error:
                self._note("volume.failed", f"what {app} wrote to {path} is not kept: {error}")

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
                yield
            finally:
                with trio.CancelScope(shield=True):
                    errors = [error for process in asked if (error := await process.resume())]
                self._paused_until[app] = trio.current_time()
            if errors:
                hint = "use `pause: false` for a volume that holds no database, or keep large files in another volume"
                raise FailedError(f"cannot take a consistent snapshot of {app}", why=errors[0], hint=hint)


def missing_folder(app: str, name: str) -> FailedError:
    hint = f"put it back, or see `freecloud volumes snapshots {app}`"
    return FailedError(f"the folder of volume {name} is missing", hint=hint, code="volume.missing")


def _read_runs(folders: AppFolders) -> dict[str, VolumeRun]:
    runs = {}
    for path in folders.runs.glob("*"):
        with suppress(ValueError, TypeError):  # cut short by a crash, before its run could start
            runs[path.name] = VolumeRun(**json.loads(path.read_bytes()))
    return runs
