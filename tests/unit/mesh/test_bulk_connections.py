"""Bulk connections beside a link, over real TLS on loopback: their admission, traffic and end."""

from __future__ import annotations

import struct
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing

from mesh.errors import DeadlineError, FreecloudError, MissingError, OutcomeUnknown, RefusedError, UnreachableError
from mesh.link import bulk_pool
from mesh.link.bulk_conn import CALL_BYTES_MAX, BulkConnection, call_header, start_bulk
from mesh.link.methods import FAILURE, NO_TIMEOUT, SUCCESS
from mesh.link.priorities import Priority
from mesh.rpc import bulk_server
from mesh.rpc.server import Caller
from mesh.security.tls import ALPN_BULK, ALPN_MESH, TlsContexts, TlsStream
from mesh.transports.stream import BulkStream, Stream
from mesh.transports.tcp import dial_tcp
from tests.unit.mesh.methods import ECHO, LARGE, Bytes, Text
from tests.unit.mesh.nodes import Node, make_nodes, running, soon, wait_unlinked

MUCH = bytes(range(256)) * 4000


@pytest.fixture(autouse=True)
def _time_to_open(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a stall of a second in a line's handshake, the call would go over the link and leave no line to count."""
    monkeypatch.setattr(bulk_pool, "OPEN_S", 20.0)


async def back(caller: Caller, request: Bytes) -> Bytes:
    return Bytes(request.payload[::-1])


async def echo(caller: Caller, request: Text) -> Text:
    return request


OPENED: list[TlsStream] = []
"""By hand, and to be closed by it."""


@asynccontextmanager
async def serving(nodes: list[Node]) -> AsyncIterator[None]:
    async with running(nodes):
        try:
            yield
        finally:
            while OPENED:
                await OPENED.pop().aclose()


@asynccontextmanager
async def linked(folder: Path, *, first_is_trusted: bool = True) -> AsyncIterator[tuple[Node, Node]]:
    first, second = make_nodes(folder, 2)
    for node in (first, second):
        node.server.register(LARGE, back)
        node.server.register(ECHO, echo)
    async with serving([first, second]):
        second.knows(first.member(trusted=first_is_trusted), second.member())
        await first.peers.call(second.id, ECHO, Text("x"), deadline=soon())
        yield first, second


async def ask(node: Node, other: Node, payload: bytes = MUCH) -> None:
    answer = await node.peers.call(other.id, LARGE, Bytes(payload), deadline=soon())
    assert answer.payload == payload[::-1]


def bulk_connections_of(node: Node) -> int:
    return sum(entry.bulk_connections for entry in node.peers.statistics().links)


async def until(is_so: Callable[[], bool]) -> None:
    with trio.fail_after(10):
        while not is_so():
            await trio.testing.wait_all_tasks_blocked(0.001)


async def by_hand(node: Node, other: Node, protocol: str = ALPN_BULK) -> TlsStream:
    """A connection that `node` opens to `other`, before its handshake."""
    context = TlsContexts(node.identity, node.trust).dial(other.identity.certificate, protocol=protocol)
    OPENED.append(TlsStream(await dial_tcp(other.address), context, server_side=False))
    return OPENED[-1]


async def raw_bulk_connection(node: Node, other: Node) -> BulkConnection:
    return await start_bulk(await by_hand(node, other), other.identity.certificate, node.boot_nonce)


async def ends(line: BulkConnection) -> None:
    """The peer closes it, and says nothing more."""
    with trio.fail_after(10):
        try:
            assert await line.next_length() is None
        except trio.BrokenResourceError:
            return


async def test_large_calls_share_a_few_lines_and_small_ones_need_none(tmp_path: Path) -> None:
    async with linked(tmp_path) as (first, second):
        assert bulk_connections_of(first) == bulk_connections_of(second) == 0
        await ask(first, second)
        await ask(first, second)
        assert bulk_connections_of(first) == bulk_connections_of(second) == 1
        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(ask, first, second)
        assert bulk_connections_of(first) == bulk_connections_of(second) == bulk_pool.BULK_CONNECTIONS_MAX
        await ask(second, first)
        assert bulk_connections_of(first) == bulk_connections_of(second) == bulk_pool.BULK_CONNECTIONS_MAX + 1
        assert len(first.peers.statistics().links) == 1


async def test_a_line_that_nobody_uses_is_closed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bulk_pool, "IDLE_S", 0.05)
    async with linked(tmp_path) as (first, second):
        await ask(first, second)
        await until(lambda: bulk_connections_of(first) == bulk_connections_of(second) == 0)
        await ask(first, second)
        assert bulk_connections_of(first) == 1


