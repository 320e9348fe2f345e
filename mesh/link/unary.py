"""Small unary RPCs, whose request and response are each sent as one one-way message.

Most calls are a few hundred bytes each way, for which a stream's flow-control state and three frames are too costly. A
call that fits into one frame therefore uses no stream. For a larger response, the server opens one.

    0, REQUEST   | call id, 4 bytes | remaining ms, 4 bytes | length of the method name, the name | the request
    0, RESPONSE  | call id, 4 bytes | the response or error (`mesh.link.methods`)
    0, CANCEL    | call id, 4 bytes; cancels the call

The leading zero distinguishes these from other one-way messages, which begin with the length of a method name.
"""

from __future__ import annotations

import struct
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from math import inf

import trio

from mesh.errors import ExhaustedError, ProtocolError
from mesh.link.carrier import Carrier
from mesh.link.framing import PAYLOAD_BYTES_MAX
from mesh.link.link_streams import MuxStream
from mesh.link.methods import failure_of
from mesh.link.mux_events import ResetReason, too_many_calls
from mesh.link.priorities import Priority
from mesh.loop.future import OneShotFuture

REQUEST, RESPONSE, CANCEL = 1, 2, 3

_HEADER = struct.Struct(">BBI")
_REQUEST_HEADER = struct.Struct(">BBIiB")

SMALL_REQUEST_BYTES_MAX = PAYLOAD_BYTES_MAX - _REQUEST_HEADER.size - 255
"""The largest request that is sent as a single frame. A larger one uses a stream."""

SMALL_RESPONSE_BYTES_MAX = PAYLOAD_BYTES_MAX - _HEADER.size
REMAINING_MS_MAX = 2**31 - 1
INCOMING_CALLS_MAX = 640
"""The most concurrent single-frame calls from one peer. It equals the caller's own limit over all priorities."""


class ResponseLost(Exception):
    """The link closed before the response arrived. `was_sent` says whether the peer may have received the request."""

    def __init__(self, why: str, *, was_sent: bool) -> None:
        super().__init__(why)
        self.why = why
        self.was_sent = was_sent


Reply = bytes | MuxStream | ResponseLost
OnReply = Callable[[Reply], None]


@dataclass(slots=True)
class UnaryRequest:
    """An incoming unary RPC. It is not frozen, because that would triple the cost of creating it."""

    call_id: int
    priority: Priority
    deadline: float  # trio time
    method: str
    request: bytes | memoryview


@dataclass(slots=True)
class _PendingCall:
    priority: Priority
    sequence: int  # the request's sequence number in its priority's one-way queue
    on_reply: OnReply


def parse_message(priority: Priority, payload: bytes, now: float) -> UnaryRequest | tuple[int, int]:
    """Parse the request, response or cancellation of a small RPC. Each travels as a one-way message.

    A request is returned in full, ready to be handled. For a response or cancellation, return only the message type and
    the call id, which identifies the running call that it belongs to.

    Raises:
        ProtocolError: The message is malformed.
    """
    try:
        _, kind, call_id = _HEADER.unpack_from(payload)
        if kind == REQUEST:
            _, _, _, remaining_ms, length = _REQUEST_HEADER.unpack_from(payload)
            end = _REQUEST_HEADER.size + length
            deadline = inf if remaining_ms < 0 else now + remaining_ms / 1000
            return UnaryRequest(
                call_id, priority, deadline, payload[_REQUEST_HEADER.size : end].decode(), payload[end:]
            )
    except (struct.error, UnicodeDecodeError) as error:
        raise ProtocolError("malformed request", why=str(error)) from error
    if kind not in (RESPONSE, CANCEL):
        raise ProtocolError("malformed request", why=f"unknown kind {kind}")
    return kind, call_id


