"""References and unique keys wait for rows through whichever nodes; `conversations/waiting_for_rules.txt` has more."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from query.session.session import SqlSession
from tests.unit.query.clients import refusal, say
from tests.unit.query.test_mesh_locks import ADD, READ, do, three, waiting

ANYWHERE = pytest.mark.parametrize("places", [(0, 0), (0, 1), (1, 0), (1, 2)], ids=str)
CHILD, DEFERRED = "INSERT INTO c VALUES (1)", "INSERT INTO d VALUES (1)"
DELETE, INSERT = "DELETE FROM t WHERE id = 1", "INSERT INTO t VALUES (1)"


async def clients(folder: Path, places: Sequence[int]) -> list[SqlSession]:
    nodes = await three(folder)
    tables = "CREATE TABLE c (t int REFERENCES t)", "CREATE TABLE d (t int REFERENCES t INITIALLY DEFERRED)"
    await do(await nodes.at(0), *tables)
    return [await nodes.at(node) for node in places]


@ANYWHERE
@pytest.mark.parametrize(
    ("first", "second", "meanwhile", "then"),
    [
        (READ, CHILD, DELETE, "23503"),
        (CHILD, READ, ADD + "1", [(11,)]),
        (DELETE, INSERT, ADD + "2", ()),
        (DELETE, INSERT + " ON CONFLICT DO NOTHING RETURNING id", INSERT, ()),
        (INSERT + " ON CONFLICT (id) DO UPDATE SET n = 0 WHERE false", READ, ADD + "1", [(11,)]),
    ],
)
async def test_the_second_waits_and_has_nothing_that_the_first_needs(
    tmp_path: Path, places: Sequence[int], first: str, second: str, meanwhile: str, then: str | list[tuple[int]]
) -> None:
    one, other = await clients(tmp_path, places)
    await do(one, "BEGIN", first)
    async with waiting(other, second, then):
        await do(one, meanwhile, "COMMIT")


@ANYWHERE
async def test_a_deferred_reference_waits_at_its_commit(tmp_path: Path, places: Sequence[int]) -> None:
    one, other = await clients(tmp_path, places)
    await do(other, "BEGIN", DEFERRED)
    await do(one, "BEGIN", READ)
    async with waiting(other, "COMMIT", "23503"):
        await do(one, DELETE, "COMMIT")


async def test_for_update_waits_for_a_child_that_is_on_its_way_without_a_lock(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    one, other = await clients(tmp_path, (0, 0))
    access, held = one.state.tools.access, []
    with monkeypatch.context() as patch:
        patch.setattr(access, "propose_soon", lambda entry, **how: held.append((entry, how)) or True)  # type: ignore[func-returns-value]
        assert one.done_now(await one.prepare(CHILD, ()), (), lambda tag: None) == ""
    await do(other, "BEGIN")
    async with waiting(other, READ, [(10,)]):
        access.propose_soon(held[0][0], **held[0][1])
    assert await say(other, "SELECT count(*) FROM c") == [(1,)]


@pytest.mark.parametrize(
    ("how", "meanwhile", "holds"),
    [
        ("SHARE", ADD + "2", True),
        ("SHARE", ADD + "1", False),
        ("KEY SHARE", "UPDATE t SET id = 7 WHERE id = 1", False),
        ("KEY SHARE", DELETE, False),
    ],
)
async def test_a_shared_row_whose_lock_has_lapsed_is_looked_at_at_commit(
    tmp_path: Path, how: str, meanwhile: str, holds: bool
) -> None:
    nodes = await three(tmp_path)
    one, other = await nodes.at(1), await nodes.at(0)
    await do(one, "BEGIN", f"SELECT FROM t WHERE id <> 2 FOR {how}", ADD + "3")
    nodes.cut_off(1)
    await do(other, meanwhile)
    if holds:
        await do(one, "COMMIT")
    else:
        assert await refusal(one, "COMMIT") == "40001"
    assert await say(other, "SELECT n FROM t WHERE id = 3") == [(30 + holds,)]