async def test_what_a_handler_raises_arrives_and_the_line_goes_on(tmp_path: Path) -> None:
    first, second = make_nodes(tmp_path, 2)

    async def refuse(caller: Caller, request: Bytes) -> Bytes:
        raise MissingError("there is nothing", code="test.nothing")

    second.server.register(LARGE, refuse)
    async with serving([first, second]):
        for _ in range(2):
            with pytest.raises(FreecloudError, match="there is nothing") as raised:
                await ask(first, second)
            assert raised.value.stable_code == "test.nothing"
            assert bulk_connections_of(first) == 1


async def test_a_removed_member_loses_its_lines_at_once(tmp_path: Path) -> None:
    async with linked(tmp_path) as (first, second):
        line = await raw_bulk_connection(first, second)
        assert bulk_connections_of(second) == 1
        second.knows(second.member(), removed=[first.identity.certificate])
        await ends(line)
        assert bulk_connections_of(second) == 0
        with pytest.raises(FreecloudError):
            await raw_bulk_connection(first, second)


async def test_a_member_without_a_link_is_refused_and_so_is_another_start_of_it(tmp_path: Path) -> None:
    first, second, third = make_nodes(tmp_path, 3)
    async with serving([first, second, third]):
        with pytest.raises(UnreachableError):
            await raw_bulk_connection(first, second)
        second.server.register(ECHO, echo)
        await first.peers.call(second.id, ECHO, Text("x"), deadline=soon())
        with pytest.raises(UnreachableError):
            await raw_bulk_connection(third, second)
        await raw_bulk_connection(first, second)
        first.boot_nonce = b"another."
        with pytest.raises(UnreachableError):
            await raw_bulk_connection(first, second)
        assert second.peers.statistics().unknown_peers_refused == 0


async def test_a_stranger_gets_no_line_and_is_counted(tmp_path: Path) -> None:
    member, stranger = make_nodes(tmp_path, 2)
    async with serving([member]):
        with pytest.raises((RefusedError, UnreachableError)):
            await raw_bulk_connection(stranger, member)
        await until(lambda: member.peers.statistics().unknown_peers_refused == 1)


async def test_a_peer_that_takes_no_bulk_connection_is_asked_over_the_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = TlsContexts._new_server

    def without_bulk(self: TlsContexts) -> object:
        context = made(self)
        context.set_alpn_protocols([ALPN_MESH])
        return context

    monkeypatch.setattr(TlsContexts, "_new_server", without_bulk)
    async with linked(tmp_path) as (first, second):
        await ask(first, second)
        await ask(first, second)
        assert bulk_connections_of(first) == bulk_connections_of(second) == 0
        assert second.peers.statistics().unknown_peers_refused == 0


async def test_a_peer_that_cannot_be_dialled_is_asked_over_the_link_and_not_dialled_each_time(tmp_path: Path) -> None:
    async with linked(tmp_path) as (first, second):
        dialled = []

        async def refuse(address: str) -> Stream:
            dialled.append(address)
            raise UnreachableError("nobody listens there")

        first.dial = refuse
        for _ in range(3):
            await ask(first, second)
        assert dialled == [second.address]


async def test_a_crowd_of_large_calls_without_lines_waits_and_is_not_refused(tmp_path: Path) -> None:
    async with linked(tmp_path) as (first, second):

        async def refuse(address: str) -> Stream:
            raise UnreachableError("nobody listens there")

        async def call() -> None:
            await first.peers.call(second.id, LARGE, Bytes(bytes(1_000_000)), deadline=soon(60))

        first.dial = refuse
        async with trio.open_nursery() as nursery:
            for _ in range(40):
                nursery.start_soon(call)


async def test_a_crowd_of_large_answers_without_lines_waits_and_is_not_refused(tmp_path: Path) -> None:
    """Also while the other end sends as many large requests as it may: they are held in the same place."""
    fetch = replace(LARGE, name="test.fetch", has_large_response=True)
    much = Bytes(bytes(LARGE.codec.limits.bytes_max))

    async def give(caller: Caller, request: Bytes) -> Bytes:
        return much

    async def refuse(address: str) -> Stream:
        raise UnreachableError("nobody listens there")

    first, second = make_nodes(tmp_path, 2)
    first.server.register(LARGE, back)
    second.server.register(fetch, give)
    second.server.register(ECHO, echo)
    async with serving([first, second]):
        await first.peers.call(second.id, ECHO, Text("x"), deadline=soon())
        first.dial = second.dial = refuse
        async with trio.open_nursery() as nursery:
            for _ in range(40):
                nursery.start_soon(partial(first.peers.call, second.id, fetch, Bytes(b""), deadline=soon(60)))
                nursery.start_soon(partial(second.peers.call, first.id, LARGE, much, deadline=soon(60)))


