"""Unary calls: one message each way, a stream for those that do not fit, and cancellation by either end."""

from __future__ import annotations

import math
import struct
from collections.abc import Callable

import pytest
import trio
import trio.testing

from mesh.errors import DeadlineError, ExhaustedError, OutcomeUnknown, ProtocolError, UnreachableError
from mesh.link.framing import FrameDecoder, FrameKind, encode_frame
from mesh.link.methods import Method
from mesh.link.priorities import Priority
from mesh.link.unary import INCOMING_CALLS_MAX, SMALL_REQUEST_BYTES_MAX, SMALL_RESPONSE_BYTES_MAX
from mesh.loop.batch import Batch
from mesh.loop.dedicated_thread import DedicatedThread
from mesh.names import Role
from mesh.rpc.client import call_on
from mesh.rpc.server import Caller, CallType
from tests.unit.mesh.methods import BEAT, ECHO, TEST, Text
from tests.unit.mesh.test_link import End, echo, ended, hang, link_pair

INLINE = Method("test.prompt", Text, Text, TEST, Role.MEMBER, Priority.CONTROL, CallType.UNARY, early=True)
SIZES = [0, 10, SMALL_REQUEST_BYTES_MAX - 100, SMALL_RESPONSE_BYTES_MAX, SMALL_REQUEST_BYTES_MAX + 300, 60_000]


async def slow(caller: Caller, request: Text) -> Text:
    await trio.sleep(0.01)
    return request


def start(nursery: trio.Nursery, *ends: End) -> None:
    for end in ends:
        nursery.start_soon(end.run)


@pytest.mark.autojump
async def test_a_call_of_any_size_is_answered_and_leaves_nothing() -> None:
    here, there = link_pair()
    there.server.register(ECHO, echo)
    there.server.register_inline(INLINE, lambda caller, request, give: give(request))
    async with trio.open_nursery() as nursery:
        start(nursery, here, there)
        for size in SIZES:
            for method in (ECHO, INLINE):
                assert await call_on(here.link, method, Text("x" * size), math.inf) == Text("x" * size)
        await trio.testing.wait_all_tasks_blocked()
        assert here.link.statistics().streams == there.link.statistics().streams == 0
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_a_long_answer_comes_though_both_ends_were_retired_meanwhile() -> None:
    here, there = link_pair()
    release = trio.Event()

    async def large_response(caller: Caller, request: Text) -> Text:
        await release.wait()
        return Text("x" * 60_000)

    there.server.register(ECHO, large_response)
    answers = []

    async def call() -> None:
        answers.append(await call_on(here.link, ECHO, Text(""), math.inf))

    async with trio.open_nursery() as nursery:
        start(nursery, here, there)
        nursery.start_soon(call)
        await trio.testing.wait_all_tasks_blocked()
        here.link.drain()
        there.link.drain()
        await trio.testing.wait_all_tasks_blocked()
        release.set()
        for end in (here, there):
            assert not (await ended(end)).by_kernel
    assert answers == [Text("x" * 60_000)]


@pytest.mark.autojump
async def test_what_was_never_sent_is_told_from_what_may_have_arrived() -> None:
    here, there = link_pair()
    there.server.register(ECHO, hang)
    async with trio.open_nursery() as nursery:
        start(nursery, here, there)

        async def lose() -> None:
            await trio.testing.wait_all_tasks_blocked()
            here.link.close("test")

        nursery.start_soon(lose)
        with pytest.raises(OutcomeUnknown):
            await call_on(here.link, ECHO, Text("x"), math.inf)

    here, _ = link_pair()  # not running: nothing leaves
    async with trio.open_nursery() as nursery:

        async def call() -> None:
            with pytest.raises(UnreachableError):
                await call_on(here.link, ECHO, Text("x"), math.inf)

        nursery.start_soon(call)
        await trio.testing.wait_all_tasks_blocked()
        here.link.unary_calls.fail_all("test")


@pytest.mark.autojump
async def test_a_peer_that_asks_without_end_is_refused_what_is_too_much() -> None:
    here, there = link_pair()
    there.server.register(ECHO, hang)
    replies: list[object] = []
    async with trio.open_nursery() as nursery:
        start(nursery, here, there)
        await trio.testing.wait_all_tasks_blocked()
        request = ECHO.codec.encode(Text("x"))
        for _ in range(INCOMING_CALLS_MAX + 5):  # more than `call_on` lets anybody ask
            here.link.unary_calls.send(Priority.CONTROL, ECHO.wire_name, request, -1, replies.append)
        await trio.testing.wait_all_tasks_blocked()
        assert len(replies) == 5
        assert all(isinstance(reply, bytes) and ExhaustedError.code.encode() in reply for reply in replies)
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
@pytest.mark.parametrize(
    "notice",
    [
        b"\0",
        b"\0\1\0\0",
        b"\0\1" + struct.pack(">IiB", 1, 1000, 3) + b"\xff\xff\xff",
        b"\0\4" + bytes(4),
        2
        * encode_frame(
            FrameKind.NOTICE, b"\0\1" + struct.pack(">IiB", 1, -1, 9) + b"test.echo", flags=Priority.CONTROL
        ),
    ],
    ids=["alone", "cut", "no name", "unknown", "twice one number"],
)
async def test_nonsense_ends_the_link(notice: bytes) -> None:
    here, there = link_pair()
    here.server.register(ECHO, hang)
    frames = notice if notice[0] else encode_frame(FrameKind.NOTICE, notice, flags=Priority.CONTROL)
    async with trio.open_nursery() as nursery:
        start(nursery, here)
        await there.stream.send_all(frames)
        over = await ended(here)
    assert not over.by_kernel and "request" in over.why


