"""The interface between a replica and the backend that executes it, currently a local process.

A `Runtime` starts a *run*: one execution of one command, from start to exit. It never restarts anything;
`scheduler.agent.replica` handles health, backoff and giving up. A run outlives the daemon that started it, and the next
daemon finds it with `adopt`. A runtime must not depend on the cluster state, gossip or the app's other replicas.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from mesh.dataclass import dataclass
from mesh.sizes import manifest_size
from scheduler.manifest.manifest import STOP_GRACE_S, Stop
from scheduler.runtimes.logs import LOG_FILE_BYTES_MAX, LOG_LINE_BYTES_MAX
from scheduler.runtimes.shim_wire import OUT_OF_MEMORY

if TYPE_CHECKING:
    from scheduler.containers.model import ContainerRun, ExecRun, ToolRun
    from scheduler.runtimes.private_mount import PrivateMount
    from scheduler.shares.access import FoundFolder

RENEWAL_LIMIT_S, RENEW_EVERY_S = 60.0, 10.0
EXCLUSIVE_LIMIT_S, EXCLUSIVE_RENEW_EVERY_S = 8.0, 1.0
"""How long a run goes on without a daemon, and how often that one shows itself. The leader waits 15 s
before it places an exclusive replica elsewhere."""

PIDS_MAX = 512
DESCRIPTORS_MAX = 1024

FILE_BYTES_MAX = 1 << 50
"""Replaces the limit on the size of one file for a run with volumes or a soft disk limit, which it may exceed."""

MEMORY_ADVICE = "raise resources.memory in app.yaml"

SHORTAGE_MESSAGE = f"killed: {OUT_OF_MEMORY} (the machine ran short); `freecloud top` shows what uses it"


def oom_message(limit_bytes: int | None, advice: str = MEMORY_ADVICE) -> str:
    """Describe a kill for lack of memory. The limit is None when the run's shim is too old to report it."""
    limit = "" if limit_bytes is None else f" (limit {manifest_size(limit_bytes)})"
    return f"killed: {OUT_OF_MEMORY}{limit}; {advice}"


@dataclass(frozen=True, slots=True)
class ResourceLimits:
    """The resource limits of one replica. A runtime enforces those that its platform supports."""

    cpu: float  # cores
    memory_bytes: int  # 0: whatever the machine can spare
    disk_bytes: int
    pids: int = PIDS_MAX
    descriptors: int = DESCRIPTORS_MAX
    log_file_bytes: int = LOG_FILE_BYTES_MAX
    log_line_bytes: int = LOG_LINE_BYTES_MAX


@dataclass(frozen=True, slots=True)
class NodeAppLimits:
    """The per-replica limits set by the node's owner rather than the manifest: processes, descriptors and log sizes."""

    pids: int = PIDS_MAX
    descriptors: int = DESCRIPTORS_MAX
    log_file_bytes: int = LOG_FILE_BYTES_MAX
    log_line_bytes: int = LOG_LINE_BYTES_MAX

    def limits(self, cpu: float, memory_bytes: int, disk_bytes: int) -> ResourceLimits:
        return ResourceLimits(
            cpu, memory_bytes, disk_bytes, self.pids, self.descriptors, self.log_file_bytes, self.log_line_bytes
        )


@dataclass(frozen=True, slots=True)
class Stdio:
    """The stdin, stdout and stderr descriptors of an interactive command, in place of /dev/null and the app's log."""

    descriptors: tuple[int, int, int]  # three different numbers; the caller closes them after the start
    terminal: str = ""  # the value of TERM if they are a pseudo-terminal, which becomes the controlling terminal


@dataclass(frozen=True, slots=True)
class Bind:
    """Shows one of a launch's readable or writable folders at a further path, in or beside its `work_at`."""

    source: Path
    target: Path
    writable: bool


@dataclass(frozen=True, slots=True)
class Launch:
    """The parameters for starting one sandboxed app process: its command, environment, folders and limits."""

    replica_id: str
    run_id: str  # random; names this run in its folder and on its control socket
    group: str  # name of its control groups: everything in them ends with this run
    command: tuple[str, ...]
    environment: Mapping[str, str]  # of the app, secrets included: goes to no disk
    work: Path  # the app's own folder: its current directory, writable
    run_folder: Path  # the run's record and control socket; exists, 0700
    log: Path  # its folder exists
    readable: tuple[Path, ...]  # what else the app may read (its installed packages)
    writable: tuple[Path, ...]  # what else it may write (a folder for temporary files)
    secrets_folder: Path | None  # in memory; removed when the run ends
    limits: ResourceLimits
    exclusive: bool
    renewal_limit_s: float  # the run ends itself when nobody renewed it for so long
    entitled: float  # CLOCK_BOOTTIME at which the replica was last known to belong here
    database: int = 0  # port of the SQL database on this machine, for an app that has a role there; 0: it has none
    local_ports: tuple[int, ...] = ()  # other loopback ports that it may connect to, such as a build's proxy
    memory_advice: str = MEMORY_ADVICE  # what the user can do if the run is killed for lack of memory
    memory_reserved_bytes: int = 0  # use up to this size does not count against it when the machine runs short
    is_essential: bool = False  # apps are stopped instead of it when the machine runs short of memory
    stdio: Stdio | None = None
    stop: Stop = field(default_factory=Stop)
    uses: tuple[tuple[str, str], ...] = ()  # host names of the services that it may connect to, each with its app
    services_socket: Path | None = None  # where the daemon answers for those, and for the node's ports
    app: str = ""  # "" for a build or a tool
    is_build: bool = False  # it runs an app's code, and so is an outside visitor of other nodes
    user: str = ""  # the name from which its uid derives, if that is not `replica_id`
    lock: Path | None = None  # a file that the run keeps locked; it does not start if another run has the lock
    file_bytes_max: int = 0  # the size of one file, if it may exceed `limits.disk_bytes`
    needs_sysv_shm: bool = False  # allow System V shared memory even if it shares the machine's IPC namespace
    reads_own_files: bool = False  # whatever their mode, where it can have a user namespace
    has_own_ports: bool = False  # it may bind fixed ports; see `shim_binds.py`
    folders: tuple[FoundFolder, ...] = ()  # the machine's shared folders that it mounts
    container: ContainerRun | ExecRun | ToolRun | None = None  # runs it in container namespaces, not in the sandbox
    work_at: Path | None = None  # the path at which it sees `work`; only for a sandbox with `fixed_paths`
    binds: tuple[Bind, ...] = ()  # only with `work_at`
    joins: PrivateMount | None = None  # its paths are resolved in the namespaces that have this mount

    @property
    def directory(self) -> Path:
        """Its current directory, as it sees that."""
        return self.work_at or self.work

    @property
    def user_name(self) -> str:
        return self.user or self.replica_id


