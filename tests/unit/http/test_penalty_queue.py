"""Only the clients that delay others are put into the penalty queue."""

from __future__ import annotations

from dataclasses import replace

import pytest
import trio
import trio.testing

from mesh.http.exchange import SMALL_CHUNK_BURST, Exchange
from mesh.http.limits import DEFAULT_LIMITS
from mesh.http.messages import Endpoints
from mesh.http.penalty_queue import (
    ADDRESSES_MAX,
    COSTLY_SLOTS,
    PAUSE_S,
    PENALTY_POINTS,
    PENALTY_S,
    SLOT_S,
    PenaltyQueue,
)
from mesh.http.reactor import SWEEP_S
from mesh.http.server import HttpServer
from tests.unit.http.served import wire_to
from tests.unit.http.test_admission import answer as read_all
from tests.unit.http.test_server import connected

GET = b"GET / HTTP/1.1\r\nHost: h\r\n\r\n"
LAST = b"GET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"
NONSENSE = b"nonsense\r\n\r\n"
WRONG = LAST.replace(b"/ ", b"/secret ", 1)
ENDLESS = b"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n" + 99 * (
    b"4000\r\n" + bytes(0x4000) + b"\r\n"
)

OWN = replace(DEFAULT_LIMITS, is_origin=True)


async def answer(exchange: Exchange) -> None:
    await exchange.respond(200 if exchange.request.path == b"/" else 401, [])


async def ask(server: HttpServer, source: str, said: bytes) -> bytes:
    """All that is answered on one connection from there; time does not pass but for waiting."""
    client, server_side = trio.testing.memory_stream_pair()
    heard = b""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.serve_stream, server_side, Endpoints(client=(source, 5)))
        await client.send_all(said)
        await client.send_eof()
        while piece := await client.receive_some(65536):
            heard += piece
    return heard


@pytest.mark.autojump
@pytest.mark.parametrize("offence", [NONSENSE, WRONG, ENDLESS])
async def test_whoever_was_refused_takes_a_few_turns_and_others_do_not(offence: bytes) -> None:
    server = HttpServer(answer, OWN)
    await ask(server, "192.0.2.1", offence)
    assert server.statistics().throttled == 0
    for source in ("192.0.2.2", "127.0.0.1", *(PENALTY_POINTS + 3) * ["192.0.2.1"]):
        assert b" 200 " in await ask(server, source, LAST)
    assert server.statistics().throttled == PENALTY_POINTS
    await ask(server, "192.0.2.1", offence)
    await trio.sleep(PENALTY_S)
    await ask(server, "192.0.2.1", LAST)
    assert server.statistics().throttled == PENALTY_POINTS


@pytest.mark.autojump
@pytest.mark.parametrize(
    "said",
    [
        LAST.replace(b"GET", b"POST").replace(b"Host: h", b"Host: h\r\nContent-Length: 5") + b"12345",
        LAST.replace(b"GET", b"POST").replace(b"Host: h", b"Host: h\r\nExpect: 100-continue\r\nContent-Length: 5"),
        b"POST / HTTP/1.0\r\nHost: h\r\nContent-Length: 100000\r\n\r\n" + bytes(100_000),
    ],
)
async def test_a_body_that_was_answered_before_it_was_read_is_no_offence(said: bytes) -> None:
    server = HttpServer(answer, OWN)
    for _ in range(2):
        assert b" 200 " in await ask(server, "192.0.2.1", said)
    assert server.statistics().throttled == 0


@pytest.mark.autojump
async def test_an_apps_own_refusals_are_not_held_against_its_visitors() -> None:
    """All of them may come through one proxy."""
    server = HttpServer(answer)
    for _ in range(3):
        assert b" 401 " in await ask(server, "192.0.2.1", WRONG)
    assert server.statistics().throttled == 0


@pytest.mark.autojump
async def test_proxies_on_this_machine_answer_for_nobody() -> None:
    server = HttpServer(answer)
    await ask(server, "127.0.0.1", NONSENSE)
    await ask(server, "127.0.0.1", LAST)
    assert server.statistics().throttled == 0


@pytest.mark.autojump
async def test_a_client_may_ask_ahead_by_so_much_and_then_takes_turns() -> None:
    server, ahead = HttpServer(answer), DEFAULT_LIMITS.pipelined_max
    assert (await ask(server, "127.0.0.1", ahead * GET + LAST)).count(b" 200 ") == ahead + 1
    assert server.statistics().throttled == 0
    assert (await ask(server, "127.0.0.1", 3 * ahead * GET + LAST)).count(b" 200 ") == 3 * ahead + 1
    assert server.statistics().throttled == 2 * ahead


