"""The async interface to a link's bidirectional streams, which carry whole messages or raw bytes."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import NoReturn

import trio

from mesh.link.carrier import Carrier
from mesh.link.mux_events import MESSAGE_BYTES_MAX, ResetReason, StreamData
from mesh.link.priorities import Priority

STREAM_QUEUE_BYTES = 128 * 1024
"""A sender blocks while more than this many bytes are queued on its stream."""

MINIMAL_QUEUE_BYTES = 0
"""The queue limit of a stream that carries a relayed link: one write at a time, so that urgent frames wait little."""

ASSEMBLED_BYTES_MAX = 16 * 1024 * 1024
"""The most bytes of partially received messages that a link may hold, over all its streams."""

LARGE_BYTES = 256 * 1024


class LargeCallLimiter:
    """Limits a link's concurrent outgoing calls that have a large request or response. Further calls wait.

    Each end then buffers at most 14 MiB of them, which leaves room for small messages under `ASSEMBLED_BYTES_MAX`.
    Requests and responses have separate limits, because one direction may be idle while the other is saturated.
    """

    def __init__(self) -> None:
        self._responses, self._bulk, self._urgent = trio.Semaphore(6), trio.Semaphore(6), trio.Semaphore(2)

    def semaphore_for(
        self, priority: Priority, request_bytes: int, *, has_large_response: bool
    ) -> trio.Semaphore | None:
        """Return the semaphore that limits how many large RPCs like this one run at once, or None for a small RPC."""
        if request_bytes > LARGE_BYTES:
            return self._bulk if priority is Priority.BULK else self._urgent
        return self._responses if has_large_response else None


class StreamBroken(trio.BrokenResourceError):
    """The stream ended early: it was reset with a `reason`, or its link closed and `reason` is None."""

    def __init__(self, reason: int | None, why: str) -> None:
        super().__init__(why)
        self.reason = reason
        self.why = why


class MuxStream:
    """One multiplexed stream of a link, for messages or raw bytes. It allows one reader and one writer at a time."""

    def __init__(self, link: Carrier, stream_id: int, priority: Priority, header: bytes) -> None:
        self._link = link
        self._id = stream_id
        self.priority = priority
        self.header = header
        self._received: deque[tuple[bytes, bool]] = deque()  # (payload, more)
        self._end_received = False
        self._end_sent = False
        self._broken: tuple[int | None, str] | None = None
        self._closed = False
        self._queue_bytes = STREAM_QUEUE_BYTES
        self._readable = trio.lowlevel.ParkingLot()
        self._writable = trio.lowlevel.ParkingLot()
        self.on_data: Callable[[bytes], bool] | None = None
        """Gets each payload that arrives while none is buffered. If it returns True, the reader never sees it."""
        self.on_ready: Callable[[], None] | None = None  # called when data is buffered, or the stream ends or breaks
        self.on_broken: Callable[[], None] | None = None  # called once, when the stream breaks
        self.on_closed: Callable[[], None] | None = None  # called once, when the stream is closed locally

    async def send(self, payload: bytes, *, end: bool = False) -> None:
        """Queue one message, first waiting while the stream's send queue is over its limit."""
        await self._wait_writable()
        self._link.mux.send(self._id, payload, end=end)
        self._end_sent = end
        self._link.wake()

    def queue(self, payload: bytes) -> Carrier | None:
        """Queue one message and return the link, which the caller must flush. Return None if `send` is needed."""
        link = self._link
        if self._broken is not None or self._closed:
            return None
        if (pace := link.frame_pace) is not None:
            if pace.must_wait(now := trio.current_time()):
                return None
            pace.reserve(now, len(payload))
        return link if link.mux.offer(self._id, payload, self._queue_bytes) else None

    async def send_paced(self, payload: bytes) -> None:
        """Send like `send`. On an untrusted node, first wait until the peer's limit on small frames allows it."""
        if (pace := self._link.frame_pace) is not None and (wait_s := pace.reserve(trio.current_time(), len(payload))):
            await trio.sleep(wait_s)
        await self.send(payload)

    async def wait_sent(self) -> bool:
        """Wait until the link has taken all queued data, which a reset would drop. Return False if the stream ends."""
        while self._broken is None and not self._closed:
            if not self._link.mux.queued_bytes(self._id):
                return True
            self._link.mux.watch_writable(self._id)
            await self._writable.park()
        return False

    async def receive(self, bytes_max: int) -> bytes | None:
        """Return the next complete message, or None at the end of the stream.

        Raises:
            StreamBroken: The stream was reset or its link closed. The reason is LIMIT for a message over `bytes_max`.
        """
        parts: list[bytes] = []
        size = 0
        try:
            while True:
                fragment = await self._next_fragment()
                if fragment is None:
                    if parts:
                        self._abort(ResetReason.PROTOCOL)
                    return None
                payload, more = fragment
                if not parts and not more:
                    if len(payload) > bytes_max:
                        self._abort(ResetReason.LIMIT)
                    return payload
                parts.append(payload)
                size += len(payload)
                self._link.assembled_bytes += len(payload)
                if size > bytes_max or self._link.assembled_bytes > ASSEMBLED_BYTES_MAX:
                    self._abort(ResetReason.LIMIT)
                if not more:
                    return b"".join(parts)
        finally:
            self._link.assembled_bytes -= size

    async def receive_some(self, bytes_max: int) -> bytes:
        """Return up to `bytes_max` bytes, ignoring message boundaries, or b"" at the end of the stream."""
        while True:
            fragment = await self._next_fragment(bytes_max)
            if fragment is None:
                return b""
            if fragment[0]:
                return fragment[0]

    @property
    def readable(self) -> bool:
        """Whether `receive_some` may return or raise without waiting."""
        return bool(self._received) or self._end_received or self._broken is not None

    def is_usable(self) -> bool:
        """Return whether an idle stream can take a request: nothing has arrived on it, and its link still answers."""
        return not (self.readable or self._link.is_silent())

    def receive_now(self, bytes_max: int) -> bytes | None:
        """Return buffered bytes, or None. Only `receive_some` reports the end of the stream, or its error."""
        return (self._take_fragment(bytes_max)[0] or None) if self._received else None

    def end(self) -> None:
        """Close the sending direction. The peer may continue to send."""
        if not self._end_sent and not self._closed and self._broken is None:
            self._end_sent = True
            self._link.mux.send(self._id, b"", end=True)
            self._link.wake()

    def reset(self, reason: ResetReason) -> None:
        """Abort the stream in both directions, unless it is already closed."""
        if not self._closed:
            self._close()
            self._link.mux.reset(self._id, reason)
            self._link.wake()

    def close(self) -> None:
        """Close the stream. Queued data is still sent, and further incoming data is discarded."""
        if self._closed:
            return
        self._close()
        if not (self._end_sent and self._end_received):
            self._link.mux.finish(self._id)
            self._link.wake()

    def minimize_buffering(self) -> None:
        """Make this stream buffer as little as possible in both directions.

        Use this when the stream relays a connection between two nodes, because buffered data would delay that
        connection's urgent frames.
        """
        self._queue_bytes = MINIMAL_QUEUE_BYTES
        self._link.mux.minimize_buffering(self._id)

    def was_sent(self) -> bool:
        """Return whether any frame of this stream may have reached the peer."""
        return self._link.mux.was_sent(self._id)

    @property
    def broken(self) -> bool:
        """Whether the peer has reset the stream or the link has closed."""
        return self._broken is not None

    @property
    def is_at_eof(self) -> bool:
        return self._end_received and not self._received

    # Called by the link.

    def feed(self, event: StreamData) -> None:
        _, payload, more, end = event
        if self.on_data is not None and payload and not (self._received or end) and self.on_data(payload):
            if self._link.mux.consumed(self._id, len(payload)):
                self._link.wake()
            return
        if payload or not end:
            self._received.append((payload, more))
        self._end_received = end
        self._readable.unpark_all()
        if self.on_ready is not None:
            self.on_ready()

    def notify_writable(self) -> None:
        self._writable.unpark_all()

    def fail(self, reason: int | None, why: str) -> None:
        if self._broken is None:
            self._broken = (reason, why)
            self._unpark()
            if self.on_ready is not None:
                self.on_ready()
            if self.on_broken is not None:
                self.on_broken()

    def _close(self) -> None:
        self._closed = True
        self._link.forget(self._id)
        self._unpark()
        if self.on_closed is not None:
            self.on_closed()

    def _unpark(self) -> None:
        self._readable.unpark_all()
        self._writable.unpark_all()

    async def _next_fragment(self, bytes_max: int = MESSAGE_BYTES_MAX) -> tuple[bytes, bool] | None:
        while not self._received:
            if self._closed:
                raise trio.ClosedResourceError("the stream was closed locally")
            if self._end_received:
                await trio.lowlevel.checkpoint()
                return None
            if self._broken is not None:
                raise StreamBroken(*self._broken)
            await self._readable.park()
        return self._take_fragment(bytes_max)

    def _take_fragment(self, bytes_max: int) -> tuple[bytes, bool]:
        payload, more = self._received.popleft()
        if len(payload) > bytes_max:
            self._received.appendleft((payload[bytes_max:], more))
            payload, more = payload[:bytes_max], True
        if self._link.mux.consumed(self._id, len(payload)):
            self._link.wake()
        return payload, more

    async def _wait_writable(self) -> None:
        while self._broken is None and not self._closed:
            if self._link.mux.queued_bytes(self._id) <= self._queue_bytes:
                return
            self._link.mux.watch_writable(self._id)
            await self._writable.park()
        if self._closed:
            raise trio.ClosedResourceError("the stream was closed locally")
        raise StreamBroken(*(self._broken or (None, "the stream failed")))

    def _abort(self, reason: ResetReason) -> NoReturn:
        self.reset(reason)
        raise StreamBroken(reason, f"stream reset locally (reason {reason})")
