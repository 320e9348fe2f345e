"""A loaded compose project: its files are merged, its variables replaced, and its keys checked."""

from __future__ import annotations

from dataclasses import field
from enum import Enum

from daemon.apps.compose.nodes import Node
from daemon.apps.compose.plan import Dependency
from daemon.apps.compose.problems import Ignored
from mesh.dataclass import dataclass
from mesh.port_keys import UDP
from scheduler.manifest.published import LOOPBACK_HOST


class MountKind(Enum):
    NAMED = "named"  # a volume of the top-level `volumes`
    EXTERNAL = "external"  # the same, with `external: true`
    ANONYMOUS = "anonymous"
    ELSEWHERE = "elsewhere"  # a path outside the source
    NEW_FOLDER = "new folder"  # a path in the source that is missing or empty
    FOLDER = "folder"  # with content
    FILE = "file"
    KEPT_FILE = "kept file"  # the volume for the changes to a `FILE` at the same target


BIND_KINDS = (MountKind.ELSEWHERE, MountKind.NEW_FOLDER, MountKind.FOLDER, MountKind.FILE)


@dataclass(frozen=True, slots=True)
class Mount:
    kind: MountKind
    source: str  # a volume's name, or a path; inside the source it is relative to it
    target: str
    read_only: bool
    volume: str  # the name that it has, or would have, as a volume; "" for an anonymous volume and a file
    node: Node
    options: Node | None = None  # the `x-freecloud` of a named volume
    obstacle: tuple[str, str] | None = None  # why it works only in a share, and the hint
    is_missing: bool = False  # its path does not exist in the source, so Docker would start with an empty folder too


@dataclass(frozen=True, slots=True)
class Port:
    """A TCP or UDP port."""

    target: int
    published: int  # 0: Docker would choose one
    host: str  # 127.0.0.1 for any loopback address; "" for all addresses
    is_udp: bool
    protocol: str  # `app_protocol`, or ""
    node: Node

    @property
    def key(self) -> int:
        """The published port, as in `mesh.port_keys`."""
        return self.published + UDP * self.is_udp

    @property
    def is_loopback(self) -> bool:
        return self.host == LOOPBACK_HOST


@dataclass(frozen=True, slots=True)
class Service:
    name: str
    app: str
    node: Node
    settings: dict[str, Node]  # the manifest keys that depend on neither another service nor the mesh
    secrets: dict[str, str] = field(repr=False)
    mounts: tuple[Mount, ...]
    ports: tuple[Port, ...]
    networks: dict[str, tuple[Node, ...]]  # each with the service's host names in it, other than its name
    links: dict[str, str]  # host names, each with a service
    dependencies: tuple[Dependency, ...]
    is_job: bool  # by `x-freecloud`; a dependent's condition also makes a job
    overrides: dict[str, Node]  # the manifest keys of `x-freecloud`
    named_networks: frozenset[str] = frozenset()  # those of `networks` that are external or have a `name`
    is_internal: bool = False  # all its networks are
    volumes_from: tuple[tuple[str, bool], ...] = ()  # services, each with whether its mounts are read-only here

    @property
    def always_pulls(self) -> bool:
        return self.node.at("pull_policy").value == "always"


@dataclass(frozen=True, slots=True)
class Project:
    name: str
    is_named_after_folder: bool  # nobody has chosen the name
    folder: str  # of the first compose file, relative to the source
    files: tuple[str, ...]  # the compose files that were named or found, relative to the source
    documents: frozenset[str]  # the same, and those of `include` and `extends`
    secret_files: frozenset[str]  # files of variables and secrets that the loader may have had no reason to read
    services: dict[str, Service]  # each after its dependencies, and otherwise by name
    inactive: tuple[str, ...]  # the services that no active profile includes
    inactive_apps: frozenset[str]  # their apps
    inactive_folders: tuple[Mount, ...]  # their mounts of the source's folders with content
    ignored: tuple[Ignored, ...]
    notices: tuple[str, ...]
    without: tuple[str, ...] = ()  # the optional keys that were left out