@pytest.mark.autojump
async def test_turns_come_one_after_the_other_with_time_for_others_between() -> None:
    penalty_queue = PenaltyQueue()
    began = trio.current_time()
    came: list[tuple[int, float]] = []

    async def wait(number: int) -> None:
        await penalty_queue.throttle("")
        came.append((number, round((trio.current_time() - began) / SLOT_S, 3)))

    async with trio.open_nursery() as nursery:
        for number in range(5):
            nursery.start_soon(wait, number)
            await trio.testing.wait_all_tasks_blocked()
    assert came == [(number, float(number)) for number in range(5)]


@pytest.mark.autojump
async def test_an_address_has_one_place_however_many_connections() -> None:
    penalty_queue = PenaltyQueue()
    came: list[str] = []

    async def wait(address: str) -> None:
        await penalty_queue.throttle(address)
        came.append(address)

    async with trio.open_nursery() as nursery:
        for address in ("many", "many", "many", "one"):
            penalty_queue.penalize(address)
            nursery.start_soon(wait, address)
            await trio.testing.wait_all_tasks_blocked()
    assert came == ["many", "many", "one", "many"]


@pytest.mark.autojump
async def test_all_connections_of_an_address_go_on_once_it_is_out_of_debt_or_the_server_ends() -> None:
    penalty_queue = PenaltyQueue()

    async def ask_well() -> None:
        await penalty_queue.throttle("household")
        penalty_queue.credit("household")

    penalty_queue.penalize("household")
    async with trio.open_nursery() as nursery:
        for _ in range(100):
            nursery.start_soon(ask_well)
    assert penalty_queue.waits == PENALTY_POINTS
    penalty_queue.penalize("household")
    penalty_queue.is_disabled = True
    assert await penalty_queue.throttle("household") == 0.0


@pytest.mark.autojump
async def test_who_says_nothing_takes_no_turn() -> None:
    server = HttpServer(answer)
    await ask(server, "192.0.2.1", NONSENSE)
    await ask(server, "192.0.2.1", b"")
    assert server.statistics().throttled == 0


@pytest.mark.autojump
async def test_only_so_many_addresses_are_remembered() -> None:
    penalty_queue = PenaltyQueue()
    for number in range(ADDRESSES_MAX + 1):
        penalty_queue.penalize(f"address {number}")
    assert not penalty_queue.is_penalized("address 0")
    assert penalty_queue.is_penalized("address 1")
    assert penalty_queue.is_penalized(f"address {ADDRESSES_MAX}")
    penalty_queue.penalize("")
    assert not penalty_queue.is_penalized("")


@pytest.mark.autojump
async def test_the_time_for_a_head_does_not_run_while_its_sender_waits_for_a_turn() -> None:
    server = HttpServer(answer)
    server._penalty_queue.penalize("192.0.2.1")
    server._penalty_queue._next_at = trio.current_time() + DEFAULT_LIMITS.head_time_s - 0.5
    client, server_side = trio.testing.memory_stream_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.serve_stream, server_side, Endpoints(client=("192.0.2.1", 5)))
        await client.send_all(LAST[:20])
        await trio.sleep(DEFAULT_LIMITS.head_time_s + 1.0)
        await client.send_all(LAST[20:])
        assert b" 200 " in await client.receive_some(65536)
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_who_is_far_ahead_takes_turns_from_the_second_request_on() -> None:
    server = HttpServer(answer)
    request = GET[:-2] + b"X: " + 1000 * b"x" + b"\r\n\r\n"
    await ask(server, "192.0.2.1", 20 * request + LAST)
    assert server.statistics().throttled == 20


async def test_what_a_client_has_asked_ahead_takes_no_more_turns_once_it_is_gone() -> None:
    async with connected(answer) as (server, client):
        await client.send_all(1000 * GET)
        await client.receive_some(1)
        await client.aclose()
        while server.statistics().connections:
            await trio.testing.wait_all_tasks_blocked()
        assert server.statistics().throttled < 100


