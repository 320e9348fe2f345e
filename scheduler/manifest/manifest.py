"""The app manifest: every key with its default, and the encoding that is stored in a release.

`scheduler.manifest.manifest_reader.parse` reads `app.yaml`. `encode_manifest` and `decode_manifest` use a versioned
format, so a release that an older version deployed keeps its meaning after an upgrade.
"""

from __future__ import annotations

import re
from dataclasses import field, replace
from enum import Enum
from functools import lru_cache

from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.errors import UpgradeNeeded, UsageError
from mesh.versioned import Codec
from scheduler.manifest.container_spec import MEMORY_LIMIT_BYTES, Container
from scheduler.manifest.folder_spec import HostFolder
from scheduler.manifest.listening_spec import Listening
from scheduler.manifest.upgrades import UPGRADES

MANIFEST = Codec()
"""Its limits (64 KiB of text, 10,000 items) are far above what `parse` lets through."""

INSIDE = "inside"
"""The entry of `http.allow` that stands for a node's inside visitors."""

DETECTED = re.compile(r"^# detected in project (\w+)$", re.MULTILINE)
"""The comment that `freecloud deploy` adds to a detected manifest."""

SLOW_START_S = 300
"""The `rollout.deadline` that detection gives an app that migrates its database at its start."""

INFERRED = "# release_command is inferred"
"""The comment of a detected manifest whose release command may run only on the app's own database in the mesh."""

LANGUAGES = ("python", "nodejs", "go")
"""The keys of `versions`, which are also the names of these runtimes at conda-forge."""

BUN_LOCKS = ("bun.lock", "bun.lockb")
NODE_LISTS = ("package.json", *BUN_LOCKS, "pnpm-workspace.yaml")
"""The values of `install` that stand for Node.js packages. All but the first choose the package manager."""

STOP_GRACE_S, GRACE_S_MAX = 10.0, 600.0
EXCLUSIVE_GRACE_S = 3.0
"""The longest grace period of an exclusive replica, which must be dead before the leader places its successor."""

MIB = 1024 * 1024
STATIC = "static"
CRON_TIMEOUT_S = 600.0
DEFAULT_PORT = 80
USES_MAX = 64
INSTALLS_MAX = 8
VOLUMES_MAX, CONTAINER_VOLUMES_MAX = 8, 32
VOLUME_NAME = r"[a-z0-9]([a-z0-9-]{0,28}[a-z0-9])?"

DATABASE = "database:"
"""What the secret with the database access of an app is called, and then by the app: no secret of a user's can be. It
stands among a release's secrets."""

ENGINE = DATABASE + "engine:"
"""With an attached database's name, a secret that holds that name. A release lists it after its `DATABASE` secret."""

DIRECT = "database:direct:"
"""With an attached database's name, the secret that exists while an admin allows direct access to it. A release with
`direct: true` lists it after its `ENGINE` secret. In a hosted node's orders it holds the variables for that server."""

DATABASE_CA = "FREECLOUD_DB_CA"
"""The variable, and the file, with the CA certificates of a server that a replica connects to directly."""

LIBPQ_VARIABLES = ("PGHOST", "PGPORT", "PGDATABASE", "PGUSER", "PGPASSWORD")
"""The variables that `direct: true` sets on every node."""

ENGINE_NAME = r"[a-z][a-z0-9_-]{0,39}"
APP_NAME = r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?"
APP_NAME_MAX = 40
PROCESS_NAME = r"[a-z0-9](?:[a-z0-9_-]{0,28}[a-z0-9])?"

POSTGRES = "postgres"
"""The engine that stands for the app's own database on the managed server."""

BUCKET_KEY = "s3:app:"
"""With `APP:BUCKET`, the secret that holds an app's access key. A release lists it, like its `DATABASE` secret."""

BUCKET_NAME_RULE = "use 3 to 63 lowercase letters, digits and hyphens, starting and ending with a letter or digit"

