"""A node's chunks: what was acknowledged survives every crash, and nothing but the right bytes is ever handed out."""

from __future__ import annotations

import errno
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.log.disk import NOWAIT, NoSpace
from mesh.errors import DamagedError, DiskError, MissingError
from storage.chunks.chunk_folders import FOLDERS, RealFolders
from storage.chunks.chunk_index import ChunkEntry
from storage.chunks.chunk_store import PACKED, PACKED_BYTES_MAX, ChunkStore
from storage.chunks.chunks import name_of
from storage.chunks.packed_segments import PackedSegments
from tests.tiers import sized
from tests.unit.consensus.memory_disk import MemoryDisk, PowerCut
from tests.unit.consensus.page_cache import nothing_in_memory, share_in_memory
from tests.unit.storage.memory_folders import MemoryFolders, MemoryIndex

CHUNKS = {name_of(content): content for content in (random.Random(seed).randbytes(1500) for seed in range(6))}
NAMES = tuple(CHUNKS)
NAME = NAMES[0]
CONTENT = CHUNKS[NAME]


def store_on(
    folders: MemoryFolders, index: MemoryIndex | None = None, *, reserve_bytes: int = 0, is_packed: bool = False
) -> ChunkStore:
    """With small segments, if it packs what is small."""
    return ChunkStore(
        folders,
        index or MemoryIndex(),
        reserve_bytes=reserve_bytes,
        wall_clock=lambda: 1_000.0,
        packed_bytes_max=PACKED_BYTES_MAX if is_packed else 0,
        segments=PackedSegments(folders.folder(PACKED), segment_bytes=5000, step_bytes=2048),
    )


either = pytest.mark.parametrize("is_packed", [False, True])


def test_what_is_put_is_there_until_it_is_deleted(tmp_path: Path) -> None:
    store = ChunkStore.open(tmp_path, reserve_bytes=0)
    for name, content in CHUNKS.items():
        store.put(name, content)
    absent = bytes(32)
    assert store.has([*NAMES, absent]) == dict.fromkeys(NAMES, 0)
    store.close()

    store = ChunkStore.open(tmp_path, reserve_bytes=0)
    assert {name: store.get(name) for name in store.names()} == CHUNKS
    assert store.delete(NAME)
    assert not store.delete(NAME)
    assert not store.delete(absent)
    with pytest.raises(MissingError):
        store.get(NAME)
    statistics = store.statistics()
    assert (statistics.chunks, statistics.stored_bytes, statistics.damaged) == (5, 7500, 0)
    store.close()


def test_a_large_chunk_has_a_file_called_by_the_hash_of_its_bytes(tmp_path: Path) -> None:
    store = ChunkStore.open(tmp_path, reserve_bytes=0)
    content = bytes(PACKED_BYTES_MAX + 1)
    name = name_of(content)
    store.put(name, content)
    assert (tmp_path / name.hex()[:2] / name.hex()).read_bytes() == content
    store.close()


def test_names_come_in_order_and_go_on_where_a_round_stopped() -> None:
    folders, index = MemoryFolders(), MemoryIndex()
    for is_packed, names in ((False, NAMES[:3]), (True, NAMES[3:])):
        store = store_on(folders, index, is_packed=is_packed)
        for name in names:
            store.put(name, CHUNKS[name])
    for name, content in CHUNKS.items():
        store.put(name, content, generation=name[0] % 2)
    assert list(store.names()) == sorted(NAMES)
    for stop in NAMES:
        assert list(store.names(after=stop)) == [name for name in sorted(NAMES) if name > stop]
        assert list(store.names(last=stop)) == [name for name in sorted(NAMES) if name <= stop]


def test_a_ciphertext_that_has_another_name_is_refused() -> None:
    folders = MemoryFolders()
    with pytest.raises(DamagedError):
        store_on(folders).put(NAME, CONTENT[:-1])
    assert folders.files() == []


def test_small_chunks_that_an_earlier_version_gave_files_of_their_own_stay_as_they_are() -> None:
    folders, index = MemoryFolders(), MemoryIndex()
    earlier = store_on(folders, index)
    for name, content in CHUNKS.items():
        earlier.put(name, content)
    files = folders.files()
    for known in (index, MemoryIndex()):
        store = store_on(folders, known, is_packed=True)
        assert {name: store.get(name) for name in store.names()} == CHUNKS
        assert folders.files() == files
    store.put(NAME, CONTENT, generation=1)
    assert store.delete(NAME, generation=1)
    assert set(store.names()) == set(NAMES) - {NAME}


