"""Who gets in when connections or descriptors run out, and who gives way."""

from __future__ import annotations

import gc
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from math import inf
from pathlib import Path

import pytest
import trio
import trio.testing

from mesh.http.admission import EVICTION_SCAN_MAX, LOW_MEMORY_EVICTIONS
from mesh.http.exchange import Exchange
from mesh.http.http1 import RequestReader
from mesh.http.limits import HttpLimits
from mesh.http.server import HttpServer
from mesh.security.identity import create_identity
from tests.unit.http.served import wire_to

GET = b"GET / HTTP/1.1\r\nHost: h\r\n\r\n"
WORK = GET.replace(b"/", b"/work", 1)
POST = b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000\r\n\r\n"
TWO = HttpLimits(connections_max=2, head_time_s=100)


async def answer(exchange: Exchange) -> None:
    while await exchange.receive():
        continue
    if exchange.request.path == b"/work":
        await trio.sleep_forever()
    await exchange.respond(200, [], b"hello")


@dataclass
class Listening:
    server: HttpServer
    address: tuple[str, int]
    sockets: ExitStack

    async def enter(self, said: bytes, source: str = "127.0.0.1") -> trio.SocketStream:
        """A connection that has said this, once the server has done with it what it can."""
        sock = self.sockets.enter_context(socket.create_connection(self.address, source_address=(source, 0)))
        sock.sendall(said)
        accepted = self.server.statistics().accepted
        while self.server.statistics().accepted == accepted:
            await trio.testing.wait_all_tasks_blocked()
        return trio.SocketStream(trio.socket.from_stdlib_socket(sock))


@asynccontextmanager
async def listening_server(
    limits: HttpLimits,
    tls: ssl.SSLContext | None = None,
    is_memory_low: Callable[[], bool] | None = None,
    is_exempt: Callable[[str], bool] | None = None,
) -> AsyncIterator[Listening]:
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    server = HttpServer(answer, limits, tls=tls, is_memory_low=is_memory_low, is_exempt=is_exempt)
    with ExitStack() as sockets, trio.fail_after(20):
        async with trio.open_nursery() as nursery:
            await nursery.start(server.run, listeners)
            yield Listening(server, listeners[0].socket.getsockname(), sockets)
            nursery.cancel_scope.cancel()


async def heard(stream: trio.abc.ReceiveStream) -> bytes:
    with suppress(trio.BrokenResourceError):
        return bytes(await stream.receive_some(1000))
    return b""


@pytest.mark.parametrize("limits", [TWO, replace(TWO, body_read_bytes=1 << 20)], ids=["relay", "files"])
@pytest.mark.parametrize("said", [b"G", POST, POST.replace(b"1000000", b"65536")], ids=["head", "body", "one read"])
async def test_the_oldest_that_does_not_finish_its_request_gives_way(said: bytes, limits: HttpLimits) -> None:
    async with listening_server(limits) as listening:
        oldest, _ = await listening.enter(said), await listening.enter(said)
        assert (await heard(await listening.enter(GET))).endswith(b"hello")
        assert await heard(oldest) == b""
        assert listening.server.statistics().refused == (("limit.connections", 1),)


async def test_who_does_not_finish_a_handshake_gives_way(tmp_path: Path) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(create_identity(tmp_path).pem_path)
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
    async with listening_server(TWO, context) as listening:
        oldest, _ = await listening.enter(b"\x16\x03"), await listening.enter(b"\x16\x03")
        client = trio.SSLStream(await listening.enter(b""), trusting)
        await client.send_all(GET)
        assert (await heard(client)).endswith(b"hello")
        assert await heard(oldest) == b""


@pytest.mark.parametrize("said", [WORK, POST + bytes(30_000)], ids=["waits", "uploads"])
async def test_those_at_work_stay_and_a_newcomer_is_turned_away(said: bytes) -> None:
    async with listening_server(TWO) as listening:
        for _ in range(2):
            await listening.enter(said)
        assert await heard(await listening.enter(GET)) == b""
        figures = listening.server.statistics()
        assert (figures.connections, figures.rejected, figures.refused) == (2, 1, (("limit.connections", 1),))


async def test_among_those_at_work_one_gives_way_whose_address_has_more_than_the_newcomers() -> None:
    async with listening_server(HttpLimits(connections_max=4)) as listening:
        await listening.enter(WORK, "127.1.1.1")
        oldest, *_ = [await listening.enter(WORK, "127.1.2.1") for _ in range(3)]
        assert await heard(await listening.enter(WORK, "127.1.2.1")) == b""
        await listening.enter(WORK, "127.1.1.1")
        assert await heard(oldest) == b""
        for source in ("127.1.1.1", "127.1.2.1"):  # two each
            assert await heard(await listening.enter(GET, source)) == b""
        assert (await heard(await listening.enter(GET, "127.1.3.1"))).endswith(b"hello")


