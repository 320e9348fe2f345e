"""TCP behind the `Stream` seam."""

from __future__ import annotations

import errno
import os
import socket
import struct
from collections.abc import Callable
from contextlib import suppress

import trio

from mesh.errors import UnreachableError, UsageError
from mesh.loop.clock import NodeClock
from mesh.loop.descriptors import is_for_outsiders
from mesh.transports.stream import RECEIVE_BYTES, BulkStream, Losses

NOTSENT_LOWAT_BYTES = 16 * 1024
"""The kernel takes no more than this beyond what the network takes, or a thin pipe would hold a second of bulk in
front of each heartbeat. Linux default: unlimited."""

NOTSENT_BULK_BYTES = 1024 * 1024
"""The same where nothing urgent passes: a message leaves in as few writes as the socket's buffer allows."""

PRIORITY_BULK = 2
"""TC_PRIO_BULK: where this machine's queue knows priorities, links go first."""

RETRY_MS_MAX = 1000
"""What was sent into a cut is tried again at least this often, so that a link which outlives the cut speaks within a
second of its end. By itself Linux doubles each wait: seen were 3.4 s of silence after a cut of 3.3 s. It is the least
that the kernel takes, and above the round trips of any link that heartbeats pass."""

TCP_NOTSENT_LOWAT: int = getattr(socket, "TCP_NOTSENT_LOWAT", 25)  # some builds of Python have no name for it
TCP_RTO_MAX_MS = 44  # since Linux 6.15; Python has no name for it
TCP_INFO: int = getattr(socket, "TCP_INFO", 11)
_LOSSES = struct.Struct("=100xI44xI64xI")
"""Of Linux's struct tcp_info: tcpi_total_retrans, tcpi_min_rtt (µs), tcpi_dsack_dups (since 4.19)."""

CONNECT_STAGGER_S = 0.25  # RFC 8305 section 5: the wait before the next address of a name is tried too

_BROKEN = {
    errno.EPIPE,
    errno.ECONNRESET,
    errno.ECONNABORTED,
    errno.ETIMEDOUT,
    errno.EHOSTUNREACH,
    errno.ENETDOWN,
}


