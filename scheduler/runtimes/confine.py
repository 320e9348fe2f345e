"""Drops privileges and applies sandbox restrictions, then execs the app.

Run as `python -I -S confine.py OPTIONS COMMAND…`, where OPTIONS is a JSON object whose keys are all optional. It runs
up to twice per start: outside the sandbox (cgroups, the daemon's own limits), then inside it (the app's uid, limits and
environment). It imports nothing from the project, because only this file is mounted into sandboxes.

    daemonise     fork, start a new session, drop the daemon's scheduling settings, become a subreaper, then exec;
                  the parent exits immediately
    death_signal  exit when the supervising shim dies; set after the change of user, which would clear it
    cgroups       control groups to enter
    mounts        {"links": {path: target}, "tmpfs": {path: options}, "shown": [[source, path, is writable]]}: new mount
                  and IPC namespaces, and a root directory that has only these, /proc, /sys and /dev; then "own":
                  [paths] for empty directories, and "binds", like "shown" but at paths that exist and have no links
    sticky        directories to make writable by every user, like /tmp
    cwd, umask    the working directory and the file creation mask
    rlimits       {"nproc": 512, "nofile": 1024, …}
    oom_score     the OOM score adjustment, so that the kernel kills the app before the daemon
    uid, gid      the user and group to switch to, without supplementary groups
    drop_capabilities   drop all capabilities, including those that root would regain on exec
    reads_own_files     then regain the right to read the user's own files whatever their mode, if the kernel allows it
    landlock      {"read": [paths], "write": [paths]}: deny all other paths
    scoped        use Landlock scoping to deny abstract unix sockets and signals outside the sandbox
    seccomp       "base", or "no-unix" to deny unix sockets too, if the path of the daemon's socket is reachable
    no_sysv_shm   deny System V shared memory, if the app shares its user and IPC namespace with others
    no_openat2    make `openat2` seem missing, because seccomp cannot read the mode that it gives a new file
    listen_at     allow binding only this TCP port and ephemeral ones, and connecting only through `connect`
    sockets_fd    send the seccomp listener over this socket, so that `shim_sockets.py` creates the internet sockets
    own_ports     pass `bind` calls to the shim too
    datagrams     and `sendto` calls with an address
    held_modes    and these calls, each with the place of its argument, if that is a setuid or setgid mode
    attached      "pipes" or "terminal": a user's command; with "terminal", stdin becomes the controlling terminal
    close_from    the lowest descriptor to close (default 3), so that the app inherits none of the daemon's
    env_fd        take the environment from this descriptor (JSON) instead of inheriting one
    env_defaults  variables to set unless that environment has them

Source: man pages of prctl(2), landlock(7), seccomp(2), bpf in `linux/filter.h`; constants are the kernel's ABI.
"""

from __future__ import annotations

import _socket
import ctypes
import json
import os
import resource
import struct
import sys
from typing import Any, NoReturn

PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER, PR_SET_NO_NEW_PRIVS = 1, 36, 38
PR_SET_DUMPABLE, PR_CAPBSET_DROP, PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE = 4, 24, 47, 2
CAP_DAC_READ_SEARCH = 2
CAPABILITY_VERSION_3 = 0x20080522
SECCOMP_SET_MODE_FILTER, SECCOMP_NEW_LISTENER, SECCOMP_KILLABLE_WAIT = 1, 1 << 3, 1 << 5
CLOSE_RANGE, LANDLOCK_CREATE_RULESET, LANDLOCK_ADD_RULE, LANDLOCK_RESTRICT_SELF = 436, 444, 445, 446

LANDLOCK_FS_BITS = {1: 13, 2: 14, 3: 15, 4: 15, 5: 16}
"""How many file-system rights each ABI knows; from 5 on, 16."""

LANDLOCK_READ = 0b1101  # execute, read file, read folder
LANDLOCK_FILE_BITS = 1 << 0 | 1 << 1 | 1 << 2 | 1 << 14 | 1 << 15
LANDLOCK_SCOPES = 0b11  # no abstract sockets of outsiders, no signals to them: ABI 6
LANDLOCK_BIND_TCP, LANDLOCK_RULE_PORT = 1, 2
LANDLOCK_ABI_MIN = 6
"""Without the scope for signals an app could end the daemon, whose user it shares on that rung."""

