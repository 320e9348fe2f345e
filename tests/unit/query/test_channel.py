"""The channel between the daemon and the sessions' process: whole messages, many calls, and what is told of errors."""

from __future__ import annotations

import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from functools import partial
from math import inf
from pathlib import Path

import apsw
import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st

from mesh.errors import DeadlineError, Kind, NoQuorumError, OutcomeUnknown, ProtocolError
from query.channel.endpoint import NodeChannel
from query.channel.lease import Lease, new_page
from query.channel.messages import (
    CHANNEL,
    Answer,
    Call,
    Decoder,
    Failure,
    Message,
    Propose,
    ReadBarrier,
    encode,
    failure_of,
)
from query.channel.node_access import BARRIERS_MAX, GATHERED_S, RENEWED_S, SPARE_S, NodeAccess
from query.errors import SqlError
from query.spill.files import Spill, SpillLimits
from query.store.entries import REFUSED, SQL, Together

messages = st.one_of(
    st.builds(Propose, st.integers(0, 2**40), st.floats(0, 1e6), st.binary(max_size=3000), st.booleans()),
    st.builds(ReadBarrier, st.integers(0, 2**40), st.floats(0, 1e6)),
    st.builds(Answer, st.integers(0, 2**40), st.text(max_size=50)),
)


@given(st.lists(messages, max_size=5), st.lists(st.integers(1, 5000), min_size=1, max_size=10))
def test_messages_arrive_whole_however_the_bytes_are_cut(said: list[Message], cuts: list[int]) -> None:
    rest, decoder, heard = b"".join(map(encode, said)), Decoder[Message](CHANNEL), []
    while rest:
        for cut in cuts:
            heard += decoder.feed(rest[:cut])
            rest = rest[cut:]
    assert heard == said


def test_a_message_that_cannot_be_one_is_refused_before_it_has_come() -> None:
    with pytest.raises(ProtocolError):
        list(Decoder[Message](CHANNEL).feed(b"\xff\xff\xff\xff"))


def no_tables() -> apsw.Connection:
    raise AssertionError("nobody reads here")


def new_lease() -> Lease:
    """One that does not hold yet."""
    page = new_page()
    try:
        return Lease(page)
    finally:
        os.close(page)


@asynccontextmanager
async def calling(
    answer: Callable[[NodeChannel, Call], Awaitable[None]], lease: Lease | None = None
) -> AsyncIterator[NodeAccess]:
    """Access to a node that answers so, each call in a task of its own."""
    mine, its = map(NodeChannel, socket.socketpair())
    access = NodeAccess(mine, no_tables, lease or new_lease(), Spill(Path(), SpillLimits(bytes_max=0)))

    async def serve(nursery: trio.Nursery) -> None:
        async for call in its.heard():
            assert isinstance(call, Propose | ReadBarrier)
            nursery.start_soon(answer, its, call)

    async def hear() -> None:
        async for told in mine.heard():
            assert isinstance(told, Answer | Failure)
            access.take(told)

    async with trio.open_nursery() as nursery:
        for task in (mine.run, its.run, access.run, partial(serve, nursery), hear):
            nursery.start_soon(task)
        yield access
        nursery.cancel_scope.cancel()


async def test_calls_are_answered_each_for_itself_in_any_order() -> None:
    turn = trio.Event()

    async def answer(line: NodeChannel, call: Call) -> None:
        assert isinstance(call, Propose)
        if call.entry == b"first":
            await turn.wait()
        line.say(Answer(call.number, call.entry.decode()))

    found: list[str] = []

    async def propose(access: NodeAccess, entry: bytes) -> None:
        found.append(await access.propose(entry, deadline=trio.current_time() + 60, takes_long=True))
        turn.set()

    async with calling(answer) as access, trio.open_nursery() as nursery:
        nursery.start_soon(propose, access, b"first")
        nursery.start_soon(propose, access, b"second")
    assert found == ["second", "first"]


async def test_entries_pass_that_are_larger_than_a_socket_holds() -> None:
    async def answer(line: NodeChannel, call: Call) -> None:
        assert isinstance(call, Propose)
        line.say(Answer(call.number, str(len(call.entry))))

    async def propose(access: NodeAccess) -> None:
        assert await access.propose(bytes(1 << 20), deadline=trio.current_time() + 60) == str(1 << 20)

    async with calling(answer) as access, trio.open_nursery() as nursery:
        for _ in range(8):
            nursery.start_soon(propose, access)


