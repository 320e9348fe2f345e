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
from mesh.link.close_reason import LastWord, read_last_word
from mesh.link.frame_rate import FrameRate
from mesh.link.framing import PAYLOAD_BYTES_MAX, Frame, FrameKind, encode_frame
from mesh.link.hello import Hello, HelloResult
from mesh.link.link_streams import LargeCallLimiter, MuxStream
from mesh.link.methods import Caller
from mesh.link.mux import Mux
from mesh.link.mux_events import (
    CloseWanted,
    LinkEnd,
    MuxConfig,
    MuxEvent,
    MuxStatistics,
    OneWayReceived,
    PeerRetired,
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
from mesh.machine import on_beat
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
STREAMS_OF_LANE = {Priority.CONSENSUS: 32, Priority.CONTROL: 96, Priority.BULK: 512}


@dataclass(frozen=True, slots=True)
class LinkOver:
    """Why a connection to another node ended.

    `by_kernel` means that the peer's kernel closed it (FIN or RST), so the peer's process is likely gone.
    """

    by_kernel: bool
    why: str
    fault: str = ""  # the error's code, if the peer broke the protocol


def _refused(error: ProtocolError | UpgradeNeeded) -> LinkOver:
    """Describe the end of a connection whose peer sent unreadable data. A newer version does not count as a fault."""
    return LinkOver(False, str(error), "" if isinstance(error, UpgradeNeeded) else error.stable_code)


class LinkHandler(Protocol):
    """The callbacks through which a link delivers the peer's requests and its own state changes."""

    async def serve_stream(self, link: Link, stream: MuxStream) -> None:
        """Serve a stream that the peer opened. Cancelled when the link ends."""

    def take_notice(self, peer: Caller, lane: Priority, payload: bytes) -> None:
        """Handle a notice (a one-way message) from the peer, without blocking."""

    def take_question(self, peer: Caller, questions: UnaryCalls, question: UnaryRequest) -> None:
        """Handle a question (an RPC request that fits in one frame). Reply with `questions.answer`, now or later."""

    def take_last_word(self, link: Link, word: LastWord) -> None:
        """Handle the peer's last message before it disconnects, which says why it rejects this node permanently."""

    def link_retired(self, link: Link) -> None:
        """Handle the peer's GOAWAY, after which neither side may open streams on this link."""

    def link_silent(self, link: Link) -> None:
        """Handle an overdue ping. Called repeatedly while the peer stays silent."""


class Link:
    """An authenticated, multiplexed connection to one member, created after the hello exchange.

    Args:
        stream: The established TLS stream.
        certificate: The peer's certificate, which is in the trust store.
        greeted: The result of the hello exchange.
        dialled: Whether this side opened the connection.
        batch: Defers sending until all events of one read are handled. All links of a node share it.
    """

    def __init__(
        self,
        stream: Stream,
        *,
        certificate: bytes,
        greeted: HelloResult,
        dialled: bool,
        config: MuxConfig,
        batch: Batch,
    ) -> None:
        self.hello: Hello = greeted.hello
        self._peer = Caller(self.hello.node_id, inf)  # passed to the handlers of one-way messages
        self.certificate = certificate
        self.dialled = dialled
        self.transport = Transport.TCP
        self.via = ""  # the relay's node id, the address that was dialled, or the host that the connection came from
        self.frame_rate: FrameRate | None = None  # set only for an untrusted peer
        self._now = reader()
        self.opened_at = self._now()
        self.mux = Mux(config, dialled=dialled, now=self.opened_at)
        self.assembled_bytes = 0
        self.sent_bytes = 0  # with `WRITE_OVERHEAD_BYTES` for each write
        self._slots = {lane: trio.Semaphore(count) for lane, count in STREAMS_OF_LANE.items()}
        self.long_calls = LargeCallLimiter()
        self._stream = stream
        self._batch = batch
        self._greeted = greeted
        self._keepalive_s = config.keepalive_s
        self.is_metered = config.idle_s > 0
        """Whether a hosting provider counts this link's bytes, because a hosted node is one end or the relay."""
        self._time_sleep = Sleep(patient=True)
        self._repeat_sleep = Sleep()
        self._streams: dict[int, MuxStream] = {}
        self.questions = UnaryCalls(self)
        self.lines = BulkPool(self)
        self.lines_served = 0  # the number of bulk connections that the peer has open
        self._woken = trio.Event()
        self._parked = False  # the writer task is idle and has not been woken
        self._is_due = False  # a flush is scheduled for the end of the batch
        self._owes = False  # `try_send` left bytes in the stream that the writer must flush
        self._scope = trio.CancelScope()
        self._over: LinkOver | None = None
        self._user: LinkHandler  # set by `run`
        self._nursery: trio.Nursery | None = None
        self._closing = False
        self._last_word = b""  # the close reason to send as the last frame
        self._pings: list[bytes] = []  # unsent pings of `prove`
        self._proofs: dict[bytes, trio.Event] = {}
        self._tail = TailProbe()
        self._tail_sleep: Sleep | None = None  # the timer of the tail-probe task, which starts at the first packet loss

    @property
    def open(self) -> bool:
        """Whether the link accepts new calls."""
        return self._over is None and not self.mux.retiring

    def is_silent(self) -> bool:
        """Return whether a ping has gone unanswered for so long that the path may be cut."""
        return self._now() >= self.mux.time.doubtful_at()

    async def run(self, user: LinkHandler) -> LinkOver:
        """Run the link until it ends, and return why. Unexpected exceptions of handlers propagate."""
        self._user = user
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    self._nursery = nursery
                    nursery.start_soon(self._read)
                    nursery.start_soon(self._write)
                    nursery.start_soon(self._keep_time)
                    if self.mux.repeats is not None:
                        nursery.start_soon(self._keep_repeats, self.mux.repeats)
        finally:
            if self._over is None:
                self._over = LinkOver(by_kernel=False, why="this node is stopping")
            await self._clean_up()
        return self._over

    async def acquire(self, lane: Priority) -> None:
        """Wait for one of the slots that limit concurrent RPCs to this peer at this priority. `release` frees it."""
        await trio.lowlevel.checkpoint_if_cancelled()  # a cancelled caller must send nothing
        try:
            self._slots[lane].acquire_nowait()
        except trio.WouldBlock:
            await self._slots[lane].acquire()

    def release(self, lane: Priority) -> None:
        self._slots[lane].release()

    def open_stream(self, lane: Priority, header: bytes) -> MuxStream:
        """Open an outgoing stream. The link must be `open`."""
        number = self.mux.open_stream(lane, header)
        stream = MuxStream(self, number, lane, header)
        self._streams[number] = stream
        self.wake()
        return stream

    def notify(self, lane: Priority, payload: bytes) -> bool:
        """Send or queue a one-way message. Return False if the link is closing or the priority's queue is full."""
        if self._over is not None or self.mux.retiring:
            return False
        if self.is_metered:
            self._note_send()
        if self._parked and not self._is_due and len(payload) <= PAYLOAD_BYTES_MAX:
            # Nothing is queued ahead, so send directly. This saves a heartbeat two event-loop iterations.
            self.sent_bytes += len(payload) + WRITE_OVERHEAD_BYTES
            if not self._stream.try_send(encode_frame(FrameKind.NOTICE, payload, flags=lane)):
                self._owe()
            elif self._tail.is_lossy:
                self._note_tail()
            return True
        if not self.mux.notice(lane, payload):
            return False
        self.wake()
        return True

    def repeat(self, lane: Priority, payload: bytes, *, topic: int, every_s: float) -> bool:
        """Send a one-way message that the caller sends every `every_s`, like `notify`. See `mesh.link.repeats`."""
        if self.mux.repeats is None or not self.open or not self.mux.repeat(self._now(), topic, payload, every_s):
            return self.notify(lane, payload)
        self._repeat_sleep.shorten(self.mux.repeats.next_deadline())
        if self.mux.has_frames():
            self.wake()
        return True

    def close(self, why: str) -> None:
        """Close the link immediately, failing its streams and cancelling its handlers."""
        self._end(LinkOver(by_kernel=False, why=why))

    def dismiss(self, frame: bytes, why: str) -> None:
        """Close the connection to a rejected peer, and try to send the encoded reason as the last frame."""
        if self._over is None:
            self._last_word = frame
        self.close(why)

    async def prove(self, within_s: float) -> bool:
        """Ping the peer and return whether it responds. Frames that it sent before the ping do not count.

        The timeout is `within_s` plus an allowance for the link's round-trip time.
        """
        if self._over is not None:
            return False
        question = secrets.token_bytes(8)
        answered = self._proofs[question] = trio.Event()
        with trio.move_on_after(within_s + self.mux.time.allowance_s()):
            while not answered.is_set():  # of pings that arrive together, the peer answers only the last
                self._pings.append(question)
                self.wake()
                with trio.move_on_after(within_s / 4):
                    await answered.wait()
        del self._proofs[question]
        return answered.is_set() and self._over is None

    def retire(self) -> None:
        """Drain a link that another has replaced: let running calls finish, then close it."""
        self.mux.retire()
        self._hand_out()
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
        if self._batch.later(self._answer):
            self._is_due = True
        else:
            self._rouse()

    def flush(self) -> None:
        """Send the queued frames now, as far as that does not block."""
        if self.is_metered and self.mux.has_frames():
            self._note_send()
        self._answer()

    def _note_send(self) -> None:
        if self.mux.time.sending(self._now()):
            self._time_sleep.shorten(self.mux.next_deadline())

    def _rouse(self) -> None:
        """Wake the task that writes queued frames to the connection."""
        self._parked = False
        self._woken.set()

    def forget(self, number: int) -> None:
        """Stop delivering events to a closed stream."""
        self._streams.pop(number, None)

    def statistics(self) -> MuxStatistics:
        return self.mux.statistics()

    async def _read(self) -> None:
        try:
            for frame in self._greeted.early:
                self._take_frame(trio.current_time(), frame)
            self._greeted.early.clear()
            self._hand_out()
            await self._stream.receive_each(self._arrived)
            self._end(LinkOver(by_kernel=not self.mux.retiring, why="the peer closed the connection"))
        except trio.BrokenResourceError as error:
            self._end(LinkOver(by_kernel=True, why=str(error)))
        except (ProtocolError, UpgradeNeeded) as error:
            self._end(_refused(error))

    def _arrived(self, received: bytes) -> None:
        now, are_notices = self._now(), True
        for frame in self._greeted.decoder.feed(received):
            if self.frame_rate is not None:
                self.frame_rate.take(now, len(frame.payload))
            if frame.kind == FrameKind.NOTICE:
                self.mux.receive(now, frame)
            else:
                self._take_frame(now, frame)
                are_notices = False
        self._hand_out()
        if not are_notices:  # other frames may make the mux queue a reply, such as a pong
            self._answer()

    def _take_frame(self, now: float, frame: Frame) -> None:
        if frame.kind == FrameKind.LAST_WORD:
            self._user.take_last_word(self, read_last_word(frame.payload))
            self._end(LinkOver(by_kernel=False, why="the peer rejected this node"))
            return
        if frame.kind == FrameKind.PONG and frame.payload in self._proofs:
            self._proofs[frame.payload].set()
        self.mux.receive(now, frame)
        if frame.kind == FrameKind.REPEAT and self.mux.repeats is not None:
            self._repeat_sleep.shorten(self.mux.repeats.next_deadline())

    async def _write(self) -> None:
        try:
            while True:
                self._woken = trio.Event()
                if self.mux.retiring:
                    self._hand_out()  # the last call may just have ended
                frames = self.mux.take_frames(WRITE_BYTES)
                if self._pings:
                    frames += b"".join(encode_frame(FrameKind.PING, ping) for ping in self._pings)
                    self._pings.clear()
                if frames or self._owes:
                    self._owes = False
                    self.sent_bytes += len(frames) + WRITE_OVERHEAD_BYTES if frames else 0
                    await self._stream.send_all(frames)
                    if frames and self._tail.is_lossy:
                        self._note_tail()
                    self._hand_out()
                elif self._closing:
                    self._end(LinkOver(by_kernel=False, why="replaced by another connection"))
                    return
                else:
                    self._parked = True
                    await self._woken.wait()
        except trio.BrokenResourceError:
            # The peer has closed its end, but its last responses may be unread. The reader ends the link at EOF, or
            # else the keepalive timeout does.
            return

    def _answer(self) -> None:
        """Send queued frames without blocking, and leave any remainder to the writer task."""
        self._is_due = False
        if self._over is not None or not self._parked:
            return  # an active writer checks the mux again before it goes idle
        if frames := self.mux.take_frames(WRITE_BYTES):
            self.sent_bytes += len(frames) + WRITE_OVERHEAD_BYTES
            if not self._stream.try_send(frames):
                self._owe()
            elif self._tail.is_lossy:
                self._note_tail()
            self._hand_out()
        if len(frames) >= WRITE_BYTES or self._pings or self._closing or self.mux.retiring:
            self._rouse()

    def _owe(self) -> None:
        """Wake the connection's writer task to send the bytes that a non-blocking write left unsent."""
        self._owes = True
        self._rouse()

    def _note_tail(self) -> None:
        self._tail.sent(self._now())
        if self._tail_sleep is not None:
            self._tail_sleep.move(self._tail.next_deadline())

    async def _probe_tails(self, sleep: Sleep) -> None:
        while True:
            await sleep.until(self._tail.next_deadline())
            if self._tail.tick(self._now()) and self._parked and not self._stream.try_send(_PROBE):
                self._owe()

    async def _keep_repeats(self, repeats: Repeats) -> None:
        while True:
            await self._repeat_sleep.until(repeats.next_deadline())
            self.mux.tick_repeats(self._now())
            self._hand_out()
            if self.mux.has_frames():
                self.wake()

    async def _keep_time(self) -> None:
        sleep = self._time_sleep
        while True:
            # Sleep for at most one interval, because a pong may move the next ping earlier in the meantime.
            now = trio.current_time()
            later = on_beat(now + self._keepalive_s)
            doubtful_at = self.mux.time.doubtful_at()
            if now < doubtful_at < inf:
                later = min(later, on_beat(doubtful_at))
            await sleep.until(min(self.mux.next_deadline(), later))
            now = trio.current_time()
            self.mux.tick(now)
            self._tail.observe(now, self._stream.losses())
            if self._tail.is_lossy and self._tail_sleep is None:
                self._tail_sleep = Sleep()
                self.spawn(self._probe_tails, self._tail_sleep)
            if self.open and now >= self.mux.time.doubtful_at():
                self._user.link_silent(self)
            self._hand_out()
            self._answer()

    def _hand_out(self) -> None:
        mux = self.mux
        while (mux.events or mux.retiring) and (events := mux.take_events()):
            with self._batch:
                if len(events) > 1:
                    self.wake()  # so that immediate responses share one write
                try:
                    for event in events:
                        if not isinstance(event, OneWayReceived):
                            self._hand_on(event)
                        elif event.payload[0]:
                            self._user.take_notice(self._peer, event.lane, event.payload)
                        elif (question := self.questions.take(event.lane, event.payload)) is not None:
                            self._user.take_question(self._peer, self.questions, question)
                except (ProtocolError, UpgradeNeeded) as error:  # end this link, even in another link's task
                    self._end(_refused(error))

    def _hand_on(self, event: MuxEvent) -> None:
        match event:
            case StreamData():
                if (stream := self._streams.get(event.stream)) is not None:
                    stream.arrived(event)
            case StreamOpened():
                self._serve(event)
            case StreamWritable():
                if (stream := self._streams.get(event.stream)) is not None:
                    stream.writable()
            case StreamReset():
                if (stream := self._streams.pop(event.stream, None)) is not None:
                    stream.broke(event.reason, f"the peer reset the stream (reason {event.reason})")
            case PeerRetired():
                self._user.link_retired(self)
            case CloseWanted(reason=LinkEnd.DRAINED):
                self._closing = True
                self.wake()
            case CloseWanted():
                fault = "limit.unread-frames" if event.reason is LinkEnd.FLOODED else ""
                why = "the peer is not reading what it requested" if fault else "the peer stopped responding"
                self._end(LinkOver(by_kernel=False, why=why, fault=fault))

    def _serve(self, event: StreamOpened) -> None:
        stream = MuxStream(self, event.stream, event.lane, event.header)
        self._streams[event.stream] = stream
        if event.header[:1] == b"\0":
            self.questions.take_stream(stream)
        else:
            self.spawn(self._user.serve_stream, self, stream)

    def _end(self, over: LinkOver) -> None:
        if self._over is None:
            self._over = over
            for proof in self._proofs.values():
                proof.set()  # wake the callers of `prove`
            self._scope.cancel()

    async def _clean_up(self) -> None:
        why = self._over.why if self._over is not None else ""
        streams, self._streams = self._streams, {}
        for stream in streams.values():
            stream.broke(None, f"connection lost: {why}")
        self.questions.broke(f"connection lost: {why}")
        with trio.move_on_after(_CLOSE_S, shield=True):
            if self._last_word:
                with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                    await self._stream.send_all(self._last_word)
            await self._stream.aclose()