BUCKET_VARIABLES = (
    "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_REGION",
    "AWS_DEFAULT_REGION", "AWS_STORAGE_BUCKET_NAME", "BUCKET_NAME",
)  # fmt: skip
"""The variables that `bucket` sets."""

Pairs = tuple[tuple[str, str], ...]
"""Sorted (key, value) pairs."""


class AppKind(Enum):
    WEB = "web"
    WORKER = "worker"  # has no port and no URL
    SERVICE = "service"  # has a TCP port and no URL


class Spread(Enum):
    """The failure domain (zone, node or none) across which an app's replicas are spread where possible."""

    ZONE = "zone"
    NODE = "node"
    NONE = "none"


class MemoryUse(Enum):
    """The meaning of `Resources.memory_bytes`."""

    STATED = "stated"  # a limit that placement also reserves
    LIMITED = "limited"  # only a limit; placement reserves what the app uses
    UNLIMITED = "unlimited"  # nothing: the app may use what its machine can spare, and placement reserves what it uses


@dataclass(frozen=True, slots=True)
class Resources:
    """The CPU weight, and the limits on memory and disk, of each replica."""

    cpu: float = 0.25  # of a core
    memory_bytes: int = 128 * MIB
    disk_bytes: int = 512 * MIB
    memory_use: MemoryUse = added(30, MemoryUse.STATED, compare=False)
    memory_reserved_bytes: int | None = added(30, None)  # `memory_reserved`, the least to reserve; 0 for `auto`
    is_disk_reserved: bool = added(30, True, compare=False)  # the owner has stated `disk`

    @property
    def has_memory_limit(self) -> bool:
        """Whether `memory_bytes` is a limit on a trusted node. On an untrusted one it always is.

        An owner's limit is LIMITED only beside `memory_reserved`. Otherwise that marks an older release's default.
        """
        if self.memory_use is MemoryUse.LIMITED:
            return self.memory_reserved_bytes is not None
        return self.memory_use is MemoryUse.STATED


@dataclass(frozen=True, slots=True)
class Health:
    """The manifest's health check: an HTTP request for `path`, or a TCP connection if there is no path."""

    path: str = ""
    interval_s: float = 2.0
    timeout_s: float = 1.0
    healthy_after: int = 1  # good answers in a row
    unhealthy_after: int = 3  # bad ones in a row


@dataclass(frozen=True, slots=True)
class Rollout:
    """The settings of a rolling update from one release to the next.

    `deadline_s` is the longest time without progress. It restarts whenever another replica becomes healthy, so a large
    app has enough time, and a broken release is detected equally fast at any size.
    """

    max_unavailable: int = 0
    max_surge: int = 1
    deadline_s: float = 60.0
    rollback: bool = True
    in_place: bool = added(30, False, compare=False)  # no limits are set, so a replica may be stopped to make room


@dataclass(frozen=True, slots=True)
class Restart:
    backoff_min_s: float = 1.0
    backoff_max_s: float = 60.0
    give_up_after: int = 0  # restarts in a row; 0: never


@dataclass(frozen=True, slots=True)
class Stop:
    """The manifest's `stop` block: the signal that stops an app's processes, and the grace period before SIGKILL."""

    signal: str = "SIGTERM"  # by name, because the numbers differ between architectures
    grace_s: float = STOP_GRACE_S


@dataclass(frozen=True, slots=True)
class Packages:
    """The runtimes and tools that an app asks for, each as a name and a version range."""

    listed: Pairs = ()  # `packages`: always from conda-forge
    versions: Pairs = ()  # `versions`: from conda-forge only where the node's own runtime does not fit
    lock_id: str = ""  # releases with the same id share their locks; a deploy sets it
    declared: Pairs | None = added(30, None)  # the manifest's `versions`, if a build has raised those above

    def __bool__(self) -> bool:
        return bool(self.listed or self.versions)


