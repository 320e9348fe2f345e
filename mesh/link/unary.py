"""Small unary RPCs, whose request and response are each sent as one one-way message.

Most calls are a few hundred bytes each way, for which a stream's flow-control state and three frames are too costly. A
call that fits into one frame therefore uses no stream. For a larger response, the server opens one.

    0, ASK       | call id, 4 bytes | remaining ms, 4 bytes | length of the method name, the name | the request
    0, ANSWER    | call id, 4 bytes | the response or error (`mesh.link.methods`)
    0, GIVE_UP   | call id, 4 bytes; cancels the call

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

ASK, ANSWER, GIVE_UP = 1, 2, 3

_HEAD = struct.Struct(">BBI")
_ASK_HEAD = struct.Struct(">BBIiB")

QUESTION_BYTES_MAX = PAYLOAD_BYTES_MAX - _ASK_HEAD.size - 255
"""The largest request that is sent as a single frame. A larger one uses a stream."""

ANSWER_BYTES_MAX = PAYLOAD_BYTES_MAX - _HEAD.size
REMAINING_MS_MAX = 2**31 - 1
UNANSWERED_MAX = 640
"""The most concurrent single-frame calls from one peer. It equals the caller's own limit over all priorities."""


class Unanswered(Exception):
    """The link closed before the response arrived. `was_sent` says whether the peer may have received the request."""

    def __init__(self, why: str, *, was_sent: bool) -> None:
        super().__init__(why)
        self.why = why
        self.was_sent = was_sent


Reply = bytes | MuxStream | Unanswered
Give = Callable[[Reply], None]


@dataclass(slots=True)
class UnaryRequest:
    """An incoming unary RPC. It is not frozen, because that would triple the cost of creating it."""

    number: int
    lane: Priority
    deadline: float  # trio time
    method: str
    request: bytes | memoryview


@dataclass(slots=True)
class _PendingCall:
    lane: Priority
    place: int  # the request's sequence number in its priority's one-way queue
    give: Give


def read_notice(lane: Priority, payload: bytes, now: float) -> UnaryRequest | tuple[int, int]:
    """Parse the request, response or cancellation of a small RPC. Each travels as a notice (a one-way message).

    A request is returned in full, ready to be handled. For a response or cancellation, return only the message type and
    the call id, which identifies the running call that it belongs to.

    Raises:
        ProtocolError: The message is malformed.
    """
    try:
        _, kind, number = _HEAD.unpack_from(payload)
        if kind == ASK:
            _, _, _, remaining_ms, length = _ASK_HEAD.unpack_from(payload)
            end = _ASK_HEAD.size + length
            deadline = inf if remaining_ms < 0 else now + remaining_ms / 1000
            return UnaryRequest(number, lane, deadline, payload[_ASK_HEAD.size : end].decode(), payload[end:])
    except (struct.error, UnicodeDecodeError) as error:
        raise ProtocolError("malformed request", why=str(error)) from error
    if kind not in (ANSWER, GIVE_UP):
        raise ProtocolError("malformed request", why=f"unknown kind {kind}")
    return kind, number


