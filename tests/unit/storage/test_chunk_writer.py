"""Small chunks that come while the disk is busy are written together, and everybody hears what became of his."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest
import trio

from mesh.errors import DamagedError, DiskError, FreecloudError, UnavailableError
from storage.chunks.chunk_writer import BATCH_MAX, ChunkWriter
from storage.chunks.chunks import name_of
from storage.chunks.lazy_store import LazyChunkStore

CHUNKS = {name_of(content): content for content in (b"chunk %d" % number for number in range(BATCH_MAX + 20))}


class CountingShelf(LazyChunkStore):
    """`batches` are the sizes of what was put together."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.batches: list[int] = []
        self.fails = False

    def put_many(self, chunks: Sequence[tuple[bytes, bytes]]) -> list[FreecloudError | None]:
        self.batches.append(len(chunks))
        if self.fails:
            raise DiskError("cannot write")
        return super().put_many(chunks)


async def put_all(writer: ChunkWriter, chunks: dict[bytes, bytes]) -> dict[bytes, type]:
    """What each of them was told."""
    told: dict[bytes, type] = {}

    async def put(name: bytes, encrypted: bytes) -> None:
        try:
            await writer.put(name, encrypted)
            told[name] = type(None)
        except FreecloudError as error:
            told[name] = type(error)

    async with trio.open_nursery() as nursery:
        for name, encrypted in chunks.items():
            nursery.start_soon(put, name, encrypted)
    return told


async def test_what_comes_while_the_disk_is_busy_is_written_together(tmp_path: Path) -> None:
    store = CountingShelf(tmp_path)
    writer = ChunkWriter(store)
    wrong = name_of(b"something else")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(writer.run)
        told = await put_all(writer, {**CHUNKS, wrong: b"not this"})
        assert told == {**dict.fromkeys(CHUNKS, type(None)), wrong: DamagedError}
        assert store.batches == [BATCH_MAX, 21]
        assert all(store.get(name) == content for name, content in CHUNKS.items())
        nursery.cancel_scope.cancel()
    with pytest.raises(UnavailableError):
        await writer.put(wrong, b"something else")
    store.close()


async def test_a_failed_disk_and_the_end_are_told_to_all_who_wait(tmp_path: Path) -> None:
    store = CountingShelf(tmp_path)
    store.fails = True
    writer = ChunkWriter(store)

    async def run() -> None:
        with pytest.raises(DiskError):
            await writer.run()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        told = await put_all(writer, CHUNKS)
    assert told == dict.fromkeys(CHUNKS, DiskError)
    store.close()