@dataclass(frozen=True, slots=True)
class Http:
    """The ingress settings for an app's requests. A limit of 0 stands for the node's own."""

    sticky: bool = False
    timeout_s: float = 0.0
    body_bytes_max: int = 0
    docker_defaults: bool = added(30, False)  # as in `Container`; only `Manifest.ingress_http` sets this and the next
    is_compose: bool = added(30, False)

    @property
    def settings_file(self) -> str:
        """The place where the user sets `http`, for hints."""
        return "the service's `x-freecloud`" if self.is_compose else "app.yaml"


@dataclass(frozen=True, slots=True)
class Guard:
    """The rules that a visitor must pass at the ingress. Only trusted nodes apply them, so they are not in `Http`."""

    allow: tuple[str, ...] = ()  # `INSIDE`, addresses and ranges; empty for every visitor
    password: str = ""  # the name of a secret of the mesh, which the app does not get

    def __bool__(self) -> bool:
        return bool(self.allow or self.password)


@dataclass(frozen=True, slots=True)
class FormerVolume:
    """A volume that an earlier release had at, above or below the path of a new one."""

    name: str
    path: str
    is_file: bool
    is_merged: bool
    successor: str = ""  # another former volume that was to start with its files; if that one exists, it has them


@dataclass(frozen=True, slots=True)
class VolumeSpec:
    """One entry of the manifest's `volumes`: a folder that outlives the app's replicas."""

    name: str
    path: str  # relative to the app's folder; in a container absolute, or "" if only other apps mount it
    is_file: bool = False  # `path` is one file, which the volume holds under its base name
    size_bytes: int = 1024 * MIB
    snapshot_s: float = 900.0  # the interval between snapshots; 0: only on request
    pause: bool = True  # pause the app for a snapshot, which makes it consistent
    failover_s: float = 0.0  # recover on another node after this time; 0: only on request
    is_merged: bool = added(31, False)  # `writes`: it holds only what the app wrote, beside the release's files
    is_found: bool = added(31, False)  # a node added it for data that it found; later releases inherit it
    sources: tuple[FormerVolume, ...] = added(31, ())  # it starts with their files
    replicate: bool | None = added(31, None)  # None: not stated; read it through `wants_replication`

    @property
    def wants_replication(self) -> bool:
        """Whether it is to be replicated where the mesh allows that."""
        return self.replicate is not False

    @property
    def kind(self) -> str:
        """The key of the manifest that holds its path."""
        if self.is_merged:
            return "writes"
        return "file" if self.is_file else "path"


@dataclass(frozen=True, slots=True)
class Network:
    """An app's TCP connections other than HTTP requests through the ingress."""

    port: int = DEFAULT_PORT  # at which other apps reach it; the process listens on $PORT
    uses: Pairs = ()  # host names, and the apps that they lead to
    publish: tuple[tuple[int, int], ...] = ()  # ports of the nodes, and the app's ports that they lead to


@dataclass(frozen=True, slots=True)
class Origin:
    """The origin of a release, for its history."""

    commit: str = ""  # of the git repository that held the source
    is_dirty: bool | None = None  # the source differed from that commit; None if unknown
    is_change: bool = False  # made by `apps set` or `apps unset`, from the source of the release that it replaces
    replaces: int = 0  # the release that was current
    replicas_before: int | None = None
    front_page: str = added(30, "")  # a URL that worked before this release; its rollout needs it to work too
    accepted_at: int = added(30, 0)  # the Raft index at which its deploy was accepted; 0 for a change of settings
    deployed_by: str = added(30, "")  # the caller, as the audit log names it
    has_failed: bool = added(31, False)  # its last rollout has failed; the leader sets this


@dataclass(frozen=True, slots=True)
class Commit:
    """The description of the commit that a release's `Origin` names."""

    author: str = ""
    subject: str = ""
    repository: str = ""  # the URL from which a node fetched it; "" if a client uploaded the source


