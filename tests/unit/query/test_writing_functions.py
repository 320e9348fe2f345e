"""A statement that calls a writing function for each row: its cost, and what happens beside other sessions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
import trio

from query.execution.planning.plans import StalePlan
from query.session.procedural import calling_statements, pausing
from query.session.procedural.routine_host import RoutineHost
from query.session.session import SqlSession
from tests.tiers import sized
from tests.unit.query.clients import refusal, say, sessions_at
from tests.unit.query.draining import shard_all
from tests.unit.query.test_mesh_locks import do, three

ROWS = 30
SUM = "SELECT sum(send(id)) FROM jobs"
SENT = "SELECT count(*), count(DISTINCT n) FROM sent"

POSITIONS = (
    SUM,
    "SELECT id FROM jobs WHERE send(id) < 0",
    "SELECT sum(n) FROM (SELECT id FROM jobs) j, send(id) n",
    "SELECT sum(send(-send(id))) FROM jobs WHERE id % 2 = 0",
    "SELECT sum(send(id)) FROM (SELECT id FROM jobs FOR UPDATE) j",
    "SELECT sum(send(id)), max(CASE id WHEN 20 THEN setval('done_id_seq', 9) END) FROM jobs",
    "INSERT INTO done (n) SELECT send(id) FROM jobs",
    "INSERT INTO jobs SELECT * FROM jobs ON CONFLICT (id) DO UPDATE SET n = send(jobs.id)",
    "UPDATE jobs SET n = send(id)",
    "WITH gone AS (DELETE FROM done RETURNING n) SELECT sum(send(n)) FROM gone",
    "DO 'BEGIN PERFORM sum(send(id)) FROM jobs; END'",
)


async def create(session: SqlSession, rows: int = ROWS) -> None:
    await do(
        session,
        *(f"CREATE TABLE {name} (id serial PRIMARY KEY, n int)" for name in ("jobs", "done", "sent")),
        f"INSERT INTO jobs SELECT generate_series(1, {rows}), 0",
        "INSERT INTO done SELECT -id, id FROM jobs",
        "CREATE FUNCTION send(n int) RETURNS int LANGUAGE sql AS 'INSERT INTO sent (n) VALUES ($1) RETURNING n'",
        "CREATE FUNCTION same() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'",
        "CREATE TRIGGER same BEFORE INSERT ON done FOR EACH ROW EXECUTE FUNCTION same()",
    )


def before_each_call(monkeypatch: pytest.MonkeyPatch, act: Callable[[int], Awaitable[object]]) -> None:
    """Await `act` with the argument of each call that writes."""
    call = RoutineHost.call_in_session

    async def after_acting(host: RoutineHost, shape: Any, arguments: Any, hidden: Any) -> Any:
        await act(arguments[0])
        return await call(host, shape, arguments, hidden)

    monkeypatch.setattr(RoutineHost, "call_in_session", after_acting)


@pytest.fixture
def work(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Count how often SQLite asks for a function's result, including replays."""
    counts, call = Counter[str](), RoutineHost.call

    def counted(*arguments: Any) -> Any:
        counts["calls"] += 1
        return call(*arguments)

    monkeypatch.setattr(RoutineHost, "call", counted)
    monkeypatch.setattr(calling_statements, "COPIED_ROW_S", 0)
    return counts


