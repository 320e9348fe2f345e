"""The context that a node's replicas share, and the functions that prepare a replica for launch."""

from __future__ import annotations

import logging
import os
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Container, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Literal, Protocol

import trio

from mesh.dataclass import dataclass
from mesh.errors import FailedError, FreecloudError
from scheduler.agent import replica_files
from scheduler.agent.disk_watch import DiskWatch
from scheduler.agent.replica_files import Built, ReplicaFolder, RunnerFolders
from scheduler.agent.restart_delay import RetryFacts
from scheduler.agent.tree_size import measure
from scheduler.builds.builder import Builder
from scheduler.builds.store import AppBuilds
from scheduler.builds.toolchain import Toolchain, load_toolchain
from scheduler.manifest.manifest import BUCKET_KEY, DATABASE, STATIC, VolumeSpec
from scheduler.planning.model import FETCHING
from scheduler.runtimes.command import FRONT_PROGRAM, shell_command
from scheduler.runtimes.logs import log_path
from scheduler.runtimes.messages import BUILD_FAILED, ReplicaPlan
from scheduler.runtimes.runtime import (
    EXCLUSIVE_LIMIT_S,
    FILE_BYTES_MAX,
    RENEWAL_LIMIT_S,
    Bind,
    Launch,
    NodeAppLimits,
    Run,
    Runtime,
)
from scheduler.runtimes.sandbox import Sandbox
from scheduler.runtimes.shim_memory import descendants

if TYPE_CHECKING:
    from scheduler.agent.assignments import Ledger
    from scheduler.agent.container_launch import PreparedContainer
    from scheduler.agent.kept.folders import KeptFolders
    from scheduler.agent.kept.model import KeptFolder
    from scheduler.agent.kept_ports import KeptPorts
    from scheduler.containers.host import ContainerHost
    from scheduler.images.config import LocalImage
    from scheduler.manifest.container_spec import Image

logger = logging.getLogger(__name__)

FETCH_S_MAX = 300.0


class Bundles(Protocol):
    """The part of `scheduler.bundles.transfer.BundleExchange` that a replica uses to fetch and unpack its source."""

    async def unpack(self, bundle: str, folder: Path, *, deadline: float) -> None:
        """The source of this name into `folder`, which is made, fetched from a holder if need be."""


class Images(Protocol):
    """The interface through which containers get their images."""

    async def host(self) -> ContainerHost:
        """Return this node's means of running containers, or raise the reason why it has none."""

    async def provide(self, image: Image, on_progress: Callable[[str], None]) -> LocalImage:
        """Fetch and unpack an image, unless it is on this node."""


RunRole = Literal["replica", "one-off", "exec"]


class Volumes(Protocol):
    """The interface through which runs get their app's volumes."""

    def attach(
        self,
        plan: ReplicaPlan,
        role: RunRole,
        work: Path | None,
        run_folder: Path,
        run_id: str,
        on_wait: Callable[[], None],
    ) -> AbstractAsyncContextManager[Callable[[Launch], Launch]]:
        """Wait until a run may write, and yield a function that adds the volumes to its launch. Start it in the block.

        Args:
            work: The folder to link the volumes into; None if a process that is running there has them already.
            on_wait: Called, perhaps repeatedly, while the run has to wait.
        """

    async def release(self, app: str) -> None:
        """Take what belongs in the volumes from the folders of ended runs. Call it before such a folder is deleted."""

    async def keep_ended(self, plan: ReplicaPlan, folder: ReplicaFolder) -> tuple[VolumeSpec, ...]:
        """Put the data in an ended process replica's folder into volumes, if its app can have them. Return them all."""

    async def set_aside(self, kept: KeptFolder) -> None:
        """Move the folder's changes/ to where `volumes export` finds it for a limited time."""

    def was_paused(self, app: str, since: float) -> bool:
        """Return whether the app has been paused for a snapshot at any moment since this time."""


