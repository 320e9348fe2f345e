"""Finds the strongest sandbox level that works on this machine by testing each one.

The probe runs a small script the way an app is run. The script must be unable to read the daemon's files or reach its
sockets, and must be able to write to its own folder and listen on its own port. The first level that passes is used.
One that cannot hide the machine's files or filter the network needs the owner's consent, except in a container.
"""

from __future__ import annotations

import ctypes
import itertools
import json
import os
import random
import secrets
import shutil
import socket
import stat
import sys
import tempfile
from array import array
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import trio

from mesh.dataclass import dataclass
from mesh.errors import FailedError
from mesh.loop.linux_calls import process_descriptor
from scheduler.ports import free_port
from scheduler.runtimes import confine, user_ids
from scheduler.runtimes.cgroups import NO_CONTROL_GROUPS, ControlGroups
from scheduler.runtimes.fixed_paths import FixedPaths, choose_paths
from scheduler.runtimes.logs import read_tail
from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.procfs import boottime, read_file
from scheduler.runtimes.runtime import Launch, ResourceLimits
from scheduler.runtimes.sandbox import Interpreter, Sandbox, SandboxLevel, sandbox_without_rung, system_mounts

PROBE_S_MAX = 15.0

CAP_SYS_PTRACE = 19
SO_ATTACH_FILTER = 26

LADDER = (SandboxLevel.BUBBLEWRAP, SandboxLevel.UID, SandboxLevel.LANDLOCK)

NO_BUBBLEWRAP = "bubblewrap is not installed"
NEEDS_ROOT = "running each app as its own user requires root"
NEEDS_IDS = "running each app as its own user requires spare user ids, and this user namespace maps none"
NEEDS_CAPABILITIES = "running each app as its own user requires capabilities that this daemon lacks: "
NEEDS_CHOWN = "cannot give a directory to an app's user: "
NEEDS_CGROUPS = "limiting the processes of an app that runs as root requires cgroups, which this daemon cannot create"
NEEDS_FILTER = "this daemon may neither filter TCP sockets nor copy those of apps"
NEEDS_HIDING = (
    "apps could read this machine's world-readable files, because this daemon can use neither a mount namespace nor "
    "Landlock (Linux 5.19)"
)
NEEDS_NETWORK_FILTER = "apps could connect to services on this machine: "
NEEDS_LANDLOCK = f"the kernel does not offer Landlock ABI {confine.LANDLOCK_ABI_MIN}"

SCRIPT = """
import os, socket, sys
open("written", "w").write("by the app")
try:
    open(sys.argv[1] + "/key").read()
    sys.exit("the sandbox lets apps read the daemon's files")
except OSError:
    pass
for pid in sys.argv[4:]:
    try:
        if open("/proc/" + pid + "/environ", "rb").read(1):
            sys.exit("the sandbox lets apps read the environment of process " + pid)
    except OSError:
        pass
try:
    os.chdir(sys.argv[1])
    socket.socket(socket.AF_UNIX).connect("socket")
    sys.exit("the sandbox lets apps connect to the daemon's socket")
except OSError:
    pass
port, closed = int(sys.argv[2]), sys.argv[3] == "closed"
listener = socket.socket()
listener.bind(("127.0.0.1", int(os.environ["PORT"])))
listener.listen()
socket.create_connection(listener.getsockname(), 5).close()
for address in ("127.0.0.1", "::ffff:127.0.0.1") if closed else ():
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_STREAM) as sock:
            sock.settimeout(1)
            sock.connect((address, port))
        sys.exit("the sandbox lets apps connect to the daemon's port")
    except OSError:
        pass
"""


@dataclass(frozen=True, slots=True)
class SandboxProbeResult:
    """The result of probing the sandbox levels: the selected sandbox, if any, and why other levels failed."""

    sandbox: Sandbox | None  # None: this node takes no apps
    reasons: tuple[tuple[SandboxLevel, str], ...]  # each rung that was tried and does not hold, and why
    network_error: str = ""  # why the network filter failed, if the sandbox has an open network

    @property
    def rung(self) -> str:
        """For the node's record: "none" both for a node without protection and for one without apps."""
        return self.sandbox.name if self.sandbox is not None else SandboxLevel.NONE.value


