"""Frames, the ring, and what a store makes of them when it is opened."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from mesh.errors import (
    ConflictError,
    DamagedError,
    DiskError,
    ExhaustedError,
    MissingError,
    ProtocolError,
    UpgradeNeeded,
)
from scheduler.volumes.store import data_files, frames, log_file
from scheduler.volumes.store.changes import ROOT, DropInode, RemoveName, SetName, Write
from scheduler.volumes.store.failures import DiskFullError
from scheduler.volumes.store.frames import START, FrameId, Term
from scheduler.volumes.store.inspection import inspect
from scheduler.volumes.store.store import Store
from tests.unit.volume_store.model import GROUP, RING_BYTES, append, commit, file_inode, flip, new_file, new_store

pytestmark = pytest.mark.usefixtures("no_syncs")


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    with closing(new_store(tmp_path / "store")) as created:
        yield created


def reopened(store: Store) -> closing[Store]:
    store.close()
    return closing(Store.open(store.path, GROUP))


def spoil(store: Store, frame: bytes) -> None:
    flip(store.path / "log", (store.path / "log").read_bytes().index(frame) + len(frame) - 1)


def test_every_damaged_byte_of_a_frame_is_noticed() -> None:
    frame = frames.encode(FrameId(2, 9), 3, 2**64 - 1, new_file(2, b"name", b"data"))
    assert frames.verify(frame) == (len(frame), 3, 10, 2, 2**64 - 1)
    assert frames.changes_of(frame) == new_file(2, b"name", b"data")
    for index in range(len(frame)):
        for broken in (frame[:index], frame[:index] + bytes([frame[index] ^ 4]) + frame[index + 1 :]):
            with pytest.raises(DamagedError):
                frames.verify(broken)
    with pytest.raises(ExhaustedError):
        frames.encode(START, 1, 1, [Write(2, 0, bytes(frames.FRAME_BYTES_MAX))])


def test_newer_versions_are_refused(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    frame = frames.encode(START, 1, 1, [])
    monkeypatch.setattr(frames, "VERSION", 0)
    with pytest.raises(UpgradeNeeded):
        frames.verify(frame)
    monkeypatch.setattr(log_file, "VERSION", 0)
    with pytest.raises(UpgradeNeeded):
        reopened(store)


def test_a_store_opens_only_for_its_group(store: Store) -> None:
    with pytest.raises(ConflictError):
        Store.open(store.path, "other")
    with pytest.raises(ConflictError):
        Store.create(store.path, GROUP)
    with pytest.raises(MissingError):
        Store.open(store.path / "absent", GROUP)


def test_frames_stay_readable_after_a_checkpoint_until_they_are_overwritten(store: Store) -> None:
    written = {}
    for position in range(1, 60):
        written[position] = append(store, [Write(2, 0, os.urandom(9000 + position))])
        commit_last(store)
        assert store.ring.read(store.ring.first) == written[store.ring.first]
        assert store.ring.bytes_after(store.ring.first - 1) <= RING_BYTES
    assert 1 < store.ring.first < store.checkpoint_id.position
    assert store.ring.bytes_after(0) > RING_BYTES
    with reopened(store) as again:
        assert again.ring.last.position == 59
        assert all(again.ring.read(each) == written[each] for each in range(again.ring.first, 60))


def commit_last(store: Store) -> None:
    store.ring.sync()
    store.apply_next()


def test_a_full_ring_still_takes_a_barrier(store: Store) -> None:
    store.ring.append(frames.encode(START, 1, 1, [Write(2, 0, bytes(store.ring.free_bytes - 60))]))
    with pytest.raises(ExhaustedError):
        store.ring.append(frames.encode(store.ring.last, 1, 1, [Write(2, 0, b"x")]))
    store.ring.append(frames.encode(store.ring.last, 2, 1, []))
    with reopened(store) as again:
        assert again.ring.last == (2, 2)


def test_a_frame_must_follow_the_last_one(store: Store) -> None:
    append(store, [], epoch=2)
    for previous, epoch in ((START, 2), (FrameId(1, 1), 2), (FrameId(2, 2), 2), (FrameId(2, 1), 1)):
        with pytest.raises(ProtocolError):
            store.ring.append(frames.encode(previous, epoch, 1, []))


def test_truncated_frames_do_not_return_behind_an_equal_frame(store: Store) -> None:
    first, *_ = [append(store, [Write(2, 0, b"%d" % each)]) for each in range(3)]
    store.ring.sync()
    append(store, [])
    store.truncate(0)
    store.ring.append(first)
    with reopened(store) as again:
        assert again.ring.last == (1, 1)


def test_a_truncation_is_durable_without_a_further_frame(store: Store) -> None:
    append(store, [])
    store.truncate(0)
    with reopened(store) as again:
        assert again.ring.last == START


def test_applied_frames_cannot_be_truncated_even_after_a_restart(store: Store) -> None:
    commit(store, [])
    store.begin_checkpoint()
    with reopened(store) as again, pytest.raises(ProtocolError):
        again.truncate(0)


def test_the_frames_behind_a_torn_one_do_not_return(store: Store) -> None:
    torn, _ = [append(store, [Write(2, 0, b"%d" % each)]) for each in range(2)]
    place = (store.path / "log").read_bytes().index(torn) + len(torn) - 1
    flip(store.path / "log", place)
    with reopened(store) as again:
        assert again.ring.last == START
    flip(store.path / "log", place)  # as if only this sector of a repeated write had reached the disk
    with reopened(store) as again:
        assert again.ring.last == START


@pytest.mark.parametrize("part", ["header", "changes"])
def test_a_damaged_frame_that_was_synced_is_no_torn_write(store: Store, part: str) -> None:
    frame = append(store, [Write(2, 0, b"synced")])
    store.ring.sync()
    append(store, [])
    spoil(store, frame[:20] if part == "header" else frame)
    assert not inspect(store.path).is_complete
    with pytest.raises(DamagedError, match="its log is damaged after position 0 of 1"):
        reopened(store)


@pytest.mark.parametrize("offset", [20, 4096 + 20])
def test_either_copy_of_the_header_suffices_and_restores_the_other(store: Store, offset: int) -> None:
    store.record_epoch(5, is_leading=True)
    store.record_epoch(7)
    store.record_epoch(6)
    for each in (offset, (offset + 4096) % 8192):
        flip(store.path / "log", each)
        with reopened(store) as again:
            assert (again.highest_epoch, again.led_epoch) == (7, 5)


def test_metadata_older_than_the_checkpoint_is_refused(store: Store) -> None:
    store.close()
    old = (store.path / "meta.db").read_bytes()
    with reopened(store) as again:
        commit(again, [])
        again.checkpoint()
    (store.path / "meta.db").write_bytes(old)
    with pytest.raises(DamagedError, match="before the checkpoint"):
        reopened(store)


def test_the_history_has_applied_terms_and_those_in_the_ring(store: Store) -> None:
    commit(store, [], epoch=1)
    commit(store, [], epoch=3)
    store.checkpoint()
    append(store, [], epoch=3)
    store.ring.append(frames.encode(store.ring.last, 3, 2**64 - 1, []))
    with reopened(store) as again:
        assert again.history() == [Term(1, 1, 7), Term(2, 3, 7), Term(4, 3, 2**64 - 1)]


def test_a_primarys_uncommitted_metadata_is_visible_but_never_stored(store: Store) -> None:
    for change in new_file(2, b"name", b"data"):
        store.meta.apply(change)
    assert store.meta.lookup(ROOT, b"name") == 2
    with reopened(store) as again:
        assert again.meta.lookup(ROOT, b"name") is None


def test_inode_numbers_are_not_used_again(store: Store) -> None:
    commit(store, [DropInode(store.meta.allocate_inode()), DropInode(9), file_inode(4, links=0)])
    store.checkpoint()
    with reopened(store) as again:
        assert (again.meta.allocate_inode(), again.meta.orphans(10)) == (10, [4])


def test_a_listing_keeps_its_place_while_names_change(store: Store) -> None:
    commit(store, [file_inode(2), file_inode(3), *(SetName(ROOT, name, 2) for name in (b"a", b"b", b"c", b"d"))])
    first_page = store.meta.entries_before(ROOT, 1 << 62, 2)
    commit(store, [RemoveName(ROOT, b"c"), SetName(ROOT, b"d", 3), SetName(ROOT, b"b", 3)])
    rest = store.meta.entries_before(ROOT, first_page[-1].cookie, 10)
    assert [entry[1:3] for entry in first_page + rest] == [(b"d", 2), (b"c", 2), (b"b", 3), (b"a", 2)]


def test_descriptors_are_bounded_and_empty_files_have_no_data_file(store: Store) -> None:
    before = len(list(Path("/proc/self/fd").iterdir()))
    for number in range(2, 602):
        commit(store, new_file(number, b"%d" % number, b"x" * (number % 2)))
    assert len(list(Path("/proc/self/fd").iterdir())) <= before + data_files.DESCRIPTORS_MAX
    assert len(list((store.path / "data").glob("*/*"))) == 300


def test_a_frame_that_meets_a_full_disk_is_applied_after_a_restart(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*arguments: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    append(store, new_file(2, b"name", b"data"))
    with monkeypatch.context() as patch, pytest.raises(DiskFullError):
        patch.setattr(os, "pwrite", refuse)
        commit_last(store)
    with reopened(store) as again:
        again.apply_next()
        assert again.read(2, 0, 100) == b"data"


def test_nothing_is_committed_after_sqlite_has_failed(store: Store) -> None:
    store.meta.query("PRAGMA max_page_count = 1")
    with pytest.raises(DiskFullError):
        commit(store, [SetName(ROOT, b"%200d" % each, 2) for each in range(100)])
    with pytest.raises(DiskError, match="closed database"):
        store.checkpoint()
