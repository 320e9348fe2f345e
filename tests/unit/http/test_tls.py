"""HTTPS connections, seen from below TLS: what is on the wire, and how they end."""

import socket
import ssl
from contextlib import asynccontextmanager, suppress

import pytest
import trio
import trio.testing

from mesh.http.limits import SEND_BLOCK_BYTES, HttpLimits
from mesh.http.server import HttpServer
from mesh.http.tls import CONTROL_BYTES_MAX, TlsSession
from tests.e2e.attack_kinds import TlsClient
from tests.e2e.pebble import write_certificate
from tests.unit.http.test_server import GET, hello

SECRET = b"this must be encrypted. "
APPLICATION_DATA = 23


@pytest.fixture
def context(tmp_path):
    write_certificate(tmp_path / "certificate", tmp_path / "key")
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    made.load_cert_chain(tmp_path / "certificate", tmp_path / "key")
    return made


def trusting():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


class Tap:
    """A client's TCP connection that keeps a copy of all that it receives."""

    def __init__(self, stream):
        self._stream = stream
        self.seen = bytearray()

    def __getattr__(self, name):
        return getattr(self._stream, name)

    async def receive_some(self):
        data = await self._stream.receive_some()
        self.seen += data
        return data


@asynccontextmanager
async def connected(handler, context, **limits):
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    listener.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32 * 1024)  # so that large writes are partial
    server = HttpServer(handler, HttpLimits(**limits), tls=context)
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, [listener])
        async with await trio.open_tcp_stream(*listener.socket.getsockname()) as plain:
            wire = Tap(plain)
            client = TlsClient(wire, trusting(), "localhost")
            await client.shake_hands()
            wire.seen.clear()
            yield server, client, wire
        nursery.cancel_scope.cancel()


async def read_to_end(client):
    received = bytearray()
    while piece := await client.receive_some():
        received += piece
    return bytes(received)


@pytest.mark.parametrize("has_epoll", [True, False])
@pytest.mark.parametrize("size", [SEND_BLOCK_BYTES // 2, SEND_BLOCK_BYTES + 1, 20 * SEND_BLOCK_BYTES])
@pytest.mark.parametrize("how", ["whole", "streamed", "upgraded"])
async def test_a_large_response_never_leaves_as_plaintext(context, monkeypatch, how, size, has_epoll):
    monkeypatch.setattr("mesh.http.reactor.EPOLL", has_epoll)
    body = SECRET * (size // len(SECRET) + 1)

    async def answer(exchange):
        if how == "whole":
            await exchange.respond(200, [], body)
        elif how == "streamed":
            await exchange.start(200, [(b"content-length", b"%d" % (3 * len(body)))], body)
            await exchange.send(body)
            await exchange.finish(body)
        else:
            await (await exchange.upgrade([])).send_all(body)

    async with connected(answer, context) as (_, client, wire):
        await client.send_all(GET[:-2] + b"Connection: close\r\n\r\n")
        received = await read_to_end(client)
    assert received.partition(b"\r\n\r\n")[2] == body * (3 if how == "streamed" else 1)
    assert SECRET not in wire.seen and b"HTTP/1.1" not in wire.seen
    position = 0
    while position < len(wire.seen):
        assert wire.seen[position] == APPLICATION_DATA
        position += 5 + int.from_bytes(wire.seen[position + 3 : position + 5])
    assert position == len(wire.seen), "every byte belongs to a record"


async def test_a_client_that_closes_its_side_without_an_alert_gets_its_response(context):
    async def answer_after_the_end(exchange):
        await exchange.wait_disconnect()
        await hello(exchange)

    async with connected(answer_after_the_end, context) as (_, client, wire):
        await client.send_all(GET)
        await wire.send_eof()
        assert (await read_to_end(client)).endswith(b"hello")


async def test_the_end_of_an_upload_is_read_at_once_though_its_last_record_arrives_in_parts(context):
    size = 300_000

    async def take(exchange):
        while await exchange.receive():
            continue
        await hello(exchange)

    async with connected(take, context, body_read_bytes=1 << 20) as (_, client, wire):
        await client.send_all(b"PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n" % size + bytes(size - 90_000))
        await trio.sleep(0.01)
        rest = client.encrypt(bytes(90_000))
        await wire.send_all(rest[:10_000])
        await trio.sleep(0.01)
        await wire.send_all(rest[10_000:])
        with trio.fail_after(1):  # of the virtual clock; a low watermark would hold the upload for 5 s
            assert (await client.receive_some()).endswith(b"hello")


@pytest.mark.parametrize("when", ["between requests", "in a body"])
async def test_a_damaged_record_ends_the_connection_and_is_no_failure_of_the_server(context, when):
    async def take(exchange):
        await exchange.receive()
        await hello(exchange)

    async with connected(take, context) as (server, client, wire):
        await client.send_all(GET)
        assert (await client.receive_some()).endswith(b"hello")
        if when == "in a body":
            await client.send_all(b"PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 99\r\n\r\n")
        await trio.testing.wait_all_tasks_blocked()
        await wire.send_all(client.encrypt(GET)[:-4] + b"oops")
        with pytest.raises(ssl.SSLError, match="BAD_RECORD_MAC"):
            await client.receive_some()
        assert await wire.receive_some() == b""
        assert server.statistics().failed == 0


async def test_a_handshake_has_the_deadline_of_a_request_head(context):
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    server = HttpServer(hello, HttpLimits(head_time_s=0.05), tls=context)
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, [listener])
        async with await trio.open_tcp_stream(*listener.socket.getsockname()) as plain:
            await plain.send_all(b"\x16\x03\x01")
            assert await plain.receive_some() == b""
        assert server.statistics().timed_out == 1
        nursery.cancel_scope.cancel()


def test_a_client_cannot_keep_the_server_reading_records_without_data(context):
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    client, session = trusting().wrap_bio(incoming, outgoing), TlsSession(context)
    while not session.advance_handshake():
        incoming.write(session.take_output())
        with suppress(ssl.SSLWantReadError):
            client.do_handshake()
        session.receive(outgoing.read())

    class OnlyControlMessages:  # the ssl module cannot send key updates
        def read(self, size):
            raise ssl.SSLWantReadError

    session._tls = OnlyControlMessages()
    session.receive(bytes(CONTROL_BYTES_MAX))
    assert session.decrypt(100) is None
    session.receive(b"\0")
    with pytest.raises(ConnectionError, match="control messages"):
        session.decrypt(100)
