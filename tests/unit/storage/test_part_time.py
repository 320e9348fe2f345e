"""Part-time nodes hold no partitions, count for no write, and keep an extra copy of every referenced chunk."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass, replace
from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from consensus.groups.liveness import WAKE_PART_TIME_EVERY_S, Liveness, Notice, WakeUp
from consensus.layout.state import LayoutState, Mirrored, Offer, for_layout
from consensus.layout.table import PARTITIONS
from consensus.ledger.ledger_entries import ChangeMember, ForPart
from mesh.errors import OutcomeUnknown, UnavailableError
from mesh.job import Jobs
from mesh.names import NodeId
from storage.chunks.chunks import CHUNK_BYTES
from storage.index.index_entries import MakeBucket
from storage.index.index_tables import open_index
from storage.index.indexes import Indexes
from storage.maintenance import mirror as mirror_module
from storage.maintenance.audit import ReplicaAudit
from storage.maintenance.mirror import Mirror
from storage.objects.incoming import Upload, streamed
from storage.objects.multipart import Multipart, UploadName
from storage.objects.service import Files
from storage.objects.uploads import PART_TIME_S, REQUEST_PART_TIME_S, Uploads
from storage.objects.versions import Versions
from storage.replication.placement import ChunkPlacement
from storage.replication.read_order import read_order
from storage.replication.redundancy import Redundancy
from storage.replication.throttle import Throttle
from tests.unit.consensus import test_layout_agreed as agreed
from tests.unit.consensus.test_layout_agreed import IDS, NODES, holders
from tests.unit.consensus.test_leader_duties import ledger
from tests.unit.consensus.test_ledger import soon
from tests.unit.consensus.test_ledger_state import member
from tests.unit.storage.fake_files import FakeLedger, fake_files
from tests.unit.storage.keepers import Keeper, Mesh, keepers
from tests.unit.storage.test_index_model import put
from tests.unit.storage.test_indexes import filers
from tests.unit.storage.test_placement import NAME, table

# --- the layout ---------------------------------------------------------------------------------------------------


def test_a_part_time_node_gets_partitions_only_once_it_is_always_on() -> None:
    mesh = agreed.Mesh(1)
    mesh.join(2, may_vote=False)
    mesh.settle()
    assert mesh.table.nodes == (IDS[1],)
    mesh.put(NODES[2])
    mesh.settle()
    assert holders(mesh) == {IDS[1], IDS[2]}


@pytest.mark.parametrize("count", [2, 3, 5])
def test_a_sleeping_holder_that_becomes_part_time_loses_its_partitions_at_once(count: int) -> None:
    mesh = agreed.Mesh(*range(1, count + 1))
    mesh.settle()
    mesh.here.remove(IDS[1])
    mesh.put(replace(NODES[1], may_vote=False))
    assert mesh.look()
    assert IDS[1] not in mesh.table.nodes


@pytest.mark.parametrize("is_moving", [False, True])
def test_the_only_holder_keeps_its_partitions_until_they_have_arrived(is_moving: bool) -> None:
    mesh = agreed.Mesh(1)
    mesh.settle()
    mesh.join(2)
    if is_moving:
        mesh.look()
        mesh.look(60)
    mesh.put(replace(NODES[1], may_vote=False))
    for _ in range(3):
        mesh.look(60)
    assert (holders(mesh), len(mesh.state.layout.awaited(IDS[2]))) == ({IDS[1]}, PARTITIONS)
    mesh.settle()
    assert holders(mesh) == {IDS[2]}


def test_a_report_keeps_the_time_of_the_last_complete_one_and_survives_a_snapshot() -> None:
    mesh = agreed.Mesh(1)
    assert mesh.state.layout.snapshot().startswith(b"\x93\xaflayout.snapshot\x01"), "older nodes can read it"
    mesh.say(2, Mirrored(5, 1000, 0, False))
    mesh.say(2, Mirrored(7, 0, 3, True))
    restored = LayoutState()
    restored.restore(mesh.state.layout.snapshot())
    assert restored.mirrored == {IDS[2]: Mirrored(7, 1000, 3, True)}


# --- writes and reads ---------------------------------------------------------------------------------------------


def test_a_part_time_node_takes_no_write_and_is_read_last_while_it_is_awake() -> None:
    server, laptop, reader = member(1).node_id, member(2).node_id, member(3).node_id
    placement = replace(ChunkPlacement.of(ledger(replace(member(2), may_vote=False))), table=table(server))
    assert (placement.slots(NAME), placement.handoff_nodes(NAME), placement.quorum_size(NAME)) == ((server,), (), 1)
    assert read_order(reader, NAME, placement, is_alive=lambda _: True, rtt_s=lambda _: 0.0) == [server, laptop]
    assert read_order(reader, NAME, placement, is_alive=lambda each: each == server, rtt_s=lambda _: 0.0) == [server]


async def test_a_part_time_node_does_not_count_as_a_second_copy_of_the_index(tmp_path: Path) -> None:
    async with filers(tmp_path, 3, voters=1) as (_, (one, two, laptop)):
        down = {two.member.node.id}
        for filer in (one, two, laptop):
            node, own = filer.member.node, filer.member.ledger
            await own.propose(for_layout(Offer(1, True)), deadline=soon())
            filer.indexes.redundancy = Redundancy(node.id, own, node.peers, is_alive=lambda each: each not in down)

        async def make_part_time(node_id: NodeId) -> None:
            await one.member.ledger.propose(
                replace(ChangeMember(node_id, *[None] * 8), may_vote=False), deadline=soon()
            )
            await laptop.member.ledger.read_barrier(deadline=soon())

        await make_part_time(laptop.member.node.id)
        for writer in (one, laptop):
            with pytest.raises(UnavailableError, match="cannot store a second copy"):
                await writer.change(MakeBucket("photos", "1"))
        await make_part_time(two.member.node.id)
        await one.change(MakeBucket("photos", "1"))
        await laptop.change(put("through the laptop", "1"))
        assert (await one.keys(), one.files.warnings()) == (["through the laptop"], [])


async def test_a_read_does_not_wait_for_a_quorum_that_is_known_to_be_lost(tmp_path: Path) -> None:
    async with filers(tmp_path, 2) as (_, (one, two)):
        own, other = one.member.ledger, two.member.node.id
        indexes = Indexes(own, one.groups, is_down=lambda each: each == other)
        assert await indexes.refresh_ledger() == 0, "gossip is wrong, because the other voter answers"
        own.quorum = lambda: SimpleNamespace(reached=(one.member.node.id,))  # a double of a silent link
        own.has_lease, own.read_barrier = bool, AsyncMock()
        assert await indexes.refresh_ledger() > 0
        own.read_barrier.assert_not_awaited()


def test_a_leader_wakes_part_time_observers_only_when_it_applies_entries() -> None:
    liveness = Liveness(IDS[1])
    liveness.set_neighbours([IDS[2]], [IDS[3]])
    assert liveness.next_deadline() == inf
    for now in (0.0, WAKE_PART_TIME_EVERY_S / 2, WAKE_PART_TIME_EVERY_S):
        liveness.note_applied(now, 7)
    assert liveness.take_output().send == ((IDS[3], Notice(WakeUp((7,)))),) * 2


@pytest.mark.autojump
@pytest.mark.parametrize(("seems_awake", "waited_s"), [(False, 0.0), (True, REQUEST_PART_TIME_S)])
async def test_garbage_collection_does_not_wait_for_a_sleeping_node(seems_awake: bool, waited_s: float) -> None:
    async def call(*_: object, deadline: float) -> None:
        await trio.sleep_until(deadline)
        raise UnavailableError("no answer")

    peers: Any = SimpleNamespace(call=call, register=lambda method, handler: None)
    uploads = Uploads(peers, peers, members=list, part_time=lambda: {IDS[2]: seems_awake}, boottime=trio.current_time)
    began = trio.current_time()
    assert await uploads.all_began_after() == began - PART_TIME_S
    assert trio.current_time() - began == pytest.approx(waited_s)


# --- extra copies -------------------------------------------------------------------------------------------------


@dataclass
class Pair:
    """A server and a laptop with real links and chunk stores. They share a double of the cluster state."""

    server: Keeper
    laptop: Keeper
    mesh: Mesh
    files: Files
    ledger: FakeLedger
    mirror: Mirror
    has_room: Mock

    async def put(self, key: str, size_bytes: int = 20_000, files: Files | None = None) -> list[bytes]:
        content = streamed(random.Random(f"{key}{self.ledger.applied}").randbytes(size_bytes))
        stored = await (files or self.files).put("books", key, content, Upload("text/plain"), change_s=30)
        return [name async for name in self.files.chunks_of(self.files.bucket("books"), stored.content)]

    async def report(self) -> Mirrored:
        await self.mirror.round()
        return self.mesh.layout.mirrored[self.laptop.id]

    def through_laptop(self) -> Files:
        def boottime() -> float:
            return self.ledger.slept_s

        uploads = Uploads(Mock(), Mock(), members=list, is_part_time=lambda: True, boottime=boottime)
        shared: Any = self.ledger
        return Files(shared, self.files.indexes, self.files._keys, self.laptop.objects, uploads, boottime=boottime)


@asynccontextmanager
async def pair_in(folder: Path) -> AsyncIterator[Pair]:
    async with keepers(folder, 2, holding=1) as ((server, laptop), mesh):
        mesh.others, mesh.part_time = mesh.others[:1], frozenset([laptop.id])
        files, shared, _ = fake_files(folder, server.objects)
        await files.make_bucket("books", deadline=inf)

        async def propose(entry: ForPart, *, deadline: float) -> None:
            mesh.say(laptop.id, entry)

        state, has_room = SimpleNamespace(layout=mesh.layout), Mock(return_value=True)
        own: Any = SimpleNamespace(state=state, leader=server.id, propose=propose, read_barrier=shared.read_barrier)
        laptop.repair_worker._files, laptop.repair_worker._ledger = files, own
        rest: Any = {"has_room": has_room, "now_ms": AsyncMock(return_value=1000), "throttle": Throttle()}
        mirror = Mirror(laptop.id, laptop.chunk_store, laptop.copies, files, own, jobs=Jobs(), **rest)
        yield Pair(server, laptop, mesh, files, shared, mirror, has_room)


@pytest.fixture
def eager(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mirror_module, "REPORT_EVERY_S", 0.0)


@pytest.mark.usefixtures("eager")
async def test_one_scan_is_followed_by_the_changes_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mirror_module, "pages_of", scans := Mock(wraps=mirror_module.pages_of))
    async with pair_in(tmp_path) as pair:
        names = await pair.put("old", CHUNK_BYTES + 1)
        assert await pair.report() == Mirrored(3, 1000, 0, False)
        scans.reset_mock()
        names += await pair.put("replaced")  # it becomes an old copy
        names += await pair.put("replaced")
        assert await pair.report() == Mirrored(5, 1000, 0, False)
        assert (sorted(pair.laptop.chunk_store.names()), scans.call_count) == (sorted(names), 0)
        pair.mirror._ledger.read_barrier = idle = pair.mirror._ledger.propose = AsyncMock()
        await pair.mirror.round()
        idle.assert_not_awaited()


@pytest.mark.usefixtures("eager")
async def test_parts_old_versions_and_new_encryptions_are_followed(tmp_path: Path) -> None:
    async with pair_in(tmp_path) as pair:
        await pair.report()
        await Versions(pair.files).set_versioning("books", on=True, deadline=inf)
        for _ in range(2):
            await pair.put("versioned")
        keys: Any = pair.files._keys
        keys.renew(keys.remove_a_node())
        with pair.files.index("books") as index:
            _, old = index.versions(pair.files.bucket("books"), limit=2)
        assert await pair.files.reencrypt("books", old.record, old.number, change_s=30)
        multipart = Multipart(pair.files)
        name = UploadName("books", "film", await multipart.start("books", "film", Upload("video/mp4"), deadline=inf))
        await multipart.put_part(*await multipart.find(name), 1, streamed(bytes(20_000)), Upload(""), change_s=30)
        assert (await pair.report()).missing == 0
        assert sorted(pair.laptop.chunk_store.names()) == sorted(pair.server.chunk_store.names())
        assert pair.laptop.chunk_store.statistics().chunks == 4


@pytest.mark.usefixtures("eager")
async def test_an_index_that_arrives_as_a_file_is_scanned(tmp_path: Path) -> None:
    async with pair_in(tmp_path) as pair:
        (name,) = await pair.put("novel")
        source, behind = pair.ledger.index, open_index(tmp_path / "behind", bytes(32))
        pair.ledger.index = pair.ledger.part = behind
        assert await pair.report() == Mirrored(0, 1000, 0, False)
        behind.restore(source.snapshot(source.applied))
        with closing(source.copier()()) as copy, closing(behind.receive()) as received:
            received.write(copy.read(0, copy.size_bytes))
            behind.prepare(received)()
        assert (await pair.report(), pair.laptop.holds(name)) == (Mirrored(3, 1000, 0, False), True)


@pytest.mark.usefixtures("eager")
async def test_too_many_changes_are_replaced_by_a_scan(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mirror_module, "QUEUED_BYTES_MAX", 500)
    async with pair_in(tmp_path) as pair:
        await pair.report()
        names = [name for number in range(5) for name in await pair.put(str(number))]
        assert not any(followed.entries for followed in pair.mirror._followed.values())
        assert (await pair.report()).missing == 0
        assert all(map(pair.laptop.holds, names))


@pytest.mark.usefixtures("eager")
async def test_a_full_disk_and_a_lost_chunk_are_reported_and_tried_again(tmp_path: Path) -> None:
    async with pair_in(tmp_path) as pair:
        await pair.report()
        pair.has_room.return_value = False
        (kept,), (lost,) = await pair.put("kept"), await pair.put("lost")
        assert await pair.report() == Mirrored(4, 1000, 2, True)
        pair.has_room.return_value = True
        pair.server.chunk_store.delete(lost)
        pair.mirror.retry()
        await pair.files.set_quota("books", 0, deadline=inf)
        assert await pair.report() == Mirrored(5, 1000, 1, False)
        await Versions(pair.files).remove("books", "lost", "null", deadline=inf)
        pair.mirror.retry()
        assert (await pair.report()).missing == 0
        assert pair.laptop.holds(kept)


async def test_catching_up_waits_while_the_relay_is_rationed(tmp_path: Path) -> None:
    async with pair_in(tmp_path) as pair:
        pair.laptop.copies.is_rationed = lambda node_id: True
        (name,) = await pair.put("novel")
        assert ((await pair.report()).missing, pair.laptop.holds(name)) == (1, False)
        pair.laptop.copies.is_rationed = lambda node_id: False
        pair.mirror.retry()
        await pair.mirror.round()
        assert pair.laptop.holds(name)


async def test_repair_returns_only_what_the_index_needs_and_keeps_the_copies(tmp_path: Path) -> None:
    async with pair_in(tmp_path) as pair:
        (needed,), (collected,) = await pair.put("needed"), await pair.put("collected")
        await pair.mirror.round()
        await pair.laptop.repair_worker.sweep()
        await Versions(pair.files).remove("books", "collected", "null", deadline=inf)
        for name in (needed, collected):
            pair.server.chunk_store.delete(name)
        await pair.laptop.repair_worker.repair()
        assert list(pair.server.chunk_store.names()) == [needed]
        assert pair.laptop.holds(needed)


async def test_an_audit_takes_a_last_copy_back_from_a_node_that_is_awake(tmp_path: Path) -> None:
    async with pair_in(tmp_path) as pair:
        server, awake = pair.server, list[NodeId]()
        (name,) = await pair.put("novel")
        await pair.mirror.round()
        nodes: Any = {"members": lambda: {server.id: 1}, "alive": lambda: [server.id], "part_time": lambda: awake}
        placement, peers = lambda: pair.mesh.placement(server.id), server.node.peers
        replica_audit = ReplicaAudit(
            pair.files, server.copies, peers, placement=placement, untrusted=tuple, jobs=Jobs(), note=Mock(), **nodes
        )
        assert (await replica_audit.audit()).short == 0
        server.chunk_store.delete(name)
        assert (await replica_audit.check_removal(pair.laptop.id)).left == 1
        awake.append(pair.laptop.id)
        assert (await replica_audit.check_removal(pair.laptop.id)).left == 0
        assert (server.holds(name), replica_audit.lost) == (True, 0)


@pytest.mark.parametrize("is_committed", [False, True], ids=["before the commit", "during the commit"])
@pytest.mark.parametrize("has_own_copy", [True, False])
async def test_an_upload_that_slept_is_acknowledged_only_with_its_chunks_on_the_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_committed: bool, has_own_copy: bool
) -> None:
    async with pair_in(tmp_path) as pair:
        files = pair.through_laptop()
        owner, step = (pair.ledger, "propose") if is_committed else (files, "write_chunks")
        original = getattr(owner, step)

        async def then_sleep(*arguments: Any, **keywords: Any) -> Any:
            result = await original(*arguments, **keywords)
            pair.ledger.slept_s += 3600
            for node in (pair.server,) if has_own_copy else (pair.server, pair.laptop):
                assert [node.chunk_store.delete(name) for name in list(node.chunk_store.names())] == [True]
            return result

        monkeypatch.setattr(owner, step, then_sleep)
        if has_own_copy:
            assert await pair.put("novel", files=files) == list(pair.server.chunk_store.names())
        else:
            with pytest.raises(OutcomeUnknown if is_committed else UnavailableError):
                await pair.put("novel", files=files)
            assert pair.files.bucket("books").objects == is_committed
