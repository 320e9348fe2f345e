"""The servers to which the HTTP and WebSocket cases are sent, and the ways of sending their bytes."""

from __future__ import annotations

import dataclasses
import hashlib
import os
import re
import ssl
import string
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

import trio
import trio.testing

from daemon.config.limits import NodeLimits
from daemon.config.serving_limits import for_api, for_ingress
from daemon.config.tls import api_tls
from mesh.http.asgi import asgi_handler, serve_asgi
from mesh.http.exchange import Exchange
from mesh.security.identity import create_identity
from tests.unit.http.client import ClientConnection
from tests.unit.ingress.replicas import field_of, table_of, target_of

API_LIMITS = for_api(NodeLimits())
INGRESS = replace(for_ingress(NodeLimits()), suffixes=("test",))
APPS = tuple(target_of(f"{name}-1", app=name) for name in ("example", "xn--bcher-kva"))
"""What the hosts of most cases mean to an ingress with this suffix."""

BUCKET = "/v1/buckets/cases"

PAUSE_S = 0.01
"""Between the parts of a case: long enough for the server to have read the part and to wait for the next."""

EDGE_BYTES, TURN_EVERY_BYTES = 1_000, 97
"""Each single byte is a segment of its own. A server in this process has its turn after each that is so near to an end
of the case, and after so many in the middle of a large one, which would take a quarter of a minute otherwise."""


@dataclass(frozen=True, slots=True)
class Door:
    """One of five.

    "server": an echo behind the API's server and limits. "tls": the same with TLS. "relay": an echo behind an ingress.
    "https": the same on the ingress's HTTPS port. "daemon": the API's port of a real one, which echoes nothing.
    """

    name: str
    port: int = 0  # of the daemon
    token: str = ""  # for its `BUCKET`
    forwarded: list[bytearray] = dataclasses.field(default_factory=list)  # by the relay, on each of its connections

    @property
    def is_ingress(self) -> bool:
        return self.name in ("relay", "https")

    def addressed(self, request: bytes) -> bytes:
        """The request, so that it gets as far as it can.

        The ingress finds the app by the path where the host is another. The API reads no body of a stranger, so for
        the daemon a plain POST becomes the PUT of an object.
        """
        if self.is_ingress and b"example.test" not in request.lower():
            return re.sub(rb"\AGET /", b"GET /apps/example/", request)
        if self.name != "daemon":
            return request
        put = f"PUT {BUCKET}/body HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {self.token}\r\n"
        return re.sub(rb"\APOST /\w* HTTP/1\.1\r\nHost: example\.test\r\n", put.encode(), request)

    @asynccontextmanager
    async def connected(self, way: str) -> AsyncIterator[trio.SocketStream]:
        async with self._listening() as port, await trio.open_tcp_stream("127.0.0.1", port) as stream:
            if way == "warm":
                assert await warm_up(stream, "example.test") == (403 if self.name == "daemon" else 200)
            yield stream

    @asynccontextmanager
    async def _listening(self) -> AsyncIterator[int]:
        if self.name == "daemon":
            yield self.port
        elif self.is_ingress:
            tls = server_context() if self.name == "https" else None
            async with field_of(INGRESS, tls=tls) as field, trio.open_nursery() as nursery:
                await field.replica(APPS[0], lenient_echo)
                await field.raw_replica(APPS[0], partial(tap, field.upstreams.ports[APPS[0]], self.forwarded))
                field.upstreams.ports |= dict.fromkeys(APPS, field.upstreams.ports[APPS[0]])
                field.ingress.set_routes(table_of(*APPS))
                yield field.port if tls is None else await plain_port_for(field.port, nursery)
                nursery.cancel_scope.cancel()
        else:
            async with trio.open_nursery() as nursery:
                listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
                tls = server_context() if self.name == "tls" else None
                await nursery.start(partial(serve_asgi, limits=API_LIMITS, tls=tls), echo, listeners)
                port = listeners[0].socket.getsockname()[1]
                yield port if tls is None else await plain_port_for(port, nursery)
                nursery.cancel_scope.cancel()