class UnaryCalls:
    """Tracks the incoming and outgoing single-frame unary RPCs of one link."""

    def __init__(self, link: Carrier) -> None:
        self._link = link
        self._last_id = 0
        self._pending: dict[int, _PendingCall] = {}
        self._incoming = 0  # incoming calls without a response yet
        self._running: dict[int, trio.CancelScope] = {}  # the cancel scopes of handler tasks, by call id

    # Outgoing calls.

    def send(
        self, priority: Priority, method: bytes, request: bytes, remaining_ms: int, on_reply: OnReply
    ) -> int | None:
        """Queue a request, and call `on_reply` once with the reply.

        Args:
            priority: The method's priority.
            method: The method name with its one-byte length prefix.
            request: The encoded request, at most `SMALL_REQUEST_BYTES_MAX` long.
            remaining_ms: The time until the call's deadline, or -1 for none.
            on_reply: Must not block. It gets the reply, a stream with it (which it must close), or `ResponseLost`.

        Returns:
            The call id, or None if the send queue is full and nothing was sent.
        """
        mux = self._link.mux
        self._last_id = call_id = (self._last_id + 1) % 2**32
        header = _REQUEST_HEADER.pack(0, REQUEST, call_id, min(remaining_ms, REMAINING_MS_MAX), method[0])
        if not mux.send_oneway(priority, header + method[1:] + request):
            return None
        self._pending[call_id] = _PendingCall(priority, mux.oneway_queue(priority).queued, on_reply)
        mux.calls += 1
        self._link.wake()
        return call_id

    async def call(
        self, priority: Priority, method: bytes, request: bytes, remaining_ms: int
    ) -> bytes | MuxStream | None:
        """Send a request and wait for the reply; return None if the queue is full. Cancellation reaches the peer.

        Raises:
            ResponseLost: The link closed.
        """
        future = OneShotFuture[Reply]()
        call_id = self.send(priority, method, request, remaining_ms, future.set_result)
        if call_id is None:
            return None
        try:
            reply = await future.wait()
        except trio.Cancelled:
            if self._pop_pending(call_id) is not None:
                self._link.mux.send_oneway(priority, _HEADER.pack(0, CANCEL, call_id))
                self._link.wake()
            elif isinstance(late := future.result, MuxStream):
                late.reset(ResetReason.CANCELLED)
            raise
        if isinstance(reply, ResponseLost):
            raise reply
        return reply

    def _pop_pending(self, call_id: int) -> _PendingCall | None:
        """Remove and return the pending outgoing call with this id, if any."""
        pending = self._pending.pop(call_id, None)
        if pending is not None:
            self._finish_call()
        return pending

    def fail_all(self, why: str) -> None:
        """Fail all pending outgoing calls, because the link has closed."""
        for call_id in list(self._pending):
            if (pending := self._pop_pending(call_id)) is not None:
                was_sent = pending.sequence <= self._link.mux.oneway_queue(pending.priority).sent
                pending.on_reply(ResponseLost(why, was_sent=was_sent))

    # Incoming calls.

    def start(self, call: UnaryRequest, handler: Callable[[trio.CancelScope], Awaitable[None]]) -> None:
        """Run a call's handler in a new task, with a scope that is cancelled if the peer cancels the call."""
        if call.call_id in self._running:
            raise ProtocolError("the peer reused the id of a running request")
        scope = self._running[call.call_id] = trio.CancelScope()
        self._link.spawn(self._run, call.call_id, scope, handler)

    async def _run(
        self, call_id: int, scope: trio.CancelScope, handler: Callable[[trio.CancelScope], Awaitable[None]]
    ) -> None:
        try:
            await handler(scope)
        finally:
            self._running.pop(call_id, None)

    def was_cancelled(self, call: UnaryRequest) -> bool:
        """Return whether the peer has cancelled the call. Valid only while the call's handler task is running."""
        return call.call_id not in self._running

    def respond(self, call: UnaryRequest, reply: bytes) -> None:
        """Send an encoded reply. Call this exactly once for each incoming call, even a cancelled one."""
        self._incoming -= 1
        link, header, is_short = (
            self._link,
            _HEADER.pack(0, RESPONSE, call.call_id),
            len(reply) <= SMALL_RESPONSE_BYTES_MAX,
        )
        if is_short and not self._incoming and link.notify(call.priority, header + reply):
            link.mux.calls -= 1  # sent directly, because no other reply is pending that could share the write
            return
        if not (is_short and link.mux.send_oneway(call.priority, header + reply)):
            self._respond_on_stream(call.priority, header, reply)
        link.mux.calls -= 1
        link.wake()

    def _respond_on_stream(self, priority: Priority, header: bytes, reply: bytes) -> None:
        """Send an RPC reply on its own flow-controlled stream. Used if it is large or the send queue is full."""
        mux = self._link.mux
        try:
            call_id = mux.open_stream(priority, header, is_response=True)
        except ExhaustedError:
            self._link.close("the peer is not reading its responses")
        else:
            mux.send(call_id, reply, end=True)

    # Received messages.

    def receive(self, priority: Priority, payload: bytes) -> UnaryRequest | None:
        """Process a message from the peer that belongs to a small RPC.

        A new request is returned for the RPC server to handle. A response goes to the waiting caller, and a
        cancellation stops the call's handler. These return None, as does a request refused for too many open calls.

        Raises:
            ProtocolError: The message is malformed.
        """
        mux = self._link.mux
        parsed = parse_message(priority, payload, mux.keepalive.last_heard)
        if isinstance(parsed, UnaryRequest):
            mux.calls += 1  # until `respond`
            self._incoming += 1
            if self._incoming <= INCOMING_CALLS_MAX:
                return parsed
            mux.refused_calls += 1
            self.respond(parsed, failure_of(too_many_calls(INCOMING_CALLS_MAX)))
            return None
        kind, call_id = parsed
        if kind == CANCEL:
            if (scope := self._running.pop(call_id, None)) is not None:
                scope.cancel()
        elif (pending := self._pop_pending(call_id)) is not None:
            pending.on_reply(payload[_HEADER.size :])
        return None

    def receive_stream(self, stream: MuxStream) -> None:
        """Pass a stream that the peer opened for a large response to the waiting caller.

        Raises:
            ProtocolError: The stream's header is not a response header.
        """
        if len(stream.header) != _HEADER.size or stream.header[1] != RESPONSE:
            raise ProtocolError("invalid response stream header")
        pending = self._pop_pending(_HEADER.unpack(stream.header)[2])
        if pending is None:
            stream.reset(ResetReason.CANCELLED)
        else:
            pending.on_reply(stream)

    def _finish_call(self) -> None:
        """Count a call as finished, and wake a draining link so that it can close after its last call."""
        self._link.mux.calls -= 1
        if self._link.mux.draining:
            self._link.wake()
