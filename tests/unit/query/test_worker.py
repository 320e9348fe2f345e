"""Statements that the worker executes: clients hear the same, and others wait for what it changes."""

from __future__ import annotations

import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from bench.processes import processes
from query.execution.concurrency.row_numbers import PAGE, RowNumbers
from query.store.catalog import DATABASE, OWNER
from query.worker.eligibility import OF_THE_SESSION, TABLES_OF_THE_SESSION, may_leave
from tests.e2e.cluster import wait_until
from tests.unit.daemon.test_database import Served, served
from tests.unit.query.clients import say, sessions_at
from tests.unit.query.conversing import Server, held
from tests.unit.query.test_conversations import SCRIPTS

pytestmark = pytest.mark.slow

AS_IT_IS = (sys.executable, "-m", "query.process")
ALWAYS_AWAY = (sys.executable, "-m", "tests.unit.query.offloading_process")

CHANGE = b"UPDATE t SET n = n + 1"

ROWS = 5000
"""More than are changed within a turn, or looked at again by a session itself."""

BUSY = "SELECT count(*) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b WHERE md5(a::text) = b::text"


def worker_of(node: Served) -> int | None:
    """Its process: that of the sessions has forked off one, and that one this."""
    found, sessions = processes(), node.database.statistics().pid
    if not sessions:
        return None  # 0, as long as there is none: that is the parent of the machine's first process
    parents = [each.pid for each in found.values() if each.parent == sessions]
    return next((each.pid for each in found.values() if each.parent in parents), None)


def empty(node: Served) -> None:
    """Have no tables any more."""
    with node.connect() as connection:
        connection.execute(b"DROP SCHEMA public CASCADE")
        connection.execute(b"CREATE SCHEMA public")


@pytest.mark.parametrize("name", ["waiting", "waiting_for_rules", "first_change"])
async def test_clients_hear_the_same_whoever_executes_their_statements(tmp_path: Path, name: str) -> None:
    """Those who wait for others' rows are the most demanding, and those whose rows it holds."""
    script = SCRIPTS[name]
    async with served(tmp_path, program=ALWAYS_AWAY) as node:
        server = Server(tmp_path / ".s.PGSQL.6754", OWNER.name, DATABASE.name)
        for conversation in script.conversations:
            await trio.to_thread.run_sync(empty, node)
            found = await held(server, script.setup, conversation)
            for ours, right in zip(found.lines, conversation.lines, strict=True):
                assert ours.heard == (right.instead or right.heard), f"{conversation.name}: {right.text}"


async def test_where_nobody_has_asked_there_is_no_worker_to_be_found(tmp_path: Path) -> None:
    async with served(tmp_path, program=ALWAYS_AWAY) as node:
        assert node.database.statistics().pid == 0
        assert worker_of(node) is None


async def test_a_worker_that_dies_costs_the_statements_that_it_had(tmp_path: Path) -> None:
    async with served(tmp_path, program=ALWAYS_AWAY) as node:

        def ask() -> str | None:
            with node.connect() as connection:
                with pytest.raises(psycopg.Error) as refused:
                    connection.execute(BUSY.encode())
                assert connection.execute(b"SELECT upper('a')").fetchone() == ("A",)
            return refused.value.sqlstate

        def kill() -> None:
            os.kill(wait_until("the worker to be there", lambda: worker_of(node)), signal.SIGKILL)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, kill)
            assert await trio.to_thread.run_sync(ask) == "58000"


@pytest.mark.parametrize("following", ["COMMIT", "SELECT n FROM t"])
async def test_a_worker_that_dies_costs_the_transactions_whose_change_it_held(tmp_path: Path, following: str) -> None:
    async with served(tmp_path, program=ALWAYS_AWAY) as node:

        def ask() -> None:
            with node.connect() as connection, node.connect() as other:
                connection.execute(b"CREATE TABLE t AS SELECT 1 AS n")
                for text in (b"BEGIN", CHANGE, b"COMMIT", b"BEGIN", CHANGE):  # what is prepared takes a shorter way
                    connection.execute(text, prepare=text == CHANGE)
                os.kill(wait_until("the worker to be there", lambda: worker_of(node)), signal.SIGKILL)
                wait_until("the worker to be gone", lambda: worker_of(node) is None)
                with pytest.raises(psycopg.Error) as refused:
                    connection.execute(following.encode())
                assert refused.value.sqlstate in ("58000", "08007"), "its end may not have been noticed yet"
                assert other.execute(b"UPDATE t SET n = n + 10 RETURNING n").fetchall() == [(12,)]

        await trio.to_thread.run_sync(ask)


