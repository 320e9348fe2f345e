"""A node that keeps inserting does not ask the lock manager each time, and still waits for other nodes' locks."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.channel.messages import Closed, KeeperAt
from query.execution.concurrency.holders import CachedInsertLock, Holder
from query.execution.concurrency.locks import UPDATE, RowLocks
from query.locking.insert_locks import STREAM, HeldInsertLocks
from query.locking.messages import Permitted, WantsPermit
from query.session.session import SqlSession
from tests.unit.query.clients import refusal, say
from tests.unit.query.test_mesh_locks import ADD, Nodes, do, three, waiting

ANY = "INSERT INTO c VALUES (NULL, NULL, 1)"


async def permitted(folder: Path) -> tuple[Nodes, SqlSession]:
    nodes = await three(folder)
    writer = await nodes.at(1)
    await do(writer, "CREATE TABLE c (a int UNIQUE, b int, t int REFERENCES t)", "CREATE UNIQUE INDEX ON c (b)")
    await do(writer, *[ANY] * STREAM)
    assert nodes.ends[0].keeps_any
    nodes.said.clear()
    return nodes, writer


async def test_inserts_go_at_once_and_ask_nobody_beside_locks_that_do_not_concern_them(tmp_path: Path) -> None:
    nodes, writer = await permitted(tmp_path)
    await do(await nodes.at(0), "BEGIN", ADD + "1", ANY)
    told: list[str | None] = []
    assert writer.done_now(await writer.prepare(ANY, ()), (), told.append) == ""
    await do(writer)
    assert told == ["INSERT 0 1"]
    assert await say(writer, ANY + " RETURNING t") == [(1,)]
    assert not nodes.said


@pytest.mark.parametrize("node", [0, 1])
@pytest.mark.parametrize(
    ("locks", "then"),
    [
        ("INSERT INTO c (a) VALUES (7)", "23505"),
        ("INSERT INTO c (b) VALUES (7)", "23505"),
        ("DELETE FROM t WHERE id = 2", "23503"),
        ("SELECT FROM t WHERE id = 2 FOR UPDATE NOWAIT", ""),
        ("LOCK c NOWAIT", ""),
        ("ALTER TABLE c ALTER a TYPE numeric", ""),
    ],
)
async def test_a_permit_is_called_back_for_a_lock_and_not_given_while_that_holds(
    tmp_path: Path, node: int, locks: str, then: str
) -> None:
    nodes, writer = await permitted(tmp_path)
    other = await nodes.at(node)
    await do(other, "BEGIN", locks)
    nodes.ends[1].tick()
    prepared = await writer.prepare(ANY, ())
    for _ in range(STREAM):
        assert writer.done_now(prepared, (), lambda tag: None) is None
    await do(writer)
    async with waiting(writer, "INSERT INTO c VALUES (7, 7, 2)", then or ()):
        await do(other, "COMMIT")


@pytest.mark.parametrize("node", [0, 1])
async def test_a_permit_is_called_back_for_a_key_that_is_deleted(tmp_path: Path, node: int) -> None:
    nodes, writer = await permitted(tmp_path)
    other = await nodes.at(node)
    await do(writer, "INSERT INTO c (b) VALUES (7)")
    await do(other, "BEGIN", "DELETE FROM c WHERE b = 7")
    async with waiting(writer, "INSERT INTO c (b) VALUES (7)"):
        await do(other, "COMMIT")


def test_a_permit_goes_back_behind_the_inserts_that_are_under_way() -> None:
    said: list[WantsPermit] = []
    permits, holders = HeldInsertLocks(said.append), [Holder(), Holder()]
    permits.take(Permitted((1,), True))
    assert all(permits.use(each, (1,)) for each in holders)
    permits.take(Permitted((1,), False))
    assert not permits.use(Holder(), (1,))
    for each in holders:
        assert not said
        permits.release(each)
    assert said == [WantsPermit((1,), False)]


async def test_a_permit_that_is_not_used_goes_back_so_that_both_processes_may_end(tmp_path: Path) -> None:
    nodes, writer = await permitted(tmp_path)
    for is_kept in (True, False):
        nodes.ends[1].tick()
        await do(writer)
        assert [end.keeps_any for end in nodes.ends] == [is_kept, is_kept, False]


async def test_a_permit_lapses_with_its_tunnel(tmp_path: Path) -> None:
    nodes, _ = await permitted(tmp_path)
    other = await nodes.at(0)
    nodes.ends[1].take(KeeperAt(1))  # it knows of none any more, and so does not answer
    await do(other, "BEGIN")
    async with waiting(other, "LOCK c"):
        nodes.ends[0].take(Closed(1))


@pytest.mark.parametrize("node", [0, 2])
async def test_nowait_waits_for_a_permit_and_for_nobody_behind_it(tmp_path: Path, node: int) -> None:
    nodes, writer = await permitted(tmp_path)
    other = await nodes.at(node)
    await do(writer, "BEGIN", ANY)
    await do(other, "BEGIN", "SET statement_timeout = '5s'")
    assert await refusal(other, "LOCK c NOWAIT") == "55P03"


def test_who_has_called_a_permit_back_meets_no_new_one_when_he_begins_anew() -> None:
    locks, holder = RowLocks(), Holder()
    locks.permits.append(CachedInsertLock((1, 2), lambda: None))
    assert locks.take_keys(holder, {UPDATE: {2: {7}}}, is_last=False) is locks.permits.pop()
    locks.release(holder, kept=0)
    assert not locks.may_permit((1, 2))
    locks.release(holder)
    assert locks.may_permit((1, 2))
