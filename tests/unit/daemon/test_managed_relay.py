"""The relay to the managed server, between real sockets, with a double of the daemon and of PostgreSQL."""

import os
import socket
from array import array
from contextlib import asynccontextmanager
from dataclasses import replace
from math import inf
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from mesh.errors import UnavailableError
from mesh.loop.linux_calls import memory_file
from query.attached.instances import MANAGED, Instance
from query.attached.relays import Relays
from query.attached.shared_lease import SharedLease, new_lease_page
from query.attached.urls import InstanceUrls
from query.backend import TransactionStatus
from query.catalog.definitions import Role
from query.limits import Limit
from query.pgwire import replies, requests
from query.pgwire.limits import DEFAULT_LIMITS
from query.pgwire.replies import message
from query.pgwire.server import PgServer
from tests.unit.query.pgwire.served import Accounts
from tests.unit.query.test_commit_watch import warning

READY = replies.READY[TransactionStatus.IDLE]
ANSWER = message(b"C", b"COMMIT\0") + READY
REQUEST = requests.query("COMMIT")
ROLE = 10


def instance(name):
    return Instance(1, name, ROLE, (), MANAGED, 0, False, "postgres.invalid", 5432, name, name)


async def read(stream, count):
    data = b""
    while len(data) < count and (piece := await stream.receive_some(count - len(data))):
        data += piece
    return data


async def read_rest(stream):
    return b"".join([piece async for piece in stream])


async def is_silent(stream):
    with trio.move_on_after(0.2):
        await stream.receive_some(1)
        return False
    return True


CATALOG = SimpleNamespace(find=lambda oid: Role(ROLE, "app", "ls") if oid == ROLE else instance("shop"))
"""The role may use every database."""


class Node:
    """A real SQL server with relays. The test plays PostgreSQL on the sockets that `backends` yields."""

    def __init__(self, folder, limits):
        self.path = str(folder / "sql")
        self.urls = InstanceUrls()
        self.urls.postgres_socket = str(folder / "daemon")
        for name in ("shop", "blog"):
            self.urls.put(instance(name).secret, f"postgresql://app:word@postgres.invalid/{name}")
        self.relays = Relays(self.urls, lambda: CATALOG)
        self.executed = memoryview(array("Q", [0]))
        self.server = PgServer(self._begin, Accounts(), limits, server_salt=b"s", statement_counter=self._counter)
        self.log = memory_file("log")
        self.process, self.life = os.pipe()  # like a pidfd, it becomes readable at the postmaster's death
        self._accepted, self.backends = trio.open_memory_channel(100)
        self.barrier = trio.Event()
        self.lease_page = new_lease_page()
        self.lease = SharedLease(self.lease_page, self._renew)
        self.lease.give(inf)
        self.renewal, self.renewals = trio.Event(), 0
        self.has_primary = True
        self.stalls = trio.open_memory_channel(0)
        self.requests = 0
        self.role_settings = ()

    def _counter(self, user):
        return self.executed

    async def _begin(self, user, database, options):
        return self.relays.begin(instance(database), ROLE, options, self.role_settings)

    async def _renew(self):
        self.renewals += 1
        await self.renewal.wait()
        if not self.has_primary:
            raise UnavailableError("another member is the primary")

    async def serve_daemon(self, listener, nursery):
        while True:
            nursery.start_soon(self._reply, (await listener.accept())[0])

    async def _reply(self, channel):
        with channel:
            words = (await channel.recv(100)).split()
            self.requests += words[0] != b"stall"
            if words[0] == b"stall":
                await channel.send(await self.stalls[1].receive())
            elif words[0] == b"barrier":
                await self.barrier.wait()
                await channel.send(b"passed")
            elif words[0] == b"lease":
                self.renewals += 1
                await self.renewal.wait()
                await channel.send(b"passed" if self.has_primary else b"unavailable another member is the primary")
            elif not self.has_primary:
                await trio.sleep(float(words[1]))
                await channel.send(b"unavailable the primary on n1 is starting")
            else:
                mine, its = socket.socketpair()
                with its:
                    rights = array("i", (its.fileno(), self.log, self.process, self.lease_page))
                    await channel.sendmsg([b"local 0"], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, rights)])
                self._accepted.send_nowait(trio.SocketStream(trio.socket.from_stdlib_socket(mine)))

    async def knock(self, database="shop", **options):
        client = await trio.open_unix_socket(self.path)
        await client.send_all(requests.startup("me", database, options))
        return client

    async def admit(self, client):
        backend = await self.backends.receive()
        await backend.receive_some()
        await backend.send_all(replies.AUTHENTICATION_OK + replies.backend_key(7, 8) + READY)
        greeting = await read(client, len(replies.AUTHENTICATION_OK + replies.backend_key(7, 8) + READY))
        assert greeting.endswith(READY)
        return backend

    async def session(self, database="shop"):
        client = await self.knock(database)
        return client, await self.admit(client)

    async def held_session(self):
        client, backend = await self.session()
        await client.send_all(REQUEST)
        assert await read(backend, len(REQUEST)) == REQUEST
        os.write(self.log, warning("shop"))
        await backend.send_all(ANSWER)
        assert await is_silent(client)
        return client, backend


