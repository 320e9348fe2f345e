"""How much of the objects on their way is in memory, however many there are."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from typing import Any

import pytest
import trio
import trio.testing

from mesh.errors import UnavailableError
from storage.chunks.chunk_store import Decrypt
from storage.chunks.chunks import CHUNK_BYTES, ChunkCipher, Plain
from storage.index import content as content_module
from storage.index.index_entries import Content
from storage.objects import cache
from storage.objects import objects as objects_module
from storage.objects.objects import IN_FLIGHT_MAX, READ_AHEAD, WINDOW_MAX, Objects

CIPHER = ChunkCipher(b"k" * 32)


class Kept:
    """Takes chunks, and has them on their way until it may go on."""

    def __init__(self) -> None:
        self.chunks: dict[bytes, bytes] = {}
        self.here: set[bytes] = set()
        self.ways: list[int] = []  # to the disk, by how many chunks each was for
        self.under_way = 0
        self.came = trio.Event()
        self.go_on = trio.Event()

    async def replicate(self, name: bytes, encrypted: bytes, *, deadline: float, min_copies: int = 2) -> None:
        self.chunks[name] = encrypted
        await self._wait()

    def decrypt_local_nowait(self, name: bytes, opened: Decrypt) -> None:
        """Others have it."""

    async def decrypt_local(self, wanted: Mapping[bytes, Decrypt]) -> dict[bytes, Plain]:
        self.ways.append(len(wanted))
        return {name: opened(self.chunks[name]) for name, opened in wanted.items() if name in self.here}

    async def fetch(self, name: bytes, *, deadline: float) -> bytes:
        await self._wait()
        return self.chunks[name]

    async def wait_for(self, count: int) -> None:
        """Until so many are on their way, and those behind them had their chance."""
        while self.under_way < count:
            await self.came.wait()
        await trio.testing.wait_all_tasks_blocked(0.05)

    async def _wait(self) -> None:
        self.under_way += 1
        self.came.set()
        self.came = trio.Event()
        await self.go_on.wait()
        self.under_way -= 1


async def ignore(piece: bytes) -> None:
    await trio.lowlevel.checkpoint()


@pytest.mark.parametrize("clients", [1, 60])
async def test_many_clients_get_by_with_a_chunk_each(clients: int, monkeypatch: pytest.MonkeyPatch) -> None:
    kept = Kept()
    copies: Any = kept
    objects = Objects(copies)
    monkeypatch.setattr(objects_module, "_cut", lambda pieces: pieces)  # each piece is a chunk
    written = []

    async def stream(number: int) -> AsyncIterator[bytes]:
        for place in range(10):
            yield b"%d %d" % (number, place)

    async def write(number: int) -> None:
        written.append(await objects.write(stream(number), CIPHER))

    most = WINDOW_MAX if clients == 1 else clients + 2 * IN_FLIGHT_MAX  # who came first had more
    async with trio.open_nursery() as nursery:
        for number in range(clients):
            nursery.start_soon(write, number)
        await kept.wait_for(clients)
        assert clients <= kept.under_way <= most
        kept.go_on.set()
    kept.go_on = trio.Event()
    async with trio.open_nursery() as nursery:
        for each in written:
            nursery.start_soon(objects.read, each.content, CIPHER, ignore)
        await kept.wait_for(clients)
        assert clients <= kept.under_way <= (READ_AHEAD if clients == 1 else most + clients)
        kept.go_on.set()


async def test_who_came_first_makes_do_with_less_when_others_have_come(monkeypatch: pytest.MonkeyPatch) -> None:
    kept = Kept()
    copies: Any = kept
    objects = Objects(copies)
    monkeypatch.setattr(objects_module, "_cut", lambda pieces: pieces)
    monkeypatch.setattr(objects_module, "WINDOW_MIN", WINDOW_MAX)  # as if the windows had already grown

    async def stream(number: int) -> AsyncIterator[bytes]:
        for place in range(100):
            yield b"%d %d" % (number, place)

    async with trio.open_nursery() as nursery:
        for number in range(16):
            nursery.start_soon(objects.write, stream(number), CIPHER)
        await kept.wait_for(IN_FLIGHT_MAX + 1)
        waiting, kept.go_on = kept.go_on, trio.Event()
        waiting.set()
        await trio.testing.wait_all_tasks_blocked(0.05)
        assert kept.under_way == IN_FLIGHT_MAX
        kept.go_on.set()


@pytest.mark.autojump
async def test_an_object_is_written_anew_under_another_key_with_a_few_chunks_in_memory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    kept = Kept()
    kept.go_on.set()
    copies: Any = kept
    objects, other = Objects(copies), ChunkCipher(b"o" * 32)
    monkeypatch.setattr(objects_module, "_cut", lambda pieces: pieces)  # each piece is a chunk

    async def stream() -> AsyncIterator[bytes]:
        for place in range(20):
            yield bytes((place,)) * CHUNK_BYTES

    written = await objects.write(stream(), CIPHER)
    fetched, most = 0, 0
    fetch, before = kept.fetch, len(kept.chunks)

    async def count(name: bytes, *, deadline: float) -> bytes:
        nonlocal fetched, most
        fetched += 1
        most = max(most, fetched - (len(kept.chunks) - before))
        return await fetch(name, deadline=deadline)

    monkeypatch.setattr(kept, "fetch", count)
    again = await objects.rewrite(written.content, CIPHER, other, pause_factor=1.0)
    assert (again.etag, again.content.size_bytes) == (written.etag, written.content.size_bytes)
    assert len(kept.chunks) == 40 and most <= READ_AHEAD + WINDOW_MAX + 2
    came = bytearray()

    async def emit(piece: bytes) -> None:
        came.extend(piece)

    await objects.read(again.content, other, emit)
    assert came == b"".join([piece async for piece in stream()])

    async def lost(name: bytes, *, deadline: float) -> bytes:
        raise UnavailableError("no node gave a chunk in time")

    monkeypatch.setattr(kept, "fetch", lost)
    with pytest.raises(UnavailableError):
        await objects.rewrite(written.content, CIPHER, other)


async def test_a_chunk_that_many_read_at_the_same_time_is_fetched_and_opened_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    kept = Kept()
    copies: Any = kept
    objects = Objects(copies)
    monkeypatch.setattr(objects_module, "_cut", lambda pieces: pieces)
    monkeypatch.setattr(content_module, "CHUNK_BYTES", 5)

    async def stream() -> AsyncIterator[bytes]:
        for piece in (b"first", b"other", b"third"):
            yield piece

    kept.go_on.set()
    written = await objects.write(stream(), CIPHER)
    kept.go_on = trio.Event()
    found = [bytearray() for _ in range(5)]

    async def read(into: bytearray) -> None:
        async def emit(piece: bytes) -> None:
            into.extend(piece)

        await objects.read(written.content, CIPHER, emit)

    async with trio.open_nursery() as nursery:
        for each in found:
            nursery.start_soon(read, each)
        await kept.wait_for(3)
        assert kept.under_way == 3
        kept.go_on.set()
    assert found == [b"firstotherthird"] * 5


@pytest.mark.parametrize(("behind", "is_spared"), [(cache.TRAIL_MAX, True), (cache.TRAIL_MAX + 20, False)])
async def test_who_is_a_little_behind_another_reader_of_a_large_file_finds_its_chunks_open(
    monkeypatch: pytest.MonkeyPatch, behind: int, *, is_spared: bool
) -> None:
    kept = Kept()
    kept.go_on.set()
    copies: Any = kept
    objects = Objects(copies)
    monkeypatch.setattr(objects_module, "_cut", lambda pieces: pieces)
    monkeypatch.setattr(content_module, "CHUNK_BYTES", 5)
    pieces = [b"%05d" % number for number in range(behind)]

    async def stream() -> AsyncIterator[bytes]:
        for piece in pieces:
            yield piece

    content = (await objects.write(stream(), CIPHER)).content
    kept.here = set(kept.chunks)
    found = bytearray()

    async def slowly(piece: Plain) -> None:
        if not found:
            await objects.read(content, CIPHER, ignore)  # another one overtakes him, and is gone
        found.extend(piece)

    await objects.read(content, CIPHER, slowly)
    assert found == b"".join(pieces)
    assert (sum(kept.ways) == behind) is is_spared
    for _ in range(2):
        kept.ways.clear()
        await objects.read(content, CIPHER, ignore)
        assert sum(kept.ways) == behind, "nothing stays open for who reads alone"


@pytest.mark.autojump
async def test_a_small_file_stays_open_for_who_reads_it_next_until_nobody_does(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "KEPT_MAX", 2)
    kept = Kept()
    kept.go_on.set()
    copies: Any = kept
    objects = Objects(copies)

    async def stream(piece: bytes) -> AsyncIterator[bytes]:
        yield piece

    async def fetched(content: Content) -> int:
        """How many chunks had to be asked for."""
        kept.came = came = trio.Event()
        await objects.read(content, CIPHER, ignore)
        return int(came.is_set())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(objects.run)
        one, two, three = [(await objects.write(stream(piece), CIPHER)).content for piece in (b"one", b"two", b"three")]
        assert [await fetched(one) for _ in range(3)] == [1, 0, 0]
        assert [await fetched(each) for each in (two, one, two)] == [1, 0, 0]
        assert await fetched(three) == 1
        assert 1 <= await fetched(one) + await fetched(two) <= 2, "one of them gave way"
        await fetched(three)
        for _ in range(2):
            await trio.sleep(cache.KEPT_S - 1)
            assert await fetched(three) == 0
        await trio.sleep(cache.KEPT_S + 1)
        assert await fetched(three) == 1
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("first", "end"), [(0, 60), (7, 43), (59, 60)])
async def test_chunks_that_lie_here_are_opened_some_at_a_time_and_the_others_fetched(
    monkeypatch: pytest.MonkeyPatch, first: int, end: int
) -> None:
    kept = Kept()
    kept.go_on.set()
    copies: Any = kept
    objects = Objects(copies)
    monkeypatch.setattr(objects_module, "_cut", lambda pieces: pieces)
    monkeypatch.setattr(content_module, "CHUNK_BYTES", 5)
    pieces = [b"%05d" % number for number in (0, 1, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10)]

    async def stream() -> AsyncIterator[bytes]:
        for piece in pieces:
            yield piece

    written = await objects.write(stream(), CIPHER)
    kept.here = {CIPHER.encrypt(piece).ref.name for piece in pieces if int(piece) % 3}
    found = bytearray()

    async def emit(piece: Plain) -> None:
        found.extend(piece)

    await objects.read(written.content, CIPHER, emit, first=first, end=end)
    assert found == b"".join(pieces)[first:end]
    assert kept.ways[0] == 1, "the first byte waits for no other chunk"
    assert len(kept.ways) <= 1 + (end - first + 19) // 20
