"""Enums as clients meet them: parameters, binary formats, COPY, psql and pg_dump, compared with PostgreSQL.

The statements that need no protocol are in `session_scripts/enums.sql`.
"""

from __future__ import annotations

import io
import tempfile
from collections.abc import Callable
from pathlib import Path

import psycopg
import pytest
import trio
from psycopg.types.enum import EnumInfo, register_enum

from tests.conformance import test_session_scripts as scripts
from tests.conformance.served_sessions import serving_sessions, serving_twins
from tests.conformance.test_pg_dump import Server, dump_of, execute, run, theirs
from tests.postgres import Postgres
from tests.unit.query.in_process_worker import hand_over_all

__all__ = ["theirs"]

pytestmark = pytest.mark.slow

SCHEMA = """
ALTER SCHEMA public OWNER TO freecloud;
COMMENT ON SCHEMA public IS 'The same in both';
CREATE SCHEMA crm;
CREATE TYPE mood AS ENUM ('sad', 'happy');
CREATE TYPE crm."Stage" AS ENUM ('new', 'won, at last', 'größer');
REVOKE USAGE ON TYPE mood FROM PUBLIC;
GRANT USAGE ON TYPE mood TO dump_reader;
COMMENT ON TYPE mood IS 'How it went';
CREATE TABLE visit (
    id int PRIMARY KEY, mood mood NOT NULL DEFAULT 'sad', stages crm."Stage"[] DEFAULT ARRAY['new']::crm."Stage"[],
    CHECK (mood IN ('sad', 'happy') OR id > 2)
);
CREATE INDEX ON visit (mood) WHERE mood <> 'sad';
CREATE VIEW won AS SELECT id, mood FROM visit WHERE 'won, at last' = ANY (stages) AND mood > 'sad';
INSERT INTO visit VALUES (1, 'happy', '{"won, at last",größer}'), (2, 'sad', NULL);
"""

CHANGES = "ALTER TYPE mood ADD VALUE 'ok' BEFORE 'happy'; ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'"


async def served(job: Callable[[str], None]) -> None:
    with tempfile.TemporaryDirectory(prefix="enums-") as folder:
        async with serving_sessions(Path(folder)) as conninfo:
            await trio.to_thread.run_sync(job, conninfo)


def error_of(connection: psycopg.Connection, text: str, *values: object) -> tuple[str | None, ...]:
    with pytest.raises(psycopg.Error) as raised:
        connection.execute(text.encode(), values or None)
    return raised.value.sqlstate, raised.value.diag.message_primary, raised.value.diag.message_detail


def through_the_protocol(database: str) -> list[object]:
    seen: list[object] = []
    execute(database, CHANGES)
    with psycopg.connect(database, autocommit=True, prepare_threshold=0) as connection:
        infos = [EnumInfo.fetch(connection, name) for name in ("mood", 'crm."Stage"')]
        mood, stage = (info for info in infos if info is not None)
        seen += [mood.labels, stage.labels, error_of(connection, "INSERT INTO visit VALUES (9, %s)", "sad")]
        seen.append(error_of(connection, "INSERT INTO visit VALUES (0, %s)", "ok"))
        register_enum(mood, connection)
        register_enum(stage, connection)
        assert mood.enum is not None and stage.enum is not None
        for number, form in enumerate("tb", 3):
            cursor = connection.cursor(binary=form == "b")
            cursor.execute(f"INSERT INTO visit VALUES (%s, %{form}, %{form})", (number, mood.enum.ok, list(stage.enum)))
            cursor.execute(f"SELECT mood, stages FROM visit WHERE mood >= %{form} ORDER BY mood, id", (mood.enum.ok,))
            assert [column.type_code for column in cursor.description or ()] == [mood.oid, stage.array_oid]
            seen.append(repr(cursor.fetchall()))
            seen.append(repr(cursor.execute("SELECT ROW(id, mood) FROM visit ORDER BY id").fetchall()))
        for form in ("text", "csv", "binary"):
            rows = io.BytesIO()
            with connection.cursor().copy(f"COPY visit TO STDOUT (FORMAT {form})") as out:
                rows.writelines(out)
            connection.execute("DELETE FROM visit")
            with connection.cursor().copy(f"COPY visit FROM STDIN (FORMAT {form})") as into:
                into.write(rows.getvalue())
            seen.append(connection.execute("SELECT visit::text FROM visit ORDER BY id").fetchall())
        with pytest.raises(psycopg.Error) as raised, connection.cursor().copy("COPY visit FROM STDIN") as into:
            into.write("9\tsad\t{}\n")
        seen.append((raised.value.diag.message_primary, raised.value.diag.context))
    return seen


