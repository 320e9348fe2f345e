# ruff: noqa: PTH123
# `pathlib` would double what a launcher weighs.
"""The system calls of the launcher, and its helpers for child processes.

Source: unshare(2), mount(2), pivot_root(2), openat2(2), seccomp(2), landlock(7), capabilities(7).
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import _socket
import ctypes
import os
import struct

from scheduler.containers.launcher_paths import MESSAGE_BYTES_MAX
from scheduler.runtimes.shim_wire import SOCKETS_FD

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from typing import Any, NoReturn

NEW_MOUNT, NEW_CGROUP, NEW_UTS, NEW_IPC = 0x20000, 0x2000000, 0x4000000, 0x8000000
NEW_USER, NEW_PID, NEW_NET = 0x10000000, 0x20000000, 0x40000000
MS_RDONLY, MS_NOSUID, MS_NODEV, MS_NOEXEC = 1, 2, 4, 8
MS_REMOUNT, MS_BIND, MS_REC, MS_PRIVATE = 0x20, 0x1000, 0x4000, 0x40000
MNT_DETACH = 2
PR_SET_PDEATHSIG, PR_CAPBSET_DROP, PR_SET_CHILD_SUBREAPER, PR_SET_NO_NEW_PRIVS = 1, 24, 36, 38
CLOSE_RANGE, OPENAT2, LANDLOCK_CREATE_RULESET, LANDLOCK_ADD_RULE, LANDLOCK_RESTRICT_SELF = 436, 437, 444, 445, 446
PIDFD_OPEN, PIDFD_GETFD = 434, 438
PIVOT_ROOT = {"x86_64": 155, "aarch64": 41}
RESOLVE_NO_MAGICLINKS, RESOLVE_IN_ROOT = 0x02, 0x10
SECCOMP_SET_MODE_FILTER, SECCOMP_NEW_LISTENER, SECCOMP_KILLABLE_WAIT = 1, 1 << 3, 1 << 5
DESCRIPTORS_MAX = 64

CANNOT_START = 126

_libc = ctypes.CDLL(None, use_errno=True)


class LaunchError(Exception):
    """A failure to start, with a message for the app's log."""


def check(result: int, what: str) -> int:
    if result < 0:
        raise LaunchError(f"{what}: {os.strerror(ctypes.get_errno())}")
    return result


def fail(error: object) -> NoReturn:
    """Write the error to stderr, and exit as a shell does when a command cannot be run."""
    try:
        os.write(2, f"freecloud: {error}\n".encode(errors="replace"))
    finally:
        os._exit(CANNOT_START)


def unshare(flags: int, what: str) -> None:
    check(_libc.unshare(flags), f"cannot create {what}")


def join(namespace: int) -> None:
    check(_libc.setns(namespace, 0), "cannot enter the container's namespaces")


def prctl(option: int, value: int) -> None:
    check(_libc.prctl(option, ctypes.c_ulong(value), 0, 0, 0), f"prctl {option}")


def mount(source: str, target: str, kind: str = "", flags: int = 0, options: str = "") -> None:
    result = _libc.mount(
        os.fsencode(source), os.fsencode(target), kind.encode(), ctypes.c_ulong(flags), options.encode()
    )
    check(result, f"cannot mount {kind or 'a folder'} at {target}")


def make_read_only(path: str) -> None:
    locked = os.statvfs(path).f_flag & (MS_NOSUID | MS_NODEV | MS_NOEXEC)  # a user namespace may not clear these
    mount("none", path, flags=MS_BIND | MS_REMOUNT | MS_RDONLY | locked)


def pivot_root(folder: str) -> None:
    """Make a mount the root, and drop all mounts outside it."""
    os.chdir(folder)
    check(_libc.syscall(PIVOT_ROOT[os.uname().machine], b".", b"."), "cannot change the root directory")
    check(_libc.umount2(b".", MNT_DETACH), "cannot drop the machine's mounts")
    os.chdir("/")


def open_in_root(root: int, path: str, flags: int) -> int:
    """Open a path as if `root` were the root directory, so that no link leads out of it."""
    how = struct.pack("QQQ", flags | os.O_CLOEXEC, 0, RESOLVE_IN_ROOT | RESOLVE_NO_MAGICLINKS)
    fd = int(_libc.syscall(OPENAT2, root, os.fsencode(path), how, ctypes.c_size_t(len(how))))
    if fd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), path)
    return fd


def write_file(path: str, content: str | bytes) -> None:
    with open(path, "wb", buffering=0) as file:
        file.write(os.fsencode(content))


def close_from(lowest: int) -> None:
    check(_libc.syscall(CLOSE_RANGE, lowest, 0xFFFFFFFF, 0), "cannot close descriptors")