@pytest.mark.autojump
async def test_an_answer_that_nobody_waits_for_is_dropped() -> None:
    here, there = link_pair()
    async with trio.open_nursery() as nursery:
        start(nursery, here)
        for kind in (2, 3):
            notice = struct.pack(">BBI", 0, kind, 77) + b"\0late"
            await there.stream.send_all(encode_frame(FrameKind.NOTICE, notice, flags=Priority.CONTROL))
        await there.stream.send_all(encode_frame(FrameKind.OPEN, struct.pack(">BBI", 0, 2, 77), stream=2))
        await trio.testing.wait_all_tasks_blocked()
        assert here.over is None
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
@pytest.mark.parametrize("first", [b"", encode_frame(FrameKind.GOAWAY)], ids=["open", "retired"])
async def test_an_empty_answer_is_the_peers_fault_and_the_call_is_not_sent_again(first: bytes) -> None:
    here, there = link_pair()  # `there` is played by hand
    sent: list[int] = []
    async with trio.open_nursery() as nursery:
        start(nursery, here)

        async def answer_nothing() -> None:
            await trio.testing.wait_all_tasks_blocked()
            empty = struct.pack(">BBI", 0, 2, 1)
            await there.stream.send_all(first + encode_frame(FrameKind.NOTICE, empty, flags=Priority.CONTROL))
            await trio.testing.wait_all_tasks_blocked()
            sent.extend(frame.kind for frame in FrameDecoder().feed(await there.stream.receive_some(10_000)))
            nursery.cancel_scope.cancel()

        nursery.start_soon(answer_nothing)
        with pytest.raises(ProtocolError):
            await call_on(here.link, ECHO, Text("x"), math.inf)
    assert FrameKind.NOTICE in sent and FrameKind.OPEN not in sent


@pytest.mark.autojump
async def test_a_question_that_crosses_the_goaway_is_answered() -> None:
    """Both ends replace the link at the same moment, with a call just made: as after two dials at once."""
    here, there = link_pair()
    there.server.register(ECHO, slow)
    replies: list[object] = []
    async with trio.open_nursery() as nursery:
        start(nursery, here, there)
        await trio.testing.wait_all_tasks_blocked()
        there.link.drain()
        assert here.link.open  # its GOAWAY is on its way
        here.link.unary_calls.send(ECHO.priority, ECHO.wire_name, ECHO.codec.encode(Text("kept")), -1, replies.append)
        here.link.drain()
        for end in (here, there):
            await ended(end)
    assert isinstance(replies[0], bytes)


@pytest.mark.autojump
async def test_a_retired_link_waits_for_prompt_answers_and_closes_at_once_behind_the_last() -> None:
    here, there = link_pair()
    gives: list[Callable[[], None]] = []
    there.server.register_inline(INLINE, lambda caller, request, give: gives.append(lambda: give(request)))
    answers = []

    async def call() -> None:
        answers.append(await call_on(here.link, INLINE, Text("kept"), math.inf))

    async with trio.open_nursery() as nursery:
        start(nursery, here, there)
        nursery.start_soon(call)
        await trio.testing.wait_all_tasks_blocked()
        here.link.drain()
        there.link.drain()
        await trio.testing.wait_all_tasks_blocked()
        assert here.over is None and there.over is None
        began = trio.current_time()
        gives[0]()
        for end in (here, there):
            await ended(end)
        assert trio.current_time() - began < 0.1
    assert answers == [Text("kept")]