async def test_a_refusal_has_its_sqlstate_and_other_errors_their_class() -> None:
    errors = {
        b"twice": SqlError("23505", "duplicate key", detail="Key (a)=(1) already exists."),
        b"alone": NoQuorumError("no quorum"),
    }

    async def answer(line: NodeChannel, call: Call) -> None:
        assert isinstance(call, Propose)
        line.say(failure_of(call.number, errors[call.entry]))

    async with calling(answer) as access:
        with pytest.raises(SqlError) as refused:
            await access.propose(b"twice", deadline=trio.current_time() + 60)
        assert (refused.value.sqlstate, refused.value.detail) == ("23505", "Key (a)=(1) already exists.")
        with pytest.raises(NoQuorumError):
            await access.propose(b"alone", deadline=trio.current_time() + 60)


@pytest.mark.autojump
async def test_what_is_not_answered_is_unknown_if_it_writes_and_late_if_it_reads() -> None:
    async def answer(line: NodeChannel, call: Call) -> None:
        await trio.sleep(call.seconds + 2 * SPARE_S)
        line.say(Answer(call.number))  # nobody waits for it any more

    async with calling(answer) as access:
        with pytest.raises(OutcomeUnknown):
            await access.propose(b"", deadline=trio.current_time() + 5)
        with pytest.raises(DeadlineError):
            await access.read_barrier(deadline=trio.current_time() + 5)
        await trio.sleep(10)


def test_a_failure_says_as_much_as_its_error() -> None:
    failure = failure_of(7, NoQuorumError("no quorum", why="two are down", hint="wait"))
    assert failure == Failure(7, "no-quorum", Kind.UNAVAILABLE, "no quorum", "two are down", "wait")


@pytest.mark.autojump
@pytest.mark.parametrize(
    ("bursts", "overlapping", "total"), [(1, 2, 2), (3, 6, 6), (40, BARRIERS_MAX, BARRIERS_MAX + 1)]
)
async def test_concurrent_reads_share_a_later_barrier_without_waiting_for_earlier_ones(bursts, overlapping, total):
    asked: list[Call] = []
    turn = trio.Event()

    async def answer(line: NodeChannel, call: Call) -> None:
        asked.append(call)
        await turn.wait()
        line.say(Answer(call.number))

    async def read(access: NodeAccess) -> None:
        await access.read_barrier(deadline=trio.current_time() + 60)

    async with calling(answer) as access:
        async with trio.open_nursery() as nursery:
            for _ in range(bursts):  # the first read of each begins a barrier, and the others share the next
                for _ in range(10):
                    nursery.start_soon(read, access)
                await trio.sleep(0.2)
            assert len(asked) == overlapping
            turn.set()
        assert len(asked) == total


class Applying:
    """Answers as a node does whose tables refuse what begins with "no", and tells what it was asked."""

    def __init__(self) -> None:
        self.asked: list[tuple[bytes, ...]] = []
        self.may_answer = trio.Event()

    async def __call__(self, line: NodeChannel, call: Call) -> None:
        assert isinstance(call, Propose)
        is_one = b"sql.together" not in call.entry
        entries = (call.entry,) if is_one else SQL.decode(call.entry, Together).entries
        self.asked.append(entries)
        await self.may_answer.wait()
        if is_one and call.entry.startswith(b"no"):
            line.say(failure_of(call.number, SqlError("23505", "duplicate key")))
        else:
            line.say(
                Answer(call.number, "\n".join(REFUSED if one.startswith(b"no") else f"{one!r}" for one in entries))
            )


async def propose_all(applying: Applying, *entries: bytes) -> dict[bytes, str]:
    """What each is told that is proposed while the first is under way."""
    told: dict[bytes, str] = {}

    async def propose(access: NodeAccess, entry: bytes) -> None:
        try:
            told[entry] = await access.propose(entry, deadline=trio.current_time() + 60)
        except SqlError as error:
            told[entry] = error.sqlstate

    async with calling(applying) as access, trio.open_nursery() as nursery:
        for entry in entries:
            nursery.start_soon(propose, access, entry)
            await trio.testing.wait_all_tasks_blocked()
        applying.may_answer.set()
    return told


@pytest.mark.autojump
async def test_what_is_ready_while_others_are_under_way_goes_together_and_each_is_told_its_own() -> None:
    applying = Applying()
    told = await propose_all(applying, b"a", b"b", b"no", b"c")
    assert told == {b"a": "b'a'", b"b": "b'b'", b"c": "b'c'", b"no": "23505"}
    assert applying.asked == [(b"a",), (b"b", b"no", b"c"), (b"no",)], "who is refused asks alone why"


