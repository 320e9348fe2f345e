"""An I/O-free state machine that multiplexes streams and one-way messages over one connection.

Three priorities are served in strict order. Within a priority, one-way messages go first, and then the streams take
turns with one frame each. A frame is at most 16 KiB and the driver takes few at a time, so a heartbeat waits for only
one small write, however much bulk data is queued.

Each stream has a flow-control window, and so has each priority, so that unread bulk data cannot block a control call.
`MuxConfig` gives the sizes. Credit is returned as the reader consumes data. One-way messages need no window, because
they are handled on arrival.

The driver collects output with `take_frames` and input with `take_events`, in two independent tasks. All queues are
bounded. A peer that overflows one has violated the protocol and is disconnected.

Source: flow control as in HTTP/2 (RFC 9113 section 5.2); limits: yamux and libp2p (256 KiB, 256 streams).
"""

from __future__ import annotations

from collections import deque

from mesh.errors import ExhaustedError, ProtocolError
from mesh.link.framing import (
    DATA,
    END,
    MORE,
    OPEN_BYTES_MAX,
    PAYLOAD_BYTES_MAX,
    PRIORITY_BITS,
    Frame,
    FrameKind,
    encode_frame,
)
from mesh.link.keepalive import KeepAlive
from mesh.link.mux_events import (
    CloseWanted,
    GoawayReceived,
    LinkEnd,
    MuxConfig,
    MuxEvent,
    MuxStatistics,
    OneWayReceived,
    ResetReason,
    StreamData,
    StreamOpened,
    StreamReset,
    StreamWritable,
    too_many_calls,
)
from mesh.link.mux_state import OPEN_MARK, RESET_MARK, PriorityState, StreamState
from mesh.link.oneway import OneWayQueue
from mesh.link.priorities import PRIORITIES, Priority
from mesh.link.repeats import REPLAYED_S_MAX, Repeats
from mesh.machine import NO_DEADLINE


