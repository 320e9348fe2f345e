"""Connects an app's sockets to services and to ports of its node, from its shim (supervisor process).

The app calls `connect()` with the address of a service or of the node. The shim holds that call, copies the socket, and
asks the daemon over a unix socket, which no app can reach. Each request has a connection of its own:

    1 find APP PORT keys   the answer is `direct PORT`, `direct PORT KEY`, `relay`, or `refused TEXT`
    1 carry APP PORT       comes with a TCP socket, which the daemon joins to a replica; there is no answer
    1 knock APP PORT       APP is the caller, and PORT the node's; the answer is `open`, `relay`, or `refused TEXT`
    1 visit APP PORT       like `carry`, for such a port

KEY is the IPv4 option that the port requires, in hex. A shim that omits `keys` cannot send it, and gets `relay`.
For a port of another node, `knock` and `visit` end with the host that the app asked for, and `open` is no answer.

For `direct`, the app's socket is connected to that loopback port, and for `open` to the address that it asked for. No
other process handles its traffic then. For `relay`, it is connected to a listener of the shim, and the accepted end
goes to the daemon. The socket itself is never replaced, so its options and epoll registrations stay.
docs/design/services.md has the reasons.

Imported by the shim: small C modules only.
"""

from __future__ import annotations

import _socket
import os
import select
import sys
import time

from scheduler.runtimes.shim_connects import connect_without_waiting, copy_socket
from scheduler.runtimes.socket_rules import AF_INET, AF_INET6, SOCK_STREAM, handshake_filter, loopback_address, port_of

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from collections.abc import Callable

FIND_S = 1.0
"""The wait for the daemon's answer, during which the app's thread is blocked. After it, the connection is relayed."""

KNOCK_S = 5.0
"""The same wait for a port of the node. The call then fails, because a closed port must never seem to accept."""

HANDSHAKE_S = 3.5
"""The wait for a listener whose queue is full. TCP tries again after 1 s and 3 s."""

DIALS_MAX = 128
ANSWER_BYTES_MAX = 1024

EAGAIN, EINVAL, EAFNOSUPPORT, ETIMEDOUT, ECONNREFUSED, EINPROGRESS = 11, 22, 97, 110, 111, 115


class Goal:
    """The destination of a `connect()` call.

    Args:
        name: For the log.
        app: The service; or for a port of the node, the calling app.
        node_address: The sockaddr that the app asked for, if that is one of a node's.
        host: Its host, if that is another node's.
    """

    def __init__(self, name: str, app: str, port: int, node_address: bytes = b"", host: str = "") -> None:
        self.name, self.wanted, self.node_address = name, f"{app} {port} {host}".rstrip(), node_address


class _Dial:
    """One `connect()` call that waits for its answer."""

    def __init__(self, request: int, sock: _socket.socket, goal: Goal) -> None:
        self.request = request
        self.sock = sock
        self.inode = os.fstat(sock.fileno()).st_ino
        self.goal = goal
        self.channel: _socket.socket | None = None  # while the daemon is being asked
        self.source: tuple[str, int] | None = None  # while the shim's listener expects it
        self.is_admitted = False  # it has the handshake's filter
        self.deadline = time.monotonic() + (KNOCK_S if goal.node_address else FIND_S)


