"""Choosing a connection's TLS context from its ClientHello, and answering clients that send plain HTTP instead."""

from __future__ import annotations

import json
import socket
import ssl
from collections.abc import Awaitable, Callable

import trio

from mesh.http.client_hello import HELLO_BYTES_MAX, ClientHello, HelloReader

ChooseContext = Callable[[ClientHello], Awaitable[ssl.SSLContext]]

LINGER_S = 1.0
"""How long to discard input before a close. Unread bytes would cause a reset, which loses the response."""

NOT_TLS = {
    "title": "this port requires HTTPS",
    "hint": "use https:// instead of http://",
    "type": "urn:freecloud:protocol.http",
    "status": 400,
    "detail": "",
    "code": "protocol.http",
    "kind": "failed",
}
"""The error for plain HTTP on a TLS port. The CLI parses the JSON; it is sent as text so that browsers display it."""


class ReplayedStream(trio.abc.HalfCloseableStream):
    """Wraps a connection whose ClientHello was read for inspection, and replays those bytes to the TLS layer."""

    def __init__(self, stream: trio.SocketStream, received: bytes) -> None:
        self._stream = stream
        self._received = received

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        if not self._received:
            return await self._stream.receive_some(max_bytes)
        await trio.lowlevel.checkpoint()
        data = self._received[:max_bytes]
        self._received = self._received[len(data) :]
        return data

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self._stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        await self._stream.send_eof()

    async def aclose(self) -> None:
        await self._stream.aclose()


async def choose_context(stream: trio.SocketStream, choose: ChooseContext) -> tuple[ReplayedStream, ssl.SSLContext]:
    """Read the ClientHello and return the stream and the context for the handshake. The caller sets the deadline.

    Raises:
        trio.BrokenResourceError: The client disconnected, or sent plain HTTP and got an error response.
    """
    reader, hello = HelloReader(), None
    while hello is None:
        if not (data := await stream.receive_some(HELLO_BYTES_MAX)):
            raise trio.BrokenResourceError("the client disconnected before the TLS handshake")
        hello = reader.feed(data)
    if reader.received[:1].isupper():  # the first letter of an HTTP method
        await _refuse_plain_http(stream)
        raise trio.BrokenResourceError("the client sent plain HTTP")
    return ReplayedStream(stream, bytes(reader.received)), await choose(hello)


async def is_local_plain(stream: trio.SocketStream) -> bool:
    """Return whether a client of a TLS port is on this machine and sends plain HTTP. The caller sets the deadline."""
    try:
        peer, own = stream.socket.getpeername()[0], stream.socket.getsockname()[0]
        if peer != own and not peer.removeprefix("::ffff:").startswith("127."):
            return False
        return (await stream.socket.recv(1, socket.MSG_PEEK)).isupper()
    except OSError as error:
        raise trio.BrokenResourceError("the client disconnected before its first request") from error


async def _refuse_plain_http(stream: trio.SocketStream) -> None:
    body = json.dumps(NOT_TLS, indent=2) + "\n"
    head = f"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: {len(body)}\r\nConnection: close"
    await stream.send_all(f"{head}\r\n\r\n{body}".encode())
    await stream.send_eof()
    with trio.move_on_after(LINGER_S):
        while await stream.receive_some():
            pass
