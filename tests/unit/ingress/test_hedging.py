"""A second replica is asked when the first takes longer than it would have taken."""

from __future__ import annotations

from collections.abc import Callable

import pytest
import trio
import trio.testing

from mesh.http.exchange import Exchange
from mesh.http.streams import ByteStream
from scheduler.ingress.balance import LATENCY_FLOOR_S, PATIENCE_S_MIN, quantile_after
from scheduler.ingress.request_log import End
from scheduler.ingress.routes import Target
from tests.unit.ingress.replicas import Field, field_of, read_request, table_of, target_of

SLOW, QUICK = target_of("web-1"), target_of("web-2")


class Held:
    """A replica that answers when it is let go."""

    def __init__(self) -> None:
        self.asked = 0
        self.go = trio.Event()

    async def answer(self, exchange: Exchange) -> None:
        self.asked += 1
        await self.go.wait()
        await exchange.respond(200, [], b"slow")


async def quick(exchange: Exchange) -> None:
    await exchange.respond(200, [], b"quick")


async def pair(field: Field) -> Held:
    """A replica that hangs, and one that doesn't."""
    held = Held()
    await field.replica(SLOW, held.answer)
    await field.replica(QUICK, quick)
    field.ingress.set_routes(table_of(SLOW, QUICK))
    return held


async def ask_until_held(field: Field, held: Held, method: str = "GET") -> None:
    """Requests, one after the other, until one was for the replica that hangs."""
    while not held.asked:
        async with field.ask(method=method) as response:
            assert (response.status, await response.read(100)) == (200, b"quick")


async def settled(reached: Callable[[], bool]) -> None:
    """Let everybody go on until it is so."""
    with trio.fail_after(10):
        while not reached():
            await trio.testing.wait_all_tasks_blocked(0.002)


def hedge_late(field: Field, monkeypatch: pytest.MonkeyPatch, *targets: Target) -> None:
    """These are asked second only after a minute. The usual 20 ms are over whenever this process stalls."""
    usual_s = field.ingress.balancer.patience_s
    monkeypatch.setattr("scheduler.ingress.serving.PATIENCE_S_MAX", 60.0)
    monkeypatch.setattr(
        field.ingress.balancer, "patience_s", lambda other: 60.0 if other in targets else usual_s(other)
    )


async def test_a_request_is_answered_by_another_while_the_first_still_thinks() -> None:
    async with field_of() as field:
        held = await pair(field)
        await ask_until_held(field, held)
        assert not held.go.is_set(), "it was answered all the same"
        last = field.ingress.requests()[-1]
        assert (last.end, last.replica_id, last.tries, last.retries) == (End.SERVED, "web-2", 2, 1)


async def test_what_the_loser_took_is_learnt() -> None:
    async with field_of() as field:
        held = await pair(field)
        await ask_until_held(field, held)

        def slow_one() -> tuple[int, float]:
            known = {load.target: load for load in field.ingress.target_statistics()}
            return known[SLOW].in_flight, known[SLOW].latency_s

        assert slow_one()[0] == 1, "it is asked no more while it thinks"
        await trio.sleep(2 * LATENCY_FLOOR_S)  # what is to be measured is a time
        held.go.set()
        await settled(lambda: not slow_one()[0])
        assert slow_one()[1] > LATENCY_FLOOR_S


async def test_a_connection_that_takes_long_is_part_of_the_race() -> None:
    async with field_of() as field:
        held = await pair(field)
        gate = field.upstreams.gates[SLOW] = trio.Event()
        while SLOW not in field.upstreams.opened:
            async with field.ask() as response:
                assert await response.read(100) == b"quick"
        assert in_flight(field) == {SLOW: 1, QUICK: 0}
        gate.set()
        await settled(lambda: not in_flight(field)[SLOW])
        assert not held.asked, "who lost before it could be asked is not asked"


async def test_a_client_that_leaves_in_a_race_leaves_nothing_behind() -> None:
    async with field_of() as field:
        slow, other = Held(), Held()
        await field.replica(SLOW, slow.answer)
        await field.replica(QUICK, other.answer)
        field.ingress.set_routes(table_of(SLOW, QUICK))
        with trio.CancelScope() as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(get, field)
                await settled(lambda: bool(slow.asked and other.asked))
                scope.cancel()
        await settled(lambda: in_flight(field) == {SLOW: 0, QUICK: 0})


async def test_two_that_cannot_be_reached_are_both_named_as_failures() -> None:
    async with field_of() as field:
        field.ingress.set_routes(table_of(SLOW, QUICK))
        async with field.ask() as response:
            assert response.status == 502
        assert [load.failures for load in field.ingress.target_statistics()] == [1, 1]


async def test_who_hung_up_does_not_win_over_one_that_still_connects() -> None:
    async with field_of() as field:
        gate = field.upstreams.gates[SLOW] = trio.Event()

        async def hang_up(stream: trio.SocketStream) -> None:
            await read_request(stream)
            await stream.aclose()
            gate.set()

        await field.replica(SLOW, quick)
        await field.raw_replica(QUICK, hang_up)
        prefer(field, SLOW)
        async with field.ask() as response:
            assert (response.status, await response.read(100)) == (200, b"quick")


