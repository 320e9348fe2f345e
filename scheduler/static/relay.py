"""Passes a request for which a front end has no file to the app's server, and its response back.

Each request gets a connection of its own, and both connections close after it. Bodies, streams and WebSockets can
therefore be copied without being parsed. The client is the node's ingress, which applies the app's time limits.
"""

from __future__ import annotations

import asyncio
import re
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import suppress

from scheduler.static.protocol import Request

CHUNK_BYTES = 64 << 10
HEAD_BYTES_MAX = 128 << 10
CONNECT_S = 10.0
STALLED_S = 3600.0
"""For a peer to read anything. It is the longest `http.timeout`."""

AFTER_CLOSE_S = 60.0
"""For the server to finish once the client has closed its side."""

Edit = Callable[[bytes, AsyncIterator[bytes]], AsyncIterator[bytes]]
"""Takes the head and the body of a response, and yields what the client gets."""

_CONNECTION = re.compile(rb"\r\n(connection|keep-alive):[^\r]*", re.IGNORECASE)
_JSON = re.compile(rb"\r\ncontent-type:[^\r]*json", re.IGNORECASE)
_API_PATH = re.compile(r"/(api|v\d+|graphql|trpc|health\w*)(/|$)|\.")


def is_unknown_page(request: Request, response_head: bytes) -> bool:
    """Return whether a browser has navigated to a path that is no page of the server.

    An API may refuse every path that lacks a token, so a refusal in JSON counts too. So does any other JSON, unless the
    path looks like the API's, because a page such as /users may share its path with the data that it shows.
    """
    status = response_head[9:12]
    may_be_page = status in (b"401", b"403") or not _API_PATH.search(request.path)
    is_data = may_be_page and _JSON.search(response_head) is not None
    is_navigation = request.method in ("GET", "HEAD") and "text/html" in request.headers.get("accept", "")
    return is_navigation and (status in (b"404", b"405") or is_data)


async def _unchanged(head: bytes, body: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    yield head + b"\r\n\r\n"
    async for data in body:
        yield data


async def relay(
    client: socket.socket, request: Request, head: bytes, rest: bytes, port: int, *, spa: bool, edit: Edit = _unchanged
) -> bool:
    """Relay one request. Return False, without having sent anything, if it should get the front end's index.html.

    Args:
        head: The request's head, without the empty line.
        rest: What has been received after the head.

    Raises:
        OSError: A connection failed. The ingress repeats a request that got no response, if that is safe.
    """
    loop = asyncio.get_running_loop()
    with socket.socket() as server:
        server.setblocking(False)
        server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            await asyncio.wait_for(loop.sock_connect(server, ("127.0.0.1", port)), CONNECT_S)
        except asyncio.TimeoutError:
            raise ConnectionError("the server accepts no connection") from None
        start = (head if "upgrade" in request.headers else _closing(head)) + b"\r\n\r\n" + rest
        responding = asyncio.ensure_future(_respond(server, client, request, edit, spa=spa))
        tasks = [responding, asyncio.ensure_future(_upload(client, server, start))]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            return not responding.done() or responding.result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)  # they must not watch a socket that is closed


def _closing(head: bytes) -> bytes:
    return _CONNECTION.sub(b"", head) + b"\r\nConnection: close"


async def _upload(client: socket.socket, server: socket.socket, start: bytes) -> None:
    with suppress(OSError):  # a server may respond and close before it has read everything
        async for data in _stream(client, start):
            await _send(server, data)
        server.shutdown(socket.SHUT_WR)
    await asyncio.sleep(AFTER_CLOSE_S)


async def _respond(server: socket.socket, client: socket.socket, request: Request, edit: Edit, *, spa: bool) -> bool:
    received = b""
    while True:
        head, end, rest = received.partition(b"\r\n\r\n")
        if not end:
            data = await asyncio.get_running_loop().sock_recv(server, CHUNK_BYTES)
            if not data or len(received) > HEAD_BYTES_MAX:
                raise ConnectionError("the server sent no valid response")
            received += data
        elif head[9:10] == b"1" and head[9:12] != b"101":  # an interim response
            await _send(client, head + end)
            received = rest
        elif spa and is_unknown_page(request, head):
            return False
        else:
            async for data in edit(head if head[9:12] == b"101" else _closing(head), _stream(server, rest)):
                await _send(client, data)
            return True


async def _stream(source: socket.socket, received: bytes) -> AsyncIterator[bytes]:
    if received:
        yield received
    while data := await asyncio.get_running_loop().sock_recv(source, CHUNK_BYTES):
        yield data
        await asyncio.sleep(0)  # a fast transfer must not starve other clients


async def _send(target: socket.socket, data: bytes) -> None:
    with suppress(BlockingIOError):
        data = data[target.send(data) :]
    if data:
        try:
            await asyncio.wait_for(asyncio.get_running_loop().sock_sendall(target, data), STALLED_S)
        except asyncio.TimeoutError:
            raise ConnectionError("the peer does not read") from None
