"""A byte stream in binary WebSocket frames (RFC 6455), for the client and the server. No I/O.

Message boundaries mean nothing here, so payload is passed on as it arrives and no frame is ever held whole.
"""

from __future__ import annotations

from wsproto.frame_protocol import CloseReason, FrameProtocol, Opcode, ParseFailed

from mesh.errors import ProtocolError

FRAMES_PER_ITERATION = 32
"""The most frames decoded per event-loop iteration. One read can hold ten thousand, and each costs about 10 µs."""

EMPTY_FRAMES_MAX = 1000
"""The most consecutive frames without payload, such as pings. A link's own keepalive sends payload every few
seconds.
"""


class StreamFraming:
    """Encodes and decodes the frames of one connection."""

    def __init__(self, *, is_client: bool) -> None:
        self._frames = FrameProtocol(client=is_client, extensions=[])
        self._ping: bytes | None = None
        self._empty_frames = 0
        self._failure = ""
        self.has_backlog = False
        """`decode` stopped early and must be called again before more is fed."""
        self.peer_closed = False
        """The peer's close frame has arrived."""

    def encode(self, payload: bytes) -> bytes:
        """Encode the payload as one WebSocket frame. If the peer's latest ping is unanswered, prepend a pong frame."""
        frame = self._frames.send_data(payload) if payload else b""
        if self._ping is None:
            return bytes(frame)
        ping, self._ping = self._ping, None
        return bytes(self._frames.pong(ping) + frame)

    def encode_close(self) -> bytes:
        return bytes(self._frames.close(CloseReason.NORMAL_CLOSURE))

    def feed(self, received: bytes) -> None:
        self._frames.receive_bytes(received)
        self.has_backlog = True

    def decode(self) -> bytes:
        """Return the payload of the next few frames, which may be empty.

        Raises:
            ProtocolError: The peer broke the protocol. The payload before the fault is returned first.
        """
        if self._failure:
            raise ProtocolError(self._failure)
        parts: list[bytes] = []
        try:
            self.has_backlog = self._decode_into(parts)
        except ParseFailed as error:
            self._failure, self.has_backlog = str(error), True
        return b"".join(parts)

    def _decode_into(self, parts: list[bytes]) -> bool:
        for count, frame in enumerate(self._frames.received_frames(), 1):
            if frame.opcode is Opcode.CLOSE:
                self.peer_closed = True
                return False
            if not isinstance(frame.payload, bytes | bytearray):
                raise ParseFailed("unexpected text frame")
            if frame.opcode is Opcode.BINARY and frame.payload:
                parts.append(frame.payload)
                self._empty_frames = 0
            else:
                self._empty_frames += 1
                if self._empty_frames > EMPTY_FRAMES_MAX:
                    raise ParseFailed(f"more than {EMPTY_FRAMES_MAX} frames in a row had no payload")
            if frame.opcode is Opcode.PING:
                self._ping = bytes(frame.payload)
            if count >= FRAMES_PER_ITERATION:
                return True
        return False
