"""The server's shell: keep-alive, deadlines, backpressure, refusals, an orderly end."""

from __future__ import annotations

import os
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from mesh.http.exchange import Exchange, Handler
from mesh.http.limits import DEFAULT_LIMITS, HttpLimits
from mesh.http.messages import Endpoints, HttpRefused, PeerGone, Via
from mesh.http.server import HttpServer
from mesh.rpc.tunnel import local_tunnel
from mesh.security.identity import create_identity
from tests.unit.http.served import END, wire_to

GET = b"GET / HTTP/1.1\r\nHost: h\r\n\r\n"


async def hello(exchange: Exchange) -> None:
    await exchange.respond(200, [(b"x-path", exchange.request.path)], b"hello")


async def echo(exchange: Exchange) -> None:
    """Streams the body back as it comes."""
    await exchange.start(200, [])
    while piece := await exchange.receive():
        await exchange.send(piece)
    await exchange.finish()


@pytest.mark.autojump
async def test_requests_follow_each_other_on_one_connection() -> None:
    async with wire_to(hello) as wire:
        for _ in range(3):
            await wire.send(GET)
            assert (await wire.receive_until(b"hello")).startswith(b"HTTP/1.1 200 OK\r\n")
        assert wire.server.statistics().requests == 3


@pytest.mark.autojump
async def test_a_client_whose_leaving_two_tasks_meet_at_once_is_no_failure() -> None:
    async def answer(exchange: Exchange) -> None:
        raise ExceptionGroup("of a nursery", [PeerGone("it left"), trio.BrokenResourceError("it left")])

    async with wire_to(answer) as wire:
        await wire.send(GET)
        assert await wire.receive_to_end() == b""
        assert wire.server.statistics().failed == 0


@pytest.mark.autojump
async def test_a_disk_that_fails_two_tasks_at_once_is_a_failure_and_answered() -> None:
    async def answer(exchange: Exchange) -> None:
        raise ExceptionGroup("of a nursery", [OSError(28, "no space"), OSError(28, "no space")])

    async with wire_to(answer) as wire:
        await wire.send(GET)
        assert (await wire.receive_to_end()).startswith(b"HTTP/1.1 500 ")
        assert wire.server.statistics().failed == 1


@pytest.mark.autojump
async def test_a_request_that_is_shed_is_told_the_limit_and_counted() -> None:
    def short() -> HttpRefused:
        return HttpRefused("short of memory", status=503, code="limit.memory")

    async with wire_to(hello, shed=short) as wire:
        await wire.send(GET)
        received = await wire.receive_to_end()
        assert received.startswith(b"HTTP/1.1 503 ")
        assert b"limit.memory" in received
        assert wire.server.statistics().refused == (("limit.memory", 1),)


@pytest.mark.autojump
async def test_pipelined_requests_are_answered_in_order_one_at_a_time() -> None:
    running: list[bytes] = []

    async def one_at_a_time(exchange: Exchange) -> None:
        running.append(exchange.request.path)
        assert len(running) == 1
        await trio.sleep(1)
        running.pop()
        await exchange.respond(200, [], exchange.request.path)

    async with wire_to(one_at_a_time) as wire:
        await wire.send(b"".join(b"GET /%d HTTP/1.1\r\nHost: h\r\n\r\n" % n for n in range(40)))
        received = await wire.receive_until(b"/39")
        bodies = [answer.split(b"HTTP/1.1")[0] for answer in received.split(END)[1:]]
        assert bodies == [b"/%d" % n for n in range(40)]


@pytest.mark.autojump
async def test_bodies_stream_both_ways_at_once() -> None:
    async with wire_to(echo) as wire:
        await wire.send(b"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n")
        await wire.receive_until(END)
        for word in (b"one", b"two"):
            await wire.send(b"%x\r\n%b\r\n" % (len(word), word))
            assert await wire.receive_until(word + b"\r\n") == b"3\r\n" + word + b"\r\n"
        await wire.send(b"0\r\n\r\n")
        assert await wire.receive_until(END) == b"0\r\n\r\n"