@pytest.fixture(params=["whole", pytest.param("sharded", marks=pytest.mark.nightly)])
def tables(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "sharded":
        shard_all(monkeypatch, "hash", chance=1)


@pytest.mark.usefixtures("tables")
async def test_the_work_is_linear_in_every_position(tmp_path: Path, work: Counter[str]) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await create(session, rows := sized(ROWS, full=1200))
    for text in POSITIONS:
        work.clear()
        await do(session, "BEGIN", text)
        assert await say(session, SENT) == [(rows, rows)], text
        assert work["calls"] <= 3 * rows + 60, text
        await do(session, "ROLLBACK")


@pytest.mark.usefixtures("tables")
async def test_an_older_snapshot_is_kept(tmp_path: Path, work: Counter[str]) -> None:
    session, other = await sessions_at(tmp_path, 2)
    await create(session)
    await do(session, "BEGIN ISOLATION LEVEL REPEATABLE READ", "DELETE FROM jobs WHERE id = 30")
    await do(other, "DELETE FROM jobs WHERE id = 20", "INSERT INTO jobs VALUES (99, 0)")
    assert await say(session, SUM) == [(sum(range(ROWS)),)]
    assert work["calls"] <= 3 * ROWS


@pytest.mark.usefixtures("tables")
@pytest.mark.parametrize("text", [SUM, "INSERT INTO done (n) SELECT send(id) FROM jobs"], ids=["query", "insert"])
async def test_rows_that_change_meanwhile_are_not_seen(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str
) -> None:
    session, other = await sessions_at(tmp_path, 2)
    await create(session)
    before_each_call(monkeypatch, lambda n: say(other, f"UPDATE jobs SET id = id + 100 WHERE id = {n} AND id > 25"))
    await do(session, "BEGIN", text, "COMMIT")
    assert await say(session, "SELECT count(*), max(n) FROM sent") == [(ROWS, ROWS)]


@pytest.mark.usefixtures("tables")
async def test_an_update_loses_no_concurrent_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    session, other = await sessions_at(tmp_path, 2)
    await create(session)
    before_each_call(monkeypatch, lambda n: say(other, f"UPDATE jobs SET n = 100 WHERE id = {n}"))
    await do(session, "BEGIN", "UPDATE jobs SET n = n + send(id)", "COMMIT")
    assert await say(session, "SELECT DISTINCT n - id FROM jobs") == [(100,)]
    assert await say(session, SENT) == [(ROWS, ROWS)]


async def test_unrelated_ddl_fails_no_statement(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    session, other = await sessions_at(tmp_path, 2)
    await create(session)
    execute, changes = SqlSession.execute_once, Counter[str]()
    cycle = "CREATE TABLE x (a int)", "CREATE TYPE e AS ENUM ('a')", "DROP TABLE x", "DROP TYPE e"

    async def after_ddl(*arguments: Any, **options: Any) -> Any:
        await say(other, cycle[changes.total() % len(cycle)])
        changes["made"] += 1
        return await execute(*arguments, **options)

    monkeypatch.setattr(SqlSession, "execute_once", after_ddl)
    await do(session, "BEGIN", "INSERT INTO sent (n) VALUES (0)", SUM, "COMMIT")
    assert await say(session, SENT) == [(ROWS + 1, ROWS + 1)]


@pytest.mark.parametrize("text", [SUM, "DO 'BEGIN PERFORM send(1); END'"], ids=["query", "block"])
async def test_the_timeout_covers_all_retries(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await create(session)
    await do(session, "SET statement_timeout = 100")

    async def conflict(_: int) -> None:
        await trio.sleep(0.02)
        raise StalePlan

    before_each_call(monkeypatch, conflict)
    assert await refusal(session, text) == "57014"


async def test_a_failed_statement_leaves_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, work: Counter[str]
) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await create(session)

    async def cancel(n: int) -> None:
        if n == -20:
            session.cancel()

    monkeypatch.setattr(pausing, "PAUSED_MAX", 1)
    monkeypatch.setattr("query.routines.journal.KEPT_BYTES_MAX", 10_000)
    before_each_call(monkeypatch, cancel)
    assert await refusal(session, "SELECT sum(send(-id)) FROM jobs") == "57014"
    assert await refusal(session, "SELECT sum(send(id) / (id - 20)) FROM jobs") == "22012"
    assert await refusal(session, "SELECT sum(send(n)) FROM generate_series(1, 99) n") == "54000"
    work.clear()
    await do(session, SUM)
    assert await say(session, SENT) == [(ROWS, ROWS)]
    assert work["calls"] <= 3 * ROWS


@pytest.mark.nightly
async def test_a_statement_restarts_if_too_many_pause(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await create(session, 7)
    monkeypatch.setattr(pausing, "PAUSED_MAX", 1)
    inner = "SELECT sum(send(10 * $1 + id)) FROM jobs"
    await do(session, f"CREATE FUNCTION many(int) RETURNS bigint LANGUAGE sql AS '{inner}'")
    await do(session, "SELECT sum(many(id)) FROM jobs")
    assert await say(session, SENT) == [(49, 49)]


@pytest.mark.parametrize("node", [0, 1], ids=["leader", "follower"])
async def test_no_call_is_made_for_a_row_that_is_skipped(tmp_path: Path, node: int) -> None:
    nodes = await three(tmp_path)
    session, other = await nodes.at(node), await nodes.at(2)
    await create(session)
    await do(other, "BEGIN", "SELECT FROM jobs WHERE id % 2 = 1 FOR UPDATE")
    free, even = "FROM jobs ORDER BY id LIMIT 9 FOR UPDATE SKIP LOCKED", [(n,) for n in range(2, 20, 2)]
    for text in f"SELECT send(id) + 0 {free}", f"UPDATE jobs SET n = send(id) WHERE id IN (SELECT id {free})":
        await do(session, "BEGIN", text)
        assert await say(session, "SELECT n FROM sent ORDER BY n") == even, text
        await do(session, "ROLLBACK")
    await do(session, f"SELECT pg_try_advisory_lock(id) {free}")
    assert await say(session, "SELECT objid FROM pg_locks WHERE locktype = 'advisory' ORDER BY 1") == even


async def test_an_empty_sharded_queue_gives_no_job(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await do(session, "SET freecloud.default_sharding = hash")
    await create(session, 1)
    free = "SELECT id FROM jobs WHERE n > 0 LIMIT 1 FOR UPDATE SKIP LOCKED"
    assert await say(session, f"UPDATE jobs SET n = send(id) WHERE id IN ({free}) RETURNING id") == []