class ServiceDialer:
    """Performs the `connect()` calls of one app that the daemon decides.

    Args:
        daemon: The path of the daemon's socket.
        answer: Returns a result to the kernel; takes the request id, and an errno or 0.
        admit: Gives a socket this packet filter, or its usual one again if that is empty.
        explain: Logs the destination and the reason of a refusal.
    """

    def __init__(
        self,
        daemon: str,
        *,
        answer: Callable[[int, int], None],
        admit: Callable[[_socket.socket, bytes], None],
        watch: Callable[..., None],
        unwatch: Callable[[int], None],
        explain: Callable[[str, str], None],
    ) -> None:
        self._daemon = daemon
        self._answer = answer
        self._admit = admit
        self._watch = watch
        self._unwatch = unwatch
        self._explain = explain
        self._dials: dict[int, _Dial] = {}  # by the socket's inode
        self._listener: _socket.socket | None = None

    def connect(self, listener: int, request: int, thread: int, fd: int, goal: Goal) -> None:
        """Begin one call. It is answered when the connection is established or has failed."""
        try:
            sock = copy_socket(listener, request, thread, fd)
        except OSError as error:
            self._explain(goal.name, f"the sandbox cannot access the app's socket: {error.strerror}")
            self._answer(request, ECONNREFUSED if goal.node_address else error.errno or EINVAL)
            return
        dial = _Dial(request, sock, goal)
        if (earlier := self._dials.get(dial.inode)) is not None:  # a signal restarted the call
            self._answer(earlier.request, EINPROGRESS)
            earlier.request = request
            sock.close()
        elif (result := self._result_at_once(sock)) is not None:
            sock.close()
            self._answer(request, result)
        else:
            self._dials[dial.inode] = dial
            self._step(self._ask, dial)

    def wait_s(self) -> float | None:
        """Return the seconds until `check_time` has work, or None."""
        return min(dial.deadline for dial in self._dials.values()) - time.monotonic() if self._dials else None

    def check_time(self) -> None:
        now = time.monotonic()
        for dial in [dial for dial in self._dials.values() if dial.deadline <= now]:
            self._step(self._stop_asking if dial.channel else self._give_up, dial)

    def close(self) -> None:
        for dial in list(self._dials.values()):
            self._finish(dial, ECONNREFUSED)
        if self._listener is not None:
            self._unwatch(self._listener.fileno())
            self._listener.close()
            self._listener = None

    def _result_at_once(self, sock: _socket.socket) -> int | None:
        if sock.family not in (AF_INET, AF_INET6):
            return EAFNOSUPPORT
        if sock.type != SOCK_STREAM:
            return ECONNREFUSED
        try:
            sock.getpeername()
        except OSError:
            return EAGAIN if len(self._dials) >= DIALS_MAX else None
        return connect_without_waiting(sock, loopback_address(sock.family, 0))  # the kernel's answer to a repeated call

    def _step(self, step: Callable[[_Dial], None], dial: _Dial) -> None:
        if self._dials.get(dial.inode) is not dial:
            return
        try:
            step(dial)
        except OSError as error:
            self._explain(dial.goal.name, error.strerror or str(error))
            self._finish(dial, ECONNREFUSED)

    def _call_daemon(self, message: str, *ancillary: tuple[int, int, bytes]) -> _socket.socket:
        channel = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
        try:
            channel.setblocking(False)
            channel.connect(self._daemon)
            channel.sendmsg([message.encode()], ancillary)
        except OSError as error:
            channel.close()
            raise OSError(error.errno, f"this node's daemon is not answering ({error.strerror})") from None
        return channel

    def _ask(self, dial: _Dial) -> None:
        wanted = dial.goal.wanted
        dial.channel = self._call_daemon(f"1 knock {wanted}" if dial.goal.node_address else f"1 find {wanted} keys")
        self._watch(dial.channel.fileno(), lambda: self._step(self._hear, dial))

    def _stop_asking(self, dial: _Dial) -> None:
        if dial.goal.node_address:
            raise OSError(ECONNREFUSED, f"this node's daemon did not answer within {KNOCK_S:g} s")
        self._relay(dial)

    def _hear(self, dial: _Dial) -> None:
        assert dial.channel is not None
        try:
            answer = dial.channel.recv(ANSWER_BYTES_MAX)
        except BlockingIOError:
            return  # the event was for an earlier descriptor with this number
        word, _, rest = answer.decode(errors="replace").partition(" ")
        if word in ("direct", "open"):
            port, _, key = rest.partition(" ")
            if key:
                dial.sock.setsockopt(_socket.IPPROTO_IP, _socket.IP_OPTIONS, bytes.fromhex(key))
            self._begin(dial, int(port) if word == "direct" else 0)
            self._watch(dial.sock.fileno(), lambda: self._step(self._check_direct, dial), select.POLLOUT)
            self._check_direct(dial)
        elif word == "relay":
            self._relay(dial)
        else:
            raise OSError(ECONNREFUSED, rest or "this node's daemon closed the connection")

    def _begin(self, dial: _Dial, port: int) -> None:
        """Start the handshake with this port of 127.0.0.1, or for 0 with the address that the app asked for."""
        self._close_channel(dial)
        dial.deadline, dial.is_admitted = time.monotonic() + HANDSHAKE_S, True
        address = loopback_address(dial.sock.family, port) if port else dial.goal.node_address
        self._admit(dial.sock, handshake_filter(port_of(address), any_address=not port))
        error = connect_without_waiting(dial.sock, address)
        if error not in (0, EINPROGRESS):
            raise OSError(error, os.strerror(error))

    def _check_direct(self, dial: _Dial) -> None:
        poll = select.poll()
        poll.register(dial.sock, select.POLLOUT)
        if poll.poll(0):
            self._finish(dial, dial.sock.getsockopt(_socket.SOL_SOCKET, _socket.SO_ERROR))

    def _relay(self, dial: _Dial) -> None:
        if self._listener is None:
            listener = _socket.socket(AF_INET, SOCK_STREAM)
            listener.setblocking(False)
            listener.bind(("127.0.0.1", 0))
            listener.listen(DIALS_MAX)
            self._listener = listener
            self._watch(listener.fileno(), self._accept)
        self._begin(dial, self._listener.getsockname()[1])
        host, port = dial.sock.getsockname()[:2]
        dial.source = (host.removeprefix("::ffff:"), port)
        self._accept()

    def _accept(self) -> None:
        """Give the daemon a connection that a dial has made. Any other is closed unread."""
        assert self._listener is not None
        try:
            accepted = _socket.socket(fileno=self._listener._accept()[0])  # type: ignore[attr-defined]
        except OSError:
            return
        try:
            source = accepted.getpeername()  # fails for a dead connection, whose address a dial may have by now
        except OSError:
            source = ()
        for dial in [dial for dial in self._dials.values() if dial.source == source]:
            self._step(lambda each: self._hand_over(each, accepted), dial)
        accepted.close()

    def _hand_over(self, dial: _Dial, accepted: _socket.socket) -> None:
        rights = (_socket.SOL_SOCKET, _socket.SCM_RIGHTS, accepted.fileno().to_bytes(4, sys.byteorder))
        self._call_daemon(f"1 {'visit' if dial.goal.node_address else 'carry'} {dial.goal.wanted}", rights).close()
        self._finish(dial, 0)

    def _give_up(self, dial: _Dial) -> None:
        dial.sock.shutdown(_socket.SHUT_RDWR)  # ends the handshake
        self._explain(dial.goal.name, f"it did not accept the connection within {HANDSHAKE_S:g} s")
        self._finish(dial, ETIMEDOUT)

    def _finish(self, dial: _Dial, result: int) -> None:
        del self._dials[dial.inode]
        self._close_channel(dial)
        self._unwatch(dial.sock.fileno())
        try:
            if dial.is_admitted:
                self._admit(dial.sock, b"")
        except OSError as error:
            result = result or error.errno or EINVAL
        dial.sock.close()
        self._answer(dial.request, result)

    def _close_channel(self, dial: _Dial) -> None:
        if dial.channel is not None:
            self._unwatch(dial.channel.fileno())
            dial.channel.close()
            dial.channel = None