@dataclass(frozen=True, slots=True)
class Installed:
    """The catalog entry that a release came from. All apps of one installation have the same."""

    name: str  # of the installation, which is also that of its project and its main app
    entry: str
    title: str
    version: str
    digest: str  # of the entry's files
    is_own: bool  # the entry came from a user's folder
    sign_in_path: str = "/"
    user_variable: str = ""
    password_variable: str = ""
    note: str = ""
    url_kind: str = "root"  # the URLs that the program works at: "any", "root" or "https"


@dataclass(frozen=True, slots=True)
class CronJob:
    name: str
    schedule: str  # five fields
    command: str
    timeout_s: float = CRON_TIMEOUT_S
    timezone: str = added(31, "")  # of `schedule`; "" is UTC
    follows_app: bool = added(31, False)  # `timezone` is not stated, and follows the variable TZ, if the app has one


@dataclass(frozen=True, slots=True)
class Autoscaling:
    """The manifest's `autoscale` block: the range of replica counts, and targets for requests, CPU and memory.

    Each target is per replica. A metric whose target is 0 is ignored.
    """

    min: int
    max: int
    requests: float = 0.0  # requests that await a response
    cpu_percent: float = 0.0  # of `resources.cpu`
    memory_percent: float = 0.0  # of `resources.memory`
    cooldown_s: float = 300.0

    def clamp(self, replicas: int) -> int:
        return max(self.min, min(replicas, self.max))


