"""Unreferenced chunks are deleted and referenced ones never are, despite delays and failures."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trio
import trio.testing

from consensus.layout.change import Holder as Member
from consensus.layout.change import next_layout
from consensus.layout.table import COPIES
from consensus.log.disk import NoSpace
from daemon.base.changes import ChangeSignal
from mesh.errors import UnavailableError
from mesh.job import Jobs
from mesh.names import NodeId
from storage.chunks.chunks import ChunkCipher, name_of
from storage.chunks.lazy_store import LazyChunkStore
from storage.maintenance import repair as upkeep_module
from storage.maintenance.repair import KEPT_S, KNOWN_S, RETRY_S, RETURN_S, SWEEP_EVERY_S, RepairWorker
from storage.replication.chunk_calls import ChunksHeld
from storage.replication.placement import ChunkPlacement
from storage.replication.rendezvous import Holder
from storage.replication.throttle import Throttle
from tests.unit.storage.chunk_stores import chunk_store_at
from tests.unit.storage.fake_files import lone_uploads
from tests.unit.storage.keepers import keepers

MINUTE_S = 60.0
SEALED = ChunkCipher(b"k" * 32).encrypt(b"content").ciphertext
NAME = name_of(SEALED)


class Needed:
    """The index, as a sweep asks it."""

    def __init__(self) -> None:
        self.names: set[bytes] = set()
        self.takes_s = 0.0
        self.is_readable = True

    async def needed_chunks(self) -> set[bytes]:
        if not self.is_readable:
            raise UnavailableError("no node gave a piece of this file")
        found = set(self.names)
        await trio.sleep(self.takes_s)
        return found


async def barrier(*, deadline: float) -> int:
    return 1


def upkeep_of(store: LazyChunkStore, files: Needed, others: Any = None, **more: Any) -> RepairWorker:
    ledger: Any = SimpleNamespace(read_barrier=barrier)
    me = NodeId("a" * 52)
    told: dict[str, Any] = {
        "placement": lambda: ChunkPlacement(None, ()),
        "wait": trio.sleep_until,
        "throttle": Throttle(),
        "jobs": Jobs(),
        "note": lambda kind, text: None,
        **more,
    }
    return RepairWorker(me, store, others or Others(), files, lone_uploads(), ledger, **told)  # type: ignore[arg-type]


@pytest.mark.autojump
async def test_what_no_file_needs_for_long_goes(tmp_path: Path) -> None:
    store, files = chunk_store_at(tmp_path), Needed()
    repair_worker = upkeep_of(store, files)
    store.put(NAME, SEALED)
    assert await repair_worker.sweep() == 0
    await trio.sleep(KEPT_S - 1)
    assert await repair_worker.sweep() == 0
    store.put(NAME, SEALED)  # somebody uploads the same
    await trio.sleep(1)
    assert await repair_worker.sweep() == 0
    await trio.sleep(KEPT_S)
    assert await repair_worker.sweep() == 1
    assert not store.has([NAME])


@pytest.mark.autojump
async def test_an_object_that_was_finished_while_the_index_was_read_keeps_its_chunks(tmp_path: Path) -> None:
    store, files = chunk_store_at(tmp_path), Needed()
    repair_worker = upkeep_of(store, files)
    store.put(NAME, SEALED)
    assert await repair_worker.sweep() == 0
    await trio.sleep(KEPT_S - MINUTE_S)
    files.takes_s = 2 * MINUTE_S  # many large objects, whose lists come from far away
    async with trio.open_nursery() as nursery:
        nursery.start_soon(repair_worker.sweep)
        await trio.sleep(1)
        files.names.add(NAME)
    assert store.has([NAME])


@pytest.mark.autojump
async def test_a_file_that_cannot_be_read_is_told_and_keeps_no_other_one_from_having_copies(tmp_path: Path) -> None:
    """What a sweep met on its way to an object is needless for it, and was so for ever if no later one came through."""
    store, files, notes = chunk_store_at(tmp_path), Needed(), list[str]()
    repair_worker = upkeep_of(store, files, note=lambda kind, text: notes.append(kind))
    store.put(NAME, SEALED)
    await repair_worker.sweep()
    assert repair_worker.was_unreferenced(NAME)
    files.names.add(NAME)
    files.is_readable = False
    for _ in range(int(KNOWN_S / SWEEP_EVERY_S)):
        await trio.sleep(SWEEP_EVERY_S)
        assert await repair_worker.sweep() == 0
    assert not repair_worker.was_unreferenced(NAME)
    assert set(notes) == {"files.collect"}


class Others:
    """The other holders, who have nothing yet."""

    def __init__(self) -> None:
        self.given: list[NodeId] = []
        self.is_rationed = lambda node_id: False
        self.refused_by = lambda node_id: None
        self.only_copies = 0

    async def query(self, node_id: NodeId, names: Sequence[bytes], *, deadline: float) -> ChunksHeld:
        return ChunksHeld(tuple([node_id in self.given for _ in names]), agrees=True)

    async def store_on(self, node_id: NodeId, name: bytes, encrypted: bytes, *, deadline: float, kind: object) -> None:
        self.given.append(node_id)


@pytest.mark.autojump
async def test_an_object_on_its_way_during_a_sweep_has_its_copies_made_at_the_next_look(
    tmp_path: Path,
) -> None:
    store, files, others = chunk_store_at(tmp_path), Needed(), Others()
    holders = tuple([Holder(NodeId(name * 52), "") for name in "ab"])
    repair_worker = upkeep_of(store, files, others, placement=lambda: ChunkPlacement(None, holders))
    store.put(NAME, SEALED)
    await repair_worker.repair()
    assert not others.given, "no object needs it yet"
    files.names.add(NAME)
    await trio.sleep(RETRY_S)
    await repair_worker.repair()
    assert others.given == [holders[1].node_id]


@pytest.mark.autojump
async def test_a_full_disk_does_not_end_the_node(tmp_path: Path) -> None:
    store, looks, looked = chunk_store_at(tmp_path), 0, trio.Event()

    def names() -> Iterator[bytes]:
        nonlocal looks
        looks += 1
        if looks > SWEEP_EVERY_S / upkeep_module.SCAN_EVERY_S + 1:
            trio.from_thread.run_sync(looked.set)
        raise NoSpace("the disk is full")

    store.names = names  # type: ignore[method-assign]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(upkeep_of(store, Needed()).run)
        await looked.wait()
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_once_all_moves_have_ended_all_is_looked_through(tmp_path: Path) -> None:
    """Then what is not to be held here any more may go, and it may be most of what there is."""
    nodes = [Member(NodeId(name), 1, "") for name in ("one", "two")]
    settled = next_layout(None, nodes[:1], COPIES)
    moving = next_layout(settled, nodes, COPIES)
    tables = [settled, moving, moving, moving.finished(moving.moving())]
    rounds: list[int] = []

    async def next_table(until: float) -> None:
        await trio.lowlevel.checkpoint()
        if len(tables) == 1:
            looked.set()
            await trio.sleep_forever()
        tables.pop(0)

    looked = trio.Event()
    repair_worker = upkeep_of(
        chunk_store_at(tmp_path), Needed(), placement=lambda: ChunkPlacement(tables[0], ()), wait=next_table
    )

    async def repair() -> int:
        rounds.append(len(tables))
        return 0

    repair_worker.repair = repair  # type: ignore[method-assign]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(repair_worker.run)
        await looked.wait()
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert rounds == [4, 1]


@pytest.mark.autojump
async def test_a_node_without_pieces_does_not_open_the_index(tmp_path: Path) -> None:
    """In a mesh without files it would cost each node a megabyte, and five descriptors."""
    files = Needed()
    files.needed_chunks = None  # type: ignore[assignment,method-assign]  # whoever calls it fails
    assert await upkeep_of(chunk_store_at(tmp_path), files).sweep() == 0


async def test_repair_goes_on_with_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """To let go of a chunk takes room, too."""
    async with keepers(tmp_path, 4) as ((full, *others), mesh):
        encrypted = [ChunkCipher(b"k" * 32).encrypt(b"%d" % number).ciphertext for number in range(100)]
        chunks, placement = {name_of(each): each for each in encrypted}, mesh.placement(full.id)
        surplus, lone, *_ = sorted(name for name in chunks if full.id not in placement.holders(name))
        full.chunk_store.put(lone, chunks[lone])
        for keeper in (full, *others):
            keeper.chunk_store.put(surplus, chunks[surplus])
        tried = []

        def delete(name: bytes, *, generation: int) -> bool:
            tried.append(name)
            raise NoSpace("the disk is full")

        monkeypatch.setattr(full.chunk_store, "delete", delete)
        assert await full.repair_worker.repair() == 0
        assert tried == [surplus]
        assert all(keeper.holds(lone) for keeper in others)


@pytest.mark.autojump
async def test_it_is_looked_at_once_what_a_node_lacks_that_has_returned(tmp_path: Path) -> None:
    change_signal, present = ChangeSignal(), {(NodeId("other"), b"first start")}
    repair_worker = upkeep_of(
        chunk_store_at(tmp_path), Needed(), wait=change_signal.reader(), present=lambda: frozenset(present)
    )
    repair_worker.repair = repair = AsyncMock()  # type: ignore[method-assign]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(repair_worker.run)
        await trio.sleep(1000)
        for now, rounds in ((set(), 0), ({(NodeId("other"), b"second start")}, 1)):
            repair.reset_mock()
            present = now
            change_signal.notify()
            await trio.sleep(2 * RETURN_S)
            assert repair.await_count == rounds
        nursery.cancel_scope.cancel()