@pytest.mark.autojump
async def test_a_handler_that_reads_nothing_holds_its_client_back() -> None:
    async def deaf(exchange: Exchange) -> None:
        await trio.sleep_forever()

    async with wire_to(deaf, lockstep=True) as wire:
        await wire.send(b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000\r\n\r\n")
        with trio.move_on_after(20) as blocked:
            await wire.send(b"x" * 200_000)
        assert blocked.cancelled_caught


@pytest.mark.autojump
async def test_continue_is_said_when_the_handler_wants_the_body() -> None:
    async def read_first(exchange: Exchange) -> None:
        body = await exchange.receive()
        await exchange.respond(200, [], body)

    async with wire_to(read_first) as wire:
        await wire.send(b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n")
        assert await wire.receive_until(END) == b"HTTP/1.1 100 Continue\r\n\r\n"
        await wire.send(b"ok")
        assert (await wire.receive_until(b"ok")).startswith(b"HTTP/1.1 200 ")


@pytest.mark.autojump
async def test_an_answer_instead_of_continue_closes_for_nobody_knows_whether_the_body_comes() -> None:
    async with wire_to(hello) as wire:
        await wire.send(b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n")
        received = await wire.receive_to_end()
        assert received.count(b"HTTP/1.1") == 1
        assert b"\r\nconnection: close\r\n" in received


@pytest.mark.autojump
async def test_a_small_unread_body_is_passed_over_and_a_large_one_ends_the_connection() -> None:
    async with wire_to(hello) as wire:
        await wire.send(b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 4\r\n\r\nbody" + GET)
        assert (await wire.receive_until(b"hello")).count(b"200 OK") >= 1
    async with wire_to(hello) as wire:
        began = trio.current_time()
        await wire.send(b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 999999\r\n\r\nbody" + GET)
        answer = await wire.receive_to_end()
        assert answer.count(b"200 OK") == 1
        assert b"connection: close" in answer, "or its next request is lost without a word"
        assert trio.current_time() - began < 5, "nobody waits for a body that nobody wants"


@pytest.mark.autojump
async def test_head_gets_the_fields_and_no_body() -> None:
    async with wire_to(hello) as wire:
        await wire.send(b"HEAD / HTTP/1.1\r\nHost: h\r\n\r\n")
        assert (await wire.receive_until(END)).startswith(b"HTTP/1.1 200 OK")
        await wire.send(GET)
        assert (await wire.receive_until(b"hello")).startswith(b"HTTP/1.1 200 OK")


@pytest.mark.autojump
@pytest.mark.parametrize("started", [b"", b"GET / HTTP/1.1\r\nHo"])
async def test_a_head_that_takes_longer_than_ten_seconds_ends_the_connection(started: bytes) -> None:
    async with wire_to(hello) as wire:
        await wire.send(started)
        began = trio.current_time()
        received = await wire.receive_to_end()
        if started:
            assert wire.server.statistics().refused == (("limit.head-time", 1),)
        assert trio.current_time() - began == pytest.approx(10, abs=0.1)
        assert received.startswith(b"HTTP/1.1 408 ") if started else received == b""


@pytest.mark.autojump
async def test_a_client_that_drips_its_head_gets_no_more_time_by_it() -> None:
    async with wire_to(hello) as wire, trio.open_nursery() as nursery:

        async def drip() -> None:
            for byte in b"GET / HTTP/1.1\r\nX: " + b"a" * 1000:
                await wire.send(bytes([byte]))
                await trio.sleep(0.5)

        nursery.start_soon(drip)
        began = trio.current_time()
        assert (await wire.receive_to_end()).startswith(b"HTTP/1.1 408 ")
        assert trio.current_time() - began < 10.5
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_an_idle_connection_is_kept_for_seventy_five_seconds() -> None:
    async with wire_to(hello) as wire:
        await wire.send(GET)
        await wire.receive_until(b"hello")
        began = trio.current_time()
        assert await wire.receive_to_end() == b""
        assert trio.current_time() - began == pytest.approx(75, abs=0.1)


@pytest.mark.autojump
async def test_a_body_that_stops_is_given_up_after_thirty_seconds() -> None:
    async with wire_to(echo) as wire:
        await wire.send(b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 100\r\n\r\nhalf")
        began = trio.current_time()
        assert not (await wire.receive_to_end()).endswith(b"0\r\n\r\n")
        assert 30 <= trio.current_time() - began < 33


@pytest.mark.autojump
async def test_a_body_slower_than_a_kibibyte_a_second_is_given_up() -> None:
    async def swallow(exchange: Exchange) -> None:
        while await exchange.receive():
            continue
        await exchange.respond(200, [])

    async with wire_to(swallow) as wire, trio.open_nursery() as nursery:

        async def drip() -> None:
            while True:
                await wire.send(b"x")
                await trio.sleep(1)

        await wire.send(b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 100000\r\n\r\n")
        nursery.start_soon(drip)
        began = trio.current_time()
        assert (await wire.receive_until(b"}")).startswith(b"HTTP/1.1 408 ")
        assert trio.current_time() - began < 40
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_a_client_that_stops_reading_is_given_up() -> None:
    gave_up: list[float] = []

    async def flood(exchange: Exchange) -> None:
        await exchange.start(200, [])
        try:
            while True:
                await exchange.send(b"x" * 65536)
        finally:
            gave_up.append(trio.current_time())

    async with wire_to(flood, lockstep=True) as wire:
        await wire.send(GET)
        await wire.receive_until(END)
        began = trio.current_time()
        await wire.ended.wait()
        assert gave_up[0] - began == pytest.approx(30, abs=0.1)
        assert wire.server.statistics().disconnected == 1


@pytest.mark.autojump
async def test_a_handler_that_fails_is_answered_for_and_the_server_goes_on() -> None:
    async def fail(exchange: Exchange) -> None:
        if exchange.request.path == b"/fail":
            raise RuntimeError("told to")
        await hello(exchange)

    async with wire_to(fail) as wire:
        await wire.send(b"GET /fail HTTP/1.1\r\nHost: h\r\n\r\n")
        assert (await wire.receive_to_end()).startswith(b"HTTP/1.1 500 ")
        assert wire.server.statistics().failed == 1


@pytest.mark.autojump
async def test_an_answer_that_is_too_short_ends_torn_and_not_complete() -> None:
    async def short(exchange: Exchange) -> None:
        await exchange.start(200, [(b"content-length", b"10")])
        await exchange.finish(b"half")

    async with wire_to(short) as wire:
        await wire.send(GET + GET)
        assert (await wire.receive_to_end()).count(b"200 OK") == 1


@pytest.mark.autojump
async def test_draining_ends_idle_connections_at_once_and_lets_work_finish() -> None:
    at_work = trio.Event()

    async def slow(exchange: Exchange) -> None:
        if exchange.request.path == b"/slow":
            at_work.set()
            await trio.sleep(5)
        await hello(exchange)

    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    address = listeners[0].socket.getsockname()
    server = HttpServer(slow)
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, listeners)
        idle = await trio.open_tcp_stream(*address)
        await idle.send_all(GET)
        await idle.receive_some(1000)
        busy = await trio.open_tcp_stream(*address)
        await busy.send_all(b"GET /slow HTTP/1.1\r\nHost: h\r\n\r\n")
        await at_work.wait()
        nursery.start_soon(server.drain, trio.current_time() + 60)
        assert await idle.receive_some(10) == b""
        received = b""
        while piece := await busy.receive_some(65536):
            received += piece
        assert received.endswith(b"hello") and b"\r\nconnection: close\r\n" in received
    with pytest.raises(OSError):
        await trio.open_tcp_stream(*address)


async def test_a_draining_server_keeps_its_reactor_for_a_request_that_came_over_a_link() -> None:
    released = trio.Event()

    async def held(exchange: Exchange) -> None:
        await released.wait()
        await exchange.respond(200, [], b"done")

    server, (ours, theirs) = HttpServer(held), local_tunnel()
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, await trio.open_tcp_listeners(0, host="127.0.0.1"))
        nursery.start_soon(server.serve_tunnel, theirs, Endpoints("http", ("192.0.2.1", 0), via=Via.GATEWAY))
        await ours.send_all(GET)
        await trio.testing.wait_all_tasks_blocked()
        nursery.start_soon(server.drain, float("inf"))
        await trio.testing.wait_all_tasks_blocked()
        assert server.reactor is not None, "the ingress reads its replicas' responses through it"
        released.set()
        assert (await ours.receive_some()).endswith(b"done")
        await ours.aclose()


async def test_finishing_does_not_wait_for_an_endless_response_and_closes_the_port() -> None:
    at_work = trio.Event()

    async def endless(exchange: Exchange) -> None:
        at_work.set()
        await trio.sleep_forever()

    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    server = HttpServer(endless)
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, listeners)
        async with await trio.open_tcp_stream(*listeners[0].socket.getsockname()) as stream:
            await stream.send_all(GET)
            await at_work.wait()
            await server.finish(float("inf"), lambda request: request.method == "GET")
            await trio.testing.wait_all_tasks_blocked()
            assert listeners[0].socket.fileno() == -1
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_work_that_outlasts_the_drain_is_ended() -> None:
    at_work = trio.Event()

    async def endless(exchange: Exchange) -> None:
        at_work.set()
        await trio.sleep_forever()

    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    server = HttpServer(endless)
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, listeners)
        stream = await trio.open_tcp_stream(*listeners[0].socket.getsockname())
        await stream.send_all(GET)
        await at_work.wait()
        began = trio.current_time()
        await server.drain(began + 3)
        assert trio.current_time() - began == pytest.approx(3, abs=0.1)
        assert await stream.receive_some(10) == b""


@pytest.mark.parametrize("asked", [b"", GET])
async def test_idle_connections_give_way_to_those_who_ask(asked: bytes) -> None:
    """Else whoever opens as many as there may be, and says nothing, has everybody else met with a reset."""
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    address = listeners[0].socket.getsockname()
    server = HttpServer(hello, HttpLimits(connections_max=3))
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, listeners)
        idle = [await trio.open_tcp_stream(*address) for _ in range(3)]
        for stream in idle:
            if asked:
                await stream.send_all(asked)
                await stream.receive_some(1000)
        while server.statistics().connections < 3:
            await trio.testing.wait_all_tasks_blocked()
        another = await trio.open_tcp_stream(*address)
        await another.send_all(GET)
        assert (await another.receive_some(1000)).startswith(b"HTTP/1.1 200 ")
        assert await idle[0].receive_some(10) == b""
        assert server.statistics().rejected == 0
        nursery.cancel_scope.cancel()


async def test_over_tls_the_scheme_is_https_and_a_plain_client_gets_nothing(tmp_path: Path) -> None:
    seen = []

    async def note(exchange: Exchange) -> None:
        seen.append(exchange.endpoints.scheme)
        await hello(exchange)

    identity = create_identity(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(identity.pem_path)
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    address = listeners[0].socket.getsockname()
    async with trio.open_nursery() as nursery:
        await nursery.start(HttpServer(note, tls=context).run, listeners)
        trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        trusting.check_hostname = False
        trusting.verify_mode = ssl.CERT_NONE
        client = trio.SSLStream(await trio.open_tcp_stream(*address), trusting)
        await client.send_all(GET)
        assert bytes(await client.receive_some(1000)).endswith(b"hello")
        async with await trio.open_tcp_stream(*address) as plain:
            await plain.send_all(GET)
            assert b"HTTP" not in await plain.receive_some(1000)
        nursery.cancel_scope.cancel()
    assert seen == ["https"]


async def test_a_unix_socket_tells_who_is_at_its_other_end(tmp_path: Path) -> None:
    seen = []

    async def note(exchange: Exchange) -> None:
        seen.append(exchange.endpoints.peer)
        await hello(exchange)

    sock = trio.socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    await sock.bind(str(tmp_path / "s"))
    sock.listen()
    server = HttpServer(note)
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, [trio.SocketListener(sock)])
        stream = await trio.open_unix_socket(tmp_path / "s")
        await stream.send_all(GET)
        assert (await stream.receive_some(1000)).endswith(b"hello")
        nursery.cancel_scope.cancel()
    (peer,) = seen
    assert peer is not None and (peer.pid, peer.uid) == (os.getpid(), os.getuid())


@asynccontextmanager
async def connected(
    handler: Handler, limits: HttpLimits = DEFAULT_LIMITS
) -> AsyncIterator[tuple[HttpServer, trio.SocketStream]]:
    """A client on loopback, to a server whose kernel keeps little of an answer."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    listener.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 8192)
    server = HttpServer(handler, limits)
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, [listener])
        client = trio.socket.socket()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        await client.connect(listener.socket.getsockname())
        yield server, trio.SocketStream(client)
        nursery.cancel_scope.cancel()


async def received_in_time(client: trio.SocketStream, pause_s: float = 0.0) -> int:
    total = 0
    while piece := await client.receive_some(2000):
        total += len(piece)
        await trio.sleep(pause_s)
    return total


@pytest.mark.parametrize("ends", ["by-its-own-word", "with-its-request"])
async def test_an_answer_arrives_whole_however_its_connection_ends(ends: str) -> None:
    size = 60_000

    async def answer(exchange: Exchange) -> None:
        await trio.sleep(0.02)  # the client's end is known before the answer is
        await exchange.respond(200, [], bytes(size))

    async with connected(answer) as (_, client):
        close = b"Connection: close\r\n" if ends == "by-its-own-word" else b""
        await client.send_all(GET[:-2] + close + b"\r\n")
        if not close:
            await client.send_eof()
        assert await received_in_time(client, 0.001) > size


async def test_an_answer_is_seen_off_while_its_handler_works_on() -> None:
    done = trio.Event()

    async def answer(exchange: Exchange) -> None:
        await exchange.respond(200, [], bytes(60_000))
        await done.wait()

    async with connected(answer) as (_, client):
        await client.send_all(GET)
        received = 0
        while received < 60_000:
            received += len(await client.receive_some(10_000))
        done.set()


async def test_a_server_that_is_cancelled_lets_shielded_work_finish() -> None:
    at_work = trio.Event()

    async def answer(exchange: Exchange) -> None:
        with trio.CancelScope(shield=True):
            at_work.set()
            while await exchange.receive():
                continue
            await exchange.respond(200, [], b"done")

    async with connected(answer) as (server, client):
        await client.send_all(b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\nab")
        await at_work.wait()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.drain, trio.current_time())
            await trio.testing.wait_all_tasks_blocked()
            await client.send_all(b"cde")
            assert b"done" in await client.receive_some(1000)


async def test_a_large_body_that_ends_with_a_read_is_not_taken_for_one_with_more_behind_it() -> None:
    body, has_data = bytes(100_000), trio.Event()

    async def take(exchange: Exchange) -> None:
        await has_data.wait()
        while await exchange.receive():
            continue
        await exchange.respond(200, [], b"taken")

    limits = HttpLimits(pipelined_max=0, body_read_bytes=len(body))
    async with connected(take, limits) as (server, client):
        for _ in range(3):
            await client.send_all(b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 100000\r\n\r\n")
            await client.send_all(body)
            has_data.set()
            answer = b""
            while not answer.endswith(b"taken"):
                answer += await client.receive_some(1000)
            has_data = trio.Event()
        assert server.statistics().throttled == 0