LANDLOCK_FILES_ABI_MIN = 2
"""Enough to hide files from an app with its own user (Linux 5.19). ABI 1 forbids every rename between directories."""

RLIMITS = {
    "nproc": resource.RLIMIT_NPROC,
    "nofile": resource.RLIMIT_NOFILE,
    "core": resource.RLIMIT_CORE,
    "fsize": resource.RLIMIT_FSIZE,
    "data": resource.RLIMIT_DATA,
}

EPERM, ENOSYS, EAFNOSUPPORT = 1, 38, 97

AF_UNIX, AF_INET, AF_INET6, AF_NETLINK = 1, 2, 10, 16
TIOCSTI, TIOCLINUX = 0x5412, 0x541C
CLONE_NEWNS, CLONE_NEWIPC, CLONE_NEWUSER = 0x20000, 0x8000000, 0x10000000
MS_RDONLY, MS_NOSUID, MS_NODEV, MS_NOEXEC = 1, 2, 4, 8
MS_REMOUNT, MS_BIND, MS_MOVE, MS_REC, MS_SLAVE = 0x20, 0x1000, 0x2000, 0x4000, 0x80000
NEW_ROOT = "/dev/shm"  # noqa: S108 - only a place to assemble it, in the new mount namespace
MSG_FASTOPEN = 0x20000000
FLAGS_AT = {"sendto": 3, "sendmsg": 2, "sendmmsg": 3}
"""Which argument holds the flags."""

FILTER_OPTIONS = (26, 27, 44, 50)
"""SO_ATTACH_FILTER, SO_DETACH_FILTER, SO_LOCK_FILTER and SO_ATTACH_BPF. Only the shim may change a socket's filter."""

SYSV_SHM = ("shmget", "shmat", "shmctl")

MACHINES: dict[str, tuple[int, dict[str, int]]] = {
    "x86_64": (
        0xC000003E,
        {
            "seccomp": 317, "connect": 42, "sendto": 44, "sendmsg": 46, "sendmmsg": 307,
            "ioctl": 16, "socket": 41, "clone": 56, "ptrace": 101, "mount": 165, "umount2": 166, "swapon": 167,
            "reboot": 169, "init_module": 175, "add_key": 248, "request_key": 249, "keyctl": 250, "unshare": 272,
            "kexec_load": 246, "perf_event_open": 298, "setns": 308, "process_vm_readv": 310,
            "process_vm_writev": 311, "finit_module": 313, "bpf": 321, "userfaultfd": 323, "open_by_handle_at": 304,
            "acct": 163, "pivot_root": 155, "chroot": 161, "quotactl": 179, "bind": 49, "shmget": 29, "shmat": 30,
            "shmctl": 31, "setsockopt": 54,
        },
    ),
    "aarch64": (
        0xC00000B7,
        {
            "seccomp": 277, "connect": 203, "sendto": 206, "sendmsg": 211, "sendmmsg": 269,
            "ioctl": 29, "socket": 198, "clone": 220, "ptrace": 117, "mount": 40, "umount2": 39, "swapon": 224,
            "reboot": 142, "init_module": 105, "add_key": 217, "request_key": 218, "keyctl": 219, "unshare": 97,
            "kexec_load": 104, "perf_event_open": 241, "setns": 268, "process_vm_readv": 270,
            "process_vm_writev": 271, "finit_module": 273, "bpf": 280, "userfaultfd": 282, "open_by_handle_at": 265,
            "acct": 89, "pivot_root": 41, "chroot": 51, "quotactl": 60, "bind": 200, "shmget": 194, "shmat": 196,
            "shmctl": 195, "setsockopt": 208,
        },
    ),
}  # fmt: skip
"""Audit architecture and system call numbers; calls of 424 and above have one number everywhere."""

OPENAT2 = 437
SAME_EVERYWHERE = {
    "io_uring_setup": 425, "open_tree": 428, "move_mount": 429, "fsopen": 430, "fsmount": 432, "clone3": 435,
    "mount_setattr": 442, "pidfd_getfd": 438,
}  # fmt: skip

