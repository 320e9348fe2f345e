# ruff: noqa: PTH123
# `pathlib` would double what a shim weighs.
"""Makes an app's `connect()` calls in its shim (supervisor process), if the kernel forbids TCP socket filters.

Linux 6.18 requires network administration privileges for such a filter. Without them, the shim duplicates the app's
descriptor, copies the address, checks the copy and connects. The app's own system call never runs, so the app cannot
change the address after the check. An address counts as local if a socket can be bound to it.

`confine.py` blocks the other way to connect (`MSG_FASTOPEN`), and uses Landlock to block listening on ports other than
the app's own. UDP sockets always get the filter.

Unix sockets are connected only for an app with its own file system (bubblewrap). The path is resolved inside the app's
root, so it can name only a socket that the app can see. Abstract addresses are refused.

Source: pidfd_getfd(2), seccomp_unotify(2), openat2(2).
"""

from __future__ import annotations

import _socket
import ctypes
import fcntl
import os
import select

from mesh.loop.linux_calls import process_descriptor
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.shim_refusals import is_ours
from scheduler.runtimes.socket_rules import (
    AF_INET,
    AF_INET6,
    AF_UNIX,
    AF_UNSPEC,
    SOCK_DGRAM,
    SOCK_STREAM,
    is_near,
    loopback_address,
    port_of,
    service_number,
)

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from collections.abc import Callable

    from scheduler.runtimes.shim_ports import PortLists

OPENAT2, PIDFD_GETFD = 437, 438
RESOLVE_NO_MAGICLINKS, RESOLVE_IN_ROOT = 0x02, 0x10
IS_VALID = 0x40082102
ADDRESS_BYTES_MAX, UNIX_ADDRESS_BYTES_MAX = 28, 110
PENDING_MAX = 256

EAGAIN, EINVAL, EAFNOSUPPORT, ECONNREFUSED, EALREADY, EINPROGRESS = 11, 22, 97, 111, 114, 115

_libc = ctypes.CDLL(None, use_errno=True)


