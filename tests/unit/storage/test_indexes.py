"""Where the index of a bucket lies, with real ledgers and groups on the loopback."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from consensus.fsm.consistency_checks import ConsistencyChecker
from consensus.fsm.parts import StoredPart
from consensus.fsm.sqlite_part import SqlitePart
from consensus.groups import liveness, reconciler, service, sleeping
from consensus.groups.directory import GroupRecord
from consensus.groups.service import Groups
from consensus.ledger.clone_checks import mark_of
from consensus.ledger.ledger_entries import RotateKey
from consensus.ledger.records import KeyGeneration, KeyShare
from consensus.proposals.outcomes import Quorum
from consensus.replica.group_effects import GroupConfig
from mesh.errors import FreecloudError, MissingError, NoQuorumError, UnavailableError
from mesh.job import Jobs
from storage.index.index_entries import Change, Content, MakeBucket
from storage.index.index_rules import part_of
from storage.index.index_tables import IndexTables, open_index
from storage.index.indexes import Indexes, slot_of
from storage.maintenance.expiry import Expirer
from storage.maintenance.rekey import Rekey
from storage.objects.service import Files
from tests.unit.consensus.test_ledger import LedgerNode, Mesh, mesh_of, soon, wall_ms
from tests.unit.storage.test_index_in_the_ledger import with_index
from tests.unit.storage.test_index_model import put

SLOT = slot_of("photos")


class Filer:
    """A node with its groups."""

    def __init__(self, member: LedgerNode) -> None:
        self.member, node = member, member.node
        self.part: SqlitePart[IndexTables]
        self.groups = Groups(
            mark_of(node.id, member.boot),
            member.ledger,
            node.peers,
            node.server,
            open_part=self._open,
            config=GroupConfig(),
            rng=random.Random(node.id),
            wall_ms=wall_ms,
        )
        self.indexes = Indexes(member.ledger, self.groups)
        self.bucket_keys = Mock(generations=lambda bucket_id: (2, 1), forget=AsyncMock())
        self.files = Files(member.ledger, self.indexes, self.bucket_keys, Mock(), Mock(), boottime=trio.current_time)
        self.rekey = Rekey(self.files, member.ledger, self.bucket_keys, Jobs(), Mock(), Mock())

    def _open(self, record: GroupRecord) -> SqlitePart[IndexTables]:
        name = part_of(record.slot)
        self.part = open_index(self.member.home / name, bytes(32), name=name)
        return self.part

    async def change(self, change: Change, key_generation: int = 0) -> None:
        await self.indexes.change("photos", change, key_generation=key_generation, deadline=soon())

    async def keys(self) -> list[str]:
        await self.indexes.refresh("photos")
        with self.indexes.of("photos") as index:
            return [version.record.key for _, version in index.all_versions(limit=100)]


@asynccontextmanager
async def filers(folder: Path, count: int, *, voters: int = 3) -> AsyncIterator[tuple[Mesh, list[Filer]]]:
    async with mesh_of(folder, count, voters=min(count, voters), state=with_index) as mesh:
        made = [Filer(member) for member in mesh.members]
        async with trio.open_nursery() as nursery:
            for filer in made:
                await nursery.start(filer.groups.run)
            yield mesh, made
            nursery.cancel_scope.cancel()


async def test_a_node_that_was_away_finds_a_bucket_in_a_group_that_is_new_to_it(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 2, voters=1, state=with_index) as mesh, trio.open_nursery() as nursery:
        first, away = Filer(mesh.members[0]), mesh.members[1]
        await nursery.start(first.groups.run)
        await away.stop()
        with pytest.raises(MissingError):
            await first.change(put("a", "1"))
        assert not first.groups.hosted, "only a new bucket founds one"
        await first.change(MakeBucket("photos", "1"))
        await first.change(put("a", "1"))
        await away.start(mesh.nursery)
        late = Filer(away)
        await nursery.start(late.groups.run)
        assert await late.keys() == ["a"]
        nursery.cancel_scope.cancel()


async def test_a_group_takes_nothing_under_a_retired_key(tmp_path: Path) -> None:
    async with filers(tmp_path, 1) as (_, (one,)):
        await one.change(MakeBucket("photos", "1"))
        for generation in (1, 2):
            shares = (KeyShare("data", generation, one.member.node.id, b"s"),)
            key = KeyGeneration("data", generation, wall_ms(), shares, False)
            await one.member.ledger.propose(RotateKey(key), deadline=soon())
            assert await one.indexes.retire_keys("photos", deadline=soon()) == generation
            await one.change(put(str(generation), "1"), generation)
        with pytest.raises(FreecloudError) as refusal:
            await one.change(put("late", "1"), 1)
        assert refusal.value.stable_code == "key.old"
        assert await one.keys() == ["1", "2"]


async def test_a_row_that_was_changed_in_one_copy_of_a_group_is_found(tmp_path: Path) -> None:
    told, found = [], trio.Event()

    def diverged(filer: Filer, part: StoredPart, why: str) -> None:
        told.append((filer, part.name))
        found.set()

    async with filers(tmp_path, 3) as (mesh, all_three):
        await all_three[0].change(MakeBucket("photos", "1"))
        await all_three[0].change(put("a", "1"))
        for filer in all_three:
            node, tell = filer.member.node, partial(diverged, filer)
            checks = ConsistencyChecker(
                node.id, filer.member.ledger, node.peers, node.server, diverged=tell, groups=filer.groups
            )
            mesh.nursery.start_soon(checks.run)
            assert await filer.keys() == ["a"]
        state = all_three[1].part._state
        with state.batch():
            state.run("DELETE FROM objects WHERE key = ?", (b"a",))
        await checks.propose(part_of(SLOT))
        with trio.fail_after(20):
            await found.wait()
        assert told == [(all_three[1], part_of(SLOT))]


async def test_an_idle_group_closes_its_file_each_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "CLOSE_AFTER_S", 0.05)
    async with filers(tmp_path, 1) as (_, (one,)):
        await one.change(MakeBucket("photos", "1"))
        await one.change(put("a", "1"))
        rest, (tell, rested) = one.part.close_file, trio.open_memory_channel[None](10)
        monkeypatch.setattr(one.part, "close_file", lambda: (rest(), tell.send_nowait(None)))
        for _ in range(2):
            with trio.fail_after(20):
                await rested.receive()
            assert one.part._state._connection is None
            with one.indexes.of("photos") as index:
                assert len(list(index.all_versions(limit=10))) == 1


async def test_a_copy_is_left_old_for_lost_voters_not_for_an_election(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with filers(tmp_path, 1) as (_, (one,)):
        await one.change(MakeBucket("photos", "1"))
        hosted, me, failure = one.groups.hosted[SLOT], (one.member.node.id,), NoQuorumError("nobody leads")
        monkeypatch.setattr(hosted, "has_lease", lambda: False)
        monkeypatch.setattr(hosted.group, "age", lambda now: 77.0)
        for reached, age_s in ((me, 0), ((), 77)):
            monkeypatch.setattr(hosted, "quorum", partial(Quorum, me, reached, False, False))
            monkeypatch.setattr(hosted, "read_barrier", AsyncMock(side_effect=[failure, 1, failure, 1]))
            assert await one.indexes.refresh("photos") == 0, "a change never goes by an old copy"
            assert await one.indexes.refresh("photos", allow_stale=True) == age_s


async def test_an_index_that_is_being_fetched_holds_up_nothing_in_other_groups(tmp_path: Path) -> None:
    async with filers(tmp_path, 1) as (_, (one,)):
        for name in ("books", "photos"):
            await one.indexes.change(name, MakeBucket(name, name), deadline=soon())
        one.groups.hosted[SLOT].part = Mock(SqlitePart, applied=0, required_entry=object())
        assert ([each.name for each in one.indexes.available_buckets()], one.indexes.unavailable()) == (
            ["books"],
            [SLOT],
        )
        await Expirer(one.files, one.member.ledger, AsyncMock(), Jobs(), Mock(), boottime=trio.current_time).round()
        assert await one.rekey._finish_bucket("books")
        assert not await one.rekey._finish_bucket("photos"), "it must not be taken for removed"
        with pytest.raises(UnavailableError):
            await one.files.needed_chunks()


async def test_an_observer_that_slept_throws_away_no_chunk_and_no_key_of_what_it_has_missed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sleeping, "OBSERVER_IDLE_S", 0.1)
    monkeypatch.setattr(liveness, "COMPARE_EVERY_S", 1e9)

    async def put_unheard(byte: bytes) -> None:
        """Under the first key; all of its chunk's name is this byte."""
        while not hosted.group.is_asleep:
            await observer.groups.wait_change(soon())
        await writer.change(replace(put(byte.decode(), "1"), content=Content(5, 0, byte * 72, 1)))
        with pytest.raises(MissingError):
            observer.files.find("photos", byte.decode())

    async with filers(tmp_path, 4) as (mesh, (writer, *_, observer)):
        monkeypatch.setattr(reconciler, "desired_voters", lambda slot, ledger, voters: voters)
        await writer.change(MakeBucket("photos", "1"))
        for generation in (1, 2):
            shares = tuple(KeyShare("data", generation, member.node.id, b"s") for member in mesh.members)
            key = KeyGeneration("data", generation, wall_ms(), shares, False)
            await writer.member.ledger.propose(RotateKey(key), deadline=soon())
        assert await observer.keys() == []
        hosted = observer.groups.hosted[SLOT]
        await observer.rekey.delete_unused_keys()
        assert observer.bucket_keys.forget.await_count == 1, "the first key opens nothing so far"
        await put_unheard(b"a")
        await observer.rekey.delete_unused_keys()
        assert observer.bucket_keys.forget.await_count == 1
        await put_unheard(b"b")
        assert b"b" * 32 in await observer.files.needed_chunks()
        monkeypatch.setattr(hosted, "read_barrier", AsyncMock(side_effect=NoQuorumError("it is cut off")))
        with pytest.raises(NoQuorumError):
            await observer.files.needed_chunks()