_libc = ctypes.CDLL(None, use_errno=True)


def main() -> None:
    options: dict[str, Any] = json.loads(sys.argv[1])
    command = sys.argv[2:]
    if options.get("daemonise"):
        daemonise()
    enter_cgroups(options.get("cgroups", []))
    environment = read_environment(options["env_fd"]) if "env_fd" in options else dict(os.environ)
    environment = {**options.get("env_defaults", {}), **environment}
    if "attached" in options:  # it imports modules, which the mounts may hide
        attach(terminal=options["attached"] == "terminal")
    if "mounts" in options:
        mount_privately(options["mounts"])
    for folder in options.get("sticky", []):
        os.chmod(folder, 0o1777)  # noqa: S103, PTH101 - a private tmpfs
    limit(options.get("rlimits", {}))
    if "oom_score" in options:
        write_file("/proc/self/oom_score_adj", str(options["oom_score"]))
    if "umask" in options:
        os.umask(options["umask"])
    if "uid" in options:
        become(options["uid"], options["gid"])
    if "cwd" in options:
        go_to(options["cwd"])  # as whom we have become: a folder that the app itself cannot reach is of no use to it
    if options.get("drop_capabilities"):
        drop_capabilities()
    if options.get("reads_own_files") and can_read_own_files():
        read_own_files()
    if options.get("death_signal"):
        die_with_parent(options["death_signal"])
    if "landlock" in options or "seccomp" in options or options.get("scoped"):
        check(_libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), "no_new_privs")
    if "landlock" in options or "listen_at" in options or options.get("scoped"):
        apply_landlock(options.get("landlock"), options.get("listen_at"), scoped=options.get("scoped", False))
    if "seccomp" in options:
        restrict_calls(
            no_unix=options["seccomp"] == "no-unix",
            sockets_fd=options.get("sockets_fd"),
            supervised="listen_at" in options,
            no_sysv_shm=options.get("no_sysv_shm", False),
            no_openat2=options.get("no_openat2", False),
            own_ports=options.get("own_ports", False),
            datagrams=options.get("datagrams", False),
            held_modes=options.get("held_modes", ()),
        )
    close_descriptors(options.get("close_from", 3))
    exec_command(command, environment)


def exec_command(command: list[str], environment: dict[str, str]) -> None:
    """Replace this process by the command, found on the *app's* PATH."""
    try:
        if "/" in command[0]:
            os.execve(command[0], command, environment)
        for folder in environment.get("PATH", os.defpath).split(":"):
            path = f"{folder}/{command[0]}"
            if os.access(path, os.X_OK) and not os.path.isdir(path):  # noqa: PTH112 - as small as can be
                os.execve(path, command, environment)
    except OSError as error:
        fail(f"cannot start {command[0]}: {error.strerror}")
    fail(f"cannot start {command[0]}: command not found")


def attach(*, terminal: bool) -> None:
    """Start a user's command as a login would: with the signals that Python ignores, and with job control."""
    import fcntl
    import signal
    import termios

    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    if terminal:
        if os.getsid(0) != os.getpid():
            os.setsid()
        fcntl.ioctl(0, termios.TIOCSCTTY, 0)


def daemonise() -> None:
    """Go on in a child that is nobody's: no session, no terminal, no parent that anyone waits for."""
    if os.fork():
        os._exit(0)
    os.setsid()
    be_scheduled_like_others()
    check(_libc.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0), "subreaper")


def be_scheduled_like_others() -> None:
    """A daemon may have real-time priority; an app with it would be the only one to run, and no control group with a
    share of the processor takes it (EINVAL)."""
    if os.sched_getscheduler(0) != os.SCHED_OTHER:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))


def enter_cgroups(paths: list[str]) -> None:
    for path in paths:
        write_file(f"{path}/cgroup.procs", "0")


