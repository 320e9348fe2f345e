"""The request loop of one client connection: read a request, run the handler, finish the response, and repeat.

A handler sees only its `Exchange`. The parsers decide what is valid; this module does the I/O and enforces timeouts.
Between requests the connection's task is parked, and a fast path (`Shortcut`) may respond from a callback.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

import trio

from mesh.faults import report_logged
from mesh.http.exchange import Exchange, FastPathRequest, Handler, date, linger, see_off, send_bounded
from mesh.http.http1 import RequestReader
from mesh.http.limits import HttpLimits
from mesh.http.messages import (
    Endpoints,
    HttpRefused,
    PeerGone,
    RequestHead,
    ResponseFields,
    Signal,
    StoppedReading,
    Via,
)
from mesh.http.penalty_queue import COSTLY_TURNS, REFUSED_TURNS, UNWELCOME, PenaltyQueue
from mesh.http.reactor import ReactorStream
from mesh.http.responses import BadAnswer, ResponseWriter, refusal, whole_answer
from mesh.http.streams import BROKEN, ByteStream, SocketByteStream
from mesh.http.visitors import counted_address, visitor_endpoints
from mesh.loop import clock
from mesh.rpc.failures import leaves_of

logger = logging.getLogger(__name__)

SHORTCUT_S = 1.0
"""A fast-path request moves to the connection's task after this long, because only the task detects a disconnect."""

REQUEST_BYTES = 1024
"""The assumed size of a request, used to estimate a client's pipelining depth from its unread bytes."""

Shortcut = Callable[["HttpConnection", RequestHead], FastPathRequest | None]
"""A fast-path callback that accepts a bodyless request, or returns None to leave it to the handler.

It responds later through `HttpConnection.answer`.
"""


LEFT = (PeerGone, trio.BrokenResourceError, trio.ClosedResourceError, ConnectionError)
"""Exceptions that mean the client disconnected. Other OSErrors, such as a disk failure, are excluded."""


@dataclass(slots=True)
class Counts:
    """A server's request and error counters, summed over its connections."""

    requests: int = 0
    refused: Counter[str] = field(default_factory=Counter)  # by error code, which names the limit that was hit
    reached: Counter[str] = field(default_factory=Counter)  # hits of limits that reject no request, by setting name
    timed_out: int = 0
    gone: int = 0  # the client disconnected during a request or response
    failed: int = 0  # the handler raised, or its response was invalid HTTP


