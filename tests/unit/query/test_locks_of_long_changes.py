"""References lock their rows though the worker has the transaction, and however many they are."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.unit.query.clients import refusal, say
from tests.unit.query.in_process_worker import hand_over_all
from tests.unit.query.test_locks_of_rules import ANYWHERE, DEFERRED, DELETE, clients
from tests.unit.query.test_mesh_locks import ADD, READ, do, three, waiting
from tests.unit.query.test_offloaded_transactions import answer

MORE = "INSERT INTO t SELECT generate_series(4, 1200)"


@pytest.fixture
def _away(monkeypatch: pytest.MonkeyPatch) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)


AWAY = pytest.mark.usefixtures("_away")


@AWAY
@ANYWHERE
@pytest.mark.parametrize("insert", [DEFERRED, "COPY d FROM STDIN", "INSERT INTO d SELECT id FROM t"])
@pytest.mark.parametrize(("meanwhile", "then"), [(DELETE, "23503"), (ADD + "1", ())])
async def test_a_commit_waits_for_the_parent(
    tmp_path: Path, places: Sequence[int], insert: str, meanwhile: str, then: str
) -> None:
    one, other = await clients(tmp_path, places)
    await do(other, MORE, "BEGIN")
    await answer(other, insert, b"1\n")
    assert other.state.held is not None
    await do(one, "BEGIN", READ)
    async with waiting(other, "COMMIT", then):
        await do(one, meanwhile, "COMMIT")
    assert list(await say(one, "SELECT count(*) FROM d WHERE t = 1")) == [(0 if then else 1,)]


@AWAY
@ANYWHERE
@pytest.mark.parametrize("insert", [DEFERRED, f"WITH new AS ({DEFERRED}) SELECT"])
async def test_a_statement_by_itself_waits_for_the_parent(tmp_path: Path, places: Sequence[int], insert: str) -> None:
    one, other = await clients(tmp_path, places)
    await do(one, "BEGIN", READ)
    async with waiting(other, insert, "23503"):
        await do(one, DELETE, "COMMIT")


@AWAY
@ANYWHERE
async def test_a_commit_keeps_its_turn(tmp_path: Path, places: Sequence[int]) -> None:
    one, other, third = await clients(tmp_path, (*places, 2))
    await do(other, "BEGIN", DEFERRED)
    await do(one, "BEGIN", READ)
    await do(third, "BEGIN", ADD + "3")  # rows are handed on since another node has asked
    async with waiting(other, "COMMIT"), waiting(third, READ, [(10,)]):
        await do(one, "COMMIT")


@AWAY
@ANYWHERE
@pytest.mark.parametrize("told", ["57014", "55P03", "40P01"])
async def test_a_commit_that_gives_up_leaves_nothing(tmp_path: Path, places: Sequence[int], told: str) -> None:
    one, other = await clients(tmp_path, places)
    await do(other, "BEGIN", DEFERRED, ADD + "2")
    await do(one, "BEGIN", READ)
    if told == "57014":
        async with waiting(other, "COMMIT", told):
            other.cancel()
    elif told == "55P03":
        await do(other, "SET LOCAL lock_timeout = 1")
        assert await refusal(other, "COMMIT") == told
    else:
        async with waiting(one, "SELECT n FROM t WHERE id = 2 FOR UPDATE", [(20,)]):
            assert await refusal(other, "COMMIT") == told
    await do(one, "COMMIT", "DELETE FROM t")
    assert not await say(other, "TABLE d")


@pytest.mark.parametrize("is_away", [False, True])
async def test_all_parents_are_locked_at_another_node_though_not_all_keys_are(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_away: bool
) -> None:
    if is_away:
        hand_over_all(monkeypatch, to_and_fro=False)
    monkeypatch.setattr("query.locking.messages.KEYS_MAX", 2)
    monkeypatch.setattr("query.locking.client.KEYS_HELD_MAX", 2)
    one, other = await clients(tmp_path, (0, 1))
    await do(other, MORE, "BEGIN", "INSERT INTO t VALUES (-1), (-2)", "INSERT INTO c VALUES (1), (2), (3)")
    await do(other, "INSERT INTO c SELECT id FROM t WHERE id > 4")
    assert list(await say(one, "SELECT id FROM t FOR UPDATE SKIP LOCKED")) == [(4,)]


@pytest.mark.parametrize("is_away", [False, True])
@pytest.mark.parametrize(
    ("how", "meanwhile", "told"),
    [
        ("UPDATE", ADD + "2", ""),
        ("UPDATE", ADD + "1", "40001"),
        ("SHARE", ADD + "1", "40001"),
        ("KEY SHARE", ADD + "1", ""),
        ("KEY SHARE", DELETE, "40001"),
    ],
)
async def test_of_lapsed_locks_those_count_that_were_not_rolled_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, how: str, meanwhile: str, told: str, is_away: bool
) -> None:
    if is_away:
        hand_over_all(monkeypatch, to_and_fro=False)
    nodes = await three(tmp_path)
    one, other = await nodes.at(1), await nodes.at(0)
    await do(one, "BEGIN", "SAVEPOINT a", f"SELECT FROM t WHERE id = 1 FOR {how}", ADD + "3", "SAVEPOINT b")
    await do(one, "SELECT FROM t FOR UPDATE", ADD + "3", "ROLLBACK TO b", ADD + "3")
    nodes.cut_off(1)
    await do(other, meanwhile)
    assert await refusal(one, "COMMIT") == told