async def test_without_lines_large_calls_wait_for_those_of_their_own_kind_alone(tmp_path: Path) -> None:
    fetch = replace(LARGE, name="test.fetch", has_large_response=True)
    stuck, urgent = replace(LARGE, name="test.stuck"), replace(LARGE, name="test.urgent", priority=Priority.CONTROL)
    begun: list[Bytes] = []

    async def stay(caller: Caller, request: Bytes) -> Bytes:
        begun.append(request)
        await trio.sleep_forever()

    async def refuse(address: str) -> Stream:
        raise UnreachableError("nobody listens there")

    first, second = make_nodes(tmp_path, 2)
    for method, handler in ((fetch, stay), (stuck, stay), (LARGE, back), (urgent, back)):
        second.server.register(method, handler)
    async with serving([first, second]), trio.open_nursery() as nursery:
        await first.peers.call(second.id, urgent, Bytes(b""), deadline=soon())
        first.dial = refuse
        for crowded, request, other in ((fetch, b"", LARGE), (stuck, MUCH, urgent)):
            begun.clear()
            for _ in range(20):
                nursery.start_soon(partial(first.peers.call, second.id, crowded, Bytes(request), deadline=soon(60)))
            await until(lambda: len(begun) >= 6)
            await first.peers.call(second.id, other, Bytes(MUCH), deadline=soon())
        nursery.cancel_scope.cancel()


async def test_a_line_is_opened_to_whichever_address_answers(tmp_path: Path) -> None:
    async with linked(tmp_path) as (first, second):
        first.peers.set_addresses(second.id, ("127.0.0.1:1", second.address))
        await ask(first, second)
        assert bulk_connections_of(first) == 1


async def test_a_call_that_is_given_up_closes_its_line_and_cancels_its_handler(tmp_path: Path) -> None:
    first, second = make_nodes(tmp_path, 2)
    begun, cancelled = trio.Event(), trio.Event()

    async def stay(caller: Caller, request: Bytes) -> Bytes:
        begun.set()
        try:
            await trio.sleep_forever()
        finally:
            cancelled.set()

    second.server.register(LARGE, stay)
    async with serving([first, second]):
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(ask, first, second)
                await begun.wait()
                assert bulk_connections_of(second) == 1
                nursery.cancel_scope.cancel()
            await cancelled.wait()
        await until(lambda: bulk_connections_of(first) == bulk_connections_of(second) == 0)


async def test_a_peer_that_does_not_read_meets_the_deadline(tmp_path: Path) -> None:
    async with linked(tmp_path) as (first, second):
        held = trio.Event()

        class Held:
            """A connection on which little leaves."""

            def __init__(self, stream: Stream) -> None:
                self._stream = stream
                self.try_send, self.receive_some = stream.try_send, stream.receive_some
                self.aclose = stream.aclose

            def as_bulk_stream(self) -> BulkStream | None:
                return self

            async def receive_into(self, buffer: memoryview) -> int:
                piece = await self.receive_some(len(buffer))
                buffer[: len(piece)] = piece
                return len(piece)

            async def send_all(self, payload: bytes | memoryview) -> None:
                if len(payload) > 100_000:
                    await held.wait()
                await self._stream.send_all(payload)

        async def dial(address: str) -> Stream:
            return Held(await dial_tcp(address))

        first.dial = dial
        with pytest.raises(DeadlineError):
            await first.peers.call(second.id, LARGE, Bytes(MUCH), deadline=soon(0.5))
        await until(lambda: bulk_connections_of(first) == bulk_connections_of(second) == 0)


async def test_a_line_that_is_lost_after_the_request_leaves_its_outcome_unknown(tmp_path: Path) -> None:
    first, second = make_nodes(tmp_path, 2)
    begun = trio.Event()

    async def stay(caller: Caller, request: Bytes) -> Bytes:
        begun.set()
        await trio.sleep_forever()
        raise AssertionError

    second.server.register(LARGE, stay)
    async with serving([first, second]), trio.open_nursery() as nursery:

        async def lose() -> None:
            with pytest.raises(OutcomeUnknown):
                await ask(first, second)

        nursery.start_soon(lose)
        with trio.fail_after(10):
            await begun.wait()
        second.stop()


