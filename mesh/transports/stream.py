"""The byte-stream interface that every transport implements and that links run on."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, Protocol

RECEIVE_BYTES = 64 * 1024


class Losses(NamedTuple):
    """A connection's packet loss count and minimum round-trip time. Unknown values are zero."""

    lost: int = 0  # retransmissions minus reported duplicates; only changes are meaningful
    rtt_s_min: float = 0.0


class Stream(Protocol):
    """An ordered, bidirectional byte stream.

    One task may send while another receives, but two may not send, or receive, concurrently. Both operations raise
    `trio.ClosedResourceError` after `aclose`, and `trio.BrokenResourceError` if the connection breaks. There are
    deliberately no timeouts; callers use cancel scopes.
    """

    async def send_all(self, payload: bytes) -> None:
        """Send all bytes, and return once they have left this process. Buffering is bounded."""

    def try_send(self, payload: bytes) -> bool:
        """Send a small payload without blocking, and return whether all of it was sent.

        No task may be in `send_all`. After False, the caller must call `send_all`, which flushes the buffered remainder
        first and raises any connection error.
        """

    async def receive_some(self, bytes_max: int) -> bytes:
        """Return at least one byte, or b"" at EOF."""

    async def receive_each(self, callback: Callable[[bytes], None]) -> None:
        """Pass received data to `callback` as it arrives, until EOF.

        `callback` must not block, and may be called outside any trio task. Its exceptions are raised here.
        """

    def losses(self) -> Losses:
        """Return the connection's current packet loss statistics."""

    def as_bulk_stream(self) -> BulkStream | None:
        """Tune this stream for throughput instead of latency, and return it as a `BulkStream`.

        Return None if it is not a direct TCP connection, or if the process was nearly out of file descriptors when it
        opened.
        """

    async def aclose(self) -> None:
        """Close both directions immediately. Data already sent may still arrive. Closing twice is harmless."""


class BulkStream(Stream, Protocol):
    """A `Stream` for large messages, which can receive directly into the caller's buffer."""

    async def send_all(self, payload: bytes | memoryview) -> None: ...

    async def receive_into(self, buffer: memoryview) -> int:
        """Receive into the buffer, and return the number of bytes, or 0 at EOF.

        This does not yield to the event loop if data is available, so a caller that reads in a loop must yield itself.
        """


class Dialler(Protocol):
    """A function that opens an outbound byte stream to an address."""

    async def __call__(self, address: str) -> Stream:
        """Connect to the address and return the stream.

        Raises:
            UnreachableError: The connection failed, or the address is invalid.
        """
