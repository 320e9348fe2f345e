"""Frames: what a link's byte stream is cut into.

    kind, 1 byte | flags, 1 byte | stream, 4 bytes | length of payload, 2 bytes | payload

A frame with its header fits into one TLS record (16 KiB), so that whatever is urgent waits for one record at most.

    HELLO    the first frame of each side: who I am, how far my ledger is (`mesh.link.link`)
    OPEN     a new stream; flags: lane; payload: its header, meaning nothing to the mux
    DATA     flags: lane; MORE: the message goes on in the next frame; END: nothing follows from this side
    RESET    the stream is over for both sides at once; payload: 1 byte of reason
    WINDOW   payload: 4 bytes of credit; stream 0: for the link, flags: lane
    NOTICE   flags: lane and MORE; a message that belongs to no stream and gets no answer
    PING     payload: 8 bytes that PONG returns
    PONG
    GOAWAY   I open no more streams here; the link closes when the last has ended
    LAST_WORD  why I close the link for good (`mesh.link.close_reason`)

Source: the frame types of HTTP/2 (RFC 9113 section 6), without what both ends here do not need.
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
LAST_WORD_BYTES_MAX = 256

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


LANE_BITS = 0x03
MORE = 0x10
END = 0x20

_NO_FLAGS = frozenset({0})
_LANES = frozenset({0, 1, 2})
_LANES_MORE = _LANES | {lane | MORE for lane in _LANES}
_STREAM_MAX = 2**32 - 1

# What each kind may carry: (its flags, payload at least, payload at most, stream at least, stream at most).
_SHAPE: dict[int, tuple[frozenset[int], int, int, int, int]] = {
    FrameKind.HELLO: (_NO_FLAGS, 1, HELLO_BYTES_MAX, 0, 0),
    FrameKind.OPEN: (_LANES, 0, OPEN_BYTES_MAX, 1, _STREAM_MAX),
    FrameKind.DATA: (_LANES_MORE | {flags | END for flags in _LANES_MORE}, 0, PAYLOAD_BYTES_MAX, 1, _STREAM_MAX),
    FrameKind.RESET: (_NO_FLAGS, 1, 1, 1, _STREAM_MAX),
    FrameKind.WINDOW: (_LANES, 4, 4, 0, _STREAM_MAX),
    FrameKind.NOTICE: (_LANES_MORE, 1, PAYLOAD_BYTES_MAX, 0, 0),
    FrameKind.PING: (_NO_FLAGS, 8, 8, 0, 0),
    FrameKind.PONG: (_NO_FLAGS, 8, 8, 0, 0),
    FrameKind.GOAWAY: (_NO_FLAGS, 0, 0, 0, 0),
    FrameKind.LAST_WORD: (_NO_FLAGS, 1, LAST_WORD_BYTES_MAX, 0, 0),
}
_UNKNOWN: tuple[frozenset[int], int, int, int, int] = (frozenset(), 0, 0, 0, 0)


class Frame(NamedTuple):
    """A tuple: one is made for every frame that arrives, by `tuple.__new__`, which is no call of Python's."""

    kind: int
    flags: int
    stream: int
    payload: bytes


def encode_frame(kind: int, payload: bytes | memoryview = b"", *, stream: int = 0, flags: int = 0) -> bytes:
    """One frame, ready to be sent."""
    return _HEADER.pack(kind, flags, stream, len(payload)) + payload


class FrameDecoder:
    """Bytes in, frames out; never holds more than one incomplete frame.

    A header is judged as soon as it is whole, before the payload is waited for: an unknown kind, a flag or a length
    that its kind does not allow ends the link, since nothing after it could be read rightly.
    """

    def __init__(self) -> None:
        self._pending = b""

    def feed(self, received: bytes) -> Iterator[Frame]:
        """Every frame that these bytes complete.

        Raises:
            ProtocolError: The bytes are no frames. The decoder must not be used any further.
        """
        if self._pending:
            received = self._pending + received
        position, size = 0, len(received)
        try:
            while size - position >= HEADER_BYTES:
                kind, flags, stream, length = _HEADER.unpack_from(received, position)
                allowed, shortest, longest, first, last = _SHAPE.get(kind, _UNKNOWN)
                if flags not in allowed or not (shortest <= length <= longest and first <= stream <= last):
                    raise _no_frame(kind, flags, stream, length)
                start, end = position + HEADER_BYTES, position + HEADER_BYTES + length
                if end > size:
                    break
                position = end
                yield tuple.__new__(Frame, (kind, flags, stream, received[start:end]))
        finally:
            self._pending = received[position:]

    def remainder(self) -> bytes:
        """What was fed and is no whole frame yet."""
        return self._pending


def _no_frame(kind: int, flags: int, stream: int, length: int) -> ProtocolError:
    name = f"a {FrameKind(kind).name}" if kind in _SHAPE else f"unknown kind {kind}"
    why = f"{name} with flags {flags:#x} and {length} bytes on stream {stream}"
    if length > PAYLOAD_BYTES_MAX:
        return ProtocolError("invalid frame", why=f"{why}; the limit is {PAYLOAD_BYTES_MAX}", code="limit.frame")
    return ProtocolError("invalid frame", why=why)