class UnaryCalls:
    """Tracks the incoming and outgoing single-frame unary RPCs of one link."""

    def __init__(self, link: Carrier) -> None:
        self._link = link
        self._number = 0
        self._asked: dict[int, _PendingCall] = {}
        self._unanswered = 0  # incoming calls without a response yet
        self._running: dict[int, trio.CancelScope] = {}  # the cancel scopes of handler tasks, by call id

    # Outgoing calls.

    def put(self, lane: Priority, method: bytes, request: bytes, remaining_ms: int, give: Give) -> int | None:
        """Queue a request, and call `give` once with the reply.

        Args:
            lane: The method's priority.
            method: The method name with its one-byte length prefix.
            request: The encoded request, at most `QUESTION_BYTES_MAX` long.
            remaining_ms: The time until the call's deadline, or -1 for none.
            give: Must not block. It gets the reply, a stream with the reply (which it must close), or `Unanswered`.

        Returns:
            The call id, or None if the send queue is full and nothing was sent.
        """
        mux = self._link.mux
        self._number = number = (self._number + 1) % 2**32
        head = _ASK_HEAD.pack(0, ASK, number, min(remaining_ms, REMAINING_MS_MAX), method[0])
        if not mux.notice(lane, head + method[1:] + request):
            return None
        self._asked[number] = _PendingCall(lane, mux.notices(lane).queued, give)
        mux.calls += 1
        self._link.wake()
        return number

    async def ask(self, lane: Priority, method: bytes, request: bytes, remaining_ms: int) -> bytes | MuxStream | None:
        """Send a request and wait for the reply; return None if the queue is full. Cancellation reaches the peer.

        Raises:
            Unanswered: The link closed.
        """
        waiting = OneShotFuture[Reply]()
        number = self.put(lane, method, request, remaining_ms, waiting.give)
        if number is None:
            return None
        try:
            reply = await waiting.wait()
        except trio.Cancelled:
            if self._take(number) is not None:
                self._link.mux.notice(lane, _HEAD.pack(0, GIVE_UP, number))
                self._link.wake()
            elif isinstance(late := waiting.given, MuxStream):
                late.reset(ResetReason.CANCELLED)
            raise
        if isinstance(reply, Unanswered):
            raise reply
        return reply

    def _take(self, number: int) -> _PendingCall | None:
        """Remove and return the pending outgoing call with this id, if any."""
        asked = self._asked.pop(number, None)
        if asked is not None:
            self._ended()
        return asked

    def broke(self, why: str) -> None:
        """Fail all pending outgoing calls, because the link has closed."""
        for number in list(self._asked):
            if (asked := self._take(number)) is not None:
                was_sent = asked.place <= self._link.mux.notices(asked.lane).sent
                asked.give(Unanswered(why, was_sent=was_sent))

    # Incoming calls.

    def start(self, question: UnaryRequest, answer: Callable[[trio.CancelScope], Awaitable[None]]) -> None:
        """Run a call's handler in a new task, with a scope that is cancelled if the peer cancels the call."""
        if question.number in self._running:
            raise ProtocolError("the peer reused the id of a running request")
        scope = self._running[question.number] = trio.CancelScope()
        self._link.spawn(self._run, question.number, scope, answer)

    async def _run(
        self, number: int, scope: trio.CancelScope, answer: Callable[[trio.CancelScope], Awaitable[None]]
    ) -> None:
        try:
            await answer(scope)
        finally:
            self._running.pop(number, None)

    def was_given_up(self, question: UnaryRequest) -> bool:
        """Return whether the peer has cancelled the call. Valid only while the call's handler task is running."""
        return question.number not in self._running

    def answer(self, question: UnaryRequest, reply: bytes) -> None:
        """Send an encoded reply. Call this exactly once for each incoming call, even a cancelled one."""
        self._unanswered -= 1
        link, head, is_short = self._link, _HEAD.pack(0, ANSWER, question.number), len(reply) <= ANSWER_BYTES_MAX
        if is_short and not self._unanswered and link.notify(question.lane, head + reply):
            link.mux.calls -= 1  # sent directly, because no other reply is pending that could share the write
            return
        if not (is_short and link.mux.notice(question.lane, head + reply)):
            self._answer_at_length(question.lane, head, reply)
        link.mux.calls -= 1
        link.wake()

    def _answer_at_length(self, lane: Priority, head: bytes, reply: bytes) -> None:
        """Send an RPC reply on its own flow-controlled stream. Used if it is large or the send queue is full."""
        mux = self._link.mux
        try:
            number = mux.open_stream(lane, head, answers=True)
        except ExhaustedError:
            self._link.close("the peer is not reading its responses")
        else:
            mux.send(number, reply, end=True)

    # Received messages.

    def take(self, lane: Priority, payload: bytes) -> UnaryRequest | None:
        """Process a message from the peer that belongs to a small RPC.

        A new request is returned for the RPC server to handle. A response goes to the waiting caller, and a
        cancellation stops the call's handler. These return None, as does a request refused for too many open calls.

        Raises:
            ProtocolError: The message is malformed.
        """
        mux = self._link.mux
        read = read_notice(lane, payload, mux.time.last_heard)
        if isinstance(read, UnaryRequest):
            mux.calls += 1  # until `answer`
            self._unanswered += 1
            if self._unanswered <= UNANSWERED_MAX:
                return read
            mux.over_limit += 1
            self.answer(read, failure_of(too_many_calls(UNANSWERED_MAX)))
            return None
        kind, number = read
        if kind == GIVE_UP:
            if (scope := self._running.pop(number, None)) is not None:
                scope.cancel()
        elif (asked := self._take(number)) is not None:
            asked.give(payload[_HEAD.size :])
        return None

    def take_stream(self, stream: MuxStream) -> None:
        """Pass a stream that the peer opened for a large response to the waiting caller.

        Raises:
            ProtocolError: The stream's header is not a response header.
        """
        if len(stream.header) != _HEAD.size or stream.header[1] != ANSWER:
            raise ProtocolError("invalid response stream header")
        asked = self._take(_HEAD.unpack(stream.header)[2])
        if asked is None:
            stream.reset(ResetReason.CANCELLED)
        else:
            asked.give(stream)

    def _ended(self) -> None:
        """Count a call as finished, and wake a draining link so that it can close after its last call."""
        self._link.mux.calls -= 1
        if self._link.mux.retiring:
            self._link.wake()
