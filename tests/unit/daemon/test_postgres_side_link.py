"""Sessions on another node than the primary's: a real SQL server, two routers and their links.

The cluster state and the primary's process are doubles, and the test plays PostgreSQL.
"""

import os
import socket
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from daemon.base.changes import ChangeSignal
from daemon.postgres.messages import AWAIT_STALL, SESSION_TUNNEL, SIDE_LINK_TUNNEL, Stall
from daemon.postgres.router import Router
from mesh.errors import UnreachableError
from mesh.link.side_link import dial_side_link
from mesh.names import Role
from mesh.peers.side_links import TICKET_S
from query.attached.commit_watch import CommitWatch
from query.attached.primary_link import RETRY_S_MIN
from query.pgwire import replies, requests
from query.pgwire.limits import DEFAULT_LIMITS
from query.pgwire.replies import message
from tests.unit.daemon.test_managed_relay import (
    ANSWER,
    READY,
    REQUEST,
    Node,
    check_answers_need_a_lease,
    is_silent,
    read,
    read_rest,
)
from tests.unit.mesh.nodes import make_nodes, running, soon
from tests.unit.query.test_commit_watch import warning

LOST = b"lost the connection to the PostgreSQL primary"


class Daemon:
    """A router, with a double of its context."""

    def __init__(self, node, primary, path, member):
        self.node, self.me = node, node.id
        self.server = SimpleNamespace(primary=SimpleNamespace(id="first", node=primary.id))
        home = SimpleNamespace(postgres_socket=path)
        ledger = SimpleNamespace(leader=node.id, has_lost_quorum=lambda: False)
        self.core = SimpleNamespace(ledger=ledger, peers=node.peers, change_signal=ChangeSignal(), home=home)
        self.router = router = Router(self, lambda member_id: member if member_id == "first" else None)
        node.server.register(AWAIT_STALL, lambda caller, known: router.await_own_stall(known))
        node.server.register_tunnel(SESSION_TUNNEL, Role.TRUSTED, lambda _, *rest: router.serve_tunnel(*rest))
        node.server.register_tunnel(
            SIDE_LINK_TUNNEL, Role.TRUSTED, lambda caller, *rest: router.serve_side_link(caller.node_id, *rest)
        )

    def require_server(self):
        return self.server

    def name_of(self, node):
        return node

    def learn_of_the_next_primary(self):
        self.server = SimpleNamespace(primary=SimpleNamespace(id="second", node="elsewhere"))
        self.core.change_signal.notify()


class World(Node):
    def __init__(self, folder, port, limits):
        super().__init__(folder, limits)
        self.watch = CommitWatch(self.log, self.process)
        self.member = SimpleNamespace(
            is_serving=True,
            collations=SimpleNamespace(holds=lambda database: False),
            postmaster=SimpleNamespace(port=port, watch=self.watch),
            stalls=SimpleNamespace(
                current=Stall(), pass_barrier=self.barrier.wait, wait_for_change=lambda known: trio.Event().wait()
            ),
            lease=SimpleNamespace(shared=self.lease),
            report=lambda: SimpleNamespace(is_primary=True),
        )
        near, far = make_nodes(folder, 2)
        self.near = Daemon(near, far, self.urls.postgres_socket, None)
        self.far = Daemon(far, far, folder / "far", self.member)

    async def serve_backend(self, stream):
        """Offer a connection to the test once it has sent something."""
        await trio.lowlevel.wait_readable(stream.socket)
        if await stream.socket.recv(1, socket.MSG_PEEK):
            self._accepted.send_nowait(stream)
            await trio.sleep_forever()

    async def relayed_sessions(self):
        await trio.sleep(0.1)
        return self.near.router._tunnels.total()

    async def invite(self):
        side_links = self.near.node.peers.side_links
        return await side_links.invite(self.far.me, SIDE_LINK_TUNNEL, b"first", soon())