class TcpStream:
    """A connected TCP socket.

    The socket is used directly: `trio.SocketStream` waits for writability before each send, which costs a system
    call for every small frame. Reading waits first when the last read has emptied the kernel's buffer: to ask first
    costs a call, and trio's own `recv` one more turn of its loop.
    """

    def __init__(self, sock: trio.socket.SocketType) -> None:
        self._socket = sock
        self._descriptor = sock.fileno()  # -1 once it is closed: the number may be another file's then
        self._closed = False
        self._rest = b""  # of what `try_send` took
        self._emptied = False  # by the last read
        self._is_bulk = False
        with suppress(OSError):
            # Refused on sockets that are not TCP; they work without it.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, NOTSENT_LOWAT_BYTES)
            sock.setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, RETRY_MS_MAX)

    async def send_all(self, payload: bytes | memoryview) -> None:
        if self._rest:
            payload, self._rest = self._rest + payload, b""
        with memoryview(payload) as view:
            sent = await self._send_at_once(view) if self._is_bulk else 0
            while sent < len(view):
                try:
                    sent += await self._socket.send(view[sent:])
                except OSError as error:
                    raise self._translated(error) from error

    async def _send_at_once(self, view: memoryview) -> int:
        """Without a turn of the loop: on a line the next message has to wait for the answer to this one."""
        await trio.lowlevel.checkpoint_if_cancelled()
        try:
            return os.write(self._descriptor, view)
        except OSError:  # full, or broken: the socket waits, or tells
            return 0

    def try_send(self, payload: bytes) -> bool:
        if self._rest:
            payload = self._rest + payload
        try:
            self._rest = payload[os.write(self._descriptor, payload) :]
        except OSError:  # full, or broken: the next `send_all` waits, or tells
            self._rest = payload
        return not self._rest

    async def receive_some(self, bytes_max: int) -> bytes:
        while True:
            if self._closed:
                raise trio.ClosedResourceError("the stream was closed locally")
            try:
                if self._emptied:
                    await trio.lowlevel.wait_readable(self._descriptor)
                else:
                    await trio.lowlevel.checkpoint()
                received = os.read(self._descriptor, bytes_max)
            except BlockingIOError:
                self._emptied = True
            except OSError as error:
                raise self._translated(error) from error
            else:
                self._emptied = len(received) < bytes_max
                return received

    async def receive_each(self, take: Callable[[bytes], None]) -> None:
        clock = trio.lowlevel.current_clock()
        arrivals = clock.arrivals if isinstance(clock, NodeClock) else None
        if arrivals is None:
            while received := await self.receive_some(RECEIVE_BYTES):
                take(received)
            return

        def read() -> bool:
            try:
                received = os.read(self._descriptor, RECEIVE_BYTES)
            except BlockingIOError:
                return True
            except OSError as error:
                raise self._translated(error) from error
            if received:
                take(received)
            return bool(received)

        await arrivals.each(self._descriptor, read)

    async def receive_into(self, room: memoryview) -> int:
        while True:
            if self._closed:
                raise trio.ClosedResourceError("the stream was closed locally")
            try:
                if self._emptied:
                    await trio.lowlevel.wait_readable(self._descriptor)
                count = os.readv(self._descriptor, (room,))
            except BlockingIOError:
                self._emptied = True
            except OSError as error:
                raise self._translated(error) from error
            else:
                self._emptied = count < len(room)
                return count

    def losses(self) -> Losses:
        try:
            told = self._socket.getsockopt(socket.IPPROTO_TCP, TCP_INFO, _LOSSES.size)
        except OSError:  # closed, no TCP, or another system
            return Losses()
        retransmitted, rtt_us, arrived_twice = _LOSSES.unpack(told.ljust(_LOSSES.size, b"\0"))
        return Losses(retransmitted - arrived_twice, rtt_us / 1e6)

    def carry_bulk(self) -> BulkStream | None:
        if self._closed or not is_for_outsiders(self._descriptor):
            return None
        with suppress(OSError):
            self._socket.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, NOTSENT_BULK_BYTES)
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, PRIORITY_BULK)
        self._is_bulk = True
        return self

    async def aclose(self) -> None:
        self._closed, self._descriptor = True, -1
        self._socket.close()
        await trio.lowlevel.checkpoint()

    def _translated(self, error: OSError) -> trio.BrokenResourceError | trio.ClosedResourceError:
        if self._closed or error.errno == errno.EBADF:
            return trio.ClosedResourceError("the stream was closed locally")
        reason = "the connection was lost" if error.errno in _BROKEN else "the connection failed"
        return trio.BrokenResourceError(f"{reason}: {error.strerror}")


async def dial_tcp(address: str) -> TcpStream:
    """Connect to `host:port`; of several addresses behind a name the first that answers is taken.

    Raises:
        UnreachableError: Nothing answers there.
        UsageError: It is no `host:port`.
    """
    host, port = split_address(address)
    try:
        stream = await trio.open_tcp_stream(host, port, happy_eyeballs_delay=CONNECT_STAGGER_S)
    except OSError as error:
        raise UnreachableError(f"cannot connect to {address}", why=_cause(error)) from error
    except (UnicodeError, ValueError) as error:  # of the resolver: a host that no name can be, such as "a..b"
        raise UnreachableError(f"cannot connect to {address!r}", why="invalid host name") from error
    return TcpStream(stream.socket)


def split_address(address: str) -> tuple[str, int]:
    """`host:port`, or `[IPv6]:port`, in its two parts."""
    host, colon, port = address.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        colon = ""
    if not colon or not host or not port.isascii() or not port.isdigit() or len(port) > 5 or not 0 < int(port) < 65536:
        raise UsageError(f"invalid address {address!r}", hint="use HOST:PORT or [IPV6]:PORT")
    return host, int(port)


def _cause(error: OSError) -> str:
    """What the system said; trio wraps the attempts at several addresses into one group."""
    inner: BaseException = error
    while isinstance(inner.__cause__, BaseException):
        inner = inner.__cause__
    if isinstance(inner, BaseExceptionGroup):
        inner = inner.exceptions[0]
    if isinstance(inner, OSError) and inner.strerror:
        # trio writes the address into the words of a refusal; whoever resolves names has errors of its own, below zero.
        number = inner.errno or 0
        return os.strerror(number) if number > 0 else inner.strerror
    return str(inner)
