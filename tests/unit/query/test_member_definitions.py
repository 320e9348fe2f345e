"""Enums, functions, triggers and materialized views beside other sessions and older nodes, and what stays refused."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from query.catalog.definitions import CATALOG
from query.defining.enums import LABELS_MAX
from query.errors import POSTGRES_HINT, SqlError
from query.parse.statement import split
from query.session.session import SqlSession
from query.store.catalog import FIRST_OBJECTS
from tests.unit.query.clients import refusal, say, sessions_at
from tests.unit.query.test_racing_definitions import waits

TOTALS = """CREATE TABLE t (a int); INSERT INTO t VALUES (1);
    CREATE MATERIALIZED VIEW m AS SELECT sum(a) AS total FROM t; CREATE UNIQUE INDEX ON m (total)"""

DOUBLING = "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.a := 2 * NEW.a; RETURN NEW; END'"
TRIGGER = "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()"


async def run(session: SqlSession, script: str) -> None:
    for text in split(script):
        await say(session, text)


async def test_unsupported_definitions_are_refused_by_name(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    for text, name in {
        "CREATE DOMAIN d AS int": "CREATE DOMAIN",
        "CREATE TYPE c AS (a int)": "composite type",
        "CREATE TYPE r AS RANGE (subtype = int)": "RANGE",
        "CREATE OR REPLACE PROCEDURE p() LANGUAGE sql AS ''": "CREATE PROCEDURE",
        "CALL p()": "CALL",
        "CREATE POLICY p ON t USING (true)": "CREATE POLICY",
        "CREATE TABLE p (day date) PARTITION BY RANGE (day)": "partitioned table",
        "CREATE TABLE p () INHERITS (t)": "inheritance",
        "CREATE TABLE p (words tsvector)": "tsvector",
        "CREATE TABLE p (during tstzrange)": "tstzrange",
        "CREATE FUNCTION f() RETURNS int LANGUAGE plperl AS ''": "language plperl",
        "CREATE FUNCTION f(anyelement) RETURNS int LANGUAGE sql AS 'SELECT 1'": "anyelement",
        "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1": "BEGIN ATOMIC",
        "CREATE TRIGGER g AFTER INSERT ON t EXECUTE FUNCTION f()": "statement-level trigger",
        "CREATE TRIGGER g INSTEAD OF INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()": "INSTEAD OF",
        "CREATE CONSTRAINT TRIGGER g AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()": "CONSTRAINT TRIGGER",
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY": "ROW LEVEL SECURITY",
    }.items():
        with pytest.raises(SqlError, match=name) as raised:
            await say(session, text)
        assert (raised.value.sqlstate, raised.value.hint) == ("0A000", POSTGRES_HINT), text


async def test_readers_see_the_old_rows_until_a_refresh_commits(tmp_path: Path) -> None:
    refresher, reader = await sessions_at(tmp_path, 2)
    await run(refresher, f"{TOTALS}; INSERT INTO t VALUES (2); BEGIN; REFRESH MATERIALIZED VIEW CONCURRENTLY m")
    assert (await say(refresher, "TABLE m"), await say(reader, "TABLE m")) == ([(3,)], [(1,)])
    await say(refresher, "COMMIT")
    assert await say(reader, "TABLE m") == [(3,)]


async def test_two_refreshes_take_turns(tmp_path: Path) -> None:
    first, second = await sessions_at(tmp_path, 2)
    await run(first, f"{TOTALS}; BEGIN; REFRESH MATERIALIZED VIEW m; INSERT INTO t VALUES (2)")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run, second, "REFRESH MATERIALIZED VIEW m")
        await waits(second)
        await say(first, "COMMIT")
    assert await say(first, "TABLE m") == [(3,)]


async def test_a_materialized_view_reads_a_sharded_table(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await run(session, "SET freecloud.default_sharding = hash")
    await run(session, TOTALS.replace("a int", "a int PRIMARY KEY"))
    await run(session, "INSERT INTO t SELECT generate_series(2, 100); REFRESH MATERIALIZED VIEW m")
    assert await say(session, "TABLE m") == [(5050,)]


async def test_a_write_that_has_missed_a_new_trigger_does_not_commit(tmp_path: Path) -> None:
    here, there = await sessions_at(tmp_path, 1, 1)
    await run(here, f"CREATE TABLE t (a int); {DOUBLING}")
    await run(there, "BEGIN; INSERT INTO t VALUES (1)")
    await say(here, TRIGGER)
    assert await refusal(there, "COMMIT") == "40001"
    assert await say(there, "INSERT INTO t VALUES (1) RETURNING a") == [(2,)]


@pytest.mark.parametrize("use", ["CREATE TABLE u (a mood[])", TRIGGER])
async def test_nothing_is_committed_that_needs_a_dropped_object(tmp_path: Path, use: str) -> None:
    here, there = await sessions_at(tmp_path, 1, 1)
    await run(here, f"CREATE TABLE t (a int); CREATE TYPE mood AS ENUM ('ok'); {DOUBLING}; BEGIN; {use}")
    await run(there, "DROP TYPE mood; DROP FUNCTION f")
    assert await refusal(here, "COMMIT") == "40001"


async def test_a_temporary_table_outlives_what_another_session_drops(tmp_path: Path) -> None:
    owner, other = await sessions_at(tmp_path, 2)
    await run(owner, f"{DOUBLING}; CREATE TEMP TABLE t (a int); {TRIGGER}")
    await say(other, "DROP FUNCTION f")
    assert await refusal(owner, "INSERT INTO t VALUES (1)") == "42883"
    await say(owner, "DROP TABLE t")


async def test_a_permanent_object_cannot_use_a_temporary_function(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await run(session, f"CREATE TABLE t (a int); {DOUBLING.replace('f()', 'pg_temp.f()')}")
    assert await refusal(session, TRIGGER.replace("f()", "pg_temp.f()")) == "0A000"


async def test_a_database_is_dropped_with_all_its_objects(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await say(session, "CREATE DATABASE other")
    inside = await session.state.shared.begin(session.state.user, "other", {})
    await run(inside, f"{TOTALS}; {DOUBLING}; {TRIGGER}; CREATE TYPE mood AS ENUM (); CREATE EXTENSION citext")
    await inside.close()
    await say(session, "DROP DATABASE other")
    assert set(session.state.stored_catalog().objects) == {each.oid for each in FIRST_OBJECTS}


async def test_enums_and_function_bodies_are_bounded(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    labels = ", ".join(f"'{number}'" for number in range(LABELS_MAX))
    await say(session, f"CREATE TYPE large AS ENUM ({labels})")
    assert await refusal(session, "ALTER TYPE large ADD VALUE 'more'") == "54000"
    body = "SELECT 1" + " " * CATALOG.limits.text_bytes_max
    assert await refusal(session, f"CREATE FUNCTION f() RETURNS int LANGUAGE sql AS '{body}'") == "54000"