class ConnectBroker:
    """Checks the `connect()` calls that seccomp intercepts from an app, and performs the allowed ones.

    Args:
        port: The app's own port, to which it may connect on this machine.
        local_ports: Other local ports that the app may connect to, such as the SQL database's.
        answer: Returns a result to the kernel; takes the request id, and an errno or 0.
        watch, unwatch: Add a descriptor and its poll events to the event loop, and remove it.
        unix_sockets: Whether the app has its own root directory, and may connect to the unix sockets in it.
        lists: The open UDP ports, and the ports of other nodes.
    """

    def __init__(
        self,
        port: int,
        local_ports: tuple[int, ...],
        *,
        answer: Callable[[int, int], None],
        watch: Callable[[int, Callable[[], object], int], None],
        unwatch: Callable[[int], None],
        unix_sockets: bool = False,
        lists: PortLists,
    ) -> None:
        self._lists = lists
        self._unix_sockets = unix_sockets
        self._port = port
        self._local_ports = local_ports
        self._answer = answer
        self._watch = watch
        self._unwatch = unwatch
        self._pending: dict[int, tuple[int, _socket.socket]] = {}

    def connect(
        self,
        listener: int,
        request: int,
        thread: int,
        fd: int,
        place: int,
        length: int,
        instead: int = 0,
        key: bytes | None = None,
    ) -> None:
        """Do one request; it is answered now, or when the connection stands or has failed.

        Args:
            instead: A loopback port that replaces the app's address.
            key: The IPv4 option that this port requires.
        """
        made = copy_socket(listener, request, thread, fd)
        try:
            if instead:
                if key:
                    made.setsockopt(_socket.IPPROTO_IP, _socket.IP_OPTIONS, key)
                if made.family == AF_INET6 and made.getsockopt(_socket.IPPROTO_IPV6, _socket.IPV6_V6ONLY):
                    made.setsockopt(_socket.IPPROTO_IPV6, _socket.IPV6_V6ONLY, 0)
                error = connect_without_waiting(made, loopback_address(made.family, instead))
            elif made.family == AF_UNIX and self._unix_sockets:
                address = _read_memory(thread, place, min(length, UNIX_ADDRESS_BYTES_MAX))
                error = self._connect_unix(listener, request, thread, made, address)
            else:
                address = _read_memory(thread, place, min(length, ADDRESS_BYTES_MAX))
                error = self._refusal(made, address) or connect_without_waiting(made, address)
        except OSError as failure:
            error = failure.errno or EINVAL
        if error in (EINPROGRESS, EALREADY) and os.get_blocking(made.fileno()):
            if len(self._pending) < PENDING_MAX:
                number = made.fileno()
                self._pending[number] = (request, made)
                self._watch(number, lambda: self._finish(number), select.POLLOUT)
                return
            error = EAGAIN
        made.close()
        self._answer(request, error)

    def close(self) -> None:
        """Nobody waits any more."""
        for number in list(self._pending):
            self._unwatch(number)
            self._pending.pop(number)[1].close()

    def _connect_unix(self, listener: int, request: int, thread: int, made: _socket.socket, address: bytes) -> int:
        """Connect to a path inside the app's root, and return the errno."""
        path = address[2:].partition(b"\0")[0]
        if not path:
            return ECONNREFUSED
        if not path.startswith(b"/"):
            path = os.readlink(f"/proc/{thread}/cwd".encode()) + b"/" + path  # noqa: PTH115
        root = os.open(f"/proc/{thread}/root", os.O_PATH)
        try:
            fcntl.ioctl(listener, IS_VALID, request.to_bytes(8, "little"))  # the pid may have been reused
            how = (ctypes.c_uint64 * 3)(os.O_PATH | os.O_CLOEXEC, 0, RESOLVE_IN_ROOT | RESOLVE_NO_MAGICLINKS)
            target = _libc.syscall(OPENAT2, root, path, how, ctypes.c_size_t(ctypes.sizeof(how)))
        finally:
            os.close(root)
        if target < 0:
            return ctypes.get_errno()
        try:
            return connect_without_waiting(made, address[:2] + f"/proc/self/fd/{target}".encode())
        finally:
            os.close(target)

    def _refusal(self, made: _socket.socket, address: bytes) -> int:
        """Why not to this address; 0: go on."""
        if made.family not in (AF_INET, AF_INET6):
            return EAFNOSUPPORT
        if int.from_bytes(address[:2], "little") == AF_UNSPEC:
            return 0  # takes a connection apart
        kind = SOCK_DGRAM if made.type == SOCK_DGRAM else SOCK_STREAM
        if service_number(address) is not None or self._lists.is_other_node(kind, address):
            return ECONNREFUSED
        port, ours = port_of(address), is_ours(address)
        allowed = port in (self._port, 53) or (ours and port in self._local_ports)
        allowed = allowed or (ours and kind == SOCK_DGRAM and port in self._lists.open_udp())
        return 0 if allowed or not (ours or is_near(address)) else ECONNREFUSED

    def _finish(self, number: int) -> None:
        request, made = self._pending.pop(number)
        self._unwatch(number)
        error = made.getsockopt(_socket.SOL_SOCKET, _socket.SO_ERROR)
        made.close()
        try:
            self._answer(request, error)
        except OSError:
            return  # who asked is dead, or was interrupted


def copy_socket(listener: int, request: int, thread: int, fd: int) -> _socket.socket:
    """Return a second descriptor for a socket of the thread that waits for the answer to `request`."""
    words = read_file(f"/proc/{thread}/status").split()
    process = process_descriptor(int(words[words.index(b"Tgid:") + 1]))
    try:
        fcntl.ioctl(listener, IS_VALID, request.to_bytes(8, "little"))  # else the number may be a stranger's by now
        copied = _libc.syscall(PIDFD_GETFD, process, fd, 0)
    finally:
        os.close(process)
    if copied < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    try:
        return _socket.socket(fileno=copied)
    except OSError:
        os.close(copied)
        raise


def connect_without_waiting(made: _socket.socket, address: bytes) -> int:
    """Begin to connect, and return the errno. The app shares the blocking mode, so it is restored at once."""
    number = made.fileno()
    blocking = os.get_blocking(number)
    os.set_blocking(number, False)
    try:
        failed = _libc.connect(number, address, len(address)) < 0
        return ctypes.get_errno() if failed else 0
    finally:
        os.set_blocking(number, blocking)


def _read_memory(thread: int, place: int, length: int) -> bytes:
    with open(f"/proc/{thread}/mem", "rb", buffering=0) as memory:
        memory.seek(place)
        return memory.read(length)
