"""Short calls: a question and its answer, each of them one notice.

Most calls are a few hundred bytes each way, and a stream for each would cost more than what they are about: a state
with its windows at both ends, and three frames. So what fits into a frame does without. An answer that doesn't fit
comes on a stream that the answering end opens for it.

    0, ASK       | number, 4 bytes | remaining ms, 4 bytes | length of the method's name, the name | the request
    0, ANSWER    | number, 4 bytes | the answer, or why there is none (`mesh.link.methods`)
    0, GIVE_UP   | number, 4 bytes; the asker does not want it any more

The first byte tells them from other notices, which begin with the length of a name.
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
from mesh.link.priorities import Lane
from mesh.loop.future import Waiting

ASK, ANSWER, GIVE_UP = 1, 2, 3

_HEAD = struct.Struct(">BBI")
_ASK_HEAD = struct.Struct(">BBIiB")

QUESTION_BYTES_MAX = PAYLOAD_BYTES_MAX - _ASK_HEAD.size - 255
"""Of a request; a larger one is sent on a stream."""

ANSWER_BYTES_MAX = PAYLOAD_BYTES_MAX - _HEAD.size
REMAINING_MS_MAX = 2**31 - 1
UNANSWERED_MAX = 640
"""Questions of one peer at once; as many as its lanes have places for calls."""


class Unanswered(Exception):
    """The link went away. `was_sent`: the peer may have seen the question."""

    def __init__(self, why: str, *, was_sent: bool) -> None:
        super().__init__(why)
        self.why = why
        self.was_sent = was_sent


Reply = bytes | MuxStream | Unanswered
Give = Callable[[Reply], None]


@dataclass(slots=True)
class Question:
    """What a peer asks. Not frozen, which would triple what it takes to make one."""

    number: int
    lane: Lane
    deadline: float  # trio time
    method: str
    request: bytes | memoryview


@dataclass(slots=True)
class _Asked:
    lane: Lane
    place: int  # in the lane's queue of notices
    give: Give


def read_notice(lane: Lane, payload: bytes, now: float) -> Question | tuple[int, int]:
    """The question that came now, or which of the other two kinds it is and the number that it is about.

    Raises:
        ProtocolError: It is none of the three.
    """
    try:
        _, kind, number = _HEAD.unpack_from(payload)
        if kind == ASK:
            _, _, _, remaining_ms, length = _ASK_HEAD.unpack_from(payload)
            end = _ASK_HEAD.size + length
            deadline = inf if remaining_ms < 0 else now + remaining_ms / 1000
            return Question(number, lane, deadline, payload[_ASK_HEAD.size : end].decode(), payload[end:])
    except (struct.error, UnicodeDecodeError) as error:
        raise ProtocolError("malformed request", why=str(error)) from error
    if kind not in (ANSWER, GIVE_UP):
        raise ProtocolError("malformed request", why=f"unknown kind {kind}")
    return kind, number


class Questions:
    """The short calls of one link, both ways."""

    def __init__(self, link: Carrier) -> None:
        self._link = link
        self._number = 0
        self._asked: dict[int, _Asked] = {}
        self._unanswered = 0  # questions of the peer
        self._running: dict[int, trio.CancelScope] = {}  # the tasks that answer some of them

    # This end asks.

    def put(self, lane: Lane, method: bytes, request: bytes, remaining_ms: int, give: Give) -> int | None:
        """Ask, and have the reply given, once, when it is there.

        Args:
            lane: The method's.
            method: Its name, behind its length.
            request: At most `QUESTION_BYTES_MAX`.
            remaining_ms: As it travels.
            give: Quick. It gets the reply, or the stream that it comes on and that is its to close, or why none comes.

        Returns:
            The question's number; None when too much waits on the lane, and nothing was sent.
        """
        mux = self._link.mux
        self._number = number = (self._number + 1) % 2**32
        head = _ASK_HEAD.pack(0, ASK, number, min(remaining_ms, REMAINING_MS_MAX), method[0])
        if not mux.notice(lane, head + method[1:] + request):
            return None
        self._asked[number] = _Asked(lane, mux.notices(lane).queued, give)
        mux.calls += 1
        self._link.wake()
        return number

    async def ask(self, lane: Lane, method: bytes, request: bytes, remaining_ms: int) -> bytes | MuxStream | None:
        """`put`, and wait for the reply. A cancellation travels.

        Raises:
            Unanswered: The link went away.
        """
        waiting = Waiting[Reply]()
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

    def _take(self, number: int) -> _Asked | None:
        """Nobody waits for the answer to this question any more."""
        asked = self._asked.pop(number, None)
        if asked is not None:
            self._ended()
        return asked

    def broke(self, why: str) -> None:
        """The link is gone."""
        for number in list(self._asked):
            if (asked := self._take(number)) is not None:
                was_sent = asked.place <= self._link.mux.notices(asked.lane).sent
                asked.give(Unanswered(why, was_sent=was_sent))

    # The peer asks.

    def start(self, question: Question, answer: Callable[[trio.CancelScope], Awaitable[None]]) -> None:
        """Answer a question in a task, in a scope that ends when the peer gives the question up."""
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

    def was_given_up(self, question: Question) -> bool:
        """Whether the peer does not want the answer any more, as far as a task works on it."""
        return question.number not in self._running

    def answer(self, question: Question, reply: bytes) -> None:
        """Send what `mesh.link.methods` made of the answer, once for each question; nobody may wait for it any more."""
        self._unanswered -= 1
        link, head, is_short = self._link, _HEAD.pack(0, ANSWER, question.number), len(reply) <= ANSWER_BYTES_MAX
        if is_short and not self._unanswered and link.notify(question.lane, head + reply):
            link.mux.calls -= 1  # no other answer can follow that it would share a write with
            return
        if not (is_short and link.mux.notice(question.lane, head + reply)):
            self._answer_at_length(question.lane, head, reply)
        link.mux.calls -= 1
        link.wake()

    def _answer_at_length(self, lane: Lane, head: bytes, reply: bytes) -> None:
        """On a stream of its own, where windows keep it here until the peer reads."""
        mux = self._link.mux
        try:
            number = mux.open_stream(lane, head, answers=True)
        except ExhaustedError:
            self._link.close("the peer is not reading its responses")
        else:
            mux.send(number, reply, end=True)

    # What arrives.

    def take(self, lane: Lane, payload: bytes) -> Question | None:
        """A notice that begins with 0; returns the question, if it is one.

        Raises:
            ProtocolError: See `read_notice`.
        """
        mux = self._link.mux
        read = read_notice(lane, payload, mux.time.last_heard)
        if isinstance(read, Question):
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
        """The peer has opened a stream for a long answer.

        Raises:
            ProtocolError: Its header is not that of an answer.
        """
        if len(stream.header) != _HEAD.size or stream.header[1] != ANSWER:
            raise ProtocolError("invalid response stream header")
        asked = self._take(_HEAD.unpack(stream.header)[2])
        if asked is None:
            stream.reset(ResetReason.CANCELLED)
        else:
            asked.give(stream)

    def _ended(self) -> None:
        """A link that is running out closes behind its last call."""
        self._link.mux.calls -= 1
        if self._link.mux.retiring:
            self._link.wake()