async def test_who_waits_to_be_closed_is_heard_and_is_in_nobodys_way(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesh.http.penalty_queue.SLOT_S", 3600.0)  # the first in each lane has a turn, and no other
    async with connected(answer, replace(DEFAULT_LIMITS, head_time_s=0.05, pipelined_max=0)) as (server, first):
        address = first.socket.getpeername()
        assert await first.receive_some() == b""
        async with await trio.open_tcp_stream(*address) as late, await trio.open_tcp_stream(*address) as stalled:
            await stalled.send_all(GET[:-2])
            await trio.testing.wait_all_tasks_blocked(2 * SWEEP_S)  # both are overdue
            await late.send_all(GET + LAST)
            with trio.fail_after(10):
                assert b"".join([piece async for piece in late]).count(b" 200 ") == 2
        assert server.statistics().throttled == 2


@pytest.mark.autojump
async def test_heads_that_are_overdue_together_are_refused_one_at_a_time() -> None:
    server, crowd, began = HttpServer(answer), 20, trio.current_time()

    async def stall(source: str) -> None:
        client, server_side = trio.testing.memory_stream_pair()
        nursery.start_soon(server.serve_stream, server_side, Endpoints(client=(source, 5)))
        async with client:
            await client.send_all(GET[:-2])
            assert b" 408 " in await client.receive_some()

    async with trio.open_nursery() as nursery:
        for number in range(crowd):
            nursery.start_soon(stall, f"192.0.2.{number}")
    assert trio.current_time() - began >= DEFAULT_LIMITS.head_time_s + (crowd - 1) * SLOT_S


async def test_connections_that_never_spoke_are_closed_one_at_a_time() -> None:
    crowd = 20
    async with connected(answer, replace(DEFAULT_LIMITS, head_time_s=0.05)) as (server, first):
        others = [await trio.open_tcp_stream(*first.socket.getpeername()) for _ in range(crowd - 1)]
        for client in (first, *others):
            async with client:
                assert await client.receive_some() == b""
        assert server.statistics().throttled == dict(server.statistics().reached)["http_head_s"] == crowd


@pytest.mark.autojump
async def test_a_large_body_that_was_read_in_vain_costs_more_than_one_turn() -> None:
    async def read_and_refuse(exchange: Exchange) -> None:
        while await exchange.receive():
            continue
        await exchange.respond(413, [])

    server, began = HttpServer(read_and_refuse, OWN), trio.current_time()
    for _ in range(3):
        await ask(server, "192.0.2.1", ENDLESS.partition(b"4000")[0] + b"0\r\n\r\n")
    assert COSTLY_SLOTS * SLOT_S <= trio.current_time() - began < (COSTLY_SLOTS + 2) * SLOT_S


@pytest.mark.autojump
async def test_the_body_of_one_who_is_held_is_read_with_pauses_and_no_others() -> None:
    server, whole = HttpServer(read_all), ENDLESS + b"0\r\n\r\n"
    await ask(server, "192.0.2.1", NONSENSE)
    began = trio.current_time()
    assert b" 200 " in await ask(server, "192.0.2.2", whole)
    assert trio.current_time() == began
    assert b" 200 " in await ask(server, "192.0.2.1", whole)
    assert trio.current_time() - began >= len(whole) // DEFAULT_LIMITS.body_read_bytes * PAUSE_S


@pytest.mark.autojump
async def test_a_body_that_drips_gets_no_pauses_in_which_to_catch_up() -> None:
    server, drops = HttpServer(read_all), 100
    await ask(server, "192.0.2.1", NONSENSE)
    before = dict(server.statistics().reached)["slow_lane_pause"]
    client, server_side = trio.testing.memory_stream_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.serve_stream, server_side, Endpoints(client=("192.0.2.1", 5)))
        await client.send_all(b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n" % drops)
        for _ in range(drops):
            await trio.sleep(PAUSE_S)
            await client.send_all(b"x")
        assert b" 200 " in await client.receive_some()
        assert dict(server.statistics().reached)["slow_lane_pause"] == before
        await client.aclose()


@pytest.mark.autojump
async def test_crumbs_of_a_body_are_handed_on_together_and_take_turns() -> None:
    taken: list[bytes] = []

    async def read(exchange: Exchange) -> None:
        while piece := await exchange.receive():
            taken.append(piece)
        await exchange.respond(200, [])

    server, chunks = HttpServer(read), 10 * SMALL_CHUNK_BURST - 1
    head = ENDLESS.partition(b"4000")[0]
    assert b" 200 " in await ask(server, "192.0.2.1", head + b"1\r\nx\r\n" * chunks + b"0\r\n\r\n")
    assert b"".join(taken) == b"x" * chunks
    assert (len(taken), server.statistics().throttled) == (10, 9)


@pytest.mark.autojump
async def test_an_address_that_was_never_refused_has_one_place_all_the_same() -> None:
    penalty_queue, served = PenaltyQueue(), []

    async def wait(address: str) -> None:
        await penalty_queue.throttle(address)
        served.append(address)

    async with trio.open_nursery() as nursery:
        for _ in range(100):
            nursery.start_soon(wait, "192.0.2.1")
        await trio.testing.wait_all_tasks_blocked()
        await wait("192.0.2.2")
    assert served.index("192.0.2.2") <= 3


@pytest.mark.autojump
async def test_small_chunks_that_come_one_by_one_take_no_turn() -> None:
    async with wire_to(read_all) as wire:
        await wire.send(ENDLESS.partition(b"4000")[0])
        for _ in range(3 * SMALL_CHUNK_BURST):
            await wire.send(b"1\r\nx\r\n")
            await trio.sleep(0.005)
        await wire.send(b"0\r\n\r\n")
        assert b" 200 " in await wire.receive()
        assert wire.server.statistics().throttled == 0


@pytest.mark.autojump
async def test_a_trailer_has_no_more_fields_than_a_head() -> None:
    said = ENDLESS.partition(b"4000")[0] + b"0\r\n" + b"a:\r\n" * 101 + b"\r\n"
    assert b"limit.trailer" in await ask(HttpServer(read_all), "192.0.2.1", said)
