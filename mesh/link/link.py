"""A link: the multiplexed TLS connection to one peer, driven by three tasks.

The reader feeds received frames to the multiplexer and dispatches its events. The writer takes only a little output at
a time, so that urgent frames can overtake the rest. A third task runs the timers, because the writer may be blocked by
a peer that does not read, which is exactly when timeouts matter.
"""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf
from typing import Any, Protocol

import trio

from mesh.dataclass import dataclass
from mesh.errors import ProtocolError, UpgradeNeeded
from mesh.link.bulk_pool import BulkPool
from mesh.link.close_reason import CloseReason, read_close_reason
from mesh.link.frame_rate import FramePace, FrameRate
from mesh.link.framing import DATA, NOTICE, PAYLOAD_BYTES_MAX, Frame, FrameKind, encode_frame
from mesh.link.hello import Hello, HelloResult
from mesh.link.link_streams import LargeCallLimiter, MuxStream
from mesh.link.methods import Caller
from mesh.link.mux import Mux
from mesh.link.mux_events import (
    CloseWanted,
    GoawayReceived,
    LinkEnd,
    MuxConfig,
    MuxEvent,
    MuxStatistics,
    OneWayReceived,
    StreamData,
    StreamOpened,
    StreamReset,
    StreamWritable,
)
from mesh.link.priorities import Priority
from mesh.link.repeats import Repeats
from mesh.link.tail_probe import TailProbe
from mesh.link.unary import UnaryCalls, UnaryRequest
from mesh.loop.batch import Batch
from mesh.loop.clock import reader
from mesh.loop.sleep import Sleep
from mesh.machine import align_to_grid
from mesh.transports.kinds import Transport
from mesh.transports.stream import Stream

WRITE_BYTES = 32 * 1024
"""The bytes per write. An urgent frame waits for at most this much plus the kernel's unsent data (`NOTSENT_LOWAT`)."""

WRITE_OVERHEAD_BYTES = 110
"""An estimate of what one write to a hosted node's link gains on the wire: TLS twice, WebSocket, TCP and IP."""

_CLOSE_S = 1.0
_PROBE = encode_frame(FrameKind.PONG, bytes(8))  # the peer ignores an unsolicited pong

# The most concurrent outgoing calls on a link, in total half of the stream limit. Each priority has its own quota, so
# that bulk calls cannot starve the others.
STREAMS_PER_PRIORITY = {Priority.CONSENSUS: 32, Priority.CONTROL: 96, Priority.BULK: 512}


@dataclass(frozen=True, slots=True)
class LinkResult:
    """Why a connection to another node ended.

    `by_kernel` means that the peer's kernel closed it (FIN or RST), so the peer's process is likely gone.
    """

    by_kernel: bool
    why: str
    fault: str = ""  # the error's code, if the peer broke the protocol


def _protocol_failure(error: ProtocolError | UpgradeNeeded) -> LinkResult:
    """Describe the end of a connection whose peer sent unreadable data. A newer version does not count as a fault."""
    return LinkResult(False, str(error), "" if isinstance(error, UpgradeNeeded) else error.stable_code)


class LinkHandler(Protocol):
    """The callbacks through which a link delivers the peer's requests and its own state changes."""

    async def serve_stream(self, link: Link, stream: MuxStream) -> None:
        """Serve a stream that the peer opened. Cancelled when the link ends."""

    def handle_oneway(self, peer: Caller, priority: Priority, payload: bytes) -> None:
        """Handle a one-way message from the peer, without blocking."""

    def handle_unary(self, peer: Caller, unary_calls: UnaryCalls, call: UnaryRequest) -> None:
        """Handle a unary RPC request that fits in one frame. Reply with `unary_calls.respond`, now or later."""

    def handle_close_reason(self, link: Link, close_reason: CloseReason) -> None:
        """Handle the peer's last message before it disconnects, which says why it rejects this node permanently."""

    def link_draining(self, link: Link) -> None:
        """Handle the peer's GOAWAY, after which neither side may open streams on this link."""

    def link_silent(self, link: Link) -> None:
        """Handle an overdue ping. Called repeatedly while the peer stays silent."""


