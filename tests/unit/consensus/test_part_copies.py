"""Copies of stored parts between real nodes on the loopback."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest
import trio
import trio.testing

from consensus.fsm.parts import PartCopy, ReceivedPart, StoredPart
from consensus.fsm.state_transfer import CHUNK_BYTES, COPY, AskCopy, CopyChunk, StateTransfers
from consensus.ledger.ledger_entries import Done, Result
from consensus.ledger.ledger_facts import Context
from mesh.errors import DamagedError, ExhaustedError, FencedError
from mesh.transports.stream import Stream
from mesh.transports.tcp import dial_tcp, split_address
from tests.unit.mesh.nodes import Node, make_nodes, running

PAYLOAD = random.Random(1).randbytes(5 * CHUNK_BYTES + 17)
TERM = 3


@dataclass
class Copy:
    """Tells what is read of it."""

    part: Tin
    content: bytes
    closed: trio.Event = field(default_factory=trio.Event)

    @property
    def size_bytes(self) -> int:
        return len(self.content)

    def read(self, offset: int, size_bytes: int) -> bytes:
        self.part.reads += 1
        self.part.on_read(self.part.reads)
        return self.content[offset : offset + size_bytes]

    def close(self) -> None:
        self.closed.set()


@dataclass
class Received:
    content: bytes = b""

    @property
    def size_bytes(self) -> int:
        return len(self.content)

    def write(self, payload: bytes) -> None:
        self.content += payload

    def close(self) -> None:
        pass


@dataclass
class Tin:
    """A part whose whole state is some bytes, and the last entry they have had."""

    applied: int
    content: bytes = b""
    required_entry: tuple[int, int] | None = None
    name: str = "tin"
    needs_checkpoint: bool = False
    is_checkpoint_overdue: bool = False
    checkpoints: int = 0
    reads: int = 0
    on_read: Callable[[int], None] = lambda number: None
    given: list[Copy] = field(default_factory=list)

    def run(self, payload: bytes, context: Context) -> Result:
        return Done("")

    def accept_data_loss(self, term: int) -> None:
        pass

    def batch(self) -> AbstractContextManager[None]:
        return nullcontext()

    def snapshot(self, at: int) -> bytes:
        return b""

    def check(self, payload: bytes) -> None:
        pass

    def restore(self, payload: bytes) -> None:
        pass

    def is_ahead(self, applied: int) -> bool:
        return False

    def has(self, index: int, term: int) -> bool:
        return index <= self.applied and term == TERM

    has_room = True

    def take_view(self) -> None:
        return None

    def discard(self, error: DamagedError) -> None:
        raise AssertionError("nobody compares it")

    def on_damage(self, error: DamagedError) -> None:
        raise AssertionError("nothing reads it")

    def checkpoint(self) -> None:
        self.checkpoints += 1

    def schedule_wal_truncation(self) -> None:
        pass

    def copier(self) -> Callable[[], PartCopy]:
        def make() -> PartCopy:
            self.given.append(Copy(self, self.content))
            return self.given[-1]

        return make

    def receive(self) -> ReceivedPart:
        return Received()

    def prepare(self, received: ReceivedPart) -> Callable[[], None]:
        assert isinstance(received, Received)
        if received.content[:4] == b"rot!":
            raise DamagedError("this is rotten")

        def take() -> None:
            self.content, self.required_entry = received.content, None

        return take


class Side:
    """A node and its part."""

    def __init__(self, node: Node, tin: Tin) -> None:
        assert isinstance(tin, StoredPart)
        self.node, self.tin = node, tin
        self.sources: list[Node] = []
        self.complete = trio.Event()
        self.copies = StateTransfers(
            {"tin": tin},
            node.peers,
            node.server,
            sources=lambda: [source.id for source in self.sources],
            epoch=lambda: 1,
            complete=self.complete.set,
        )

    async def completed(self) -> None:
        with trio.fail_after(60):
            await self.complete.wait()


@asynccontextmanager
async def sides(folder: Path, *tins: Tin) -> AsyncIterator[list[Side]]:
    """The first one asks all others, in their order."""
    made = [Side(node, tin) for node, tin in zip(make_nodes(folder, len(tins)), tins, strict=True)]
    made[0].sources = [side.node for side in made[1:]]
    async with running([side.node for side in made]) as nursery:
        for side in reversed(made):
            nursery.start_soon(side.copies.run)
        yield made


class Cutting:
    """Ways to nodes that end at a random byte, until there were enough cuts."""

    def __init__(self, nursery: trio.Nursery, cuts: int) -> None:
        self.cuts = cuts
        self._nursery = nursery
        self._chance = random.Random(3)

    async def dial(self, address: str) -> Stream:
        """For `Node.dial`."""
        host, port = split_address(address)

        async def pass_on(stream: trio.SocketStream) -> None:
            """Both ways, until one end is closed or it is time to cut."""
            left = self._chance.randrange(CHUNK_BYTES * 5 // 4) if self.cuts > 0 else 2**40

            async def one_way(source: trio.SocketStream, sink: trio.SocketStream) -> None:
                nonlocal left
                with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                    async for piece in source:
                        await sink.send_all(piece[:left])
                        left -= len(piece)
                        if left <= 0:
                            self.cuts -= 1
                            break
                ways.cancel_scope.cancel()

            async with stream, await trio.open_tcp_stream(host, port) as onwards, trio.open_nursery() as ways:
                ways.start_soon(one_way, stream, onwards)
                ways.start_soon(one_way, onwards, stream)

        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        self._nursery.start_soon(trio.serve_listeners, pass_on, listeners)
        return await dial_tcp(f"127.0.0.1:{listeners[0].socket.getsockname()[1]}")


async def test_a_copy_comes_whole_from_whoever_is_far_enough(tmp_path: Path) -> None:
    behind, lacking, ahead = Tin(5, b"old"), Tin(9, b"nothing", required_entry=(9, TERM)), Tin(9, PAYLOAD)
    async with sides(tmp_path, Tin(0, required_entry=(7, TERM)), behind, lacking, ahead) as (asker, *_):
        await asker.completed()
        assert asker.tin.content == PAYLOAD
        assert not behind.given + lacking.given


async def test_nothing_is_fetched_before_it_is_wanted(tmp_path: Path) -> None:
    async with sides(tmp_path, Tin(7, b"mine"), Tin(9, PAYLOAD)) as (asker, other):
        asker.copies.check()
        await trio.testing.wait_all_tasks_blocked(0.05)
        assert not other.tin.given
        asker.tin.required_entry = 9, TERM
        asker.copies.check()
        await asker.completed()
        assert asker.tin.content == PAYLOAD


async def test_what_breaks_off_goes_on_where_it_was(tmp_path: Path) -> None:
    async with sides(tmp_path, Tin(0), Tin(9, PAYLOAD)) as (asker, other):
        breaks = 0

        def lose_the_link() -> None:
            nonlocal breaks
            breaks += 1
            for link in other.node.peers._links.all_links():
                link.close("it was lost")

        def on_read(number: int) -> None:
            if number in (2, 5):
                trio.from_thread.run_sync(lose_the_link)

        other.tin.on_read = on_read
        asker.tin.required_entry = 9, TERM
        asker.copies.check()
        await asker.completed()
        assert breaks == 2
        assert asker.tin.content == PAYLOAD
        assert len(other.tin.given) == 1
        assert other.tin.reads <= len(PAYLOAD) // CHUNK_BYTES + 1 + breaks, "a break costs one piece"


@pytest.mark.nightly
async def test_a_copy_that_is_cut_off_at_two_hundred_random_bytes_loses_a_piece_each_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("consensus.fsm.state_transfer.RETRY_S", 0.01)
    content = random.Random(2).randbytes(64 * CHUNK_BYTES)
    async with sides(tmp_path, Tin(0), Tin(9, content)) as (asker, other), trio.open_nursery() as nursery:
        cutting = Cutting(nursery, cuts=200)
        for side in (asker, other):
            side.node.dial = cutting.dial
            for link in side.node.peers._links.all_links():
                link.close("the next one can be cut")
        asker.tin.required_entry = 9, TERM
        asker.copies.check()
        await asker.completed()
        nursery.cancel_scope.cancel()
    assert asker.tin.content == content
    assert cutting.cuts <= 0, "the copy was complete too early"
    assert other.tin.reads <= 64 + 200


async def test_a_rotten_copy_is_not_taken_and_the_next_one_is(tmp_path: Path) -> None:
    wanting = Tin(0, required_entry=(9, TERM))
    async with sides(tmp_path, wanting, Tin(9, b"rot!" + PAYLOAD), Tin(9, PAYLOAD)) as (asker, *_):
        await asker.completed()
        assert asker.tin.content == PAYLOAD


async def test_who_wants_what_was_given_up_has_to_begin_anew(tmp_path: Path) -> None:
    other = Tin(9, PAYLOAD)
    fenced = pytest.RaisesExc(FencedError, match="log entry 9 was discarded")
    with pytest.RaisesGroup(fenced, flatten_subgroups=True), trio.fail_after(30):
        async with sides(tmp_path, Tin(0, required_entry=(9, TERM + 1)), other):
            await trio.sleep_forever()
    assert not other.given


async def test_a_copy_that_nobody_fetches_any_more_is_let_go(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consensus.fsm.state_transfer.KEEP_S", 0.1)
    async with sides(tmp_path, Tin(0, required_entry=(9, TERM)), Tin(9, b"small")) as (asker, other):
        await asker.completed()
        with trio.fail_after(30):
            await other.tin.given[0].closed.wait()


async def test_all_parts_are_made_to_last(tmp_path: Path) -> None:
    async with sides(tmp_path, Tin(9, b"mine")) as (alone,):
        await alone.copies.checkpoint()
        assert alone.tin.checkpoints == 1


async def test_nobody_is_woken_for_a_file_that_was_settled_a_moment_ago(tmp_path: Path) -> None:
    grown = Tin(9, b"mine", needs_checkpoint=True)
    async with sides(tmp_path, grown) as (alone,):
        while not grown.checkpoints:
            await trio.testing.wait_all_tasks_blocked()
        await trio.testing.wait_all_tasks_blocked()
        alone.copies.check()
        assert trio.lowlevel.current_statistics().tasks_runnable == 0


async def test_older_copies_give_way_to_a_new_one_unless_they_are_read(tmp_path: Path) -> None:
    async with sides(tmp_path, Tin(9, PAYLOAD), Tin(0), Tin(0), Tin(0)) as (giver, slow, quick, late):

        async def ask(side: Side, index: int, copy: int = 0, piece: int = 0) -> CopyChunk:
            asked = AskCopy("tin", index, TERM, copy, piece * CHUNK_BYTES)
            return await side.node.peers.call(giver.node.id, COPY, asked, deadline=trio.current_time() + 60)

        first, second = await ask(slow, 7), await ask(quick, 8)
        with pytest.raises(ExhaustedError):
            await ask(late, 9)
        await ask(quick, 8, second.copy, 5)
        await ask(late, 9)
        assert [copy.closed.is_set() for copy in giver.tin.given] == [False, True, False]
        assert (await ask(slow, 7, first.copy, 1)).payload


@pytest.mark.parametrize("is_readable", [True, False])
async def test_a_damaged_copy_is_not_given_again(tmp_path: Path, is_readable: bool) -> None:
    giver = Tin(9, b"rot!" + PAYLOAD)

    def on_read(number: int) -> None:
        giver.content = PAYLOAD
        if not is_readable and len(giver.given) == 1:
            raise OSError("a bad sector")

    giver.on_read = on_read
    async with sides(tmp_path, Tin(0, required_entry=(9, TERM)), giver) as (asker, _):
        await asker.completed()
        assert asker.tin.content == PAYLOAD
        assert [copy.closed.is_set() for copy in giver.given] == [True, False]
