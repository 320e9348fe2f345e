"""Proxies one request to an upstream and streams the response back.

Both messages are parsed and serialised again, so no two parsers see the same bytes, which prevents request smuggling.
At most one read is buffered, so the slower side sets the pace. The caller chooses the upstream, and decides from the
returned `Outcome` whether to retry.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from enum import Enum
from functools import partial
from typing import Protocol

import trio

from mesh.dataclass import dataclass
from mesh.http.disconnects import cancel_on_disconnect
from mesh.http.exchange import Exchange
from mesh.http.forwarding import (
    SAFE_METHODS,
    Address,
    accepts_upgrade,
    prefixed_fields,
    private_fields,
    upgrade_headers,
    upstream_head,
)
from mesh.http.http1 import ResponseReader
from mesh.http.limits import DEFAULT_LIMITS, HttpLimits
from mesh.http.messages import Framing, HttpRefused, PeerGone, ResponseFields, ResponseHead, Signal
from mesh.http.reactor import ReactorStream
from mesh.http.responses import encode_lines
from mesh.http.streams import BROKEN, ByteStream, receive_until, send_within
from mesh.http.upgraded import proxy_upgraded
from mesh.rpc.tunnel import RemoteTunnel

INTERIM_RESPONSES_MAX = 32
"""The most 1xx responses that an upstream may send before the final one. Go's client allowed 5."""

REPLAY_BYTES_MAX = 64 * 1024
"""The most bytes of a request body that are buffered for a retry."""

GATHER_BYTES_MAX = 64 * 1024
GATHER_S = 0.5
"""How long a short response to a safe request is held back until its body is complete.

Many servers write headers and body separately. If the upstream dies in between, the request can be retried only if the
client has seen nothing.
"""

SCREEN_BYTES_MAX = 2 << 20
SCREEN_S = 3.0
"""How much of a response that has a `Screen` is held back, and for how long. The rest is checked as it passes."""

FIRST_BYTES_S = 0.1
"""The head of an ordinary response with a `Screen` waits this long for the body's start. No body is held back."""

CLOSE_S = 2.0

WATCH_AFTER_S = 1.0
"""After waiting this long for an upstream, start a task that watches for the client's disconnect.

Otherwise abandoned requests would pile up at an app that hangs.
"""


@dataclass(frozen=True, slots=True)
class RelayLimits:
    """Upstream timeouts. Source: nginx's proxy_read_timeout of 60 s, raised for streams that are often idle."""

    response_s: float = 60.0  # from the end of the request to the response headers; also for each write
    idle_s: float = 300.0  # between two reads of a response body; event streams have long gaps
    upgraded_idle_s: float = 3600.0  # in a WebSocket or another upgraded connection, both ways
    http: HttpLimits = DEFAULT_LIMITS


class RelayStatus(Enum):
    """How a proxied request ended: served, or the stage at which the upstream failed."""

    SERVED = "served"
    NO_RESPONSE = "no-answer"  # written, at least in part; nothing came back, or only the start of a held response
    TIMED_OUT = "timed-out"  # nothing came back within `response_s`
    BAD_RESPONSE = "bad-answer"  # the response was invalid; none of it was forwarded
    BROKEN = "broken"  # the response started but did not finish; the client sees it truncated
    WITHHELD = "withheld"  # a `Screen` objected to the response; none of it was forwarded


@dataclass(slots=True)
class Outcome:
    """The result of one attempt to proxy a request to an upstream."""

    result: RelayStatus
    status: int = 0
    bytes_sent: int = 0  # body bytes sent to the client
    response_time_s: float = 0.0  # from the last write of the request to the response headers
    upgraded: bool = False
    detail: str = ""


class Screen(Protocol):
    """Checks the body of one response before the client gets it."""

    withholds: bool
    """Whether an objection keeps the response from the client. Otherwise it only keeps it out of shared caches."""

    is_ordinary: bool
    """Whether an objection is so unlikely that the body is passed on as it arrives."""

    def objection(self, data: bytes) -> str:
        """Check the next bytes of the body. Return why the response must not pass, or ""."""

    def hold(self, size_bytes: int) -> bool:
        """Note how much of the body is buffered now, and return whether there is room for that."""


ScreenFor = Callable[[ResponseHead], Screen | None]


