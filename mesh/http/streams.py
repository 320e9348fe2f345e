"""The `ByteStream` interface under the HTTP engine, its socket adapter, and I/O helpers with timeouts."""

from __future__ import annotations

import socket
import struct
from typing import Protocol

import trio

from mesh.http.messages import Endpoints, PeerCredentials
from mesh.http.reactor import OPERATIONS_PER_YIELD, ReactorStream


class ByteStream(Protocol):
    """A bidirectional byte stream: TCP, a Unix socket, TLS, a tunnel between nodes, or an in-memory pair."""

    async def send_all(self, data: bytes, /) -> None:
        """Send all data and wait until the transport accepts it, so that a slow reader causes backpressure."""

    async def receive_some(self, max_bytes: int, /) -> bytes:
        """Return at least one byte, or b"" at EOF."""

    async def aclose(self) -> None:
        """Close both directions without waiting for the peer."""


def endpoints_of(sock: trio.socket.SocketType, scheme: str) -> Endpoints:
    """Return an accepted socket's addresses, or the peer's credentials for a Unix socket.

    Raises:
        OSError: The client has already disconnected.
    """
    if sock.family == socket.AF_UNIX:
        raw = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
        return Endpoints(scheme=scheme, peer=PeerCredentials(*struct.unpack("3i", raw)))
    client, server = sock.getpeername(), sock.getsockname()
    return Endpoints(scheme, (client[0], client[1]), (server[0], server[1]))


def detached(stream: trio.SocketStream) -> socket.socket:
    """Take over a trio stream's socket. The trio stream becomes unusable."""
    return socket.socket(stream.socket.family, socket.SOCK_STREAM, fileno=stream.socket.detach())


async def finish_sending(stream: ByteStream) -> None:
    """Half-close the stream, if it supports that."""
    send_eof = getattr(stream, "send_eof", None)
    if send_eof is not None:
        await send_eof()


class PrefixedStream:
    """Wraps a connection after an HTTP upgrade, so that reads first return the bytes that the parser had read ahead."""

    def __init__(self, first: bytes, stream: ByteStream) -> None:
        self._first = first
        self._stream = stream

    async def send_all(self, data: bytes) -> None:
        await self._stream.send_all(data)

    async def receive_some(self, max_bytes: int) -> bytes:
        if self._first:
            data, self._first = self._first[:max_bytes], self._first[max_bytes:]
            return data
        return await self._stream.receive_some(max_bytes)

    async def send_eof(self) -> None:
        await finish_sending(self._stream)

    async def aclose(self) -> None:
        await self._stream.aclose()


class SocketByteStream:
    """A `ByteStream` over a socket that tries each operation before it waits for readiness.

    trio's stream costs a checkpoint and two context managers per operation, and a deadline's cancel scope doubles that.
    Here an operation that does not block costs only its system call. For fairness, it yields to other tasks once in
    `OPERATIONS_PER_YIELD` operations.
    """

    __slots__ = ("_operations", "_sock")

    def __init__(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        self._sock = sock
        self._operations = 0

    @classmethod
    def over(cls, stream: trio.SocketStream) -> SocketByteStream:
        """Take over a trio stream's socket. The trio stream becomes unusable."""
        return cls(detached(stream))

    async def send_all(self, data: bytes, /) -> None:
        sent = await self.send_nowait(data)
        with memoryview(data) as rest:
            while sent < len(data):
                await trio.lowlevel.wait_writable(self._sock)
                sent += self._send(rest[sent:])

    async def receive_some(self, max_bytes: int, /) -> bytes:
        data = await self.receive_nowait(max_bytes)
        return data if data is not None else await self.receive_when_ready(max_bytes)

    async def send_eof(self) -> None:
        self._sock.shutdown(socket.SHUT_WR)
        await trio.lowlevel.checkpoint()

    async def aclose(self) -> None:
        if self._sock.fileno() >= 0:
            trio.lowlevel.notify_closing(self._sock)
            self._sock.close()
        await trio.lowlevel.checkpoint()

    def abort(self) -> None:
        """Make `aclose` reset the connection."""
        if self._sock.fileno() >= 0:
            self._sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    async def send_nowait(self, data: bytes) -> int:
        """Write without blocking and return the number of bytes sent."""
        await self._maybe_yield()
        return self._send(data)

    async def receive_nowait(self, max_bytes: int) -> bytes | None:
        """Read without blocking. Return None if no data is available."""
        await self._maybe_yield()
        return self._receive(max_bytes)

    async def receive_when_ready(self, max_bytes: int) -> bytes:
        """Wait until the socket is readable, then read. For use after `receive_nowait` returned None."""
        while True:
            await trio.lowlevel.wait_readable(self._sock)
            data = self._receive(max_bytes)
            if data is not None:
                return data

    async def _maybe_yield(self) -> None:
        self._operations += 1
        if self._operations >= OPERATIONS_PER_YIELD:
            self._operations = 0
            await trio.lowlevel.checkpoint()

    def _send(self, data: bytes | memoryview) -> int:
        try:
            return self._sock.send(data)
        except BlockingIOError:
            return 0

    def _receive(self, max_bytes: int) -> bytes | None:
        try:
            return self._sock.recv(max_bytes)
        except BlockingIOError:
            return None


async def receive_until(stream: ByteStream, max_bytes: int, deadline: float) -> bytes | None:
    """Read once from the stream. Return None at the deadline."""
    if isinstance(stream, ReactorStream):
        return await stream.receive_before(max_bytes, deadline)
    read = stream.receive_some
    if isinstance(stream, SocketByteStream):
        data = await stream.receive_nowait(max_bytes)
        if data is not None:
            return data
        read = stream.receive_when_ready
    with trio.CancelScope(deadline=deadline):
        return await read(max_bytes)
    return None


async def receive_bulk(stream: ReactorStream, max_bytes: int, deadline: float) -> bytes | None:
    """Read part of a large transfer with few wake-ups, because a wake-up costs more than copying the data.

    Return any available data immediately. Otherwise sleep until `max_bytes` - 1 bytes have accumulated, EOF or the
    deadline, and return what arrived.
    """
    if (data := stream.receive_now(max_bytes)) is not None:
        return data
    stream.set_low_watermark(max_bytes - 1)
    try:
        data = await stream.receive_before(max_bytes, deadline)
        return stream.receive_last(max_bytes) if data is None else data
    finally:
        stream.set_low_watermark(1)  # the kernel raises an event if data is already buffered


async def send_within(stream: ByteStream, block: bytes, seconds: float) -> bool:
    """Send a block. Return False if that takes longer than `seconds`."""
    if isinstance(stream, ReactorStream):
        return await stream.send_before(block, trio.current_time() + seconds)
    if isinstance(stream, SocketByteStream):
        sent = await stream.send_nowait(block)
        if sent == len(block):
            return True
        block = block[sent:]
    with trio.move_on_after(seconds):
        await stream.send_all(block)
        return True
    return False


BROKEN = (trio.BrokenResourceError, trio.ClosedResourceError, OSError)
"""The exceptions that a stream, including a tunnel between nodes, raises when its peer is gone."""

COPY_BYTES = 64 * 1024