@dataclass(frozen=True, slots=True)
class ReplicaContext:
    """The services and settings that all replicas on a node share, such as the runtime, sandbox and builder."""

    runtime: Runtime
    sandbox: Sandbox
    folders: RunnerFolders
    bundles: Bundles
    builder: Builder
    open_secrets: Callable[[tuple[str, ...]], Awaitable[Mapping[str, str]]]
    retry_facts: Callable[[ReplicaPlan], RetryFacts]
    entitled: Callable[[], float]  # boottime at which the leader was last heard
    confirm: Callable[[ReplicaPlan], Awaitable[float]]  # by asking now; raises unless it belongs here
    ports_given: Callable[[], Container[int]]  # to the replicas of this node
    kept_ports: KeptPorts
    has_soft_disk_limit: Callable[[ReplicaPlan], bool]
    wait_idle: Callable[[str], Awaitable[None]]  # until no request is in flight to this replica
    node: Mapping[str, str]  # FREECLOUD_NODE, FREECLOUD_ZONE
    database: int  # port of the SQL database here
    allowance: NodeAppLimits
    rng: random.Random
    kept: Callable[[], KeptFolders]
    donor_end: Callable[[ReplicaPlan], Awaitable[trio.Event | None]]  # of a replica whose files this one will get
    reached: Counter[str] = field(default_factory=Counter)  # how often replicas ran into a limit, by its name
    predecessor_end: Callable[[ReplicaPlan], trio.Event | None] = lambda _: None  # of a replica that must end first
    s3_port: int = 0
    ledger: Ledger | None = None  # None on an untrusted node
    services_socket: Path | None = None
    volumes: Callable[[], Volumes] | None = None  # None on an untrusted node
    images: Callable[[], Images] | None = None  # likewise
    current_plan: Callable[[ReplicaPlan], ReplicaPlan] = lambda plan: plan  # its `front_page` and findings change
    take_prepared: Callable[[ReplicaPlan, ReplicaFolder], Awaitable[None]] | None = None  # a standby's copy of it


@dataclass(frozen=True, slots=True)
class Prepared:
    """The build result, command and readable paths of a replica that is ready to launch."""

    built: Built
    venv: Path | None
    command: tuple[str, ...]
    readable: tuple[Path, ...]
    tools: Toolchain
    fetched: tuple[Path, ...]  # the package managers that the build downloaded


async def prepare(
    plan: ReplicaPlan,
    around: ReplicaContext,
    folder: ReplicaFolder,
    *,
    on_stage: Callable[[str], None] = lambda stage: None,
    before_copy: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint,
) -> Prepared | PreparedContainer:
    """Make a folder ready to launch: fetch the source, install and build as far as that is not done yet.

    Call it before every start. Output goes to the log of `plan.replica_id`.

    Args:
        on_stage: Called with FETCHING, FETCHING_IMAGE or INSTALLING before a step that takes time.
        before_copy: Called before a process's folder gets its copy of the release, and may give it another source.

    Raises:
        FailedError: With the code BUILD_FAILED if the release is at fault.
    """
    fetch = partial(fetch_source, plan, around)
    if plan.container is not None:
        from scheduler.agent.container_launch import prepare_container

        return await prepare_container(plan, around, folder, fetch, on_stage)
    await trio.to_thread.run_sync(replica_files.make_folder, folder, around.sandbox, replica_files.user_of(plan))

    async def spare_copy() -> None:
        await before_copy()
        if around.take_prepared is not None and not folder.is_of_one_run:
            await around.take_prepared(plan, folder)

    built = Built(plan.app, key="")
    if plan.has_build:
        built = await around.builder.provide(plan, folder, fetch, on_stage, spare_copy)
    else:
        await spare_copy()
        if await trio.to_thread.run_sync(replica_files.clear_unfinished, folder):
            on_stage(FETCHING)
            await fetch(folder.unpacking)
            await trio.to_thread.run_sync(replica_files.finish_unpacking, folder, around.sandbox, plan)
    if plan.volumes:
        from scheduler.agent.written_files import ensure_inventory

        await ensure_inventory(plan, around, folder)
    return await trio.to_thread.run_sync(_add_programs, plan, around, folder, built)