class RequestBody:
    """A request body that can be replayed for a retry, as long as at most `REPLAY_BYTES_MAX` has been read."""

    pace: Callable[[int], Awaitable[None]] | None = None
    """A throttling hook, awaited with the size of each read once the body has outgrown the replay buffer."""

    def __init__(self, exchange: Exchange) -> None:
        self._exchange = exchange
        self._buffered: list[bytes] = []
        self._buffered_bytes = 0
        self.replayable = True
        self.complete = exchange.body_complete

    @property
    def small(self) -> bool:
        """Whether the request body is known to be small enough to keep in memory for a retry.

        Such a body is read in full before it is forwarded to the upstream.
        """
        request = self._exchange.request
        return request.framing is Framing.NONE or (
            request.framing is Framing.LENGTH and request.content_length <= REPLAY_BYTES_MAX
        )

    async def read_all(self) -> bytes:
        """Read and return the entire request body, which must be small enough to keep in memory for a retry."""
        while not self.complete:
            await self.next()
        return b"".join(self._buffered)

    def buffer_received(self) -> None:
        """Buffer the request body bytes that came with the headers, before the first attempt to proxy the request.

        They may be the whole body.
        """
        if data := self._exchange.receive_buffered(REPLAY_BYTES_MAX):
            self._buffered, self._buffered_bytes = [data], len(data)
        self.complete = self._exchange.body_complete

    def buffered(self) -> list[bytes]:
        """Return the request body bytes that earlier proxy attempts read, which a retry must send first."""
        assert self.replayable, "a body that was not buffered cannot be sent again"
        return list(self._buffered)

    async def next(self) -> bytes:
        """Read the next bytes of the body from the client. Return b"" at its end.

        Raises:
            HttpRefused, PeerGone: The client is at fault, not the upstream. Do not retry.
        """
        data = b"" if self.complete else await self._exchange.receive()
        await trio.lowlevel.checkpoint_if_cancelled()  # do not serve a client that was evicted during its last read
        if not data:
            self.complete = True
            return b""
        self._buffered_bytes += len(data)
        if self._buffered_bytes > REPLAY_BYTES_MAX:
            self.replayable, self._buffered = False, []
            if self.pace is not None:
                await self.pace(len(data))
        elif self.replayable:
            self._buffered.append(data)
        return data


class Upstream:
    """A connection to an upstream that carries one request at a time. `on_closed` is called once, when it closes."""

    def __init__(self, stream: ByteStream, limits: RelayLimits, *, on_closed: Callable[[], None] | None = None) -> None:
        self.stream = stream
        self.reader = ResponseReader(limits.http)
        self.idle_since = 0.0
        self.reusable = True
        self.sent_at: float | None = None
        """When the fast path sent the request that `relay` is about to take over, or None if it is still unsent."""
        self._on_closed = on_closed

    def close(self) -> None:
        """Close the connection synchronously. The stream must be a `ReactorStream` or a tunnel."""
        assert isinstance(self.stream, ReactorStream | RemoteTunnel)
        self._notify_closed()
        self.stream.close()

    def _notify_closed(self) -> None:
        on_closed, self._on_closed = self._on_closed, None
        if on_closed is not None:
            on_closed()

    async def aclose(self) -> None:
        self._notify_closed()
        with trio.CancelScope(shield=True, deadline=trio.current_time() + CLOSE_S):
            await self.stream.aclose()


class UpstreamFailed(Exception):
    """Ends a proxy attempt because the upstream failed. `relay` converts it to an `Outcome`."""

    def __init__(self, result: RelayStatus, detail: str) -> None:
        super().__init__(detail)
        self.result = result
        self.detail = detail


async def relay(
    exchange: Exchange,
    upstream: Upstream,
    body: RequestBody,
    address: Address,
    limits: RelayLimits,
    on_response: Callable[[], None] = lambda: None,
    screen_for: ScreenFor = lambda head: None,
) -> Outcome:
    """Send the exchange's request to the upstream and its response to the client.

    Afterwards `upstream.reusable` says whether the connection can carry another request. It cannot if the upstream
    responded before the whole request was sent, because the start of the next request would be ambiguous.

    Args:
        on_response: Called once if a response begins.
        screen_for: Returns the check for a response, if it needs one.

    Raises:
        HttpRefused: The client's request is invalid. The client's connection sends the error response.
        PeerGone: The client disconnected.
    """
    relaying = _RelayAttempt(exchange, upstream, body, limits, on_response, screen_for)
    upstream.reusable = False
    try:
        await relaying.run(address)
    except UpstreamFailed as error:
        relaying.outcome.result = RelayStatus.BROKEN if exchange.started else error.result
        relaying.outcome.detail = error.detail
    return relaying.outcome