def mount_privately(mounts: dict[str, Any]) -> None:
    """Enter new mount and IPC namespaces and apply the `mounts` option. The host sees none of these mounts."""
    uid, gid = os.getuid(), os.getgid()
    check(_libc.unshare(CLONE_NEWNS | CLONE_NEWIPC | (CLONE_NEWUSER if uid else 0)), "cannot create a mount namespace")
    if uid:
        map_own_ids(uid, gid)
    mount("none", "/", MS_REC | MS_SLAVE)
    system = open_sources([(path, path, True) for path in ("/sys", "/dev") if os.access(path, os.F_OK)])
    shown = open_sources([each for each in mounts["shown"] if os.access(each[0], os.F_OK)])
    binds = open_sources(mounts.get("binds", []))
    umask = os.umask(0o022)
    enter_empty_root()
    for fd, path, writable in system:
        show(fd, path, writable=writable)
    for path, settings in mounts["tmpfs"].items():
        os.makedirs(path, exist_ok=True)  # noqa: PTH103 - as small as can be
        mount("tmpfs", path, MS_NOSUID | MS_NODEV, settings)
    for path, target in mounts["links"].items():
        os.makedirs(os.path.dirname(path), exist_ok=True)  # noqa: PTH103, PTH120 - as small as can be
        os.symlink(target, path)  # noqa: PTH211 - as small as can be
    for fd, path, writable in shown:
        show(fd, path, writable=writable)
    for path in mounts.get("own", ()):
        os.makedirs(path)  # noqa: PTH103 - as small as can be
    for fd, path, writable in binds:
        bind_without_links(f"/proc/self/fd/{fd}", path, writable=writable)
        os.close(fd)
    make_read_only("/")
    os.umask(umask)


def open_sources(mounts: list[tuple[str, str, bool]]) -> list[tuple[int, str, bool]]:
    """Replace each source by a descriptor, which stays usable in the new root."""
    try:
        return [(os.open(source, os.O_PATH), path, writable) for source, path, writable in mounts]
    except OSError as error:
        fail(f"cannot mount {error.filename}: {error.strerror}")


def map_own_ids(uid: int, gid: int) -> None:
    write_file("/proc/self/setgroups", "deny")
    write_file("/proc/self/uid_map", f"{uid} {uid} 1")
    write_file("/proc/self/gid_map", f"{gid} {gid} 1")


def enter_empty_root() -> None:
    """Cover the machine's root directory with one that has only /proc."""
    mount("tmpfs", NEW_ROOT, MS_NOSUID | MS_NODEV, "mode=0755,size=1m")
    os.chdir(NEW_ROOT)
    os.mkdir("proc")  # noqa: PTH102 - as small as can be
    mount("/proc", "proc", MS_BIND | MS_REC)
    mount(".", "/", MS_MOVE)
    check(_libc.chroot(b"."), "cannot change the root directory")


def show(fd: int, path: str, *, writable: bool) -> None:
    """Mount an open file or directory at a path, which is created if it is missing, and close it."""
    source = f"/proc/self/fd/{fd}"
    if not os.access(path, os.F_OK):
        os.makedirs(os.path.dirname(path), exist_ok=True)  # noqa: PTH103, PTH120 - as small as can be
        (os.mkdir if os.path.isdir(source) else os.mknod)(path)  # noqa: PTH112
    mount(source, path, MS_BIND | MS_REC)
    os.close(fd)
    if not writable:
        make_read_only(path)


def bind_without_links(source: str, path: str, *, writable: bool) -> None:
    """Mount at a path in which a running app may put a link at any time."""
    try:
        fd = os.open(path, os.O_PATH | os.O_DIRECTORY)
    except OSError as error:
        fail(f"cannot mount {path}: {error.strerror}")
    opened = f"/proc/self/fd/{fd}"
    if os.readlink(opened) != path:  # noqa: PTH115 - as small as can be
        fail(f"cannot mount {path}: the path leads through a symbolic link")
    mount(source, opened, MS_BIND | MS_REC)
    os.close(fd)
    if not writable:
        make_read_only(path)


def make_read_only(path: str) -> None:
    locked = os.statvfs(path).f_flag & (MS_NOSUID | MS_NODEV | MS_NOEXEC)  # a user namespace may not clear these
    mount("none", path, MS_BIND | MS_REMOUNT | MS_RDONLY | locked)


def mount(source: str, path: str, flags: int, settings: str = "") -> None:
    result = _libc.mount(os.fsencode(source), os.fsencode(path), b"tmpfs", ctypes.c_ulong(flags), settings.encode())
    check(result, f"cannot mount {path}")


