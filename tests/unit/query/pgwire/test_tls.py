"""TLS on the SQL port: which certificate a client gets, and that encrypted connections behave like plain ones."""

import socket
import sys
from contextlib import asynccontextmanager

import psycopg
import pytest
import trio
import trio.testing

from mesh.http.client_hello import ClientHello
from mesh.http.reactor import open_reactor
from mesh.security.identity import create_identity
from mesh.security.tls import join_context
from query.pgwire import certificates, requests
from query.pgwire.certificates import ServerCertificates
from query.pgwire.server import Tls
from query.pgwire.socket_transport import SocketTransport
from query.pgwire.transport import ClientGone
from tests.unit.query.pgwire.served import serving

pytestmark = pytest.mark.real_time


@pytest.fixture
def pinned(tmp_path):
    return ServerCertificates(create_identity(tmp_path / "identity").derive_pem("sql-tls"))


async def ask(served, function, **options):
    def run():
        url = f"postgresql://alice:secret@127.0.0.1:{served.port}/d"
        with psycopg.connect(url, autocommit=True, **options) as connection:
            return function(connection)

    return await trio.to_thread.run_sync(run)


def is_encrypted(connection):
    return connection.pgconn.ssl_in_use


@pytest.mark.parametrize("has_epoll", [True, False])
async def test_a_loopback_port_has_tls_for_clients_that_ask(tmp_path, monkeypatch, has_epoll):
    monkeypatch.setattr("mesh.http.reactor.EPOLL", has_epoll)
    text = "ab" * 1_000_000

    def echo(connection):
        return is_encrypted(connection), connection.execute("select %s::text", [text]).fetchone() == (text,)

    async with serving(tmp_path, tls=Tls(ServerCertificates())) as served:
        for mode in ("disable", "prefer", "require"):
            assert await ask(served, echo, sslmode=mode) == (mode != "disable", True)
        assert await ask(served, is_encrypted, sslmode="require", ssl_max_protocol_version="TLSv1.2")


async def test_an_encrypted_cancel_request_is_reported_as_sent(tmp_path, pinned):
    def cancel(connection):
        connection.pgconn.send_query(b"select pg_sleep(1000)")
        while connection.pgconn.is_busy():
            connection.cancel_safe()
            connection.pgconn.consume_input()
        sqlstate = connection.pgconn.get_result().error_field(psycopg.pq.DiagnosticField.SQLSTATE)
        connection.close()
        return sqlstate

    async with serving(tmp_path, tls=Tls(pinned)) as served:
        assert await ask(served, cancel, sslmode="require") == b"57014"


@pytest.mark.integration
async def test_only_a_client_without_ed25519_gets_another_certificate_than_the_pinned_one(tmp_path, pinned):
    async def signature_type(port, offered):
        command = ["openssl", "s_client", "-starttls", "postgres", "-connect", f"127.0.0.1:{port}", "-sigalgs", offered]
        done = await trio.run_process(command, capture_stdout=True, capture_stderr=True)
        return done.stdout.lower().partition(b"peer signature type: ")[2].split()[0]

    async with serving(tmp_path, tls=Tls(pinned)) as served:
        assert await signature_type(served.port, "ECDSA+SHA256:ed25519") == b"ed25519"
        assert (await signature_type(served.port, "ECDSA+SHA256")).startswith(b"ecdsa")


async def test_without_a_certificate_tls_is_declined_until_one_can_be_created(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(certificates, "RETRY_S", 0.0)
    async with serving(tmp_path, tls=Tls(ServerCertificates())) as served:
        with monkeypatch.context() as broken:
            broken.setattr(certificates, "PROGRAM", (sys.executable, "-c", "exit('out of memory')"))
            assert not await ask(served, is_encrypted)
        assert "exited with status 1 out of memory" in caplog.text
        assert await ask(served, is_encrypted)


@pytest.mark.parametrize("sent", [b"", b"\x16\x03\x01\x02", b"no handshake"])
async def test_a_failed_handshake_ends_only_that_connection(tmp_path, pinned, sent):
    async with serving(tmp_path, tls=Tls(pinned)) as served:
        async with await trio.open_tcp_stream("127.0.0.1", served.port) as stream:
            await stream.send_all(requests.SSL_REQUEST)
            assert await stream.receive_some() == b"S"
            await stream.send_all(sent)
            await stream.send_eof()
            assert b"".join([piece async for piece in stream])[:1] in (b"", b"\x15")  # at most an alert
        assert await ask(served, is_encrypted)


@asynccontextmanager
async def connected(pinned):
    """Yield the server's end of an encrypted connection in the reactor, and the client's."""
    mine, its = (trio.SocketStream(trio.socket.from_stdlib_socket(each)) for each in socket.socketpair())
    async with its, open_reactor() as reactor:
        line, client = SocketTransport(mine, 60), trio.SSLStream(its, join_context())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(line.encrypt, lambda hello: pinned.choose(ClientHello(accepts_ed25519=True)))
            await client.do_handshake()
            await client.send_all(b"hello")  # may arrive with the end of the handshake
        line.settle(reactor)
        assert await line.receive() == b"hello"
        try:
            yield line, client
        finally:
            await line.close()


async def test_an_encrypted_connection_keeps_the_fast_path(pinned):
    async def converse():
        for question in (b"one", b"two" * 4000):
            await trio.testing.wait_all_tasks_blocked()
            await client.send_all(question)
            assert await client.receive_some(65536) == question.upper()
        await client.send_all(b"slow")

    async with connected(pinned) as (line, client), trio.open_nursery() as nursery:
        nursery.start_soon(converse)
        assert await line.receive(answer=lambda piece, _: None if piece == b"slow" else piece.upper()) == b"slow"


@pytest.mark.parametrize("size", [1, 16_384, 65_535, 65_536, 65_537, 100_000])
async def test_all_data_before_the_clients_close_is_received(pinned, size):
    async with connected(pinned) as (line, client):
        await client.send_all(bytes(size))
        await client.aclose()
        while size:
            size -= len(await line.receive())
        with pytest.raises(ClientGone):
            await line.receive()


async def test_a_damaged_record_ends_the_connection(pinned):
    async def damage():
        await trio.testing.wait_all_tasks_blocked()
        await client.transport_stream.send_all(b"\x17\x03\x03\x00\x20" + bytes(32))

    async with connected(pinned) as (line, client), trio.open_nursery() as nursery:
        nursery.start_soon(damage)
        with pytest.raises(ClientGone):
            await line.receive(answer=lambda piece, _: piece)
