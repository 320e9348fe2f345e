"""The three kinds of run in a node's container namespaces: a container, a command inside one, and a tool."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from mesh.dataclass import dataclass
from scheduler.manifest.container_spec import GATEWAY_ADDRESS

if TYPE_CHECKING:
    from scheduler.containers.host import ContainerHost
    from scheduler.manifest.container_spec import Ulimit

CONTAINER_ADDRESS = "10.0.2.100"
"""Every container's own address. Ingress and health checks connect to it, never to the container's loopback."""

NODE_ADDRESS = GATEWAY_ADDRESS
"""The address at which a container reaches the loopback ports of its node that its launch allows."""

IMAGE_FOLDER = "/run/image"
"""The folder at which a tool sees the files of `ToolRun.image_id`."""


@dataclass(frozen=True, slots=True)
class Mount:
    source: Path  # a file or folder on the node, not a link
    target: str
    writable: bool = False


@dataclass(frozen=True, slots=True)
class ContainerRun:
    """Makes a `Launch` start a container. Its `command` is the whole argument list, including the entrypoint.

    The launch's `work` folder holds the writable layer in `upper`, where the next run finds it again.
    It sees the launch's secrets folder only through `mounts`.
    """

    host: ContainerHost
    image_id: str
    user: str = ""  # USER[:GROUP], as names in the image or as numbers; "": root
    workdir: str = "/"
    hostname: str = ""
    hosts: tuple[tuple[str, str], ...] = ()  # names, each with an address; they precede the launch's `uses`
    mounts: tuple[Mount, ...] = ()
    tmpfs: tuple[tuple[str, int], ...] = ()
    read_only: bool = False
    init: bool = False
    cap_drop: tuple[str, ...] = ()
    cap_add: tuple[str, ...] = ()
    shm_bytes: int = 64 << 20
    ulimits: tuple[Ulimit, ...] = ()  # they replace the launch's limits on files and processes, but cannot exceed them
    networks: tuple[str, ...] = ()
    is_internal: bool = False
    serves_dns: bool = False  # it needs port 53 for itself
    is_volatile: bool = False  # its layer is deleted after the run, so it need never reach the disk


@dataclass(frozen=True, slots=True)
class ExecRun:
    """Makes a `Launch` run its command inside a running container, by default as that container's user."""

    host: ContainerHost
    run_folder: Path  # of the container's launch
    ulimits: tuple[Ulimit, ...] = ()
    user: str = ""
    copies: bool = False  # the command is the arguments of `file_copy.serve`, which the launcher runs itself


@dataclass(frozen=True, slots=True)
class ToolRun:
    """Makes a `Launch` run a program of the node as the root of its containers' user namespace.

    The program sees the system's folders, and the launch's `work`, `readable` and `writable` paths; /var/tmp is
    `work` too. It reaches the launch's `local_ports` at 127.0.0.1, or with `builds` at `NODE_ADDRESS`.
    """

    host: ContainerHost
    network: bool = False  # it reaches remote hosts, with the guard that apps have; `local_ports` imply this
    storage: bool = False  # it also sees the node's unpacked images; implies `mounts`
    mounts: bool = False  # it may mount file systems and change its root directory, as buildah must
    builds: bool = False  # it may start containers with runc, and its network is like a container's; implies `mounts`
    image_id: str = ""  # an unpacked image that it sees at `IMAGE_FOLDER`, read-only
    layer: Path | None = None  # the writable layer of a stopped container, which then lies on top of that image
