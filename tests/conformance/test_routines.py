"""User-defined functions over the wire: dumps, privileges, notices, concurrency, and what is refused.

`session_scripts/routines.sql` compares their results with PostgreSQL's.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import psycopg
import pytest
import trio

from query.execution.runner import THREADS_MAX
from query.session.procedural import routine_host
from tests.conformance.served_sessions import serving_sessions, serving_twins
from tests.conformance.test_pg_dump import Server, contents, dump_of, run, theirs
from tests.conformance.test_session_scripts import asked
from tests.unit.query.in_process_worker import hand_over_all

__all__ = ["theirs"]

DEFINITIONS = Path(__file__).with_name("routines.sql").read_text()

DESCRIPTIONS = (
    *(r"\df+", r"\df util.*", r"\sf pair", r'\sf util."Greet"', r"\sf listing", r"\d uses", r"\d+ shown"),
    """SELECT oid::regproc, oid::regprocedure, pg_function_is_visible(oid), pg_get_function_identity_arguments(oid),
    procost, prorows, provariadic, pronargdefaults, proargmodes, proargnames, proconfig, proacl
    FROM pg_proc WHERE oid > 16383 ORDER BY proname, proargtypes::text""",
    """SELECT routine_schema, routine_name, data_type, type_udt_name, routine_definition, external_language,
    is_deterministic, security_type FROM information_schema.routines WHERE routine_schema IN ('public', 'util')
    ORDER BY 1, 2, 3""",
    """SELECT parameter_name, parameter_mode, data_type, udt_name, parameter_default FROM information_schema.parameters
    WHERE specific_schema IN ('public', 'util') ORDER BY 1, 2, 3""",
    """SELECT routine_name, grantee, is_grantable FROM information_schema.routine_privileges
    WHERE routine_schema = 'public' ORDER BY 1, 2""",
    "SELECT lanname, lanispl, lanpltrusted, lanplcallfoid <> 0 FROM pg_language ORDER BY 1",
    "SELECT 'nothing'::regproc, 'doubled(int)'::regprocedure, to_regprocedure('listing(items)'), to_regproc('none')",
)

PRIVILEGES = """
CREATE TABLE secrets (s text); INSERT INTO secrets VALUES ('x')
CREATE SCHEMA closed; GRANT ALL ON SCHEMA public TO PUBLIC
CREATE FUNCTION peek() RETURNS text LANGUAGE sql AS 'SELECT s FROM secrets'
CREATE FUNCTION lent() RETURNS text LANGUAGE sql SECURITY DEFINER AS 'SELECT peek() || current_user'
CREATE FUNCTION add() RETURNS name LANGUAGE sql SECURITY DEFINER AS 'INSERT INTO secrets VALUES (1) RETURNING user'
CREATE FUNCTION fails() RETURNS int LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN SET a.b = 1; RAISE 'no'; END $$
CREATE FUNCTION switch() RETURNS void LANGUAGE sql SECURITY DEFINER AS 'RESET ROLE'
CREATE FUNCTION kept() RETURNS int LANGUAGE sql AS 'SELECT 1'; REVOKE ALL ON FUNCTION kept() FROM PUBLIC
CREATE FUNCTION closed.one() RETURNS int LANGUAGE sql AS 'SELECT 1'
CREATE VIEW through AS SELECT kept(); GRANT SELECT ON through TO PUBLIC
CREATE TABLE checked (n int DEFAULT closed.one(), s varchar CHECK (length(s) < 3)); GRANT ALL ON checked TO PUBLIC
SET ROLE dump_reader
SELECT peek()
SELECT lent(), current_user, add(), current_user
SELECT lent(), peek()
SELECT fails()
SELECT current_user
SELECT switch()
SELECT kept()
SELECT * FROM through
SELECT closed.one()
SELECT has_function_privilege('kept()', 'execute'), has_function_privilege('peek()', 'execute')
INSERT INTO checked DEFAULT VALUES RETURNING n
CREATE FUNCTION length(varchar) RETURNS int LANGUAGE sql AS 'SELECT 0'
INSERT INTO checked VALUES (1, 'too long')
DO $$ BEGIN BEGIN PERFORM fails(); EXCEPTION WHEN OTHERS THEN NULL; END; PERFORM FROM secrets; END $$
"""

COUNTERS = """
CREATE TABLE counters (id int PRIMARY KEY, n int); INSERT INTO counters VALUES (1, 0), (2, 0), (3, 0);
CREATE TABLE log (n int);
CREATE FUNCTION bump(int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE got int; BEGIN
    INSERT INTO log VALUES ($1); UPDATE counters SET n = n + 1 WHERE id = $1 RETURNING n INTO got; RETURN got; END $$;
CREATE FUNCTION highest() RETURNS int LANGUAGE sql AS 'SELECT max(n) FROM counters';
CREATE FUNCTION highest_before() RETURNS int LANGUAGE sql STABLE AS 'SELECT max(n) FROM counters';
CREATE FUNCTION endless() RETURNS int LANGUAGE plpgsql AS 'BEGIN LOOP END LOOP; END';
CREATE FUNCTION deeper(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN deeper(n + 1); END';
"""


def connect(conninfo: str) -> psycopg.Connection:
    return psycopg.connect(conninfo, autocommit=True)


async def against_ours(client: Callable[[str], None]) -> None:
    with tempfile.TemporaryDirectory(prefix="routines-") as folder:
        async with serving_sessions(Path(folder)) as conninfo:
            await trio.to_thread.run_sync(client, conninfo)


async def with_counters(client: Callable[[psycopg.Connection], None]) -> None:
    def prepared(conninfo: str) -> None:
        with connect(conninfo) as connection:
            connection.execute(COUNTERS)
            client(connection)

    await against_ours(prepared)


def error_of(connection: psycopg.Connection, text: str) -> tuple[str | None, str]:
    with pytest.raises(psycopg.Error) as raised:
        connection.execute(text.encode())
    return raised.value.sqlstate, raised.value.diag.message_primary or ""


def entries_of(database: str) -> list[str]:
    """Return a dump without its header, and without the schema `public`, which has another owner in PostgreSQL."""
    return [each for each in dump_of(database)[1:] if not each.startswith(("Name: public;", "Name: SCHEMA public;"))]


async def test_functions_are_described_and_dumped_as_postgresql_does(theirs: Server) -> None:
    def client(conninfo: str) -> None:
        ours = Server(conninfo)
        own, original = ours.new(DEFINITIONS), theirs.new(DEFINITIONS)
        commands = [word for each in DESCRIPTIONS for word in ("-c", each)]
        assert run("psql", "-XA", *commands, own).decode() == run("psql", "-XA", *commands, original).decode()
        restored = ours.copy_of(own, "plain")
        assert entries_of(restored) == entries_of(original)
        assert contents(restored) == contents(original)

    await against_ours(client)


async def test_privileges_are_checked_as_postgresql_does(theirs: Server) -> None:
    def client(conninfo: str) -> None:
        with connect(Server(conninfo).new()) as own, connect(theirs.new()) as original:
            for text in PRIVILEGES.strip().splitlines():
                assert asked(own, text) == asked(original, text), text

    await against_ours(client)


async def test_a_statement_that_begins_again_sends_each_notice_once() -> None:
    def client(connection: psycopg.Connection) -> None:
        heard: list[str | None] = []
        connection.add_notice_handler(lambda notice: heard.append(notice.message_primary))
        connection.execute("""
            CREATE SEQUENCE numbers;
            CREATE FUNCTION say(n int) RETURNS bigint LANGUAGE plpgsql AS $$ DECLARE got bigint := nextval('numbers');
            BEGIN RAISE INFO '%', n; IF n % 2 = 0 THEN PERFORM bump(1); END IF; RETURN got; END $$""")
        for text, first in ("SELECT say(n) + 0", 1), ("SELECT say(n)", 6):
            rows = connection.execute(f"{text} FROM generate_series(1, 5) n".encode()).fetchall()
            assert rows == [(first + each,) for each in range(5)]
        assert heard == ["1", "2", "3", "4", "5"] * 2
        assert connection.execute("SELECT highest()").fetchall() == [(4,)]

    await with_counters(client)


async def test_a_function_sees_the_rows_that_the_worker_process_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)

    def client(connection: psycopg.Connection) -> None:
        for call in "SELECT highest()", "SELECT bump(1) - 1", "DO 'BEGIN ASSERT highest() = 7; END'; SELECT 7":
            with connection.transaction(force_rollback=True):
                connection.execute("UPDATE counters SET n = 7")
                cursor = connection.execute(call.encode())
                cursor.nextset()
                assert cursor.fetchall() == [(7,)], call
        assert connection.execute(f"SELECT bump(2) /* {'long ' * 5000} */".encode()).fetchall() == [(1,)]

    await with_counters(client)


async def test_positions_that_would_give_another_result_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("query.routines.journal.BYTES_MAX", 5000)

    def client(connection: psycopg.Connection) -> None:
        for text, words in {
            "SELECT id FROM counters WHERE bump(id) > 0": "changes a table which its statement reads",
            "UPDATE counters SET n = highest() + 1": "reads the table being changed",
            "SELECT bump(1) + highest_before()": "STABLE function",
            "SELECT sum(bump(1)) FROM generate_series(1, 99) n WHERE n + random() > 98": "so many rows",
            "ALTER TABLE counters ADD COLUMN m int DEFAULT bump(9)": "function bump, which writes",
            "DO $$ BEGIN EXECUTE 'COMMIT'; END $$": "COMMIT inside a function",
        }.items():
            sqlstate, message = error_of(connection, text)
            assert sqlstate == "0A000" and words in message, text
        assert connection.execute("SELECT highest(), (SELECT count(*) FROM log)").fetchall() == [(0, 0)]

    await with_counters(client)


async def test_recursion_notices_and_rows_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(routine_host, "NOTICES_MAX", 3)
    monkeypatch.setattr("query.session.procedural.nested_statements.ROWS_MAX", 2000)

    def client(connection: psycopg.Connection) -> None:
        assert error_of(connection, "SELECT deeper(1)") == ("54001", "stack depth limit exceeded")
        assert error_of(connection, "DO 'BEGIN PERFORM generate_series(1, 5000); END'")[0] == "54000"
        heard: list[str | None] = []
        connection.add_notice_handler(lambda notice: heard.append(notice.severity))
        connection.execute("DO $$ BEGIN FOR n IN 1..9 LOOP RAISE NOTICE 'x'; END LOOP; END $$")
        assert heard == ["NOTICE"] * 3 + ["WARNING"]

    await with_counters(client)


def until(is_met: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not is_met():
        assert time.monotonic() < deadline
        time.sleep(0.02)


@pytest.fixture
def brief_inline_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(routine_host, "INLINE_S", 0.01)


@pytest.mark.nightly
@pytest.mark.usefixtures("brief_inline_calls")
async def test_endless_functions_leave_the_threads_to_others_and_end_on_cancel() -> None:
    def client(connection: psycopg.Connection) -> None:
        with ThreadPoolExecutor(THREADS_MAX + 1) as pool, ExitStack() as stack:
            others = [stack.enter_context(connect(connection.info.dsn)) for _ in range(THREADS_MAX + 1)]
            running = [pool.submit(error_of, other, "SELECT endless()") for other in others]
            active = "SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT endless()' AND state = 'active'"
            try:
                until(lambda: connection.execute(active).fetchall() == [(len(others),)])
                assert connection.execute("SELECT pg_sleep(0.001), bump(1)").fetchall() == [("", 1)]
            finally:
                connection.execute("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid()")
            assert {each.result() for each in running} == {("57014", "canceling statement due to user request")}

    await with_counters(client)


def bump_from_both(first: str, second: str) -> None:
    def calls(conninfo: str) -> Iterator[int]:
        with connect(conninfo) as connection:
            for _ in range(10):
                yield connection.execute("SELECT * FROM bump(1)").fetchall()[0][0]
                connection.execute("DO 'BEGIN PERFORM bump(2); END'")

    with connect(first) as connection, ThreadPoolExecutor(4) as pool:
        connection.execute(COUNTERS)
        results = pool.map(lambda conninfo: list(calls(conninfo)), (first, second) * 2)
        assert sorted(each for result in results for each in result) == list(range(1, 41))
        assert connection.execute("SELECT n FROM counters ORDER BY id").fetchall() == [(40,), (40,), (0,)]
        assert connection.execute("SELECT count(*) FROM log").fetchall() == [(80,)]


async def test_writes_of_a_retried_call_are_committed_once() -> None:
    with tempfile.TemporaryDirectory(prefix="routines-") as folder:
        async with serving_twins(Path(folder)) as (first, second):
            await trio.to_thread.run_sync(bump_from_both, first, second)