@pytest.mark.autojump
@pytest.mark.parametrize("count", [1, 5])
async def test_what_is_asked_in_one_read_is_answered_in_one_write(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    here, there = link_pair()
    here.server.register_inline(INLINE, lambda caller, request, give: give(request))
    request = INLINE.wire_name + INLINE.codec.encode(Text("x"))
    asked = [struct.pack(">BBIi", 0, 1, number, -1) + request for number in range(count)]
    writes: list[bytes] = []

    def take(payload: bytes) -> bool:
        writes.append(payload)
        return True

    async with trio.open_nursery() as nursery:
        start(nursery, here)
        await trio.testing.wait_all_tasks_blocked()
        monkeypatch.setattr(here.stream, "try_send", take)
        await there.stream.send_all(
            b"".join(encode_frame(FrameKind.NOTICE, each, flags=INLINE.priority) for each in asked)
        )
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert [len(list(FrameDecoder().feed(write))) for write in writes] == [count]
    assert here.link.mux.calls == 0


@pytest.mark.autojump
async def test_notices_of_one_batch_keep_their_order() -> None:
    here, there = link_pair()
    heard: list[int] = []
    there.server.register(BEAT, lambda caller, text: heard.append(len(text.text)))
    async with trio.open_nursery() as nursery:
        start(nursery, here, there)
        await trio.testing.wait_all_tasks_blocked()
        with here.link._batch:
            for size in (20_000, 10):  # the first takes two frames, and has to wait for the end of the batch
                here.link.notify(BEAT.priority, BEAT.encode_oneway(Text("x" * size)))
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert heard == [20_000, 10]


@pytest.mark.autojump
async def test_what_a_dead_link_left_unread_harms_no_other() -> None:
    """An enemy asks, then sends nonsense twice in one record; its answer is due when an honest peer speaks."""
    here, enemy = link_pair()
    other, honest = link_pair()
    other.link._batch = here.link._batch  # one node
    gives: list[Callable[[], None]] = []
    here.server.register_inline(INLINE, lambda caller, request, give: gives.append(lambda: give(request)))
    other.server.register(BEAT, lambda caller, text: gives[0]())
    ask = struct.pack(">BBIi", 0, 1, 7, -1) + INLINE.wire_name + INLINE.codec.encode(Text("x"))
    async with trio.open_nursery() as nursery:
        start(nursery, here, other, honest)
        await enemy.stream.send_all(encode_frame(FrameKind.NOTICE, ask, flags=Priority.CONTROL))
        await trio.testing.wait_all_tasks_blocked()
        bad = encode_frame(FrameKind.NOTICE, b"\0\x09\0\0\0\0", flags=Priority.CONTROL)
        await enemy.stream.send_all(bad + encode_frame(FrameKind.OPEN, b"", stream=1))
        await ended(here)
        honest.link.notify(BEAT.priority, BEAT.encode_oneway(Text("committed")))
        await trio.testing.wait_all_tasks_blocked()
        assert other.over is None
        assert not here.link._batch.defer(lambda: None)  # the batch is over
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_whoever_is_cancelled_or_late_sends_nothing() -> None:
    here, there = link_pair()
    heard: list[Text] = []

    async def note(caller: Caller, request: Text) -> Text:
        heard.append(request)
        return request

    there.server.register(ECHO, note)
    async with trio.open_nursery() as nursery:
        start(nursery, here, there)
        await trio.testing.wait_all_tasks_blocked()
        with trio.CancelScope() as scope:
            scope.cancel()
            await call_on(here.link, ECHO, Text("cancelled"), math.inf)
        with pytest.raises(DeadlineError):
            await call_on(here.link, ECHO, Text("late"), trio.current_time())
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert not heard


def test_a_batch_does_what_is_due_once_and_at_its_end() -> None:
    batch, done = Batch(), list[str]()

    def first() -> None:
        done.append("first")
        batch.defer(second)

    def second() -> None:
        done.append("second")

    assert not batch.defer(first)
    with batch:
        with batch:
            assert batch.defer(first) and batch.defer(first)
        assert not done
    assert done == ["first", "second"]
    with pytest.raises(ValueError), batch:
        batch.defer(second)
        raise ValueError
    assert done == ["first", "second", "second"]
    with pytest.raises(ZeroDivisionError), batch:
        batch.defer(lambda: 1 // 0)  # type: ignore[arg-type, return-value]
    assert not batch.defer(first)


async def test_an_own_thread_gives_back_results_and_errors_and_ends_what_it_began() -> None:
    done = []

    def fail() -> None:
        raise ValueError("there")

    async with DedicatedThread("test") as thread:
        assert await thread.run(lambda: 7) == 7
        with pytest.raises(ValueError, match="there"):
            await thread.run(fail)
        with trio.CancelScope() as scope:
            scope.cancel()
            await thread.run(lambda: done.append("written"))
        assert done == ["written"]


async def test_an_own_thread_passes_on_what_is_routine_and_leaves_a_failure_to_the_task() -> None:
    divisors = [0, 1, 2]

    def divide() -> None:
        divisor = divisors.pop()
        thread.start(lambda: 1 / divisor)

    async with DedicatedThread("test") as thread:
        divide()
        await thread.forward_completions(lambda: True, divide)
        assert not divisors
        with pytest.raises(ZeroDivisionError):
            await thread.wait_result()
        thread.start(lambda: 7)
        await thread.forward_completions(lambda: False, divide)
        assert await thread.wait_result() == 7
