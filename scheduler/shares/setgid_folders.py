# ruff: noqa: PTH115, PTH123
# `pathlib` would double what a shim or a launcher weighs.
"""Performs the `chmod` calls with the setuid or setgid bit that `setuid_filter.py` holds, if they are for a folder.

Folders that several people use have the setgid bit, their subfolders inherit it, and `chmod`, `cp -a` and Syncthing
keep it in every change of mode. Seccomp cannot see that a path is a folder, so it passes the call to the shim of a
process app, or to the keeper of a container. That opens the path in the app's own view and with the app's rights, and
changes the folder that it has opened. The app's own call never runs, so swapping the path gains nothing.

Source: seccomp_unotify(2), capabilities(7), proc_pid_status(5).
"""

from __future__ import annotations

import _socket
import ctypes
import errno
import fcntl
import os
import select
import stat
import struct

from scheduler.containers import launcher_calls as calls
from scheduler.runtimes.procfs import read_file
from scheduler.shares.setuid_filter import mode_changes

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from collections.abc import Sequence

RECEIVE, SEND, IS_VALID = 0xC0502100, 0xC0182101, 0x40082102
NOTICE, ANSWER = struct.Struct("=QIIiIQ6Q"), struct.Struct("=QqiI")
AT_FDCWD, AT_SYMLINK_NOFOLLOW, AT_EMPTY_PATH = -100, 0x100, 0x1000
PR_SET_KEEPCAPS, CAPABILITY_VERSION_3 = 8, 0x20080522
PATH_BYTES_MAX, BACKLOG = 4096, 256

OWN_DESCRIPTOR = "/proc/self/fd/"
"""glibc changes a mode without following links through such a path."""

CALL_NAMES = {number: name for name, number, _ in mode_changes(os.uname().machine)}

_libc = ctypes.CDLL(None, use_errno=True)


class HeldCalls:
    """Serves a container. runc sends a seccomp listener for its first process, and one for each further command."""

    def __init__(self) -> None:
        self._epoll = select.epoll()
        self._server = _socket.socket(_socket.AF_UNIX, _socket.SOCK_STREAM)
        self._channels: dict[int, _socket.socket] = {}

    def listen(self, path: str) -> None:
        self._server.bind(path)
        self._server.listen(BACKLOG)
        self._epoll.register(self._server.fileno(), select.EPOLLIN)

    def fileno(self) -> int:
        return self._epoll.fileno()

    def serve(self) -> None:
        """Handle one event."""
        for fd, events in self._epoll.poll(0, 1):
            if fd == self._server.fileno():
                channel = _socket.socket(fileno=self._server._accept()[0])  # type: ignore[attr-defined]
                self._channels[channel.fileno()] = channel
                self._epoll.register(channel.fileno(), select.EPOLLIN)
            elif fd in self._channels:
                self._take_listener(fd)
            elif events & select.EPOLLIN:
                self._take_call(fd)
            elif events & select.EPOLLHUP:  # its processes have ended
                self._epoll.unregister(fd)
                os.close(fd)

    def _take_listener(self, fd: int) -> None:
        """Read to the end, because runc fails if it cannot write its description of the container."""
        text, listeners = calls.receive_descriptors(self._channels[fd])
        for listener in listeners:
            self._epoll.register(listener, select.EPOLLIN)
        if not text:
            self._epoll.unregister(fd)
            self._channels.pop(fd).close()

    def _take_call(self, listener: int) -> None:
        notice = bytearray(NOTICE.size)
        try:
            fcntl.ioctl(listener, RECEIVE, notice)
        except OSError:
            return  # the caller was interrupted
        answer(listener, notice, has_capabilities=True)


def answer(listener: int, notice: bytearray, *, has_capabilities: bool, private: Sequence[str] = ()) -> None:
    """Perform one call in a child process, and return its result to the caller.

    Args:
        has_capabilities: Whether those of the caller count, because it is in this process's user namespace.
        private: The folders in which files may get the bits too.
    """
    request, pid, _, number, _, _, *words = NOTICE.unpack(notice)
    try:
        call = _arguments(pid, CALL_NAMES[number], words)  # Yama lets only an ancestor read the caller's memory
        if not (child := os.fork()):
            code = errno.EPERM
            try:
                _change_mode(listener, request, pid, call, has_capabilities, private)
                code = 0
            except OSError as error:
                code = error.errno or code
            finally:
                os._exit(code)
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    except OSError as error:
        code = error.errno or errno.EPERM
    except OverflowError:
        code = errno.EFAULT
    try:
        fcntl.ioctl(listener, SEND, ANSWER.pack(request, 0, -code if code >= 0 else -errno.EIO, 0))
    except OSError:
        return  # the caller has died, or was interrupted


