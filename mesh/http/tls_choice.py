"""Choosing a connection's TLS context from its ClientHello, and answering clients that send plain HTTP instead."""

from __future__ import annotations

import json
import socket
import ssl
from collections.abc import Awaitable, Callable

import trio

from mesh.http.client_hello import HELLO_BYTES_MAX, ClientHello, HelloReader
from mesh.http.streams import COPY_BYTES, SocketByteStream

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


async def read_hello(stream: SocketByteStream) -> tuple[ClientHello, bytes]:
    """Read the ClientHello, and return it with all bytes that were read. The caller sets the deadline.

    Raises:
        OSError: The client disconnected.
    """
    reader, hello = HelloReader(), None
    while hello is None:
        if not (data := await stream.receive_some(HELLO_BYTES_MAX)):
            raise ConnectionResetError("the client disconnected before the TLS handshake")
        hello = reader.feed(data)
    return hello, bytes(reader.received)


async def is_local_plain(stream: trio.SocketStream) -> bool:
    """Return whether a client of a TLS port is on this machine and sends plain HTTP. The caller sets the deadline."""
    try:
        peer, own = stream.socket.getpeername()[0], stream.socket.getsockname()[0]
        if peer != own and not peer.removeprefix("::ffff:").startswith("127."):
            return False
        return (await stream.socket.recv(1, socket.MSG_PEEK)).isupper()
    except OSError as error:
        raise trio.BrokenResourceError("the client disconnected before its first request") from error


async def refuse_plain_http(stream: SocketByteStream, received: bytes) -> None:
    """Send an error response and raise ConnectionError if the client's first bytes are plain HTTP."""
    if not received[:1].isupper():  # the first letter of an HTTP method
        return
    body = json.dumps(NOT_TLS, indent=2) + "\n"
    head = f"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: {len(body)}\r\nConnection: close"
    await stream.send_all(f"{head}\r\n\r\n{body}".encode())
    await stream.send_eof()
    with trio.move_on_after(LINGER_S):
        while await stream.receive_some(COPY_BYTES):
            pass
    raise ConnectionAbortedError("the client sent plain HTTP")