async def test_while_memory_is_tight_a_crowd_becomes_smaller() -> None:
    is_memory_low = False
    async with listening_server(HttpLimits(connections_max=100), is_memory_low=lambda: is_memory_low) as listening:
        for _ in range(30):
            await listening.enter(WORK, "127.1.1.1")
        is_memory_low = True
        for left in (31 - LOW_MEMORY_EVICTIONS, 11, 11):
            await listening.enter(WORK, "127.1.2.1")
            await trio.testing.wait_all_tasks_blocked()
            assert listening.server.statistics().connections == left
        assert listening.server.statistics().refused == (("limit.memory", 22),)


async def test_a_row_of_modest_addresses_does_not_give_way_in_place_of_a_greedy_one_behind_it() -> None:
    async with listening_server(HttpLimits(connections_max=2 * EVICTION_SCAN_MAX + 10)) as listening:
        for number in range(2 * EVICTION_SCAN_MAX):
            await listening.enter(WORK, f"127.1.{number // 2}.1")
        oldest, *_ = [await listening.enter(WORK, "127.2.1.1") for _ in range(10)]
        assert (await heard(await listening.enter(GET, "127.3.1.1"))).endswith(b"hello")
        assert await heard(oldest) == b""
        assert listening.server.statistics().refused == (("limit.connections", 1),)


async def test_who_has_few_connections_may_finish_its_request_while_memory_is_tight() -> None:
    async with listening_server(
        HttpLimits(connections_max=100, head_time_s=100), is_memory_low=lambda: True
    ) as listening:
        modest = await listening.enter(GET[:5], "127.1.1.1")
        for _ in range(30):
            await listening.enter(WORK, "127.1.2.1")
        await modest.send_all(GET[5:])
        assert (await heard(modest)).endswith(b"hello")


async def test_an_address_has_its_share_and_gets_back_what_it_closes() -> None:
    async with listening_server(HttpLimits(connections_per_address_max=1)) as listening:
        first = await listening.enter(b"", "127.1.1.1")
        assert await heard(await listening.enter(GET, "127.1.1.1")) == b""
        assert listening.server.statistics().refused == (("limit.connections-an-address", 1),)
        await first.aclose()
        while listening.server.statistics().connections:
            await trio.testing.wait_all_tasks_blocked()
        for source in ("127.1.1.1", "127.1.2.1", "127.0.0.1", "127.0.0.1"):
            assert (await heard(await listening.enter(GET, source))).endswith(b"hello")


async def test_an_exempt_address_has_no_limit_of_its_own_and_is_never_slowed() -> None:
    async with listening_server(HttpLimits(connections_per_address_max=1), is_exempt="127.1.1.1".__eq__) as listening:
        for _ in range(3):
            assert (await heard(await listening.enter(GET, "127.1.1.1"))).endswith(b"hello")
            assert b" 400 " in await heard(await listening.enter(b"not a request\r\n\r\n", "127.1.1.1"))
        assert listening.server.statistics().throttled == 0
        await listening.enter(b"", "127.1.2.1")
        assert await heard(await listening.enter(GET, "127.1.2.1")) == b""


@pytest.mark.autojump
@pytest.mark.parametrize(("slowest", "told"), [(10_000, b"hello"), (20_000, b"limit.body-time")])
async def test_a_body_has_to_keep_the_pace_that_is_set(slowest: int, told: bytes) -> None:
    async with wire_to(answer, HttpLimits(body_bytes_per_second_min=slowest)) as wire:
        await wire.send(POST)
        with suppress(trio.BrokenResourceError):
            for _ in range(100):
                await trio.sleep(1)
                await wire.send(bytes(10_000))
        assert told in await wire.receive()


@pytest.mark.autojump
@pytest.mark.parametrize("said", [GET[:-2] + b"X: " + b"x" * 40_000, POST], ids=["head", "body"])
async def test_a_refused_connection_is_freed_without_the_collector(said: bytes) -> None:
    def readers() -> int:
        return sum(type(each) is RequestReader for each in gc.get_objects(0))

    gc.disable()
    try:
        before = readers()
        async with wire_to(answer) as wire:
            await wire.send(said)
            await wire.ended.wait()
        assert readers() == before
    finally:
        gc.enable()


async def test_a_closed_connection_of_a_listener_is_freed_without_the_collector() -> None:
    def readers() -> int:
        return sum(type(each) is RequestReader for each in gc.get_objects(0))

    gc.disable()
    try:
        before = readers()
        async with listening_server(TWO) as listening:
            assert (await heard(await listening.enter(GET[:-2] + b"Connection: close\r\n\r\n"))).endswith(b"hello")
            listening.sockets.close()
            while listening.server._admission.open:
                await trio.testing.wait_all_tasks_blocked(0.01)
            assert readers() == before
    finally:
        gc.enable()


async def test_who_has_asked_far_ahead_and_waits_in_the_slow_lane_gives_way() -> None:
    async with listening_server(HttpLimits(connections_max=2, pipelined_max=0, head_time_s=100)) as listening:
        listening.server._penalty_queue._next_at = inf  # as behind a crowd
        for source in ("127.1.1.1", "127.1.2.1"):
            await listening.enter(GET * 50, source)
        await trio.testing.wait_all_tasks_blocked(0.01)
        assert (await heard(await listening.enter(GET))).endswith(b"hello")
