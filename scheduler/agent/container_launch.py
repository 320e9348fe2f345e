"""Prepares and launches the runs of an app that has an image.

In the replica's folder, work/ holds the container's writable layer, and tmp/ its copies of the manifest's `files`.
"""

from __future__ import annotations

import os
import re
import resource
import shutil
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from mesh.dataclass import dataclass
from mesh.errors import FailedError
from scheduler.agent import replica_files
from scheduler.agent.closed_folders import remove_tree
from scheduler.containers.model import CONTAINER_ADDRESS, NODE_ADDRESS, ContainerRun, ExecRun, Mount
from scheduler.containers.sockets import forget_sockets
from scheduler.manifest.container_spec import ARCHITECTURES, DESCRIPTORS, PIDS, Container
from scheduler.manifest.with_image import arguments_of
from scheduler.planning.model import FETCHING_IMAGE
from scheduler.runtimes import etc_files
from scheduler.runtimes.messages import BUILD_FAILED, ReplicaPlan
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.runtime import DESCRIPTORS_MAX, PIDS_MAX, ResourceLimits
from scheduler.runtimes.socket_rules import RESOLVER

if TYPE_CHECKING:
    from scheduler.agent.context import Images, ReplicaContext
    from scheduler.agent.replica_files import ReplicaFolder
    from scheduler.containers.host import ContainerHost
    from scheduler.images.config import LocalImage
    from scheduler.runtimes.runtime import Launch

SECRETS_DIR = "/run/freecloud/secrets"
DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

KERNEL_SHARE = 4
"""A container gets at most a quarter of the machine's threads, so that it cannot keep the daemon from forking."""


@dataclass(frozen=True, slots=True)
class PreparedContainer:
    """A container's unpacked image, and the copies of its `files`."""

    host: ContainerHost
    image: LocalImage
    files: tuple[Mount, ...] = ()
    is_volatile: bool = False  # see `ContainerRun`


def _images(around: ReplicaContext) -> Images:
    if around.images is None:
        raise FailedError("this node cannot run containers")
    return around.images()


def _container(plan: ReplicaPlan) -> Container:
    assert plan.container is not None
    return plan.container


def _host_name(plan: ReplicaPlan) -> str:
    """Return the host name. With volumes it never changes, because RabbitMQ and others store their data under it."""
    container = _container(plan)
    is_stable = container.docker_defaults and plan.volume_app
    return container.hostname or (f"{plan.app}-0" if is_stable else etc_files.host_name(plan.replica_id))