def attach_volumes(
    plan: ReplicaPlan,
    around: ReplicaContext,
    role: RunRole,
    work: Path | None,
    run_folder: Path,
    run_id: str,
    on_wait: Callable[[], None] = lambda: None,
) -> AbstractAsyncContextManager[Callable[[Launch], Launch]]:
    """Call `Volumes.attach` if the app has or mounts volumes."""
    if not plan.volume_app:
        return nullcontext(lambda launch: launch)
    if around.volumes is None:
        raise FailedError("this node cannot hold volumes")
    return around.volumes().attach(plan, role, work, run_folder, run_id, on_wait)


async def release_volumes(around: ReplicaContext, app: str) -> None:
    """Call `Volumes.release` if this node has volumes."""
    if around.volumes is not None and around.folders.apps.with_name("volumes").exists():
        await around.volumes().release(app)


async def remove_folder(around: ReplicaContext, folder: ReplicaFolder) -> None:
    """Delete the folder of an ended replica or one-off command. What cannot be deleted is tried at the next start."""
    await trio.to_thread.run_sync(replica_files.remove_folder, folder)
    if around.images is not None and folder.path.exists():  # a container's users own what is left
        try:
            await (await around.images().host()).remove_tree(folder.path)
        except (FreecloudError, OSError) as error:
            logger.warning("cannot delete %s: %s", folder.path, error)


def disk_watch(
    around: ReplicaContext, folder: ReplicaFolder, limit_bytes: int, run: Run, *, is_soft: bool, has_volumes: bool
) -> DiskWatch:
    """Return the watch over what a run writes outside its volumes."""
    watch = DiskWatch(
        (folder.work, folder.tmp),
        limit_bytes,
        lambda: descendants(run.facts.shim_pid),
        is_soft=is_soft,
        has_volumes=has_volumes,
    )
    if has_volumes:
        watch.measure = partial(measure, skips_shared=True)
    if around.images is not None and os.getuid() != 0 and folder.holds_container:
        from scheduler.agent.container_checks import measure_inside

        watch.measure = partial(measure_inside, around.images())
    return watch


async def fetch_source(plan: ReplicaPlan, around: ReplicaContext, into: Path) -> None:
    await around.bundles.unpack(plan.bundle, into, deadline=trio.current_time() + FETCH_S_MAX)


def _add_programs(plan: ReplicaPlan, around: ReplicaContext, folder: ReplicaFolder, built: Built) -> Prepared:
    """Give the replica the programs that lie outside its source and the system's directories."""
    tools = load_toolchain(around.folders.packages, built.packages)
    node = replica_files.node_for(plan, around.sandbox, around.folders.apps.parent)
    node.link(folder.programs)
    replica_files.link_poetry(folder.programs, plan, around.sandbox)
    if FRONT_PROGRAM in plan.command:
        from scheduler.static.launch import install_front_program

        install_front_program(folder.programs, around.sandbox.interpreter.path)
    fetched = tuple(AppBuilds(around.folders, built.app).tools / name for name in built.tools)
    venv = around.folders.venvs / built.venv if built.venv else None
    command = tools.activated(shell_command(plan.command))
    readable = (*node.readable, *tools.readable, *fetched, *([venv] if venv is not None else []))
    if plan.runtime == STATIC:
        command, server = _static_server(plan, folder, around.sandbox)
        readable += server
    elif plan.has_front_end:
        _static_server(plan, folder, around.sandbox)  # a release whose `root` is missing fails at once
    return Prepared(built, venv, command, readable, tools, fetched)