@either
def test_putting_again_writes_nothing(is_packed: bool) -> None:
    folders = MemoryFolders()
    store = store_on(folders, is_packed=is_packed)
    store.put(NAME, CONTENT)
    operations = folders.operations
    store.put(NAME, CONTENT)
    assert folders.operations == operations


def without_waiting(content: bytes) -> bytes | None:
    """Return what a read that must not wait gives for cached content. Portable builds of Python lack such reads."""
    return None if NOWAIT is None else content


def test_a_small_chunk_is_had_at_once_if_nothing_has_to_be_waited_for(tmp_path: Path) -> None:
    store = ChunkStore.open(tmp_path, reserve_bytes=0)
    large = bytes(PACKED_BYTES_MAX + 1)
    store.put(NAME, CONTENT)
    store.put(name_of(large), large)
    assert store.get_nowait(name_of(large)) is None
    assert store.get_nowait(NAMES[1]) is None
    (segment,) = (tmp_path / PACKED).iterdir()
    assert store.get_nowait(NAME) == without_waiting(CONTENT)
    with nothing_in_memory():
        assert store.get_nowait(NAME) is None, "it is on the disk alone"
    assert store.get(NAME) == CONTENT
    with store._index._lock:  # type: ignore[attr-defined]
        assert store.get_nowait(NAME) is None, "somebody else is in the index"
    segment.write_bytes(segment.read_bytes().replace(CONTENT, CONTENT[:-1] + b"?"))
    assert store.get_nowait(NAME) is None
    store.close()


def test_a_large_chunk_is_opened_at_once_if_nothing_has_to_be_waited_for(tmp_path: Path) -> None:
    store = ChunkStore.open(tmp_path, reserve_bytes=0)
    large = bytes(PACKED_BYTES_MAX + 1)
    name = name_of(large)
    assert store.get_decrypted_nowait(name, bytes) is None
    store.put(name, large)
    path = tmp_path / name.hex()[:2] / name.hex()
    assert share_in_memory(path) < 0.5, "what was put takes no memory"
    assert store.get(name) == large
    assert share_in_memory(path) == 1
    assert store.get_decrypted_nowait(name, bytes) == without_waiting(large)
    with nothing_in_memory():
        assert store.get_decrypted_nowait(name, bytes) is None, "it is on the disk alone"

    def refuse(encrypted: bytes | bytearray) -> bytes:
        raise DamagedError("it does not open")

    assert store.get(name) == large
    assert store.get_decrypted_nowait(name, refuse) is None, "whoever waits is told"
    path.unlink()
    assert store.get_decrypted_nowait(name, bytes) is None
    store.close()


def test_the_first_large_chunk_makes_the_folders_of_all(tmp_path: Path) -> None:
    folders = RealFolders(tmp_path)
    assert folders.existing() == ()
    folders.folder(PACKED)
    assert folders.existing() == ()
    folders.folder("3f").create("one")
    assert len(folders.existing()) == FOLDERS
    (tmp_path / "00").rmdir()  # as an older program has left it
    RealFolders(tmp_path)
    assert len(list(tmp_path.iterdir())) == FOLDERS + 1


@either
def test_what_is_opened_is_compared_with_its_name_when_it_does_not_open(tmp_path: Path, is_packed: bool) -> None:
    folders = MemoryFolders()
    store = store_on(folders, is_packed=is_packed)
    store.put(NAME, CONTENT)

    def opened(encrypted: bytes | bytearray) -> bytes:
        if encrypted != CONTENT:
            raise DamagedError("it does not open")
        return b"plain"

    assert store.get_decrypted(NAME, opened) == b"plain"
    disk = folders.folder(PACKED if is_packed else NAME.hex()[:2])
    disk.flip(disk.list()[0], 100)
    with pytest.raises(DamagedError):
        store.get_decrypted(NAME, opened)
    assert store.has([NAME]) == {}, "it was found to be damaged"
    with pytest.raises(MissingError):
        store.get_decrypted(NAME, opened)


def test_a_chunk_whose_length_the_index_has_wrong_is_opened_all_the_same() -> None:
    index = MemoryIndex()
    store = store_on(MemoryFolders(), index, is_packed=False)
    store.put(NAME, CONTENT)
    index.change({NAME: ChunkEntry(len(CONTENT) - 1, 0, 0)})

    def opened(encrypted: bytes | bytearray) -> bytes:
        if encrypted != CONTENT:
            raise DamagedError("it does not open")
        return b"plain"

    assert store.get_decrypted(NAME, opened) == b"plain"
    assert store.statistics().damaged == 0


