"""The server side of WebSocket (RFC 6455), as an I/O-free state machine on top of wsproto.

wsproto does the framing and validation. This module adds pong and close replies, and a message size limit that is
checked from the frame header, before the payload is buffered. No extension is supported; compression would let one byte
expand to a thousand.
"""

from __future__ import annotations

from typing import Any

from wsproto.connection import Connection, ConnectionState, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Ping, TextMessage
from wsproto.extensions import Extension
from wsproto.frame_protocol import CloseReason, FrameDecoder, FrameProtocol, Opcode, RsvBits

from mesh.dataclass import dataclass

SMALL_BYTES = 4096
SMALL_FRAME_BURST = 16
"""Small frames parsed before each wait in the penalty queue. One costs 25 µs, and a read may hold ten thousand."""

ABNORMAL = 1006
"""The close code that an application gets if the connection ends without a close frame. Never sent on the wire."""


@dataclass(frozen=True, slots=True)
class Closed:
    """The event that ends a WebSocket, with its close code and reason."""

    code: int
    reason: str


Received = str | bytes | Closed


class WebSocketMachine:
    """The I/O-free protocol state of one WebSocket after its handshake.

    Args:
        message_bytes_max: A larger message, or a frame that announces more, closes the WebSocket with code 1009.
    """

    def __init__(self, message_bytes_max: int) -> None:
        self._message_bytes_max = message_bytes_max
        self._frames = Connection(ConnectionType.SERVER, extensions=[_SizeGuard(message_bytes_max)])
        self._parts: list[Any] = []
        self._parts_bytes = 0
        self._outgoing = bytearray()
        self._received: list[Received] = []
        self._is_closed = False
        self.has_failed = False
        """Whether the peer violated the protocol or exceeded a limit."""
        self._small_frames = 0
        self.is_paused = False
        """Whether parsing has paused after many small frames, to let other connections run. `resume` continues it."""

    @property
    def is_closed(self) -> bool:
        """Whether further input is ignored, because the peer closed or violated the protocol."""
        return self._is_closed

    @property
    def may_send(self) -> bool:
        return self._frames.state is ConnectionState.OPEN

    def receive(self, data: bytes) -> None:
        """Parse received bytes; b"" means EOF. Collect the results with `take_received` and `take_outgoing`."""
        if self._is_closed:
            return
        if not data:
            self._end(Closed(ABNORMAL, ""))
            return
        self._frames.receive_data(data)
        if not self.is_paused:
            self._handle_events()

    def resume(self) -> None:
        """Resume parsing buffered WebSocket frames. Parsing pauses after many small frames, to let other tasks run."""
        self.is_paused = False
        if not self._is_closed:
            self._handle_events()

    def _handle_events(self) -> None:
        for index, event in enumerate(self._frames.events()):
            match event:
                case TextMessage() | BytesMessage():
                    self._handle_fragment(event)
                case Ping() if self.may_send:
                    self._outgoing += self._frames.send(event.response())
                case CloseConnection():
                    self._handle_close(event)
                case _:
                    pass  # a pong needs no handling
            if self.is_closed:
                return
            is_small = not isinstance(event, TextMessage | BytesMessage) or len(event.data) < SMALL_BYTES
            self._small_frames += is_small and index > 0  # one small frame per read is normal for a slow sender
            if self._small_frames >= SMALL_FRAME_BURST:
                self._small_frames, self.is_paused = 0, True
                return

    def take_received(self) -> list[Received]:
        """Return the messages received since the last call, in order. Nothing follows a `Closed`."""
        received, self._received = self._received, []
        return received

    def take_outgoing(self) -> bytes:
        """Return and clear the pending pong and close frames."""
        outgoing, self._outgoing = bytes(self._outgoing), bytearray()
        return outgoing

    def message(self, content: str | bytes) -> bytes:
        """Encode a text or binary message as WebSocket frames."""
        assert self.may_send, "cannot send on a closed WebSocket"
        return bytes(self._frames.send(TextMessage(content) if isinstance(content, str) else BytesMessage(content)))

    def ping(self) -> bytes:
        return bytes(self._frames.send(Ping(b"")))

    def close(self, code: int, reason: str = "") -> bytes:
        """Return a close frame, or b"" if one was already sent."""
        if not self.may_send:
            return b""
        return bytes(self._frames.send(CloseConnection(code, reason)))

    def _handle_fragment(self, event: TextMessage | BytesMessage) -> None:
        part = event.data
        self._parts_bytes += len(part.encode()) if isinstance(part, str) else len(part)
        if self._parts_bytes > self._message_bytes_max:
            self._fail(CloseReason.MESSAGE_TOO_BIG, "the message is too large")
            return
        if part:
            self._parts.append(part)
        if event.message_finished:
            whole = "".join(self._parts) if isinstance(part, str) else b"".join(self._parts)
            self._received.append(whole)
            self._parts, self._parts_bytes = [], 0

    def _handle_close(self, event: CloseConnection) -> None:
        if self._frames.state is ConnectionState.OPEN:  # not a close frame: wsproto reports protocol errors this way
            self._fail(event.code, event.reason or "")
            return
        if self._frames.state is ConnectionState.REMOTE_CLOSING:
            code = None if event.code == CloseReason.NO_STATUS_RCVD else event.code
            self._outgoing += self._frames.send(CloseConnection(code or CloseReason.NORMAL_CLOSURE))
        self._end(Closed(int(event.code), event.reason or ""))

    def _fail(self, code: int, reason: str) -> None:
        self.has_failed = True
        self._outgoing += self.close(code, reason)
        self._end(Closed(int(code), reason))

    def _end(self, closed: Closed) -> None:
        self._is_closed = True
        self._parts = []
        self._received.append(closed)


class _SizeGuard(Extension):
    """Rejects an oversized WebSocket frame from its header, before the payload arrives.

    It hooks into wsproto as an extension, but is never negotiated and uses no reserved bit.
    """

    name = "size-guard"

    def __init__(self, frame_bytes_max: int) -> None:
        self._frame_bytes_max = frame_bytes_max

    def offer(self) -> bool:
        return False

    def enabled(self) -> bool:
        return True

    def frame_inbound_header(
        self, proto: FrameDecoder | FrameProtocol, opcode: Opcode, rsv: RsvBits, payload_length: int
    ) -> CloseReason | RsvBits:
        if payload_length > self._frame_bytes_max:
            return CloseReason.MESSAGE_TOO_BIG
        return RsvBits(False, False, False)
