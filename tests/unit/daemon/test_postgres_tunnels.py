"""A session between two nodes, over a real link, with sockets in place of the SQL process and of PostgreSQL."""

import os
import socket
from contextlib import asynccontextmanager, closing

import pytest
import trio

from daemon.postgres.tunnels import carry_client, carry_server
from mesh.http.reactor import ReactorStream, open_reactor
from mesh.loop.linux_calls import memory_file
from mesh.names import Role
from query.attached.commit_watch import CommitWatch
from query.attached.managed import Gate
from tests.unit.daemon.test_managed_relay import is_silent, read, read_rest
from tests.unit.mesh.nodes import make_nodes, running, soon
from tests.unit.query.test_commit_watch import warning


class Session:
    def __init__(self):
        process, self.life = os.pipe()  # like a pidfd, it becomes readable at the postmaster's death
        self.watch = CommitWatch(memory_file("log"), process)
        self.barrier = trio.Event()
        self.near, client = socket.socketpair()
        self.far, backend = socket.socketpair()
        self.client, self.backend = (trio.SocketStream(trio.socket.from_stdlib_socket(s)) for s in (client, backend))

    async def exchange(self):
        """Leave both directions in their callbacks."""
        for _ in range(3):
            await self.client.send_all(b"ask")
            assert await read(self.backend, 3) == b"ask"
            await self.backend.send_all(b"row")
            assert await read(self.client, 3) == b"row"

    async def hold(self):
        os.write(self.watch.log, warning("shop"))
        await self.backend.send_all(b"commit")
        assert await is_silent(self.client)


@asynccontextmanager
async def joined(folder):
    first, second = make_nodes(folder, 2)
    session = Session()

    async def serve(caller, header, tunnel):
        with closing(ReactorStream(session.far, reactor)) as stream:
            await carry_server(tunnel, stream, Gate(session.watch, "shop", set(), session.barrier.wait))

    async def carry(tunnel):
        with closing(ReactorStream(session.near, reactor)) as stream:
            await carry_client(stream, tunnel)

    second.server.register_tunnel("session", Role.TRUSTED, serve)
    async with open_reactor() as reactor, running([first, second]), trio.open_nursery() as nursery:
        nursery.start_soon(carry, await first.peers.open_tunnel(second.id, "session", b"", deadline=soon()))
        async with session.client, session.backend:
            await session.exchange()
            yield session
        nursery.cancel_scope.cancel()
    session.watch.close()
    os.close(session.life)


async def test_answers_wait_for_the_barrier_and_keep_their_order(tmp_path):
    async with joined(tmp_path) as session:
        await session.hold()
        await session.backend.send_all(b", ready")
        session.barrier.set()
        assert await read(session.client, 13) == b"commit, ready"
        await session.exchange()


async def test_the_answers_of_a_dead_postmaster_are_dropped(tmp_path):
    async with joined(tmp_path) as session:
        os.write(session.life, b"x")
        await session.backend.send_all(b"commit")
        assert await read_rest(session.client) == b""


async def test_a_client_that_leaves_while_held_frees_both_nodes(tmp_path, monkeypatch):
    monkeypatch.setattr("daemon.postgres.tunnels.GONE_S", 0.5)
    async with joined(tmp_path) as session:
        await session.hold()
        await session.client.aclose()
        await trio.sleep(1)
        assert (session.near.fileno(), session.far.fileno()) == (-1, -1)


@pytest.mark.parametrize("is_upload", [False, True])
async def test_a_slow_reader_holds_the_writer_back_and_gets_everything(tmp_path, is_upload):
    data, sent = os.urandom(1 << 20) * 12, trio.Event()

    async def write(stream):
        await stream.send_all(data)
        await stream.send_eof()
        sent.set()

    async with joined(tmp_path) as session, trio.open_nursery() as nursery:
        writer, reader = (session.client, session.backend) if is_upload else (session.backend, session.client)
        nursery.start_soon(write, writer)
        await trio.sleep(1)
        assert not sent.is_set()
        assert await read_rest(reader) == data
