# ruff: noqa: PTH123
# `pathlib` would double what a shim weighs.
"""Creates an app's internet sockets in its shim (supervisor process), with the packet filter of `socket_rules.py`.

Seccomp user notification (Linux 5.9) passes the app's `socket()` calls to the shim. The shim creates the socket, locks
the filter on it and installs it in the app's descriptor table. Traffic does not pass through the shim. This works for
any user, in any container and at every sandbox level. The app cannot race the check, because the arguments of
`socket()` are integers in registers.

`connect()` is intercepted too, and fails immediately for a blocked local or metadata address. Otherwise the app would
wait minutes for a reply that the filter drops. Security does not depend on this check, because the app could change the
address in its memory. `bind()` is intercepted for an app with ports of its own (`shim_binds.py`), and to log a wrong
port where Landlock limits the app's ports. A `connect()` to a service or a node goes to `shim_services.py`.

The app's ports accept only connections with their key, so the shim performs the app's own connections to them, and adds
it. Without a filter there is no key, and the shim can only keep the app's port on the loopback device.

A process app's `sendto()` with an address is checked in the same way, and a datagram to a closed port is dropped.
`sendmsg()` is not, because seccomp cannot tell it from the calls with which some servers send all their TCP traffic.
`shim_tap.py` filters the datagrams of containers.

An internal container's sockets are made for its slirp4netns, which gets no UDP or ICMP ones, and no other `connect()`.

Imported by the shim: small C modules only.

Source: seccomp_unotify(2); the kernel's `samples/seccomp/user-trap.c`.
"""

from __future__ import annotations

import _socket
import fcntl
import os
import select

from mesh.loop.linux_calls import filter_argument
from scheduler.runtimes.shim_log import LogRateLimiter
from scheduler.runtimes.shim_ports import PortLists
from scheduler.runtimes.shim_refusals import CLOSED, INTERNAL, NOT_FOR_APPS, Refusals, is_ours
from scheduler.runtimes.socket_rules import (
    AF_INET,
    AF_INET6,
    AF_NETLINK,
    PING,
    RESOLVER,
    SO_ATTACH_FILTER,
    SOCK_CLOEXEC,
    SOCK_DGRAM,
    SOCK_KIND,
    SOCK_NONBLOCK,
    SOCK_STREAM,
    WRONG_PORT,
    datagram_filter,
    host_of,
    is_loopback,
    is_near,
    may_exist,
    node_filter,
    packet_filter,
    ping_filter,
    port_of,
    service_number,
)

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from typing import Any

    from scheduler.runtimes.shim_binds import OwnPorts
    from scheduler.runtimes.shim_connects import ConnectBroker
    from scheduler.runtimes.shim_networks import Networks
    from scheduler.runtimes.shim_services import ServiceDialer
    from scheduler.runtimes.shim_tap import TapGuard
    from scheduler.runtimes.socket_rules import PortsByHost

RECEIVE, SEND, ADD_FD = 0xC0502100, 0xC0182101, 0x40182103
GO_ON, AND_ANSWER = 1, 2
NOTICE_BYTES, ADDRESS_BYTES_MAX = 80, 28
SO_LOCK_FILTER, DEVICE_NAME_BYTES = 44, 16

EINVAL, EPROTONOSUPPORT, ENETUNREACH, ECONNREFUSED = 22, 93, 101, 111
NAME_DESCRIPTORS = 3

BIND_NUMBERS = {"x86_64": 49, "aarch64": 200}
SENDTO_NUMBERS = {"x86_64": 44, "aarch64": 206}
WRONG_PORTS_NOTED_MAX = 4

REQUESTS_PER_S, REQUESTS_BURST = 2000, 2000
"""Beyond, the app waits: a loop over `socket()` would have the shim, which is in none of the app's control groups, use
a processor on its behalf."""

DATAGRAM_COST = 0.2
"""The part of a request that one `sendto()` counts as."""