def limit(limits: dict[str, int]) -> None:
    """Set soft and hard limits at once; one that is lower already stays."""
    for name, wanted in limits.items():
        which = RLIMITS[name]
        _, hard = resource.getrlimit(which)
        value = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
        resource.setrlimit(which, (value, value))


def become(uid: int, gid: int) -> None:
    os.setgroups([])
    os.setresgid(gid, gid, gid)
    os.setresuid(uid, uid, uid)


def drop_capabilities() -> None:
    """Root without capabilities is still the owner of root's files, but may no longer do what only root may."""
    for capability in range(64):
        _libc.prctl(PR_CAPBSET_DROP, capability, 0, 0, 0)  # needs one itself; without it, no_new_privs has to do
    header = struct.pack("=Ii", CAPABILITY_VERSION_3, 0)
    check(_libc.capset(header, bytes(24)), "capabilities")
    check(_libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), "no_new_privs")


def read_own_files() -> None:
    """Enter a user namespace that has only this user, and keep CAP_DAC_READ_SEARCH in it, also across `exec`.

    The capability applies only to the files of that user, who could also change their modes.
    """
    uid, gid = os.getuid(), os.getgid()
    check(_libc.prctl(PR_SET_DUMPABLE, 1, 0, 0, 0), "dumpable")  # a change of user gives /proc/self to root
    check(_libc.unshare(CLONE_NEWUSER), "cannot create a user namespace")
    map_own_ids(uid, gid)
    for capability in range(64):
        if capability != CAP_DAC_READ_SEARCH:
            _libc.prctl(PR_CAPBSET_DROP, capability, 0, 0, 0)  # fails for the numbers that the kernel lacks
    kept = 1 << CAP_DAC_READ_SEARCH
    header = struct.pack("=Ii", CAPABILITY_VERSION_3, 0)
    check(_libc.capset(header, struct.pack("=6I", kept, kept, kept, 0, 0, 0)), "capabilities")
    check(_libc.prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, CAP_DAC_READ_SEARCH, 0, 0), "ambient capabilities")


def can_read_own_files() -> bool:
    """Try `read_own_files` in a child, because a process cannot leave a user namespace whose setup has failed."""
    if child := os.fork():
        return os.waitpid(child, 0)[1] == 0
    status = 1
    try:
        os.close(2)  # a refusal is not an error of the command
        read_own_files()
        status = 0
    finally:
        os._exit(status)


def go_to(folder: str) -> None:
    try:
        os.chdir(folder)
    except OSError as error:
        fail(f"the app's user cannot access {folder}: {error.strerror}")


def die_with_parent(number: int) -> None:
    parent = int(os.environ.get("SHIM_PID", "0"))
    check(_libc.prctl(PR_SET_PDEATHSIG, number, 0, 0, 0), "cannot set the parent-death signal")
    if parent and os.getppid() not in (parent, 0):
        os._exit(137)  # it died before we asked to be told


def close_descriptors(lowest: int) -> None:
    if _libc.syscall(CLOSE_RANGE, lowest, 0xFFFFFFFF, 0) < 0:
        os.closerange(lowest, 65536)  # a kernel before 5.9


def read_environment(fd: int) -> dict[str, str]:
    with os.fdopen(fd, "rb") as file:
        environment: dict[str, str] = json.loads(file.read())
    return environment


def apply_landlock(paths: dict[str, list[str]] | None, port: int | None, *, scoped: bool) -> None:
    """Apply the options `landlock`, `listen_at` and `scoped`.

    They share one ruleset. Beside one for files, any other would forbid every rename between directories.
    """
    abi = landlock_abi()
    everything = (1 << LANDLOCK_FS_BITS.get(abi, 16)) - 1 if paths else 0
    network = 0 if port is None else LANDLOCK_BIND_TCP
    attributes = struct.pack("QQQ", everything, network, LANDLOCK_SCOPES if scoped else 0)
    ruleset = check(
        _libc.syscall(LANDLOCK_CREATE_RULESET, attributes, len(attributes), 0), "cannot create a Landlock ruleset"
    )
    if paths:
        for kind, rights in (("read", LANDLOCK_READ), ("write", everything)):
            for path in paths[kind]:
                allow_path(ruleset, path, rights)
    if port is not None:
        for allowed in (0, port):  # 0 stands for any that the kernel chooses, which is never a neighbour's
            rule = struct.pack("QQ", LANDLOCK_BIND_TCP, allowed)
            added = _libc.syscall(LANDLOCK_ADD_RULE, ruleset, LANDLOCK_RULE_PORT, rule, 0)
            check(added, "cannot add a Landlock port rule")
    check(_libc.syscall(LANDLOCK_RESTRICT_SELF, ruleset, 0), "landlock")
    os.close(ruleset)


