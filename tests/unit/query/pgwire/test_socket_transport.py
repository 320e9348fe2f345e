"""A client's connection: a message that the fast path has answered is not passed on as well."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from mesh.http.reactor import open_reactor
from query.pgwire.framing import FatalError
from query.pgwire.socket_transport import SocketTransport
from query.pgwire.transport import Tell

ASKED = 300


@asynccontextmanager
async def connected() -> AsyncIterator[tuple[SocketTransport, socket.socket, trio.Nursery]]:
    """A line that has heard of its client before, and the client's end."""
    mine, its = socket.socketpair()
    mine.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
    with its:
        its.settimeout(0)
        async with open_reactor() as reactor, trio.open_nursery() as nursery:
            line = SocketTransport(trio.SocketStream(trio.socket.from_stdlib_socket(mine)), 60)
            line.settle(reactor)
            its.send(b"hello")
            assert await line.receive() == b"hello"
            yield line, its, nursery
            nursery.cancel_scope.cancel()
            await line.close()


async def test_whoever_does_not_read_his_answers_is_not_answered_twice() -> None:
    """The second time would be a second UPDATE."""
    answered: list[int] = []
    received: list[int] = []

    def answer(piece: bytes, _: Tell) -> bytes:
        answered.append(int(piece))
        return bytes(1000)

    async with connected() as (line, its, nursery):

        async def serve() -> None:
            while True:
                received.append(int(await line.receive(answer=answer)))

        nursery.start_soon(serve)
        for number in range(ASKED):
            its.send(b"%d" % number)
            while len(answered) + len(received) <= number:
                await trio.testing.wait_all_tasks_blocked()
    assert received, "nobody has waited for the client"
    assert sorted(answered + received) == list(range(ASKED))


async def test_what_comes_before_an_answer_is_ready_waits_for_it() -> None:
    asked: list[tuple[bytes, Tell]] = []

    def answer(piece: bytes, tell: Tell) -> bytes:
        asked.append((piece, tell))
        return b""

    async with connected() as (line, its, nursery):

        async def ask() -> None:
            for piece in (b"one", b"two"):
                await trio.testing.wait_all_tasks_blocked()
                its.send(piece)
            await trio.testing.wait_all_tasks_blocked()
            assert [piece for piece, _ in asked] == [b"one"]
            asked[0][1](b"1")

        nursery.start_soon(ask)
        assert await line.receive(answer=answer) == b"two"
        await trio.testing.wait_all_tasks_blocked()
        assert its.recv(100) == b"1"
        assert len(asked) == 1


async def test_what_turns_out_to_have_no_answer_is_received() -> None:
    asked: list[Tell] = []

    def answer(_: bytes, tell: Tell) -> bytes:
        asked.append(tell)
        return b""

    async with connected() as (line, its, nursery):

        async def ask() -> None:
            await trio.testing.wait_all_tasks_blocked()
            its.send(b"one")
            await trio.testing.wait_all_tasks_blocked()
            asked[0](None)

        nursery.start_soon(ask)
        assert await line.receive(answer=answer) == b"one"


async def test_a_server_that_ends_answers_first_what_it_was_asked() -> None:
    asked: list[Tell] = []
    ended = trio.Event()

    def answer(_: bytes, tell: Tell) -> bytes:
        asked.append(tell)
        return b""

    async with connected() as (line, its, nursery):

        async def serve() -> None:
            with pytest.raises(FatalError):
                await line.receive(answer=answer)
            ended.set()

        nursery.start_soon(serve)
        await trio.testing.wait_all_tasks_blocked()
        its.send(b"commit")
        await trio.testing.wait_all_tasks_blocked()
        line.end()
        await trio.testing.wait_all_tasks_blocked()
        assert not ended.is_set()
        asked[0](b"done")
        await ended.wait()
        await trio.testing.wait_all_tasks_blocked()
        assert its.recv(100) == b"done"
