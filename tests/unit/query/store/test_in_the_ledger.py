"""The SQL tables as a part of real ledgers: nodes change the same rows at the same time, and stay equal."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest
import trio

from consensus.fsm.consistency_checks import ConsistencyChecker
from consensus.fsm.encrypted_sqlite import connect_to_read
from consensus.fsm.parts import StoredPart
from consensus.fsm.sqlite_part import SqlitePart
from consensus.ledger.ledger_entries import ForPart
from consensus.ledger.ledger_state import LedgerState
from mesh.errors import FreecloudError
from query.catalog.definitions import CATALOG, Key
from query.store.entries import PART, SQL, Commit, ObjectChange, TableChanges
from query.store.proposing import propose
from query.store.tables import StoreTables, open_store
from query.types import INT4
from tests.unit.consensus.test_ledger import LedgerNode, mesh_of, soon
from tests.unit.query.store.script import packed, table_of

KEY = bytes(32)
ACCOUNTS = table_of(20000, "accounts", ("id", INT4), ("balance", INT4), keys=(Key(20001, "k", (1,), primary=True),))
SUM, TRANSFERS = 90, 25


def with_store(home: Path) -> LedgerState:
    return LedgerState(parts=[open_store(home / "parts", KEY)])


def store_of(member: LedgerNode) -> SqlitePart[StoreTables]:
    part = member.ledger.state.part(PART)
    assert isinstance(part, SqlitePart)
    return part


async def commit(member: LedgerNode, *changes: TableChanges, objects: tuple[ObjectChange, ...] = ()) -> None:
    await member.ledger.propose(ForPart(PART, SQL.encode(Commit(objects, changes))), deadline=soon(60))


async def transfer(member: LedgerNode) -> int:
    """Move money in circles, as a session would: from what is read here. Returns how often it was too late."""
    with store_of(member).reading() as tables:
        reader = connect_to_read(tables.path, KEY)
    again = done = 0
    while done < TRANSFERS:
        rows = reader.execute("SELECT _id, _stamp, c2 FROM t20000 ORDER BY random() LIMIT 2").fetchall()
        ((definition,),) = reader.execute("SELECT entry FROM objects WHERE oid = 20000")
        changed = [[row, stamp, balance + change] for (row, stamp, balance), change in zip(rows, (-1, 1), strict=True)]
        try:
            await commit(member, TableChanges(20000, definition, (2,), updated=packed(changed)))
        except FreecloudError as error:
            assert error.stable_code == "sql.40001"
            again += 1
        else:
            done += 1
            ((stamp,),) = reader.execute("SELECT max(_stamp) FROM t20000 WHERE _id = ?", (rows[0][0],))
            assert stamp > rows[0][1], "whoever was told that it is done sees it"
    reader.close()
    return again


async def test_what_several_nodes_move_at_the_same_time_is_never_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("consensus.ledger.ledger.OWN_WRITE_S", 60.0)  # or a stalled follower answers before it applies
    async with mesh_of(tmp_path, 3, voters=3, state=with_store) as mesh:
        rows = TableChanges(20000, 0, (1, 2), packed([[number, SUM // 3] for number in range(3)]))
        await commit(mesh.members[0], rows, objects=(ObjectChange(20000, 0, CATALOG.encode(ACCOUNTS)),))
        again: list[int] = []

        async def move(member: LedgerNode) -> None:
            await member.ledger.read_barrier(deadline=soon(60))
            again.append(await transfer(member))

        async with trio.open_nursery() as nursery:
            for member in mesh.members:
                nursery.start_soon(move, member)
        assert sum(again), "nobody was ever in another's way"
        digests = set()
        for member in mesh.members:
            await member.ledger.read_barrier(deadline=soon(60))
            with store_of(member).reading():
                state = store_of(member)._state
                assert state.row("SELECT sum(c2) FROM t20000") == (SUM,)
                with state.view() as view:
                    digests.add(view.digest(exclude=frozenset({"answers"})).digest)
        assert len(digests) == 1


async def test_a_row_that_was_changed_behind_one_replicas_back_is_found(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 3, voters=3, state=with_store) as mesh:
        told: dict[int, str] = {}
        found = trio.Event()

        def diverged(number: int, part: StoredPart, why: str) -> None:
            told[number] = why
            found.set()

        checks = [
            ConsistencyChecker(
                one.node.id, one.ledger, one.node.peers, one.node.server, diverged=partial(diverged, number)
            )
            for number, one in enumerate(mesh.members)
        ]
        for each in checks:
            mesh.nursery.start_soon(each.run)
        rows = TableChanges(20000, 0, (1, 2), packed([[1, SUM]]))
        await commit(mesh.members[0], rows, objects=(ObjectChange(20000, 0, CATALOG.encode(ACCOUNTS)),))
        for member in mesh.members:
            await member.ledger.read_barrier(deadline=soon(60))
        state = store_of(mesh.members[1])._state
        with state.batch():
            state.run("UPDATE t20000 SET c2 = c2 + 1")
        await checks[2].propose(PART)
        with trio.fail_after(60):
            await found.wait()
        assert list(told) == [1]


async def test_the_store_has_no_file_before_its_first_entry(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 1, voters=1, state=with_store) as mesh:
        (alone,) = mesh.members
        applied = alone.ledger.state.applied
        assert not store_of(alone).applied
        assert not list((alone.home / "parts").glob("*.state"))
        assert (await propose(alone.ledger, SQL.encode(Commit((), ())), deadline=soon())).index > applied
