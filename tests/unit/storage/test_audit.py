"""The audit counts copies where they are stored, whatever the layout says."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from math import inf
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio
import trio.testing

from consensus.log.disk import NoSpace
from mesh.errors import UnavailableError
from mesh.job import Jobs
from mesh.names import NodeId
from storage.chunks.chunks import CHUNK_BYTES, ChunkCipher, name_of
from storage.index.indexes import Indexes
from storage.maintenance.audit import ReplicaAudit
from storage.objects.incoming import Upload, streamed
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.keepers import Keeper, Mesh, keepers


@dataclass
class Kept:
    """One object of two chunks, on the first three nodes."""

    nodes: list[Keeper]
    mesh: Mesh
    replica_audit: ReplicaAudit
    names: list[bytes]
    notes: list[str]
    members: dict[NodeId, int]

    def lose(self, *numbers: int) -> None:
        for number in numbers:
            for name in self.names:
                self.nodes[number].chunk_store.delete(name)


@asynccontextmanager
async def kept_by(folder: Path, count: int) -> AsyncIterator[Kept]:
    async with keepers(folder, count, holding=3) as (nodes, mesh):
        me, notes = nodes[0], list[str]()
        files, _, _ = fake_files(folder, me.objects)
        await files.make_bucket("books", deadline=inf)
        content = streamed(random.Random(1).randbytes(CHUNK_BYTES + 1000))
        stored = await files.put("books", "novel", content, Upload("text/plain"), change_s=30)
        names = [name async for name in files.chunks_of(files.bucket("books"), stored.content)]
        with trio.fail_after(60):
            while me.copies.late_bytes or not all(node.holds(name) for node in nodes[:3] for name in names):
                await trio.testing.wait_all_tasks_blocked(0.01)
        members = {node.id: 1 for node in nodes}
        replica_audit = ReplicaAudit(
            files,
            me.copies,
            me.node.peers,
            placement=lambda: mesh.placement(me.id),
            members=lambda: members,
            alive=lambda: [node.id for node in nodes if node.id not in mesh.away],
            untrusted=tuple,
            jobs=Jobs(),
            note=lambda kind, text: notes.append(text),
        )
        yield Kept(nodes, mesh, replica_audit, names, notes, members)


async def test_an_object_without_copies_is_named_once_and_not_in_the_log(tmp_path: Path) -> None:
    async with kept_by(tmp_path, 3) as kept:
        for number, (short, lost) in enumerate([(2, 0), (2, 0), (0, 1)]):
            kept.lose(number)
            count = await kept.replica_audit.audit()
            assert (count.objects, count.chunks, count.short, count.lost) == (1, 2, short, lost)
        assert count.named == [("books", "novel", -1)]
        await kept.replica_audit.audit()
        (note,) = kept.notes
        assert "books" not in note and "novel" not in note


async def test_a_holder_that_missed_chunks_gets_them_before_another_one_goes(tmp_path: Path) -> None:
    async with kept_by(tmp_path, 3) as kept:
        kept.lose(0)
        assert (await kept.replica_audit.check_removal(kept.nodes[1].id)).left == 0
        assert all(map(kept.nodes[0].holds, kept.names))


async def test_of_two_that_were_spared_the_second_is_counted_again_when_the_first_has_gone(tmp_path: Path) -> None:
    async with kept_by(tmp_path, 3) as kept:
        staying, first, second = kept.nodes
        kept.mesh.others = kept.mesh.others[:1]
        assert not (await kept.replica_audit.check_removal(first.id)).left
        assert first.id in (await kept.replica_audit.check_removal(second.id)).relies_on, (
            "or both could go at the same moment"
        )
        kept.lose(0, 1)  # as what was put since, on those two alone
        del kept.members[first.id]
        assert not (await kept.replica_audit.check_removal(second.id)).left
        assert all(map(staying.holds, kept.names))


def spoil(kept: Kept, number: int, how: str) -> None:
    """The large chunk, behind the back of the node's index."""
    (file,) = kept.nodes[number].chunk_store._folder.glob("??/*")
    if how == "gone":
        file.unlink()
    else:
        file.write_bytes(file.read_bytes()[:-4] + b"rot!")


@pytest.mark.parametrize("how", ["gone", "rotten"])
async def test_the_last_good_copy_is_handed_over_whatever_others_believe_to_have(tmp_path: Path, how: str) -> None:
    async with kept_by(tmp_path, 3) as kept:
        for number in (0, 2):
            spoil(kept, number, how)
        assert not (await kept.replica_audit.check_removal(kept.nodes[1].id)).left
        assert all(kept.nodes[number].chunk_store.get(name) for number in (0, 2) for name in kept.names)


