"""The relay's deadlines, under a clock that jumps: whoever keeps the other side waiting is the one who is given up."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from mesh.http.exchange import Exchange
from mesh.http.relay import INTERIM_RESPONSES_MAX, Outcome, RelayLimits, RelayStatus, RequestBody, Upstream, relay
from scheduler.ingress.fast_path import address_of
from scheduler.ingress.routes import AppMatch, find_app
from tests.unit.http.served import END, Wire, wire_to
from tests.unit.http.test_asgi import OPEN
from tests.unit.ingress.replicas import target_of

pytestmark = pytest.mark.autojump

LIMITS = RelayLimits(response_s=4, idle_s=15, upgraded_idle_s=500)
PIECE = b"x" * 49_999 + b"."
UPLOAD = b"POST / HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Length: 1000000\r\n\r\n"


@asynccontextmanager
async def relayed(head: bytes) -> AsyncIterator[tuple[Wire, Wire, list[Outcome]]]:
    """The client's end and the app's, once this head has passed; nothing is buffered between them."""
    ours, theirs = trio.testing.lockstep_stream_pair()
    outcomes: list[Outcome] = []
    asked = find_app(b"web.localhost", b"/", ("localhost",))
    assert isinstance(asked, AppMatch)

    async def handle(exchange: Exchange) -> None:
        address = address_of(asked.prefix, target_of("web-1").assignment_index)
        outcomes.append(await relay(exchange, Upstream(ours, LIMITS), RequestBody(exchange), address, LIMITS))
        if outcomes[0].result in (RelayStatus.TIMED_OUT, RelayStatus.BAD_RESPONSE):
            await exchange.respond(504, [])

    with trio.fail_after(1000):
        async with wire_to(handle, lockstep=True) as client:
            app = Wire(theirs, client.server)
            await client.send(head)
            await app.receive_until(END)
            yield client, app, outcomes


async def upload_slowly(client: Wire, app: Wire, pieces: int = 20) -> None:
    for _ in range(pieces):
        await trio.sleep(1)
        await client.send(PIECE)
        await app.receive_until(b".")


async def test_the_time_of_an_upload_is_not_held_against_the_app() -> None:
    async with relayed(UPLOAD) as (client, app, outcomes):
        await upload_slowly(client, app)
        await trio.sleep(3)
        await app.send(b"HTTP/1.1 204 No Content\r\n\r\n")
        assert (await client.receive_to_end()).startswith(b"HTTP/1.1 204 ")
    assert outcomes[0].response_time_s == pytest.approx(3)


async def test_an_answer_that_has_begun_may_be_silent_while_the_upload_goes_on() -> None:
    async with relayed(UPLOAD) as (client, app, _):
        await app.send(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n")
        await client.receive_until(END)
        await upload_slowly(client, app)
        await app.send(b"ok")
        assert await client.receive_to_end() == b"ok"


@pytest.mark.parametrize("taken", [5, 20], ids=["stops reading", "reads all"])
async def test_an_app_that_is_silent_after_the_last_piece_it_took_is_given_up(taken: int) -> None:
    async with relayed(UPLOAD) as (client, app, _):
        await upload_slowly(client, app, taken)
        began = trio.current_time()
        if taken < 20:
            await client.send(PIECE)
        assert (await client.receive()).startswith(b"HTTP/1.1 504 ")
        assert trio.current_time() - began == pytest.approx(LIMITS.response_s, abs=1)


@asynccontextmanager
async def upgraded() -> AsyncIterator[tuple[Wire, Wire]]:
    fields = b"Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
    async with relayed(OPEN) as (client, app, _):
        await app.send(b"HTTP/1.1 101 Switching Protocols\r\n" + fields)
        await client.receive_until(END)
        yield client, app


async def test_a_websocket_whose_client_stops_reading_is_dropped_though_it_talks() -> None:
    async with upgraded() as (client, app):
        began = trio.current_time()
        await app.send(b"never read")
        await trio.sleep(20)
        await client.send(b"still here")
        assert await app.receive() == b"still here"
        await client.ended.wait()
        assert trio.current_time() - began == pytest.approx(LIMITS.http.body_idle_s)
        assert client.server.statistics().refused == (("limit.send-time", 1),)


async def test_a_websocket_whose_app_stops_reading_is_dropped_and_its_client_not_blamed() -> None:
    async with upgraded() as (client, _):
        began = trio.current_time()
        await client.send(b"never read")
        await client.ended.wait()
        assert trio.current_time() - began == pytest.approx(LIMITS.idle_s)
        assert not client.server.statistics().refused


async def test_a_websocket_ends_when_nothing_has_passed_for_its_idle_time() -> None:
    async with upgraded() as (client, app):
        await trio.sleep(400)
        await app.send(b"news")
        assert await client.receive() == b"news"
        began = trio.current_time()
        await client.ended.wait()
        assert trio.current_time() - began == pytest.approx(LIMITS.upgraded_idle_s)
        assert client.server.statistics().reached == (("websocket_idle_s", 1),)


@pytest.mark.parametrize(
    ("hints", "result"),
    [(INTERIM_RESPONSES_MAX, RelayStatus.SERVED), (INTERIM_RESPONSES_MAX + 1, RelayStatus.BAD_RESPONSE)],
)
async def test_hints_without_an_end_are_a_bad_answer(hints: int, result: RelayStatus) -> None:
    async with relayed(b"GET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n") as (client, app, outcomes):
        await app.send(b"HTTP/1.1 103 Early Hints\r\n\r\n" * hints + b"HTTP/1.1 204 No Content\r\n\r\n")
        await client.receive_to_end()
        assert outcomes[0].result is result