def allow_path(ruleset: int, path: str, rights: int) -> None:
    try:
        fd = os.open(path, os.O_PATH | os.O_CLOEXEC)
    except FileNotFoundError:
        return  # what is not there cannot be allowed, nor needs to be
    if not os.path.isdir(path):  # noqa: PTH112 - as small as can be
        rights &= LANDLOCK_FILE_BITS
    rule = struct.pack("=Qi", rights, fd)
    check(_libc.syscall(LANDLOCK_ADD_RULE, ruleset, 1, rule, 0), f"cannot add a Landlock rule for {path}")
    os.close(fd)


def landlock_abi() -> int:
    """The version of Landlock that this kernel offers; 0 when it has none or it is switched off."""
    return max(0, int(_libc.syscall(LANDLOCK_CREATE_RULESET, None, 0, 1)))


def restrict_calls(
    *,
    no_unix: bool,
    sockets_fd: int | None,
    supervised: bool,
    no_sysv_shm: bool,
    no_openat2: bool,
    own_ports: bool,
    datagrams: bool,
    held_modes: tuple[tuple[int, int], ...],
) -> None:
    """A seccomp filter that refuses what no app needs and escapes are made of."""
    machine = os.uname().machine
    if machine not in MACHINES:
        if no_unix or sockets_fd is not None:
            fail(f"seccomp filtering is not supported on {machine}")
        return
    program = filter_program(
        machine,
        no_unix=no_unix,
        brokered=sockets_fd is not None,
        supervised=supervised,
        no_sysv_shm=no_sysv_shm,
        no_openat2=no_openat2,
        own_ports=own_ports,
        datagrams=datagrams,
        held_modes=held_modes,
    )
    buffer = ctypes.create_string_buffer(pack_program(program))
    pointer = struct.pack("@HP", len(program), ctypes.addressof(buffer))
    seccomp = MACHINES[machine][1]["seccomp"]
    if sockets_fd is None:
        check(_libc.syscall(seccomp, SECCOMP_SET_MODE_FILTER, 0, pointer), "seccomp")
        return
    # A signal to a thread that waits for its socket would start the call anew: it waits on, where the kernel can.
    listener = _libc.syscall(seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_NEW_LISTENER | SECCOMP_KILLABLE_WAIT, pointer)
    if listener < 0:
        listener = _libc.syscall(seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_NEW_LISTENER, pointer)
    check(listener, "cannot enable seccomp notifications")
    with_it = [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, struct.pack("i", listener))]
    _socket.socket(fileno=sockets_fd).sendmsg([b"l"], with_it)
    os.close(listener)  # who has it could answer for the shim


def pack_program(steps: list[tuple[int, int, int, int]]) -> bytes:
    return b"".join(struct.pack("=HBBI", *step) for step in steps)