@MANIFEST.message(
    "app.manifest",
    version=10,
    upgrades=UPGRADES,
)
@dataclass(frozen=True, slots=True)
class Manifest:
    name: str
    command: str  # for `sh -c`; $PORT is set; "" for a static site
    source: str = "."  # relative to the manifest; matters only to whoever packs it
    runtime: str = "process"
    install: str = ""  # path of a requirements file, pyproject.toml, uv.lock or package.json in the source
    env: Pairs = ()
    secrets: tuple[str, ...] = ()
    replicas: int = 1
    resources: Resources = Resources()
    health: Health = Health()
    constraints: Pairs = ()  # labels that a node must carry
    spread: Spread = Spread.ZONE
    rollout: Rollout = Rollout()
    restart: Restart = Restart()
    exclusive: bool = False  # never runs twice, at the price of a pause whenever it moves
    untrusted: bool = False  # `untrusted: true`: may run on any untrusted node, and has no secrets
    kind: AppKind = AppKind.WEB
    build: str = ""  # shell command that runs after the install
    root: str = "."  # directory of the source that a static site serves
    spa: bool = False  # a static site answers unknown pages with index.html
    release_command: str = ""
    cron: tuple[CronJob, ...] = ()
    domains: tuple[str, ...] = ()  # lowercase ASCII; see `normalize_app_domain`
    replicas_set: bool = field(default=False, compare=False)  # app.yaml has `replicas`
    deadline_set: bool = field(default=False, compare=False)  # app.yaml has `rollout.deadline`
    public: bool = False  # gateways serve it
    hosted: bool = False  # `untrusted: hosted`: may run on hosted nodes, with its secrets; `untrusted` is then False
    autoscale: Autoscaling | None = None
    stop: Stop = Stop()
    packages: Packages = Packages()
    http: Http = Http()
    generated_secrets: tuple[str, ...] = ()  # the app's own secrets that a deploy fills with random values
    stored: tuple[tuple[str, str | None], ...] = field(default=(), compare=False)  # see `scheduler.manifest.drafts`
    origin: Origin = field(default=Origin(), compare=False)
    volumes: tuple[VolumeSpec, ...] = ()  # sorted by name
    network: Network = Network()
    wants_postgres: bool = False  # a deploy binds the app to a database on the managed server; `engine` is then ""
    extensions: tuple[str, ...] = ()  # of that database, sorted
    container: Container | None = None
    commit: Commit = field(default=Commit(), compare=False)
    url_variable: str = added(30, "")  # the variable that holds the app's preferred URL
    installation: Installed | None = added(30, None, compare=False)
    locale: str = added(30, "")  # of the database that `wants_postgres` creates; "" accepts any
    scratch_databases: int = added(30, 0)  # how many databases the app may create beside its managed one
    guard: Guard = added(30, Guard())
    keeps_path: bool = added(30, False)  # `http.keep_path`: the path of a domain is not stripped from requests
    listening: Listening = added(30, Listening())
    also_install: tuple[str, ...] = added(30, ())  # further lists of Node.js packages, such as a front end's
    raises_versions: bool = added(30, False)  # a build may take a newer runtime if a dependency needs one
    processes: Pairs = added(30, ())  # in the file's order, each with its command or its settings as YAML
    main_app: str = added(30, "")  # the app of which this one is a process; a deploy sets it
    servers: Pairs = added(30, ())  # the app for each key such as `redis`; it is also in `network.uses`
    server_variables: Pairs = added(30, ())  # further variables, each with a source such as `mysql.host`
    folders: tuple[HostFolder, ...] = added(30, ())  # sorted by path
    node: str = added(30, "")  # the name of the only node that may run it; a deploy sets it for an app with `folders`
    discards_files: bool = added(31, False)  # `volumes: {}`: the files that the app writes need not be kept
    shares_data_with: tuple[str, ...] = added(31, ())  # apps or projects whose bucket or database it may use too
    uses_main_volumes: bool = added(31, False)  # a process that runs on the volumes of `main_app`; a deploy sets it
    is_private: bool = added(31, False)  # `public: false` is stated; for a release, read it through `stated_manifest`

    @property
    def project(self) -> str:
        """The compose project, the installation or the app with processes that this app belongs to, or ""."""
        if self.processes or self.main_app:
            return self.main_app or self.name
        if self.installation is not None:
            return self.installation.name
        return "" if self.container is None else self.container.project

    @property
    def memory_limit_bytes(self) -> int:
        """The memory that a replica may use. If that is unlimited, the size that percentages refer to."""
        is_default = self.container is not None and "resources.memory" not in self.container.named
        return MEMORY_LIMIT_BYTES if is_default else self.resources.memory_bytes

    @property
    def ingress_http(self) -> Http:
        """The `http` settings, with what the ingress must know of a container."""
        if self.container is None or self.kind is not AppKind.WEB:
            return self.http
        return replace(
            self.http, docker_defaults=self.container.docker_defaults, is_compose=bool(self.container.project)
        )

    @property
    def web_ports(self) -> list[int]:
        """The published ports that lead to the port at which the ingress reaches the app."""
        return [outer for outer, inner in self.network.publish if inner in (0, self.network.port)]

    @property
    def guard_bypass(self) -> UsageError | None:
        """The error for a published port at which visitors would get around the guard, if there is one."""
        if not (self.guard and self.web_ports):
            return None
        rule = "http.allow" if self.guard.allow else "http.password"
        return UsageError(
            f"cannot publish port {self.web_ports[0]} of an app with `{rule}`",
            why="a published port leads straight to the app, so the rule would not apply there",
            hint="remove the port from `publish`, or from a compose service's `ports`, and give the app a domain",
        )

    @property
    def volume_app(self) -> str:
        """The app whose volumes this one has or mounts, or ""."""
        if self.volumes:
            return self.name
        if self.uses_main_volumes:
            return self.main_app
        return "" if self.container is None else self.container.mounted_app

    @property
    def volume_names(self) -> frozenset[str]:
        """The volumes of `volume_app` that this app has or mounts."""
        mounts = () if self.container is None else self.container.mounts
        return frozenset([*(spec.name for spec in self.volumes), *(mount.volume for mount in mounts)])

    @property
    def failover_s(self) -> float:
        """The downtime of the volumes' node after which they are recovered elsewhere; 0 for never."""
        return self.volumes[0].failover_s if self.volumes else 0.0

    @property
    def has_lease(self) -> bool:
        """Whether a replica stops by itself when its node loses contact with the leader."""
        return self.exclusive or bool(self.failover_s)

    @property
    def has_build(self) -> bool:
        """Whether a node has more to do for a new release than to unpack its source."""
        return bool(self.install or self.also_install or self.build or self.packages)

    @property
    def has_front_end(self) -> bool:
        """Whether the files in `root` are served in front of the app's own server."""
        return self.runtime != STATIC and self.root != "."

    @property
    def uses_uv(self) -> bool:
        return self.install.rpartition("/")[2] == "uv.lock"

    @property
    def scales_to_zero(self) -> bool:
        """Whether the app has `autoscale.min: 0`, so that a request starts it when it has no replicas."""
        return self.autoscale is not None and self.autoscale.min == 0

    @property
    def has_database(self) -> bool:
        """Whether the app has a role and a schema of its own in the SQL database."""
        return DATABASE + self.name in self.secrets

    @property
    def database_app(self) -> str:
        """The app whose database role this app uses, which may be itself; "" if it has no database."""
        return next((name.removeprefix(DATABASE) for name in self.secrets if name.startswith(DATABASE)), "")

    @property
    def engine(self) -> str:
        """The database that the manifest names for DATABASE_URL; "" for the app's own, in either engine."""
        return next((name.removeprefix(ENGINE) for name in self.secrets if name.startswith(ENGINE)), "")

    @property
    def is_direct(self) -> bool:
        """Whether replicas on hosted nodes ask for the attached server's own URL."""
        return DIRECT + self.engine in self.secrets

    @property
    def uses_postgres(self) -> bool:
        """Whether a deploy has work to do on the managed server."""
        return self.wants_postgres or bool(self.extensions or self.scratch_databases)

    @property
    def bucket(self) -> str:
        """The bucket that the app has an access key for; "" if it has none."""
        return next((name.rpartition(":")[2] for name in self.secrets if name.startswith(BUCKET_KEY)), "")

    @property
    def created_secrets(self) -> tuple[str, str]:
        """The secrets that a deploy creates for the app, if it lists them."""
        return DATABASE + self.name, bucket_secret(self.name, self.bucket)

    @property
    def fails_fast(self) -> bool:
        """Whether a release that cannot start fails before the deadline. Older releases lack `deadline_set`."""
        if self.installation is not None:  # an entry's deadline only allows for a slow start
            return dict(self.stored).get("rollout.deadline") is None
        is_default = self.rollout.deadline_s in (Rollout().deadline_s, SLOW_START_S)
        return not self.deadline_set and (self.container is not None or is_default)