def limits_of(container: Container, limits: ResourceLimits) -> ResourceLimits:
    """Raise the node's limits on threads and open files for a container, unless the node's owner has changed them."""
    if not container.docker_defaults:
        return limits
    if limits.pids == PIDS_MAX:
        wanted = max([PIDS, *(each.hard for each in container.ulimits if each.name == "nproc")])
        of_kernel = [int(read_file(f"/proc/sys/kernel/{name}") or 0) for name in ("pid_max", "threads-max")]
        shares = [each // KERNEL_SHARE for each in of_kernel if each]
        limits = replace(limits, pids=max(PIDS_MAX, min([wanted, *shares])))
    if limits.descriptors == DESCRIPTORS_MAX:
        hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        limits = replace(limits, descriptors=DESCRIPTORS if hard < 0 else min(DESCRIPTORS, hard))
    return limits


async def find_image(
    plan: ReplicaPlan, around: ReplicaContext, on_stage: Callable[[str], None] = lambda stage: None
) -> PreparedContainer:
    """Unpack the release's image on this node, unless it is here."""
    machine, images = os.uname().machine, _images(around)
    if (image := _container(plan).image_for(ARCHITECTURES.get(machine, machine))) is None:
        raise FailedError(f"release {plan.release} has no image for {machine}", hint="deploy again")
    return PreparedContainer(await images.host(), await images.provide(image, lambda _: on_stage(FETCHING_IMAGE)))


async def prepare_container(
    plan: ReplicaPlan,
    around: ReplicaContext,
    folder: ReplicaFolder,
    fetch: Callable[[Path], Awaitable[None]],
    on_stage: Callable[[str], None],
) -> PreparedContainer:
    """Provide the image, and give the next run fresh copies of its files. The writable layer stays as it is."""
    prepared = await find_image(plan, around, on_stage)
    await clear_folder(around, folder)
    await trio.to_thread.run_sync(_make_folders, folder)
    files: tuple[Mount, ...] = ()
    if _container(plan).files:
        await fetch(folder.unpacking)
        files = await trio.to_thread.run_sync(_copy_files, _container(plan), folder)
    await prepared.host.give(folder.tmp)
    return replace(prepared, files=files, is_volatile=folder.is_of_one_run)


async def clear_folder(around: ReplicaContext, folder: ReplicaFolder) -> None:
    """Delete a run's copies of `files`. A daemon that is not root needs the containers' user namespace for that."""
    forget_sockets(folder.run)
    for path in (folder.tmp, folder.unpacking):
        await trio.to_thread.run_sync(remove_tree, path)
        if await trio.Path(path).exists():
            await (await _images(around).host()).remove_tree(path)


def _make_folders(folder: ReplicaFolder) -> None:
    for path in (folder.path, folder.run, folder.work, folder.tmp):
        path.mkdir(mode=0o700, parents=True, exist_ok=True)


def _copy_files(container: Container, folder: ReplicaFolder) -> tuple[Mount, ...]:
    """Copy each entry of `files` out of the unpacked source, and delete the rest of the source."""
    top, mounts = folder.unpacking.resolve(), []
    for number, (target, name) in enumerate(container.files):
        source, copy = Path(os.path.realpath(top / name)), folder.tmp / str(number)
        if not source.is_relative_to(top) or not source.exists():
            raise FailedError(f"the source has no {name}", hint="check `files` in app.yaml", code=BUILD_FAILED)
        if source.is_dir():
            shutil.copytree(source, copy, symlinks=True)
        else:
            shutil.copy2(source, copy)
        _make_readable(copy)
        mounts.append(Mount(copy, target, writable=True))
    remove_tree(folder.unpacking)
    return tuple(mounts)


def _make_readable(top: Path) -> None:
    """Let every user of the container read the files, whatever the umask of the daemon or the deployer was."""
    for path in (top, *(top.rglob("*") if top.is_dir() else ())):
        if not path.is_symlink():
            path.chmod(0o755 if path.is_dir() or path.stat().st_mode & 0o100 else 0o644)


async def as_container(
    launch: Launch, plan: ReplicaPlan, around: ReplicaContext, prepared: PreparedContainer, secrets: Mapping[str, str]
) -> Launch:
    """Complete a launch, so that it starts a container. Its secrets are written here, and removed by the run."""
    container, config = _container(plan), prepared.image.config
    secrets = with_node_address(secrets, (launch.database, *launch.local_ports))
    if unset := [name for _, name in container.secret_files if name not in secrets]:
        hint = f"run `freecloud secrets set {unset[0]} --app {plan.app}`"
        raise FailedError(f"secret {unset[0]} is not set", hint=hint, code=BUILD_FAILED)
    folder = await trio.to_thread.run_sync(_write_secrets, secrets)
    mounts = list(prepared.files)
    if folder is not None:
        try:
            await prepared.host.give(folder)
        except BaseException:
            remove_tree(folder)
            raise
        mounts += [Mount(folder / "secrets", SECRETS_DIR)]
        mounts += [Mount(folder / "secrets" / name, path) for path, name in container.secret_files]
    own_names = [(host, CONTAINER_ADDRESS) for host, app in plan.uses if app == plan.app]
    run = ContainerRun(
        host=prepared.host,
        image_id=prepared.image.image_id,
        user=container.user or config.user,
        workdir=container.workdir or config.workdir or "/",
        hostname=_host_name(plan),
        hosts=(*container.extra_hosts, *own_names),
        mounts=tuple(mounts),
        tmpfs=container.tmpfs,
        read_only=container.read_only,
        init=container.init,
        cap_drop=container.cap_drop,
        cap_add=container.cap_add,
        shm_bytes=container.shm_bytes,
        ulimits=container.ulimits,
        networks=tuple(name for name, _ in container.networks),
        is_internal=container.is_internal,
        serves_dns=RESOLVER in (plan.container_port, *config.ports, *dict(container.udp_ports).values()),
        is_volatile=prepared.is_volatile,
    )
    return replace(
        launch,
        command=arguments_of(container.named, container.entrypoint, plan.command, config),
        environment=environment_of(plan, around.node, config.environment, secrets),
        secrets_folder=folder,
        limits=limits_of(container, launch.limits),
        memory_advice="raise mem_limit in the compose file" if container.project else launch.memory_advice,
        container=run,
    )


def as_exec(
    launch: Launch, plan: ReplicaPlan, around: ReplicaContext, prepared: PreparedContainer, secrets: Mapping[str, str]
) -> Launch:
    """Change the launch of a replica, so that it runs a command inside that replica's container."""
    secrets = with_node_address(secrets, (launch.database, *launch.local_ports))
    environment = environment_of(plan, around.node, prepared.image.config.environment, secrets)
    return replace(
        launch,
        environment=environment,
        uses=(),
        limits=limits_of(_container(plan), launch.limits),
        container=ExecRun(prepared.host, launch.run_folder, _container(plan).ulimits),
    )


def environment_of(
    plan: ReplicaPlan, node: Mapping[str, str], of_image: tuple[tuple[str, str], ...], secrets: Mapping[str, str]
) -> dict[str, str]:
    """Return a container's variables: the image's, then the manifest's, then secrets, then the node's."""
    container = _container(plan)
    as_files = {name for _, name in container.secret_files}
    # A compose service gets no PORT, as in Docker: its first port need not be the one that the variable would set.
    port = {"PORT": str(plan.container_port)} if plan.must_listen and not container.project else {}
    return {
        "PATH": DEFAULT_PATH,
        "HOSTNAME": _host_name(plan),
        **port,
        **dict(of_image),
        **(port if "port" in container.named else {}),
        **plan.variables,
        **{name: value for name, value in secrets.items() if "\0" not in value and name not in as_files},
        **({"SECRETS_DIR": SECRETS_DIR} if secrets else {}),
        **node,
        **replica_files.identity_variables(plan),
    }


def with_node_address(variables: Mapping[str, str], ports: tuple[int, ...]) -> dict[str, str]:
    """Point the variables for the node's database and S3 ports to the node, which is not the container's loopback."""
    values = dict(variables)
    for port in filter(None, ports):
        url = re.compile(rf"^([a-z]+://(?:[^/@]*@)?)(?:127\.0\.0\.1|localhost)(:{port})(?=/|$)")
        for name in values.keys() & {"DATABASE_URL", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"}:
            values[name] = url.sub(rf"\g<1>{NODE_ADDRESS}\g<2>", values[name])
        for prefix in ("FREECLOUD_DB_", "PG"):
            if values.get(f"{prefix}HOST") in ("127.0.0.1", "localhost") and values.get(f"{prefix}PORT") == str(port):
                values[f"{prefix}HOST"] = NODE_ADDRESS
    return values


def _write_secrets(values: Mapping[str, str]) -> Path | None:
    """Write files that every user of the container can read, inside a folder that closes them to the node's users."""
    if (inner := replica_files.write_secrets(values, None)) is None:
        return None
    outer = inner.with_name(f"{inner.name}-container")
    try:
        outer.mkdir(mode=0o700)
        moved = inner.rename(outer / "secrets")
        for path in moved.iterdir():
            path.chmod(0o444)
        moved.chmod(0o755)
    except BaseException:
        remove_tree(inner)
        remove_tree(outer)
        raise
    return outer