@asynccontextmanager
async def two_nodes(folder, limits=DEFAULT_LIMITS):
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    world = World(folder, listeners[0].socket.getsockname()[1], limits)
    with trio.socket.socket(socket.AF_UNIX) as sql:
        await sql.bind(world.path)
        sql.listen(100)
        async with running([world.near.node, world.far.node]) as nursery:
            await nursery.start(world.server.run, [trio.SocketListener(sql)])
            await nursery.start(trio.serve_listeners, world.serve_backend, listeners)
            for daemon in (world.near, world.far):
                nursery.start_soon(daemon.router.run)
            await world.near.node.peers.wait_for_link(world.far.me, deadline=soon())
            await trio.sleep(0.1)
            yield world
    world.watch.close()
    os.close(world.life)
    os.close(world.lease_page)


async def exchange(client, backend):
    for _ in range(3):
        await client.send_all(REQUEST)
        assert await read(backend, len(REQUEST)) == REQUEST
        await backend.send_all(ANSWER)
        assert await read(client, len(ANSWER)) == ANSWER


async def test_sessions_skip_their_daemon(tmp_path):
    async with two_nodes(tmp_path) as world:
        sessions = [await world.session() for _ in range(3)]
        for client, backend in sessions:
            await exchange(client, backend)
        assert await world.relayed_sessions() == 0
        assert world.executed[0] == 9


async def test_sessions_pass_through_the_daemon_while_the_node_cannot_be_dialled(tmp_path, caplog):
    async with two_nodes(tmp_path) as world:
        peers = world.near.node.peers
        peers.set_addresses(world.far.me, (world.near.node.address,))  # another node, which the ticket must not reach
        relayed = await world.session()
        await exchange(*relayed)
        assert "slower path" in caplog.text
        peers.set_addresses(world.far.me, (world.far.node.address,))
        await trio.sleep(RETRY_S_MIN)
        starter = await world.session()  # it starts the next attempt, and does not wait for it
        await exchange(*starter)
        await trio.sleep(0.5)
        before = await world.relayed_sessions()
        direct = await world.session()
        await exchange(*direct)
        assert await world.relayed_sessions() == before


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_answers_on_open_sessions_need_a_lease(tmp_path, is_replaced):
    async with two_nodes(tmp_path) as world:
        await check_answers_need_a_lease(world, is_replaced)


async def test_answers_wait_for_the_barrier_and_other_databases_go_on(tmp_path):
    async with two_nodes(tmp_path) as world:
        reader, other = await world.session(), await world.session("blog")
        await exchange(*reader)
        writer, _ = await world.held_session()
        await reader[1].send_all(ANSWER)
        await exchange(*other)
        assert await is_silent(reader[0])
        world.barrier.set()
        assert await read(writer, len(ANSWER)) == await read(reader[0], len(ANSWER)) == ANSWER


async def test_an_earlier_check_does_not_serve_a_later_answer(tmp_path):
    async with two_nodes(tmp_path) as world:
        client, backend = await world.session()
        await exchange(client, backend)
        await trio.testing.wait_all_tasks_blocked()
        os.write(world.log, warning("shop"))
        await backend.send_all(ANSWER)
        assert await is_silent(client)


async def test_the_answers_of_a_dead_postmaster_are_dropped(tmp_path):
    async with two_nodes(tmp_path) as world:
        client, backend = await world.session()
        await exchange(client, backend)
        os.write(world.life, b"x")
        await backend.send_all(ANSWER)
        rest = await read_rest(client)
        assert LOST in rest and b"COMMIT" not in rest


@pytest.mark.parametrize("cause", ["near learns", "near learns alone", "far learns", "link closes", "node is removed"])
async def test_sessions_end_with_the_primary_and_with_the_main_link(tmp_path, cause):
    async with two_nodes(tmp_path) as world:
        client, backend = await world.session()
        await exchange(client, backend)
        far = world.far.node
        if cause == "near learns alone":
            world.near.node.peers.link_to(far.id)._parked = False  # the main link sends nothing now
            world.near.node.peers.link_to(far.id)._wake_writer = lambda: None
        if cause == "link closes":
            far.peers.disconnect(world.near.me, "a test")
        elif cause == "node is removed":
            far.knows(far.member())
        else:
            (world.far if cause == "far learns" else world.near).learn_of_the_next_primary()
        assert LOST in await read_rest(client)
        assert await read_rest(backend) == b""