@pytest.mark.parametrize("in_worker", [False, pytest.param(True, marks=pytest.mark.nightly)])
async def test_parameters_results_and_copy_in_both_formats(
    theirs: Server, monkeypatch: pytest.MonkeyPatch, in_worker: bool
) -> None:
    def compare(conninfo: str) -> None:
        assert through_the_protocol(Server(conninfo).new(SCHEMA)) == through_the_protocol(theirs.new(SCHEMA))

    if in_worker:
        hand_over_all(monkeypatch, to_and_fro=False)
    await served(compare)


@pytest.mark.nightly
def test_the_worker_gives_the_same_results(postgres: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    script = next(script for script in scripts.SCRIPTS if script.stem == "enums")
    scripts.test_a_session_does_what_postgresql_does(postgres, tmp_path, script)


@pytest.mark.nightly
async def test_psql_and_pg_dump_show_the_same(theirs: Server) -> None:
    def compare(conninfo: str) -> None:
        server = Server(conninfo)
        ours, original = server.new(SCHEMA), theirs.new(SCHEMA)
        for database in (ours, original):
            execute(database, CHANGES)
        for command in (r"\dT+", r"\dT+ crm.*", r"\d visit", r"\d+ won"):
            assert run("psql", "-X", "-c", command, ours) == run("psql", "-X", "-c", command, original)
        back = theirs.copy_of(server.copy_of(ours, "plain"), "custom")
        assert dump_of(back) == dump_of(theirs.copy_of(original, "plain"))

    await served(compare)


async def test_another_database_knows_nothing_of_a_type() -> None:
    def look(conninfo: str) -> None:
        server = Server(conninfo)
        with psycopg.connect(server.new(SCHEMA)) as own, psycopg.connect(server.new(), autocommit=True) as other:
            ((oid,),) = own.execute("SELECT 'mood'::regtype::oid").fetchall()
            shown = f"SELECT format_type({oid}, NULL), (SELECT count(*) FROM pg_enum WHERE enumtypid = {oid})"
            assert other.execute(shown.encode()).fetchall() == [("???", 0)]
            assert other.execute(f"SELECT 1 FROM pg_type WHERE oid = {oid}".encode()).fetchall() == []
            for name in ("mood", f'"pg_type {oid}".mood'):
                assert error_of(other, f"SELECT 'sad'::{name}")[0] == "42704"
            result = other.pgconn.exec_params(b"SELECT $1::text", [b"sad"], [oid])
            assert result.error_field(psycopg.pq.DiagnosticField.SQLSTATE) == b"42704"

    await served(look)


async def test_prepared_statements_follow_labels_changed_through_another_node() -> None:
    def change(first: str, second: str) -> None:
        execute(first, f"CREATE ROLE dump_reader; {SCHEMA}")
        with psycopg.connect(second, autocommit=True, prepare_threshold=0) as connection:

            def store(label: str) -> list[tuple[str]]:
                connection.execute("UPDATE visit SET mood = %s WHERE id = 3", (label,))
                return connection.execute("SELECT mood FROM visit ORDER BY id").fetchall()

            connection.execute("INSERT INTO visit VALUES (3)")
            assert store("happy") == store("happy") == [("happy",), ("sad",), ("happy",)]
            execute(first, f"{CHANGES}; ALTER TYPE mood RENAME VALUE 'happy' TO 'sad'")
            assert store("sad") == [("sad",), ("blue",), ("sad",)]
            by_key = "SELECT mood FROM visit WHERE id = 2"  # repeated, it takes the fast path
            for old, new in (("blue", "grey"), ("grey", "down")):
                assert [connection.execute(by_key).fetchall() for _ in range(4)] == [[(old,)]] * 4
                execute(first, f"ALTER TYPE mood RENAME VALUE '{old}' TO '{new}'")
            for level in ("READ COMMITTED", "REPEATABLE READ"):
                connection.execute(f"BEGIN ISOLATION LEVEL {level}; SELECT 1".encode(), prepare=False)
                execute(first, f"ALTER TYPE mood ADD VALUE '{level}'")
                assert store(level)[-1] == (level,)
                connection.execute("COMMIT")
            connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1", prepare=False)
            execute(first, "CREATE TABLE elsewhere ()")
            connection.execute("CREATE TYPE later AS ENUM ('a')")  # it is planned in the newest catalog as well
            assert connection.execute("SELECT 'a'::later").fetchall() == [("a",)]

    with tempfile.TemporaryDirectory(prefix="enums-") as folder:
        async with serving_twins(Path(folder)) as both:
            await trio.to_thread.run_sync(change, *both)