async def test_a_savepoint_of_before_the_worker_outlasts_it_and_its_cursor(tmp_path: Path) -> None:
    async with served(tmp_path, program=AS_IT_IS) as node:

        def ask() -> None:
            with node.connect() as connection:
                connection.execute(b"BEGIN; CREATE TABLE t (n int); INSERT INTO t VALUES (1); COMMIT")
                connection.execute(b"BEGIN; INSERT INTO t VALUES (2); SELECT FROM t FOR UPDATE; SAVEPOINT before")
                with connection.cursor().copy(b"COPY t FROM STDIN") as copy:
                    for number in range(ROWS):
                        copy.write_row((number,))
                connection.execute(b"SAVEPOINT behind; DECLARE rows CURSOR FOR SELECT n FROM t")
                os.kill(wait_until("the worker to be there", lambda: worker_of(node)), signal.SIGKILL)
                wait_until("the worker to be gone", lambda: worker_of(node) is None)
                connection.execute(b"ROLLBACK TO behind")
                with pytest.raises(psycopg.Error, match="this statement exited"):
                    connection.execute(b"SELECT count(*) FROM t")
                connection.execute(b"ROLLBACK TO before; COMMIT")
                assert connection.execute(b"SELECT sum(n) FROM t").fetchone() == (3,)

        await trio.to_thread.run_sync(ask)


@pytest.mark.nightly
@pytest.mark.parametrize("text", ["BEGIN; UPDATE t SET n = n + 1; COMMIT", "UPDATE t SET n = n + 1"])
@pytest.mark.parametrize("busy", [1, ROWS])
async def test_a_row_that_is_changed_all_the_time_keeps_no_large_change_from_its_end(
    tmp_path: Path, text: str, busy: int
) -> None:
    async with served(tmp_path, program=AS_IT_IS) as node:
        is_over, changes = threading.Event(), list[int]()

        def change_one() -> None:
            with node.connect() as connection:
                while not is_over.is_set():
                    connection.execute(b"UPDATE t SET n = n + 1 WHERE id = %s", (busy,))
                    changes.append(busy)

        def change_all() -> None:
            with node.connect() as connection, ThreadPoolExecutor(1) as beside:
                connection.execute(b"CREATE TABLE t (id int PRIMARY KEY, n int)")
                connection.execute(b"INSERT INTO t SELECT i, 0 FROM generate_series(1, %s) i", (ROWS,))
                other = beside.submit(change_one)
                try:
                    wait_until("the other one to be at work", lambda: changes or None)
                    for _ in range(3):
                        connection.execute(text.encode())
                finally:
                    is_over.set()
                other.result()
                assert worker_of(node) is not None
                assert connection.execute(b"SELECT sum(n) FROM t").fetchone() == (3 * ROWS + len(changes),)

        await trio.to_thread.run_sync(change_all)


async def test_what_is_prepared_takes_a_shorter_way_and_comes_to_the_same(tmp_path: Path) -> None:
    """On that way a session answers at once, and must not overlook what the worker holds, nor what it has itself."""
    small, read = b"UPDATE t SET n = n + 1 WHERE id = 1", b"SELECT n FROM t WHERE id = 1"
    async with served(tmp_path, program=AS_IT_IS) as node:

        def ask() -> None:
            with node.connect() as connection:
                connection.execute(b"CREATE TABLE t (id int PRIMARY KEY, n int)")
                connection.execute(b"INSERT INTO t SELECT i, 0 FROM generate_series(1, %s) i", (ROWS,))
                said: list[bytes] = []
                for texts in 2 * [(CHANGE,), (small, CHANGE), (CHANGE, small, read), (small, read)]:
                    for text in (b"BEGIN", *texts, b"COMMIT"):
                        answer = connection.execute(text, prepare=True)
                        said.append(text)
                        assert text != read or answer.fetchone() == (said.count(CHANGE) + said.count(small),)
                    wanted = ROWS * said.count(CHANGE) + said.count(small)
                    assert connection.execute(b"SELECT sum(n) FROM t").fetchone() == (wanted,)
                connection.execute(b"BEGIN", prepare=True)
                connection.execute(CHANGE, prepare=True)
                os.kill(wait_until("the worker to be there", lambda: worker_of(node)), signal.SIGKILL)
                wait_until("the worker to be gone", lambda: worker_of(node) is None)
                with pytest.raises(psycopg.Error, match="this statement exited"):  # so it had held that one, too
                    connection.execute(b"COMMIT", prepare=True)

        await trio.to_thread.run_sync(ask)


@pytest.mark.parametrize(
    "rows", [f"SELECT generate_series(1, {ROWS})", "VALUES " + ", ".join(["(1)"] * ROWS)], ids=["computed", "listed"]
)
async def test_a_long_insert_goes_on_with_the_numbers_of_its_session(tmp_path: Path, rows: str) -> None:
    one = b"INSERT INTO t (n) VALUES (0) RETURNING id"
    async with served(tmp_path, program=AS_IT_IS) as node:

        def ask() -> None:
            with node.connect() as connection:
                connection.execute(b"CREATE TABLE t (id serial PRIMARY KEY, n int)")
                for first in (1, ROWS + 2):
                    assert connection.execute(one).fetchone() == (first,)
                    connection.execute(f"INSERT INTO t (n) {rows}".encode())
                    last = connection.execute(b"SELECT currval('t_id_seq'), lastval(), max(id), count(*) FROM t")
                    assert last.fetchone() == (first + ROWS,) * 4
                assert worker_of(node) is not None
                connection.execute(f"SELECT setval('t_id_seq', {2**31 - ROWS})".encode())
                with pytest.raises(psycopg.errors.SequenceGeneratorLimitExceeded):
                    connection.execute(f"INSERT INTO t (n) {rows}".encode())

        await trio.to_thread.run_sync(ask)


