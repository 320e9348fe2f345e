"""Queueing, fragmentation and reassembly of one-way messages, which belong to no stream."""

from __future__ import annotations

from collections import deque

from mesh.errors import ExhaustedError, ProtocolError
from mesh.link.framing import MORE, PAYLOAD_BYTES_MAX, FrameKind, encode_frame
from mesh.link.mux_events import MESSAGE_BYTES_MAX, MuxConfig
from mesh.link.priorities import Priority


class OneWayQueue:
    """The one-way messages of one priority: a bounded send queue, and at most one partially received message."""

    def __init__(self, priority: Priority, config: MuxConfig) -> None:
        self._priority = priority
        self._config = config
        self.queue: deque[memoryview] = deque()  # outgoing messages
        self.fragments = bytearray()  # the fragments received so far
        self.queued_bytes = 0
        self.queued = 0  # the total number of messages ever queued
        self.sent = 0

    def put(self, payload: bytes) -> bool:
        """Queue a message. Return False if the queue is full."""
        if len(payload) > MESSAGE_BYTES_MAX:
            raise ExhaustedError(f"message too large ({len(payload)} bytes)", why=f"the limit is {MESSAGE_BYTES_MAX}")
        full = len(self.queue) >= self._config.oneways_max
        if full or self.queued_bytes + len(payload) > self._config.oneway_bytes_max:
            return False
        self.queue.append(memoryview(payload))
        self.queued_bytes += len(payload)
        self.queued += 1
        return True

    def next_frame(self) -> bytes:
        """Remove and return the next frame to send. The queue must not be empty."""
        view = self.queue.popleft()
        if len(view) <= PAYLOAD_BYTES_MAX:
            self.sent += 1
            self.queued_bytes -= len(view)
            return encode_frame(FrameKind.NOTICE, view, flags=self._priority)
        self.queue.appendleft(view[PAYLOAD_BYTES_MAX:])
        self.queued_bytes -= PAYLOAD_BYTES_MAX
        return encode_frame(FrameKind.NOTICE, view[:PAYLOAD_BYTES_MAX], flags=self._priority | MORE)

    def add_fragment(self, payload: bytes, flags: int) -> bytes | None:
        """Add a received fragment, and return the message once complete. Single-frame messages may bypass this."""
        if len(self.fragments) + len(payload) > MESSAGE_BYTES_MAX:
            raise ProtocolError("incoming message too large", why=f"the limit is {MESSAGE_BYTES_MAX} bytes")
        if flags & MORE:
            self.fragments += payload
            return None
        message = bytes(self.fragments) + payload
        self.fragments.clear()
        return message