def filter_program(
    machine: str,
    *,
    no_unix: bool,
    brokered: bool,
    supervised: bool,
    no_sysv_shm: bool,
    no_openat2: bool = False,
    permitted: tuple[str, ...] = (),
    own_ports: bool = False,
    datagrams: bool = False,
    held_modes: tuple[tuple[int, int], ...] = (),
) -> list[tuple[int, int, int, int]]:
    """The BPF steps (code, jump if true, jump if false, operand). The `permitted` calls are not refused."""
    architecture, numbers = MACHINES[machine]
    load, equal, at_least, any_bit, give = 0x20, 0x15, 0x35, 0x45, 0x06
    allow, kill, tell = 0x7FFF0000, 0x80000000, 0x7FC00000
    deny, absent, unknown = 0x00050000 | EPERM, 0x00050000 | ENOSYS, 0x00050000 | EAFNOSUPPORT
    steps = [(load, 0, 0, 4), (equal, 1, 0, architecture), (give, 0, 0, kill), (load, 0, 0, 0)]
    if machine == "x86_64":
        steps += [(at_least, 0, 1, 0x40000000), (give, 0, 0, deny)]  # the x32 table has numbers of its own
    conditional = {"ioctl", "socket", "connect", "bind", "clone", "seccomp", "setsockopt", *FLAGS_AT}
    conditional.update(() if no_sysv_shm else SYSV_SHM, permitted)
    for name, number in {**numbers, **SAME_EVERYWHERE}.items():
        if name not in conditional:
            steps += [(equal, 0, 1, number), (give, 0, 0, absent if name == "clone3" else deny)]
    if no_openat2:
        steps += [(equal, 0, 1, OPENAT2), (give, 0, 0, absent)]
    # The low half of each argument is enough: the kernel itself takes these as 32-bit values.
    for request in (TIOCSTI, TIOCLINUX):
        steps += [(equal, 0, 4, numbers["ioctl"]), (load, 0, 0, 24), (equal, 0, 1, request), (give, 0, 0, deny)]
        steps += [(load, 0, 0, 0)]
    steps += [(equal, 0, 4, numbers["clone"]), (load, 0, 0, 16), (any_bit, 0, 1, CLONE_NEWUSER), (give, 0, 0, deny)]
    steps += [(load, 0, 0, 0)]
    for name, argument in FLAGS_AT.items() if supervised else ():
        steps += [(equal, 0, 4, numbers[name]), (load, 0, 0, 16 + 8 * argument)]
        steps += [(any_bit, 0, 1, MSG_FASTOPEN), (give, 0, 0, deny), (load, 0, 0, 0)]
    if brokered:
        count = len(FILTER_OPTIONS)
        steps += [(equal, 0, count + 5, numbers["setsockopt"]), (load, 0, 0, 24)]
        steps += [(equal, 0, count + 1, _socket.SOL_SOCKET), (load, 0, 0, 32)]
        steps += [(equal, count - place, 0, option) for place, option in enumerate(FILTER_OPTIONS)]
        steps += [(give, 0, 0, allow), (give, 0, 0, deny)]
    families = {AF_UNIX: deny if no_unix else allow}
    families |= dict.fromkeys((AF_INET, AF_INET6, AF_NETLINK), tell if brokered else allow)
    steps += [(equal, 0, 2 + 2 * len(families), numbers["socket"]), (load, 0, 0, 16)]
    for family, answer in families.items():
        steps += [(equal, 0, 1, family), (give, 0, 0, answer)]
    steps += [(give, 0, 0, unknown)]
    if brokered:
        steps += [(equal, 0, 1, numbers["connect"]), (give, 0, 0, tell)]
    if brokered and (supervised or own_ports):  # Landlock or the packet filter enforces the rules
        steps += [(equal, 0, 1, numbers["bind"]), (give, 0, 0, tell)]
    for number, argument in held_modes:
        steps += [(equal, 0, 4, number), (load, 0, 0, 16 + 8 * argument), (any_bit, 0, 1, 0o6000), (give, 0, 0, tell)]
        steps += [(give, 0, 0, allow)]
    if brokered and datagrams:  # `send` is the same call with an address of length 0
        steps += [(equal, 0, 3, numbers["sendto"]), (load, 0, 0, 56), (equal, 1, 0, 0), (give, 0, 0, tell)]
    return [*steps, (give, 0, 0, allow)]


def write_file(path: str, text: str) -> None:
    with open(path, "w") as file:  # noqa: PTH123 - as small as can be
        file.write(text)


def check(result: int, what: str) -> int:
    if result < 0:
        fail(f"{what}: {os.strerror(ctypes.get_errno())}")
    return result


def fail(why: str) -> NoReturn:
    """Say why on the app's stderr and end as a shell does when a command cannot be run."""
    os.write(2, f"freecloud: {why}\n".encode(errors="replace"))
    os._exit(126)


if __name__ == "__main__":
    main()