async def test_both_are_heard_for_as_long_as_it_takes() -> None:
    async with field_of() as field, trio.open_nursery() as nursery:
        frozen, other = Held(), Held()
        await field.replica(SLOW, frozen.answer)
        await field.replica(QUICK, other.answer)
        prefer(field, SLOW)
        nursery.start_soon(get, field)
        await settled(lambda: bool(frozen.asked and other.asked))
        other.go.set()
        await settled(lambda: bool(field.ingress.requests()))
        assert field.ingress.requests()[-1].replica_id == "web-2"


async def test_no_request_is_sent_more_than_three_times(monkeypatch: pytest.MonkeyPatch) -> None:
    sent: list[str] = []
    last = target_of("web-3")

    async def unsteady(stream: trio.SocketStream) -> None:
        """Answers the first request, and hangs up on all others."""
        await read_request(stream)
        if not sent:
            sent.append("web-1")
            await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
            await read_request(stream)
        sent.append("web-1")
        await stream.aclose()

    held = Held()

    async def answer_last(exchange: Exchange) -> None:
        sent.append("web-3")
        await quick(exchange)

    async with field_of() as field, trio.open_nursery() as nursery:
        await field.raw_replica(SLOW, unsteady)
        await field.replica(QUICK, held.answer)
        await field.replica(last, answer_last)
        field.ingress.set_routes(table_of(SLOW))
        await get(field)
        prefer(field, SLOW, QUICK, last)
        hedge_late(field, monkeypatch, QUICK)
        nursery.start_soon(get, field)
        await settled(lambda: bool(held.asked))
        await trio.sleep(4 * field.ingress.balancer.patience_s(last))  # another would be asked by then
        held.go.set()
        await settled(lambda: len(field.ingress.requests()) == 2)
    assert sent == ["web-1", "web-1", "web-1"], "the first answer, a connection at rest, a fresh one; the third is held"


async def test_nobody_else_is_asked_where_all_are_slow_and_a_client_that_leaves_is_noticed() -> None:
    async with field_of() as field:
        held = Held()
        await field.replica(SLOW, held.answer)
        await field.replica(QUICK, held.answer)
        for _ in range(60):  # as if for long polls
            field.ingress.balancer.begin(QUICK)
            field.ingress.balancer.end(trio.current_time(), QUICK, 10.0)
        prefer(field, SLOW)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(get, field)
            await settled(lambda: bool(held.asked))
            nursery.cancel_scope.cancel()
        await settled(lambda: not in_flight(field)[SLOW])
        assert held.asked == 1


async def test_a_fault_of_one_race_ends_no_other_request(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with field_of() as field:
        held = await pair(field)
        hedge_late(field, monkeypatch, SLOW, QUICK)
        reach = field.upstreams.open

        async def stumble(target: Target, *, deadline: float) -> ByteStream:
            raise ValueError("nobody thought of this")

        field.upstreams.open = stumble  # type: ignore[method-assign]
        async with field.ask() as response:
            assert response.status == 500
        field.upstreams.open = reach  # type: ignore[method-assign]
        held.go.set()
        async with field.ask() as response:
            assert response.status == 200
    assert "nobody thought of this" in caplog.text


def prefer(field: Field, *order: Target) -> None:
    """Routes to all that are there, and the first of these is asked first, then the next."""
    everybody = tuple(field.upstreams.ports)
    for target in everybody:
        for _ in range(20 * (order.index(target) if target in order else len(order))):
            field.ingress.balancer.begin(target)
    field.ingress.set_routes(table_of(*everybody))


async def get(field: Field) -> None:
    async with field.ask() as response:
        await response.read(100)


def in_flight(field: Field) -> dict[Target, int]:
    return {load.target: load.in_flight for load in field.ingress.target_statistics()}


async def test_what_may_not_be_done_twice_is_asked_of_one_alone() -> None:
    async with field_of() as field, trio.open_nursery() as nursery:
        held = await pair(field)
        answers: list[bytes] = []

        async def post() -> None:
            async with field.ask(method="POST") as response:
                answers.append(await response.read(100))

        while not held.asked:
            nursery.start_soon(post)
            await trio.testing.wait_all_tasks_blocked(0.02)
        assert b"slow" not in answers
        held.go.set()
        await settled(lambda: b"slow" in answers)
        assert all(record.tries == 1 for record in field.ingress.requests())


async def test_who_has_no_retries_to_spare_asks_nobody_else() -> None:
    async with field_of() as field, trio.open_nursery() as nursery:
        held = await pair(field)
        field.ingress.budget.floor = field.ingress.budget.reserve = 0.0

        while not held.asked:
            nursery.start_soon(get, field)
            await trio.testing.wait_all_tasks_blocked(0.02)
        held.go.set()
    assert all(record.tries == 1 for record in field.ingress.requests())


def test_patience_is_what_nearly_all_answers_take() -> None:
    patience_s = LATENCY_FLOOR_S
    latencies = [0.001 * (1 + number % 100) for number in range(0, 70_000, 7)]
    settled = []
    for latency_s in latencies:
        patience_s = quantile_after(patience_s, latency_s)
        settled.append(patience_s)
    assert 0.085 < sum(settled[1000:]) / len(settled[1000:]) < 0.105
    assert PATIENCE_S_MIN < 0.085