class Mux:
    """The stream multiplexer at one end of a link.

    Args:
        config: The limits and timeouts.
        dialled: Whether this side opened the connection. That side uses odd stream ids, and the other even ones.
        now: The monotonic time in seconds.
    """

    def __init__(self, config: MuxConfig, *, dialled: bool, now: float) -> None:
        self._config = config
        self._dialled = dialled
        self._next_stream = 1 if dialled else 2
        self._streams: dict[int, StreamState] = {}
        self._opened_by_peer = 0
        self._priorities = tuple(PriorityState(priority, config) for priority in Priority)
        self._urgent: deque[bytes] = deque()
        self._pong: bytes | None = None
        self.events: list[MuxEvent] = []
        """The pending events. `take_events` may add a `CloseWanted` to them if the link has finished draining."""
        self.keepalive = KeepAlive(config, now, pings_first=dialled)
        self.repeats = Repeats() if config.may_repeat else None
        self._unsent_opens = 0
        self.refused_calls = 0  # streams and unary calls that were refused by the concurrency limit
        self._draining_locally = False
        self._goaway_sent = False
        self._goaway_received = False
        self.draining = False
        """Whether either side has begun a graceful shutdown with GOAWAY."""
        self._close_requested = False
        self.calls = 0  # running calls without a stream, in both directions; draining waits for them
        self.bulk_calls = 0  # outgoing calls on bulk connections, which GOAWAY must not overtake

    # Local operations.

    def open_stream(self, priority: Priority, header: bytes, *, is_response: bool = False) -> int:
        """Open an outgoing stream and return its id. The header is sent before any data.

        Set `is_response` if the stream carries the response to a peer's call, which is allowed even on a draining link.
        """
        if len(header) > OPEN_BYTES_MAX:
            raise ExhaustedError(f"stream header too large ({len(header)} bytes)", why=f"the limit is {OPEN_BYTES_MAX}")
        if self.draining and not is_response:
            raise AssertionError("no stream may be opened on a draining link")
        if len(self._streams) - self._opened_by_peer >= self._config.streams_max:
            self.refused_calls += 1
            raise too_many_calls(self._config.streams_max)
        stream_id = self._next_free_id()
        stream = self._streams[stream_id] = StreamState(priority, self._config.initial_window_bytes)
        # The header is queued at the stream's priority, so opening a bulk stream never overtakes an urgent message. It
        # needs no flow control, because the number of streams is limited.
        stream.queue.append((memoryview(header), OPEN_MARK))
        self._unsent_opens += 1
        self._schedule(stream_id, stream)
        return stream_id

    def send(self, stream_id: int, payload: bytes, *, more: bool = False, end: bool = False) -> None:
        """Queue a message, or part of one if `more` is set. Callers check `queued_bytes` for backpressure."""
        stream = self._streams.get(stream_id)
        if stream is None:
            return  # the stream was just reset, and the caller has yet to see that event
        if stream.send_ended:
            raise AssertionError("nothing may be sent after the end")
        view, position = memoryview(payload), 0
        while len(view) - position > PAYLOAD_BYTES_MAX:
            stream.queue.append((view[position : position + PAYLOAD_BYTES_MAX], MORE))
            position += PAYLOAD_BYTES_MAX
        stream.queue.append((view[position:], (MORE if more else 0) | (END if end else 0)))
        stream.queued_bytes += len(payload)
        stream.send_ended = end
        self._schedule(stream_id, stream)

    def offer(self, stream_id: int, payload: bytes, queued_bytes_max: int) -> bool:
        """Queue a message like `send`, or return False if the stream's send queue is over the limit."""
        stream = self._streams.get(stream_id)
        if stream is not None and stream.queued_bytes > queued_bytes_max:
            return False
        if stream is None or stream.send_ended or len(payload) > PAYLOAD_BYTES_MAX:
            self.send(stream_id, payload)
            return True
        stream.queue.append((payload, 0))
        stream.queued_bytes += len(payload)
        if not stream.scheduled:
            stream.scheduled = True
            self._priorities[stream.priority].ready.append(stream_id)
        return True

    def queued_bytes(self, stream_id: int) -> int:
        """Return the number of bytes in the stream's send queue."""
        return stream.queued_bytes if (stream := self._streams.get(stream_id)) else 0

    def watch_writable(self, stream_id: int) -> None:
        """Request one `StreamWritable` event for the next time that the stream's send queue empties."""
        if (stream := self._streams.get(stream_id)) is not None:
            stream.watched = True

    def consumed(self, stream_id: int, count: int) -> bool:
        """Record that the reader has consumed `count` bytes, and queue flow-control credit for the peer when due.

        Return whether control frames, such as that credit, are waiting to be sent.
        """
        stream = self._streams.get(stream_id)
        if stream is None or count == 0:
            return bool(self._urgent)
        stream.unread_bytes -= count
        if stream.unread_bytes < 0:
            raise AssertionError("more was consumed than had arrived")
        self._return_credit(stream.priority, count)
        if not stream.end_received:
            stream.uncredited_bytes += count
            is_due = stream.uncredited_bytes * 4 >= self._config.initial_window_bytes  # no window is smaller
            if is_due and (credit := self._priorities[stream.priority].take_credit(stream)):
                self._queue_urgent(encode_frame(FrameKind.WINDOW, credit.to_bytes(4, "big"), stream=stream_id))
        return bool(self._urgent)

    def minimize_buffering(self, stream_id: int) -> None:
        """Minimize a stream's buffering: keep its receive window just large enough that its reader stays busy."""
        if (stream := self._streams.get(stream_id)) is not None:
            stream.minimal_buffering = True

    def reset(self, stream_id: int, reason: ResetReason) -> None:
        """Abort a stream in both directions and drop its queued data. An unknown stream id is ignored."""
        if stream_id in self._streams:
            self._queue_urgent(encode_frame(FrameKind.RESET, bytes([reason]), stream=stream_id))
            self._forget(stream_id)

    def finish(self, stream_id: int) -> None:
        """Close a stream once its queued data is sent, and discard further incoming data."""
        stream = self._streams.get(stream_id)
        if stream is None:
            return
        if not stream.queue:
            self.reset(stream_id, ResetReason.CANCELLED)
            return
        stream.discards = True
        stream.send_ended = True
        stream.queue.append((memoryview(b""), RESET_MARK))
        self._schedule(stream_id, stream)
        self.consumed(stream_id, stream.unread_bytes)

    def was_sent(self, stream_id: int) -> bool:
        """Return whether any frame of the stream may have been sent. If not, the peer does not know the stream."""
        stream = self._streams.get(stream_id)
        return stream is None or not stream.queue or stream.queue[0][1] != OPEN_MARK

    def send_oneway(self, priority: Priority, payload: bytes) -> bool:
        """Queue a one-way message for the peer. Return False if the send queue for its priority is full."""
        return self._priorities[priority].oneways.put(payload)

    def repeat(self, now: float, topic: int, payload: bytes, every_s: float) -> bool:
        """Offer a one-way message that is sent every `every_s`. Return False if it needs `send_oneway` instead."""
        if self.repeats is None or not self.repeats.fits(topic, payload, every_s):
            return False
        if len(self._urgent) >= self._config.oneways_max:
            return False  # the path is stalled, and the one-way queue drops what does not fit
        if (frame := self.repeats.offer(now, topic, payload, every_s)) is not None:
            self._queue_urgent(encode_frame(FrameKind.REPEAT, frame))
        return True

    def tick_repeats(self, now: float) -> None:
        """Withdraw the messages that are no longer offered, and replay the peer's unless it may be gone."""
        if self.repeats is None:
            return
        withdrawals, replays = self.repeats.take_withdrawals(now), self.repeats.take_replays(now)
        if self.draining:
            return
        for frame in withdrawals:
            self._queue_urgent(encode_frame(FrameKind.REPEAT, frame))
        if now < min(self.keepalive.overdue_at(), self.keepalive.last_heard + REPLAYED_S_MAX):
            self.events += [OneWayReceived(Priority.CONSENSUS, message) for message in replays]

    def oneway_queue(self, priority: Priority) -> OneWayQueue:
        """Return the send queue of one-way messages for this priority. The caller must not modify it."""
        return self._priorities[priority].oneways

    def drain(self) -> None:
        """Begin a graceful close: stop opening streams and send GOAWAY.

        A `CloseWanted` event follows once both sides have sent GOAWAY and all calls have ended.
        """
        if not self._draining_locally:
            self._draining_locally = self.draining = True
            self._close_if_drained()

    def statistics(self) -> MuxStatistics:
        queued = sum(stream.queued_bytes for stream in self._streams.values())
        queued += sum(state.oneways.queued_bytes for state in self._priorities)
        return MuxStatistics(len(self._streams) + self.calls, queued, self.keepalive.rtt_s, self.draining)

    # Incoming frames.

    def receive(self, now: float, frame: Frame) -> None:
        """Process one received frame.

        Raises:
            ProtocolError: The peer violated the protocol, and the link must be closed.
        """
        self.keepalive.last_heard = now
        match frame.kind:
            case FrameKind.NOTICE:  # by far the most frequent kind, and latency-sensitive
                priority = PRIORITIES[frame.flags & PRIORITY_BITS]
                oneways, message = self._priorities[priority].oneways, frame.payload
                if frame.flags & MORE or oneways.fragments:
                    assembled = oneways.add_fragment(message, frame.flags)
                    if assembled is None:
                        return
                    message = assembled
                self.events.append(tuple.__new__(OneWayReceived, (priority, message)))
            case FrameKind.DATA:
                self.receive_data(now, frame)
            case FrameKind.OPEN:
                self._receive_open(frame)
            case FrameKind.WINDOW:
                self._receive_window(frame)
            case FrameKind.RESET:
                if frame.stream in self._streams:
                    self._forget(frame.stream)
                    self.events.append(StreamReset(frame.stream, frame.payload[0]))
            case FrameKind.PING:
                self._pong = frame.payload  # the newest is enough: a peer that floods gets one answer
            case FrameKind.PONG:
                self.keepalive.receive_pong(now, frame.payload)
            case FrameKind.REPEAT if self.repeats is not None:
                if message := self.repeats.receive(now, frame.payload):
                    self.events.append(OneWayReceived(Priority.CONSENSUS, message))
            case FrameKind.GOAWAY:
                self._goaway_received = self.draining = True
                self.events.append(GoawayReceived())
                self._close_if_drained()
            case _:
                raise ProtocolError("unexpected frame", why=f"{FrameKind(frame.kind).name} after the handshake")

    def _receive_open(self, frame: Frame) -> None:
        stream_id = frame.stream
        if (stream_id % 2 == 1) is self._dialled:
            raise ProtocolError("unexpected frame", why="the peer opened a stream with an id reserved for this node")
        if stream_id in self._streams:
            raise ProtocolError("unexpected frame", why="the peer opened a stream twice")
        if self._opened_by_peer >= self._config.streams_max:
            self.refused_calls += 1
            self._queue_urgent(encode_frame(FrameKind.RESET, bytes([ResetReason.LIMIT]), stream=stream_id))
            return
        priority = Priority(frame.flags & PRIORITY_BITS)
        self._streams[stream_id] = StreamState(priority, self._config.initial_window_bytes)
        self._opened_by_peer += 1
        self.events.append(StreamOpened(stream_id, priority, frame.payload))

    def receive_data(self, now: float, frame: Frame) -> None:
        """Process a DATA frame, as `receive` does."""
        self.keepalive.last_heard = now
        _, flags, stream_id, payload = frame
        size = len(payload)
        stream = self._streams.get(stream_id)
        if stream is None:
            # This is legitimate if the frame was in flight when this side reset or refused the stream. It still counts
            # against its priority's window.
            self._priorities[flags & PRIORITY_BITS].debit(size)
            self._return_credit(Priority(flags & PRIORITY_BITS), size)
            return
        if stream.end_received:
            raise ProtocolError("unexpected frame", why="data after the end of a stream")
        if flags & PRIORITY_BITS != stream.priority:
            raise ProtocolError("unexpected frame", why="a stream changed its priority")
        if size > stream.receive_window:
            raise ProtocolError("the peer exceeded a stream's flow-control window", code="limit.window")
        self._priorities[flags & PRIORITY_BITS].debit(size)
        stream.receive_window -= size
        stream.unread_bytes += size
        end = stream.end_received = flags & END != 0
        if stream.discards:
            self.consumed(stream_id, size)
        else:
            self.events.append(tuple.__new__(StreamData, (stream_id, payload, flags & MORE != 0, end)))
        if end and stream.end_sent:
            self._forget(stream_id)

    def _receive_window(self, frame: Frame) -> None:
        credit = int.from_bytes(frame.payload, "big")
        if frame.stream == 0:
            state = self._priorities[frame.flags & PRIORITY_BITS]
            state.send_window += credit
            if state.send_window > self._config.priority_window_bytes:
                raise ProtocolError("the peer acknowledged more than was sent", why="invalid priority window")
            blocked, state.blocked = state.blocked, {}
            for stream_id in blocked:
                if (stream := self._streams.get(stream_id)) is not None:
                    self._schedule(stream_id, stream)
            return
        if (stream := self._streams.get(frame.stream)) is not None:
            stream.send_window += credit
            if stream.send_window > self._config.stream_window_bytes:
                raise ProtocolError("the peer acknowledged more than was sent", why="invalid stream window")
            self._schedule(frame.stream, stream)

    # Time.

    def tick(self, now: float) -> None:
        """Run the keepalive timers: queue a ping if one is due, or request a close if the peer stays silent."""
        if self._close_requested:
            return
        payload = self.keepalive.tick(now)
        if self.keepalive.is_dead(now):
            self._request_close(LinkEnd.SILENT)
        elif payload is not None:
            self._queue_urgent(encode_frame(FrameKind.PING, payload))

    def next_deadline(self) -> float:
        return NO_DEADLINE if self._close_requested else self.keepalive.next_deadline()

    # Output.

    def take_events(self) -> tuple[MuxEvent, ...]:
        """Return and clear the pending events, oldest first."""
        if self.draining:
            self._close_if_drained()
        events = tuple(self.events)
        self.events.clear()
        return events

    def take_frames(self, bytes_max: int) -> bytes:
        """Return about `bytes_max` bytes of frames to send: control frames first, then the others by priority.

        The result overshoots by at most one frame. Call this again only after the kernel has accepted these bytes, so
        that urgent frames queued in the meantime go first.
        """
        parts: list[bytes] = []
        size = 0
        if self._pong is not None:
            parts.append(encode_frame(FrameKind.PONG, self._pong))
            self._pong = None
        while self._urgent:
            parts.append(self._urgent.popleft())
            size += len(parts[-1])
        for state in self._priorities:
            while size < bytes_max and (state.oneways.queue or state.ready):
                frame = state.oneways.next_frame() if state.oneways.queue else self._next_stream_frame(state)
                if frame is not None:
                    parts.append(frame)
                    size += len(frame)
        if self.draining and self._goaway_due():
            self._goaway_sent = True
            parts.append(encode_frame(FrameKind.GOAWAY))
        return b"".join(parts)

    def has_frames(self) -> bool:
        """Return whether frames are queued for sending. Flow control may still hold some of them back."""
        for priority in self._priorities:
            if priority.ready or priority.oneways.queue:
                return True
        return bool(self._urgent) or self._pong is not None or (self.draining and self._goaway_due())

    def _goaway_due(self) -> bool:
        """Return whether a connection that is closing gracefully should send its GOAWAY frame now.

        GOAWAY promises the peer that no more calls follow, so all queued calls must be sent first.
        """
        due = self._draining_locally and not self._goaway_sent and not self._unsent_opens and not self.bulk_calls
        return due and not any(priority.oneways.queue for priority in self._priorities)

    def _next_stream_frame(self, state: PriorityState) -> bytes | None:
        """Return the next stream's next frame, trimmed to the flow-control windows, or None if it cannot send now."""
        stream_id = state.ready.popleft()
        stream = self._streams.get(stream_id)
        if stream is None:
            return None
        stream.scheduled = False
        if not stream.queue:
            return None
        view, flags = stream.queue[0]
        if flags == OPEN_MARK:
            stream.queue.popleft()
            self._unsent_opens -= 1
            self._schedule(stream_id, stream)
            return encode_frame(FrameKind.OPEN, view, stream=stream_id, flags=stream.priority)
        if flags == RESET_MARK:
            self._forget(stream_id)
            return encode_frame(FrameKind.RESET, bytes([ResetReason.CANCELLED]), stream=stream_id)
        size = len(view)
        if size <= stream.send_window and size <= state.send_window:
            stream.queue.popleft()
        elif size := min(stream.send_window, state.send_window):
            stream.queue[0] = (view[size:], flags)
            view, flags = view[:size], MORE
        else:
            if stream.send_window > 0:
                state.blocked[stream_id] = None
            return None
        stream.send_window -= size
        state.send_window -= size
        stream.queued_bytes -= size
        frame = encode_frame(DATA, view, stream=stream_id, flags=flags | stream.priority)
        if stream.queue:
            self._schedule(stream_id, stream)
        elif stream.watched:
            stream.watched = False
            self.events.append(StreamWritable(stream_id))
        if flags & END:
            stream.end_sent = True
            if stream.end_received:
                self._forget(stream_id)
        return frame

    # Book-keeping.

    def _next_free_id(self) -> int:
        while self._next_stream in self._streams:
            self._next_stream = self._next_stream + 2
        stream_id = self._next_stream
        self._next_stream = stream_id + 2 if stream_id + 2 < 2**32 else (1 if self._dialled else 2)
        return stream_id

    def _schedule(self, stream_id: int, stream: StreamState) -> None:
        if stream.queue and not stream.scheduled:
            stream.scheduled = True
            self._priorities[stream.priority].ready.append(stream_id)

    def _return_credit(self, priority: Priority, count: int) -> None:
        if credit := self._priorities[priority].release(count):
            self._queue_urgent(encode_frame(FrameKind.WINDOW, credit.to_bytes(4, "big"), flags=priority))

    def _forget(self, stream_id: int) -> None:
        stream = self._streams.pop(stream_id)
        if stream.queue and stream.queue[0][1] == OPEN_MARK:
            self._unsent_opens -= 1
        if (stream_id % 2 == 1) is not self._dialled:
            self._opened_by_peer -= 1
        self._priorities[stream.priority].forget(stream)
        self._return_credit(stream.priority, stream.unread_bytes)
        self._close_if_drained()

    def _queue_urgent(self, frame: bytes) -> None:
        if len(self._urgent) >= self._config.urgent_frames_max:
            self._request_close(LinkEnd.FLOODED)
            return
        self._urgent.append(frame)

    def _close_if_drained(self) -> None:
        is_idle = self._draining_locally and self._goaway_received and not self._streams and not self.calls
        if is_idle and not any(isinstance(event, OneWayReceived) for event in self.events):  # may be a unary call
            self._request_close(LinkEnd.DRAINED)

    def _request_close(self, reason: LinkEnd) -> None:
        if not self._close_requested:
            self._close_requested = True
            self.events.append(CloseWanted(reason))
