"""Serves an ASGI application over a WebSocket.

One task reads frames and replies to pings and closes, while the application's task sends. A bounded queue between them
lets a slow application apply backpressure to the client.

Source: ASGI 3.0, WebSocket 2.4, with its denial response; RFC 6455.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

import trio

from mesh.http.exchange import Exchange, send_bounded
from mesh.http.messages import PeerGone, StoppedReading
from mesh.http.responses import BadResponse, problem
from mesh.http.streams import BROKEN, ByteStream, finish_sending
from mesh.http.ws_handshake import accept_headers, refused_handshake, subprotocols
from mesh.http.wsframes import (
    ABNORMAL,
    Closed,
    Received,
    WebSocketMachine,
)

Message = MutableMapping[str, Any]
Application = Callable[
    [MutableMapping[str, Any], Callable[[], Awaitable[Message]], Callable[[Message], Awaitable[None]]], Awaitable[None]
]
READ_BYTES = 64 * 1024


async def serve_websocket(exchange: Exchange, application: Application, scope: MutableMapping[str, Any]) -> None:
    """Handle a WebSocket upgrade request: reject an invalid handshake, otherwise run the ASGI application on it."""
    if await refused_handshake(exchange):
        return
    del scope["method"]
    scope["type"] = "websocket"
    scope["scheme"] = "wss" if scope["scheme"] == "https" else "ws"
    scope["subprotocols"] = subprotocols(exchange.request)
    scope["extensions"] = {**scope["extensions"], "websocket.http.response": {}}
    await _WebSocketSession(exchange).run(application, scope)


class _WebSocketSession:
    """One ASGI WebSocket session, from `websocket.connect` until it closes."""

    def __init__(self, exchange: Exchange) -> None:
        limits = exchange.limits
        self._exchange = exchange
        self._limits = limits
        self._machine = WebSocketMachine(limits.websocket_message_bytes_max)
        self._stream: ByteStream | None = None
        self._sending = trio.Lock()
        self._queue: deque[Received] = deque()
        self._queued_bytes = 0
        self._changed = trio.lowlevel.ParkingLot()
        self._accepted = trio.Event()
        self._closed = trio.Event()
        self._connect_delivered = False
        self._stopped_reading = False
        self._close_delivered: Closed | None = None
        self._denial: tuple[int, list[tuple[bytes, bytes]]] | None = None

    async def run(self, application: Application, scope: MutableMapping[str, Any]) -> None:
        failure: Exception | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._read)
            try:
                await application(scope, self._receive, self._send)
            except Exception as error:  # raised again below, for the connection to report
                failure = error
            await self._finish(1000 if failure is None else 1011)
            nursery.cancel_scope.cancel()
        self._exchange.kept_sending = self._machine.has_failed
        if self._stopped_reading:
            raise StoppedReading
        if failure is not None and not self._closed.is_set():
            raise failure

    async def _finish(self, code: int) -> None:
        """End the WebSocket after the ASGI application returns.

        Reject a handshake that is still pending, or send a close frame and wait briefly for the client's reply.
        """
        exchange = self._exchange
        if self._stream is None:
            if not exchange.started and code == 1000:
                await exchange.respond(403, *problem(403, "the WebSocket connection was refused", code="refused"))
            return
        try:
            await self._transmit(self._machine.close(code))
            with trio.move_on_after(self._limits.websocket_close_s):
                await self._closed.wait()
        except (PeerGone, *BROKEN):
            return

    async def _receive(self) -> Message:
        if not self._connect_delivered:
            self._connect_delivered = True
            return {"type": "websocket.connect"}
        while not self._queue:
            if self._close_delivered is not None:
                return _disconnect(self._close_delivered)
            await self._changed.park()
        received = self._queue.popleft()
        self._queued_bytes -= _size(received)
        self._changed.unpark_all()
        if isinstance(received, Closed):
            self._close_delivered = received
            return _disconnect(received)
        if isinstance(received, str):
            return {"type": "websocket.receive", "text": received}
        return {"type": "websocket.receive", "bytes": received}

    async def _send(self, message: Message) -> None:
        try:
            await self._send_message(message)
        except BROKEN as error:
            raise PeerGone("the client disconnected") from error

    async def _send_message(self, message: Message) -> None:
        kind = message["type"]
        if self._stream is None:
            await self._respond_to_handshake(kind, message)
        elif kind == "websocket.send":
            await self._exchange.pause()
            if not self._machine.may_send:
                raise PeerGone("the WebSocket is closed")
            text = message.get("text")
            content = text if text is not None else bytes(message["bytes"])
            await self._transmit(self._machine.message(content))
        elif kind == "websocket.close":
            await self._transmit(self._machine.close(message.get("code", 1000), message.get("reason") or ""))
        else:
            raise BadResponse(f"the application sent {kind!r} on an open WebSocket")

    async def _respond_to_handshake(self, kind: str, message: Message) -> None:
        exchange = self._exchange
        if kind == "websocket.accept":
            headers = [*accept_headers(exchange.request)]
            subprotocol = message.get("subprotocol")
            if subprotocol is not None:
                headers.append((b"sec-websocket-protocol", subprotocol.encode()))
            headers += [(bytes(name), bytes(value)) for name, value in message.get("headers") or ()]
            self._stream = await exchange.upgrade(headers)
            self._accepted.set()
        elif kind == "websocket.close":
            await exchange.respond(403, *problem(403, "the WebSocket connection was refused", code="refused"))
            self._queue.append(Closed(ABNORMAL, ""))
            self._changed.unpark_all()
        elif kind == "websocket.http.response.start":
            self._denial = (int(message["status"]), list(message.get("headers", ())))
        elif kind == "websocket.http.response.body" and (self._denial is not None or exchange.started):
            await self._deny(bytes(message.get("body", b"")), more=bool(message.get("more_body", False)))
        else:
            raise BadResponse(f"the application sent {kind!r} before it accepted the WebSocket")

    async def _deny(self, body: bytes, *, more: bool) -> None:
        exchange = self._exchange
        if self._denial is not None:
            (status, headers), self._denial = self._denial, None
            await exchange.start(status, headers)
        if more:
            await exchange.send(body)
        else:
            await exchange.finish(body)

    async def _read(self) -> None:
        """Read messages into the application's queue until the WebSocket closes. Pause while the queue is full."""
        await self._accepted.wait()
        assert self._stream is not None
        try:
            while not self._machine.is_closed:
                await self._wait_for_queue_space()
                if self._machine.is_paused:
                    await self._exchange.throttle()
                    self._machine.resume()
                else:
                    await self._exchange.pause()
                    self._machine.receive(await self._read_or_ping(self._stream))
                self._enqueue(self._machine.take_received())
                if self._machine.has_failed:
                    await self._exchange.pause()  # closing a WebSocket costs as much as opening it
                await self._transmit(self._machine.take_outgoing())
            if not self._machine.may_send:  # after both closes; a client that only stopped sending may still read
                async with self._sending:
                    await finish_sending(self._stream)
        except (PeerGone, *BROKEN):
            self._machine.receive(b"")
            self._enqueue(self._machine.take_received())
        self._closed.set()

    async def _read_or_ping(self, stream: ByteStream) -> bytes:
        """Read once. Ping an idle client, and raise `PeerGone` if it stays silent."""
        for _ in range(2):
            with trio.move_on_after(self._limits.websocket_ping_s):
                return await stream.receive_some(READ_BYTES)
            if self._machine.may_send:
                await self._transmit(self._machine.ping())
        self._exchange.note_reached("websocket_ping_s")
        raise PeerGone("the client did not respond to a ping")

    async def _wait_for_queue_space(self) -> None:
        if self._is_full():
            self._exchange.note_reached("websocket_queue")
        while self._is_full():
            await self._changed.park()

    def _is_full(self) -> bool:
        limits = self._limits
        is_long = len(self._queue) >= limits.websocket_queue_max
        return is_long or self._queued_bytes >= limits.websocket_message_bytes_max

    def _enqueue(self, received: list[Received]) -> None:
        self._queue.extend(received)
        self._queued_bytes += sum(map(_size, received))
        self._changed.unpark_all()

    async def _transmit(self, block: bytes) -> None:
        if not block:
            return
        assert self._stream is not None
        async with self._sending:
            if self._stopped_reading:
                raise StoppedReading  # half a frame may have been sent, and a close frame would time out too
            try:
                await send_bounded(self._stream, (block,), self._limits)
            except StoppedReading:
                self._stopped_reading = True
                raise


def _size(received: Received) -> int:
    return 0 if isinstance(received, Closed) else len(received)


def _disconnect(closed: Closed) -> Message:
    return {"type": "websocket.disconnect", "code": closed.code, "reason": closed.reason}
