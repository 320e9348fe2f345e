"""The frame format of a link, the multiplexed connection between two nodes.

    kind, 1 byte | flags, 1 byte | stream, 4 bytes | length of payload, 2 bytes | payload

A frame with its header fits into one TLS record (16 KiB), so an urgent frame waits for at most one record.

    HELLO      each side's first frame: its identity and applied log index (`mesh.link.hello`)
    OPEN       opens a stream; flags: priority; payload: a header that is opaque to the multiplexer
    DATA       flags: priority, MORE (the message continues in the next frame), END (the sender has finished)
    RESET      aborts a stream in both directions; payload: a 1-byte reason
    WINDOW     payload: 4 bytes of flow-control credit; on stream 0 it applies to the priority in the flags
    NOTICE     a one-way message outside any stream; flags: priority and MORE
    PING       payload: 8 bytes
    PONG       echoes the payload of a PING
    GOAWAY     the sender opens no more streams; the link closes after the last one ends
    LAST_WORD  the reason for rejecting the peer permanently (`mesh.link.close_reason`)
    REPEAT     a one-way message that the receiver replays at an interval (`mesh.link.repeats`)

Source: the frame types of HTTP/2 (RFC 9113 section 6), without the ones that are not needed here.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from enum import IntEnum
from typing import NamedTuple

from mesh.errors import ProtocolError

FRAME_BYTES_MAX = 16 * 1024
HEADER_BYTES = 8
PAYLOAD_BYTES_MAX = FRAME_BYTES_MAX - HEADER_BYTES

HELLO_BYTES_MAX = 4096
OPEN_BYTES_MAX = 4096
CLOSE_REASON_BYTES_MAX = 256

_HEADER = struct.Struct(">BBIH")


class FrameKind(IntEnum):
    HELLO = 1
    OPEN = 2
    DATA = 3
    RESET = 4
    WINDOW = 5
    NOTICE = 6
    PING = 7
    PONG = 8
    GOAWAY = 9
    LAST_WORD = 10
    REPEAT = 11


DATA, NOTICE = int(FrameKind.DATA), int(FrameKind.NOTICE)
"""The two frequent kinds, for code that runs for every frame."""

PRIORITY_BITS = 0x03
MORE = 0x10
END = 0x20

_NO_FLAGS = frozenset({0})
_PRIORITY_FLAGS = frozenset({0, 1, 2})
_PRIORITY_MORE_FLAGS = _PRIORITY_FLAGS | {priority | MORE for priority in _PRIORITY_FLAGS}
_STREAM_MAX = 2**32 - 1

# For each kind: (allowed flags, minimum payload, maximum payload, lowest stream id, highest stream id).
_FRAME_RULES: dict[int, tuple[frozenset[int], int, int, int, int]] = {
    FrameKind.HELLO: (_NO_FLAGS, 1, HELLO_BYTES_MAX, 0, 0),
    FrameKind.OPEN: (_PRIORITY_FLAGS, 0, OPEN_BYTES_MAX, 1, _STREAM_MAX),
    FrameKind.DATA: (
        _PRIORITY_MORE_FLAGS | {flags | END for flags in _PRIORITY_MORE_FLAGS},
        0,
        PAYLOAD_BYTES_MAX,
        1,
        _STREAM_MAX,
    ),
    FrameKind.RESET: (_NO_FLAGS, 1, 1, 1, _STREAM_MAX),
    FrameKind.WINDOW: (_PRIORITY_FLAGS, 4, 4, 0, _STREAM_MAX),
    FrameKind.NOTICE: (_PRIORITY_MORE_FLAGS, 1, PAYLOAD_BYTES_MAX, 0, 0),
    FrameKind.PING: (_NO_FLAGS, 8, 8, 0, 0),
    FrameKind.PONG: (_NO_FLAGS, 8, 8, 0, 0),
    FrameKind.GOAWAY: (_NO_FLAGS, 0, 0, 0, 0),
    FrameKind.LAST_WORD: (_NO_FLAGS, 1, CLOSE_REASON_BYTES_MAX, 0, 0),
    FrameKind.REPEAT: (_NO_FLAGS, 6, PAYLOAD_BYTES_MAX, 0, 0),
}
_UNKNOWN: tuple[frozenset[int], int, int, int, int] = (frozenset(), 0, 0, 0, 0)


class Frame(NamedTuple):
    """A decoded frame. It is a tuple so that `tuple.__new__` can create it without a Python-level call."""

    kind: int
    flags: int
    stream: int
    payload: bytes


def encode_frame(kind: int, payload: bytes | memoryview = b"", *, stream: int = 0, flags: int = 0) -> bytes:
    return _HEADER.pack(kind, flags, stream, len(payload)) + payload


class FrameDecoder:
    """Splits a byte stream into frames, buffering at most one incomplete frame.

    Each header is validated before its payload is awaited. An invalid kind, flag or length closes the link, because the
    bytes after it cannot be parsed reliably.
    """

    def __init__(self) -> None:
        self._pending = b""

    def feed(self, received: bytes) -> Iterator[Frame]:
        """Add received bytes and yield each frame that they complete.

        Raises:
            ProtocolError: A frame is invalid. The decoder must not be used again.
        """
        if self._pending:
            received = self._pending + received
        position, size = 0, len(received)
        try:
            while size - position >= HEADER_BYTES:
                kind, flags, stream, length = _HEADER.unpack_from(received, position)
                allowed, shortest, longest, first, last = _FRAME_RULES.get(kind, _UNKNOWN)
                if flags not in allowed or not (shortest <= length <= longest and first <= stream <= last):
                    raise _invalid_frame(kind, flags, stream, length)
                start, end = position + HEADER_BYTES, position + HEADER_BYTES + length
                if end > size:
                    break
                position = end
                yield tuple.__new__(Frame, (kind, flags, stream, received[start:end]))
        finally:
            self._pending = received[position:]

    def remainder(self) -> bytes:
        """Return the buffered bytes of the incomplete frame."""
        return self._pending


def _invalid_frame(kind: int, flags: int, stream: int, length: int) -> ProtocolError:
    name = f"a {FrameKind(kind).name}" if kind in _FRAME_RULES else f"unknown kind {kind}"
    why = f"{name} with flags {flags:#x} and {length} bytes on stream {stream}"
    if length > PAYLOAD_BYTES_MAX:
        return ProtocolError("invalid frame", why=f"{why}; the limit is {PAYLOAD_BYTES_MAX}", code="limit.frame")
    return ProtocolError("invalid frame", why=why)
