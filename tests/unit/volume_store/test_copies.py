"""Copies between stores, and how damage is found and repaired."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from mesh.errors import DamagedError, ProtocolError
from scheduler.volumes.store import copying, tables
from scheduler.volumes.store.changes import ROOT, DropInode, RemoveName, SetLength, SetXattr, Write
from scheduler.volumes.store.checksums import CHUNK_BYTES
from scheduler.volumes.store.copying import CopyReceiver, CopySender
from scheduler.volumes.store.data_files import path_of
from scheduler.volumes.store.scrub import Comparer
from scheduler.volumes.store.store import Store
from tests.unit.volume_store.model import (
    GROUP,
    append,
    commit,
    copy,
    file_inode,
    flip,
    follow,
    new_file,
    new_store,
    scrubbed,
    transfer,
)

pytestmark = pytest.mark.usefixtures("no_syncs")

DATA = os.urandom(8 * CHUNK_BYTES)


@pytest.fixture
def primary(tmp_path: Path) -> Iterator[Store]:
    with closing(new_store(tmp_path / "primary", ring_bytes=2 << 20)) as store:
        commit(store, [*new_file(2, b"big", DATA), *new_file(3, b"small", b"text")])
        store.checkpoint()
        yield store


@pytest.fixture
def empty(tmp_path: Path) -> Iterator[Store]:
    with closing(new_store(tmp_path / "follower", is_empty=True, ring_bytes=2 << 20)) as store:
        yield store


@pytest.fixture
def follower(primary: Store, empty: Store) -> Store:
    copy(primary, empty)
    return empty


def data_file(store: Store, inode: int) -> Path:
    return Path(path_of(store.path / "data", inode))


def first_messages(store: Store, since: int) -> tuple[bytes, bytes]:
    with closing(CopySender(store, since)) as sender:
        return sender.next_message(), sender.next_message()


def send_all(source: Store, receiver: CopyReceiver) -> list[bytes]:
    with closing(CopySender(source, -1)) as sender:
        return list(transfer(sender, receiver))


def compare(primary: Store, follower: Store) -> str:
    comparer = Comparer(primary)
    while not comparer.passes:
        commit(primary, [comparer.next()])
    follow(follower, primary)
    return follower.difference


def test_a_returning_member_gets_only_the_changed_chunks(primary: Store, follower: Store) -> None:
    commit(primary, [Write(2, 3 * CHUNK_BYTES + 5, b"new"), RemoveName(ROOT, b"small"), DropInode(3)])
    primary.checkpoint()
    assert CHUNK_BYTES < copy(primary, follower) < CHUNK_BYTES + 3000
    assert data_file(follower, 2).read_bytes() == data_file(primary, 2).read_bytes()
    assert not data_file(follower, 3).exists()


def test_a_truncation_followed_by_growth_leaves_a_hole(primary: Store, follower: Store) -> None:
    commit(primary, [SetLength(2, 100), Write(2, 7 * CHUNK_BYTES, b"end"), file_inode(2, 7 * CHUNK_BYTES + 3)])
    primary.checkpoint()
    copy(primary, follower)
    assert follower.read(2, 0, len(DATA)).rstrip(b"\0") == DATA[:100].ljust(7 * CHUNK_BYTES, b"\0") + b"end"
    assert data_file(follower, 2).stat().st_blocks * 512 <= 3 * CHUNK_BYTES


def test_a_store_is_incomplete_until_it_has_the_frames_of_its_copy(primary: Store, empty: Store) -> None:
    with pytest.raises(ProtocolError, match="needs a copy"):
        append(empty, [])
    commit(primary, [Write(3, 0, b"more")])
    receiver = CopyReceiver(empty)
    send_all(primary, receiver)
    receiver.flush()
    receiver.finish()
    empty.close()
    with closing(Store.open(empty.path, GROUP)) as again:
        assert (again.needs_copy, again.is_complete) == (False, False)
        follow(again, primary)
        assert again.is_complete


def test_a_damaged_misplaced_or_insufficient_copy_is_refused(primary: Store, empty: Store) -> None:
    begin, rows = first_messages(primary, -1)
    for wrong in (rows, begin[:-1], first_messages(primary, 1)[0], b""):
        with closing(CopyReceiver(empty)) as receiver, pytest.raises(ProtocolError):
            receiver.receive(wrong)


def test_messages_are_bounded(primary: Store, empty: Store) -> None:
    for number in range(40):
        commit(primary, [SetXattr(2, b"user.%d" % number, bytes(64 << 10)), Write(2, number << 16, DATA[:65536])])
    primary.checkpoint()
    with closing(CopyReceiver(empty)) as receiver:
        assert max(map(len, send_all(primary, receiver))) < copying.MESSAGE_BYTES_MAX


def test_messages_are_bounded_if_chunks_grow_after_their_question(primary: Store, empty: Store) -> None:
    commit(primary, [Write(2, number << 16, b"x") for number in range(8, 60)])
    primary.checkpoint()
    with closing(CopySender(primary, -1)) as sender, closing(CopyReceiver(empty)) as receiver:
        for message in transfer(sender, receiver):
            assert len(message) < copying.MESSAGE_BYTES_MAX
            if sender.is_waiting:
                for number in range(8, 60):
                    commit(primary, [Write(2, number << 16, DATA[:CHUNK_BYTES])])
    assert data_file(empty, 2).read_bytes() == data_file(primary, 2).read_bytes()


def test_a_repeated_copy_leaves_out_the_chunks_that_have_arrived(primary: Store, empty: Store) -> None:
    with closing(CopyReceiver(empty)) as receiver:
        send_all(primary, receiver)
    empty.close()
    commit(primary, [Write(2, 0, b"changed")])
    primary.checkpoint()
    flip(data_file(empty, 2), 5 * CHUNK_BYTES)
    with closing(Store.open(empty.path, GROUP)) as again:
        assert again.needs_copy
        assert 2 * CHUNK_BYTES < copy(primary, again) < 2 * CHUNK_BYTES + 3000
        assert again.read(2, 0, len(DATA)) == b"changed" + DATA[7:]


def test_an_answer_without_a_question_is_refused(primary: Store) -> None:
    with closing(CopySender(primary, -1)) as sender, pytest.raises(ProtocolError):
        sender.take_answer(b"\x90")


def test_a_scrub_finds_damage_that_a_write_nearby_does_not_hide(primary: Store, follower: Store) -> None:
    flip(data_file(primary, 2), CHUNK_BYTES + 10_000)
    commit(primary, [Write(2, CHUNK_BYTES, b"nearby")])
    assert scrubbed(primary) == {(2, 1)}
    assert not primary.content.repair(2, 1, bytes(CHUNK_BYTES))
    assert primary.content.repair(2, 1, follower.content.read_chunk(2, 1))  # although the follower lacks that write
    assert primary.read(2, CHUNK_BYTES, CHUNK_BYTES) == b"nearby" + DATA[CHUNK_BYTES + 6 : 2 * CHUNK_BYTES]
    assert not scrubbed(primary)


@pytest.mark.parametrize("change", [Write(2, 5000, b"same block"), SetLength(2, 5000)])
def test_a_change_to_a_damaged_block_leaves_it_unreadable_and_repairable(
    primary: Store, follower: Store, change: Write | SetLength
) -> None:
    flip(data_file(follower, 2), 4500)
    commit(primary, [change])
    follow(follower, primary)
    assert follower.content.damaged == {(2, 0)}
    assert follower.read(2, 1, 4095) == DATA[1:4096]
    with pytest.raises(DamagedError, match="block at byte 4096"):
        follower.read(2, 1, 4096)
    assert follower.content.repair(2, 0, primary.content.read_chunk(2, 0))
    assert follower.read(2, 0, len(DATA)) == primary.read(2, 0, len(DATA))
    assert not compare(primary, follower)


def test_only_a_write_of_the_whole_block_ends_its_damage(primary: Store) -> None:
    flip(data_file(primary, 2), 0)
    flip(data_file(primary, 2), 4000)
    commit(primary, [Write(2, 0, b"part")])
    assert scrubbed(primary) == {(2, 0)}
    commit(primary, [Write(2, 0, DATA[:4096])])
    assert not scrubbed(primary)


@pytest.mark.parametrize("length", [None, 2 * CHUNK_BYTES + 4096])
def test_a_lost_or_shortened_data_file_is_not_read_as_zeros(primary: Store, length: int | None) -> None:
    primary.content.files.close()
    if length is None:
        data_file(primary, 2).unlink()
    else:
        os.truncate(data_file(primary, 2), length)
    with pytest.raises(DamagedError):
        primary.read(2, 2 * CHUNK_BYTES, 8192)


def test_a_copy_does_not_hide_a_damaged_chunk(primary: Store, empty: Store) -> None:
    flip(data_file(primary, 2), 10)
    copy(primary, empty)
    assert primary.content.damaged == empty.content.damaged == {(2, 0)}
    empty.content.damaged.clear()
    assert scrubbed(empty) == {(2, 0)}


def test_a_copy_keeps_the_receivers_good_block(primary: Store, follower: Store) -> None:
    flip(data_file(primary, 2), 10)
    flip(data_file(follower, 2), 10_000)
    follower.require_whole_copy()
    copy(primary, follower)
    assert follower.read(2, 0, len(DATA)) == DATA
    assert not scrubbed(follower)


def test_a_damaged_row_is_neither_used_nor_copied(primary: Store, empty: Store) -> None:
    primary.meta.query("UPDATE inodes SET size = 1 WHERE number = 2")
    primary.checkpoint()
    for action in (lambda: primary.meta.inode(2), lambda: scrubbed(primary), lambda: first_messages(primary, -1)):
        with pytest.raises(DamagedError):
            action()


def test_equal_stores_compare_as_equal(primary: Store, follower: Store) -> None:
    for number in range(4, 2 * tables.INODES.rows_per_step):
        commit(primary, new_file(number, b"%d" % number, b""))
    assert not compare(primary, follower)


@pytest.mark.parametrize("table", ["names", "chunks"])
def test_a_comparison_finds_what_checksums_cannot_and_a_whole_copy_repairs_it(
    primary: Store, follower: Store, table: str
) -> None:
    if table == "names":
        follower.meta.apply(RemoveName(ROOT, b"small"))
    else:
        follower.content.write(3, 0, b"n")
    assert f"the table {table} differs" in compare(primary, follower)
    assert not scrubbed(follower)
    follower.require_whole_copy()
    copy(primary, follower)
    assert not compare(primary, follower)
    assert follower.read(3, 0, 10) == data_file(primary, 3).read_bytes()