@pytest.mark.parametrize("how", ["gone", "rotten"])
async def test_who_has_all_copies_read_is_told_of_those_that_cannot_be(tmp_path: Path, how: str) -> None:
    async with kept_by(tmp_path, 3) as kept:
        for number, told in enumerate([(1, 0), (1, 0), (0, 1)]):
            spoil(kept, number, how)
            count = await kept.replica_audit.audit(readers=lambda having, _: having)
            assert (count.short, count.lost, len(count.answering)) == (*told, 3)


async def test_who_was_stopped_is_not_spared_for_rotten_copies(tmp_path: Path) -> None:
    async with kept_by(tmp_path, 3) as kept:
        for number in (0, 2):
            spoil(kept, number, "rotten")
        kept.mesh.away.add(kept.nodes[1].id)
        assert (await kept.replica_audit.check_removal(kept.nodes[1].id)).left == 1


@pytest.mark.parametrize("news", ["a count", "a start"])
async def test_who_was_spared_is_counted_again_after_news_of_the_others(tmp_path: Path, news: str) -> None:
    async with kept_by(tmp_path, 3) as kept:
        assert not (await kept.replica_audit.check_removal(kept.nodes[1].id)).left
        kept.lose(0)
        if news == "a count":
            await kept.replica_audit.audit()
        else:
            kept.members[kept.nodes[0].id] += 1
        assert not (await kept.replica_audit.check_removal(kept.nodes[1].id)).left
        assert all(map(kept.nodes[0].holds, kept.names))


async def test_who_stood_in_hands_over_what_no_table_gives_it(tmp_path: Path) -> None:
    async with kept_by(tmp_path, 4) as kept:
        *holders, stand_in = kept.nodes
        for name in kept.names:
            stand_in.chunk_store.put(name, holders[0].chunk_store.get(name))
        kept.lose(0, 1, 2)
        assert (await kept.replica_audit.check_removal(stand_in.id)).left == 0
        assert [sum(each.holds(name) for each in holders) for name in kept.names] == [2, 2]


async def test_nobody_is_spared_while_others_have_no_room(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse() -> None:
        raise NoSpace("the disk is full")

    async with kept_by(tmp_path, 3) as kept:
        kept.lose(0)
        monkeypatch.setattr(kept.nodes[0].copies, "_check_copy", refuse)
        assert [(await kept.replica_audit.check_removal(kept.nodes[1].id)).left for _ in range(2)] == [2, 2]


async def test_who_is_away_is_spared_only_as_long_as_those_are_here_who_have_its_chunks(tmp_path: Path) -> None:
    async with kept_by(tmp_path, 3) as kept:
        kept.lose(0)
        kept.mesh.away.add(kept.nodes[1].id)
        assert (await kept.replica_audit.check_removal(kept.nodes[1].id)).left == 0
        kept.mesh.away.add(kept.nodes[2].id)
        assert (await kept.replica_audit.check_removal(kept.nodes[1].id)).left == 2


async def test_an_object_whose_list_of_chunks_is_gone_is_lost(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("storage.objects.objects.INLINE_REFS_MAX", 1)
    async with kept_by(tmp_path, 3) as kept:
        assert (await kept.replica_audit.audit()).chunks == 3
        kept.lose(0, 1, 2)
        assert (await kept.replica_audit.audit()).lost == 1
        assert not (await kept.replica_audit.check_removal(kept.nodes[1].id)).left, "nothing more is lost with it"


async def test_the_only_one_who_answers_is_not_spared(tmp_path: Path) -> None:
    async with kept_by(tmp_path, 3) as kept:
        kept.mesh.away |= {node.id for node in kept.nodes[1:]}
        assert (await kept.replica_audit.check_removal(kept.nodes[0].id)).left == 2


async def test_those_who_drain_together_rely_on_who_stays_and_not_on_each_other(tmp_path: Path) -> None:
    async with kept_by(tmp_path, 4) as kept:
        kept.mesh.others = kept.mesh.others[3:]
        assert not (await kept.replica_audit.check_removal(kept.nodes[1].id)).left
        assert all(map(kept.nodes[3].holds, kept.names))


async def test_an_old_index_spares_nobody_who_answers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with kept_by(tmp_path, 3) as kept:
        monkeypatch.setattr(Indexes, "refresh_all", AsyncMock(return_value={7: 30.0}))
        assert (await kept.replica_audit.audit()).stale == [7]
        with pytest.raises(UnavailableError, match="group 7"):
            await kept.replica_audit.check_removal(kept.nodes[1].id)


async def test_a_chunk_is_fetched_from_one_that_stood_in_and_drains_now(tmp_path: Path) -> None:
    async with keepers(tmp_path, 4, holding=0) as ((reader, *_, leaving), mesh):
        mesh.give_to([each.node_id for each in mesh.others], draining=[leaving.id])
        mesh.others = mesh.others[:3]
        encrypted = ChunkCipher(bytes(32)).encrypt(b"content").ciphertext
        leaving.chunk_store.put(name_of(encrypted), encrypted)
        assert await reader.copies.fetch(name_of(encrypted), deadline=trio.current_time() + 30) == encrypted