@asynccontextmanager
async def running(folder, limits=DEFAULT_LIMITS):
    node = Node(folder, limits)
    sql, daemon = trio.socket.socket(socket.AF_UNIX), trio.socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with sql, daemon:
        for listener, path in ((sql, node.path), (daemon, node.urls.postgres_socket)):
            await listener.bind(path)
            listener.listen(100)
        async with trio.open_nursery() as nursery:
            await nursery.start(node.server.run, [trio.SocketListener(sql)])
            nursery.start_soon(node.serve_daemon, daemon, nursery)
            with trio.fail_after(1000):
                yield node
            nursery.cancel_scope.cancel()
    for descriptor in (node.log, node.process, node.life, node.lease_page):
        os.close(descriptor)


async def check_answers_need_a_lease(node, is_replaced):
    sessions = [await node.session(name) for name in ("shop", "blog", "shop")]
    node.lease.give(0)
    for _, backend in sessions:
        await backend.send_all(ANSWER)
    assert await is_silent(sessions[0][0])
    node.has_primary = not is_replaced
    node.renewal.set()
    for client, _ in sessions:
        if is_replaced:
            rest = await read_rest(client)
            assert b"08006" in rest and b"COMMIT" not in rest
        else:
            assert await read(client, len(ANSWER)) == ANSWER
    assert is_replaced or node.renewals <= 2, "the answers that arrive during a renewal share the next"


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_answers_on_open_sessions_need_a_lease(tmp_path, is_replaced):
    async with running(tmp_path) as node:
        await check_answers_need_a_lease(node, is_replaced)


async def test_answers_wait_for_the_barrier_and_other_databases_go_on(tmp_path):
    async with running(tmp_path) as node:
        reader, readers_backend = await node.session()
        other, others_backend = await node.session("blog")
        writer, _ = await node.held_session()
        await others_backend.send_all(ANSWER)
        await readers_backend.send_all(ANSWER)
        assert await read(other, len(ANSWER)) == ANSWER
        assert await is_silent(reader)
        node.barrier.set()
        assert await read(writer, len(ANSWER)) == await read(reader, len(ANSWER)) == ANSWER
        assert node.executed[0] == 3


async def test_an_earlier_check_does_not_serve_a_later_answer(tmp_path):
    async with running(tmp_path) as node:
        client, backend = await node.session()
        for _ in range(3):
            await backend.send_all(ANSWER)
            assert await read(client, len(ANSWER)) == ANSWER
            await trio.testing.wait_all_tasks_blocked()
        os.write(node.log, warning("shop"))
        await backend.send_all(ANSWER)
        assert await is_silent(client)