@pytest.mark.autojump
async def test_who_asks_again_at_once_goes_with_those_who_were_ready_meanwhile() -> None:
    applying, turns = Applying(), 4

    async def write(access: NodeAccess, entry: bytes) -> None:
        for _ in range(turns):
            await access.propose(entry, deadline=trio.current_time() + 60)

    async with calling(applying) as access, trio.open_nursery() as nursery:
        for entry in (b"a", b"b", b"c"):
            nursery.start_soon(write, access, entry)
            await trio.testing.wait_all_tasks_blocked()
        applying.may_answer.set()
    assert [len(entries) for entries in applying.asked] == [1, 3, 3, 3, 2]


@pytest.mark.autojump
async def test_who_was_waited_for_in_vain_is_not_waited_for_again_and_again() -> None:
    round_s, took = 0.001, list[float]()
    clock = trio.lowlevel.current_clock()
    assert isinstance(clock, trio.testing.MockClock)
    clock.autojump_threshold = 0  # it jumps a thousand times, and there is no thread to wait for

    async def answer(line: NodeChannel, call: Call) -> None:
        await trio.sleep(round_s)
        assert isinstance(call, Propose)
        line.say(Answer(call.number, "\n" * (call.entry.count(b"a") - 1)))

    async def write(access: NodeAccess, pause_s: float) -> None:
        for _ in range(100):
            began = trio.current_time()
            await access.propose(b"a", deadline=began + 60)
            took.append(trio.current_time() - began)
            await trio.sleep(pause_s)

    async with calling(answer) as access, trio.open_nursery() as nursery:
        for number in range(8):
            nursery.start_soon(write, access, 0.005 + number / 1000)
    assert sum(took) / len(took) < 1.5 * round_s, "half a round is what they wait for who is under way"


async def test_a_lease_is_looked_up_and_renewed_while_somebody_reads_and_gone_when_it_is_taken_back(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def stopped_clock() -> float:
        """The short lease would lapse during a stall of 30 ms."""
        return 100.0

    monkeypatch.setattr("query.channel.lease.boottime", stopped_clock)
    asked: list[Call] = []
    renewed = trio.Event()

    async def answer(line: NodeChannel, call: Call) -> None:
        asked.append(call)
        line.say(Answer(call.number))
        renewed.set()

    lease = new_lease()
    async with calling(answer, lease) as access:
        assert not access.is_newest()
        lease.give(stopped_clock() + 60, stopped_clock)
        assert access.is_newest()
        assert not asked
        lease.give(stopped_clock() + RENEWED_S / 2, stopped_clock)
        assert access.is_newest()
        assert access.is_newest()
        await renewed.wait()
        assert len(asked) == 1
        lease.give(-inf, stopped_clock)
        assert not access.is_newest()


def test_who_gives_a_lease_and_stands_still_meanwhile_gives_less() -> None:
    times = iter([100.0, 130.0])
    lease = new_lease()

    def clock() -> float:
        return next(times)

    assert clock() == 100.0
    lease.give(100.0 + 10, clock)
    assert lease.left_s() < 0


@pytest.mark.autojump
async def test_what_is_ready_waits_for_a_moment_at_most_however_far_the_others_are() -> None:
    asked: list[float] = []

    async def answer(line: NodeChannel, call: Call) -> None:
        asked.append(trio.current_time())
        await trio.sleep(1)
        line.say(Answer(call.number))

    async def propose(access: NodeAccess) -> None:
        await access.propose(b"entry", deadline=trio.current_time() + 60)

    async with calling(answer) as access, trio.open_nursery() as nursery:
        nursery.start_soon(propose, access)
        await trio.testing.wait_all_tasks_blocked()
        nursery.start_soon(propose, access)
    assert asked[1] - asked[0] == pytest.approx(GATHERED_S)


async def test_who_hears_one_message_and_lets_go_does_not_hear_it_again() -> None:
    mine, its = map(NodeChannel, socket.socketpair())
    for number in (1, 2):
        its.say(Answer(number))
    found = []
    for _ in range(2):
        async with aclosing(mine.heard()) as heard:
            found.append(await anext(heard))
        its.say(Answer(3))
    assert found == [Answer(1), Answer(2)]
    mine.close()
    its.close()
