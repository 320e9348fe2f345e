"""The index of files as a part of real ledgers, when its file is lost, damaged, or far behind."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest
import trio

from consensus.fsm.consistency_checks import ConsistencyChecker
from consensus.fsm.parts import StoredPart
from consensus.fsm.sqlite_part import RESULT_TABLES, SqlitePart
from consensus.fsm.sqlite_state import SqliteState
from consensus.fsm.state_head import Tables
from consensus.ledger.ledger_entries import ForPart
from consensus.ledger.ledger_facts import Context
from consensus.ledger.ledger_state import LedgerState
from mesh.errors import UpgradeNeeded
from mesh.names import NodeId
from storage.index.index_entries import FILES, Change, DeleteObject, MakeBucket
from storage.index.index_rules import PART
from storage.index.index_tables import IndexTables, open_index, open_ledger_index
from tests.unit.consensus.test_ledger import LedgerNode, Mesh, mesh_of, propose, soon
from tests.unit.consensus.test_ledger_state import code
from tests.unit.storage.test_index_model import put

OBJECTS = 120
"""More than the ledger applies between two snapshots, twice."""


def with_index(home: Path) -> LedgerState:
    return LedgerState(parts=[open_index(home / "parts", bytes(32))])


def index_of(member: LedgerNode) -> SqlitePart[IndexTables]:
    part = member.ledger.state.part(PART)
    assert isinstance(part, SqlitePart)
    return part


async def change(member: LedgerNode, wanted: Change) -> None:
    await member.ledger.propose(ForPart(PART, FILES.encode(wanted)), deadline=soon())


async def fill(member: LedgerNode) -> None:
    await change(member, MakeBucket("photos", "1"))
    for number in range(OBJECTS):
        await change(member, put(f"{number:03}", str(number)))
    await change(member, DeleteObject("photos", "007", ()))


async def keys(member: LedgerNode) -> list[str]:
    """Once it is as new as any finished write."""
    await member.ledger.read_barrier(deadline=soon(60))
    with index_of(member).reading() as index:
        return [version.record.key for _, version in index.all_versions(limit=10_000)]


async def test_who_watches_the_ledger_hears_nothing_of_objects(tmp_path: Path) -> None:
    """A dozen tasks would look at all that they know with each small file."""
    async with mesh_of(tmp_path, 1, voters=1, state=with_index) as mesh:
        member = mesh.members[0]
        await change(member, MakeBucket("photos", "1"))
        async with member.ledger.watch() as changes:
            await propose(member.ledger, "a token")
            with trio.fail_after(20):  # changes that come close together are told together, a moment later
                while (await changes.receive()).index < member.ledger.state.applied:
                    pass
            news = member.ledger.state.change_count
            await change(member, put("a", "1"))
            assert member.ledger.state.change_count == news, "it would be told in that moment"
            with pytest.raises(trio.WouldBlock):
                changes.receive_nowait()


EXPECTED = [f"{number:03}" for number in range(OBJECTS) if number != 7]


def lose(home: Path) -> None:
    shutil.rmtree(home / "parts")


def empty(home: Path) -> None:
    for path in (home / "parts").iterdir():
        path.write_bytes(b"")


def garble(home: Path) -> None:
    """Every page of the file, and its write-ahead log."""
    for path in (home / "parts").iterdir():
        content = bytearray(path.read_bytes())
        for place in range(100, len(content), 4096):
            content[place] ^= 1
        path.write_bytes(content)


@pytest.mark.parametrize("harm", [lose, empty, garble])
async def test_who_has_lost_its_file_fetches_another_and_keeps_its_log(
    tmp_path: Path, harm: Callable[[Path], None]
) -> None:
    async with mesh_of(tmp_path, 3, voters=3, state=with_index) as mesh:
        await fill(mesh.members[0])
        member = mesh.members[2]
        store_id = member.boot.store_id
        await member.stop()
        harm(member.home)
        await member.start(mesh.nursery)
        assert index_of(member).required_entry is not None
        assert await keys(member) == EXPECTED
        assert member.boot.store_id == store_id, "what it has promised is not forgotten"
        await change(member, put("new", "1"))
        assert await keys(mesh.members[0]) == [*EXPECTED, "new"] == await keys(member)


async def test_who_was_away_for_long_gets_snapshot_and_file(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 4, voters=3, state=with_index) as mesh:
        away = mesh.members[3]
        await away.stop()
        await fill(mesh.members[0])
        await away.start(mesh.nursery)
        assert await keys(away) == EXPECTED


async def test_a_file_that_is_ahead_of_the_ledger_is_told_of_when_that_has_caught_up(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 1, voters=1, state=with_index) as mesh:
        (alone,) = mesh.members
        await fill(alone)
        await alone.stop()
        await alone.start(mesh.nursery)
        assert await keys(alone) == EXPECTED
        await change(alone, put("new", "1"))
        assert await keys(alone) == [*EXPECTED, "new"]


async def test_two_that_have_lost_their_files_get_them_from_the_third(tmp_path: Path) -> None:
    async def again(mesh: Mesh, member: LedgerNode) -> None:
        await member.start(mesh.nursery)
        assert await keys(member) == EXPECTED

    async with mesh_of(tmp_path, 3, voters=3, state=with_index) as mesh:
        await fill(mesh.members[0])
        for member in mesh.members[1:]:
            await member.stop()
            lose(member.home)
        async with trio.open_nursery() as nursery:
            for member in mesh.members[1:]:
                nursery.start_soon(again, mesh, member)


async def test_a_row_that_was_changed_behind_one_replicas_back_is_found(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 3, voters=3, state=with_index) as mesh:
        told: dict[int, str] = {}
        found = trio.Event()

        def diverged(number: int, part: StoredPart, why: str) -> None:
            told[number] = why
            found.set()

        checks = [
            ConsistencyChecker(
                member.node.id,
                member.ledger,
                member.node.peers,
                member.node.server,
                diverged=partial(diverged, number),
            )
            for number, member in enumerate(mesh.members)
        ]
        for each in checks:
            mesh.nursery.start_soon(each.run)
        await fill(mesh.members[0])
        await checks[0].propose(PART)
        for member in mesh.members:
            await keys(member)
        state = index_of(mesh.members[1])._state
        with state.batch():
            state.run("DELETE FROM objects WHERE key = ?", (b"011",))
        assert not told
        await checks[2].propose(PART)
        with trio.fail_after(60):
            await found.wait()
        assert list(told) == [1]
        assert "differs from that on 2 of 3 nodes" in told[1]


def test_the_ledgers_index_refuses_a_new_bucket_and_a_file_that_has_one(tmp_path: Path) -> None:
    entry, context = FILES.encode(MakeBucket("photos", "1")), Context(1, 1, 0, NodeId("a" * 52))
    assert code(open_ledger_index(tmp_path / "empty", bytes(32)).run(entry, context)) == "bucket.elsewhere"
    old = open_index(tmp_path / "old", bytes(32))
    assert code(old.run(entry, context)) == "done"
    old.close_file()
    with pytest.raises(UpgradeNeeded, match="a development build created photos"):
        open_ledger_index(tmp_path / "old", bytes(32))


def test_an_index_with_the_tables_of_a_development_build_is_refused(tmp_path: Path) -> None:
    old = SqliteState(tmp_path, bytes(32), Tables(1, RESULT_TABLES))
    with old.batch():
        old.advance(1, 1)
    old.close_file()
    with pytest.raises(UpgradeNeeded, match="written by a development build"):
        open_ledger_index(tmp_path, bytes(32))
