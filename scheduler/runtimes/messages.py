"""The on-disk records of replicas, and the messages between nodes for app logs, exec and ingress tunnels."""

from __future__ import annotations

from dataclasses import field
from typing import Any

from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.names import NodeId
from mesh.versioned import Codec
from scheduler.manifest.container_spec import Container, SharedMount
from scheduler.manifest.folder_spec import HostFolder, any_writable
from scheduler.manifest.listening_spec import Listening
from scheduler.manifest.manifest import (
    NODE_LISTS,
    STATIC,
    MemoryUse,
    Packages,
    Stop,
    VolumeSpec,
)
from scheduler.manifest.upgrades import add_packages, add_stop

RUNTIME = Codec()
"""The codec of everything below."""

BUILD_FAILED = "build.failed"
"""The code of an error that a release's own install or build caused, so that trying again is unlikely to help."""

STEP_BEGIN, STEP_END = "==> ", "<== "
"""Prefixes of the log lines (stream "freecloud") before and after the output of an install or build."""


@dataclass(frozen=True, slots=True)
class HealthCheck:
    """A replica's health check: an HTTP request for `path`, or a TCP connection if there is no path."""

    path: str  # "": TCP connect
    interval_s: float
    timeout_s: float
    healthy_after: int  # successes in a row
    unhealthy_after: int  # failures in a row


@dataclass(frozen=True, slots=True)
class RestartPolicy:
    """The backoff between restarts of a failed app replica, and the number of restarts after which to give up."""

    first_s: float
    last_s: float
    give_up_after: int  # restarts; 0: never


def _with_app_kinds(plan: list[Any]) -> list[Any]:
    return [*plan, False, "", ".", False, [], False]


def add_packages_and_timeout(plan: list[Any]) -> list[Any]:
    """Upgrade the stored fields of a replica's plan from before `packages` and `http.timeout`."""
    return [*add_packages(plan), 0.0]


def add_volumes_and_uses(plan: list[Any]) -> list[Any]:
    """Upgrade the stored fields of a replica's plan from before `volumes` and `uses`."""
    return [*plan, [], []]


def add_container_and_port(plan: list[Any]) -> list[Any]:
    """Upgrade the stored fields of a replica's plan from before containers."""
    return [*plan, None, 0, False]


@RUNTIME.message(
    "runner.plan",
    version=7,
    upgrades={
        2: _with_app_kinds,
        3: add_stop,
        4: add_packages_and_timeout,
        5: add_volumes_and_uses,
        6: add_container_and_port,
    },
)
@dataclass(frozen=True, slots=True)
class ReplicaPlan:
    """All that is needed to run one replica, taken from its assignment, release and manifest; secrets by name only."""

    replica_id: str
    app: str
    release: int
    assignment_index: int
    bundle: str  # BLAKE3 of the source archive, hex
    runtime: str
    command: str
    install: str  # a requirements file, pyproject.toml or package.json in the source; "": nothing to install
    environment: tuple[tuple[str, str], ...]
    secrets: tuple[str, ...]
    cpu: float
    memory_bytes: int
    disk_bytes: int
    health: HealthCheck
    restart: RestartPolicy
    exclusive: bool
    start_s_max: float  # how long it may take to become healthy
    worker: bool = False  # has no port; never set with `kind: auto`
    build: str = ""  # shell command that runs after the install
    root: str = "."  # directory that a static site serves
    spa: bool = False
    domains: tuple[str, ...] = ()  # the hosts that health checks try; none means NAME.localhost
    fails_fast: bool = False  # see `Manifest.fails_fast`
    stop: Stop = field(default_factory=Stop)
    packages: Packages = field(default_factory=Packages)
    request_timeout_s: float = 0.0  # `http.timeout`; a stopping replica waits at least this long for open requests
    volumes: tuple[VolumeSpec, ...] = ()
    uses: tuple[tuple[str, str], ...] = ()  # host names, and the apps that they lead to
    container: Container | None = None
    container_port: int = 0  # the container's `port`
    is_service: bool = False  # set only for a container
    memory_use: MemoryUse = added(30, MemoryUse.STATED)
    memory_reserved_bytes: int = added(30, 0)
    replaces: str = added(30, "")  # the replica on this node that must end before this one starts
    front_page: str = added(30, "")  # `Origin.front_page`, until the release is stable
    url_variable: str = added(30, "")
    url: str = added(30, "")  # its value; apart from `environment`, on which builds depend
    listening: Listening = added(30, Listening())
    also_install: tuple[str, ...] = added(30, ())
    raises_versions: bool = added(30, False)
    main_app: str = added(30, "")  # see `Manifest.main_app`
    folders: tuple[HostFolder, ...] = added(30, ())
    discards_files: bool = added(31, False)  # see `Manifest.discards_files`
    uses_main_volumes: bool = added(31, False)  # `volumes`, or a container's mounts, are those of `main_app`

    @property
    def writes_to_node(self) -> bool:
        """Whether it has volumes or a writable folder, and so never runs beside its successor."""
        return bool(self.volume_app) or any_writable(self.folders)

    @property
    def variables(self) -> dict[str, str]:
        """The variables that the manifest gives to a run."""
        return ({self.url_variable: self.url} if self.url_variable else {}) | dict(self.environment)

    @property
    def memory_limit_bytes(self) -> int:
        """The limit on its memory; 0 if it has none of its own."""
        return 0 if self.memory_use is MemoryUse.UNLIMITED else self.memory_bytes

    @property
    def guaranteed_memory_bytes(self) -> int:
        """The memory that its owner has reserved. The default limit of an older release's container is not."""
        is_default = self.container is not None and "resources.memory" not in self.container.named
        return (
            self.memory_bytes if self.memory_use is MemoryUse.STATED and not is_default else self.memory_reserved_bytes
        )

    @property
    def must_listen(self) -> bool:
        """Whether a container is healthy only while it listens on its `port`."""
        is_named = self.container is not None and "port" in self.container.named
        return bool(self.container_port) and (is_named or not self.is_service or bool(self.health.path))

    @property
    def volume_app(self) -> str:
        """The app whose volumes this replica has or mounts, or ""."""
        if self.uses_main_volumes:
            return self.main_app
        return self.app if self.volumes else "" if self.container is None else self.container.mounted_app

    @property
    def shared_mounts(self) -> tuple[SharedMount, ...]:
        """A container's `mounts`."""
        return () if self.container is None else self.container.mounts

    @property
    def has_build(self) -> bool:
        """See `Manifest.has_build`."""
        return bool(self.install or self.also_install or self.build or self.packages)

    @property
    def has_front_end(self) -> bool:
        """See `Manifest.has_front_end`."""
        return self.runtime != STATIC and self.root != "." and not self.worker

    @property
    def uses_uv(self) -> bool:
        return self.install.rpartition("/")[2] == "uv.lock"

    @property
    def installs_node(self) -> bool:
        return self.install.rpartition("/")[2] in NODE_LISTS

    @property
    def node_lists(self) -> tuple[str, ...]:
        """The lists of Node.js packages to install, in order."""
        return tuple(dict.fromkeys([*[self.install] * self.installs_node, *self.also_install]))


