"""One client's connection, served by one task: read a request, hand it on, see its answer off, and again.

A handler sees only its `Exchange`. The machines decide what is legal; here are the waits, each with its deadline.
Between two requests the task rests, and a `Shortcut` may answer from a callback what takes no wait.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

import trio

from mesh.http.exchange import Exchange, Handler, Underway, date, linger, see_off, send_bounded
from mesh.http.http1 import RequestReader
from mesh.http.limits import HttpLimits
from mesh.http.messages import AnswerFields, Endpoints, HttpRefused, PeerGone, RequestHead, Signal, StoppedReading, Via
from mesh.http.reactor import ReactorStream
from mesh.http.responses import BadAnswer, ResponseWriter, refusal, whole_answer
from mesh.http.slow_lane import COSTLY_TURNS, REFUSED_TURNS, UNWELCOME, SlowLane
from mesh.http.streams import BROKEN, ByteStream, SocketByteStream
from mesh.http.visitors import counted_address, visitor_endpoints
from mesh.loop import clock
from mesh.rpc.failures import leaves_of

logger = logging.getLogger(__name__)

SHORTCUT_S = 1.0
"""A request that a shortcut has taken goes to the connection's task after this: only there it is noticed that a client
has given up."""

REQUEST_BYTES = 1024
"""What a request is taken to have, to tell from unread bytes how far ahead a client is."""

Shortcut = Callable[["HttpConnection", RequestHead], Underway | None]
"""Takes a request without a body, to `HttpConnection.answer` it from a callback, or to leave it to the handler."""


LEFT = (PeerGone, trio.BrokenResourceError, trio.ClosedResourceError, ConnectionError)
"""What a client's leaving looks like, and a failed disk does not."""


@dataclass(slots=True)
class Counts:
    """What a server has seen, summed over its connections."""

    requests: int = 0
    refused: Counter[str] = field(default_factory=Counter)  # by the error's code, which names the limit that was hit
    reached: Counter[str] = field(default_factory=Counter)  # limits that refuse no request, by their settings
    timed_out: int = 0
    gone: int = 0  # the client left in the middle
    failed: int = 0  # the handler raised, or its answer was no HTTP


