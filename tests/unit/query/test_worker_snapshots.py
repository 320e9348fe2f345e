"""The worker's snapshot is later than that of the transaction which it holds, and no client can tell."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from query.session.session import SqlSession
from tests.unit.query.clients import refusal, say, sessions_at
from tests.unit.query.in_process_worker import hand_over_all
from tests.unit.query.test_mesh_locks import do
from tests.unit.query.test_offloaded_transactions import answer

TABLES = (
    "CREATE TABLE p (id int PRIMARY KEY, n int)",
    "CREATE TABLE c (id int PRIMARY KEY REFERENCES p ON DELETE CASCADE)",
    "CREATE TABLE g (id int REFERENCES c ON DELETE CASCADE)",
    "CREATE TABLE u (a int, b int)",
    "CREATE VIEW v AS SELECT count(*) FROM u",
    "INSERT INTO p VALUES (1, 0), (2, 0)",
    "INSERT INTO c VALUES (1)",
)
NEW_ROW = "INSERT INTO u VALUES (1, 1)"
UPDATE = "UPDATE p SET n = n + 1"
UPSERT = "INSERT INTO p VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET n = (TABLE v) RETURNING n"
ALL = "SELECT (SELECT sum(id + n) FROM p), (SELECT sum(id) FROM c), (SELECT sum(id) FROM g), (TABLE v)"

STEPS = (
    *(NEW_ROW, UPDATE, UPSERT, ALL, "TABLE v", "COPY u FROM STDIN"),
    "INSERT INTO p VALUES ({}, 0)",
    "INSERT INTO c VALUES ({})",
    "INSERT INTO g VALUES ({})",
    "DELETE FROM p WHERE id = {}",
)


async def two(folder: Path) -> list[SqlSession]:
    """They do not wait for each other."""
    sessions = await sessions_at(folder, 1, 1)
    await do(sessions[0], *TABLES)
    return sessions


@pytest.mark.parametrize(
    ("meanwhile", "text", "goes"),
    [
        (NEW_ROW, UPDATE, True),
        (UPDATE, "COPY u FROM STDIN", True),
        (NEW_ROW, UPSERT, False),
        ("INSERT INTO p VALUES (3, 0)", UPDATE, False),
        (UPDATE, "INSERT INTO c VALUES (2)", False),
        ("INSERT INTO g VALUES (1)", "DELETE FROM p WHERE id = 2", False),
        ("DROP VIEW v", UPDATE, False),
    ],
)
async def test_a_change_goes_if_all_that_it_reads_is_as_it_was(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, meanwhile: str, text: str, goes: bool
) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    one, other = await two(tmp_path)
    await do(one, "BEGIN ISOLATION LEVEL REPEATABLE READ", ALL)
    await say(other, meanwhile)
    await answer(one, text)
    assert (one.state.held is not None) == goes
    await say(one, ALL)


@pytest.mark.parametrize("last", [UPDATE, "SELECT 1 FROM p FOR UPDATE"])
async def test_what_is_read_beside_the_held_rows_counts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, last: str
) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    one, other = await two(tmp_path)
    await do(one, "BEGIN ISOLATION LEVEL SERIALIZABLE", UPDATE, "TABLE v", last)
    await say(other, NEW_ROW)
    assert await refusal(one, "COMMIT") == "40001"


async def test_no_snapshot_begins_behind_the_hand_over(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    one, other = await two(tmp_path)
    await one.execute(await one.prepare(UPDATE, ()), ())
    assert await refusal(one, "BEGIN ISOLATION LEVEL REPEATABLE READ") == "25001"
    assert await say(other, "SELECT max(n) FROM p") == [(0,)]


@pytest.mark.parametrize("seed", range(4))
async def test_generated_transactions_beside_a_writer_come_to_the_same(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    here = await two(tmp_path / "here")
    hand_over_all(monkeypatch, to_and_fro=bool(seed & 1))
    there, rng = await two(tmp_path / "there"), Random(seed)

    async def both(who: int, text: str) -> None:
        assert await answer(there[who], text) == await answer(here[who], text), text
        for sessions in (here, there):
            await sessions[who].finish()

    for _ in range(12):
        await both(0, f"BEGIN ISOLATION LEVEL {'SERIALIZABLE' if seed & 2 else 'REPEATABLE READ'}")
        for _ in range(6):
            await both(rng.random() < 0.3, rng.choice(STEPS).format(rng.randrange(4)))
        await both(0, "COMMIT")
        await both(1, ALL)