async def probe_ladder(
    folder: Path,
    *,
    seed: str,
    groups: ControlGroups = NO_CONTROL_GROUPS,
    only: SandboxLevel | None = None,
    unsandboxed: bool = False,
    has_owner_files: bool = True,
    is_container: bool = False,
    preferred: Interpreter | None = None,
) -> SandboxProbeResult:
    """Try the rungs from the best down.

    Args:
        folder: Where replicas will live; the probes use a folder of their own in it.
        seed: The node's id: with it, uids differ between nodes of one machine.
        groups: The control groups that this node may make.
        only: The one rung that the owner accepts, even with visible files or an open network; None: the best one.
        unsandboxed: The owner accepts that nothing protects this machine from its apps; used only if no rung holds.
        has_owner_files: False in a container that has only its image, where apps may see all world-readable files.
        is_container: The node has a container to itself, where apps may have an open network.
        preferred: The Python for apps to try before the daemon's own.
    """
    await trio.to_thread.run_sync(lambda: folder.mkdir(mode=0o700, parents=True, exist_ok=True))
    reasons: list[tuple[SandboxLevel, str]] = []
    has_consent = only is not None or unsandboxed
    must_hide = has_owner_files and not has_consent
    for rung in LADDER if only is None else {only} - {SandboxLevel.NONE}:
        sandbox, why = await probe_rung(
            rung, folder, seed=seed, groups=groups, must_hide=must_hide, preferred=preferred
        )
        if sandbox is not None and (sandbox.brokered or has_consent or is_container):
            return SandboxProbeResult(replace(sandbox, shares_tmp=not has_owner_files), tuple(reasons), why)
        reasons.append((rung, why if sandbox is None else NEEDS_NETWORK_FILTER + why))
    if not unsandboxed:
        return SandboxProbeResult(None, tuple(reasons))
    return SandboxProbeResult(sandbox_without_rung(seed, interpreters(preferred)[0], _shim_python()), tuple(reasons))


async def probe_rung(
    rung: SandboxLevel,
    folder: Path,
    *,
    seed: str,
    groups: ControlGroups,
    must_hide: bool = True,
    preferred: Interpreter | None = None,
) -> tuple[Sandbox | None, str]:
    """The rung with the first interpreter that works on it, or None and what was wrong.

    A closed network is preferred. If only an open one works, the text is the error of the last attempt to close it.

    Args:
        must_hide: Reject a sandbox in which apps can read the machine's world-readable files.
    """
    missing = _missing(rung, groups)
    if missing is not None:
        return None, missing
    if rung is SandboxLevel.BUBBLEWRAP and (refusal := await _namespace_error()):
        return None, refusal
    why = "no Python interpreter for apps was found"
    scoped = confine.landlock_abi() >= confine.LANDLOCK_ABI_MIN
    mounts = [True, False] if rung is not SandboxLevel.BUBBLEWRAP and await _can_mount() else [False]
    can_landlock = rung is SandboxLevel.UID and confine.landlock_abi() >= confine.LANDLOCK_FILES_ABI_MIN
    if rung is SandboxLevel.UID and must_hide and not can_landlock:
        mounts, why = mounts[:-1], NEEDS_HIDING
    networks, network_error = _networks(rung, scoped), ""
    if rung is SandboxLevel.UID and not can_filter_tcp() and not may_copy_descriptors(of_other_user=True):
        networks, network_error = networks[-1:], NEEDS_FILTER  # as in a container with the default capabilities
    users = await trio.to_thread.run_sync(_user_table, folder, seed)
    paths = await trio.to_thread.run_sync(_fixed_paths, folder, preferred)
    for network, own_mounts, interpreter in itertools.product(networks, mounts, interpreters(preferred)):
        sandbox = await trio.to_thread.run_sync(_sandbox, rung, seed, interpreter, users, paths)
        brokered, own, supervised = network
        sandbox = replace(
            sandbox, scoped=scoped, brokered=brokered, own_network=own, supervised=supervised, own_mounts=own_mounts
        )
        sandbox = replace(sandbox, landlocks_files=can_landlock and not own_mounts)
        closed = _open_the_way(folder) if rung is SandboxLevel.UID else []
        why_not = await _try(sandbox, folder, groups)
        if why_not is None:
            copies = may_copy_descriptors(of_other_user=sandbox.has_own_users)
            return replace(sandbox, copies_sockets=copies), "" if brokered else network_error
        why = why_not
        network_error = why_not if brokered else network_error
        for place, mode in closed:
            place.chmod(mode)
    return None, why


def may_copy_descriptors(*, of_other_user: bool) -> bool:
    """Return whether a shim may use pidfd_getfd on its app, which needs the same rights as ptrace."""
    status = read_file("/proc/self/status").split()
    is_capable = bool(int(status[status.index(b"CapEff:") + 1], 16) >> CAP_SYS_PTRACE & 1)
    scope = int(read_file("/proc/sys/kernel/yama/ptrace_scope") or 0)
    if scope > (2 if is_capable else 1) or (of_other_user and not is_capable):
        return False
    try:
        process = process_descriptor(os.getpid())
    except OSError:
        return False
    copy = int(ctypes.CDLL(None).syscall(confine.SAME_EVERYWHERE["pidfd_getfd"], process, process, 0))
    os.close(process)
    if copy >= 0:
        os.close(copy)
    return copy >= 0