# --- crashes ---------------------------------------------------------------------------------------------------

steps = st.tuples(st.sampled_from(["put", "put", "raise", "delete", "delete", "compact"]), st.sampled_from(NAMES))


@given(st.lists(steps, max_size=16), st.integers(1, 90), st.integers(0, 999), st.booleans(), st.booleans())
@settings(max_examples=sized(200, full=600), deadline=None)
def test_what_was_acknowledged_survives_a_crash_anywhere(
    script: list[tuple[str, bytes]], stop_at: int, seed: int, only_the_process: bool, is_packed: bool
) -> None:
    folders, index = MemoryFolders(), MemoryIndex()
    folders.stop_at = stop_at
    store = store_on(folders, index, is_packed=is_packed)
    acknowledged: dict[bytes, int] = {}
    doubtful: bytes | None = None
    try:
        for number, (action, name) in enumerate(script):
            doubtful = None if action == "compact" else name
            if action == "delete":
                store.delete(name)
                acknowledged.pop(name, None)
            elif action == "compact":
                for segment in store.sparse_segments():
                    assert sum(store.compact(segment)) <= 5000
            else:
                generation = number if action == "raise" else 0
                store.put(name, CHUNKS[name], generation=generation)
                acknowledged[name] = max(generation, acknowledged.get(name, 0))
            doubtful = None
    except PowerCut:
        pass

    folders.stop_at = -1
    left = folders if only_the_process else folders.crash(random.Random(seed))
    store = store_on(left, MemoryIndex(index if only_the_process else None), is_packed=is_packed)
    there = store.has(NAMES)
    assert set(there) == set(store.names())
    assert {name: there.get(name) for name in acknowledged if name != doubtful} == {
        name: generation for name, generation in acknowledged.items() if name != doubtful
    }
    assert set(there) <= {*acknowledged, doubtful}
    assert all(store.get(name) == CHUNKS[name] for name in there)
    assert not [file for file in left.files() if file.endswith(".new")]
    assert store.statistics().chunks == len(there)
    assert is_packed or len(there) == len(left.files())
    later = store_on(left.crash(random.Random(seed + 1)), is_packed=is_packed)
    assert later.has(NAMES).items() >= there.items()  # what the first start found is relied on
    assert all(later.get(name) == CHUNKS[name] for name in there)


@either
def test_after_a_failed_sync_nothing_is_believed_any_more(is_packed: bool) -> None:
    folders = MemoryFolders()
    store = store_on(folders, is_packed=is_packed)
    folders.fail_fsync = True
    with pytest.raises(DiskError):
        store.put(NAME, CONTENT)
    folders.fail_fsync = False
    with pytest.raises(DiskError, match="unavailable after a disk error"):
        store.put(NAMES[1], CHUNKS[NAMES[1]])
    assert store.has(NAMES) == {}


# --- room ------------------------------------------------------------------------------------------------------


@either
def test_a_full_disk_takes_nothing_and_keeps_nothing_of_it(is_packed: bool) -> None:
    folders = MemoryFolders(capacity_bytes=1000)
    store = store_on(folders, reserve_bytes=-10_000, is_packed=is_packed)
    with pytest.raises(NoSpace):
        store.put(NAME, CONTENT)
    assert folders.files() == []
    assert store.has(NAMES) == {}
    folders.folder(PACKED if is_packed else NAME.hex()[:2]).capacity_bytes = 2500
    store.put(NAME, CONTENT)
    assert store.get(NAME) == CONTENT


@either
def test_no_room_in_the_index_leaves_no_chunk_either(monkeypatch: pytest.MonkeyPatch, is_packed: bool) -> None:
    folders, index = MemoryFolders(), MemoryIndex()
    store = store_on(folders, index, is_packed=is_packed)

    def change(_changes: object) -> None:
        raise NoSpace("the disk is full")

    with monkeypatch.context() as patched:
        patched.setattr(index, "change", change)
        with pytest.raises(NoSpace):
            store.put(NAME, CONTENT)
    assert store_on(folders, is_packed=is_packed).has(NAMES) == {}
    store.put(NAME, CONTENT)


def test_copies_are_refused_long_before_the_disk_is_full() -> None:
    folders = MemoryFolders(capacity_bytes=5000)
    store = store_on(folders, reserve_bytes=3000)
    store.put(NAME, CONTENT)
    assert store.room_bytes() == 500
    with pytest.raises(NoSpace, match="no disk space for more chunks"):
        store.put(NAMES[1], CHUNKS[NAMES[1]])
    assert folders.files() == [NAME.hex()]
    store.put(NAME, CONTENT)  # it is here already, and takes no room


