"""Clients get the same results when a transaction's rows are passed to the worker at each statement."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

import pytest
import trio

from query.backend import TransactionStatus
from query.copying.transfer import FromClient
from query.errors import SqlError
from query.execution.uncommitted import overlay
from query.session.session import SqlSession
from query.worker import messages
from query.worker.client import Statement, WorkerProcess
from query.worker.copy_in import WorkerCopyIn
from query.worker.held_rows import HeldRows
from tests.unit.query import test_conversations as conversations
from tests.unit.query.clients import refusal, say, sessions_at
from tests.unit.query.in_process_worker import hand_over_all
from tests.unit.query.test_mesh_locks import do, three, waiting

SEEDS = 8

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
        if isinstance(execution.copy, FromClient | WorkerCopyIn):
            await execution.copy.write(copied)
            return await execution.copy.finish()
        return list(await execution.fetch(10_000)), execution.tag
    except SqlError as error:
        session.fail()
        return error.sqlstate


@pytest.mark.nightly_except("^[01]$")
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

    if seed & 4:
        await both("SET default_transaction_isolation = serializable")
    await both("BEGIN", *TABLES, "COMMIT", "BEGIN", "SAVEPOINT s0")
    for _ in range(120):
        step = rng.choice(RARE if rng.random() < 0.04 else STEPS)
        await both(step.format(a=rng.randrange(16), b=rng.randrange(16), name=rng.randrange(2)))
        held += there.state.held is not None
        if here.standing is TransactionStatus.FAILED:
            await both("ROLLBACK TO s0")
        if here.standing is not TransactionStatus.OPEN:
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
@pytest.mark.parametrize("bulk_rows_min", [1, 3])
async def test_a_copy_that_has_waited_for_a_key_looks_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: str, told: str, bulk_rows_min: int
) -> None:
    monkeypatch.setattr("query.session.utility.copying.BULK_ROWS_MIN", bulk_rows_min)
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


@pytest.mark.parametrize("to_and_fro", [False, True])
@pytest.mark.parametrize(
    ("following", "told"),
    [
        ("SET CONSTRAINTS ALL IMMEDIATE", "23503"),
        ("ALTER TABLE p ADD n int; COMMIT", "23503"),
        ("SAVEPOINT b; LOCK p; ROLLBACK TO b; INSERT INTO p VALUES (2); SET CONSTRAINTS ALL IMMEDIATE", "23503"),
        ("ROLLBACK TO a; COMMIT", ""),
        ("LOCK p; ROLLBACK TO a; COMMIT", ""),
    ],
)
async def test_deferred_checks_go_with_their_rows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, following: str, told: str, to_and_fro: bool
) -> None:
    hand_over_all(monkeypatch, to_and_fro=to_and_fro)
    (one,) = await sessions_at(tmp_path, 1)
    *texts, last = (
        "CREATE TABLE p (id int PRIMARY KEY); CREATE TABLE c (p int); INSERT INTO c VALUES (7);"
        "ALTER TABLE c ADD FOREIGN KEY (p) REFERENCES p INITIALLY DEFERRED NOT VALID;"
        f"BEGIN; INSERT INTO p VALUES (1); SAVEPOINT a; INSERT INTO c VALUES (7); {following}"
    ).split(";")
    for text in texts:
        await say(one, text)
    assert await refusal(one, last) == told


async def test_a_query_is_cancelled_while_its_rows_are_sent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    (one,) = await sessions_at(tmp_path, 1)
    rows = await one.execute(await one.prepare("SELECT * FROM generate_series(1, 5000)", ()), (), is_last=True)
    one.cancel()
    with pytest.raises(SqlError, match="user request"):
        await rows.fetch(1000)


def before_the_next_claim(monkeypatch: pytest.MonkeyPatch, act: Callable[[], Awaitable[object]]) -> None:
    as_it_is = WorkerProcess._claim

    async def late(life: WorkerProcess, statement: Statement, claim: messages.Claim) -> None:
        monkeypatch.setattr(WorkerProcess, "_claim", as_it_is)
        await act()
        await as_it_is(life, statement, claim)

    monkeypatch.setattr(WorkerProcess, "_claim", late)


@pytest.mark.parametrize(
    ("first", "meanwhile"), [("SET lock_timeout = 1", "SELECT pg_sleep(0.02)"), ("BEGIN", "ALTER TABLE t ADD m int")]
)
async def test_a_claim_that_comes_late_harms_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first: str, meanwhile: str
) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    one, other = await sessions_at(tmp_path, 2)
    for text in ("CREATE TABLE t (n int)", "INSERT INTO t VALUES (1)", first):
        await say(one, text)
    before_the_next_claim(monkeypatch, lambda: say(other, meanwhile))
    for text in ("UPDATE t SET n = n + 1", "COMMIT"):
        await say(one, text)
    assert list(await say(other, "SELECT n FROM t")) == [(2,)]


async def test_a_statement_by_itself_waits_for_a_key_of_another_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    nodes = await three(tmp_path)
    one, other = await nodes.at(1), await nodes.at(2)
    await do(one, "BEGIN", "INSERT INTO t VALUES (9, 1)")
    async with waiting(other, "INSERT INTO t VALUES (9, 2)", "23505"):
        await do(one, "COMMIT")


async def test_a_definition_waits_for_new_rows_that_are_being_committed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    one, other = await sessions_at(tmp_path, 2)
    await do(one, "CREATE TABLE t (n int)", "BEGIN", "INSERT INTO t VALUES (1)")
    as_it_is = HeldRows.commit

    async def late(held: HeldRows, asker: messages.Asker) -> None:
        async with waiting(other, "ALTER TABLE t ADD m int DEFAULT 2"):
            await as_it_is(held, asker)

    monkeypatch.setattr(HeldRows, "commit", late)
    await say(one, "COMMIT")
    assert list(await say(other, "SELECT * FROM t")) == [(1, 2)]


async def test_a_copy_goes_by_the_newest_rows_at_any_read_level(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    nodes = await three(tmp_path)
    one, other = await nodes.at(0), await nodes.at(1)
    await do(other, "TABLE t", "SET freecloud.read_level = 'local'", "BEGIN", "INSERT INTO t VALUES (9, 9)")
    await do(one, "DELETE FROM t")
    assert await answer(other, "COPY t FROM STDIN") == "COPY 1"