async def test_the_login_is_held_too(tmp_path):
    async with running(tmp_path) as node:
        os.write(node.log, warning("shop"))
        client, backend = await node.knock(), await node.backends.receive()
        await backend.send_all(replies.AUTHENTICATION_OK + replies.parameter_status("TimeZone", "UTC") + READY)
        assert await is_silent(client)
        node.barrier.set()
        assert b"TimeZone" in await client.receive_some()


@pytest.mark.parametrize("is_held", [False, True])
async def test_the_answers_of_a_dead_postmaster_are_dropped(tmp_path, is_held):
    async with running(tmp_path) as node:
        client, backend = await (node.held_session() if is_held else node.session())
        os.write(node.life, b"x")
        await backend.send_all(ANSWER)
        node.barrier.set()
        rest = await read_rest(client)
        assert (rest[:1], b"COMMIT" in rest) == (b"E", False)
        assert b"lost the connection to the PostgreSQL primary" in rest


async def test_a_client_that_leaves_while_held_frees_its_session(tmp_path):
    async with running(tmp_path) as node:
        client, backend = await node.held_session()
        await client.aclose()
        await trio.sleep(2)
        assert (node.relays.count(ROLE), node.server.statistics().connections) == (0, 0)
        assert await read_rest(backend) == b""


async def test_a_node_stops_without_forwarding_held_answers(tmp_path):
    async with running(tmp_path) as node:
        client, _ = await node.held_session()
        await node.server.drain(trio.current_time() + 2)
        assert b"COMMIT" not in await read_rest(client)
        assert node.relays.count(ROLE) == 0


async def test_a_node_that_stops_lets_a_statement_finish(tmp_path):
    async with running(tmp_path) as node, trio.open_nursery() as nursery:
        client, backend = await node.session()
        await client.send_all(REQUEST)
        await read(backend, len(REQUEST))
        nursery.start_soon(node.server.drain, trio.current_time() + 60)
        assert await is_silent(client)
        await backend.send_all(ANSWER)
        rest = await read_rest(client)
        assert rest.startswith(ANSWER + b"E") and b"57P01" in rest


@pytest.mark.parametrize("has_primary", [False, True])
async def test_a_login_waits_for_a_bounded_time(tmp_path, has_primary, monkeypatch):
    monkeypatch.setattr("query.attached.managed_relay.WAIT_S", 2)
    async with running(tmp_path) as node:
        node.has_primary, began = has_primary, trio.current_time()
        error = await read_rest(await node.knock())
        assert b"57P03" in error and (b"does not answer" if has_primary else b"n1 is starting") in error
        assert trio.current_time() - began == pytest.approx(2, abs=1)


async def test_logins_on_a_hung_or_dying_primary_go_on_with_the_next(tmp_path):
    async with running(tmp_path) as node:
        clients = [await node.knock() for _ in range(20)]
        hung = [await node.backends.receive() for _ in clients]
        await hung[0].aclose()
        await hung[1].send_all(message(b"E", b"SFATAL\0C57P03\0Mthe database system is shutting down\0\0"))
        for _ in clients:
            hung.append(await node.backends.receive())
            await hung[-1].send_all(replies.AUTHENTICATION_OK + READY)
        for client in clients:
            assert (await client.receive_some()).endswith(READY)


@pytest.mark.parametrize(("cause", "text"), [("leave", b""), ("stop", b"administrator"), ("drop", b"was dropped")])
async def test_a_waiting_login_ends_with_its_client_node_or_database(tmp_path, cause, text):
    async with running(tmp_path) as node:
        client, backend = await node.knock(), await node.backends.receive()
        if cause == "leave":
            await client.send_eof()
        elif cause == "stop":
            await node.server.drain(trio.current_time() + 60)
        else:
            node.urls.put(instance("shop").secret, "")
        assert text in await read_rest(client)
        await read_rest(backend)
        assert (node.relays.count(ROLE), node.requests) == (0, 1)