def bucket_secret(app: str, bucket: str) -> str:
    return f"{BUCKET_KEY}{app}:{bucket}"


def process_app(main: str, process: str) -> str:
    """Return the name of the app that runs one of an app's processes."""
    end = "-" + re.sub(r"[-_]+", "-", process)
    return main[: APP_NAME_MAX - len(end)].rstrip("-") + end


def show_duration(seconds: float) -> str:
    if seconds >= 3600 and seconds % 3600 == 0:
        return f"{seconds / 3600:g}h"
    return f"{seconds * 1000:g}ms" if 0 < seconds < 1 else f"{seconds:g}s"


def encode_manifest(manifest: Manifest) -> bytes:
    """Encode a manifest for a release.

    During an upgrade, `volumes: {}` and `public: false` are stored as the previous release stored them.
    """
    try:
        return MANIFEST.encode(manifest)
    except UpgradeNeeded:
        return MANIFEST.encode(replace(manifest, discards_files=False, is_private=False))


@lru_cache(maxsize=16 * 1024)  # every look at the cluster decodes every release of the ledger
def decode_manifest(encoded: bytes) -> Manifest:
    """What `encode_manifest` wrote.

    Raises:
        ProtocolError: It is no manifest.
        UpgradeNeeded: A newer program deployed this release.
    """
    return MANIFEST.decode(encoded, Manifest)