class HttpConnection:
    """Serves one stream until either side has enough.

    Args:
        stream: Closed at the end, whatever happens.
        handler: Called once a request, one at a time.
        counts: The server's, added to.
        lane: The server's, for those who cost others their time.
        overdue: The server's too, for those whose head is; they come in thousands, and would fill the other one.
        address: Whom this counts for; "" for nobody.
        detach: See `Carrier.detach`.
    """

    def __init__(
        self,
        stream: ByteStream,
        endpoints: Endpoints,
        handler: Handler,
        limits: HttpLimits,
        counts: Counts,
        shortcut: Shortcut | None = None,
        *,
        lane: SlowLane,
        overdue: SlowLane,
        address: str,
        detach: Callable[[], None] = lambda: None,
    ) -> None:
        self._detach = detach
        self.endpoints = endpoints
        self.limits = limits
        self._stream = stream
        self._handler = handler
        self._counts = counts
        self.reached = counts.reached
        self._lane = lane
        self._overdue = overdue
        self._address = address
        self._ahead = 0  # requests in a row that had come before the last answer left
        self._is_in_lane = False
        self._reader = RequestReader(limits)
        self._clock = clock.reader()
        self._idle: trio.CancelScope | None = None
        self._resting: ReactorStream | None = None
        self._shortcut = shortcut
        self._request: RequestHead | None = None  # read while the task rested
        self._underway: Underway | None = None
        self._exchange: Exchange | None = None  # the one that is handled now
        self.draining = False
        self._lingers = False
        self.now = 0.0
        """The time, within a shortcut."""

    @property
    def exchange(self) -> Exchange | None:
        return self._exchange

    @property
    def is_idle(self) -> bool:
        """Is there nothing to do but to wait for a request of which nothing has come yet?"""
        resting = self._resting
        rests = resting is not None and self._underway is None and not resting.unsent
        return (rests or self._idle is not None) and not self.draining

    @property
    def keeps_waiting(self) -> bool:
        """Is nothing owed to the client, who has yet to finish a head, lags with a body, or is in the slow lane?"""
        if self._is_in_lane:
            return True
        if self._exchange is not None:
            return self._exchange.lag_s > 0
        is_sending = isinstance(self._stream, ReactorStream) and bool(self._stream.unsent)
        return self._request is None and self._underway is None and not is_sending

    async def take_turn(self, lane: SlowLane | None = None) -> None:
        """Wait in the slow lane, or in this one; meanwhile this connection gives way to a newcomer.

        Raises:
            OSError: The client is gone, and not just done with asking: what it has sent ahead is not worked off.
        """
        self._is_in_lane = True
        try:
            await (lane or self._lane).take_turn(self._address)
        finally:
            self._is_in_lane = False
        if isinstance(self._stream, ReactorStream) and self._stream.ending:
            self._stream.send_now((b"",))

    async def pause(self) -> None:
        """See `SlowLane.pause`."""
        if self._lane.held and not self.draining and await self._lane.pause(self._address):
            self.reached["slow_lane_pause"] += 1

    def detach(self) -> None:
        self._detach()

    def drain(self) -> None:
        """Answer what has begun, take no further request: an idle connection ends at once."""
        self.draining = True
        self._lingers = self.endpoints.via is Via.GATEWAY and self._exchange is not None
        if self._idle is not None:
            self._idle.cancel()
        if self._resting is not None:
            self._resting.interrupt()

    async def run(self) -> None:
        """Serve until the connection ends; raises nothing but cancellation."""
        try:
            await self._serve()
            await see_off(self._stream, self.limits)
            if self._lingers:  # the response may still be queued in a link that is about to close
                await linger(self._stream, self.limits, self.pause)
            await self.pause()  # the kernel has up to megabytes to throw away
        except (PeerGone, *BROKEN) as error:
            self._counts.gone += 1
            if isinstance(error, StoppedReading):
                self._counts.refused[error.code] += 1
                self._lane.send(self._address)
        finally:
            self._exchange = self._reader.failure = None  # both lead back here, and would keep the buffers for long
            if self._underway is not None:
                self._underway.abandon()
            with trio.CancelScope(shield=True, deadline=trio.current_time() + self.limits.linger_s):
                await self._stream.aclose()

    async def _serve(self) -> None:
        first, own_address = True, self._address
        while not self.draining:
            try:
                request = await self._next_request(first)
            except HttpRefused as error:
                await self._refuse(error)
                return
            if request is None:
                return
            self._counts.requests += 1
            exchange = self._exchange = Exchange(self, self._stream, self._reader, request)
            exchange.underway, self._underway = self._underway, None
            if self.endpoints.via is not None:
                exchange.endpoints = visitor_endpoints(request, self.endpoints, self.limits.trusted_proxies)
                self._address, first = counted_address(exchange.endpoints), False
            if exchange.underway is None and (
                self._ahead > self.limits.ahead_max
                or (self._lane.held and not first and self._lane.holds(self._address))
            ):
                await self.take_turn()
            try:
                await self._handle(exchange)
            finally:
                if exchange.status >= 400 or self._lane.held:
                    self._judge(exchange)
            if exchange.upgraded or not (exchange.settled or await exchange.settle()):
                if exchange.sent_on:
                    self._lane.send(self._address, COSTLY_TURNS)
                break
            self._ahead = max(self._ahead + 1, self._reader.unread // REQUEST_BYTES) if self._has_more() else 0
            first, self._exchange, self._address = False, None, own_address

    def _judge(self, exchange: Exchange) -> None:
        """Whether the next request from there has to wait. What an app says is its own affair."""
        own = exchange.refused or self.limits.speaks_for_itself
        if own and exchange.status in UNWELCOME:
            self._lane.send(self._address, COSTLY_TURNS if exchange.status in (408, 413) else REFUSED_TURNS)
        elif exchange.status < 400 or not own:
            self._lane.redeem(self._address)

    def _has_more(self) -> bool:
        """Whether the client has asked further before it had its answer."""
        return self._reader.unread > 0 or (isinstance(self._stream, ReactorStream) and self._stream.readable)

    async def _handle(self, exchange: Exchange) -> None:
        """Run the handler; whatever it leaves undone is answered here, the edge of all handlers."""
        try:
            await self._handler(exchange)
            if not exchange.started and not exchange.upgraded:
                raise BadAnswer("the application returned without a response")
        except HttpRefused as error:
            self._counts.refused[error.stable_code] += 1
            await exchange.refuse(error)
        except (PeerGone, *BROKEN):
            raise
        except Exception as error:
            # Two tasks of one handler may meet it at once; then it is a group.
            has_left = all(isinstance(leaf, LEFT) for leaf in leaves_of(error))
            if has_left and any(isinstance(leaf, StoppedReading) for leaf in leaves_of(error)):
                raise StoppedReading from None
            if exchange.client_gone or has_left:
                raise PeerGone("the client disconnected during the response") from None
            self._counts.failed += 1
            logger.exception("handling %s %r failed", exchange.request.method, exchange.request.path)
            await exchange.fail()
        finally:
            if exchange.underway is not None:
                exchange.underway.abandon()

    async def _next_request(self, first: bool) -> RequestHead | None:
        """The next head, or None when the client has finished or waited too long between two requests."""
        limits, reader = self.limits, self._reader
        in_head = first or reader.unread > 0
        if not in_head and isinstance(self._stream, ReactorStream):
            came, request = await self._rest(self._stream)
            if not came:
                self._note_silence(first)
            if request is not None or not came:
                return request
        deadline = trio.current_time() + (limits.head_time_s if in_head else limits.keep_alive_s)
        is_new = first
        while True:
            if is_new and reader.unread:
                is_new = False
                if self._lane.holds(self._address):
                    deadline += await self._lane.take_turn(self._address)
            if reader.unread or reader.ended or reader.failed:
                request_or_signal = reader.next_request()
                if isinstance(request_or_signal, RequestHead):
                    return request_or_signal
                if request_or_signal is Signal.CLOSED:
                    return None
            if not in_head and reader.unread:
                in_head, deadline = True, trio.current_time() + limits.head_time_s
            if not await self._fill_idle(deadline):
                if is_new and await self._speaks_at_last():
                    deadline = trio.current_time() + limits.head_time_s
                    continue
                if self.draining or not reader.unread:
                    self._note_silence(first)
                    return None
                await self.take_turn(self._overdue)  # these, too, come in crowds
                self._counts.timed_out += 1
                why = f"the limit is {limits.head_time_s:g} s"
                raise HttpRefused("timed out reading the request headers", status=408, why=why, code="limit.head-time")

    async def _speaks_at_last(self) -> bool:
        """One that has said nothing at all is closed in its turn: ten thousand that came together would leave together,
        and be back at once. Until then it costs no time, and gives way. Returns whether something came meanwhile."""
        if self.draining or not isinstance(stream := self._stream, ReactorStream):
            return False
        if not stream.readable:
            with trio.CancelScope() as self._idle:
                stream.on_ready = self._idle.cancel
                await self._overdue.take_turn(self._address)
            self._idle = stream.on_ready = None
        return stream.readable

    def _note_silence(self, first: bool) -> None:
        if not self.draining:
            self.reached["http_head_s" if first else "http_keep_alive_s"] += 1

    async def _rest(self, stream: ReactorStream) -> tuple[bool, RequestHead | None]:
        """Wait for the next request, as long as a shortcut answers what comes.

        Returns:
            False when the time was up or the server drains; and the request, if one came whole.
        """
        self._resting = stream
        until = self._clock() + self.limits.keep_alive_s
        piece: bytes | None = None
        if stream.readable:
            piece = await stream.receive_before(self.limits.read_bytes, until)
        elif await stream.rest(self._look, until) or self._underway is not None:
            self._resting = None
            request, self._request = self._request, None
            return True, request if self._underway is None else self._underway.request
        self._resting = None
        if piece is None and (piece := stream.receive_last(self.limits.read_bytes)) is None:
            return False, None
        request = self._reader.read_whole(piece)
        if request is None:
            self._reader.receive(piece)
        return True, request

    def _look(self) -> None:
        """Something has come while the task rests: the shortcut takes it, or the task is woken for it."""
        stream, shortcut = self._resting, self._shortcut
        assert stream is not None
        if self._underway is not None:
            stream.rouse()  # the client has left, or asks further: the task goes on
            return
        try:
            piece = stream.receive_now(self.limits.read_bytes)
            if piece is None:
                return
            request = self._request = self._reader.read_whole(piece)
            if request is None:
                self._reader.receive(piece)
            elif shortcut is not None and request.keep_alive and not request.upgrade and not stream.unsent:
                self.now = stream.reactor.now
                self._underway = shortcut(self, request)
        except OSError:
            pass  # the task meets the same, and says so
        except Exception:
            logger.exception("fast-path request handling failed")
        if self._underway is None:
            stream.rouse()
        else:
            self._request = None
            stream.prolong(self.now + SHORTCUT_S)

    @property
    def rests(self) -> bool:
        """Does the task sleep, so that what a shortcut has taken is still its own?"""
        return self._resting is not None and self._resting.resting

    def answer(self, status: int, fields: AnswerFields, body: bytes) -> None:
        """Answer the GET that a shortcut has taken, whole. At most `limits.SOON_BYTES_MAX`, fields included."""
        stream = self._resting
        assert stream is not None and self._underway is not None
        sent = stream.send_soon(whole_answer(status, fields, b"" if fields.dated else date(), body))
        assert sent, "the answer before is gone, and this one is small"
        self._underway = None
        self._counts.requests += 1
        if self._lane.held:
            self._lane.redeem(self._address)
        if stream.readable:
            stream.rouse()
        else:
            stream.prolong(stream.reactor.now + self.limits.keep_alive_s)

    def hand_over(self) -> None:
        """Leave the request that a shortcut has taken to the handler; it finds it as `Exchange.underway`."""
        if self._resting is not None:
            self._resting.rouse()

    async def _fill_idle(self, deadline: float) -> bool:
        """One read between requests; False when the time was up or the server drains."""
        stream, read_bytes = self._stream, self.limits.read_bytes
        if isinstance(stream, ReactorStream):
            self._resting = stream if not self._reader.unread else None
            piece = await stream.receive_before(read_bytes, deadline)
            self._resting = None
            if piece is not None:
                self._reader.receive(piece)
            return piece is not None
        read = stream.receive_some
        if isinstance(stream, SocketByteStream):
            piece = await stream.receive_at_once(read_bytes)
            if piece is not None:
                self._reader.receive(piece)
                return True
            read = stream.receive_later
        with trio.CancelScope(deadline=deadline) as scope:
            self._idle = scope if not self._reader.unread else None
            try:
                self._reader.receive(await read(read_bytes))
            finally:
                self._idle = None
        return not scope.cancelled_caught

    async def _refuse(self, error: HttpRefused) -> None:
        """Answer a request that couldn't be read, then close (attack 26: nothing after it is parsed)."""
        self._counts.refused[error.stable_code] += 1
        self._lane.send(self._address)
        status, headers, body = refusal(error)
        writer = ResponseWriter(None, keep_alive=False)
        block = writer.head(status, headers, date=date(), whole=len(body)) + writer.data(body)
        await send_bounded(self._stream, (block,), self.limits)
        await linger(self._stream, self.limits, self.pause)
