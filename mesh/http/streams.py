"""The `ByteStream` interface under the HTTP engine, its socket and TLS adapters, and I/O helpers with timeouts."""

from __future__ import annotations

import socket
import struct
from typing import Protocol

import trio

from mesh.http.messages import Endpoints, PeerCredentials
from mesh.http.reactor import TURNS, ReactorStream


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
            piece, self._first = self._first[:max_bytes], self._first[max_bytes:]
            return piece
        return await self._stream.receive_some(max_bytes)

    async def send_eof(self) -> None:
        await finish_sending(self._stream)

    async def aclose(self) -> None:
        await self._stream.aclose()


class TlsStream:
    """Adapts trio's TLS stream to `ByteStream`: reads return bytes, and `send_eof` sends no TLS close_notify."""

    def __init__(
        self, stream: trio.SSLStream[trio.SocketStream] | trio.SSLStream[trio.abc.HalfCloseableStream]
    ) -> None:
        self._stream = stream

    async def send_all(self, data: bytes, /) -> None:
        await self._stream.send_all(data)

    async def receive_some(self, max_bytes: int, /) -> bytes:
        return bytes(await self._stream.receive_some(max_bytes))

    async def send_eof(self) -> None:
        """Half-close the underlying transport, so that a rejected client sees EOF before the lingering close ends."""
        await self._stream.transport_stream.send_eof()

    async def aclose(self) -> None:
        await self._stream.aclose()


class SocketByteStream:
    """A `ByteStream` over a socket that tries each operation before it waits for readiness.

    trio's stream costs a checkpoint and two context managers per operation, and a deadline's cancel scope doubles that.
    Here an operation that does not block costs only its system call. For fairness, every `TURNS`th operation yields to
    other tasks.
    """

    __slots__ = ("_sock", "_turns")

    def __init__(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        self._sock = sock
        self._turns = 0

    @classmethod
    def over(cls, stream: trio.SocketStream) -> SocketByteStream:
        """Take over a trio stream's socket. The trio stream becomes unusable."""
        family = stream.socket.family
        return cls(socket.socket(family, socket.SOCK_STREAM, fileno=stream.socket.detach()))

    async def send_all(self, data: bytes, /) -> None:
        sent = await self.send_at_once(data)
        with memoryview(data) as rest:
            while sent < len(data):
                await trio.lowlevel.wait_writable(self._sock)
                sent += self._send(rest[sent:])

    async def receive_some(self, max_bytes: int, /) -> bytes:
        piece = await self.receive_at_once(max_bytes)
        return piece if piece is not None else await self.receive_later(max_bytes)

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

    async def send_at_once(self, data: bytes) -> int:
        """Write without blocking and return the number of bytes sent."""
        await self._take_turn()
        return self._send(data)

    async def receive_at_once(self, max_bytes: int) -> bytes | None:
        """Read without blocking. Return None if no data is available."""
        await self._take_turn()
        return self._receive(max_bytes)

    async def receive_later(self, max_bytes: int) -> bytes:
        """Wait until the socket is readable, then read. For use after `receive_at_once` returned None."""
        while True:
            await trio.lowlevel.wait_readable(self._sock)
            piece = self._receive(max_bytes)
            if piece is not None:
                return piece

    async def _take_turn(self) -> None:
        self._turns += 1
        if self._turns >= TURNS:
            self._turns = 0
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
        piece = await stream.receive_at_once(max_bytes)
        if piece is not None:
            return piece
        read = stream.receive_later
    with trio.CancelScope(deadline=deadline):
        return await read(max_bytes)
    return None


async def receive_much(stream: ReactorStream, max_bytes: int, deadline: float) -> bytes | None:
    """Read part of a large transfer with few wake-ups, because a wake-up costs more than copying the data.

    Return any available data immediately. Otherwise sleep until `max_bytes` - 1 bytes have accumulated, EOF or the
    deadline, and return what arrived.
    """
    if (piece := stream.receive_now(max_bytes)) is not None:
        return piece
    stream.wait_for(max_bytes - 1)
    try:
        piece = await stream.receive_before(max_bytes, deadline)
        return stream.receive_last(max_bytes) if piece is None else piece
    finally:
        stream.wait_for(1)  # the kernel raises an event if data is already buffered


async def send_within(stream: ByteStream, block: bytes, seconds: float) -> bool:
    """Send a block. Return False if that takes longer than `seconds`."""
    if isinstance(stream, ReactorStream):
        return await stream.send_before(block, trio.current_time() + seconds)
    if isinstance(stream, SocketByteStream):
        sent = await stream.send_at_once(block)
        if sent == len(block):
            return True
        block = block[sent:]
    with trio.move_on_after(seconds):
        await stream.send_all(block)
        return True
    return False


BROKEN = (trio.BrokenResourceError, trio.ClosedResourceError, OSError)
"""The exceptions that a stream, including a tunnel between nodes, raises when its peer is gone."""

PIECE_BYTES = 64 * 1024

HALF_CLOSED_S = 60.0
"""How long a tunnel stays open after one side's EOF. An abandoned tunnel looks the same as a half-closed one."""


async def join_streams(one: ByteStream, other: ByteStream) -> None:
    """Copy bytes both ways until both sides finish, either breaks, or `HALF_CLOSED_S` passes after the first EOF."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_carry, one, other, nursery.cancel_scope)
        nursery.start_soon(_carry, other, one, nursery.cancel_scope)


async def _carry(source: ByteStream, sink: ByteStream, both: trio.CancelScope) -> None:
    try:
        while piece := await source.receive_some(PIECE_BYTES):
            await sink.send_all(piece)
        await finish_sending(sink)
        both.deadline = trio.current_time() + HALF_CLOSED_S
    except BROKEN:
        both.cancel()