class SocketBroker:
    """Handles the socket system calls that seccomp intercepts from one app.

    Args:
        channel: The unix socket over which `confine.py` sends the seccomp listener descriptor.
        owner: The app's uid, if it differs from the shim's.
        port: The app's own port.
        database: The port of the node's SQL database, which the app may reach; 0 for none.
        supervised: Whether the shim also performs `connect` calls, because it cannot filter TCP sockets.
        connect_number: The number of the `connect` system call on this machine.
        watch, unwatch: Add a descriptor to the event loop, and remove it.
        local_ports: Further TCP ports of this machine that the app may connect to.
        note: Writes a line to the app's log.
        unix_sockets: Whether a supervised app may connect to the unix sockets under its own root directory.
        uses: The host names of the services that the app may connect to, each with its app.
        services_socket: The path at which the daemon answers for those, and for the node's ports.
        app: The app's name; "" for a build or a tool, whose refused connections are not logged.
        networks: The settings for `shim_networks.py`, if the app is a container with `networks` or `internal`.
        own_ports: Replaces the fixed ports that the app binds, if it may have any.
        on_bind: Called after each such replacement.
        held_modes, private_folders: The numbers of the calls for `setgid_folders.py`, and its `private` folders.
        port_keys: The IPv4 option that the app's own port requires, and those of `local_ports`, where they have one.
    """

    def __init__(
        self,
        channel: _socket.socket,
        *,
        owner: int | None,
        port: int,
        database: int,
        supervised: bool,
        connect_number: int,
        watch: Callable[..., None],
        unwatch: Callable[[int], None],
        local_ports: Iterable[int] = (),
        note: Callable[[str], None] | None = None,
        unix_sockets: bool = False,
        uses: Sequence[Sequence[str]] = (),
        services_socket: str = "",
        app: str = "",
        networks: dict[str, Any] | None = None,
        own_ports: OwnPorts | None = None,
        on_bind: Callable[[], None] = lambda: None,
        held_modes: Sequence[int] = (),
        private_folders: Sequence[str] = (),
        port_keys: dict[int, bytes] | None = None,
    ) -> None:
        self._held_modes, self._private_folders = held_modes, private_folders
        self._channel = channel
        self._owner = owner
        self._port = port
        self._own_ports, self._on_bind = own_ports, on_bind
        reserved = own_ports.reserved if own_ports else ()
        self._local_ports = tuple({database, *local_ports, *reserved} - {0})
        self._keys = dict(port_keys or {})
        self.key = self._keys.get(port, b"")
        self.keyed_ports = (port, *reserved) if self.key else ()
        self._keys |= dict.fromkeys(self.keyed_ports, self.key)
        self._note = note
        self._bind_number = BIND_NUMBERS[os.uname().machine]
        self._sendto_number = SENDTO_NUMBERS[os.uname().machine]
        self._lists = PortLists(services_socket.rpartition("/")[0], has_local_udp=bool(app))
        self._node_steps: dict[int, tuple[PortsByHost, bytes]] = {}  # the latest, by socket type
        self._tap: TapGuard | None = None
        self._wrong_ports: set[int] = set()
        self._connect_number = connect_number
        self._watch = watch
        self._unwatch = unwatch
        self._listener = -1
        self._paused = False
        self._flow = LogRateLimiter(REQUESTS_PER_S, REQUESTS_BURST, refill_bytes=REQUESTS_PER_S // 20)
        self._answers_at_once = True  # whether ADD_FD can answer in the same step: Linux 5.14
        self._stream_filter = packet_filter(SOCK_STREAM, port, 0, self._local_ports, reserved, self.key)
        self._connects = self._make_connector(unix_sockets) if supervised else None
        self._redirects: ConnectBroker | None = None  # for connections to the app's own ports
        self._uses, self._services_socket, self._app = uses, services_socket, app
        self._services: ServiceDialer | None = None
        self._refusals = Refusals(note if note and (app or uses) else lambda text: None)
        self._network_settings, self._is_internal = networks, bool(networks and networks["is_internal"])
        self._networks: Networks | None = None
        watch(channel.fileno(), self._take_listener)

    def _make_connector(self, unix_sockets: bool) -> ConnectBroker:
        from scheduler.runtimes.shim_connects import ConnectBroker  # `ctypes` weighs a megabyte

        return ConnectBroker(
            self._port,
            self._local_ports,
            answer=self._answer_connect,
            watch=self._watch,
            unwatch=self._unwatch,
            unix_sockets=unix_sockets,
            lists=self._lists,
        )

    def _dial(
        self, request: int, pid: int, fd: int, name: str, app: str, port: int, node_address: bytes = b"", host: str = ""
    ) -> None:
        from scheduler.runtimes.shim_services import Goal, ServiceDialer  # it needs `ctypes`, too

        self._services = self._services or ServiceDialer(
            self._services_socket,
            answer=self._answer_connect,
            admit=self._admit,
            watch=self._watch,
            unwatch=self._unwatch,
            explain=self._refusals.explain,
        )
        self._services.connect(self._listener, request, pid, fd, Goal(name, app, port, node_address, host))

    def wait_s(self) -> float | None:
        """Return the seconds until `check_time` has work, or None."""
        parts = (self._services, self._networks, self._tap, self._paused and self._flow)
        waits = [part.wait_s() for part in parts if part]
        return min((wait_s for wait_s in waits if wait_s is not None), default=None)

    def check_time(self) -> None:
        """End a pause that is over, and the connections to services that take too long."""
        for part in (self._services, self._networks, self._tap):
            if part:
                part.check_time()
        if self._paused and not self._flow.wait_s():
            self._paused = False
            self._watch(self._listener, self._serve)

    def close(self) -> None:
        """No more sockets."""
        self._close_channel()
        for part in (self._connects, self._redirects, self._services, self._networks, self._tap):
            if part:
                part.close()
        self._networks = self._tap = None
        if self._listener >= 0:
            if not self._paused:
                self._unwatch(self._listener)
            os.close(self._listener)
            self._listener = -1

    def _take_listener(self) -> None:
        """Take the seccomp listener. The descriptors for `Networks` come before it.

        An app could write to the channel later, so only a launcher's announced TAP device is read after it.
        """
        descriptors: list[int] = []
        wants_names = self._network_settings is not None and self._networks is None
        try:
            room = _socket.CMSG_LEN(4 * NAME_DESCRIPTORS)
            word, ancillary, _, _ = self._channel.recvmsg(1, room, _socket.MSG_CMSG_CLOEXEC)
        except OSError:
            word, ancillary = b"", []
        for level, kind, content in ancillary:
            if level == _socket.SOL_SOCKET and kind == _socket.SCM_RIGHTS:
                descriptors += memoryview(content).cast("i")
        if descriptors and wants_names and (settings := self._network_settings):
            from scheduler.runtimes.shim_networks import Networks

            self._networks = Networks(settings, descriptors, self._refusals, watch=self._watch, unwatch=self._unwatch)
            return
        awaits_tap = word == b"s" and self._listener < 0
        if descriptors and self._listener < 0:
            self._listener = descriptors[0]
            self._watch(self._listener, self._serve)
        elif descriptors:
            from scheduler.runtimes.shim_tap import TapGuard

            note = (lambda text: None) if self._is_internal else self._refusals.note
            self._tap = TapGuard(descriptors, self._lists, note, watch=self._watch, unwatch=self._unwatch)
        if not awaits_tap:
            self._close_channel()  # the launcher waits for this

    def _close_channel(self) -> None:
        fd = self._channel.fileno()
        if fd >= 0:
            self._unwatch(fd)
            self._channel.close()

    def _serve(self) -> None:
        """One request."""
        self._close_if_nobody_is_left()  # on older kernels, such as 6.1, RECEIVE would then block for ever
        if self._listener < 0:
            return
        notice = bytearray(NOTICE_BYTES)
        try:
            fcntl.ioctl(self._listener, RECEIVE, notice)
        except OSError:
            self._close_if_nobody_is_left()  # whoever asked is dead meanwhile
            return
        words = memoryview(notice).cast("Q")
        request, pid = words[0], words[1] & 0xFFFFFFFF
        number = words[2] & 0xFFFFFFFF
        arguments = (words[4], words[5], words[6])
        try:
            if number == self._connect_number:
                self._connect(request, pid, arguments[0] & 0xFFFFFFFF, arguments[1], arguments[2] & 0xFFFFFFFF)
            elif number == self._bind_number:
                self._bind(request, pid, arguments[0] & 0xFFFFFFFF, _internet_address(pid, *arguments[1:]))
            elif number == self._sendto_number:
                self._send(request, pid, arguments[0] & 0xFFFFFFFF, arguments[2], _internet_address(pid, *words[8:10]))
            elif number in self._held_modes:
                from scheduler.shares.setgid_folders import answer

                answer(self._listener, notice, has_capabilities=False, private=self._private_folders)
            else:
                self._make(request, *(argument & 0xFFFFFFFF for argument in arguments))
        except ImportError as error:  # an upgrade has replaced the package under this process
            self._refusals.note(f"cannot serve the app's socket: {error}; restart the app")
            self._answer_connect(request, ECONNREFUSED)
        except OSError, ValueError:
            self._answer_connect(request, EINVAL)
            self._close_if_nobody_is_left()
        self._flow.take(DATAGRAM_COST if number == self._sendto_number else 1)
        if self._flow.wait_s() and self._listener >= 0:
            self._paused = True
            self._unwatch(self._listener)

    def _connect(self, request: int, pid: int, fd: int, place: int, length: int) -> None:
        address = _internet_address(pid, place, length)
        instead = self._own_destination(address)
        if instead and _is_tcp(pid, fd):
            self._redirects = self._redirects or self._make_connector(False)
            self._redirects.connect(self._listener, request, pid, fd, place, length, instead, self._keys.get(instead))
        elif address and (self._to_service(request, pid, fd, address) or self._to_closed(request, pid, fd, address)):
            return
        elif self._connects:
            self._connects.connect(self._listener, request, pid, fd, place, length)
        else:
            is_closed = is_near(address) and port_of(address) not in (self._port, *self._local_ports)
            if address and _protocol(pid, fd).startswith(b"UDP"):  # no note: getaddrinfo() does this to sort addresses
                is_closed = bool(self._lists.datagram_refusal(address))
            self._answer(request, error=ECONNREFUSED if is_closed else 0)

    def _own_destination(self, address: bytes) -> int:
        """Return the port of 127.0.0.1 to which the shim must connect the app in place of this sockaddr, or 0."""
        port = port_of(address)
        if port in self._keys and (is_loopback(address) or is_ours(address)):
            return port
        if self._connects and port and port == self._port and not is_loopback(address) and is_ours(address):
            return port  # `_bind` has limited it to the loopback device
        return self._own_ports.destination(address) if self._own_ports and port not in self._local_ports else 0

    def _send(self, request: int, pid: int, fd: int, size: int, address: bytes) -> None:
        """Drop a datagram to a closed port. The call succeeds, as it does if nothing listens there."""
        if address and (text := self._lists.datagram_refusal(address)) and _protocol(pid, fd).startswith(b"UDP"):
            self._refusals.note(text)
            self._answer(request, value=size)
        else:
            self._answer(request)

    def _to_service(self, request: int, pid: int, fd: int, address: bytes) -> bool:
        """Take a call for a name in `uses` or a member of the app's networks. Return False for any other."""
        port, number = port_of(address), service_number(address)
        if number is not None and 1 <= number <= len(self._uses):
            host, app = self._uses[number - 1]
            self._dial(request, pid, fd, f"{host}:{port}", app, port)
        elif number is not None:
            self._refuse(request, host_of(address), "this address belongs to no name in `uses`")
        elif self._networks is None or not (app := self._networks.neighbours.app_at(address)):
            return False
        elif self._networks.neighbours.is_member(app):
            self._dial(request, pid, fd, f"{app}:{port}", app, port)
        else:
            self._refuse(request, f"{app}:{port}", "it is no longer on a network of this app")
        return True

    def _to_closed(self, request: int, pid: int, fd: int, address: bytes) -> bool:
        """Take a TCP call that the sandbox blocks, unless the daemon allows it. Return False for any other."""
        port, host = port_of(address), host_of(address)
        name = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        if self._is_internal and not (is_loopback(address) and port in self._local_ports):
            self._refuse(request, name, INTERNAL)
        elif self._lists.is_other_node(SOCK_STREAM, address) and _is_tcp(pid, fd):
            self._dial(request, pid, fd, name, self._app or "build", port, address, host)
        elif port in (self._port, RESOLVER) or not _is_tcp(pid, fd):
            return False
        elif not (is_loopback(address) or is_ours(address)):
            if not is_near(address):
                return False
            self._refuse(request, name, NOT_FOR_APPS)
        elif port in self._local_ports:
            return False
        elif self._app and self._services_socket:
            self._dial(request, pid, fd, f"port {port} of the node", self._app, port, address)
        else:
            self._refuse(request, f"port {port} of the node", CLOSED)
        return True

    def _refuse(self, request: int, name: str, why: str) -> None:
        self._refusals.explain(name, why)
        self._answer(request, error=ECONNREFUSED)

    def _bind(self, request: int, pid: int, fd: int, address: bytes) -> None:
        own_ports = self._own_ports if self._own_ports and self._own_ports.takes(address) else None
        is_unfiltered = self._connects is not None and self._port != 0 and port_of(address) == self._port
        if not ((own_ports or is_unfiltered) and _is_tcp(pid, fd)):
            if self._connects:
                self._note_wrong_port(pid, fd, port_of(address))
            self._answer(request)
            return
        from scheduler.runtimes.shim_connects import copy_socket

        try:
            sock = copy_socket(self._listener, request, pid, fd)
            try:
                if own_ports:
                    own_ports.bind(sock, address)
                elif not sock.getsockopt(_socket.SOL_SOCKET, _socket.SO_BINDTODEVICE, DEVICE_NAME_BYTES):
                    sock.setsockopt(_socket.SOL_SOCKET, _socket.SO_BINDTODEVICE, b"lo")
            finally:
                sock.close()
        except OSError as error:
            self._answer_connect(request, error.errno or EINVAL)
            return
        if own_ports:
            self._answer_connect(request, 0)
            self._on_bind()
        else:
            self._answer(request)

    def _close_if_nobody_is_left(self) -> None:
        poll = select.poll()
        poll.register(self._listener, 0)
        if poll.poll(0):
            self.close()

    def _make(self, request: int, family: int, kind: int, protocol: int) -> None:
        if not may_exist(family, kind, protocol):
            self._answer(request, error=EPROTONOSUPPORT)
            return
        if self._is_internal and kind & SOCK_KIND != SOCK_STREAM:
            self._refusals.note(f"cannot send UDP or ICMP packets: {INTERNAL}")
            self._answer(request, error=ENETUNREACH)
            return
        try:
            made = self._new_socket(family, kind & SOCK_KIND | SOCK_CLOEXEC | kind & SOCK_NONBLOCK, protocol)
        except OSError as error:
            self._answer(request, error=error.errno or EINVAL)
            return
        try:
            if self._port and kind & SOCK_KIND == SOCK_STREAM:  # the previous run's connections would block $PORT
                made.setsockopt(_socket.SOL_SOCKET, _socket.SO_REUSEADDR, 1)
            if family != AF_NETLINK and not (self._connects and kind & SOCK_KIND == SOCK_STREAM):
                self._lock(made, kind & SOCK_KIND, is_ping=(family, protocol) in PING)
            if self._owner is not None:
                os.fchown(made.fileno(), self._owner, self._owner)  # as whose socket the kernel counts it
            self._hand_over(request, made.fileno(), os.O_CLOEXEC if kind & SOCK_CLOEXEC else 0)
        except OSError as error:  # the app has no room for it, or is dead: then this answer finds nobody, either
            self._answer(request, error=error.errno or EINVAL)
        finally:
            made.close()

    def _new_socket(self, family: int, kind: int, protocol: int) -> _socket.socket:
        if (family, protocol) not in PING:
            return _socket.socket(family, kind, protocol)
        from scheduler.runtimes.shim_ping import CURE, ping_socket

        try:
            return ping_socket(family, kind, protocol, self._owner)
        except OSError as error:
            self._refusals.note(f"cannot ping other hosts: {error.strerror}; {CURE}")
            raise

    def _lock(self, made: _socket.socket, kind: int, *, is_ping: bool) -> None:
        _attach(made, ping_filter() if is_ping else self._usual_filter(kind))
        if self._tap and kind == SOCK_DGRAM:  # every local socket would get a datagram to 224.0.0.1
            made.setsockopt(_socket.IPPROTO_IP, _socket.IP_MULTICAST_LOOP, 0)
        if not (self._services_socket and kind == SOCK_STREAM):  # `_admit` changes these; seccomp keeps the app from it
            made.setsockopt(_socket.SOL_SOCKET, SO_LOCK_FILTER, 1)

    def _usual_filter(self, kind: int) -> bytes:
        nodes = self._lists.of_other_nodes(kind)
        if kind not in self._node_steps or self._node_steps[kind][0] is not nodes:
            self._node_steps[kind] = nodes, node_filter(kind, nodes)
        rest = self._stream_filter if kind == SOCK_STREAM else datagram_filter(self._lists.open_udp())
        return self._node_steps[kind][1] + rest

    def _admit(self, sock: _socket.socket, steps: bytes) -> None:
        """Give a TCP socket this filter, or without one its usual filter again."""
        if not self._connects:
            _attach(sock, steps or self._usual_filter(SOCK_STREAM))

    def _hand_over(self, request: int, fd: int, flags: int) -> None:
        if self._answers_at_once:
            try:
                self._add(request, AND_ANSWER, fd, flags)
            except OSError as error:
                if error.errno != EINVAL:
                    raise
                self._answers_at_once = False
            else:
                return
        self._answer(request, value=self._add(request, 0, fd, flags))

    def _add(self, request: int, how: int, fd: int, flags: int) -> int:
        """The number of the descriptor in the app."""
        return int(fcntl.ioctl(self._listener, ADD_FD, bytearray(_words64(request) + _words32(how, fd, 0, flags))))

    def _answer(self, request: int, *, value: int | None = None, error: int = 0) -> None:
        """An error, a value, or else: go on as if nobody had asked."""
        go_on = GO_ON if value is None and not error else 0
        answer = _words64(request, value or 0) + (-error & 0xFFFFFFFF).to_bytes(4, "little") + _words32(go_on)
        fcntl.ioctl(self._listener, SEND, answer)

    def _answer_connect(self, request: int, error: int) -> None:
        try:
            self._answer(request, value=0, error=error)
        except OSError:
            return  # who asked is dead, or was interrupted

    def _note_wrong_port(self, pid: int, fd: int, port: int) -> None:
        """Explain in the log why a `bind` is about to fail with EACCES."""
        if port in (0, self._port, *self._wrong_ports) or len(self._wrong_ports) >= WRONG_PORTS_NOTED_MAX:
            return
        if self._note and self._port and _is_tcp(pid, fd):
            self._wrong_ports.add(port)
            self._note(f"{WRONG_PORT}{port}, but must listen on $PORT")


def _attach(sock: _socket.socket, steps: bytes) -> None:
    kept = bytearray(steps)
    sock.setsockopt(_socket.SOL_SOCKET, SO_ATTACH_FILTER, filter_argument(kept))


def _internet_address(pid: int, place: int, length: int) -> bytes:
    """Read a sockaddr from the app's memory. Return b"" if it is unreadable or of another family."""
    try:
        with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
            memory.seek(place)
            address = memory.read(min(length & 0xFFFFFFFF, ADDRESS_BYTES_MAX))
    except OSError, ValueError, OverflowError:
        return b""
    return address if int.from_bytes(address[:2], "little") in (AF_INET, AF_INET6) else b""


def _is_tcp(pid: int, fd: int) -> bool:
    return _protocol(pid, fd).startswith(b"TCP")


def _protocol(pid: int, fd: int) -> bytes:
    try:
        return os.getxattr(f"/proc/{pid}/fd/{fd}", "system.sockprotoname")
    except OSError:
        return b""


def _words64(*words: int) -> bytes:
    return b"".join(word.to_bytes(8, "little") for word in words)


def _words32(*words: int) -> bytes:
    return b"".join(word.to_bytes(4, "little") for word in words)
