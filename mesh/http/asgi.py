"""Hosts an ASGI 3 application, such as Starlette, on the HTTP engine.

Nothing is queued between the application and the client, so backpressure applies both ways. A small response is sent in
one write. The lifespan protocol is not supported, because the daemon manages startup and shutdown itself.

Source: the ASGI 3.0 specification, HTTP and WebSocket 2.4. Our own `extensions["freecloud.peer"]` holds the pid, uid
and gid of a Unix socket's peer.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, MutableMapping, Sequence
from typing import Any
from urllib.parse import unquote

import trio

from mesh.http.exchange import Exchange, Handler
from mesh.http.limits import DEFAULT_LIMITS, SEND_BLOCK_BYTES, HttpLimits
from mesh.http.messages import BROKEN_OFF, PeerGone
from mesh.http.responses import BadResponse
from mesh.http.server import HttpServer, Shed, Tls
from mesh.http.streams import BROKEN
from mesh.http.ws_handshake import asks_for_websocket

Message = MutableMapping[str, Any]
Scope = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
Application = Callable[[Scope, Receive, Send], Awaitable[None]]

VERSIONS = {"version": "3.0", "spec_version": "2.4"}


async def serve_asgi(
    application: Application,
    listeners: Sequence[trio.SocketListener],
    *,
    limits: HttpLimits = DEFAULT_LIMITS,
    tls: Tls | None = None,
    shed: Shed | None = None,
    is_memory_low: Callable[[], bool] | None = None,
    is_exempt: Callable[[str], bool] | None = None,
    task_status: trio.TaskStatus[HttpServer] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve an application until cancelled or drained. `nursery.start` returns the `HttpServer`."""
    server = HttpServer(
        asgi_handler(application), limits, tls=tls, shed=shed, is_memory_low=is_memory_low, is_exempt=is_exempt
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, listeners)
        task_status.started(server)


def asgi_handler(application: Application) -> Handler:
    """Return a handler that passes each request to the ASGI application."""

    async def handle(exchange: Exchange) -> None:
        scope = scope_of(exchange)
        if exchange.request.upgrade and asks_for_websocket(exchange.request):
            from mesh.http.websocket import serve_websocket  # with its libraries most of a megabyte

            await serve_websocket(exchange, application, scope)
            return
        cycle = _Cycle(exchange)
        await application(scope, cycle.receive, cycle.send)
        if exchange.finished:
            return
        if cycle.disconnect_delivered:
            raise PeerGone("the client disconnected before the response was complete")
        if exchange.started and BROKEN_OFF not in scope:
            raise BadResponse("the application returned before completing its response")

    return handle


def scope_of(exchange: Exchange) -> Scope:
    """Build the ASGI connection scope of an HTTP request."""
    request, endpoints = exchange.request, exchange.endpoints
    peer = endpoints.peer
    path = request.path.decode()  # the parser accepts only ASCII, without `allows_raw_targets`
    extensions = {} if peer is None else {"freecloud.peer": {"pid": peer.pid, "uid": peer.uid, "gid": peer.gid}}
    return {
        "type": "http",
        "asgi": VERSIONS,
        "http_version": "1.0" if request.http_1_0 else "1.1",
        "method": request.method,
        "scheme": endpoints.scheme,
        "path": unquote(path) if "%" in path else path,
        "raw_path": request.path,
        "query_string": request.query,
        "root_path": "",
        "headers": list(request.headers),
        "client": endpoints.client,
        "server": endpoints.server,
        "state": {},
        "extensions": extensions,
    }


def _is_large_view(body: object) -> bool:
    """Return whether a response body is a memoryview that is large enough to send without copying.

    That is safe because the application waits until the kernel has accepted the bytes.
    """
    return type(body) is memoryview and len(body) == body.nbytes > SEND_BLOCK_BYTES and body.c_contiguous


class _Cycle:
    """The ASGI `receive` and `send` callables for one request."""

    def __init__(self, exchange: Exchange) -> None:
        self._exchange = exchange
        self._head: tuple[int, list[tuple[bytes, bytes]]] | None = None
        self._body_delivered = False
        self.disconnect_delivered = False
        """Whether the application was notified of the client's disconnect, and so need not respond."""

    async def receive(self) -> Message:
        """Return `http.request` events for the body, then `http.disconnect` after a disconnect or the response."""
        exchange = self._exchange
        if exchange.finished:
            return {"type": "http.disconnect"}
        try:
            if self._body_delivered:
                await exchange.wait_disconnect()
                return self._disconnect()
            data = await exchange.receive()
        except (PeerGone, *BROKEN):
            return self._disconnect()
        self._body_delivered = exchange.body_complete or not data
        return {"type": "http.request", "body": data, "more_body": not self._body_delivered}

    async def send(self, message: Message) -> None:
        """Send an ASGI response event. `http.response.start` is held back until the first `http.response.body`.

        Raises:
            PeerGone: The client disconnected. This is an OSError, as ASGI requires.
        """
        exchange = self._exchange
        kind = message["type"]
        if kind == "http.response.start" and self._head is None and not exchange.started:
            self._head = (int(message["status"]), list(message.get("headers", ())))
            return
        if kind != "http.response.body" or exchange.finished or not (self._head or exchange.started):
            raise BadResponse(f"the application sent an unexpected {kind!r} message")
        body, more = message.get("body", b""), message.get("more_body", False)
        if type(body) is not bytes and not _is_large_view(body):
            body = bytes(body)
        try:
            if self._head is not None and not more:
                (status, headers), self._head = self._head, None
                await exchange.respond(status, headers, body)
            else:
                await self._send_body(body, more=more)
        except (PeerGone, *BROKEN) as error:
            self.disconnect_delivered = True
            if isinstance(error, PeerGone):
                raise
            raise PeerGone("the client disconnected") from error

    def _disconnect(self) -> Message:
        self.disconnect_delivered = True
        return {"type": "http.disconnect"}

    async def _send_body(self, body: bytes, *, more: bool) -> None:
        exchange = self._exchange
        if self._head is not None:
            (status, headers), self._head = self._head, None
            await exchange.start(status, headers, body)
        elif more:
            await exchange.send(body)
        else:
            await exchange.finish(body)
