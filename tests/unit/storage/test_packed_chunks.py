"""Small chunks share files: nothing gets lost in them, and what is deleted gives its room back."""

from __future__ import annotations

import errno
import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.log.disk import File
from mesh.errors import DamagedError, DiskError, MissingError, UpgradeNeeded
from mesh.job import Jobs
from storage.chunks.chunk_index import NewChunk
from storage.chunks.chunk_store import PACKED, ChunkStore
from storage.chunks.chunks import CIPHERTEXT_BYTES_MAX, name_of
from storage.chunks.compaction import Compaction
from storage.chunks.packed_records import HEADER_BYTES, Record, State, find_record, pack_header, parse_header
from storage.chunks.packed_segments import PackedSegments
from tests.tiers import sized
from tests.unit.consensus.memory_disk import MemoryDisk
from tests.unit.storage.memory_folders import MemoryFolders, MemoryIndex

SIZES = (0, 64, 700, 1900, 60, 1500, 3000, 900)
CHUNKS = {name_of(content): content for content in (random.Random(size).randbytes(size) for size in SIZES)}
NAMES = tuple(CHUNKS)
SEGMENT_BYTES = 16 * 1024


def store_on(folders: MemoryFolders, index: MemoryIndex | None = None) -> ChunkStore:
    segments = PackedSegments(folders.folder(PACKED), segment_bytes=SEGMENT_BYTES, step_bytes=4096)
    return ChunkStore(folders, index or MemoryIndex(), reserve_bytes=0, segments=segments)


def filled(folders: MemoryFolders, index: MemoryIndex | None = None) -> ChunkStore:
    store = store_on(folders, index)
    assert not any(store.put_many([NewChunk(name, content) for name, content in CHUNKS.items()]))
    return store


# --- beside a dictionary -------------------------------------------------------------------------------------------

some_names = st.lists(st.sampled_from(NAMES), min_size=1, max_size=4)
actions = st.tuples(st.sampled_from(["put", "put", "delete", "compact", "close", "kill"]), some_names)


@given(st.lists(actions, max_size=30))
@settings(max_examples=sized(100, full=300), deadline=None)
def test_it_holds_what_a_dictionary_would(script: list[tuple[str, list[bytes]]]) -> None:
    folders, index = MemoryFolders(), MemoryIndex()
    store, plain = store_on(folders, index), dict[bytes, int]()
    for number, (action, names) in enumerate(script):
        if action == "put":
            assert not any(store.put_many([NewChunk(name, CHUNKS[name], number % 5) for name in names]))
            plain.update({name: max(number % 5, plain.get(name, 0)) for name in names})
        elif action == "delete":
            assert [store.delete(name) for name in names] == [plain.pop(name, None) is not None for name in names]
        elif action == "compact":
            for segment in store.sparse_segments():
                list(store.compact(segment))
        else:
            store.close()
            index = MemoryIndex() if action == "kill" else index
            store = store_on(folders, index)
        assert store.has(NAMES) == plain
    assert {name: store.get(name) for name in store.names()} == {name: CHUNKS[name] for name in plain}
    assert store.statistics().stored_bytes == sum(len(CHUNKS[name]) for name in plain)


def test_chunks_that_are_put_together_cost_one_sync() -> None:
    folders = MemoryFolders()
    store = store_on(folders)
    store.put(NAMES[0], CHUNKS[NAMES[0]])
    before = folders.operations
    assert not any(store.put_many([NewChunk(name, CHUNKS[name]) for name in NAMES[1:4]]))
    assert folders.operations == before + 2, "a write and a sync"


def test_one_that_is_refused_does_not_keep_the_others_out() -> None:
    store = store_on(MemoryFolders())
    a, b, c = NAMES[1:4]
    outcomes = store.put_many([NewChunk(a, CHUNKS[a]), NewChunk(b, CHUNKS[a]), NewChunk(c, CHUNKS[c])])
    assert [type(outcome) for outcome in outcomes] == [type(None), DamagedError, type(None)]
    assert store.has(NAMES) == {a: 0, c: 0}


# --- room ----------------------------------------------------------------------------------------------------------


async def test_what_was_deleted_gives_its_room_back() -> None:
    folders, rng = MemoryFolders(), random.Random(1)
    store = store_on(folders)
    contents = [rng.randbytes(1000) for _ in range(200)]
    for content in contents:
        store.put(name_of(content), content)
    for content in contents[:-20]:
        store.delete(name_of(content))
    full_bytes = folders.capacity_bytes - folders.free_bytes()
    assert await Compaction(store, Jobs()).round() > 5  # type: ignore[arg-type]  # the shelf is one, opened late
    assert folders.capacity_bytes - folders.free_bytes() < full_bytes / 4
    assert all(store.get(name_of(content)) == content for content in contents[-20:])
    assert await Compaction(store, Jobs()).round() == 0  # type: ignore[arg-type]


def test_room_is_not_given_back_at_the_cost_of_what_a_header_or_the_index_has_lost() -> None:
    folders, index = MemoryFolders(), MemoryIndex()
    store = filled(folders, index)
    for number in range(10):
        store.put(name_of(bytes(1000 + number)), bytes(1000 + number))
    headless, forgotten, deleted = NAMES[2], NAMES[3], NAMES[4]
    place = index.entries[headless].location
    assert place is not None
    folders.folder(PACKED).flip("00000000.chunks", place.offset + 20)
    del index.entries[forgotten]
    store.delete(deleted)
    list(store.compact(0))
    assert folders.folder(PACKED).list() == ("00000001.chunks", "00000002.chunks")
    assert set(NAMES) - set(store.names()) == {deleted}
    assert all(store.get(name) == CHUNKS[name] for name in NAMES if name != deleted)