class _RelayAttempt:
    """One proxy attempt: sends the request to the upstream and streams the response back."""

    def __init__(
        self,
        exchange: Exchange,
        upstream: Upstream,
        body: RequestBody,
        limits: RelayLimits,
        on_response: Callable[[], None],
        screen_for: ScreenFor,
    ) -> None:
        self._on_response = on_response
        self._screen_for = screen_for
        self._exchange = exchange
        self._upstream = upstream
        self._reader = upstream.reader
        self._body = body
        self._limits = limits
        self._began = trio.current_time()
        self._is_sending = False  # the request body is being sent; each write has its own deadline
        self._all_sent = False
        self._address = Address()
        self._client_fault: HttpRefused | PeerGone | None = None
        self.outcome = Outcome(RelayStatus.SERVED)

    async def run(self, address: Address) -> None:
        request, self._address = self._exchange.request, address
        if self._body.small:
            content = await self._body.read_all()
            sent_at, self._upstream.sent_at = self._upstream.sent_at, None
            if sent_at is not None:
                self._began = sent_at
                if isinstance(stream := self._upstream.stream, ReactorStream) and stream.unsent:
                    await self._send(b"")  # the rest of what the fast path began to write
            else:
                framing = Framing.LENGTH if content else Framing.NONE
                head = upstream_head(request, self._exchange.endpoints, address, (framing, len(content)))
                self._began = trio.current_time()
                await self._send(head + content)
            self._all_sent = True
            await self._forward_response()
        else:
            size = request.content_length
            head = upstream_head(request, self._exchange.endpoints, address, (request.framing, size))
            await self._run_duplex(head)
        self._upstream.reusable = (
            self._all_sent
            and request.framing is not Framing.CHUNKED  # a naive upstream would parse the chunks as a request
            and not self.outcome.upgraded
            and self._reader.complete
            and not self._reader.ended
            and not self._reader.unread
            and self._keep_alive
        )

    async def _run_duplex(self, head: bytes) -> None:
        failure: UpstreamFailed | None = None
        self._is_sending = True
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._send_body, head, nursery.cancel_scope)
            try:
                await self._forward_response()
            except UpstreamFailed as error:
                failure = error
            except PeerGone as error:
                self._client_fault = error
            except BROKEN as error:
                self._client_fault = PeerGone(str(error))
            nursery.cancel_scope.cancel()
        if self._client_fault is not None:
            raise self._client_fault
        if failure is not None:
            raise failure

    async def _send_body(self, head: bytes, scope: trio.CancelScope) -> None:
        """Stream the request to the upstream while another task reads the response.

        A client error cancels both tasks. A failed write is left for the reading task to detect, because the upstream
        may already have responded.
        """
        chunked = self._exchange.request.framing is Framing.CHUNKED
        buffered = self._body.buffered()
        try:
            await self._send(head + b"".join(_framed(data, chunked) for data in buffered))
            while data := await self._body.next():
                self._began = trio.current_time()
                await self._send(_framed(data, chunked))
            if chunked:
                await self._send(b"0\r\n\r\n")
            self._all_sent, self._began = True, trio.current_time()
        except (HttpRefused, PeerGone) as error:
            self._client_fault = error
            scope.cancel()
        except BROKEN as error:
            self._client_fault = PeerGone(str(error))
            scope.cancel()
        except UpstreamFailed:
            return
        finally:
            self._is_sending = False

    async def _forward_response(self) -> None:
        exchange = self._exchange
        head = await self._next_head()
        self.outcome.response_time_s = trio.current_time() - self._began
        if head.framing is Framing.LENGTH and self._reader.unread < head.content_length <= GATHER_BYTES_MAX:
            await self._gather(head.content_length)
        self._on_response()
        self.outcome.status = head.status
        self._keep_alive = head.keep_alive
        if head.status == 101:
            await self._proxy_upgraded(head)
            return
        headers = prefixed_fields(head, exchange.request, exchange.endpoints, self._address.prefix)
        if cookie := self._address.cookie:  # on a copy, because equal responses share their fields
            headers = replace(headers, lines=headers.lines + encode_lines([(b"set-cookie", cookie)]))
        if self._address.is_private:
            headers = private_fields(headers)
        if (screen := self._screen_for(head)) is not None:
            await self._forward_screened(head.status, headers, screen)
            return
        first = self._next_body()
        if first is Signal.NEED_DATA:
            await exchange.start(head.status, headers)
        elif self._reader.complete:
            content = first if isinstance(first, bytes) else b""
            self.outcome.bytes_sent = len(content)
            await exchange.respond(head.status, headers, content)
            return
        elif isinstance(first, bytes):
            self.outcome.bytes_sent = len(first)
            await exchange.start(head.status, headers, first)
        await self._stream_body()

    async def _forward_screened(self, status: int, headers: ResponseFields, screen: Screen) -> None:
        """Hold the start of the response back until the screen has checked it."""
        held, failure = bytearray(), None
        try:
            try:
                objection = await self._hold_body(held, screen)
            except UpstreamFailed as error:
                keeps_status = screen.is_ordinary and isinstance(error.__cause__, PeerGone)  # truncated, but valid
                if error.result is RelayStatus.BAD_RESPONSE and not held and not keeps_status:
                    raise
                objection, failure = "", error  # the client gets the status and the truncated body
            if objection and screen.withholds:
                raise UpstreamFailed(RelayStatus.WITHHELD, objection)
            if objection:
                headers = private_fields(headers)
            self.outcome.bytes_sent = len(held)
            if self._reader.complete:
                await self._exchange.respond(status, headers, bytes(held))
                return
            await self._exchange.start(status, headers, bytes(held))
        finally:
            held.clear()
            screen.hold(0)
        if failure is not None:
            raise failure
        await self._stream_body(screen if screen.withholds else None)

    async def _hold_body(self, held: bytearray, screen: Screen) -> str:
        """Read the body into `held`, until its end, a limit or an objection. Return the objection, or ""."""
        deadline = trio.current_time() + (FIRST_BYTES_S if screen.is_ordinary else SCREEN_S)
        objection = screen.objection(b"")
        while not objection and len(held) < SCREEN_BYTES_MAX and (data := self._next_body()) is not Signal.END:
            if isinstance(data, bytes):
                held += data
                objection = screen.objection(data)
                if not (screen.is_ordinary or screen.hold(len(held)) or objection):
                    objection = "cannot check the error page: too many large ones are being sent"
            elif screen.is_ordinary and (held or self._is_sending):  # an uploading client may be waiting for the head
                break
            elif (failure := await self._read(deadline)) is not None:
                if failure.result is RelayStatus.TIMED_OUT:
                    break
                raise failure
        return objection

    async def _gather(self, length: int) -> None:
        """Wait briefly for the whole body of a short upstream response, if the request is safe to retry.

        If the upstream fails during this wait, the client has received nothing, so a retry is still possible.
        """
        if self._reader.complete or not self._body.small or self._exchange.request.method not in SAFE_METHODS:
            return
        deadline, failure = trio.current_time() + GATHER_S, None
        while self._reader.unread < length:
            if failure is not None or self._reader.ended:
                raise UpstreamFailed(
                    RelayStatus.NO_RESPONSE, "the app closed the connection before the end of its response"
                )
            failure = await self._read(deadline)
            if failure is not None and failure.result is RelayStatus.TIMED_OUT:
                return

    async def _stream_body(self, screen: Screen | None = None) -> None:
        while True:
            data = self._next_body()
            if data is Signal.END:
                await self._exchange.finish()
                return
            if isinstance(data, bytes):
                if screen is not None and (objection := screen.objection(data)):
                    raise UpstreamFailed(RelayStatus.WITHHELD, objection)
                self.outcome.bytes_sent += len(data)
                await self._exchange.send(data)
            elif self._is_sending:
                await self._poll_early_response()
            else:
                await self._fill_stream()

    async def _fill_stream(self) -> None:
        try:
            await self._fill(trio.current_time() + self._limits.idle_s)
        except UpstreamFailed as error:
            if error.result is RelayStatus.TIMED_OUT:
                self._exchange.note_reached("http_stream_idle_s")
            raise

    def _next_body(self) -> bytes | Signal:
        try:
            return self._reader.next_body()
        except (HttpRefused, PeerGone) as error:  # wrapped, because these errors would blame the client
            raise UpstreamFailed(RelayStatus.BAD_RESPONSE, str(error)) from error

    async def _next_head(self) -> ResponseHead:
        """Read the upstream's final response head, or a 101. Drop other 1xx responses: the proxy sends its own."""
        method, interim = self._exchange.request.method, 0
        while True:
            try:
                head = self._reader.next_response(method)
            except (HttpRefused, PeerGone) as error:
                raise UpstreamFailed(RelayStatus.BAD_RESPONSE, str(error)) from error
            if isinstance(head, ResponseHead):
                if head.status == 101 and not accepts_upgrade(self._exchange.request, head):
                    raise UpstreamFailed(
                        RelayStatus.BAD_RESPONSE, "the app switched to a protocol that the client did not request"
                    )
                if head.status >= 200 or head.status == 101:
                    return head
                if (interim := interim + 1) > INTERIM_RESPONSES_MAX:
                    raise UpstreamFailed(
                        RelayStatus.BAD_RESPONSE,
                        f"the app sent more than {INTERIM_RESPONSES_MAX} informational responses",
                    )
            elif head is Signal.CLOSED:
                raise UpstreamFailed(RelayStatus.NO_RESPONSE, "the app closed the connection without responding")
            elif self._is_sending:
                await self._poll_early_response()
            else:
                await self._fill(self._began + self._limits.response_s)

    async def _poll_early_response(self) -> None:
        """Check briefly for an early response from the upstream while the request is still being sent to it.

        A timeout is not an error at this stage.
        """
        failure = await self._read(trio.current_time() + WATCH_AFTER_S)
        if failure is not None and failure.result is not RelayStatus.TIMED_OUT:
            raise failure

    async def _fill(self, deadline: float) -> None:
        """Read once from the upstream. A slow read is cancelled if the client disconnects."""
        failure = await self._read(min(deadline, trio.current_time() + WATCH_AFTER_S))
        if failure is not None and failure.result is RelayStatus.TIMED_OUT and trio.current_time() < deadline:
            read = partial(self._read, deadline)
            failure = await (cancel_on_disconnect(self._exchange, read) if self._all_sent else read())
        if failure is not None:
            raise failure

    async def _read(self, deadline: float) -> UpstreamFailed | None:
        try:
            data = await receive_until(self._upstream.stream, self._limits.http.read_bytes, deadline)
        except BROKEN as error:
            result = RelayStatus.BAD_RESPONSE if self._reader.unread else RelayStatus.NO_RESPONSE
            return UpstreamFailed(result, str(error) or "the app reset the connection")
        if data is None:
            return UpstreamFailed(RelayStatus.TIMED_OUT, "the app did not respond in time")
        self._reader.receive(bytes(data))
        return None

    async def _send(self, block: bytes) -> None:
        try:
            is_sent = await send_within(self._upstream.stream, block, self._limits.response_s)
        except BROKEN as error:
            if self._body.small:
                return  # the upstream may have responded before it closed, so try to read first
            raise UpstreamFailed(RelayStatus.NO_RESPONSE, str(error)) from error
        if not is_sent:
            raise UpstreamFailed(RelayStatus.TIMED_OUT, "the app stopped reading the request")

    async def _proxy_upgraded(self, head: ResponseHead) -> None:
        """Forward the 101 response, then copy bytes both ways until both sides finish."""
        self.outcome.upgraded = True
        cookies = [(b"set-cookie", self._address.cookie)] if self._address.cookie else []
        client = await self._exchange.upgrade([*upgrade_headers(head), *cookies])
        was_idle = await proxy_upgraded(
            client,
            self._upstream.stream,
            first=self._reader.take_rest(),
            idle_s=self._limits.upgraded_idle_s,
            client_s=self._exchange.limits.body_idle_s,
            upstream_s=self._limits.idle_s,
        )
        if was_idle:
            self._exchange.note_reached("websocket_idle_s")


def _framed(data: bytes, chunked: bool) -> bytes:
    return b"%x\r\n%b\r\n" % (len(data), data) if chunked else data
