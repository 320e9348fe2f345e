"""The client for attached instances, against a real PostgreSQL and against scripted servers."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import trio

from daemon.sql import instance_check
from mesh.errors import UnavailableError
from query.attached.address import parse_url
from query.attached.client import InstanceClient
from query.errors import SqlError
from query.pgwire import replies
from query.pgwire.client_protocol import ClientProtocol, LoginPolicy
from tests.e2e.cluster import wait_until
from tests.e2e.engine import METHODS, Engine, engine_in


@pytest.fixture(scope="module")
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Engine]:
    with engine_in(tmp_path_factory.mktemp("engine")) as made:
        yield made


@pytest.mark.nightly
@pytest.mark.parametrize("user", METHODS)
@pytest.mark.parametrize(("sslmode", "is_encrypted"), [("disable", "f"), ("prefer", "t"), ("require", "t")])
def test_each_login_method_works(engine: Engine, user: str, sslmode: str, is_encrypted: str) -> None:
    with closing(InstanceClient(parse_url(engine.url(query=f"sslmode={sslmode}", user=user)))) as client:
        found = client.query("SELECT user, ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()")
    assert found.rows == [(user, is_encrypted)]


def resolving_to(monkeypatch: pytest.MonkeyPatch, *hosts: str) -> None:
    """Let `db attach` believe that a server has these addresses. Its connections still go to loopback."""

    async def resolve(host: str) -> set[str]:
        return set(hosts)

    monkeypatch.setattr(instance_check, "resolve", resolve)


@pytest.mark.parametrize("query", ["", "ssl=true", "sslmode=allow", "sslmode=prefer", "sslmode=require"])
@pytest.mark.parametrize(
    ("hosts", "is_verified"),
    [(["8.8.8.8"], True), (["10.0.0.1", "2600::1"], True), ([], True), (["::1", "192.168.1.2", "100.64.0.1"], False)],
)
async def test_a_server_is_verified_unless_all_its_addresses_are_private(
    monkeypatch: pytest.MonkeyPatch, query: str, hosts: list[str], is_verified: bool
) -> None:
    resolving_to(monkeypatch, *hosts)
    address = await instance_check.with_verification(parse_url(f"postgres://ada@db.invalid/shop?{query}"))
    assert (parse_url(address.url()).sslmode == "verify-full") == is_verified


@pytest.mark.integration
def test_a_public_server_needs_a_known_ca_or_an_explicit_choice(
    engine: Engine, monkeypatch: pytest.MonkeyPatch
) -> None:
    def attach(query: str, roots: str = "") -> instance_check.Checked:
        address = trio.run(instance_check.with_verification, parse_url(engine.url(query=query), roots))
        return instance_check.check_login("shop", address, is_holder=False, has_other_nodes=False)

    resolving_to(monkeypatch, "8.8.8.8")
    with pytest.raises(UnavailableError, match="certificate was rejected") as refusal:
        attach("sslmode=require")
    assert "sslrootcert=FILE" in refusal.value.hint and "sslmode=no-verify" in refusal.value.hint
    for chosen in (attach("", engine.root.read_text()), attach("sslmode=no-verify"), attach("sslmode=disable")):
        assert chosen.version.startswith("PostgreSQL")


@pytest.mark.nightly
def test_the_certificate_is_verified_as_the_mode_says(engine: Engine) -> None:
    root, by_name = engine.root.read_text(), engine.url(query="sslmode=verify-full")
    by_number = by_name.replace("localhost", "127.0.0.1")
    InstanceClient(parse_url(by_name, root)).close()
    InstanceClient(parse_url(by_number.replace("verify-full", "verify-ca"), root)).close()
    for url, roots, cause in (
        (by_name, "", "certificate was rejected: unable to get local issuer"),
        (by_number, root, "certificate was rejected: IP address mismatch"),
        (by_name, root[:100], "not valid PEM"),
        (engine.url(query="channel_binding=require", user="old"), "", "does not offer channel binding"),
        (engine.url(query="channel_binding=require&sslmode=disable"), "", "does not offer channel binding"),
    ):
        with pytest.raises(SqlError, match=cause):
            InstanceClient(parse_url(url, roots))


@pytest.mark.nightly
def test_a_batch_is_one_transaction_and_may_exceed_the_socket_buffers(engine: Engine) -> None:
    with closing(InstanceClient(parse_url(engine.create("batches")))) as client:
        client.script("CREATE TABLE t (id int PRIMARY KEY, body bytea)")
        insert = "INSERT INTO t VALUES ($1, $2) RETURNING body"
        assert len(client.batch([(insert, (number, bytes(10_000))) for number in range(2000)])) == 2000
        with pytest.raises(SqlError) as raised:
            client.batch([(insert, (-1, None)), (insert, (0, None))])
        assert client.copy_in("COPY t FROM STDIN", b"-2\t\\N\n").tag == "COPY 1"
        assert (raised.value.sqlstate, client.query("SELECT count(*) FROM t").rows) == ("23505", [("2001",)])


@pytest.mark.nightly
def test_a_statement_is_cancelled_or_times_out(engine: Engine) -> None:
    with ThreadPoolExecutor() as threads, closing(InstanceClient(parse_url(engine.url()))) as client:
        sleeping = threads.submit(client.query, "SELECT pg_sleep(600)", timeout_s=600)
        wait_until("it sleeps", lambda: engine.ask("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
        assert client.cancel(60)
        assert "canceling statement" in str(sleeping.exception())
        with pytest.raises(SqlError, match="did not answer in time"):
            client.query("SELECT pg_sleep(600)", timeout_s=0.05)
        assert client.is_closed


def test_a_silent_server_times_out() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, pytest.raises(SqlError, match="timed out"):
        InstanceClient(parse_url(f"postgres://me@127.0.0.1:{server.getsockname()[1]}"), timeout_s=0.05)


@pytest.mark.parametrize(
    ("sslmode", "answer", "cause"),
    [
        ("prefer", b"HTTP/1.1 400 Bad Request\r\n", "does not speak the PostgreSQL protocol"),
        ("require", b"N", "does not support TLS"),
        ("disable", replies.error_response(SqlError("28P01", "s3cret is wrong")), r"^\*\*\* is wrong"),
        ("disable", b"Z\0\0\0\5I", "skipped authentication"),
    ],
)
def test_a_scripted_server_gives_a_clear_error(sslmode: str, answer: bytes, cause: str) -> None:
    with ThreadPoolExecutor() as threads, socket.create_server(("127.0.0.1", 0)) as server:
        url = f"postgres://me:s3cret@127.0.0.1:{server.getsockname()[1]}?sslmode={sslmode}"
        login = threads.submit(InstanceClient, parse_url(url))
        with server.accept()[0] as connection, pytest.raises(SqlError, match=cause):
            connection.sendall(answer)
            login.result()


@pytest.mark.parametrize(
    ("policy", "steps", "cause"),
    [
        (LoginPolicy(), [(3, b"")], "in clear text"),
        (LoginPolicy(), [(7, b"")], "other than SCRAM"),
        (LoginPolicy(), [(10, b"SCRAM-SHA-256\0\0"), (0, b"")], "did not finish SCRAM"),
        (LoginPolicy(b"hash", requires_binding=True), [(0, b"")], "does not offer channel binding"),
        (LoginPolicy(b"hash", requires_binding=True, allows_cleartext=True), [(3, b"")], "does not offer channel"),
    ],
)
def test_a_weaker_login_than_the_policy_allows_is_refused(policy: LoginPolicy, steps: list, cause: str) -> None:
    protocol = ClientProtocol("me", "shop", {}, password="s3cret", nonce=b"nonce", policy=policy)
    protocol.receive(b"".join(replies.authentication(code, body) for code, body in steps))
    with pytest.raises(SqlError, match=cause):
        protocol.next_event()
    assert b"s3cret" not in protocol.take_output()


@pytest.mark.parametrize(
    ("hosts", "number", "has_advice"),
    [
        (["::1"], errno.ENETUNREACH, True),
        (["::1"], errno.ECONNREFUSED, False),
        (["127.0.0.1", "::1"], errno.ENETUNREACH, False),
    ],
)
def test_a_server_with_only_ipv6_is_explained_on_a_node_without_it(
    hosts: list[str], number: int, has_advice: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Doubles stand in for the resolver and for the kernel's refusal."""

    def refuse(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    found = [each for host in hosts for each in socket.getaddrinfo(host, 5432, type=socket.SOCK_STREAM)]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    monkeypatch.setattr(socket, "create_connection", refuse)
    with pytest.raises(SqlError) as raised:
        InstanceClient(parse_url("postgres://ada:secret@db.invalid/postgres")).query("SELECT 1")
    assert ("only IPv6" in str(raised.value), "session pooler" in (raised.value.hint or "")) == (has_advice, has_advice)