# --- rot -----------------------------------------------------------------------------------------------------------


def test_ten_thousand_flipped_bits_never_give_a_wrong_byte_nor_hide_a_neighbour() -> None:
    rng = random.Random(4)
    for number in range(100):
        folders, index = MemoryFolders(), MemoryIndex()
        filled(folders, index)
        disk = folders.folder(PACKED)
        hit = set()
        size_bytes = len(disk.names["00000000.chunks"].content)
        for _ in range(100 if number % 2 else 1):
            offset = rng.randrange(size_bytes)
            disk.flip("00000000.chunks", offset, 1 << rng.randrange(8))
            hit |= {
                name
                for name, entry in index.entries.items()
                if entry.location and 0 <= offset - entry.location.offset < HEADER_BYTES + entry.stored_bytes
            }
        for known in (index, MemoryIndex()):
            store = store_on(folders, known)
            for name in NAMES:
                try:
                    assert store.get(name) == CHUNKS[name]
                except DamagedError, MissingError:
                    assert name in hit
        for name in NAMES:
            store.put(name, CHUNKS[name])
            assert store.get(name) == CHUNKS[name]


def test_of_two_records_of_a_chunk_the_whole_one_stays() -> None:
    """The index had lost a chunk, it was put anew, and meanwhile the first record has rotten."""
    folders, index = MemoryFolders(), MemoryIndex()
    store, name = store_on(folders, index), NAMES[3]
    store.put(name, CHUNKS[name], generation=7)
    index.entries.clear()
    store.put(name, CHUNKS[name])
    folders.folder(PACKED).flip("00000000.chunks", HEADER_BYTES + 5)
    store = store_on(folders)
    assert store.get(name) == CHUNKS[name]
    assert store.delete(name)
    assert store_on(folders).has(NAMES) == {}


def test_a_check_mends_a_header_without_which_the_next_scan_would_miss_the_chunk() -> None:
    folders = MemoryFolders()
    store, name = store_on(folders), NAMES[3]
    store.put(name, CHUNKS[name])
    folders.folder(PACKED).flip("00000000.chunks", 12)
    assert store_on(folders).has(NAMES) == {}
    store.check(name)
    assert store_on(folders).has(NAMES) == {name: 0}


def test_bad_sectors_cost_what_lies_in_them(monkeypatch: pytest.MonkeyPatch) -> None:
    folders, index = MemoryFolders(), MemoryIndex()
    filled(folders, index)
    read = MemoryDisk.read
    bad = range(4096, 8192)

    def reading(disk: MemoryDisk, file: File, offset: int, size_bytes: int) -> bytes:
        is_first = disk._open[file] is disk.names.get("00000000.chunks")
        if is_first and offset < bad.stop and offset + size_bytes > bad.start:
            raise DiskError("cannot read") from OSError(errno.EIO, "Input/output error")
        return read(disk, file, offset, size_bytes)

    monkeypatch.setattr(MemoryDisk, "read", reading)
    placement = {name: entry.location for name, entry in index.entries.items() if entry.location is not None}
    whole = {name for name in NAMES if placement[name].offset + HEADER_BYTES + len(CHUNKS[name]) <= bad.start}
    whole |= {name for name in NAMES if placement[name].offset >= bad.stop}
    assert 2 < len(whole) < len(NAMES)
    store = store_on(folders)
    for name in NAMES:
        if name in whole:
            assert store.get(name) == CHUNKS[name]
        else:
            with pytest.raises((DamagedError, MissingError)):
                store.get(name)
            store.put(name, CHUNKS[name])
    assert all(store.get(name) == CHUNKS[name] for name in NAMES)


# --- records -------------------------------------------------------------------------------------------------------

records = st.builds(
    Record,
    st.integers(0, 2**20).map(lambda number: number * 64),
    st.just(0),
    st.binary(min_size=32, max_size=32),
    st.integers(0, CIPHERTEXT_BYTES_MAX),
    st.integers(0, 2**64 - 1),
    st.sampled_from(State),
)


@given(records, st.integers(0, 2**32 - 1), st.integers(0, HEADER_BYTES - 1), st.integers(1, 255))
def test_a_header_is_read_as_it_was_written_or_not_at_all(record: Record, segment: int, place: int, mask: int) -> None:
    header = pack_header(record, segment)
    assert parse_header(header, segment, record.offset) == record
    assert parse_header(header, segment ^ 1, record.offset) is None
    assert parse_header(header, segment, record.offset + 64) is None
    altered = bytearray(header)
    altered[place] ^= mask
    assert parse_header(bytes(altered), segment, record.offset) is None


@given(st.binary(max_size=300), records)
def test_a_record_is_found_behind_anything(before: bytes, record: Record) -> None:
    window = before.ljust(320, b"\xf5") + pack_header(record, 3)
    assert find_record(window, 3, record.offset - 320) == record


def test_a_newer_record_asks_for_an_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    record = Record(0, 0, bytes(32), 5, 0)
    with monkeypatch.context() as patched:
        patched.setattr("storage.chunks.packed_records._FORMAT", 2)
        header = pack_header(record, 0)
    with pytest.raises(UpgradeNeeded):
        parse_header(header, 0, 0)