def _static_server(
    plan: ReplicaPlan, folder: ReplicaFolder, sandbox: Sandbox
) -> tuple[tuple[str, ...], tuple[Path, ...]]:
    from scheduler.static.launch import prepare_static_server

    try:
        return prepare_static_server(folder.path, folder.work, sandbox.interpreter.path, root=plan.root, spa=plan.spa)
    except FailedError as error:
        raise FailedError(error.what, why=error.why, hint=error.hint, code=BUILD_FAILED) from error


async def make_launch(
    plan: ReplicaPlan,
    around: ReplicaContext,
    folder: ReplicaFolder,
    *,
    run_id: str,
    port: int,
    prepared: Prepared | PreparedContainer,
    secret_values: Mapping[str, str],
    entitled: float,
) -> Launch:
    """The launch of this replica's own command. Its secrets are written here, and removed by the run at its end."""
    if plan.uses and not plan.container and (why := around.sandbox.why_no_services):
        raise FailedError("this node cannot run an app with `uses`", why=why, hint="run `freecloud doctor` on it")
    launch = bare_launch(plan, around, folder, run_id, entitled)
    if plan.folders:
        from scheduler.shares.access import find_folders

        found = await find_folders(around.folders.apps.parent, plan.folders)
        launch = replace(launch, folders=found, file_bytes_max=FILE_BYTES_MAX if plan.writes_to_node else 0)
    if not isinstance(prepared, Prepared):
        from scheduler.agent.container_launch import as_container

        return await as_container(launch, plan, around, prepared, secret_values)
    if around.has_soft_disk_limit(plan):
        launch = replace(launch, file_bytes_max=FILE_BYTES_MAX)
    owner = around.sandbox.owner_of(replica_files.user_of(plan))
    secrets_folder = await trio.to_thread.run_sync(replica_files.write_secrets, secret_values, owner)
    private_tmp, fixed = around.sandbox.private_tmp(), around.sandbox.fixed_paths
    if fixed is not None:
        launch = replace(launch, work_at=fixed.work, binds=(Bind(folder.programs, fixed.programs, writable=False),))
    return replace(
        launch,
        command=prepared.command,
        environment=replica_files.environment_of(
            plan,
            folder,
            fixed=fixed,
            port=port,
            built=prepared.built,
            venv=prepared.venv,
            tools=prepared.tools,
            fetched=prepared.fetched,
            secret_values=secret_values,
            secrets_folder=secrets_folder,
            private_tmp=private_tmp,
            node=around.node,
        ),
        readable=(folder.programs, *prepared.readable),
        writable=() if private_tmp else (folder.tmp,),
        secrets_folder=secrets_folder,
    )


def bare_launch(
    plan: ReplicaPlan, around: ReplicaContext, folder: ReplicaFolder, run_id: str, entitled: float
) -> Launch:
    """Return what the launches of processes and containers have in common. It has no command and no variables."""
    return Launch(
        replica_id=plan.replica_id,
        run_id=run_id,
        group=plan.replica_id,
        command=(),
        environment={},
        work=folder.work,
        run_folder=folder.run,
        log=log_path(around.folders.logs, plan.app, plan.replica_id),
        readable=(),
        writable=(),
        secrets_folder=None,
        limits=around.allowance.limits(plan.cpu, plan.memory_limit_bytes, plan.disk_bytes),
        memory_reserved_bytes=plan.guaranteed_memory_bytes,
        exclusive=plan.exclusive,
        renewal_limit_s=EXCLUSIVE_LIMIT_S if plan.exclusive else RENEWAL_LIMIT_S,
        entitled=entitled,
        stop=plan.stop,
        app=plan.app,
        uses=plan.uses,
        services_socket=around.services_socket,
        database=around.database if any(name.startswith(DATABASE) for name in plan.secrets) else 0,
        local_ports=(around.s3_port,) if any(name.startswith(BUCKET_KEY) for name in plan.secrets) else (),
    )
