"""The index is believed as far as it deserves, and made anew from the folder where it doesn't."""

from __future__ import annotations

import random
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.log.disk import NoSpace
from storage.chunks.chunk_index import ChunkEntry, ChunkTotals, Location
from storage.chunks.chunk_store import PACKED_BYTES_MAX, ChunkStore
from storage.chunks.chunks import name_of
from storage.chunks.lmdb_index import FILE, MAP_BYTES_MIN, MARK, LmdbIndex
from tests.tiers import sized
from tests.unit.storage.memory_folders import MemoryIndex

LARGE = bytes(PACKED_BYTES_MAX + 1)
CHUNKS = {name_of(content): content for content in (LARGE, *(b"chunk %d" % number for number in range(39)))}


def filled(folder: Path) -> ChunkStore:
    store = ChunkStore.open(folder, reserve_bytes=0)
    for number, (name, content) in enumerate(CHUNKS.items()):
        store.put(name, content, generation=number % 3)
    return store


def killed(folder: Path, store: ChunkStore) -> Path:
    """What the store's process leaves when it is killed now."""
    left = folder.with_name(folder.name + "-left")
    shutil.copytree(folder, left)
    store.close()
    return left


def assert_knows_all(store: ChunkStore) -> None:
    assert store.has(list(CHUNKS)) == {name: number % 3 for number, name in enumerate(CHUNKS)}
    statistics = store.statistics()
    assert (statistics.chunks, statistics.stored_bytes) == (40, sum(map(len, CHUNKS.values())))


def test_an_index_that_was_closed_is_believed(tmp_path: Path) -> None:
    filled(tmp_path / "store").close()
    index = LmdbIndex(tmp_path / "store" / "index")
    assert index.is_current
    assert index.totals().chunks == 40
    index.close()


def test_an_index_that_is_closed_on_a_full_disk_is_rebuilt(tmp_path, monkeypatch):
    def fail(*_):
        raise NoSpace("the disk is full")

    store = filled(tmp_path / "store")
    with monkeypatch.context() as patch:
        patch.setattr("consensus.log.disk.RealDisk.pwrite", fail)
        store.close()
    assert (tmp_path / "store" / "index" / MARK).read_bytes() == b"open"
    store = ChunkStore.open(tmp_path / "store", reserve_bytes=0)
    assert_knows_all(store)
    store.close()


@pytest.mark.parametrize("lost", ["index", f"index/{FILE}", f"index/{MARK}"])
def test_a_lost_index_is_made_anew(tmp_path: Path, lost: str) -> None:
    filled(tmp_path / "store").close()
    path = tmp_path / "store" / lost
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink()
    store = ChunkStore.open(tmp_path / "store", reserve_bytes=0)
    assert_knows_all(store)
    store.close()


def test_flipped_bits_in_a_closed_index_are_noticed(tmp_path: Path) -> None:
    filled(tmp_path / "store").close()
    path = tmp_path / "store" / "index" / FILE
    rng = random.Random(1)
    for _ in range(12):
        content = bytearray(path.read_bytes())
        content[rng.randrange(len(content))] ^= 1 << rng.randrange(8)
        path.write_bytes(content)
        store = ChunkStore.open(tmp_path / "store", reserve_bytes=0)
        assert_knows_all(store)
        store.close()


def test_after_a_kill_the_index_is_compared_with_the_folder(tmp_path: Path) -> None:
    left = killed(tmp_path / "store", filled(tmp_path / "store"))
    gone, extra = name_of(LARGE), name_of(b"extra")
    next(left.glob(f"*/{gone.hex()}*")).unlink()
    (left / extra.hex()[:2]).mkdir(exist_ok=True)
    (left / extra.hex()[:2] / extra.hex()).write_bytes(b"extra")
    store = ChunkStore.open(left, reserve_bytes=0)
    assert store.has([gone, extra]) == {extra: 0}
    assert store.get(extra) == b"extra"
    assert store.statistics().chunks == 40
    store.close()


def test_what_was_known_before_a_kill_is_known_after_it(tmp_path: Path) -> None:
    store = filled(tmp_path / "store")
    known = {name: replace(entry, checked_s=77) for name, entry in store._index.get_many(list(CHUNKS)).items()}
    store._index.change(known)
    store = ChunkStore.open(killed(tmp_path / "store", store), reserve_bytes=0)
    assert store._index.get_many(list(CHUNKS)) == known
    assert_knows_all(store)
    store.close()


