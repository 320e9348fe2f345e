"""The server on real sockets, met by real clients: psycopg, psql, and ours."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psycopg
import pytest
import trio

from query.errors import SqlError
from query.pgwire import requests
from query.pgwire.certificates import ServerCertificates
from query.pgwire.client import PgClient
from query.pgwire.client_protocol import Columns, Done, Failed, TextRows
from query.pgwire.limits import WireLimits
from query.pgwire.login import Client
from query.pgwire.server import LEAVING_AT_ONCE, Tls
from tests.unit.query.pgwire.served import PORT, Accounts, Served, serving


async def by_psycopg(served: Served, ask: Callable[[psycopg.Connection], Any], **options: Any) -> Any:
    """What a function of a connection returns; psycopg blocks, so it runs in a thread."""

    def run() -> Any:
        with psycopg.connect(served.dsn, autocommit=True, **options) as connection:
            return ask(connection)

    return await trio.to_thread.run_sync(run)


async def connected(served: Served) -> PgClient:
    stream = await trio.open_unix_socket(served.folder / f".s.PGSQL.{PORT}")
    return await PgClient.log_in(stream, "me", "d")


async def test_psycopg_reads_rows_in_both_formats_and_by_a_cursor_of_the_server(tmp_path: Path) -> None:
    def ask(connection: psycopg.Connection) -> list[Any]:
        text = connection.execute("select %s::text, %s::int8, null", ["é", 1 << 40]).fetchall()
        binary = connection.execute("select %b::text, %b::int8, null", ["é", 1 << 40], binary=True).fetchall()
        with connection.transaction(), connection.cursor("c") as cursor:
            cursor.itersize = 100
            cursor.execute("select n from generate_series(1, 1000) n")
            return [text, binary, sum(row[0] for row in cursor)]

    async with serving(tmp_path) as served:
        assert await by_psycopg(served, ask) == [[("é", 1 << 40, None)], [("é", 1 << 40, None)], 500500]


async def test_psycopg_sends_a_pipeline_whose_error_spares_what_follows(tmp_path: Path) -> None:
    def ask(connection: psycopg.Connection) -> list[Any]:
        with connection.pipeline() as pipeline:
            first = [connection.execute("select %s::int4", [number]) for number in range(50)]
            pipeline.sync()
            connection.execute("select divide")
            with pytest.raises(psycopg.errors.DivisionByZero):
                pipeline.sync()
            last = connection.execute("select 2")
        return [cursor.fetchone()[0] for cursor in (*first, last)]  # type: ignore[index]

    async with serving(tmp_path) as served:
        assert await by_psycopg(served, ask) == [*range(50), 2]


async def test_psycopg_copies_both_ways_and_gives_up(tmp_path: Path) -> None:
    def ask(connection: psycopg.Connection) -> list[Any]:
        cursor = connection.cursor()
        with cursor.copy("copy lines from stdin") as copy:
            for number in range(5000):
                copy.write_row([f"line {number}"])
        with pytest.raises(psycopg.errors.BadCopyFileFormat), cursor.copy("copy lines from stdin") as copy:
            copy.write("bad\n")
            for _ in range(100):
                copy.write("much more than fits into a socket\n" * 1000)
        with pytest.raises(ZeroDivisionError), cursor.copy("copy lines from stdin") as copy:
            copy.write(f"{1 // 0}")
        with cursor.copy("copy lines to stdout") as copy:
            return [row[0] for row in copy.rows()]

    async with serving(tmp_path) as served:
        assert await by_psycopg(served, ask) == [f"line {number}" for number in range(5000)]


async def test_a_prepared_statement_goes_when_sql_says_so(tmp_path: Path) -> None:
    def ask(connection: psycopg.Connection) -> None:
        connection.prepared_max = 2
        for number in range(10):
            connection.execute(f"select {number}", prepare=True)

    async with serving(tmp_path) as served:
        await by_psycopg(served, ask)
        assert len(served.sessions[0].statements) == 2


async def test_who_knows_the_key_cancels_a_statement(tmp_path: Path) -> None:
    async with serving(tmp_path) as served:
        client = await connected(served)
        await client.script("select pg_sleep(1000)")
        await trio.testing.wait_all_tasks_blocked(0.01)
        for request in (requests.cancel(1, 0), requests.cancel(99, 0), client.cancel_request()):
            stream = await trio.open_unix_socket(served.folder / f".s.PGSQL.{PORT}")
            await stream.send_all(request)
            assert await stream.receive_some() == b""
            assert (served.sessions[0].sleeping.cancel_called) == (request == client.cancel_request())
        with pytest.raises(SqlError) as cancelled:
            await client.finish()
        assert cancelled.value.sqlstate == "57014"
        await client.query("select 1")
        assert isinstance(await client.next(), Columns)
        await client.close()


async def test_our_client_reads_what_it_asked_for(tmp_path: Path) -> None:
    async with serving(tmp_path) as served:
        client = await connected(served)
        await client.query("select n, $1::text from generate_series(1, 9) n", ["x"], limit=2)
        columns, rows, done = await client.next(), await client.next(), await client.next()
        assert isinstance(columns, Columns)
        assert [column.name for column in columns.columns] == ["n", "text"]
        assert rows == TextRows((("1", "x"), ("2", "x")))
        assert done == Done("", has_more=True)
        assert await client.next() is None
        await client.copy_in("copy lines from stdin", b"a\nb\n")
        assert served.sessions[0].lines == ["a", "b"]
        await client.script("select 1; select nothere")
        with pytest.raises(SqlError, match="nothere") as refused:
            await client.finish()
        assert (refused.value.sqlstate, refused.value.position) == ("42703", 18)
        await client.close()


async def test_an_error_is_told_before_the_end_of_its_series(tmp_path: Path) -> None:
    async with serving(tmp_path) as served:
        client = await connected(served)
        with pytest.raises(SqlError, match="nothere"):
            await client.ask(requests.parse("", "select nothere") + requests.FLUSH)
            await told(client)
        await client.close()


async def told(client: PgClient) -> None:
    """The next thing that the server says, if it is an error."""
    event = await client._next_event()
    if isinstance(event, Failed):
        raise event.error


async def test_passwords_are_asked_for_on_tcp_and_wrong_ones_refused(tmp_path: Path) -> None:
    async def log_in(user: str, password: str) -> Any:
        return await by_psycopg(
            served,
            lambda connection: connection.execute("select 1").fetchone(),
            host="127.0.0.1", port=served.port, user=user, password=password,
        )  # fmt: skip

    async with serving(tmp_path) as served:
        assert await log_in("alice", "secret") == (1,)
        for user, password in (("alice", "wrong"), ("bob", "secret")):
            with pytest.raises(psycopg.OperationalError, match=f'password authentication failed for user "{user}"'):
                await log_in(user, password)
        stream = await trio.open_tcp_stream("127.0.0.1", served.port)
        client = await PgClient.log_in(stream, "alice", "d", password="secret")
        await client.close()
        stream = await trio.open_tcp_stream("127.0.0.1", served.port)
        with pytest.raises(SqlError, match="password authentication failed"):
            await PgClient.log_in(stream, "alice", "d", password="wrong")
        assert served.server.statistics().refused_logins == 3


@pytest.mark.autojump
async def test_who_has_guessed_ten_times_waits_before_each_further_proof_is_looked_at(tmp_path: Path) -> None:
    async with serving(tmp_path) as served:
        for user in ("nobody", "alice"):  # nobody learns which of them there is
            took = [await guess(served, user, "wrong") for _ in range(16)]
            assert took == [0] * 10 + [1, 2, 4, 8, 8, 8]
        assert await guess(served, "alice", "secret") == 8
        assert await guess(served, "alice", "secret", source="127.0.0.2") == 0
        assert served.server.statistics().wrong_passwords == 32
        assert served.server.take_limits_met() == {"sql_auth_failures": 13}


@pytest.mark.autojump
async def test_guesses_at_the_same_time_do_not_spare_anybody_the_wait(tmp_path: Path) -> None:
    took: list[int] = []

    async def one() -> None:
        took.append(await guess(served, "alice", "wrong"))

    async with serving(tmp_path) as served:
        async with trio.open_nursery() as nursery:
            for _ in range(40):
                nursery.start_soon(one)
        assert took == [0] * 10 + [1] * 30


async def guess(served: Served, user: str, password: str, source: str = "127.0.0.1") -> int:
    """How many seconds an answer takes."""
    began = trio.current_time()
    with contextlib.suppress(SqlError):
        client = await PgClient.log_in(await from_address(served, source), user, "d", password=password)
        await client.close()
    return round(trio.current_time() - began)


async def from_address(served: Served, source: str) -> trio.SocketStream:
    sock = trio.socket.socket()
    await sock.bind((source, 0))
    await sock.connect(("127.0.0.1", served.port))
    return trio.SocketStream(sock)


async def test_only_a_client_with_the_listeners_address_is_marked_as_such(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen = {}

    async def trusts(_: Accounts, client: Client, user: str) -> bool:
        seen[client.address] = client.is_from_listener
        return True

    monkeypatch.setattr(Accounts, "trusts", trusts)
    async with serving(tmp_path) as served:
        for source in ("127.0.0.1", "127.0.0.2"):
            await guess(served, "alice", "", source)
    assert seen == {"127.0.0.1": True, "127.0.0.2": False}


async def test_who_does_not_log_in_gives_way_to_who_does(tmp_path: Path) -> None:
    async with serving(tmp_path, WireLimits(connections_max=3)) as served:
        crowd = [await from_address(served, "127.0.0.2") for _ in range(2)]
        other = await from_address(served, "127.0.0.3")
        await trio.testing.wait_all_tasks_blocked(0.01)
        client = await PgClient.log_in(await from_address(served, "127.0.0.1"), "alice", "d", password="secret")
        assert await crowd[0].receive_some() == b"", "the oldest of the address that has the most"
        await crowd[1].send_all(requests.SSL_REQUEST)
        await other.send_all(requests.SSL_REQUEST)
        assert await crowd[1].receive_some() == await other.receive_some() == b"N"
        await client.close()
        assert served.server.take_limits_met() == {"limit.sql-logins": 1}


@pytest.mark.integration
async def test_psql_talks_through_tls_with_its_login_bound_to_the_certificate(tmp_path: Path) -> None:
    tls, root = certificate(tmp_path)
    async with serving(tmp_path, tls=tls) as served:
        where = f"host=localhost hostaddr=127.0.0.1 port={served.port} user=alice password=secret dbname=d"
        done = await trio.run_process(
            ["psql", f"{where} sslmode=verify-full sslrootcert={root} channel_binding=require", "-XAtc", r"\conninfo"],
            capture_stdout=True,
        )
    assert b"TLSv1.3" in done.stdout


async def test_who_comes_when_all_places_are_taken_is_told_so(tmp_path: Path) -> None:
    async with serving(tmp_path, WireLimits(connections_max=1)) as served:
        first = await connected(served)
        with pytest.raises(SqlError) as refused:
            await connected(served)
        assert refused.value.sqlstate == "53300"
        assert served.server.take_limits_met() == {"limit.sql-connections": 1}
        await first.close()


@pytest.mark.autojump
async def test_who_says_nothing_is_not_waited_for(tmp_path: Path) -> None:
    async with serving(tmp_path) as served:
        stream = await trio.open_unix_socket(served.folder / f".s.PGSQL.{PORT}")
        began = trio.current_time()
        assert await stream.receive_some() == b""
        assert trio.current_time() - began == pytest.approx(60)
        assert served.server.take_limits_met() == {"limit.sql-login-time": 1}


@pytest.mark.autojump
async def test_what_a_client_has_left_behind_ends_after_a_while(tmp_path: Path) -> None:
    async with serving(tmp_path) as served:
        client = await connected(served)
        await client.script("select pg_sleep(1000)")
        began = trio.current_time()
        await client.close()
        await served.sessions[0].closed.wait()
        assert 10 <= trio.current_time() - began < 15


@pytest.mark.autojump
async def test_who_does_not_read_on_is_given_up(tmp_path: Path) -> None:
    async with serving(tmp_path) as served:
        client = await connected(served)
        await client.script("select n, 'some text' from generate_series(1, 1000000) n")
        began = trio.current_time()
        await served.sessions[0].closed.wait()
        assert 300 <= trio.current_time() - began < 310
        await trio.testing.wait_all_tasks_blocked()
        assert served.server.take_limits_met() == {"limit.sql-send-time": 1}


async def test_an_idle_client_is_told_that_the_server_ends_and_a_busy_one_has_its_answer_first(tmp_path: Path) -> None:
    async with serving(tmp_path) as served:
        idle, busy = await connected(served), await connected(served)
        await busy.script("select pg_sleep(0.2)")
        await trio.testing.wait_all_tasks_blocked(0.01)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(served.server.drain, trio.current_time() + 10)
            await trio.testing.wait_all_tasks_blocked(0.01)
            assert await last_word(idle) == "57P01"
            assert isinstance(await busy.next(), Columns)
            await busy.finish()
            assert await last_word(busy) == "57P01"
        assert all(session.closed.is_set() for session in served.sessions)


async def last_word(client: PgClient) -> str:
    """Why a server answers no more."""
    with pytest.raises(SqlError) as ended:
        await client.script("select 1")
        await client.finish()
    return ended.value.sqlstate


def certificate(folder: Path) -> tuple[Tls, Path]:
    """A server's certificate for localhost, and the file that clients trust it by."""
    import datetime
    import hashlib

    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "localhost")])
    now = datetime.datetime.now(datetime.UTC)
    made = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(days=1))
        .not_valid_after(now + datetime.timedelta(days=1))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
        .sign(key, hashes.SHA256())
    )
    chain, pem = folder / "certificate.pem", serialization.Encoding.PEM
    chain.write_bytes(made.public_bytes(pem))
    secret = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    binding = hashlib.sha256(made.public_bytes(serialization.Encoding.DER)).digest()
    return Tls(ServerCertificates(chain.read_text() + secret.decode()), binding), chain


async def test_a_crowd_leaves_a_few_at_a_time_and_others_are_answered_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("query.pgwire.server.LEAVING_S", 3600.0)
    async with serving(tmp_path) as served:
        staying = await connected(served)
        streams = [await trio.open_unix_socket(tmp_path / f".s.PGSQL.{PORT}") for _ in range(2 * LEAVING_AT_ONCE)]
        for stream in streams:
            await PgClient.log_in(stream, "me", "d")
        for stream in streams:
            stream.socket.close()
        while served.server.statistics().sessions > 1:
            await staying.query("select 1")
            await staying.finish()
        assert 0 < sum(session.closed.is_set() for session in served.sessions) <= LEAVING_AT_ONCE
    assert all(session.closed.is_set() for session in served.sessions), "nobody waits once the server ends"