def keep_capabilities(kept: Sequence[int]) -> None:
    """Limit the capabilities that root gets at the next `exec`."""
    for capability in range(64):
        if capability not in kept and _libc.prctl(PR_CAPBSET_DROP, capability, 0, 0, 0) < 0:
            if ctypes.get_errno() == 22:  # EINVAL: the kernel has no more
                return
            check(-1, "cannot drop capabilities")


def apply_guard(guard: dict[str, Any], word: bytes = b"l") -> None:
    """Install a seccomp filter that the daemon compiled, and give the shim's socket broker its listener with `word`."""
    prctl(PR_SET_NO_NEW_PRIVS, 1)
    if guard["landlock"]:
        _forbid_listening()
    steps = bytes.fromhex(guard["filter"])
    buffer = ctypes.create_string_buffer(steps)
    program = struct.pack("@HP", len(steps) // 8, ctypes.addressof(buffer))
    if not guard["brokered"]:
        check(_libc.syscall(guard["call"], SECCOMP_SET_MODE_FILTER, 0, program), "cannot enable seccomp")
        return
    listener = _libc.syscall(
        guard["call"], SECCOMP_SET_MODE_FILTER, SECCOMP_NEW_LISTENER | SECCOMP_KILLABLE_WAIT, program
    )
    if listener < 0:  # before Linux 5.19
        listener = _libc.syscall(guard["call"], SECCOMP_SET_MODE_FILTER, SECCOMP_NEW_LISTENER, program)
    channel = _socket.socket(fileno=SOCKETS_FD)
    send_descriptors(channel, word, [check(listener, "cannot enable seccomp notifications")])
    channel.close()
    os.close(listener)


def _forbid_listening() -> None:
    """Allow binding only TCP ports that the kernel chooses, as `confine.apply_landlock` does."""
    attributes, rule = struct.pack("QQ", 0, 1), struct.pack("QQ", 1, 0)
    ruleset = check(_libc.syscall(LANDLOCK_CREATE_RULESET, attributes, len(attributes), 0), "cannot use Landlock")
    check(_libc.syscall(LANDLOCK_ADD_RULE, ruleset, 2, rule, 0), "cannot add a Landlock port rule")
    check(_libc.syscall(LANDLOCK_RESTRICT_SELF, ruleset, 0), "cannot use Landlock")
    os.close(ruleset)


def send_descriptors(channel: _socket.socket, message: bytes, descriptors: Sequence[int]) -> None:
    rights = (_socket.SOL_SOCKET, _socket.SCM_RIGHTS, struct.pack(f"{len(descriptors)}i", *descriptors))
    channel.sendmsg([message], [rights] if descriptors else [])


def receive_descriptors(channel: _socket.socket) -> tuple[bytes, list[int]]:
    room = _socket.CMSG_LEN(4 * DESCRIPTORS_MAX)
    message, ancillary, _, _ = channel.recvmsg(MESSAGE_BYTES_MAX, room, _socket.MSG_CMSG_CLOEXEC)
    return message, [fd for _, _, content in ancillary for fd in memoryview(content).cast("i")]


def copy_descriptor(pid: int, fd: int) -> int:
    """Return a copy of another process's descriptor, or raise OSError."""
    process = _libc.syscall(PIDFD_OPEN, pid, 0)
    copy = process if process < 0 else _libc.syscall(PIDFD_GETFD, process, fd, 0)
    number = ctypes.get_errno()
    if process >= 0:
        os.close(process)
    if copy < 0:
        raise OSError(number, os.strerror(number))
    return int(copy)


def fork(child: Callable[[], object]) -> int:
    """Call a function in a child process, which exits when it returns. Return the child's pid."""
    if pid := os.fork():
        return pid
    try:
        child()
    except BaseException as error:
        fail(error if isinstance(error, (LaunchError, OSError)) else repr(error))
    os._exit(0)


def spawn(argv: Sequence[str]) -> int:
    """Start a program with an empty environment and the usual signals."""
    defaults = (_signal.SIGPIPE, _signal.SIGXFSZ)
    return os.posix_spawn(argv[0], list(argv), {"PATH": os.defpath}, setsigmask=[], setsigdef=defaults)


def execute(command: Sequence[str], environment: dict[str, str]) -> None:
    """Replace this process by a command, found on the PATH of its environment."""
    for number in (_signal.SIGPIPE, _signal.SIGXFSZ):
        _signal.signal(number, _signal.SIG_DFL)
    _signal.pthread_sigmask(_signal.SIG_SETMASK, [])
    folders = environment.get("PATH", os.defpath).split(":")
    for path in [command[0]] if "/" in command[0] else [f"{folder}/{command[0]}" for folder in folders]:
        try:
            os.execve(path, list(command), environment)
        except FileNotFoundError:
            continue
        except OSError as error:
            raise LaunchError(f"cannot start {command[0]}: {error.strerror}") from error
    raise LaunchError(f"cannot start {command[0]}: command not found")