@dataclass(frozen=True, slots=True)
class RunExit:
    """How an app process ended: its exit code or signal, the time and the reason."""

    code: int | None  # exit status, or
    signal: int | None  # the signal that killed it; neither: nobody saw it end
    at_ms: int
    reason: str  # "exited", "stopped", "no daemon for 60 s", …
    message: str = ""  # replaces the description made from the fields above

    @property
    def out_of_memory(self) -> bool:
        """Whether the run failed because it, or a process that it waited for, was killed for lack of memory."""
        return self.reason == OUT_OF_MEMORY

    @property
    def status(self) -> int:
        """The exit status as a shell reports it: 128 plus the number for a signal."""
        return self.code if self.code is not None else 128 + (self.signal or 0)

    @property
    def explanation(self) -> str:
        """Why the run ended, if it neither exited by itself nor was asked to stop; otherwise empty."""
        return "" if self.reason in ("exited", "stopped") else str(self)

    def __str__(self) -> str:
        if self.message:
            return self.message
        because = "" if self.reason in ("exited", "stopped") else f" ({self.reason})"
        if self.signal is not None:
            return f"killed by signal {self.signal}{because}"
        if self.code is not None:
            return f"exit status {self.code}{because}"
        return self.reason


@dataclass(frozen=True, slots=True)
class RunFacts:
    """The pids, start times and exit status of an app command, as its supervisor process reported or saved them."""

    run_id: str
    shim_pid: int
    shim_start: int
    pid: int
    start_time: int  # clock ticks after boot: with the pid it names one process for ever, within one boot
    group: int
    started_ms: int
    boot_id: str
    exit: RunExit | None
    cgroups: tuple[str, ...] = ()
    secrets_folder: str = ""
    reached: tuple[tuple[str, int], ...] = ()  # how often it ran into each limit of its `NodeAppLimits`, by the setting
    oom_kills: int = 0  # its processes that were killed for lack of memory, whether or not the run survived
    oom_message: str = ""  # describes such a kill, with the limit and advice
    grace_s: float = STOP_GRACE_S  # from its launch
    memory_reserved_bytes: int | None = None  # from its launch; None if it must not be stopped to free memory
    is_unlimited: bool = False  # it has no memory limit of its own
    own_ports: tuple[tuple[int, int], ...] = ()  # the fixed ports that it has bound, each with its loopback port
    hides_files: bool = True  # its sandbox hides the machine's world-readable files
    keyed_ports: tuple[int, ...] = ()  # the loopback ports that accept only connections with `port_key`
    port_key: bytes = field(default=b"", repr=False)


class Run(Protocol):
    """The daemon's handle to one execution of a command. Dropping the handle does not stop the command."""

    @property
    def facts(self) -> RunFacts:
        """As last heard."""

    async def renew(self, entitled: float) -> bool:
        """Tell the run that it still belongs here.

        Args:
            entitled: CLOCK_BOOTTIME at which that was last known, which may be a while ago.

        Returns:
            False when the run has ended, or is ending for another reason than `stop`.
        """

    async def wait_change(self, known: RunFacts) -> RunFacts:
        """Wait until `facts` differs from `known`. Another task must be in `wait_exit`, or call `renew`."""

    async def wait_exit(self) -> RunExit:
        """Wait until the run has ended and nothing of it is left."""

    async def stop(self, grace_s: float) -> RunExit:
        """Signal every process, kill what remains after `grace_s`, and return when nothing is left.

        The lease still applies, so renew it during a long grace period. Safe to repeat and to cancel.
        """


class Runtime(Protocol):
    """The interface for starting app processes, and for reattaching to those that survived a daemon restart."""

    async def start(self, launch: Launch, *, deadline: float) -> Run:
        """Start one run.

        Raises:
            FailedError: It could not be started; nothing is left of it.
        """

    async def adopt(self, run_folder: Path, run_id: str, *, entitled: float, deadline: float) -> Run | None:
        """Find a run that an earlier daemon started.

        Args:
            run_folder, run_id: What its `Launch` said.
            entitled: As in `Run.renew`.

        Returns:
            The run in this folder if it still runs; None when it ended or was lost, and nothing of it is left.
        """

    async def abandon(self, run_folder: Path) -> None:
        """Make sure that nothing lives of whatever run this folder had last; there need not have been one."""
