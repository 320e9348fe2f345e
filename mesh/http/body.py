"""I/O-free decoders for HTTP bodies: fixed-length, chunked, and delimited by connection close.

llhttp is not used here. It reads on into the next request, which would leave pipelining unbounded and lose the first
bytes of an upgraded connection. It also does not report the size of chunk extensions or trailers.

Source: RFC 9112 §6–7.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from enum import Enum

from mesh.http.head import body_too_large, field_name
from mesh.http.limits import HttpLimits
from mesh.http.messages import Framing, HttpRefused, PeerGone, Signal

_CHUNK_LINE = re.compile(rb"([0-9A-Fa-f]{1,16})(;[\t\x20-\x7e\x80-\xff]*)?")
"""A chunk's size line. Whitespace around the size is rejected: RFC 9112 forbids it, and parsers disagree about it."""

CHUNK_SIZE_DIGITS_MAX = 16
_TRAILER_BYTES = bytes([9, *range(0x20, 0x7F), *range(0x80, 0x100)])


class Inbox:
    """A buffer of received bytes that are not parsed yet. The caller bounds it by not reading while it holds enough."""

    __slots__ = ("buffer", "ended")

    def __init__(self) -> None:
        self.buffer = bytearray()
        self.ended = False

    def feed(self, data: bytes) -> None:
        """Append received bytes; b"" means EOF."""
        if data:
            self.buffer += data
        else:
            self.ended = True

    def take(self, count: int) -> bytes:
        """Remove and return up to `count` bytes from the start of the buffer."""
        buffer = self.buffer
        if count >= len(buffer):
            self.buffer = bytearray()
            return bytes(buffer)
        with memoryview(buffer) as view:
            data = bytes(view[:count])
        del buffer[:count]
        return data

    def line(self, bytes_max: int, too_long: Callable[[], HttpRefused]) -> bytes | None:
        """Remove and return the next line without its CRLF, or return None if it is incomplete.

        Raises:
            HttpRefused: The line has a bare LF, or exceeds `bytes_max` (then `too_long` creates the error).
        """
        buffer = self.buffer
        end = buffer.find(b"\r\n", 0, bytes_max + 2)
        if end < 0:
            if buffer.find(b"\n", 0, bytes_max + 2) >= 0:
                raise HttpRefused("invalid line ending in the chunked body")
            if len(buffer) > bytes_max + 1:
                raise too_long()
            return None
        line = bytes(buffer[:end])
        del buffer[: end + 2]
        return line


class NoBody:
    """The decoder for a message without a body."""

    __slots__ = ()
    remaining = 0

    def next(self, inbox: Inbox) -> bytes | Signal:
        return Signal.END


class LengthBody:
    """The decoder for a body with a Content-Length."""

    __slots__ = ("remaining",)

    def __init__(self, length: int) -> None:
        self.remaining = length

    def next(self, inbox: Inbox) -> bytes | Signal:
        """Return the next bytes of the body, NEED_DATA, or END after the last byte.

        Raises:
            PeerGone: The peer closed early. The truncated body must not be treated as complete.
        """
        if not self.remaining:
            return Signal.END
        data = inbox.take(self.remaining)
        if not data:
            return _need_data(inbox)
        self.remaining -= len(data)
        return data


class _State(Enum):
    SIZE = "size"
    DATA = "data"
    DATA_END = "data-end"
    TRAILER = "trailer"
    DONE = "done"