def can_filter_tcp() -> bool:
    """Return whether this process may attach a filter to a TCP socket, which newer kernels restrict."""
    accept_all = array("I", [0x06, 0xFFFFFFFF])
    try:
        with socket.socket() as sock:
            sock.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, array("Q", [1, accept_all.buffer_info()[0]]).tobytes())
    except OSError:
        return False
    return True


async def _namespace_error() -> str:
    """Return bubblewrap's error if it cannot create the namespaces that every attempt needs.

    An attempt starts Python several times, which takes seconds under a small CPU quota.
    """
    user = ["--unshare-user"] if _why_no_own_users() else []
    command = [
        shutil.which("bwrap") or "bwrap",
        *user,
        "--unshare-ipc",
        "--unshare-pid",
        "--unshare-uts",
        "--ro-bind",
        "/",
        "/",
        "/bin/true",
    ]
    with trio.move_on_after(PROBE_S_MAX):
        done = await trio.run_process(command, capture_stderr=True, check=False, env={})
        last = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        return last if done.returncode and last.startswith("bwrap:") and "namespace" in last else ""
    return ""


async def _can_mount() -> bool:
    """Return whether a process can create a mount namespace and mount a tmpfs in it."""
    options = json.dumps({"mounts": system_mounts()})
    command = [_shim_python(), "-I", "-S", confine.__file__, options, "/bin/sh", "-c", ":"]
    with trio.move_on_after(PROBE_S_MAX):
        return (await trio.run_process(command, capture_stderr=True, check=False)).returncode == 0
    return False


def _networks(rung: SandboxLevel, scoped: bool) -> list[tuple[bool, bool, bool]]:
    """How the network can be closed (`brokered`, `own_network`, `supervised`), best first, and last: not at all."""
    ways = [(True, True, False)] if rung is SandboxLevel.BUBBLEWRAP else []
    ways.append((True, False, False))
    if scoped:
        ways.append((True, False, True))
    return [*ways, (False, False, False)]


def interpreters(preferred: Interpreter | None = None) -> tuple[Interpreter, ...]:
    """List the Pythons for apps: the preferred one, the one that the daemon's venv was made from, and the system's."""
    base = Path(getattr(sys, "_base_executable", sys.executable)).resolve()
    found = {preferred.path: preferred} if preferred else {}
    found[base] = Interpreter(base, Path(sys.base_prefix).resolve())
    for place in ("/usr/local/bin/python3", "/usr/bin/python3"):
        path = Path(place)
        if path.exists():
            found.setdefault(path.resolve(), Interpreter(path.resolve(), path.resolve().parents[1]))
    return tuple(found.values())


def _missing(rung: SandboxLevel, groups: ControlGroups) -> str | None:
    """What can be seen to be lacking without running anything."""
    if rung is SandboxLevel.BUBBLEWRAP and shutil.which("bwrap") is None:
        return NO_BUBBLEWRAP
    no_own_users = _why_no_own_users()
    if rung is SandboxLevel.UID and no_own_users:
        return no_own_users
    if rung is SandboxLevel.LANDLOCK and confine.landlock_abi() < confine.LANDLOCK_ABI_MIN:
        return NEEDS_LANDLOCK
    if (rung is SandboxLevel.LANDLOCK or no_own_users) and user_ids.is_host_root() and not groups.controls("pids"):
        return NEEDS_CGROUPS
    if rung is SandboxLevel.LANDLOCK and os.uname().machine not in confine.MACHINES:
        return f"seccomp filtering is not supported on {os.uname().machine}"
    return None


def _why_no_own_users() -> str:
    """Return why apps cannot run as users of their own, or an empty string if they can."""
    if os.getuid() != 0:
        return NEEDS_ROOT
    if lacking := user_ids.missing_capabilities():
        return NEEDS_CAPABILITIES + ", ".join(lacking)
    mapped = user_ids.mapped_ids()
    return "" if user_ids.has_derived_ids(mapped) or user_ids.spare_ids(mapped) else NEEDS_IDS


def _user_table(folder: Path, seed: str) -> user_ids.UserTable | None:
    mapped = user_ids.mapped_ids()
    if user_ids.has_derived_ids(mapped) or _why_no_own_users():
        return None
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    return user_ids.UserTable(user_ids.spare_ids(mapped), folder, seed)


def _open_the_way(folder: Path) -> list[tuple[Path, int]]:
    """Let other users pass through (not look into) the home to replicas' folders; returns what was closed before.

    Everything else in a home is the daemon's alone by its own mode. Folders above the home are not ours to open.
    """
    closed = []
    for place in (folder.parent, folder.resolve().parent, folder):  # the second differs on a data disk
        mode = stat.S_IMODE(place.stat().st_mode)
        if mode & 0o011 != 0o011:
            closed.append((place, mode))
            place.chmod(mode | 0o011)
    return closed