@pytest.mark.parametrize(
    "sent",
    [
        b"abc",
        b"",
        struct.pack(">iB", 1000, 200) + b"abcd",
        struct.pack(">iB", 1000, 2) + b"\xff\xff",
        bytes(CALL_BYTES_MAX + 1),
    ],
)
async def test_what_is_no_call_ends_the_line_and_nothing_else(tmp_path: Path, sent: bytes) -> None:
    async with linked(tmp_path) as (first, second):
        line = await raw_bulk_connection(first, second)
        with suppress(trio.BrokenResourceError):  # it may be closed before all has left
            await line.send(sent)
        await ends(line)
        assert second.peers.statistics().faults == (("limit.frame" if len(sent) > CALL_BYTES_MAX else "protocol", 1),)
        assert bulk_connections_of(second) == 0
        await ask(first, second)
        assert first.peers.linked() == {second.id}


@pytest.mark.parametrize("repeats", [1, 20_000])
@pytest.mark.parametrize("is_said_twice", [True, False])
async def test_what_somebody_on_the_way_has_altered_or_said_again_is_never_a_call(
    tmp_path: Path, is_said_twice: bool, repeats: int
) -> None:
    async with linked(tmp_path) as (first, second):
        line = await raw_bulk_connection(first, second)
        head, request = call_header(LARGE.wire_name, 5000), LARGE.codec.encode(Bytes(b"a secret" * repeats))
        encrypted = bytearray(line._encrypt(head, request))
        assert b"secret" not in encrypted
        served = second.server.statistics().served
        if is_said_twice:
            await line._stream.send_all(bytes(encrypted))
            assert await line.message(await line.next_length() or 0)
        else:
            encrypted[-20] ^= 1
        await line._stream.send_all(bytes(encrypted))
        await ends(line)
        assert second.server.statistics().served == served + is_said_twice
        assert second.peers.statistics().faults == (("protocol", 1),)
        assert bulk_connections_of(second) == 0
        await ask(first, second)
        assert first.peers.linked() == {second.id}


async def test_a_call_cut_off_in_its_middle_is_never_made(tmp_path: Path) -> None:
    async with linked(tmp_path) as (first, second):
        served = second.server.statistics().served
        line = await raw_bulk_connection(first, second)
        head = call_header(LARGE.wire_name, NO_TIMEOUT)
        await line._stream.send_all(line._encrypt(head, b"x" * 5000)[:200])
        await line.aclose()
        await until(lambda: bulk_connections_of(second) == 0)
        assert second.server.statistics().served == served


async def test_a_line_has_the_methods_for_it_alone_and_their_roles(tmp_path: Path) -> None:
    async with linked(tmp_path) as (first, second):
        line = await raw_bulk_connection(first, second)

        async def reply_to(head: bytes, body: bytes) -> bytes:
            await line.send(head, body)
            length = await line.next_length()
            assert length is not None
            message = await line.message(length)
            assert message is not None
            return bytes(message[:1])

        large = LARGE.codec.encode(Bytes(b"x"))
        assert await reply_to(call_header(LARGE.wire_name, 5000), large) == SUCCESS
        assert await reply_to(call_header(ECHO.wire_name, 5000), ECHO.codec.encode(Text("x"))) == FAILURE
        assert await reply_to(call_header(b"\x04none", 5000), b"") == FAILURE
        assert await reply_to(call_header(LARGE.wire_name, 5000), b"nonsense") == FAILURE


async def test_a_peer_has_only_so_many_lines(tmp_path: Path) -> None:
    async with linked(tmp_path) as (first, second):
        opened = [await raw_bulk_connection(first, second) for _ in range(bulk_server.SERVED_MAX)]
        with pytest.raises(UnreachableError):
            await raw_bulk_connection(first, second)
        await opened[0].aclose()
        await until(lambda: bulk_connections_of(second) == bulk_server.SERVED_MAX - 1)
        await raw_bulk_connection(first, second)


async def test_the_lines_of_a_link_end_with_it(tmp_path: Path) -> None:
    async with linked(tmp_path) as (first, second):
        await ask(first, second)
        line = await raw_bulk_connection(first, second)
        link = second.peers.link_to(first.id)
        assert link is not None
        link.close("a test")
        await ends(line)
        await wait_unlinked(first, second)
        await until(lambda: bulk_connections_of(first) == bulk_connections_of(second) == 0)
