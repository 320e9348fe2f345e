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
    END,
    LANE_BITS,
    MORE,
    OPEN_BYTES_MAX,
    PAYLOAD_BYTES_MAX,
    Frame,
    FrameKind,
    encode_frame,
)
from mesh.link.keepalive import KeepAlive
from mesh.link.mux_events import (
    CloseWanted,
    LinkEnd,
    MuxConfig,
    MuxEvent,
    MuxStatistics,
    OneWayReceived,
    PeerRetired,
    ResetReason,
    StreamData,
    StreamOpened,
    StreamReset,
    StreamWritable,
    too_many_calls,
)
from mesh.link.mux_state import OPEN_MARK, RESET_MARK, PriorityState, StreamState
from mesh.link.oneway import OneWayQueue
from mesh.link.priorities import LANES, Priority
from mesh.link.repeats import REPLAYED_S_MAX, Repeats
from mesh.machine import ASLEEP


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
        self._lanes = tuple(PriorityState(lane, config) for lane in Priority)
        self._urgent: deque[bytes] = deque()
        self._pong: bytes | None = None
        self.events: list[MuxEvent] = []
        """The pending events. `take_events` may add a `CloseWanted` to them if the link has finished draining."""
        self.time = KeepAlive(config, now, first=dialled)
        self.repeats = Repeats() if config.may_repeat else None
        self._unsent_opens = 0
        self.over_limit = 0  # streams and unary calls that were refused by the concurrency limit
        self._retired_here = False
        self._goaway_sent = False
        self._retired_there = False
        self.retiring = False
        """Whether either side has begun a graceful shutdown with GOAWAY."""
        self._close_wanted = False
        self.calls = 0  # running calls without a stream, in both directions; draining waits for them
        self.beside = 0  # outgoing calls on bulk connections, which GOAWAY must not overtake

    # Local operations.

    def open_stream(self, lane: Priority, header: bytes, *, answers: bool = False) -> int:
        """Open an outgoing stream and return its id. The header is sent before any data.

        Set `answers` if the stream carries the response to a peer's call, which is allowed even on a draining link.
        """
        if len(header) > OPEN_BYTES_MAX:
            raise ExhaustedError(f"stream header too large ({len(header)} bytes)", why=f"the limit is {OPEN_BYTES_MAX}")
        if self.retiring and not answers:
            raise AssertionError("no stream may be opened on a retired link")
        if len(self._streams) - self._opened_by_peer >= self._config.streams_max:
            self.over_limit += 1
            raise too_many_calls(self._config.streams_max)
        number = self._free_number()
        stream = self._streams[number] = StreamState(lane, self._config.first_window_bytes)
        # The header is queued at the stream's priority, so opening a bulk stream never overtakes an urgent message. It
        # needs no flow control, because the number of streams is limited.
        stream.queue.append((memoryview(header), OPEN_MARK))
        self._unsent_opens += 1
        self._schedule(number, stream)
        return number

    def send(self, number: int, payload: bytes, *, more: bool = False, end: bool = False) -> None:
        """Queue a message, or part of one if `more` is set. Callers check `queued_bytes` for backpressure."""
        stream = self._streams.get(number)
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
        self._schedule(number, stream)

    def queued_bytes(self, number: int) -> int:
        """Return the number of bytes in the stream's send queue."""
        return stream.queued_bytes if (stream := self._streams.get(number)) else 0

    def watch_writable(self, number: int) -> None:
        """Request one `StreamWritable` event for the next time that the stream's send queue empties."""
        if (stream := self._streams.get(number)) is not None:
            stream.watched = True

    def consumed(self, number: int, count: int) -> None:
        """Record that the reader has consumed `count` bytes, and return flow-control credit to the peer when due."""
        stream = self._streams.get(number)
        if stream is None or count == 0:
            return
        stream.unread_bytes -= count
        if stream.unread_bytes < 0:
            raise AssertionError("more was consumed than had arrived")
        self._give_back(stream.lane, count)
        if stream.end_received:
            return
        stream.owed_bytes += count
        if credit := self._lanes[stream.lane].credit_of(stream):
            self._urge(encode_frame(FrameKind.WINDOW, credit.to_bytes(4, "big"), stream=number))

    def spare(self, number: int) -> None:
        """Make a stream buffer sparingly: keep its receive window just large enough that its reader stays busy."""
        if (stream := self._streams.get(number)) is not None:
            stream.sparing = True

    def reset(self, number: int, reason: ResetReason) -> None:
        """Abort a stream in both directions and drop its queued data. An unknown stream id is ignored."""
        if number in self._streams:
            self._urge(encode_frame(FrameKind.RESET, bytes([reason]), stream=number))
            self._forget(number)

    def finish(self, number: int) -> None:
        """Close a stream once its queued data is sent, and discard further incoming data."""
        stream = self._streams.get(number)
        if stream is None:
            return
        if not stream.queue:
            self.reset(number, ResetReason.CANCELLED)
            return
        stream.discards = True
        stream.send_ended = True
        stream.queue.append((memoryview(b""), RESET_MARK))
        self._schedule(number, stream)
        self.consumed(number, stream.unread_bytes)

    def was_sent(self, number: int) -> bool:
        """Return whether any frame of the stream may have been sent. If not, the peer does not know the stream."""
        stream = self._streams.get(number)
        return stream is None or not stream.queue or stream.queue[0][1] != OPEN_MARK

    def notice(self, lane: Priority, payload: bytes) -> bool:
        """Queue a notice (a one-way message) for the peer. Return False if the send queue for its priority is full."""
        return self._lanes[lane].notices.put(payload)

    def repeat(self, now: float, topic: int, payload: bytes, every_s: float) -> bool:
        """Offer a notice that the caller sends every `every_s`. Return False if it must be sent with `notice`."""
        if self.repeats is None or not self.repeats.fits(topic, payload, every_s):
            return False
        if len(self._urgent) >= self._config.notices_max:
            return False  # the path is stalled, and the queue of notices drops what does not fit
        if (frame := self.repeats.offer(now, topic, payload, every_s)) is not None:
            self._urge(encode_frame(FrameKind.REPEAT, frame))
        return True

    def tick_repeats(self, now: float) -> None:
        """Withdraw the notices that are no longer offered, and replay the peer's unless it may be gone."""
        if self.repeats is None:
            return
        withdrawals, replays = self.repeats.take_withdrawals(now), self.repeats.take_replays(now)
        if self.retiring:
            return
        for frame in withdrawals:
            self._urge(encode_frame(FrameKind.REPEAT, frame))
        if now < min(self.time.doubtful_at(), self.time.last_heard + REPLAYED_S_MAX):
            self.events += [OneWayReceived(Priority.CONSENSUS, message) for message in replays]

    def notices(self, lane: Priority) -> OneWayQueue:
        """Return the send queue of notices (one-way messages) for this priority. The caller must not modify it."""
        return self._lanes[lane].notices

    def retire(self) -> None:
        """Begin a graceful close: stop opening streams and send GOAWAY.

        A `CloseWanted` event follows once both sides have sent GOAWAY and all calls have ended.
        """
        if not self._retired_here:
            self._retired_here = self.retiring = True
            self._close_if_drained()

    def statistics(self) -> MuxStatistics:
        queued = sum(stream.queued_bytes for stream in self._streams.values())
        queued += sum(state.notices.queued_bytes for state in self._lanes)
        return MuxStatistics(len(self._streams) + self.calls, queued, self.time.rtt_s, self.retiring)

    # Incoming frames.

    def receive(self, now: float, frame: Frame) -> None:
        """Process one received frame.

        Raises:
            ProtocolError: The peer violated the protocol, and the link must be closed.
        """
        self.time.last_heard = now
        match frame.kind:
            case FrameKind.NOTICE:  # by far the most frequent kind, and latency-sensitive
                lane = LANES[frame.flags & LANE_BITS]
                notices, message = self._lanes[lane].notices, frame.payload
                if frame.flags & MORE or notices.arriving:
                    whole = notices.arrived(message, frame.flags)
                    if whole is None:
                        return
                    message = whole
                self.events.append(tuple.__new__(OneWayReceived, (lane, message)))
            case FrameKind.DATA:
                self._receive_data(frame)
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
                self.time.answered(now, frame.payload)
            case FrameKind.REPEAT if self.repeats is not None:
                if message := self.repeats.receive(now, frame.payload):
                    self.events.append(OneWayReceived(Priority.CONSENSUS, message))
            case FrameKind.GOAWAY:
                self._retired_there = self.retiring = True
                self.events.append(PeerRetired())
                self._close_if_drained()
            case _:
                raise ProtocolError("unexpected frame", why=f"{FrameKind(frame.kind).name} after the handshake")

    def _receive_open(self, frame: Frame) -> None:
        number = frame.stream
        if (number % 2 == 1) is self._dialled:
            raise ProtocolError("unexpected frame", why="the peer opened a stream with an id reserved for this node")
        if number in self._streams:
            raise ProtocolError("unexpected frame", why="the peer opened a stream twice")
        if self._opened_by_peer >= self._config.streams_max:
            self.over_limit += 1
            self._urge(encode_frame(FrameKind.RESET, bytes([ResetReason.LIMIT]), stream=number))
            return
        lane = Priority(frame.flags & LANE_BITS)
        self._streams[number] = StreamState(lane, self._config.first_window_bytes)
        self._opened_by_peer += 1
        self.events.append(StreamOpened(number, lane, frame.payload))

    def _receive_data(self, frame: Frame) -> None:
        size = len(frame.payload)
        stream = self._streams.get(frame.stream)
        if stream is None:
            # This is legitimate if the frame was in flight when this side reset or refused the stream. It still counts
            # against its priority's window.
            self._lanes[frame.flags & LANE_BITS].use(size)
            self._give_back(Priority(frame.flags & LANE_BITS), size)
            return
        if stream.end_received:
            raise ProtocolError("unexpected frame", why="data after the end of a stream")
        if frame.flags & LANE_BITS != stream.lane:
            raise ProtocolError("unexpected frame", why="a stream changed its priority")
        if size > stream.receive_window:
            raise ProtocolError("the peer exceeded a stream's flow-control window", code="limit.window")
        self._lanes[stream.lane].use(size)
        stream.receive_window -= size
        stream.unread_bytes += size
        stream.end_received = bool(frame.flags & END)
        if stream.discards:
            self.consumed(frame.stream, size)
        else:
            self.events.append(StreamData(frame.stream, frame.payload, bool(frame.flags & MORE), stream.end_received))
        if stream.is_over:
            self._forget(frame.stream)

    def _receive_window(self, frame: Frame) -> None:
        credit = int.from_bytes(frame.payload, "big")
        if frame.stream == 0:
            state = self._lanes[frame.flags & LANE_BITS]
            state.send_window += credit
            if state.send_window > self._config.lane_window_bytes:
                raise ProtocolError("the peer acknowledged more than was sent", why="invalid priority window")
            blocked, state.blocked = state.blocked, {}
            for number in blocked:
                if (stream := self._streams.get(number)) is not None:
                    self._schedule(number, stream)
            return
        if (stream := self._streams.get(frame.stream)) is not None:
            stream.send_window += credit
            if stream.send_window > self._config.stream_window_bytes:
                raise ProtocolError("the peer acknowledged more than was sent", why="invalid stream window")
            self._schedule(frame.stream, stream)

    # Time.

    def tick(self, now: float) -> None:
        """Run the keepalive timers: queue a ping if one is due, or request a close if the peer stays silent."""
        if self._close_wanted:
            return
        payload = self.time.tick(now)
        if self.time.is_dead(now):
            self._want_close(LinkEnd.SILENT)
        elif payload is not None:
            self._urge(encode_frame(FrameKind.PING, payload))

    def next_deadline(self) -> float:
        return ASLEEP if self._close_wanted else self.time.next_deadline()

    # Output.

    def take_events(self) -> tuple[MuxEvent, ...]:
        """Return and clear the pending events, oldest first."""
        if self.retiring:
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
        for state in self._lanes:
            while size < bytes_max and (state.notices.queue or state.turn):
                frame = state.notices.next_frame() if state.notices.queue else self._next_stream_frame(state)
                if frame is not None:
                    parts.append(frame)
                    size += len(frame)
        if self.retiring and self._goaway_due():
            self._goaway_sent = True
            parts.append(encode_frame(FrameKind.GOAWAY))
        return b"".join(parts)

    def has_frames(self) -> bool:
        """Return whether frames are queued for sending. Flow control may still hold some of them back."""
        for lane in self._lanes:
            if lane.turn or lane.notices.queue:
                return True
        return bool(self._urgent) or self._pong is not None or (self.retiring and self._goaway_due())

    def _goaway_due(self) -> bool:
        """Return whether a connection that is closing gracefully should send its GOAWAY frame now.

        GOAWAY promises the peer that no more calls follow, so all queued calls must be sent first.
        """
        due = self._retired_here and not self._goaway_sent and not self._unsent_opens and not self.beside
        return due and not any(lane.notices.queue for lane in self._lanes)

    def _next_stream_frame(self, state: PriorityState) -> bytes | None:
        """Return a frame of the next stream in round-robin order, or None if that stream cannot send now."""
        number = state.turn.popleft()
        stream = self._streams.get(number)
        if stream is None:
            return None
        stream.scheduled = False
        return self._stream_frame(number, stream, state)

    def _stream_frame(self, number: int, stream: StreamState, state: PriorityState) -> bytes | None:
        """Return the stream's next frame, trimmed to fit the flow-control windows, or None if it cannot send now."""
        if not stream.queue:
            return None
        view, flags = stream.queue[0]
        if flags == OPEN_MARK:
            stream.queue.popleft()
            self._unsent_opens -= 1
            self._schedule(number, stream)
            return encode_frame(FrameKind.OPEN, view, stream=number, flags=stream.lane)
        if flags == RESET_MARK:
            self._forget(number)
            return encode_frame(FrameKind.RESET, bytes([ResetReason.CANCELLED]), stream=number)
        room = min(len(view), stream.send_window, state.send_window)
        if room == 0 and len(view) > 0:
            if stream.send_window > 0:
                state.blocked[number] = None
            return None
        piece, rest = view[:room], view[room:]
        if rest:
            stream.queue[0] = (rest, flags)
            flags = MORE
        else:
            stream.queue.popleft()
        stream.send_window -= room
        state.send_window -= room
        stream.queued_bytes -= room
        frame = encode_frame(FrameKind.DATA, piece, stream=number, flags=flags | stream.lane)
        if flags & END:
            stream.end_sent = True
        if stream.queue:
            self._schedule(number, stream)
        elif stream.watched:
            stream.watched = False
            self.events.append(StreamWritable(number))
        if stream.is_over:
            self._forget(number)
        return frame

    # Book-keeping.

    def _free_number(self) -> int:
        while self._next_stream in self._streams:
            self._next_stream = self._next_stream + 2
        number = self._next_stream
        self._next_stream = number + 2 if number + 2 < 2**32 else (1 if self._dialled else 2)
        return number

    def _schedule(self, number: int, stream: StreamState) -> None:
        if stream.queue and not stream.scheduled:
            stream.scheduled = True
            self._lanes[stream.lane].turn.append(number)

    def _give_back(self, lane: Priority, count: int) -> None:
        if credit := self._lanes[lane].give_back(count):
            self._urge(encode_frame(FrameKind.WINDOW, credit.to_bytes(4, "big"), flags=lane))

    def _forget(self, number: int) -> None:
        stream = self._streams.pop(number)
        if stream.queue and stream.queue[0][1] == OPEN_MARK:
            self._unsent_opens -= 1
        if (number % 2 == 1) is not self._dialled:
            self._opened_by_peer -= 1
        self._lanes[stream.lane].forget(stream)
        self._give_back(stream.lane, stream.unread_bytes)
        self._close_if_drained()

    def _urge(self, frame: bytes) -> None:
        if len(self._urgent) >= self._config.urgent_frames_max:
            self._want_close(LinkEnd.FLOODED)
            return
        self._urgent.append(frame)

    def _close_if_drained(self) -> None:
        is_idle = self._retired_here and self._retired_there and not self._streams and not self.calls
        if is_idle and not any(isinstance(event, OneWayReceived) for event in self.events):  # may be a unary call
            self._want_close(LinkEnd.DRAINED)

    def _want_close(self, reason: LinkEnd) -> None:
        if not self._close_wanted:
            self._close_wanted = True
            self.events.append(CloseWanted(reason))
