"""Packed chunks, stopped at every single operation on the disk: the process alone, and the machine with it."""

from __future__ import annotations

import random
from itertools import count

from storage.chunks.chunk_index import NewChunk
from storage.chunks.chunk_store import PACKED, ChunkStore
from storage.chunks.chunks import name_of
from storage.chunks.packed_segments import PackedSegments
from tests.unit.consensus.memory_disk import PowerCut
from tests.unit.storage.memory_folders import MemoryFolders, MemoryIndex

CHUNKS = {
    name_of(content): content
    for content in (
        random.Random(seed).randbytes(size) for seed, size in enumerate((100, 700, 1900, 60, 1500, 3000, 900))
    )
}
NAMES = tuple(CHUNKS)
A, B, C, D, E, F, G = NAMES
SEEDS = 12


def store_on(folders: MemoryFolders, index: MemoryIndex) -> ChunkStore:
    segments = PackedSegments(folders.folder(PACKED), segment_bytes=8192, step_bytes=4096)
    return ChunkStore(folders, index, reserve_bytes=0, wall_clock=lambda: 1_000.0, segments=segments)


class Kept:
    """A store, and for each chunk the generations that it may have after a crash; None: it may be gone."""

    def __init__(self, folders: MemoryFolders, index: MemoryIndex) -> None:
        self.may_be: dict[bytes, set[int | None]] = {name: {None} for name in NAMES}
        self._folders = folders
        self._store = store_on(folders, index)

    def put(self, *names: bytes, generation: int = 0) -> None:
        for name in names:
            self.may_be[name].add(generation)
        assert not any(self._store.put_many([NewChunk(name, CHUNKS[name], generation) for name in names]))
        self.may_be.update({name: {generation} for name in names})

    def delete(self, *names: bytes) -> None:
        for name in names:
            self.may_be[name].add(None)
            assert self._store.delete(name)
            self.may_be[name] = {None}

    def compact(self) -> None:
        assert sum(sum(self._store.compact(segment)) for segment in self._store.sparse_segments()) > 0


def play(kept: Kept) -> None:
    """All that happens to packed chunks."""
    kept.put(A)
    kept.put(B, C, D)
    kept.put(B, generation=3)
    kept.put(E, F)
    kept.put(G)
    kept.delete(C, D, E)
    kept.put(A, E, generation=4)
    kept.compact()
    kept.delete(A)
    kept.put(C)


def test_what_was_acknowledged_survives_a_stop_at_any_operation() -> None:
    for stop_at in count(1):
        for seed in range(SEEDS):
            folders, index = MemoryFolders(), MemoryIndex()
            kept = Kept(folders, index)
            folders.operations, folders.stop_at = 0, stop_at
            try:
                play(kept)
            except PowerCut:
                folders.stop_at = -1
                left = folders if seed < 2 else folders.crash(random.Random(seed))
                look_after(left, MemoryIndex(index if seed % 2 else None), kept.may_be, seed)
            else:
                assert stop_at > 30
                return


def look_after(left: MemoryFolders, index: MemoryIndex, may_be: dict[bytes, set[int | None]], seed: int) -> None:
    store = store_on(left, index)
    there = store.has(NAMES)
    assert all(there.get(name) in may_be[name] for name in NAMES)
    assert all(store.get(name) == CHUNKS[name] for name in there)
    assert set(store.names()) == set(there)

    left = left.crash(random.Random(seed))  # what a start has found is relied on from then on
    store = store_on(left, MemoryIndex())
    assert store.has(NAMES) == there
    for name in NAMES:  # behind what was torn
        store.put(name, CHUNKS[name], generation=9)
    left = left.crash(random.Random(seed))
    store = store_on(left, MemoryIndex())
    assert store.has(NAMES) == dict.fromkeys(NAMES, 9)
    assert all(store.get(name) == CHUNKS[name] for name in NAMES)
    for name in NAMES:
        store.delete(name)
    assert store_on(left.crash(random.Random(seed)), MemoryIndex()).has(NAMES) == {}, "what is deleted stays so"