def _fixed_paths(folder: Path, preferred: Interpreter | None) -> FixedPaths:
    """Choose paths that hide neither the node's home, nor the programs and folders that it gives to builds."""
    needed = [folder, *(interpreter.prefix for interpreter in interpreters(preferred))]
    if node := shutil.which("node"):
        needed.append(Path(node))
    for name, value in os.environ.items():
        if value.startswith("/") and name.startswith(("PIP_", "SSL_")):
            needed.append(Path(value))
    return choose_paths(needed)


def _sandbox(
    rung: SandboxLevel, seed: str, interpreter: Interpreter, users: user_ids.UserTable | None, paths: FixedPaths
) -> Sandbox:
    bwrap = shutil.which("bwrap") or "" if rung is SandboxLevel.BUBBLEWRAP else ""
    sandbox = Sandbox(rung, seed, interpreter, _shim_python(), bwrap=bwrap, sized_tmp=bool(bwrap) and _sizes_tmp(bwrap))
    return replace(sandbox, users=users, paths=paths, shared_user=os.getuid() == 0 and bool(_why_no_own_users()))


def _sizes_tmp(bwrap: str) -> bool:
    """Whether it knows `--size`, which came with 0.7."""
    with os.popen(f"{bwrap} --help 2>/dev/null") as output:  # noqa: S605 - a path that `which` found
        return "--size" in output.read()


def _shim_python() -> str:
    return os.path.realpath(sys.executable)


async def _try(sandbox: Sandbox, folder: Path, groups: ControlGroups) -> str | None:
    """Run the script on this rung; None when it holds, else what went wrong."""
    runtime = ProcessRuntime(sandbox, groups=groups)
    with _probe_folder(folder, sandbox) as (place, launch):
        try:
            if (owner := sandbox.owner_of(launch.replica_id)) is not None:
                os.chown(launch.work, owner, owner)
        except OSError as error:
            return f"{NEEDS_CHOWN}{error.strerror}"
        try:
            run = await runtime.start(launch, deadline=trio.current_time() + PROBE_S_MAX)
        except FailedError as error:
            return str(error)
        with trio.move_on_after(PROBE_S_MAX):
            ended = await run.wait_exit()
            if ended.code == 0 and (place / "work" / "written").exists():
                return None
            lines, _ = read_tail(launch.log, 20, 16 * 1024)
            said = [line.text for line in lines if line.stream == "stderr"]
            return said[-1].removeprefix("freecloud: ") if said else str(ended)
        await run.stop(0.0)
    return f"the sandbox check timed out after {PROBE_S_MAX:g} s"


@contextmanager
def _probe_folder(folder: Path, sandbox: Sandbox) -> Iterator[tuple[Path, Launch]]:
    """A stand-in for a node's home, with a file and a socket that an app must not reach."""
    place = Path(tempfile.mkdtemp(prefix=".probe-", dir=folder))
    listener = socket.socket(socket.AF_UNIX)
    beside = socket.create_server(("127.0.0.1", 0))
    try:
        place.chmod(0o711)
        for name in ("work", "run", "private"):
            (place / name).mkdir(mode=0o700)
        (place / "private" / "key").write_text("secret")
        (place / "private" / "key").chmod(0o600)
        fd = os.open(place / "private", os.O_PATH | os.O_DIRECTORY)
        listener.bind(f"/proc/self/fd/{fd}/socket")  # the folder's own path may be too long for a socket's address
        os.close(fd)
        listener.listen(1)
        yield place, _launch(place, sandbox, beside.getsockname()[1])
    finally:
        listener.close()
        beside.close()
        shutil.rmtree(place, ignore_errors=True)


def _launch(place: Path, sandbox: Sandbox, port: int) -> Launch:
    closed = "closed" if sandbox.brokered else "open"
    # These processes hold the node's secrets in their environment. Under bubblewrap, apps have other process ids.
    pids = () if sandbox.rung is SandboxLevel.BUBBLEWRAP else (str(os.getpid()), "1")
    arguments = (str(place / "private"), str(port), closed, *pids)
    return Launch(
        replica_id="probe-1",
        run_id=secrets.token_hex(8),
        group="probe-1",
        command=(str(sandbox.interpreter.path), "-I", "-S", "-c", SCRIPT, *arguments),
        environment={"PATH": "/usr/bin:/bin", "LANG": "C.UTF-8", "PORT": str(free_port(random.Random()))},
        work=place / "work",
        run_folder=place / "run",
        log=place / "run" / "probe.log",
        readable=(),
        writable=(),
        secrets_folder=None,
        limits=ResourceLimits(cpu=1.0, memory_bytes=64 << 20, disk_bytes=1 << 20),
        exclusive=False,
        renewal_limit_s=PROBE_S_MAX,
        entitled=boottime(),
        work_at=sandbox.work_at,
    )
