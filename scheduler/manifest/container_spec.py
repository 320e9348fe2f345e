"""The part of a manifest that describes a container: its image, and the settings that override the image's."""

from __future__ import annotations

from dataclasses import field

from mesh.added_fields import added
from mesh.dataclass import dataclass

CONTAINER = "container"
"""The `runtime` of an app with `image` or `dockerfile`."""

ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
"""The names that images use, by the kernel's."""

MEMORY_LIMIT_BYTES = 1 << 30
"""The limit of a container without `resources.memory` in a release below feature level 30."""

SHM_BYTES = 64 << 20

HOST_GATEWAY, GATEWAY_ADDRESS = "host-gateway", "10.0.2.2"
"""Docker's word in `extra_hosts` for the container's node, and the address at which a container reaches it."""

PIDS, DESCRIPTORS, BODY_BYTES, ANSWER_S = 16_384, 1 << 20, 64 << 30, 3600.0
"""Replace the node's `app_pids`, `app_descriptors`, `http_body_mib` and `http_answer_s`, unless its owner set those."""

ULIMITS = (
    "as", "cpu", "data", "fsize", "memlock", "msgqueue", "nice", "nofile", "nproc", "rss", "rtprio", "rttime",
    "sigpending", "stack",
)  # fmt: skip
"""The keys of `ulimits`. `core` is not one, because a core dump would write secrets to the node's disk."""

UNLIMITED = -1

DEADLINE_S = 300.0
"""The default of `rollout.deadline`. Many images set up a database at their first start."""

CAPABILITIES = (
    "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "NET_BIND_SERVICE", "NET_RAW", "SETFCAP", "SETGID", "SETPCAP",
    "SETUID", "SYS_CHROOT",
)  # fmt: skip
"""The capabilities of root in a container: podman's default ones, and NET_RAW, which applies to its own network."""


@dataclass(frozen=True, slots=True)
class Dockerfile:
    """The manifest's `dockerfile`. Both paths are relative to the source."""

    path: str = "Dockerfile"
    context: str = "."
    target: str = ""
    args: tuple[tuple[str, str], ...] = ()
    text: str = added(30, "")  # the file's content; `path` then only names it in messages


@dataclass(frozen=True, slots=True)
class Image:
    """An image in the mesh's store."""

    architecture: str  # a value of `ARCHITECTURES`
    digest: str  # of the image's manifest, as "sha256:HEX"
    size_bytes: int  # of all its blobs, as they are stored


@dataclass(frozen=True, slots=True)
class SharedMount:
    """One entry of the manifest's `mounts`: a volume of another app, or a further mount of the app's own."""

    path: str
    app: str
    volume: str
    read_only: bool = False


@dataclass(frozen=True, slots=True)
class Ulimit:
    """One entry of the manifest's `ulimits`. Either value may be `UNLIMITED`."""

    name: str
    soft: int
    hard: int

    def __str__(self) -> str:
        return str(self.hard) if self.soft == self.hard else f"{self.soft}:{self.hard}"


@dataclass(frozen=True, slots=True)
class Container:
    """The container keys of a manifest. Paths inside the container are absolute."""

    image: str = ""  # the reference as written; "" if there is a Dockerfile
    dockerfile: Dockerfile | None = None
    entrypoint: str = ""  # applies if `named` has it; written like `command`
    user: str = ""
    workdir: str = ""
    files: tuple[tuple[str, str], ...] = ()  # paths in the container, each with a file or folder of the source
    secret_files: tuple[tuple[str, str], ...] = ()  # paths in the container, each with the name of a secret
    mounts: tuple[SharedMount, ...] = ()
    tmpfs: tuple[tuple[str, int], ...] = ()  # paths, each with its size in bytes; 0: only the memory limit applies
    read_only: bool = False
    init: bool = False
    cap_drop: tuple[str, ...] = ()  # upper case, without CAP_; or ("ALL",)
    cap_add: tuple[str, ...] = ()  # default capabilities that stay in spite of `cap_drop`
    shm_bytes: int = SHM_BYTES
    architecture: str = ""  # from `platform`; "": those of the mesh's nodes
    hostname: str = ""
    extra_hosts: tuple[tuple[str, str], ...] = ()  # host names, each with an IP address
    health_command: str = ""  # written like `command`; if `named` has it, "" turns the image's HEALTHCHECK off
    health_start_s: float = 0.0  # `health.start_period`
    loopback_ports: tuple[int, ...] = ()  # the keys of the published ports that nodes open only on loopback
    project: str = ""  # the compose project that the app belongs to
    named: tuple[str, ...] = ()  # those of `OVERRIDES` that the manifest has
    images: tuple[Image, ...] = field(default=(), compare=False)  # one for each architecture; a deploy sets them
    docker_defaults: bool = added(30, False)  # false in older releases, which keep the limits of process apps
    ulimits: tuple[Ulimit, ...] = added(30, ())  # sorted by name
    may_complete: bool = added(30, False)  # `restart.policy: on-failure`: exit status 0 completes a replica
    udp_ports: tuple[tuple[int, int], ...] = added(30, ())  # published, each with the container's port
    port_hosts: tuple[tuple[int, str], ...] = added(30, ())  # the keys of published ports that have a fixed address
    networks: tuple[tuple[str, tuple[str, ...]], ...] = added(30, ())  # sorted, each with the app's aliases in it
    is_internal: bool = added(30, False)  # `internal`: it reaches only `uses` and the members of its networks

    def image_for(self, architecture: str) -> Image | None:
        return next((image for image in self.images if image.architecture == architecture), None)

    @property
    def has_soft_disk_limit(self) -> bool:
        """Whether `resources.disk` is enforced only while the node's disk is nearly full."""
        return self.docker_defaults and "resources.disk" not in self.named

    @property
    def settings_file(self) -> str:
        """The place where the user sets manifest keys, for hints."""
        return "the service's `x-freecloud`" if self.project else "app.yaml"

    @property
    def mounted_app(self) -> str:
        """The app whose volumes `mounts` names, or ""."""
        return self.mounts[0].app if self.mounts else ""


OVERRIDES = (
    "command", "entrypoint", "port", "resources.memory", "stop.signal", "health.command", "health.interval",
    "health.timeout", "health.unhealthy_after", "health.start_period", "resources.disk", "volumes",
)  # fmt: skip
"""The keys for which absence has a meaning of its own, usually that the image decides."""
