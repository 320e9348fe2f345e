"""The TCP implementation of `Stream`."""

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
from mesh.loop.descriptors import is_unreserved
from mesh.transports.stream import RECEIVE_BYTES, BulkStream, Losses

NOTSENT_LOWAT_BYTES = 16 * 1024
"""The most unsent data that the kernel buffers for a link. With Linux's default of no limit, a slow network would
queue a second of bulk data ahead of each heartbeat.
"""

NOTSENT_BULK_BYTES = 1024 * 1024
"""The most unsent data that the kernel buffers for a bulk connection. It is large so that a message takes few
writes.
"""

PRIORITY_BULK = 2
"""TC_PRIO_BULK, the socket priority of bulk connections, so that a priority-aware qdisc sends link traffic first."""

RETRY_MS_MAX = 1000
"""The cap on TCP's retransmission timeout, so that a link resumes within a second after a partition heals.

With Linux's default back-off, a 3.3 s partition was followed by 3.4 s of silence. This is the lowest value that the
kernel accepts, and exceeds the round-trip time of any link that can carry heartbeats.
"""

TCP_NOTSENT_LOWAT: int = getattr(socket, "TCP_NOTSENT_LOWAT", 25)  # some builds of Python have no name for it
TCP_RTO_MAX_MS = 44  # since Linux 6.15; Python has no name for it
TCP_INFO: int = getattr(socket, "TCP_INFO", 11)
_LOSSES = struct.Struct("=100xI44xI64xI")
"""The fields read from Linux's struct tcp_info: tcpi_total_retrans, tcpi_min_rtt (µs), tcpi_dsack_dups (4.19+)."""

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
    """A `Stream` over a connected TCP socket.

    It bypasses `trio.SocketStream`, which costs an extra system call per small frame by waiting for writability. After
    a read has drained the kernel's buffer, the next read waits for readability first. That saves a failed system call,
    and the extra event-loop iteration of trio's `recv`.
    """

    def __init__(self, sock: trio.socket.SocketType) -> None:
        self._socket = sock
        self._descriptor = sock.fileno()  # -1 after closing, because the number may be reused
        self._closed = False
        self._unsent = b""  # the bytes that `try_send` could not write
        self._drained = False  # the last read drained the kernel's buffer
        self._is_bulk = False
        with suppress(OSError):
            # Refused on sockets that are not TCP; they work without it.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, NOTSENT_LOWAT_BYTES)
            sock.setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, RETRY_MS_MAX)

    async def send_all(self, payload: bytes | memoryview) -> None:
        if self._unsent:
            payload, self._unsent = self._unsent + payload, b""
        with memoryview(payload) as view:
            sent = await self._send_nowait(view) if self._is_bulk else 0
            while sent < len(view):
                try:
                    sent += await self._socket.send(view[sent:])
                except OSError as error:
                    raise self._translated(error) from error

    async def _send_nowait(self, view: memoryview) -> int:
        """Write what the kernel accepts now, without yielding to the event loop, and return the number of bytes.

        This cannot starve other tasks, because a bulk connection waits for a reply before its next message.
        """
        await trio.lowlevel.checkpoint_if_cancelled()
        try:
            return os.write(self._descriptor, view)
        except OSError:  # full or broken; the regular send then waits or raises
            return 0

    def try_send(self, payload: bytes) -> bool:
        if self._unsent:
            payload = self._unsent + payload
        try:
            self._unsent = payload[os.write(self._descriptor, payload) :]
        except OSError:  # full or broken; the next `send_all` waits or raises
            self._unsent = payload
        return not self._unsent

    async def receive_some(self, bytes_max: int) -> bytes:
        while True:
            if self._closed:
                raise trio.ClosedResourceError("the stream was closed locally")
            try:
                if self._drained:
                    await trio.lowlevel.wait_readable(self._descriptor)
                else:
                    await trio.lowlevel.checkpoint()
                received = os.read(self._descriptor, bytes_max)
            except BlockingIOError:
                self._drained = True
            except OSError as error:
                raise self._translated(error) from error
            else:
                self._drained = len(received) < bytes_max
                return received

    async def receive_each(self, callback: Callable[[bytes], None]) -> None:
        clock = trio.lowlevel.current_clock()
        poller = clock.poller if isinstance(clock, NodeClock) else None
        if poller is None:
            while received := await self.receive_some(RECEIVE_BYTES):
                callback(received)
            return

        def read() -> bool:
            try:
                received = os.read(self._descriptor, RECEIVE_BYTES)
            except BlockingIOError:
                return True
            except OSError as error:
                raise self._translated(error) from error
            if received:
                callback(received)
            return bool(received)

        await poller.watch_readable(self._descriptor, read)

    async def receive_into(self, buffer: memoryview) -> int:
        while True:
            if self._closed:
                raise trio.ClosedResourceError("the stream was closed locally")
            try:
                if self._drained:
                    await trio.lowlevel.wait_readable(self._descriptor)
                count = os.readv(self._descriptor, (buffer,))
            except BlockingIOError:
                self._drained = True
            except OSError as error:
                raise self._translated(error) from error
            else:
                self._drained = count < len(buffer)
                return count

    def losses(self) -> Losses:
        try:
            info = self._socket.getsockopt(socket.IPPROTO_TCP, TCP_INFO, _LOSSES.size)
        except OSError:  # closed, not TCP, or not Linux
            return Losses()
        retransmitted, rtt_us, duplicates = _LOSSES.unpack(info.ljust(_LOSSES.size, b"\0"))
        return Losses(retransmitted - duplicates, rtt_us / 1e6)

    def as_bulk_stream(self) -> BulkStream | None:
        if self._closed or not is_unreserved(self._descriptor):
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
    """Connect to `host:port`. If the name has several addresses, the first one to respond is used.

    Raises:
        UnreachableError: The connection failed.
        UsageError: The address is not `host:port`.
    """
    host, port = split_address(address)
    try:
        stream = await trio.open_tcp_stream(host, port, happy_eyeballs_delay=CONNECT_STAGGER_S)
    except OSError as error:
        raise UnreachableError(f"cannot connect to {address}", why=_cause(error)) from error
    except (UnicodeError, ValueError) as error:  # the resolver rejects a malformed name such as "a..b"
        raise UnreachableError(f"cannot connect to {address!r}", why="invalid host name") from error
    return TcpStream(stream.socket)


def split_address(address: str) -> tuple[str, int]:
    """Split `host:port` or `[IPv6]:port` into the host and the port."""
    host, colon, port = address.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        colon = ""
    if not colon or not host or not port.isascii() or not port.isdigit() or len(port) > 5 or not 0 < int(port) < 65536:
        raise UsageError(f"invalid address {address!r}", hint="use HOST:PORT or [IPV6]:PORT")
    return host, int(port)


def _cause(error: OSError) -> str:
    """Return the operating system's message for a failed connect, unwrapping trio's group of per-address errors."""
    inner: BaseException = error
    while isinstance(inner.__cause__, BaseException):
        inner = inner.__cause__
    if isinstance(inner, BaseExceptionGroup):
        inner = inner.exceptions[0]
    if isinstance(inner, OSError) and inner.strerror:
        # trio adds the address to `strerror`, so prefer the standard text. Resolver errors are negative and have none.
        number = inner.errno or 0
        return os.strerror(number) if number > 0 else inner.strerror
    return str(inner)
