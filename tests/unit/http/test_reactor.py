"""What waits in the reactor's set wakes for bytes, for the end, for its deadline, and when it is told to; once."""

from __future__ import annotations

import select
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest
import trio
import trio.testing

from mesh.http.exchange import send_large
from mesh.http.limits import BATCHED_WRITE_BYTES_MAX
from mesh.http.reactor import EPOLL, OPERATIONS_PER_YIELD, Reactor, ReactorStream
from mesh.http.streams import receive_bulk

pytestmark = pytest.mark.skipif(not EPOLL, reason="this system has no epoll")

LARGE = bytes(range(250)) * 1000


@asynccontextmanager
async def pairs(count: int = 1) -> AsyncIterator[list[tuple[ReactorStream, trio.SocketStream]]]:
    """Connections: our end in a running reactor, and the other one."""
    reactor = Reactor()
    made = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reactor.run)
        for _ in range(count):
            ends = socket.socketpair()
            ends[0].setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
            ours, theirs = (trio.SocketStream(trio.socket.from_stdlib_socket(end)) for end in ends)
            made.append((reactor.adopt(ours), theirs))
        yield made
        for stream, theirs in made:
            await stream.aclose()
            await theirs.aclose()
        nursery.cancel_scope.cancel()


async def test_what_comes_before_and_during_a_wait_is_read_and_then_the_end() -> None:
    async with pairs() as [(stream, theirs)]:
        await theirs.send_all(b"early")
        assert await stream.receive_some(100) == b"early"
        async with trio.open_nursery() as nursery:
            nursery.start_soon(theirs.send_all, b"late")
            assert await stream.receive_some(2) == b"la"
        assert await stream.receive_some(2) == b"te"
        await theirs.send_all(b"last")
        await theirs.send_eof()
        assert [await stream.receive_some(100) for _ in range(3)] == [b"last", b"", b""]


@pytest.mark.autojump
async def test_each_wait_ends_at_its_own_deadline() -> None:
    async with pairs(3) as made:
        ended: dict[int, float] = {}

        async def wait(number: int, seconds: float) -> None:
            assert await made[number][0].receive_before(10, trio.current_time() + seconds) is None
            ended[number] = trio.current_time()

        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            for number, seconds in enumerate((75.0, 10.0, 30.0)):
                nursery.start_soon(wait, number, seconds)
        assert [round(ended[number] - began) for number in range(3)] == [75, 10, 30]
        await made[1][1].send_all(b"on")
        assert await made[1][0].receive_some(10) == b"on", "the connection goes on"


async def test_who_rests_is_interrupted_and_who_is_cancelled_can_wait_again() -> None:
    async with pairs() as [(stream, theirs)]:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(interrupt_when_idle, stream)
            assert await stream.receive_before(10, trio.current_time() + 600) is None
        with trio.CancelScope() as scope:
            scope.cancel()
            await stream.receive_some(10)
        assert scope.cancelled_caught
        await theirs.send_all(b"still here")
        assert await stream.receive_some(10) == b"still here"


async def interrupt_when_idle(stream: ReactorStream) -> None:
    await trio.testing.wait_all_tasks_blocked()
    stream.interrupt()


async def test_answers_leave_when_everybody_has_had_a_turn_and_in_order_with_what_follows() -> None:
    async with pairs(2) as made:
        (first, its_client), (second, other_client) = made
        assert first.send_soon(b"one ") and second.send_soon(b"alone")
        assert not first.send_soon(b"two "), "of one that does not wait for answers each is sent by itself"
        clients = [its_client.socket, other_client.socket]
        assert select.select(clients, [], [], 0)[0] == [], "nothing has left yet"
        await first.send_all(b"two")
        assert await its_client.receive_some(100) == b"one two"
        assert await other_client.receive_some(100) == b"alone"


async def test_what_is_kept_leaves_before_the_connection_closes() -> None:
    async with pairs() as [(stream, theirs)]:
        stream.send_soon(b"goodbye")
        await stream.aclose()
        assert await theirs.receive_some(100) == b"goodbye"
        assert await theirs.receive_some(100) == b""


async def test_an_answer_that_does_not_fit_leaves_by_itself_and_holds_up_no_request() -> None:
    async with pairs() as [(stream, theirs)]:
        assert stream.send_soon(bytes(BATCHED_WRITE_BYTES_MAX))
        await theirs.send_all(b"next")
        assert await stream.receive_some(10) == b"next"
        got = 0
        while got < BATCHED_WRITE_BYTES_MAX:  # meanwhile nobody uses our end
            got += len(await theirs.receive_some(1000))


