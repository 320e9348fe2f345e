"""A statement that is stopped at any safe point restarts unnoticed or fails with 57014, and its session goes on."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from math import inf
from pathlib import Path

import apsw
import pytest

from query.context import interrupts
from query.context.interrupts import CpuBudget, Deadline
from query.errors import SqlError
from query.execution.reading.system_tables import SystemTable
from query.session.session import SqlSession
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import say

SCHEMA = (
    "CREATE TABLE clock AS SELECT 0 AS ticks",
    "CREATE TABLE parent (id int PRIMARY KEY, n numeric, doc jsonb UNIQUE)",
    "CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent ON DELETE CASCADE)",
    "CREATE TABLE audited (id int PRIMARY KEY, name text)",
    "CREATE TABLE spread (id int PRIMARY KEY, n int) WITH (shard_key = id)",
    "INSERT INTO parent VALUES (1, 1.5, '[1.0]'), (2, 2.5, '[2]'), (3, 0, NULL)",
    "INSERT INTO child VALUES (1, 1), (2, 2)",
    "INSERT INTO spread SELECT g, g FROM generate_series(1, 5) g",
    """CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$
       BEGIN NEW.name := initcap(NEW.name); INSERT INTO child VALUES (NEW.id, 1); RETURN NEW; END $$""",
    "CREATE TRIGGER audit BEFORE INSERT ON audited FOR EACH ROW EXECUTE FUNCTION audit()",
    """CREATE FUNCTION guarded(k int) RETURNS text LANGUAGE plpgsql STABLE AS $$
       BEGIN RETURN (SELECT md5(min(nspname)) FROM pg_namespace, child WHERE id = k);
       EXCEPTION WHEN OTHERS THEN RETURN SQLERRM; END $$""",
)

STATEMENTS = {
    "catalog": "SELECT nspname, pg_get_userbyid(nspowner) FROM pg_namespace ORDER BY 1",
    "aggregates": "SELECT id % 2, sum(n), jsonb_agg(ARRAY[g]) FROM parent, generate_series(1, 2) g GROUP BY 1",
    "window": "SELECT jsonb_agg(ARRAY[n]) OVER (ORDER BY id ROWS 1 PRECEDING), initcap(n::text) FROM parent LIMIT 2",
    "error": "SELECT sum(1 / n) FROM parent",
    "function": "SELECT guarded(id) FROM parent WHERE id = 1",
    "trigger": "INSERT INTO audited VALUES (7, 'seven') RETURNING name",
    "upsert": "INSERT INTO parent VALUES (9, 1, '[1]') ON CONFLICT (doc) DO UPDATE SET n = parent.n + 1 RETURNING n",
    "cascade": "DELETE FROM parent WHERE id = 1 RETURNING id",
    "many rows": "INSERT INTO child SELECT g, 1 FROM generate_series(101, 134) g",
    "rewrite": "ALTER TABLE parent ALTER n TYPE float8",
    "pushed down": "SELECT sum(n) FROM spread",
    "streamed": "SELECT sum(n::float8) FROM spread WHERE pg_sleep(0) IS NOT NULL",
    "sharded write": "UPDATE spread SET n = n + 1 WHERE id = 1 RETURNING n",
}

CONTENTS = "SELECT id, n::text FROM parent UNION ALL SELECT id, '' FROM child UNION ALL SELECT * FROM audited"


class SafePoints:
    """Replaces the clock of all deadlines: time is up at the chosen safe point, and at no other."""

    def __init__(self) -> None:
        self.passed: list[object] = []
        self.chosen: int | None = None
        self.stays_late = False

    def is_reached(self, deadline: Deadline) -> bool:
        if self.chosen is not None and deadline.at != -inf:
            caller = sys._getframe(4)
            self.passed.append((caller.f_code, caller.f_lineno))
            if len(self.passed) == self.chosen or (self.stays_late and len(self.passed) > self.chosen > 0):
                deadline.expire()
        return deadline.at == -inf

    async def outcome(self, session: SqlSession, text: str, chosen: int) -> object:
        self.passed, self.chosen = [], chosen
        try:
            return await say(session, text)
        except SqlError as error:
            return error.sqlstate
        finally:
            self.chosen = None


@pytest.fixture
def points(monkeypatch: pytest.MonkeyPatch) -> Iterator[SafePoints]:
    points = SafePoints()

    class Forced(Deadline):
        def __init__(self, *_: float) -> None:
            Deadline.__init__(self, 0)

        def is_reached(self) -> bool:
            return points.is_reached(self)

        def stops_sqlite(self) -> bool:
            return self.is_reached()

    class ForcedBudget(Forced, CpuBudget):
        pass

    monkeypatch.setattr(interrupts, "STEPS", 1)
    monkeypatch.setattr(interrupts, "CpuBudget", ForcedBudget)
    monkeypatch.setattr("query.execution.runner.CpuBudget", ForcedBudget)
    monkeypatch.setattr("query.execution.runner.Deadline", Forced)
    gc.disable()  # a collection would hide a cursor that was left open
    yield points
    gc.enable()


@pytest.fixture
def store(tmp_path: Path) -> Iterator[StandaloneStore]:
    with closing(StandaloneStore(tmp_path, holders=1)) as store:
        yield store


async def begin(store: StandaloneStore) -> SqlSession:
    """Begin a session that has no plans, functions or virtual tables yet."""
    return await Sessions(store).begin("freecloud", "freecloud", {})


async def attempt(
    store: StandaloneStore, writer: SqlSession, points: SafePoints, text: str, level: str, chosen: int
) -> object:
    """Stop a statement, repeat it if it times out, and return its outcome and what the transaction sees afterwards."""
    gc.collect(0)  # closes the shared connections of the last attempt's `Sessions`
    session = await begin(store)
    for before in (f"BEGIN ISOLATION LEVEL {level}", "INSERT INTO child VALUES (3, 3)", "SAVEPOINT s"):
        await say(session, before)
    outcome = await points.outcome(session, text, chosen)
    if outcome == "57014":
        assert session.state.tools.runner.was_aside, "the end of a turn is no timeout"
        await say(session, "ROLLBACK TO s")
        outcome = await points.outcome(session, text, 0)
    if isinstance(outcome, str):
        await say(session, "ROLLBACK TO s")
    contents = sorted(await say(session, CONTENTS))
    await say(session, "ROLLBACK")
    ticks = await say(writer, "UPDATE clock SET ticks = ticks + 1 RETURNING ticks")
    assert await say(session, "SELECT max(ticks) FROM clock") == ticks, "the session has kept an old snapshot"
    await session.close()
    return outcome, contents


@pytest.mark.filterwarnings("error::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize(
    "is_exhaustive",
    [False, pytest.param(True, marks=(pytest.mark.nightly, pytest.mark.deadline(1800)))],
    ids=["lines", "all"],
)
@pytest.mark.nightly_except("catalog", "aggregates", "window", "function", "trigger", "many rows", "pushed", "streamed")
@pytest.mark.parametrize("name", STATEMENTS)
async def test_a_statement_survives_a_deadline_at_each_safe_point(
    store: StandaloneStore, points: SafePoints, name: str, is_exhaustive: bool
) -> None:
    """The short variant stops once at each source line that reaches a safe point."""
    writer, text = await begin(store), STATEMENTS[name]
    for definition in SCHEMA:
        await say(writer, definition)
    store.drain()
    for level in ("READ COMMITTED", "REPEATABLE READ") if is_exhaustive else ("REPEATABLE READ",):
        expected = await attempt(store, writer, points, text, level, 0)
        assert await attempt(store, writer, points, text, level, 0) == expected  # the caches are warm from here on
        by_line = {line: number for number, line in enumerate(points.passed, 1)}
        assert len(by_line) > 5
        for chosen in range(1, len(points.passed) + 1) if is_exhaustive else by_line.values():
            points.stays_late = bool(chosen % 2) == (level == "READ COMMITTED")
            assert await attempt(store, writer, points, text, level, chosen) == expected, (level, chosen)
    await writer.close()


async def test_an_interrupt_that_sqlite_reports_as_a_plain_error_restarts_the_statement(
    store: StandaloneStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SQLite turns an exception in `BestIndexObject` into the error "interrupted", and apsw may lose the original."""
    choose = SystemTable.BestIndexObject

    def stop_on_the_loop(table: SystemTable, index: apsw.IndexInfo) -> bool:
        try:
            interrupts.give_way()
        except apsw.InterruptError:
            raise apsw.SQLError("interrupted") from None
        return choose(table, index)

    monkeypatch.setattr(SystemTable, "BestIndexObject", stop_on_the_loop)
    assert await say(await begin(store), "SELECT count(*) FROM pg_namespace WHERE nspname = 'public'") == [(1,)]


def test_the_result_of_a_job_that_swallows_its_interrupt_is_discarded() -> None:
    def job() -> None:
        with suppress(apsw.Error):
            interrupts.check()

    with pytest.raises(apsw.InterruptError):
        interrupts.run_until(Deadline(0), job)


async def test_the_error_of_an_aggregate_ends_the_statement_before_the_next_callback(store: StandaloneStore) -> None:
    text = (
        "SELECT (SELECT json_object_agg(nullif(g, 1), g) FROM generate_series(1, n) g), n FROM generate_series(1, 3) n"
    )
    with pytest.raises(SqlError, match="null"):
        await say(await begin(store), text)
