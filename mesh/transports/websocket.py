"""A `Stream` over a WebSocket, and the server side of the upgrade. `mesh.transports.ws_client` is the client side."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from mesh.errors import ProtocolError
from mesh.http.messages import HttpRefused
from mesh.http.streams import BROKEN, ByteStream
from mesh.http.ws_handshake import NO_UPGRADE, accept_headers, asks_for_websocket, handshake_fault
from mesh.transports.stream import RECEIVE_BYTES, BulkStream, Losses, Stream
from mesh.transports.ws_framing import StreamFraming

if TYPE_CHECKING:
    from mesh.http.exchange import Exchange

FRAME_BYTES_MAX = 60 * 1024
"""The most payload sent in one WebSocket frame. Some reverse proxies buffer whole frames and refuse large ones."""

CLOSE_S = 0.1
"""The timeout for sending the close frame."""


async def accept_websocket(exchange: Exchange) -> Stream:
    """Answer a WebSocket upgrade and return the connection as a stream.

    Raises:
        HttpRefused: The request is not a valid upgrade. Nothing was sent.
    """
    request = exchange.request
    if request.http_1_0 or not asks_for_websocket(request):
        why = "a reverse proxy must use HTTP/1.1 and pass on the Upgrade and Connection headers"
        raise HttpRefused("this path accepts only WebSocket connections", status=426, why=why, code=NO_UPGRADE)
    if fault := handshake_fault(request):
        raise HttpRefused(fault, code="protocol.websocket")
    return WebSocketStream(await exchange.upgrade(accept_headers(request)), is_client=False)


class WebSocketStream:
    """A byte stream between two nodes, carried in the frames of an established WebSocket.

    Only a close frame is a regular end. A connection that ends without one was cut by something on the path, and
    raises `trio.BrokenResourceError`. A pong leaves with the next send, so a peer that does not read cannot block
    our reading.

    Args:
        transport: The connection.
        is_client: Whether this side opened it.
        try_send: The connection's `try_send`, if it has one.
        received: Bytes that arrived together with the handshake.
        route: The connection's description in errors.
    """

    def __init__(
        self,
        transport: ByteStream,
        *,
        is_client: bool,
        try_send: Callable[[bytes], bool] | None = None,
        received: bytes = b"",
        route: str = "the WebSocket connection",
    ) -> None:
        self._transport = transport
        self._transport_try_send = try_send
        self._route = route
        self._framing = StreamFraming(is_client=is_client)
        self._unsent = b""  # frames that `try_send` accepted and could not pass on
        self._unread = b""
        self._is_between_frames = True  # False during a send, and after one that was cancelled or failed
        self._closed = False
        if received:
            self._framing.feed(received)

    async def send_all(self, payload: bytes) -> None:
        self._check_open()
        if self._framing.peer_closed:
            raise trio.BrokenResourceError(f"{self._route} was closed by the other side")
        self._is_between_frames = False
        try:
            # An empty payload is sent too, because it flushes what `try_send` left behind.
            for start in range(0, len(payload) or 1, FRAME_BYTES_MAX):
                frames = self._unsent + self._framing.encode(payload[start : start + FRAME_BYTES_MAX])
                self._unsent = b""
                await self._transport.send_all(frames)
        except BROKEN as error:
            raise self._translated(error) from error
        self._is_between_frames = True

    def try_send(self, payload: bytes) -> bool:
        if self._closed or self._framing.peer_closed:
            return False
        frames = self._framing.encode(payload)
        if self._transport_try_send is not None:
            return self._transport_try_send(frames)
        self._unsent += frames
        return not self._unsent

    async def receive_some(self, bytes_max: int) -> bytes:
        self._check_open()
        while not self._unread:
            if self._framing.peer_closed:
                await trio.lowlevel.checkpoint()
                return b""
            if self._framing.has_backlog:
                await trio.lowlevel.checkpoint()
            else:
                self._framing.feed(await self._receive_raw())
            try:
                self._unread = self._framing.decode()
            except ProtocolError as error:
                raise trio.BrokenResourceError(f"{self._route} delivered an invalid frame: {error}") from error
        data, self._unread = self._unread[:bytes_max], self._unread[bytes_max:]
        return data

    async def receive_each(self, callback: Callable[[bytes], None]) -> None:
        while received := await self.receive_some(RECEIVE_BYTES):
            callback(received)

    def losses(self) -> Losses:
        return Losses()  # the kernel sees only the hop to the proxy or edge

    def as_bulk_stream(self) -> BulkStream | None:
        return None

    async def aclose(self) -> None:
        may_send, self._closed = self._is_between_frames and not self._closed, True
        try:
            if may_send:
                await self._send_close()
        finally:
            await self._transport.aclose()

    async def _send_close(self) -> None:
        frames = self._unsent + self._framing.encode_close()
        if self._transport_try_send is not None:
            self._transport_try_send(frames)
            return
        with trio.move_on_after(CLOSE_S, shield=True), suppress(*BROKEN):  # the peer may have closed first
            await self._transport.send_all(frames)

    async def _receive_raw(self) -> bytes:
        try:
            received = await self._transport.receive_some(RECEIVE_BYTES)
        except BROKEN as error:
            raise self._translated(error) from error
        self._check_open()
        if not received:
            raise trio.BrokenResourceError(f"{self._route} was cut off")
        return received

    def _check_open(self) -> None:
        if self._closed:
            raise trio.ClosedResourceError("the stream was closed locally")

    def _translated(self, error: Exception) -> trio.BrokenResourceError | trio.ClosedResourceError:
        if self._closed:
            return trio.ClosedResourceError("the stream was closed locally")
        cause = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        return trio.BrokenResourceError(
            f"{self._route} was cut off ({cause})" if cause else f"{self._route} was cut off"
        )
