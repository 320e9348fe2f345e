"""Builds each app's source once per node, gives its replicas a copy of the result, and prunes unused builds.

A result is named by everything that went into it, so a second replica, a restart, a release command and a cron run all
find it. The code that runs a build is imported on first use.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

import trio

from mesh.errors import FailedError, FreecloudError, MissingError, RefusedError
from mesh.faults import Isolation
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.replica_files import (
    Built,
    ReplicaFolder,
    RunnerFolders,
    read_built,
    remove_work,
    user_of,
    write_built,
)
from scheduler.builds import store
from scheduler.builds.lock_source import LockSource, refresh_id
from scheduler.builds.store import AppBuilds
from scheduler.builds.toolchain import PackageSource, Restore, Toolchain, load_toolchain
from scheduler.builds.version_recorder import VersionRecorder
from scheduler.manifest.manifest import BUCKET_KEY, DATABASE, STATIC
from scheduler.planning.model import FETCHING, INSTALLING
from scheduler.runtimes.capacity import node_capacity
from scheduler.runtimes.logs import LogPosition, log_path
from scheduler.runtimes.messages import BUILD_FAILED, ReplicaPlan
from scheduler.runtimes.runtime import NodeAppLimits, Runtime
from scheduler.runtimes.sandbox import Sandbox, SandboxLevel

if TYPE_CHECKING:
    from scheduler.builds.portable import PortableBuilds, SavedBuilds

PRUNE_EVERY_S = 3600.0
FOLLOW_EVERY_S = 0.2
ATTEMPTS_MAX = 3
RESTARTS_MAX = 10  # each list of dependencies can lose one race for its lock
GIVEN_SECRETS = (DATABASE, BUCKET_KEY)
BUILDS_AT_ONCE = max(2, int(node_capacity().cpus) // 2)

Fetch = Callable[[Path], Awaitable[None]]
OpenSecrets = Callable[[tuple[str, ...]], Awaitable[Mapping[str, str]]]


@dataclass(slots=True)
class _BuildLock:
    """Lets one build of an app run at a time, because they share the app's cache and user."""

    lock: trio.Lock = field(default_factory=trio.Lock)
    failure: tuple[str, FailedError] | None = None  # the last one, with its key


@dataclass(slots=True)
class _Inputs:
    """The inputs of a build besides its plan, and the key that names its result."""

    key: str
    secret_values: Mapping[str, str]
    tools: Toolchain
    log: Path


@dataclass(slots=True)
class _EarlyBuild:
    """A build that began before any replica asked for it. The first that does takes over its output."""

    release: int
    bundle: str
    done: trio.Event = field(default_factory=trio.Event)
    has_log: bool = False  # the previous build's log is gone
    is_built: bool = False
    is_joined: bool = False
    error: FreecloudError | OSError | None = None