async def test_a_new_session_waits_for_a_primary_that_is_not_serving(tmp_path):
    async with two_nodes(tmp_path) as world:
        await exchange(*await world.session())
        world.member.is_serving = False
        client = await world.knock()
        assert await is_silent(client)
        world.member.is_serving = True
        await exchange(client, await world.admit(client))


async def test_the_servers_last_error_arrives_and_a_clients_departure_too(tmp_path):
    error = message(b"E", b"SFATAL\0C57P01\0Mterminating connection\0\0")
    async with two_nodes(tmp_path) as world:
        client, backend = await world.session()
        await backend.send_all(error)
        await backend.aclose()
        assert await read_rest(client) == error
        client, backend = await world.session()
        await client.send_all(b"X\0\0\0\4")
        await client.aclose()
        assert await read_rest(backend) == b"X\0\0\0\4"


async def test_a_cancel_request_reaches_the_server(tmp_path):
    async with two_nodes(tmp_path) as world:
        client, backend = await world.knock(), await world.backends.receive()
        await backend.send_all(replies.AUTHENTICATION_OK + replies.backend_key(7, 8) + READY)
        greeting = await read(client, len(replies.AUTHENTICATION_OK + replies.backend_key(7, 8) + READY))
        async with await trio.open_unix_socket(world.path) as canceller:
            await canceller.send_all(requests.cancel(7, 8)[:8] + greeting[-len(READY) - 8 : -len(READY)])
            assert await read(await world.backends.receive(), 16) == requests.cancel(7, 8)


@pytest.mark.parametrize("is_upload", [False, True])
async def test_a_slow_reader_holds_the_writer_back_and_no_other_session(tmp_path, is_upload):
    data, sent = message(b"d", os.urandom(50_000)) * 400, trio.Event()

    async def write(stream):
        await stream.send_all(data)
        sent.set()

    async with two_nodes(tmp_path) as world, trio.open_nursery() as nursery:
        (client, backend), other = await world.session(), await world.session()
        writer, reader = (client, backend) if is_upload else (backend, client)
        nursery.start_soon(write, writer)
        await trio.sleep(1)
        assert not sent.is_set()
        await exchange(*other)
        received = bytearray()
        while len(received) < len(data):
            received += await reader.receive_some()
        assert received == data


async def test_a_client_that_stops_reading_is_disconnected(tmp_path):
    async with two_nodes(tmp_path, limits=replace(DEFAULT_LIMITS, stalled_s=0.5)) as world:
        _client, backend = await world.session()
        with pytest.raises(trio.BrokenResourceError):
            await backend.send_all(message(b"d", bytes(20_000_000)))


@pytest.mark.parametrize("fault", ["wrong", "used", "withdrawn", "expired"])
async def test_a_ticket_admits_one_connection_while_its_tunnel_is_open(tmp_path, fault, monkeypatch):
    monkeypatch.setattr("mesh.peers.side_links.TICKET_S", 0.0 if fault == "expired" else TICKET_S)
    async with two_nodes(tmp_path) as world:
        invitation, tunnel = await world.invite()
        assert invitation.ticket.hex() not in repr(invitation)
        if fault == "wrong":
            invitation = invitation._replace(ticket=bytes(len(invitation.ticket)))
        elif fault == "used":
            await (await dial_side_link(invitation))._stream.aclose()
        elif fault == "withdrawn":
            tunnel.abort()
        await trio.sleep(0.1)
        with pytest.raises(UnreachableError, match="refused the ticket"):
            await dial_side_link(invitation)