def _with_start_s_max(fields: list[Any]) -> list[Any]:
    plan, *rest = fields
    return [[*plan, 60.0], *rest]


def _record_with_app_kinds(fields: list[Any]) -> list[Any]:
    plan, *rest = fields
    return [_with_app_kinds(plan), *rest]


@RUNTIME.message(
    "runner.record",
    version=7,
    upgrades={
        1: _with_start_s_max,
        2: _record_with_app_kinds,
        3: lambda fields: [add_stop(fields[0]), *fields[1:]],
        4: lambda fields: [add_packages_and_timeout(fields[0]), *fields[1:]],
        5: lambda fields: [add_volumes_and_uses(fields[0]), *fields[1:]],
        6: lambda fields: [add_container_and_port(fields[0]), *fields[1:]],
    },
)
@dataclass(frozen=True, slots=True)
class ReplicaRecord:
    """The record in a replica's folder that lets a restarted daemon find and adopt the replica."""

    plan: ReplicaPlan
    run_id: str  # of the newest run; written before it is started
    port: int
    restarts: int
    is_complete: bool = added(30, False)  # see `Container.may_complete`


@RUNTIME.message("runner.logs-request")
@dataclass(frozen=True, slots=True)
class LogsRequest:
    app: str
    replica_id: str  # "": every replica of the app that has a log on this node
    lines_max: int  # of each replica, from the end
    follow: bool


@dataclass(frozen=True, slots=True)
class LogLine:
    at_ms: int
    stream: str  # "stdout" | "stderr" | "freecloud"
    text: str  # as written: whoever shows it escapes control characters
    continued: bool


@RUNTIME.message("runner.log-lines")
@dataclass(frozen=True, slots=True)
class LogLines:
    replica_id: str
    lines: tuple[LogLine, ...]
    ended: bool  # the replica is not running here any more


@RUNTIME.message("runner.tunnel")
@dataclass(frozen=True, slots=True)
class TunnelTo:
    """The header of a node-to-node stream for proxied HTTP requests, naming the target replica and its assignment.

    It holds no address, so a peer cannot use the tunnel to reach arbitrary ports.
    """

    replica_id: str
    assignment_index: int


@RUNTIME.message("runner.round")
@dataclass(frozen=True, slots=True)
class TunnelRound:
    """Asks an intermediate node to relay proxied HTTP traffic to a replica, as a way round a missing direct link."""

    node: NodeId
    to: TunnelTo


@RUNTIME.message("runner.container-tunnel")
@dataclass(frozen=True, slots=True)
class ContainerTunnel:
    """The header of a service tunnel to one of a container's ports. Another node than `node` forwards it."""

    node: NodeId
    to: TunnelTo
    port: int
    client: str = added(30, "")  # the address of a published port's client


@RUNTIME.message("runner.visit-tunnel")
@dataclass(frozen=True, slots=True)
class VisitTunnel:
    """The header of a tunnel from an app of another node to this node's ingress or HTTPS port."""

    app: str
    port: int


@RUNTIME.message("runner.exec")
@dataclass(frozen=True, slots=True)
class ExecRequest:
    """A command to run beside a replica, in its folder, sandbox and environment."""

    replica_id: str
    command: tuple[str, ...]
    user: str = added(30, "")  # USER[:GROUP] in a container; "": its own


@RUNTIME.message("runner.exec-output")
@dataclass(frozen=True, slots=True)
class ExecOutput:
    """Output lines of an `apps exec` command. The final message carries the exit code."""

    lines: tuple[LogLine, ...]
    exit_code: int | None  # as a shell tells it: 128 and the number for a signal