class Builder:
    """Runs apps' dependency installs and build commands on this node, and caches the results for their replicas.

    Args:
        saved: Tried before anything is installed or built.
        name_key: See `PortableBuilds`.
        locks: Returns the mesh's dependency locks. Without it, each build chooses its own versions.
        is_trusted: The node may record the versions of results that it has already.
    """

    def __init__(
        self,
        folders: RunnerFolders,
        runtime: Runtime,
        sandbox: Sandbox,
        allowance: NodeAppLimits,
        open_secrets: OpenSecrets,
        packages: PackageSource | None = None,
        saved: SavedBuilds | None = None,
        name_key: bytes = b"",
        locks: Callable[[], LockSource] | None = None,
        is_trusted: bool = False,
    ) -> None:
        self._locks = locks
        self.recorder = VersionRecorder(folders, allowance, locks if is_trusted else None, self._using)
        self._packages = packages
        self._saved, self._name_key = saved, name_key
        self._loaded_portable: PortableBuilds | None = None
        self._folders = folders
        self._runtime = runtime
        self._sandbox = sandbox
        self._allowance = allowance
        self._open_secrets = open_secrets
        self._slots = trio.Semaphore(BUILDS_AT_ONCE)
        self._turns: dict[str, _BuildLock] = {}
        self._early: dict[str, _EarlyBuild] = {}  # the latest of each app
        self._busy: Counter[str] = Counter()  # calls of `provide` in progress, by app
        self._pruning = trio.Lock()
        self._prune_wanted = trio.Event()

    async def provide(
        self,
        plan: ReplicaPlan,
        folder: ReplicaFolder,
        fetch: Fetch,
        on_stage: Callable[[str], None],
        before_copy: Callable[[], Awaitable[None]],
    ) -> Built:
        """Give a replica's folder its copy of the built source, building that first if necessary.

        Args:
            fetch: Unpacks the release's source into a new directory.
            before_copy: Called when the folder records its build. If the folder then has a source, none is copied.

        Raises:
            FailedError: With the code BUILD_FAILED if the release is at fault.
        """
        if (built := await trio.to_thread.run_sync(self._already_provided, plan, folder)) is not None:
            self.recorder.record_soon(plan, fetch)
            return built
        on_stage(INSTALLING)
        log = log_path(self._folders.logs, plan.app, plan.replica_id)
        async with self._using(plan.app), self._using(plan.main_app or plan.app):
            if (portable := self._portable()) is None:
                built = await self._find_or_build(plan, log, fetch, on_stage)
            else:
                built = await self._restore_or_build(portable, plan, log, fetch, on_stage)
                await portable.add_replica(plan.replica_id, built)
            await trio.to_thread.run_sync(write_built, folder.path, built)
            await before_copy()
            await trio.to_thread.run_sync(self._copy, plan, built, folder)
            self.recorder.record_soon(plan, fetch)
            return built

    async def provide_ahead(self, plan: ReplicaPlan, folder: ReplicaFolder, fetch: Fetch) -> None:
        """Give a folder in which nothing has run a copy of the current build. Raises like `provide`."""
        log = AppBuilds(self._folders, plan.app).standby_log
        async with self._using(plan.app), self._using(plan.main_app or plan.app):
            await trio.to_thread.run_sync(remove_tree, log.parent)
            built, _ = await self._obtain(plan, log, log, fetch, lambda stage: None)
            if await trio.to_thread.run_sync(read_built, folder.path) != built:
                await trio.to_thread.run_sync(remove_work, folder)
                await trio.to_thread.run_sync(write_built, folder.path, built)
            await trio.to_thread.run_sync(self._copy, plan, built, folder)

    async def choose_versions(self, plan: ReplicaPlan, fetch: Fetch) -> None:
        """Build a release for an untrusted node, so that the mesh has its locks. Raises like `provide`."""
        if self._sandbox.rung is SandboxLevel.NONE:
            raise RefusedError("this node has no sandbox, so it installs no packages for other nodes")
        log = AppBuilds(self._folders, plan.app).choice_log
        async with self._using(plan.app), self._using(plan.main_app or plan.app):
            await self._obtain(plan, log, log, fetch, lambda stage: None)

    async def _find_or_build(
        self, plan: ReplicaPlan, log: Path, fetch: Fetch, on_stage: Callable[[str], None]
    ) -> Built:
        is_logged = await self._join_early(plan, log)  # then the lines about the runtime are not repeated
        runtime_log = AppBuilds(self._folders, plan.app).early_log if is_logged else log
        return (await self._obtain(plan, log, runtime_log, fetch, on_stage))[0]

    async def _obtain(
        self, plan: ReplicaPlan, log: Path, runtime_log: Path, fetch: Fetch, on_stage: Callable[[str], None]
    ) -> tuple[Built, bool]:
        """Return a result, and whether it is new. Build again if a failure shows that another runtime is needed."""
        raised, attempts = await self._with_needed_versions(plan), 1
        while True:
            inputs = await self._inputs(raised, runtime_log)
            inputs.log = runtime_log = log
            while (built := await self._result(raised, inputs.key)) is not None:
                if not await self.recorder.contradicts(raised, built, fetch):
                    return built, False
                inputs.key = store.digest(inputs.key)  # a replica may still use that result
            try:
                return await self._build_once(raised, inputs, fetch, on_stage), True
            except FailedError:
                tried, raised = raised, await self._with_needed_versions(plan)
                if raised == tried or attempts == ATTEMPTS_MAX:
                    raise
                attempts += 1

    async def _with_needed_versions(self, plan: ReplicaPlan) -> ReplicaPlan:
        if not plan.raises_versions:
            return plan
        from scheduler.builds.needed_versions import with_needed_versions

        return await trio.to_thread.run_sync(with_needed_versions, plan, AppBuilds(self._folders, plan.app))

    async def _restore_or_build(
        self, portable: PortableBuilds, plan: ReplicaPlan, log: Path, fetch: Fetch, on_stage: Callable[[str], None]
    ) -> Built:
        """Look for a result without asking for the package lock, which needs a trusted node."""
        packages = plan.packages.listed, plan.packages.versions, plan.packages.lock_id
        inputs = self._digest(plan, await self._own_secrets(plan), packages)
        if (built := await portable.find(plan.app, inputs)) is not None:
            return built
        async with self._turns.setdefault(plan.app, _BuildLock()).lock:
            built = await portable.find(plan.app, inputs) or await portable.restore_result(plan.app, inputs, log)
        if built is None:
            built = await self._find_or_build(plan, log, fetch, on_stage)
            await portable.mark(built, inputs)
        return built

    def _portable(self) -> PortableBuilds | None:
        if self._saved is not None and self._loaded_portable is None:
            from scheduler.builds.portable import PortableBuilds

            node = self._folders, self._sandbox.interpreter.path, self._allowance
            self._loaded_portable = PortableBuilds(self._saved, *node, self._name_key)
        return self._loaded_portable

    def _restorer(self, plan: ReplicaPlan, log: Path) -> Restore | None:
        portable = self._portable()
        return None if portable is None else partial(portable.restore_part, plan.app, log)

    async def adopt_replica(self, plan: ReplicaPlan, fetch: Fetch) -> None:
        """List the build of a replica that an earlier daemon prepared in `portable_builds`, and record its versions."""
        self.recorder.record_soon(plan, fetch)
        if plan.has_build and (portable := self._portable()) is not None:
            built = await trio.to_thread.run_sync(read_built, self._folders.apps / plan.replica_id)
            if built is not None and built.key:
                await portable.add_replica(plan.replica_id, built)

    def forget_replica(self, replica_id: str) -> None:
        """Release the build of a replica that has ended."""
        self.recorder.forget(replica_id)
        if self._loaded_portable is not None:
            self._loaded_portable.remove_replica(replica_id)
        self.prune_soon()

    def portable_builds(self) -> dict[str, str]:
        """See `Runner.portable_builds`."""
        return {} if self._loaded_portable is None else self._loaded_portable.names()

    async def pack(self, name: str, into: Path) -> None:
        """See `Runner.pack_build`."""
        app = self.portable_builds().get(name)
        if app is None or self._loaded_portable is None:
            raise MissingError(f"no replica on this node uses the build {name}")
        async with self._using(app):
            await self._loaded_portable.pack(name, into)

    def start_early(self, nursery: trio.Nursery, scope: trio.CancelScope, plan: ReplicaPlan, fetch: Fetch) -> None:
        """Build a release in the background, until `scope` is cancelled. A failure affects only a waiting replica."""
        previous, early = self._early.get(plan.app), _EarlyBuild(plan.release, plan.bundle)
        self._early[plan.app] = early

        async def build() -> None:
            log = AppBuilds(self._folders, plan.app).early_log
            async with self._using(plan.app):
                if previous is not None:
                    await previous.done.wait()
                await trio.to_thread.run_sync(remove_tree, log.parent)
                early.has_log = True
                early.is_built = (await self._obtain(plan, log, log, fetch, lambda stage: None))[1]

        async def run() -> None:
            with Isolation(f"a build of {plan.app}"):
                try:
                    with scope:
                        await build()
                except (FreecloudError, OSError) as error:
                    early.error = error
                finally:
                    early.done.set()

        nursery.start_soon(run)

    async def _join_early(self, plan: ReplicaPlan, path: Path) -> bool:
        """Wait for the release's early build and copy its output; return whether it made a result.

        One that has already failed is ignored.
        """
        early = self._early.get(plan.app)
        if early is None or early.is_joined or (early.release, early.bundle) != (plan.release, plan.bundle):
            return False
        early.is_joined = True
        if early.done.is_set() and not early.is_built:
            return False
        from scheduler.builds.output import BuildLog

        output, position, is_done = AppBuilds(self._folders, plan.app).early_log, LogPosition(0, 0), False
        with closing(BuildLog(path, self._allowance)) as log:
            while not is_done:
                with trio.move_on_after(FOLLOW_EVERY_S):
                    await early.done.wait()
                is_done = early.done.is_set()
                if early.has_log and self._early.get(plan.app) is early:
                    position = await trio.to_thread.run_sync(log.relay_file, output, position)
        if isinstance(early.error, FailedError) and early.error.stable_code == BUILD_FAILED:
            raise early.error
        return early.is_built

    @asynccontextmanager
    async def _using(self, app: str) -> AsyncIterator[None]:
        """Keep an app's directories from being pruned."""
        async with self._pruning:
            self._busy[app] += 1
        try:
            yield
        finally:
            self._busy -= Counter([app])
            if app not in self._busy:
                self._turns.pop(app, None)
                self.prune_soon()

    def prune_soon(self) -> None:
        self._prune_wanted.set()

    async def keep_pruned(self, apps: Callable[[], Collection[str]]) -> None:
        """Prune at the start, after `prune_soon`, and every hour.

        Args:
            apps: Returns the names of the apps that exist.
        """
        while True:
            self._prune_wanted = trio.Event()
            # The node reports a full or failing disk itself, and the next round retries.
            with Isolation("removing old builds"), suppress(OSError):
                await self.prune(frozenset(apps()))
            with trio.move_on_after(PRUNE_EVERY_S):
                await self._prune_wanted.wait()

    def busy_apps(self) -> frozenset[str]:
        return frozenset(self._busy)

    async def prunable(self, apps: frozenset[str], without_caches: Collection[str]) -> list[Path]:
        """List what `prune` would remove now."""
        async with self._pruning:
            return await trio.to_thread.run_sync(
                store.list_unused, self._folders, apps, self.busy_apps(), without_caches
            )

    async def prune(self, apps: frozenset[str], without_caches: Collection[str] = ()) -> None:
        """Remove old results, environments and caches, but nothing that a replica or a build uses.

        Args:
            without_caches: Apps that lose their download caches too.
        """
        async with self._pruning:
            busy = self.busy_apps()
            self._early = {app: early for app, early in self._early.items() if app in apps}
            for run in await trio.to_thread.run_sync(lambda: list(self._folders.builds.glob("*/scratch/run"))):
                if run.parent.parent.name not in busy:  # left by a daemon that was killed during a build
                    await self._runtime.abandon(run)
            await trio.to_thread.run_sync(store.discard_unused, self._folders, apps, busy, without_caches)
        await trio.to_thread.run_sync(remove_tree, self._folders.builds / store.TRASH, abandon_on_cancel=True)

    def _already_provided(self, plan: ReplicaPlan, folder: ReplicaFolder) -> Built | None:
        if not folder.work.exists():
            return None
        interpreter = self._sandbox.interpreter.path
        if (built := store.usable_build(folder.path, self._folders, interpreter)) is not None:
            return built
        venv = store.older_venv(folder.requirements, plan.bundle, self._folders, interpreter)
        return None if venv is None else Built(plan.app, "", venv.name, str(interpreter))

    async def _inputs(self, plan: ReplicaPlan, log: Path) -> _Inputs:
        tools = await self._toolchain(plan, log) if plan.packages else Toolchain()
        values = await self._own_secrets(plan)
        key = self._digest(plan, values, *filter(None, [tools.name, refresh_id(plan.packages)]))
        # Settings modules expect DATABASE_URL and the bucket's variables to be set. They do not affect the result.
        if plan.build and (given := tuple(name for name in plan.secrets if name.startswith(GIVEN_SECRETS))):
            values |= await self._open_secrets(given)
        return _Inputs(key, values, tools, log)

    async def _own_secrets(self, plan: ReplicaPlan) -> dict[str, str]:
        """Return the secrets that name a result. Those from the node are left out: a wipe may change their ports."""
        own = tuple(name for name in plan.secrets if not name.startswith(GIVEN_SECRETS))
        return dict(await self._open_secrets(own)) if own else {}

    def _digest(self, plan: ReplicaPlan, secret_values: Mapping[str, str], *packages: object) -> str:
        named = plan.bundle, plan.install, plan.build, plan.environment, sorted(secret_values.items())
        return store.digest(*named, str(self._sandbox.interpreter.path), *packages, *plan.also_install)

    async def _toolchain(self, plan: ReplicaPlan, path: Path) -> Toolchain:
        from scheduler.builds.output import BuildLog
        from scheduler.builds.own_versions import own_versions

        if self._packages is None:
            raise FailedError("this node cannot install packages")
        own = await trio.to_thread.run_sync(own_versions, plan, self._sandbox, self._folders.apps.parent)
        with closing(BuildLog(path, self._allowance)) as log:
            name = await self._packages(plan, own, log, self._restorer(plan, path))
        return await trio.to_thread.run_sync(load_toolchain, self._folders.packages, name)

    async def _result(self, plan: ReplicaPlan, key: str) -> Built | None:
        """Find a result. A process may use that of its main app, but never builds in that app's directories."""
        interpreter = self._sandbox.interpreter.path
        for app in filter(None, (plan.main_app, plan.app)):
            result = AppBuilds(self._folders, app).results / key
            if built := await trio.to_thread.run_sync(store.usable_build, result, self._folders, interpreter):
                return built
        return None

    async def _build_once(
        self, plan: ReplicaPlan, inputs: _Inputs, fetch: Fetch, on_stage: Callable[[str], None]
    ) -> Built:
        """Build, unless another caller does so meanwhile; then return its result or raise its error."""
        turns = self._turns.setdefault(plan.app, _BuildLock())
        earlier, key = turns.failure, inputs.key
        async with turns.lock:
            if (built := await self._result(plan, key)) is not None:
                return built
            if turns.failure is not None and turns.failure is not earlier and turns.failure[0] == key:
                raise FailedError(turns.failure[1].what, hint=turns.failure[1].hint, code=BUILD_FAILED)
            try:
                return await self._build_until_agreed(plan, inputs, fetch, on_stage)
            except FailedError as error:
                if error.stable_code == BUILD_FAILED:
                    turns.failure = (key, error)
                raise

    async def _build_until_agreed(
        self, plan: ReplicaPlan, inputs: _Inputs, fetch: Fetch, on_stage: Callable[[str], None]
    ) -> Built:
        """Build from a fresh source, and again if another node has recorded other versions meanwhile."""
        from scheduler.builds.build_locks import SupersededError

        builds, restarts = AppBuilds(self._folders, plan.app), 0
        while True:
            await self._runtime.abandon(builds.run)
            await trio.to_thread.run_sync(_clear, builds, inputs.key)
            on_stage(FETCHING)
            await fetch(builds.source(inputs.key))
            on_stage(INSTALLING)
            try:
                async with self._slots:
                    return await self._build(plan, builds, inputs)
            except SupersededError:
                if restarts == RESTARTS_MAX:
                    raise
                restarts += 1

    async def _build(self, plan: ReplicaPlan, builds: AppBuilds, inputs: _Inputs) -> Built:
        from scheduler.builds.build_locks import BuildLocks
        from scheduler.builds.needed_versions import learn_from_failure
        from scheduler.builds.output import BuildLog
        from scheduler.builds.steps import run_steps
        from scheduler.builds.workspace import Workspace

        with closing(BuildLog(inputs.log, self._allowance)) as log:
            source, node = builds.source(inputs.key), (self._runtime, self._sandbox, self._allowance)
            restore = self._restorer(plan, inputs.log)
            workspace = Workspace(plan, builds, source, *node, log, inputs.secret_values, inputs.tools, restore)
            locks = BuildLocks(plan, None if self._locks is None else self._locks(), log)
            try:
                return await run_steps(workspace, locks, inputs.key)
            except FailedError as error:
                if plan.raises_versions and error.stable_code == BUILD_FAILED:
                    await trio.to_thread.run_sync(learn_from_failure, workspace)
                raise

    def _copy(self, plan: ReplicaPlan, built: Built, folder: ReplicaFolder) -> None:
        """Copy the source, unless the replica has its own already."""
        from scheduler.builds.trees import copy_tree

        if folder.work.exists():
            return
        source = AppBuilds(self._folders, built.app).source(built.key)
        unused = _unused_modules(plan)
        remove_tree(folder.unpacking)
        owner = self._sandbox.owner_of(user_of(plan))
        copy_tree(source, folder.unpacking, owner, without=source / unused if unused else None)
        folder.publish_source()


def _unused_modules(plan: ReplicaPlan) -> PurePosixPath | None:
    """Return the node_modules of a static site or a front end, which needs only what it serves."""
    root, server = PurePosixPath(plan.root), PurePosixPath(plan.install)
    lists = [server] if plan.runtime == STATIC and plan.install else []
    if plan.has_front_end:
        others = map(PurePosixPath, plan.also_install)
        lists = [one for one in others if root.is_relative_to(one.parent) and not server.is_relative_to(one.parent)]
    folders = (one.with_name("node_modules") for one in lists)
    return next((folder for folder in folders if not _overlap(folder, root)), None)


def _overlap(first: PurePosixPath, second: PurePosixPath) -> bool:
    return first.is_relative_to(second) or second.is_relative_to(first)


def _clear(builds: AppBuilds, key: str) -> None:
    """Remove the remains of an earlier attempt, and create the directories that the build's user passes through."""
    for folder in (builds.scratch, builds.results / key):
        remove_tree(folder)
    for folder in (builds.folders.builds, builds.path, builds.results, builds.results / key):
        folder.mkdir(mode=0o700, exist_ok=True)
        folder.chmod(0o711)
