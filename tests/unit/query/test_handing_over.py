"""Transactions whose rows go to the worker at each statement: clients hear what they would have heard without."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest
import trio

from query.backend import Standing
from query.copying.transfer import FromClient
from query.errors import SqlError
from query.execution import overlay
from query.session.session import SqlSession
from query.worker import messages
from query.worker.feeding import Feeding
from tests.unit.query import test_conversations as conversations
from tests.unit.query.clients import refusal, say, sessions_at
from tests.unit.query.worker_within import hand_over_all

SEEDS = 4

TABLES = (
    "CREATE TABLE t (id int PRIMARY KEY, n int CHECK (n < 40), word text, bits bytea, share float8)",
    "CREATE TABLE c (t int REFERENCES t ON DELETE CASCADE ON UPDATE CASCADE DEFERRABLE, n numeric)",
    "INSERT INTO t SELECT i, 0, '007', 'a', i FROM generate_series(1, 9) i",
)

ALL_ROWS = "SELECT * FROM t LEFT JOIN c ON c.t = t.id ORDER BY t.id, c.n"

STEPS = (
    *2 * ("SAVEPOINT s{name}", "ROLLBACK TO s{name}", "UPDATE t SET n = n + {a} WHERE id > {b}", ALL_ROWS),
    "RELEASE s{name}",
    "INSERT INTO t (id, n) VALUES ({a}, 1), ({b}, 2)",
    "INSERT INTO t (id, n) VALUES ({a}, 1), ({b}, 2) ON CONFLICT (id) DO UPDATE SET n = t.n / 2 RETURNING *",
    "INSERT INTO c SELECT id, {a}.50 FROM t WHERE id < {b} / 2",
    "UPDATE t SET word = word || {a} WHERE id < {b}",
    "UPDATE t SET id = {a} WHERE id = {b}",
    "DELETE FROM t WHERE id = {a} RETURNING n",
    "WITH gone AS (DELETE FROM c WHERE t = {a} RETURNING n) SELECT sum(n) FROM gone",
    "SELECT n FROM t WHERE id = {a} FOR UPDATE",
    "COPY c FROM STDIN",
    "COMMIT AND CHAIN",
)

RARE = ("TRUNCATE c", "ALTER TABLE c ADD m{a} int DEFAULT 1", "SET CONSTRAINTS ALL DEFERRED", "ROLLBACK AND CHAIN")


async def answer(session: SqlSession, text: str, copied: bytes = b"1\t2\n") -> object:
    try:
        execution = await session.execute(await session.prepare(text, ()), (), is_last=True)
        if isinstance(execution.copy, FromClient | Feeding):
            await execution.copy.write(copied)
            return await execution.copy.finish()
        return list(await execution.fetch(10_000)), execution.tag
    except SqlError as error:
        session.fail()
        return error.sqlstate


@pytest.mark.parametrize("seed", range(SEEDS))
async def test_generated_transactions_come_to_the_same(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    (here,) = await sessions_at(tmp_path / "here", 1)
    hand_over_all(monkeypatch, to_and_fro=bool(seed & 1))
    monkeypatch.setattr(messages, "MOVED_ROWS", 3)
    if seed & 2:
        monkeypatch.setattr(overlay, "UNSEEN_MAX", 8)
    (there,) = await sessions_at(tmp_path / "there", 1)
    rng, held = Random(seed), 0

    async def both(*texts: str) -> None:
        for text in texts:
            assert await answer(there, text) == await answer(here, text), text

    await both("BEGIN", *TABLES, "COMMIT", "BEGIN", "SAVEPOINT s0")
    for _ in range(120):
        step = rng.choice(RARE if rng.random() < 0.04 else STEPS)
        await both(step.format(a=rng.randrange(16), b=rng.randrange(16), name=rng.randrange(2)))
        held += there.state.held is not None
        if here.standing is Standing.FAILED:
            await both("ROLLBACK TO s0")
        if here.standing is not Standing.OPEN:
            await both("ROLLBACK", "BEGIN", "SAVEPOINT s0")
    await both("COMMIT")
    assert held and await say(there, ALL_ROWS) == await say(here, ALL_ROWS)


@pytest.mark.parametrize("name", ["many_rows", "copy"])
async def test_clients_hear_what_postgresql_says(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    script = conversations.SCRIPTS[name]
    for number, conversation in enumerate(script.conversations):
        (folder := tmp_path / str(number)).mkdir()
        await conversations.test_a_client_hears_what_postgresql_says(folder, script.setup, conversation)


@pytest.mark.parametrize(("end", "told"), [("COMMIT", "23505"), ("ROLLBACK", "COPY 2"), ("", "57014")])
async def test_a_copy_that_has_waited_for_a_key_looks_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: str, told: str
) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    one, other = await sessions_at(tmp_path, 2)
    for text in ("CREATE TABLE t (id int PRIMARY KEY)", "BEGIN", "INSERT INTO t VALUES (2)"):
        await say(other, text)

    async def copy() -> None:
        assert await answer(one, "COPY t FROM STDIN", b"1\n2\n") == told

    async with trio.open_nursery() as nursery:
        nursery.start_soon(copy)
        with trio.fail_after(30):
            while not one.state.tools.runner.waits_for:
                await trio.lowlevel.checkpoint()
        if end:
            await say(other, end)
        else:
            one.cancel()


@pytest.mark.parametrize("following", ["COMMIT", "SELECT * FROM t", "SELECT * FROM t FOR UPDATE"])
async def test_rows_of_a_table_that_is_another_by_now_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, following: str
) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    one, elsewhere = await sessions_at(tmp_path, 1, 1)
    for text in ("CREATE TABLE t (a int, b int)", "BEGIN", "INSERT INTO t VALUES (1, 2)"):
        await say(one, text)
    await say(elsewhere, "ALTER TABLE t DROP a, ADD c int")
    assert await refusal(one, following) == "40001"