# --- rot -------------------------------------------------------------------------------------------------------


def test_ten_thousand_flipped_bits_are_noticed_and_mended() -> None:
    folders, rng = MemoryFolders(), random.Random(5)
    store = store_on(folders)
    store.put(NAME, CONTENT)
    disk = folders.folder(NAME.hex()[:2])
    for number in range(10_000):
        disk.flip(NAME.hex(), rng.randrange(len(CONTENT)), 1 << rng.randrange(8))
        if number % 2:
            with pytest.raises(DamagedError):
                store.get(NAME)
            assert store.has([NAME]) == {}
            assert disk.list() == (NAME.hex() + ".damaged",)
        store.put(NAME, CONTENT)  # also where nobody had noticed yet
        assert disk.list() == (NAME.hex(),)
        assert store.get(NAME) == CONTENT
    assert store.statistics().damaged == 10_000


@either
def test_a_sector_that_cannot_be_read_is_one_damaged_copy(monkeypatch: pytest.MonkeyPatch, is_packed: bool) -> None:
    folders = MemoryFolders()
    store = store_on(folders, is_packed=is_packed)
    store.put(NAME, CONTENT)

    def read(*_: object) -> bytes:
        raise DiskError("cannot read") from OSError(errno.EIO, "Input/output error")

    with monkeypatch.context() as patched:
        patched.setattr(MemoryDisk, "read", read)
        with pytest.raises(DamagedError):
            store.get(NAME)
    store.put(NAME, CONTENT)
    assert store.get(NAME) == CONTENT


def test_a_file_that_somebody_removed_is_no_longer_counted(tmp_path: Path) -> None:
    store = ChunkStore.open(tmp_path, reserve_bytes=0)
    large = bytes(PACKED_BYTES_MAX + 1)
    for content, error in ((large, MissingError), (CONTENT, DamagedError)):
        name = name_of(content)
        store.put(name, content)
        for path in (tmp_path / PACKED if content is CONTENT else tmp_path / name.hex()[:2]).iterdir():
            path.unlink()
        with pytest.raises(error):
            store.get(name)
        assert store.has([name]) == {}
        assert store.statistics().chunks == 0
    store.put(NAME, CONTENT)  # not into what is gone
    assert store.get(NAME) == CONTENT
    store.close()


def test_a_check_is_noted_and_finds_what_the_index_has_lost() -> None:
    index = MemoryIndex()
    store = store_on(MemoryFolders(), index)
    store.put(NAME, CONTENT, generation=3)
    index.entries.clear()
    store.check(NAME)
    assert store.has([NAME]) == {NAME: 3}
    assert index.entries[NAME].checked_s == 1_000


# --- generations -----------------------------------------------------------------------------------------------


def test_a_late_deletion_spares_what_was_stored_since(tmp_path: Path) -> None:
    store = ChunkStore.open(tmp_path, reserve_bytes=0)
    store.put(NAME, CONTENT, generation=4)
    store.put(NAME, CONTENT, generation=20)
    store.put(NAME, CONTENT, generation=7)
    assert store.has([NAME]) == {NAME: 20}
    assert not store.delete(NAME, generation=19)
    assert store.get(NAME) == CONTENT
    assert store.delete(NAME, generation=20)
    assert store.has([NAME]) == {}
    store.close()


# --- threads ---------------------------------------------------------------------------------------------------


def test_many_threads_at_once_see_whole_chunks_or_none(tmp_path: Path) -> None:
    store = ChunkStore.open(tmp_path, reserve_bytes=0)
    begin = threading.Barrier(8)

    def work(seed: int) -> None:
        rng = random.Random(seed)
        begin.wait()
        for number in range(40):
            name = rng.choice(NAMES)
            action = rng.randrange(4)
            if action == 0:
                store.delete(name)
            elif action == 1:
                store.put(name, CHUNKS[name], generation=number)
            else:
                try:
                    assert store.get(name) == CHUNKS[name]
                except MissingError:
                    assert action  # somebody deleted it

    with ThreadPoolExecutor(8) as threads:
        for done in [threads.submit(work, seed) for seed in range(8)]:
            done.result()
    there = set(store.names())
    assert set(store.has(NAMES)) == there
    assert store.statistics().chunks == len(there)
    assert store.statistics().damaged == 0
    store.close()