class HttpConnection:
    """Serves HTTP requests on one stream until either side closes it.

    Args:
        stream: Always closed at the end.
        handler: Called once per request, one request at a time.
        counts: The server's counters, which this connection updates.
        lane: The server's penalty queue, which throttles expensive clients.
        overdue: A second penalty queue for header timeouts, which come in thousands and would fill the first.
        address: The client address that penalties apply to; "" for none.
        detach: See `ExchangeConnection.detach`.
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
        lane: PenaltyQueue,
        overdue: PenaltyQueue,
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
        self._ahead = 0  # pipelining depth: consecutive requests that arrived before the previous response
        self._is_in_lane = False
        self._reader = RequestReader(limits)
        self._clock = clock.reader()
        self._idle: trio.CancelScope | None = None
        self._resting: ReactorStream | None = None
        self._shortcut = shortcut
        self._request: RequestHead | None = None  # read while the task was parked
        self._underway: FastPathRequest | None = None
        self._exchange: Exchange | None = None  # the request being handled
        self.draining = False
        self._lingers = False
        self.now = 0.0
        """The current time, cached for use inside a fast-path callback."""

    @property
    def exchange(self) -> Exchange | None:
        return self._exchange

    @property
    def is_idle(self) -> bool:
        """Whether the connection is only waiting for the first byte of a request."""
        resting = self._resting
        rests = resting is not None and self._underway is None and not resting.unsent
        return (rests or self._idle is not None) and not self.draining

    @property
    def keeps_waiting(self) -> bool:
        """Whether the connection is stalled by its client, which makes it a candidate for eviction.

        The client has not sent complete headers, sends its body too slowly, or is being throttled.
        """
        if self._is_in_lane:
            return True
        if self._exchange is not None:
            return self._exchange.lag_s > 0
        is_sending = isinstance(self._stream, ReactorStream) and bool(self._stream.unsent)
        return self._request is None and self._underway is None and not is_sending

    async def take_turn(self, lane: PenaltyQueue | None = None) -> None:
        """Throttle this connection: wait for its turn in the server's rate-limited queue for expensive clients.

        `lane` selects a different queue. The connection can be evicted while it waits.

        Raises:
            OSError: The client has disconnected, not just half-closed, so its pipelined requests are dropped.
        """
        self._is_in_lane = True
        try:
            await (lane or self._lane).take_turn(self._address)
        finally:
            self._is_in_lane = False
        if isinstance(self._stream, ReactorStream) and self._stream.ending:
            self._stream.send_now((b"",))

    async def pause(self) -> None:
        """Sleep briefly if the client's address is throttled for misbehaving, so that other connections run."""
        if self._lane.held and not self.draining and await self._lane.pause(self._address):
            self.reached["slow_lane_pause"] += 1

    def detach(self) -> None:
        self._detach()

    def drain(self) -> None:
        """Finish the current request and accept no more. An idle connection closes immediately."""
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
            await self.pause()  # closing is costly: the kernel may have megabytes to discard
        except (PeerGone, *BROKEN) as error:
            self._counts.gone += 1
            if isinstance(error, StoppedReading):
                self._counts.refused[error.code] += 1
                self._lane.send(self._address)
        finally:
            self._exchange = self._reader.failure = None  # break reference cycles that would keep the buffers alive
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
        """Throttle the client's address more after a rejected request, and less after a successful one.

        Error responses from a proxied app do not count against the client.
        """
        own = exchange.refused or self.limits.speaks_for_itself
        if own and exchange.status in UNWELCOME:
            self._lane.send(self._address, COSTLY_TURNS if exchange.status in (408, 413) else REFUSED_TURNS)
        elif exchange.status < 400 or not own:
            self._lane.redeem(self._address)

    def _has_more(self) -> bool:
        """Return whether the client has pipelined more data without waiting for its response."""
        return self._reader.unread > 0 or (isinstance(self._stream, ReactorStream) and self._stream.readable)

    async def _handle(self, exchange: Exchange) -> None:
        """Run the handler, and send an error response if it raises or does not respond."""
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
            # Two tasks of one handler may both see the disconnect, which raises an exception group.
            has_left = all(isinstance(leaf, LEFT) for leaf in leaves_of(error))
            if has_left and any(isinstance(leaf, StoppedReading) for leaf in leaves_of(error)):
                raise StoppedReading from None
            if exchange.client_gone or has_left:
                raise PeerGone("the client disconnected during the response") from None
            self._counts.failed += 1
            logger.exception("handling %s %r failed", exchange.request.method, exchange.request.path)
            report_logged("an HTTP request", error)
            await exchange.fail()
        finally:
            if exchange.underway is not None:
                exchange.underway.abandon()

    async def _next_request(self, first: bool) -> RequestHead | None:
        """Return the next request's head, or None if the client closed the connection or was idle too long."""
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
                await self.take_turn(self._overdue)  # header timeouts also come in bursts
                self._counts.timed_out += 1
                why = f"the limit is {limits.head_time_s:g} s"
                raise HttpRefused("timed out reading the request headers", status=408, why=why, code="limit.head-time")

    async def _speaks_at_last(self) -> bool:
        """Delay closing a connection that never sent a byte, and return whether data arrived during the delay.

        Such closes are rate-limited, because ten thousand clients that are closed together would reconnect together.
        While it waits, the connection uses no CPU and can be evicted.
        """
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
        """Suspend an idle connection's task until a request arrives that the fast-path callback does not answer.

        Returns:
            A flag that is False on timeout or drain, and the request if it arrived complete.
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
        """Read from an idle connection whose task is suspended.

        Called by the epoll loop when data arrives. Offer a complete request to the fast path, a callback that responds
        without the task; otherwise wake the task.
        """
        stream, shortcut = self._resting, self._shortcut
        assert stream is not None
        if self._underway is not None:
            stream.rouse()  # the client disconnected or pipelined a request, so the task takes over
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
            pass  # the task will hit the same error and report it
        except Exception as error:
            logger.exception("fast-path request handling failed")
            report_logged("an HTTP request", error)
        if self._underway is None:
            stream.rouse()
        else:
            self._request = None
            stream.prolong(self.now + SHORTCUT_S)

    @property
    def rests(self) -> bool:
        """Whether the task that serves this HTTP connection is still asleep, waiting for a request.

        A fast-path callback can answer requests in place of that task, but only while the task sleeps.
        """
        return self._resting is not None and self._resting.resting

    def answer(self, status: int, fields: ResponseFields, body: bytes) -> None:
        """Send the whole response to a GET from a callback, without going through the connection's task.

        With its headers, the response must fit in `limits.SOON_BYTES_MAX`.
        """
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
        """Wake the connection's task to run the normal handler on a request that a fast-path callback cannot finish.

        The handler finds the callback's progress in `Exchange.underway`.
        """
        if self._resting is not None:
            self._resting.rouse()

    async def _fill_idle(self, deadline: float) -> bool:
        """Wait for bytes of the client's next request and buffer them. Return False on timeout or server shutdown."""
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
        """Reject an unparsable request and close. Nothing after it is parsed, which prevents request smuggling."""
        self._counts.refused[error.stable_code] += 1
        self._lane.send(self._address)
        status, headers, body = refusal(error)
        writer = ResponseWriter(None, keep_alive=False)
        block = writer.head(status, headers, date=date(), whole=len(body)) + writer.data(body)
        await send_bounded(self._stream, (block,), self.limits)
        await linger(self._stream, self.limits, self.pause)