class Link:
    """An authenticated, multiplexed connection to one member, created after the hello exchange.

    Args:
        stream: The established TLS stream.
        certificate: The peer's certificate, which is in the trust store.
        hello_result: The result of the hello exchange.
        dialled: Whether this side opened the connection.
        batch: Defers sending until all events of one read are handled. All links of a node share it.
    """

    def __init__(
        self,
        stream: Stream,
        *,
        certificate: bytes,
        hello_result: HelloResult,
        dialled: bool,
        config: MuxConfig,
        batch: Batch,
    ) -> None:
        self.hello: Hello = hello_result.hello
        self._peer = Caller(self.hello.node_id, inf)  # passed to the handlers of one-way messages
        self.certificate = certificate
        self.dialled = dialled
        self.transport = Transport.TCP
        self.via = ""  # the relay's node id, the address that was dialled, or the host that the connection came from
        self.frame_rate: FrameRate | None = None  # set only for an untrusted peer
        self.frame_pace: FramePace | None = None  # set only on an untrusted node
        self._now = reader()
        self.opened_at = self._now()
        self.mux = Mux(config, dialled=dialled, now=self.opened_at)
        self.assembled_bytes = 0
        self.sent_bytes = 0  # with `WRITE_OVERHEAD_BYTES` for each write
        self._slots = {priority: trio.Semaphore(count) for priority, count in STREAMS_PER_PRIORITY.items()}
        self.large_calls = LargeCallLimiter()
        self._stream = stream
        self._batch = batch
        self._hello_result = hello_result
        self._keepalive_s = config.keepalive_s
        self.is_metered = config.idle_s > 0
        """Whether a hosting provider counts this link's bytes, because a hosted node is one end or the relay."""
        self._timer_sleep = Sleep(allow_slack=True)
        self._repeat_sleep = Sleep()
        self._streams: dict[int, MuxStream] = {}
        self.unary_calls = UnaryCalls(self)
        self.bulk_pool = BulkPool(self)
        self.bulk_connections_served = 0  # the number of bulk connections that the peer has open
        self._woken = trio.Event()
        self._parked = False  # the writer task is idle and has not been woken
        self._flush_scheduled = False  # a flush is scheduled for the end of the batch
        self._has_unsent = False  # `try_send` left bytes in the stream that the writer must flush
        self._scope = trio.CancelScope()
        self._result: LinkResult | None = None
        self._handler: LinkHandler  # set by `run`
        self._nursery: trio.Nursery | None = None
        self._closing = False
        self._close_frame = b""  # the close reason to send as the last frame
        self._pings: list[bytes] = []  # unsent pings of `ping`
        self._pong_events: dict[bytes, trio.Event] = {}
        self._tail = TailProbe()
        self._tail_sleep: Sleep | None = None  # the timer of the tail-probe task, which starts at the first packet loss

    @property
    def open(self) -> bool:
        """Whether the link accepts new calls."""
        return self._result is None and not self.mux.draining

    def is_silent(self) -> bool:
        """Return whether a ping has gone unanswered for so long that the path may be cut."""
        return self._now() >= self.mux.keepalive.overdue_at()

    async def run(self, handler: LinkHandler) -> LinkResult:
        """Run the link until it ends, and return why. Unexpected exceptions of handlers propagate."""
        self._handler = handler
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    self._nursery = nursery
                    nursery.start_soon(self._read)
                    nursery.start_soon(self._write)
                    nursery.start_soon(self._run_timers)
                    if self.mux.repeats is not None:
                        nursery.start_soon(self._run_repeats, self.mux.repeats)
        finally:
            if self._result is None:
                self._result = LinkResult(by_kernel=False, why="this node is stopping")
            await self._clean_up()
        return self._result

    async def acquire(self, priority: Priority) -> None:
        """Wait for one of the slots that limit concurrent RPCs to this peer at this priority. `release` frees it."""
        await trio.lowlevel.checkpoint_if_cancelled()  # a cancelled caller must send nothing
        try:
            self._slots[priority].acquire_nowait()
        except trio.WouldBlock:
            await self._slots[priority].acquire()

    def release(self, priority: Priority) -> None:
        self._slots[priority].release()

    def open_stream(self, priority: Priority, header: bytes) -> MuxStream:
        """Open an outgoing stream. The link must be `open`."""
        stream_id = self.mux.open_stream(priority, header)
        stream = MuxStream(self, stream_id, priority, header)
        self._streams[stream_id] = stream
        self.wake()
        return stream

    def notify(self, priority: Priority, payload: bytes) -> bool:
        """Send or queue a one-way message. Return False if the link is closing or the priority's queue is full."""
        if self._result is not None or self.mux.draining:
            return False
        if self.is_metered:
            self._note_send()
        if self._parked and not self._flush_scheduled and len(payload) <= PAYLOAD_BYTES_MAX:
            # Nothing is queued ahead, so send directly. This saves a heartbeat two event-loop iterations.
            self.sent_bytes += len(payload) + WRITE_OVERHEAD_BYTES
            if not self._stream.try_send(encode_frame(FrameKind.NOTICE, payload, flags=priority)):
                self._flush_later()
            elif self._tail.is_lossy:
                self._note_tail()
            return True
        if not self.mux.send_oneway(priority, payload):
            return False
        self.wake()
        return True

    def repeat(self, priority: Priority, payload: bytes, *, topic: int, every_s: float) -> bool:
        """Send a one-way message that the caller sends every `every_s`, like `notify`. See `mesh.link.repeats`."""
        if self.mux.repeats is None or not self.open or not self.mux.repeat(self._now(), topic, payload, every_s):
            return self.notify(priority, payload)
        self._repeat_sleep.shorten(self.mux.repeats.next_deadline())
        if self.mux.has_frames():
            self.wake()
        return True

    def close(self, why: str) -> None:
        """Close the link immediately, failing its streams and cancelling its handlers."""
        self._end(LinkResult(by_kernel=False, why=why))

    def reject(self, frame: bytes, why: str) -> None:
        """Close the connection to a rejected peer, and try to send the encoded reason as the last frame."""
        if self._result is None:
            self._close_frame = frame
        self.close(why)

    async def ping(self, within_s: float) -> bool:
        """Ping the peer and return whether it responds. Frames that it sent before the ping do not count.

        The timeout is `within_s` plus an allowance for the link's round-trip time.
        """
        if self._result is not None:
            return False
        ping_payload = secrets.token_bytes(8)
        answered = self._pong_events[ping_payload] = trio.Event()
        with trio.move_on_after(within_s + self.mux.keepalive.allowance_s()):
            while not answered.is_set():  # of pings that arrive together, the peer answers only the last
                self._pings.append(ping_payload)
                self.wake()
                with trio.move_on_after(within_s / 4):
                    await answered.wait()
        del self._pong_events[ping_payload]
        return answered.is_set() and self._result is None

    def drain(self) -> None:
        """Drain a link that another has replaced: let running calls finish, then close it."""
        self.mux.drain()
        self._dispatch_events()
        self.wake()

    def spawn(self, run: Callable[..., Awaitable[Any]], *arguments: Any) -> None:
        """Start a task that is cancelled when the link ends."""
        if self._nursery is None:
            raise AssertionError("frames are read only while the link runs")
        self._nursery.start_soon(run, *arguments)

    def wake(self) -> None:
        """Schedule sending of the queued frames."""
        if self.is_metered and self.mux.has_frames():
            self._note_send()
        if self._batch.defer(self._try_flush):
            self._flush_scheduled = True
        else:
            self._wake_writer()

    def flush(self) -> None:
        """Send the queued frames now, as far as that does not block."""
        if self.is_metered and self.mux.has_frames():
            self._note_send()
        self._try_flush()

    def _note_send(self) -> None:
        if self.mux.keepalive.note_send(self._now()):
            self._timer_sleep.shorten(self.mux.next_deadline())

    def _wake_writer(self) -> None:
        """Wake the task that writes queued frames to the connection."""
        self._parked = False
        self._woken.set()

    def forget(self, stream_id: int) -> None:
        """Stop delivering events to a closed stream."""
        self._streams.pop(stream_id, None)

    def statistics(self) -> MuxStatistics:
        return self.mux.statistics()

    async def _read(self) -> None:
        try:
            for frame in self._hello_result.early_frames:
                self._handle_frame(trio.current_time(), frame)
            self._hello_result.early_frames.clear()
            self._dispatch_events()
            await self._stream.receive_each(self._on_data)
            self._end(LinkResult(by_kernel=not self.mux.draining, why="the peer closed the connection"))
        except trio.BrokenResourceError as error:
            self._end(LinkResult(by_kernel=True, why=str(error)))
        except (ProtocolError, UpgradeNeeded) as error:
            self._end(_protocol_failure(error))

    def _on_data(self, received: bytes) -> None:
        now, mux, only_oneways = self._now(), self.mux, True
        for frame in self._hello_result.decoder.feed(received):
            if self.frame_rate is not None:
                self.frame_rate.consume(now, len(frame.payload))
            if frame.kind == NOTICE:
                mux.receive(now, frame)
            elif frame.kind == DATA:
                mux.receive_data(now, frame)
                only_oneways = False
            else:
                self._handle_frame(now, frame)
                only_oneways = False
        self._dispatch_events()
        if not only_oneways and (mux.draining or mux.has_frames()):  # a reply, such as a pong
            self._try_flush()

    def _handle_frame(self, now: float, frame: Frame) -> None:
        if frame.kind == FrameKind.LAST_WORD:
            self._handler.handle_close_reason(self, read_close_reason(frame.payload))
            self._end(LinkResult(by_kernel=False, why="the peer rejected this node"))
            return
        if frame.kind == FrameKind.PONG and frame.payload in self._pong_events:
            self._pong_events[frame.payload].set()
        self.mux.receive(now, frame)
        if frame.kind == FrameKind.REPEAT and self.mux.repeats is not None:
            self._repeat_sleep.shorten(self.mux.repeats.next_deadline())

    async def _write(self) -> None:
        try:
            while True:
                self._woken = trio.Event()
                if self.mux.draining:
                    self._dispatch_events()  # the last call may just have ended
                frames = self.mux.take_frames(WRITE_BYTES)
                if self._pings:
                    frames += b"".join(encode_frame(FrameKind.PING, ping) for ping in self._pings)
                    self._pings.clear()
                if frames or self._has_unsent:
                    self._has_unsent = False
                    self.sent_bytes += len(frames) + WRITE_OVERHEAD_BYTES if frames else 0
                    await self._stream.send_all(frames)
                    if frames and self._tail.is_lossy:
                        self._note_tail()
                    self._dispatch_events()
                elif self._closing:
                    self._end(LinkResult(by_kernel=False, why="replaced by another connection"))
                    return
                else:
                    self._parked = True
                    await self._woken.wait()
        except trio.BrokenResourceError:
            # The peer has closed its end, but its last responses may be unread. The reader ends the link at EOF, or
            # else the keepalive timeout does.
            return

    def _try_flush(self) -> None:
        """Send queued frames without blocking, and leave any remainder to the writer task."""
        self._flush_scheduled = False
        if self._result is not None or not self._parked:
            return  # an active writer checks the mux again before it goes idle
        if frames := self.mux.take_frames(WRITE_BYTES):
            self.sent_bytes += len(frames) + WRITE_OVERHEAD_BYTES
            if not self._stream.try_send(frames):
                self._flush_later()
            elif self._tail.is_lossy:
                self._note_tail()
            self._dispatch_events()
        if len(frames) >= WRITE_BYTES or self._pings or self._closing or self.mux.draining:
            self._wake_writer()

    def _flush_later(self) -> None:
        """Wake the connection's writer task to send the bytes that a non-blocking write left unsent."""
        self._has_unsent = True
        self._wake_writer()

    def _note_tail(self) -> None:
        self._tail.sent(self._now())
        if self._tail_sleep is not None:
            self._tail_sleep.move(self._tail.next_deadline())

    async def _probe_tails(self, sleep: Sleep) -> None:
        while True:
            await sleep.until(self._tail.next_deadline())
            if self._tail.tick(self._now()) and self._parked and not self._stream.try_send(_PROBE):
                self._flush_later()

    async def _run_repeats(self, repeats: Repeats) -> None:
        while True:
            await self._repeat_sleep.until(repeats.next_deadline())
            self.mux.tick_repeats(self._now())
            self._dispatch_events()
            if self.mux.has_frames():
                self.wake()

    async def _run_timers(self) -> None:
        sleep = self._timer_sleep
        while True:
            # Sleep for at most one interval, because a pong may move the next ping earlier in the meantime.
            now = trio.current_time()
            later = align_to_grid(now + self._keepalive_s)
            overdue_at = self.mux.keepalive.overdue_at()
            if now < overdue_at < inf:
                later = min(later, align_to_grid(overdue_at))
            await sleep.until(min(self.mux.next_deadline(), later))
            now = trio.current_time()
            self.mux.tick(now)
            self._tail.observe(now, self._stream.losses())
            if self._tail.is_lossy and self._tail_sleep is None:
                self._tail_sleep = Sleep()
                self.spawn(self._probe_tails, self._tail_sleep)
            if self.open and now >= self.mux.keepalive.overdue_at():
                self._handler.link_silent(self)
            self._dispatch_events()
            self._try_flush()

    def _dispatch_events(self) -> None:
        mux = self.mux
        while (mux.events or mux.draining) and (events := mux.take_events()):
            with self._batch:
                if len(events) > 1:
                    self.wake()  # so that immediate responses share one write
                try:
                    for event in events:
                        if type(event) is StreamData:
                            if (stream := self._streams.get(event.stream)) is not None:
                                stream.feed(event)
                        elif not isinstance(event, OneWayReceived):
                            self._dispatch(event)
                        elif event.payload[0]:
                            self._handler.handle_oneway(self._peer, event.priority, event.payload)
                        elif (call := self.unary_calls.receive(event.priority, event.payload)) is not None:
                            self._handler.handle_unary(self._peer, self.unary_calls, call)
                except (ProtocolError, UpgradeNeeded) as error:  # end this link, even in another link's task
                    self._end(_protocol_failure(error))

    def _dispatch(self, event: MuxEvent) -> None:
        match event:
            case StreamOpened():
                self._serve(event)
            case StreamWritable():
                if (stream := self._streams.get(event.stream)) is not None:
                    stream.notify_writable()
            case StreamReset():
                if (stream := self._streams.pop(event.stream, None)) is not None:
                    stream.fail(event.reason, f"the peer reset the stream (reason {event.reason})")
            case GoawayReceived():
                self._handler.link_draining(self)
            case CloseWanted(reason=LinkEnd.DRAINED):
                self._closing = True
                self.wake()
            case CloseWanted():
                fault = "limit.unread-frames" if event.reason is LinkEnd.FLOODED else ""
                why = "the peer is not reading what it requested" if fault else "the peer stopped responding"
                self._end(LinkResult(by_kernel=False, why=why, fault=fault))

    def _serve(self, event: StreamOpened) -> None:
        stream = MuxStream(self, event.stream, event.priority, event.header)
        self._streams[event.stream] = stream
        if event.header[:1] == b"\0":
            self.unary_calls.receive_stream(stream)
        else:
            self.spawn(self._handler.serve_stream, self, stream)

    def _end(self, result: LinkResult) -> None:
        if self._result is None:
            self._result = result
            for event in self._pong_events.values():
                event.set()  # wake the callers of `ping`
            self._scope.cancel()

    async def _clean_up(self) -> None:
        why = self._result.why if self._result is not None else ""
        streams, self._streams = self._streams, {}
        for stream in streams.values():
            stream.fail(None, f"connection lost: {why}")
        self.unary_calls.fail_all(f"connection lost: {why}")
        with trio.move_on_after(_CLOSE_S, shield=True):
            if self._close_frame:
                with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                    await self._stream.send_all(self._close_frame)
            await self._stream.aclose()
