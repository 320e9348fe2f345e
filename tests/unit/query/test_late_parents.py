"""A deferred reference locks the row that has its key at COMMIT, whichever had it before."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.unit.query.clients import refusal, say
from tests.unit.query.in_process_worker import hand_over_all
from tests.unit.query.test_locks_of_rules import ANYWHERE, DEFERRED, DELETE, INSERT, clients
from tests.unit.query.test_mesh_locks import ADD, READ, do, waiting

SWAP = "UPDATE t SET id = 9 WHERE id = 1", "UPDATE t SET id = 1 WHERE id = 2"


@pytest.fixture(autouse=True, params=["here", "away", "to and fro"])
def _where(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param != "here":
        hand_over_all(monkeypatch, to_and_fro=request.param != "away")


@ANYWHERE
@pytest.mark.parametrize(("before", "behind"), [([DELETE], [INSERT]), ([], [DELETE, INSERT])], ids=["late", "anew"])
@pytest.mark.parametrize(("meanwhile", "then"), [(DELETE, "23503"), (ADD + "1", ())])
async def test_a_commit_waits_for_a_parent_that_is_younger_than_its_child(
    tmp_path: Path, places: Sequence[int], before: list[str], behind: list[str], meanwhile: str, then: str
) -> None:
    one, other = await clients(tmp_path, places)
    await do(one, *before)
    await do(other, "BEGIN", DEFERRED)
    await do(one, *behind, "BEGIN", READ)
    async with waiting(other, "COMMIT", then):
        await do(one, meanwhile, "COMMIT")
    assert list(await say(one, "TABLE d")) == ([] if then else [(1,)])


@pytest.mark.parametrize("places", [(0, 0), (0, 1)], ids=str)
@pytest.mark.parametrize(("before", "behind", "told"), [([DELETE], [INSERT], "23503"), ([], SWAP, "40001")])
async def test_a_parent_that_is_not_in_the_snapshot_does_not_count(
    tmp_path: Path, places: Sequence[int], before: list[str], behind: list[str], told: str
) -> None:
    one, other = await clients(tmp_path, places)
    await do(one, *before)
    await do(other, "BEGIN ISOLATION LEVEL REPEATABLE READ", DEFERRED)
    await do(one, *behind)
    assert await refusal(other, "COMMIT") == told


async def test_references_that_are_old_or_gone_lock_nothing(tmp_path: Path) -> None:
    one, other = await clients(tmp_path, (0, 1))
    await do(other, DEFERRED, "SET lock_timeout = 1", "BEGIN", "INSERT INTO d VALUES (2), (3), (7), (NULL)")
    await do(other, "UPDATE d SET t = t", "DELETE FROM d WHERE t IN (2, 7)")
    await do(one, "BEGIN", "SELECT FROM t WHERE id < 3 FOR UPDATE")
    await do(other, "COMMIT")


async def test_no_barrier_is_needed_for_parents_that_are_there(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (one,) = await clients(tmp_path, (1,))
    monkeypatch.delattr("query.execution.concurrency.acquisition.see_newest")
    await do(one, "BEGIN", "INSERT INTO t VALUES (4)", "INSERT INTO d VALUES (1), (4), (5)", "INSERT INTO t VALUES (5)")
    await do(one, "COMMIT")


async def test_the_table_of_a_parent_may_be_gone(tmp_path: Path) -> None:
    (one,) = await clients(tmp_path, (1,))
    await do(one, "BEGIN", DEFERRED, "SET CONSTRAINTS ALL IMMEDIATE", "DROP TABLE t CASCADE", "COMMIT")