async def test_an_error_is_not_inserted_into_a_message(tmp_path):
    async with running(tmp_path) as node:
        client, backend = await node.session()
        await backend.send_all(ANSWER[:7])
        await backend.aclose()
        assert await read_rest(client) == ANSWER[:7]


@pytest.mark.parametrize("is_upload", [False, True])
async def test_a_slow_reader_holds_the_writer_back_and_gets_everything(tmp_path, is_upload):
    data, sent = message(b"d", os.urandom(50_000)) * 100, trio.Event()

    async def write(stream):
        await stream.send_all(data)
        sent.set()

    async with running(tmp_path) as node, trio.open_nursery() as nursery:
        client, backend = await node.session()
        writer, reader = (client, backend) if is_upload else (backend, client)
        nursery.start_soon(write, writer)
        await trio.sleep(0.5)
        assert not sent.is_set()
        assert await read(reader, len(data)) == data


async def test_a_client_that_stops_reading_is_disconnected(tmp_path):
    async with running(tmp_path, replace(DEFAULT_LIMITS, stalled_s=0.5)) as node:
        _client, backend = await node.session()
        with pytest.raises(trio.BrokenResourceError):
            await backend.send_all(message(b"d", bytes(5_000_000)))
        await trio.sleep(2)
        assert node.server.take_limits_met() == {Limit.SEND_TIME.code: 1}


async def test_sessions_have_a_limit_of_their_own_instead_of_the_nodes(tmp_path, monkeypatch):
    monkeypatch.setattr("query.attached.relays.SESSIONS_MAX", 8)
    async with running(tmp_path, replace(DEFAULT_LIMITS, connections_max=2)) as node:
        sessions = [await node.session() for _ in range(8)]
        assert node.relays.count(ROLE) == 0
        assert b"This node has 8 connections" in await read_rest(await node.knock())
        assert node.server.statistics().sessions == len(sessions)


async def startup_of(backend):
    words = (await backend.receive_some())[8:].decode().split("\0")[:-2]
    return {
        name: value for name, value in zip(words[::2], words[1::2], strict=True) if name not in ("user", "database")
    }


async def test_a_roles_settings_are_passed_on_and_read_only_outlasts_their_refusal(tmp_path):
    async with running(tmp_path) as node:
        kept = {"client_encoding": "UTF8", "timezone": "UTC", "default_transaction_read_only": "on"}
        node.role_settings = (
            ("default_transaction_read_only", "on"),
            ("statement_timeout", "5s"),
            ("TimeZone", "Europe/Oslo"),
            ("role", "other"),
            ("log_statement", "all"),
            ("freecloud.read_age_max", "1s"),
        )
        client, backend = await node.knock(timezone="UTC"), await node.backends.receive()
        assert await startup_of(backend) == kept | {"statement_timeout": "5s"}
        await backend.send_all(message(b"E", b"SFATAL\0C42704\0Munrecognized parameter\0\0"))
        backend = await node.backends.receive()
        assert await startup_of(backend) == kept
        await backend.send_all(replies.AUTHENTICATION_OK + replies.backend_key(7, 8) + READY)
        greeting = b""
        while not greeting.endswith(READY):
            greeting += await client.receive_some()
        assert b"do not apply to this database: statement_timeout" in greeting


async def test_a_waiting_commit_ends_as_unknown_in_a_stall_and_is_not_cancelled(tmp_path):
    async with running(tmp_path) as node:
        client, backend = await node.session()
        await client.send_all(REQUEST)
        assert await read(backend, len(REQUEST)) == REQUEST
        await node.stalls[0].send(b"stall 6 no replica answers")
        assert await is_silent(client)
        await node.stalls[0].send(b"stall 6,7 no replica answers")
        rest = await read_rest(client)
        assert b"C08007" in rest and b"because no replica answers" in rest
        assert await read_rest(backend) == b""
        assert node.requests == 1, "a cancel request would need another connection"