def _arguments(pid: int, name: str, words: list[int]) -> tuple[int, str, int, int]:
    """Return those of the `fchmodat2` that does the same."""
    if name == "fchmod":
        fd, path, mode, flags = words[0], "", words[1], AT_EMPTY_PATH
    elif name == "chmod":
        fd, path, mode, flags = AT_FDCWD, _read_path(pid, words[0]), words[1], 0
    else:
        fd, path, mode, flags = words[0], _read_path(pid, words[1]), words[2], words[3] * (name == "fchmodat2")
    if not path and not flags & AT_EMPTY_PATH:
        raise OSError(errno.ENOENT, "the path is empty")
    if path.startswith(OWN_DESCRIPTOR) and (rest := path.removeprefix(OWN_DESCRIPTOR)).isdecimal():
        fd, path = int(rest), ""
    return ctypes.c_int(fd).value, path, mode & 0o7777, flags


def _change_mode(
    listener: int, request: int, pid: int, call: tuple[int, str, int, int], has_caps: bool, private: Sequence[str]
) -> None:
    fd, path, mode, flags = call
    start = "root" if path.startswith("/") else "cwd" if fd == AT_FDCWD else f"fd/{fd}"
    root, target = (os.open(f"/proc/{pid}/{each}", os.O_PATH) for each in ("root", start))
    above, status = os.readlink(f"/proc/{pid}/{start}"), read_file(f"/proc/{pid}/status")
    descriptors = os.open("/proc/self/fd", os.O_PATH)
    fcntl.ioctl(listener, IS_VALID, struct.pack("Q", request))  # the pid may have been reused
    _take_rights(status, has_caps)
    if path and start != "root":
        if not os.path.samestat(os.fstat(calls.open_in_root(root, above, os.O_PATH)), os.fstat(target)):
            raise OSError(errno.EPERM, "the path starts outside the caller's root directory")
        path = f"{above}/{path}"
    if path:
        target = calls.open_in_root(root, path, os.O_PATH | (os.O_NOFOLLOW if flags & AT_SYMLINK_NOFOLLOW else 0))
    is_private = os.readlink(str(target), dir_fd=descriptors).startswith(tuple(f"{each}/" for each in private))
    if not (is_private or stat.S_ISDIR(os.fstat(target).st_mode)):
        raise OSError(errno.EPERM, "it is not a folder")
    os.chmod(str(target), mode, dir_fd=descriptors)


def _read_path(pid: int, place: int) -> str:
    with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
        path, end, _ = os.pread(memory.fileno(), PATH_BYTES_MAX, place).partition(b"\0")
    if not end:
        raise OSError(errno.ENAMETOOLONG, "the path has no end")
    return os.fsdecode(path)


def _take_rights(status: bytes, has_capabilities: bool) -> None:
    """Give this process the ids with which the caller uses files, and at most its capabilities."""
    fields = {key: value.split() for key, _, value in (line.partition(b":") for line in status.split(b"\n"))}
    uid, gid, groups = int(fields[b"Uid"][3]), int(fields[b"Gid"][3]), [int(each) for each in fields[b"Groups"]]
    calls.prctl(PR_SET_KEEPCAPS, 1)
    if {*groups} != {*os.getgroups()}:
        os.setgroups(groups)
    os.setresgid(gid, gid, gid)
    os.setresuid(uid, uid, uid)
    kept = int(fields[b"CapEff"][0], 16) & 0xFFFFFFFF if has_capabilities else 0  # those for files are the low ones
    calls.check(_libc.capset(struct.pack("=Ii", CAPABILITY_VERSION_3, 0), struct.pack("6I", kept, kept, *[0] * 4)), "")