async def test_much_is_sent_in_order_behind_what_waits_and_at_its_readers_pace() -> None:
    async with pairs() as [(stream, theirs)], trio.open_nursery() as nursery:
        assert stream.send_soon(b"before")
        nursery.start_soon(send_large, stream, (b"head", b"", LARGE), 60.0)
        got = b""
        while len(got) < len(LARGE) + 10:
            got += await theirs.receive_some(100_000)
        assert got == b"beforehead" + LARGE


@pytest.mark.autojump
async def test_who_takes_too_little_of_much_is_given_up() -> None:
    """Though it takes something each time: a byte a minute would hold a MiB here for two years."""
    async with pairs() as [(stream, theirs)], trio.open_nursery() as nursery:

        async def trickle() -> None:
            while True:
                await trio.sleep(5.0)
                await theirs.receive_some(100)

        nursery.start_soon(trickle)
        assert not await send_large(stream, (LARGE, LARGE), 60.0)
        nursery.cancel_scope.cancel()


async def test_one_task_reads_while_another_one_writes() -> None:
    """As both ways of a WebSocket do."""
    async with pairs() as [(stream, theirs)], trio.open_nursery() as nursery:
        nursery.start_soon(stream.send_all, bytes(200_000))
        for _ in range(3):
            await trio.testing.wait_all_tasks_blocked()
            await theirs.send_all(b"word")
            assert await stream.receive_some(10) == b"word"
        got = 0
        while got < 200_000:
            got += len(await theirs.receive_some(10_000))


async def test_who_is_interrupted_just_before_it_waits_does_not_wait() -> None:
    async with pairs() as [(stream, _)], trio.open_nursery() as nursery:
        for _ in range(OPERATIONS_PER_YIELD + 1):  # one of these has a checkpoint first
            nursery.start_soon(interrupt_when_idle, stream)
            assert await stream.receive_before(10, trio.current_time() + 600) is None
            stream.interrupt()  # nobody waits, and the next one is not meant


async def test_closing_a_connection_wakes_who_reads_it() -> None:
    async with pairs() as [(stream, _)], trio.open_nursery() as nursery:
        nursery.start_soon(stream.aclose)
        with pytest.raises(OSError, match="descriptor"):
            await stream.receive_some(10)


async def test_one_who_always_has_something_to_say_lets_others_have_their_turn() -> None:
    async with pairs() as [(busy, other)], trio.open_nursery() as nursery:
        await other.send_all(bytes(100 * OPERATIONS_PER_YIELD))
        seen_at: list[int] = []
        read = 0

        async def look() -> None:
            while True:
                seen_at.append(read)
                await trio.lowlevel.checkpoint()

        nursery.start_soon(look)
        while read < 100 * OPERATIONS_PER_YIELD:
            read += len(await busy.receive_some(1))
        nursery.cancel_scope.cancel()
    assert max(later - earlier for earlier, later in pairwise([0, *seen_at, read])) <= 2 * OPERATIONS_PER_YIELD


async def test_who_waits_for_much_is_not_woken_for_little_but_has_that_in_time() -> None:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    theirs = await trio.open_tcp_stream(*listener.socket.getsockname()[:2])
    reactor = Reactor()
    came: list[bytes | None] = []
    async with listener, trio.open_nursery() as nursery:
        nursery.start_soon(reactor.run)
        stream = reactor.adopt(await listener.accept())

        async def read(seconds: float) -> None:
            came.append(await receive_bulk(stream, 201, trio.current_time() + seconds))

        async with trio.open_nursery() as reading:
            reading.start_soon(read, 600.0)
            for _ in range(2):
                await trio.testing.wait_all_tasks_blocked(0.01)
                assert came == []
                await theirs.send_all(bytes(100))
        assert came == [bytes(200)]
        async with trio.open_nursery() as reading:
            reading.start_soon(theirs.send_all, b"little")  # in the first turn of the wait, however late that is
            await read(0.1)
        assert came[1:] == [b"little"]
        await theirs.send_all(b"next")
        assert await stream.receive_some(100) == b"next", "from then on each byte wakes"
        await stream.aclose()
        await theirs.aclose()
        nursery.cancel_scope.cancel()