async def lenient_echo(exchange: Exchange) -> None:
    """Echo a request whose path may have raw bytes, which the ingress passes on and the ASGI host does not expect."""
    exchange.request.path = quote(exchange.request.path, safe=string.punctuation).encode()
    await asgi_handler(echo)(exchange)


@cache
def server_context() -> ssl.SSLContext | None:
    with tempfile.TemporaryDirectory() as folder:
        return api_tls(create_identity(Path(folder) / "identity"), "192.0.2.1:6780")


async def plain_port_for(tls_port: int, nursery: trio.Nursery) -> int:
    listeners = await nursery.start(partial(trio.serve_tcp, partial(carry_by_tls, tls_port), 0, host="127.0.0.1"))
    return int(listeners[0].socket.getsockname()[1])


async def carry_by_tls(port: int, plain: trio.SocketStream) -> None:
    """Whatever is said on a plain connection, and its end, to a server that speaks TLS; and its answers back."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE

    async with await trio.open_tcp_stream("127.0.0.1", port) as below, trio.open_nursery() as nursery:
        secured = trio.SSLStream(below, context, https_compatible=True)
        await secured.do_handshake()
        nursery.start_soon(carry, plain, secured, below)
        nursery.start_soon(carry, secured, plain, plain)


async def tap(port: int, forwarded: list[bytearray], relay: trio.SocketStream) -> None:
    """Between a relay and its upstream, which is as strict and would hide what it should never have been sent."""
    forwarded.append(said := bytearray())
    async with await trio.open_tcp_stream("127.0.0.1", port) as upstream, trio.open_nursery() as nursery:
        nursery.start_soon(carry, relay, upstream, upstream, said.extend)
        nursery.start_soon(carry, upstream, relay, relay)


async def carry(
    source: trio.abc.Stream,
    sink: trio.abc.Stream,
    below: trio.SocketStream,
    note: Callable[[bytes | bytearray], None] = lambda piece: None,
) -> None:
    """All that comes, and then its end, which is told on the connection below the sink."""
    with suppress(trio.BrokenResourceError):
        async for piece in source:
            note(piece)
            await sink.send_all(piece)
    with suppress(trio.BrokenResourceError):
        await below.send_eof()


async def warm_up(stream: trio.SocketStream, host: str) -> int:
    """Have one request answered; returns its status.

    Only then is the next one read by `read_whole`, offered to the shortcut, and passed on over a pooled connection.
    """
    response = await ClientConnection(stream).request("GET", "/warm", host=host, deadline=trio.current_time() + 30)
    await response.read(10_000)
    await trio.testing.wait_all_tasks_blocked()
    return response.status


async def transmit(
    stream: trio.SocketStream, parts: list[bytes], sent: trio.Event, *, half_close: bool = False
) -> None:
    """Send the parts; a server that has refused already may not be listening any more."""
    try:
        for at, part in enumerate(parts):
            if at and len(part) > 1:
                await trio.sleep(PAUSE_S)
            is_in_the_middle = len(part) == 1 and EDGE_BYTES < at < len(parts) - EDGE_BYTES
            if not (is_in_the_middle and at % TURN_EVERY_BYTES and _sent_at_once(stream, part)):
                await stream.send_all(part)
        if half_close:
            await stream.send_eof()
    except trio.BrokenResourceError:
        return
    finally:
        sent.set()


def _sent_at_once(stream: trio.SocketStream, byte: bytes) -> bool:
    try:
        return os.write(stream.socket.fileno(), byte) == 1
    except OSError:
        return False


async def echo(scope: Any, receive: Any, send: Any) -> None:
    """Reads the whole body and tells its size and hash; echoes WebSocket messages."""
    if scope["type"] == "websocket":
        await receive()
        await send({"type": "websocket.accept"})
        while (message := await receive())["type"] == "websocket.receive":
            await send({**message, "type": "websocket.send"})
        return
    body = b""
    more = True
    while more:
        message = await receive()
        if message["type"] == "http.disconnect":
            return
        body += message["body"]
        more = message["more_body"]
    told = [(b"x-length", b"%d" % len(body)), (b"x-digest", hashlib.sha256(body).hexdigest().encode())]
    await send({"type": "http.response.start", "status": 200, "headers": told})
    await send({"type": "http.response.body", "body": b"served"})