class ChunkedBody:
    """The decoder for a chunked body. Chunk extensions and trailers are read and discarded."""

    __slots__ = (
        "_chunk_left",
        "_extension_bytes",
        "_limits",
        "_received",
        "_size_hint",
        "_size_max",
        "_state",
        "_trailer_bytes",
        "_trailer_fields",
    )
    remaining: None = None  # the length is unknown

    def __init__(self, limits: HttpLimits, size_max: int) -> None:
        self._limits = limits
        self._size_max = size_max
        self._size_hint = ""
        self._state = _State.SIZE
        self._chunk_left = 0
        self._received = 0
        self._extension_bytes = 0
        self._trailer_bytes = self._trailer_fields = 0

    def limit(self, size_max: int, hint: str) -> None:
        """Replace the size limit, and give its error a hint."""
        self._size_max, self._size_hint = size_max, hint

    def next(self, inbox: Inbox) -> bytes | Signal:
        """Return the next bytes of the body, NEED_DATA, or END after the trailer section.

        Raises:
            HttpRefused: The framing is invalid or a limit was exceeded.
            PeerGone: The peer closed before the end.
        """
        while True:
            match self._state:
                case _State.SIZE:
                    if not self._read_size(inbox):
                        return _need_data(inbox)
                case _State.DATA:
                    data = inbox.take(self._chunk_left)
                    if not data:
                        return _need_data(inbox)
                    self._chunk_left -= len(data)
                    if not self._chunk_left:
                        self._state = _State.DATA_END
                    return data
                case _State.DATA_END:
                    if not self._read_data_end(inbox):
                        return _need_data(inbox)
                case _State.TRAILER:
                    if not self._read_trailer(inbox):
                        return _need_data(inbox)
                case _State.DONE:
                    return Signal.END

    def _read_size(self, inbox: Inbox) -> bool:
        line = inbox.line(CHUNK_SIZE_DIGITS_MAX + self._limits.chunk_extension_bytes_max, _long_extensions)
        if line is None:
            return False
        match = _CHUNK_LINE.fullmatch(line)
        if match is None:
            raise HttpRefused("malformed chunk size")
        self._count_extension(match.group(2))
        size = int(match.group(1), 16)
        self._received += size
        if self._received > self._size_max:
            raise body_too_large(self._size_max, self._size_hint)
        self._chunk_left = size
        self._state = _State.DATA if size else _State.TRAILER
        return True

    def _count_extension(self, extension: bytes | None) -> None:
        if extension is None:
            return
        self._extension_bytes += len(extension)
        if (
            len(extension) > self._limits.chunk_extension_bytes_max
            or self._extension_bytes > self._limits.chunk_extensions_total_bytes_max
        ):
            raise _long_extensions()

    def _read_data_end(self, inbox: Inbox) -> bool:
        buffer = inbox.buffer
        if not b"\r\n".startswith(buffer[:2]):
            raise HttpRefused("chunk length does not match its declared size")
        if len(buffer) < 2:
            return False
        del buffer[:2]
        self._state = _State.SIZE
        return True

    def _read_trailer(self, inbox: Inbox) -> bool:
        line = inbox.line(self._limits.trailer_bytes_max, _long_trailer)
        if line is None:
            return False
        if not line:
            self._state = _State.DONE
            return True
        self._trailer_bytes += len(line) + 2
        self._trailer_fields += 1
        if self._trailer_bytes > self._limits.trailer_bytes_max or self._trailer_fields > self._limits.fields_max:
            raise _long_trailer()
        name, colon, value = line.partition(b":")
        if not colon or value.translate(None, _TRAILER_BYTES):
            raise HttpRefused("malformed trailer line")
        field_name(name)
        return True


class UntilCloseBody:
    """The decoder for a response body that ends when the connection closes (RFC 9112 6.3, case 8)."""

    __slots__ = ()
    remaining: None = None

    def next(self, inbox: Inbox) -> bytes | Signal:
        data = inbox.take(len(inbox.buffer))
        if not data:
            return Signal.END if inbox.ended else Signal.NEED_DATA
        return data


Body = NoBody | LengthBody | ChunkedBody | UntilCloseBody
NO_BODY = NoBody()


def body_of(framing: Framing, length: int, limits: HttpLimits, size_max: int) -> Body:
    """Return the body decoder for this framing. `size_max` limits a chunked body."""
    match framing:
        case Framing.NONE:
            return NO_BODY
        case Framing.LENGTH:
            return LengthBody(length)
        case Framing.CHUNKED:
            return ChunkedBody(limits, size_max)
        case Framing.UNTIL_CLOSE:
            return UntilCloseBody()


def _long_extensions() -> HttpRefused:
    return HttpRefused("chunk extensions are too large", status=413, code="limit.chunk-extension")


def _long_trailer() -> HttpRefused:
    return HttpRefused("the trailer section is too large", status=431, code="limit.trailer")


def _need_data(inbox: Inbox) -> Signal:
    if inbox.ended:
        raise PeerGone("the connection closed before the body was complete")
    return Signal.NEED_DATA
