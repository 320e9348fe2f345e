"""Uploads that do not end take neither a replica out of service, nor the places of uploads that do."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager

import pytest
import trio
import trio.testing

from mesh.http.exchange import CREDIT_S, Exchange
from scheduler.ingress.context import IngressConfig
from scheduler.ingress.uploads import CROWD, CROWD_BYTES_A_SECOND, REMEMBERED_S, Uploads
from tests.unit.http.served import wire_to
from tests.unit.ingress.replicas import Answer, Field, field_of, table_of, target_of

ONE = target_of("web-1")
PLACES = 20
POST = b"POST / HTTP/1.1\r\nHost: web.localhost\r\n"
LARGE = POST + b"Content-Length: 1000000\r\n\r\n"
CHUNKED = POST + b"Transfer-Encoding: chunked\r\n\r\n"
EXPECTING = POST + b"Expect: 100-continue\r\nContent-Length: 1000000\r\n\r\n"
AT_PACE = LARGE + bytes(30_000)


async def read_all(exchange: Exchange) -> None:
    while await exchange.receive():
        continue
    await exchange.respond(200, [])


@asynccontextmanager
async def crowded(said: bytes, addresses: int, answer: Answer = read_all) -> AsyncIterator[Field]:
    """One replica, for which as many as it has places have said this, and no more."""
    with ExitStack() as sockets, trio.fail_after(25):
        async with field_of(IngressConfig(in_flight_max=PLACES)) as field:
            await field.replica(ONE, answer)
            field.ingress.set_routes(table_of(ONE))
            for number in range(PLACES):
                source = (f"127.1.{1 + number % addresses}.1", 0)
                sockets.enter_context(socket.create_connection(("127.0.0.1", field.port), 10, source)).sendall(said)
                while field.ingress.http_statistics().requests <= number:
                    await trio.testing.wait_all_tasks_blocked()
            yield field


@pytest.mark.parametrize(
    ("said", "addresses"),
    [(LARGE, 1), (CHUNKED, PLACES), (EXPECTING, PLACES), (AT_PACE, 1), (AT_PACE, 2)],
    ids=["declared", "chunked", "expecting", "one address that keeps the pace", "two that do"],
)
async def test_others_ask_and_upload_beside_bodies_that_never_arrive(said: bytes, addresses: int) -> None:
    async with crowded(said, addresses) as field:
        async with field.ask() as page:
            assert page.status == 200
        async with field.ask(method="POST", body=bytes(200_000)) as upload:
            assert upload.status == 200
        assert dict(field.ingress.http_statistics().refused).keys() == {"limit.uploads"}
        assert [replica.failures for replica in field.ingress.target_statistics()] == [0]


async def test_uploads_that_keep_the_pace_stay_and_one_more_is_refused_before_it_sends(monkeypatch) -> None:
    monkeypatch.setattr("scheduler.ingress.serving.WAKE_HOLD_S", 0.2)
    async with crowded(AT_PACE, PLACES) as field, await field.connect() as late:
        await late.send_all(EXPECTING)
        told = await late.receive_some(1000)
        assert told.startswith(b"HTTP/1.1 503 ") and b"limit.uploads" in told
        async with field.ask() as page:
            assert page.status == 200


async def test_a_chunked_body_that_has_come_with_its_head_needs_no_place() -> None:
    async with crowded(AT_PACE, PLACES) as field, await field.connect() as late:
        await late.send_all(CHUNKED + b"3\r\npay\r\n0\r\n\r\n")
        assert (await late.receive_some(1000)).startswith(b"HTTP/1.1 200 ")


@pytest.mark.parametrize("again", range(8))  # trio draws the order of tasks that are woken together
async def test_who_is_told_to_give_way_has_not_reached_the_app_whole(again: int) -> None:
    begun, whole = trio.Event(), []

    async def note(exchange: Exchange) -> None:
        begun.set()
        await read_all(exchange)
        whole.append(exchange)

    async with field_of(IngressConfig(in_flight_max=3)) as field:
        await field.replica(ONE, note)
        field.ingress.set_routes(table_of(ONE))
        with socket.create_connection(("127.0.0.1", field.port)) as newcomer:
            async with await field.connect() as first:
                await first.send_all(CHUNKED)
                await begun.wait()
                await trio.testing.wait_all_tasks_blocked()
                newcomer.sendall(CHUNKED)
                await first.send_all(b"3\r\npay\r\n0\r\n\r\n")
                told = await first.receive_some(1000)
                await trio.testing.wait_all_tasks_blocked()
    assert told.startswith(b"HTTP/1.1 200 " if whole else b"HTTP/1.1 408 ")


@pytest.mark.autojump
async def test_a_quick_beginning_excuses_a_trickle_for_seconds_only() -> None:
    reading: list[Exchange] = []

    async def read(exchange: Exchange) -> None:
        reading.append(exchange)
        await read_all(exchange)

    async with wire_to(read) as wire:
        await wire.send(LARGE + bytes(500_000))
        lags = []
        for _ in range(3):
            await trio.sleep(0.4 * CREDIT_S)
            lags.append(reading[0].lag_s > 0)
            await wire.send(b"x")
    assert lags == [False, False, True]


@pytest.mark.parametrize("said", [CHUNKED, CHUNKED + b"0\r\n\r\n"], ids=["answer has begun", "body has ended"])
async def test_what_is_no_longer_an_upload_is_not_limited_as_one(said: bytes) -> None:
    async def stay(exchange: Exchange) -> None:
        if said == CHUNKED:
            await exchange.start(200, [])
        await trio.sleep_forever()

    async with crowded(said, 1, stay) as field:
        assert field.ingress.statistics().in_flight == PLACES


@pytest.mark.autojump
@pytest.mark.parametrize(
    ("uploading", "others", "takes_s"), [(CROWD + 1, 1, 2), (PLACES, 1, 8), (CROWD + 1, 0, 0), (CROWD, 1, 0)]
)
async def test_only_a_crowd_is_paced_and_only_while_others_ask(uploading: int, others: int, takes_s: int) -> None:
    uploads = Uploads(lambda: uploading + others, PLACES)

    async def hold(exchange: Exchange) -> None:
        with uploads.place(ONE, exchange):
            await trio.sleep_forever()

    async with AsyncExitStack() as wires:
        for _ in range(uploading):
            await (await wires.enter_async_context(wire_to(hold))).send(LARGE)
        await trio.testing.wait_all_tasks_blocked()
        for expected_s in (takes_s, 0):
            began = trio.current_time()
            for _ in range(3):
                await uploads.pace(CROWD_BYTES_A_SECOND)
            assert trio.current_time() - began == pytest.approx(expected_s)
            await trio.sleep(REMEMBERED_S)
    assert uploads.paced == (2 if takes_s else 0)