def test_an_index_that_ended_the_process_is_not_read_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    left = killed(tmp_path / "store", filled(tmp_path / "store"))

    class KilledError(BaseException):
        pass

    def earlier(*_: object) -> None:
        raise KilledError

    with monkeypatch.context() as patched:
        patched.setattr(LmdbIndex, "previous", earlier)
        with pytest.raises(KilledError):
            ChunkStore.open(left, reserve_bytes=0)
    again = tmp_path / "again"
    shutil.copytree(left, again)
    monkeypatch.setattr(LmdbIndex, "_open_previous", earlier)
    store = ChunkStore.open(again, reserve_bytes=0)
    assert_knows_all(store)
    store.close()


OPENED = """
import sys
from dataclasses import replace
from pathlib import Path
from storage.chunks.chunk_store import PACKED_BYTES_MAX, ChunkStore
store = ChunkStore.open(Path(sys.argv[1]), reserve_bytes=0)
print(len(store.has([bytes.fromhex(name) for name in sys.argv[2:]])))
"""


def test_whatever_a_crash_made_of_an_index_the_second_start_is_good(tmp_path: Path) -> None:
    """LMDB may end the process over a page that makes no sense, so each start is a process here."""
    left = killed(tmp_path / "store", filled(tmp_path / "store"))
    rng = random.Random(3)
    path, good = left / "index" / FILE, (left / "index" / FILE).read_bytes()
    for number in range(0, 10, 2):
        altered = bytearray(good)
        for _ in range(1 << number):
            altered[rng.randrange(len(altered))] ^= 1 << rng.randrange(8)
        path.write_bytes(altered)
        (left / "index" / MARK).write_bytes(b"open")
        command = [sys.executable, "-c", OPENED, str(left), *(name.hex() for name in CHUNKS)]
        starts = (subprocess.run(command, capture_output=True, text=True) for _ in range(2))
        assert "40" in [start.stdout.strip() for start in starts if start.returncode == 0]


def test_a_start_that_failed_midway_can_be_tried_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    filled(tmp_path / "store").close()
    (tmp_path / "store" / "index" / MARK).unlink()

    def change(*_: object) -> None:
        raise NoSpace("the disk is full")

    with monkeypatch.context() as patched:
        patched.setattr(LmdbIndex, "change", change)
        with pytest.raises(NoSpace):
            ChunkStore.open(tmp_path / "store", reserve_bytes=0)
    store = ChunkStore.open(tmp_path / "store", reserve_bytes=0)
    assert_knows_all(store)
    store.close()


def test_an_altered_value_counts_as_not_known(tmp_path: Path) -> None:
    index = LmdbIndex(tmp_path)
    name, other = name_of(b"1"), name_of(b"2")
    index.change({name: ChunkEntry(1, 2, 3), other: ChunkEntry(4, 5, 6)})
    with index._environment.begin(write=True) as transaction:
        transaction.put(name, transaction.get(other) or b"")  # right in itself, and another one's
    assert index.get(name) is None
    assert index.get(other) == ChunkEntry(4, 5, 6)
    index.close()
    assert not LmdbIndex(tmp_path).is_current


placement = st.none() | st.builds(Location, st.sampled_from([0, 1, 2**32 - 1]), st.integers(0, 2**32 - 1))
entries = st.builds(ChunkEntry, st.integers(0, 2**32 - 1), st.integers(0, 2**64 - 1), st.integers(0, 2**40), placement)
names = st.sampled_from([bytes((first,)) * 32 for first in (0, 1, 0x74, 0x75, 0xFF)])  # "totals" begins with 0x74


@given(st.lists(st.dictionaries(names, st.none() | entries), max_size=6))
@settings(max_examples=sized(30, full=100), deadline=None)
def test_it_knows_what_a_dictionary_would(batches: list[dict[bytes, ChunkEntry | None]]) -> None:
    with TemporaryDirectory() as folder:
        index, plain = LmdbIndex(Path(folder)), MemoryIndex()
        for changes in batches:
            index.change(changes)
            plain.change(changes)
            assert all(index.totals(which) == plain.totals(which) for which in (None, 0, 1, 2**32 - 1))
        assert all(index.get(name) == plain.get(name) for changes in batches for name in changes)
        assert all(index.starting_with(prefix) == plain.starting_with(prefix) for prefix in (b"", b"t", b"\xff"))
        index.close()


@pytest.mark.nightly
def test_the_map_grows_before_it_is_full(tmp_path: Path) -> None:
    index = LmdbIndex(tmp_path)
    index.finish_rebuild()
    count = 150_000
    for start in range(0, count, 15_000):
        index.change({name_of(b"%d" % number): ChunkEntry(10, 0, 0) for number in range(start, start + 15_000)})
    assert index.totals() == ChunkTotals(count, 10 * count)
    assert (tmp_path / FILE).stat().st_size > MAP_BYTES_MIN
    index.change({name_of(b"%d" % number): None for number in range(count)})
    assert index.totals() == ChunkTotals(0, 0)
    index.close()
    index = LmdbIndex(tmp_path)
    assert index.is_current
    index.close()