async def test_long_and_short_inserts_at_once_get_different_and_rising_numbers(tmp_path: Path) -> None:
    async with served(tmp_path, program=AS_IT_IS) as node:

        def insert(rows: int, times: int) -> list[int]:
            with node.connect() as connection:
                text = f"INSERT INTO t (n) SELECT generate_series(1, {rows}) RETURNING id".encode()
                return [number for _ in range(times) for (number,) in connection.execute(text)]

        def ask() -> None:
            with node.connect() as connection, ThreadPoolExecutor(3) as beside:
                connection.execute(b"CREATE TABLE t (id serial, n int)")
                taken = list(beside.map(insert, (ROWS, ROWS, 1), (2, 2, 100)))
            assert len(set().union(*taken)) == 4 * ROWS + 100
            assert all(numbers == sorted(numbers) for numbers in taken)

        await trio.to_thread.run_sync(ask)


async def test_a_change_whose_result_would_be_another_is_refused_before_it_happens(tmp_path: Path) -> None:
    async with served(tmp_path, program=AS_IT_IS) as node:

        def ask() -> None:
            with node.connect() as connection:
                connection.execute(b"CREATE TABLE t (word text)")
                connection.pgconn.prepare(b"long", b"INSERT INTO t VALUES ('%b') RETURNING *" % (b"x" * 30_000))
                connection.pgconn.exec_(b"ALTER TABLE t ADD n int")
                assert b"must not change result type" in connection.pgconn.exec_prepared(b"long", []).error_message
                assert connection.execute(b"SELECT count(*) FROM t").fetchone() == (0,)

        await trio.to_thread.run_sync(ask)


async def test_the_worker_ends_when_nobody_needs_it(tmp_path: Path) -> None:
    async with served(tmp_path, program=ALWAYS_AWAY) as node:

        def ask() -> None:
            with node.connect() as connection:
                for _ in range(2):
                    assert connection.execute(b"SELECT upper('a')").fetchone() == ("A",)
                    assert worker_of(node) is not None
                    wait_until("the worker to end", lambda: worker_of(node) is None)

        await trio.to_thread.run_sync(ask)


async def test_what_is_about_a_session_stays_with_it(tmp_path: Path) -> None:
    """Each name that is listed is one that statements have in SQLite."""
    (session,) = await sessions_at(tmp_path, 1)
    for statement in ("CREATE TABLE t (id serial)", "CREATE EXTENSION pg_trgm", "CREATE EXTENSION pgcrypto"):
        await say(session, statement)
    functions = """
        nextval('t_id_seq') | currval('t_id_seq') | lastval() | setval('t_id_seq', 4) | setval('t_id_seq', 4, true)
        setseed(0.5) | set_config('a.b', 'c', false) | pg_sleep(1) | pg_sleep_for('1 s') | pg_cancel_backend(1)
        pg_terminate_backend(1) | set_limit(0.5) | crypt('a', 'b') | pg_advisory_unlock_all()
        pg_current_xact_id() | pg_current_xact_id_if_assigned() | age('3'::xid)
    """
    locks = ("advisory_lock", "advisory_xact_lock", "try_advisory_lock", "try_advisory_xact_lock", "advisory_unlock")
    for key in ("1", "1, 2"):
        functions += " | ".join(f"pg_{lock}{mode}({key})" for lock in locks for mode in ("", "_shared")) + "\n"
    texts = [f"SELECT {call}" for line in functions.strip().splitlines() for call in line.split("|")]
    texts += ["SELECT * FROM t FOR UPDATE", "DELETE FROM t WHERE CURRENT OF c", "SELECT * FROM t_id_seq"]
    texts += [f"SELECT * FROM {name}" for name in sorted(TABLES_OF_THE_SESSION)]
    spoken_of: set[str] = set()
    for text in texts:
        prepared = await session.prepare(text, ())
        plan = prepared.plan  # type: ignore[attr-defined]  # sessions have no others
        assert not may_leave(plan, session.state.catalog), text
        written = plan.read or plan.change
        spoken_of |= written.functions.keys() | written.system
    assert spoken_of >= OF_THE_SESSION | TABLES_OF_THE_SESSION


numbers = st.sets(st.integers(1, 3 * PAGE))


@given(numbers, numbers)
def test_numbers_are_the_same_set_as_bits(some: set[int], others: set[int]) -> None:
    packed = RowNumbers.of(some)
    assert sorted(packed) == sorted(some)
    assert len(packed) == len(some)
    assert set(packed | RowNumbers.of(others)) == set(packed | others) == some | others
    assert packed.isdisjoint(others) == packed.isdisjoint(RowNumbers.of(others)) == some.isdisjoint(others)
    assert all(number in packed for number in some)
