"""Triggers as clients meet them: on every write path, beside other sessions and nodes, in psql and in dumps."""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest
import trio

from query.copying.transfer import ROWS_IN
from tests.conformance.served_sessions import serving_twins
from tests.conformance.test_pg_dump import Server, dump_of, run, theirs  # noqa: F401  # `theirs` is a fixture
from tests.e2e.cluster import WAIT_S, wait_until

Connection = psycopg.Connection[tuple[object, ...]]

TABLES = """
CREATE TABLE totals (n int); INSERT INTO totals VALUES (0);
CREATE TABLE items (id int PRIMARY KEY, word text, edits int DEFAULT 0);
CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE totals SET n = n + 1; RETURN NEW; END';
CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.word = 'skip' THEN RETURN NULL; END IF;
    NEW.word := upper(NEW.word); NEW.edits := coalesce(OLD.edits + 1, 0);
    RETURN NEW;
END $$;
"""
TALLY = "CREATE TRIGGER tallied AFTER INSERT OR UPDATE ON items FOR EACH ROW EXECUTE FUNCTION tally();"
REPLACE_TALLY = "CREATE OR REPLACE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS $${}$$"
SHOUT = "CREATE TRIGGER shouted BEFORE INSERT OR UPDATE ON items FOR EACH ROW EXECUTE FUNCTION shout();"


def on_two_nodes(test: Callable[[str, str], None]) -> None:
    async def serve() -> None:
        with tempfile.TemporaryDirectory(prefix="triggers-") as folder:
            async with serving_twins(Path(folder)) as nodes:
                await trio.to_thread.run_sync(test, *nodes)

    trio.run(serve)


def connect(node: str) -> Connection:
    return psycopg.connect(node, autocommit=True)


def rows(client: Connection, text: str) -> list[tuple[object, ...]]:
    return client.execute(text.encode()).fetchall()


def test_a_prepared_insert_fires_the_trigger_that_another_node_has_just_created() -> None:
    def test(one: str, other: str) -> None:
        with connect(one) as writer, connect(other) as admin:
            admin.execute(TABLES)
            for number in range(10):
                if number == 5:
                    admin.execute(TALLY + SHOUT)
                writer.execute("INSERT INTO items VALUES (%s, 'a')", (number,), prepare=True)
            with writer.transaction():
                for number in range(3):
                    writer.execute("UPDATE items SET word = 'b' WHERE id = %s", (number,), prepare=True)
            assert rows(admin, "SELECT word, count(*) FROM items GROUP BY 1 ORDER BY 1") == [
                ("A", 5),
                ("B", 3),
                ("a", 2),
            ]
            assert rows(admin, "TABLE totals") == [(8,)]

    on_two_nodes(test)


def test_a_write_from_before_a_trigger_does_not_commit_after_it() -> None:
    def test(one: str, other: str) -> None:
        with connect(one) as writer, connect(other) as admin:  # these two share no locks
            admin.execute(TABLES)
            writer.execute("BEGIN; INSERT INTO items VALUES (1, 'a')")
            admin.execute(TALLY)
            with pytest.raises(psycopg.errors.SerializationFailure):
                writer.execute("COMMIT")
            assert rows(admin, "TABLE items") == []

    on_two_nodes(test)


def test_copy_counts_the_rows_that_are_kept_and_fires_after_triggers_at_its_end() -> None:
    def test(one: str, _: str) -> None:
        with connect(one) as client:
            client.execute(TABLES + TALLY + SHOUT)
            body = "BEGIN UPDATE totals SET n = n + (SELECT count(*) FROM items); RETURN NULL; END"
            client.execute(REPLACE_TALLY.format(body).encode())
            cursor = client.cursor()
            with cursor.copy("COPY items (id, word) FROM STDIN") as copy:
                for number in range(100):
                    copy.write_row((number, "a" if number % 10 else "skip"))
            assert cursor.statusmessage == "COPY 90"
            assert rows(client, "SELECT word, count(*), (TABLE totals) FROM items GROUP BY 1") == [("A", 90, 90 * 90)]

    on_two_nodes(test)


@pytest.mark.parametrize("timing", ["BEFORE", "AFTER"])
def test_a_statement_that_waits_for_a_row_calls_its_trigger_once(timing: str) -> None:
    def test(one: str, _: str) -> None:
        with connect(one) as holder, connect(one) as waiter, ThreadPoolExecutor(1) as threads:
            holder.execute(TABLES + "INSERT INTO items VALUES (1, 'a'), (2, 'a'); CREATE SEQUENCE calls")
            body = "BEGIN PERFORM nextval('calls'); UPDATE totals SET n = n + 1; RETURN NEW; END"
            holder.execute(REPLACE_TALLY.format(body).encode())
            holder.execute(TALLY.replace("AFTER", timing).encode())
            holder.execute("BEGIN; SELECT FROM items WHERE id = 2 FOR UPDATE")
            answer = threads.submit(waiter.execute, "UPDATE items SET edits = edits + 1")
            waits = "SELECT FROM pg_stat_activity WHERE wait_event = 'transactionid'"
            wait_until("the wait", lambda: answer.done() or rows(holder, waits), poll_s=0.02)
            holder.execute("UPDATE items SET edits = edits + 10 WHERE id = 2; COMMIT")
            assert answer.result(WAIT_S).rowcount == 2
            assert rows(holder, "SELECT edits FROM items ORDER BY id") == [(1,), (11,)]
            assert rows(holder, "SELECT n, nextval('calls') FROM totals") == [(3, 4)]

    on_two_nodes(test)


FAMILY = """
CREATE TABLE parents (id int PRIMARY KEY); CREATE TABLE children (parent int REFERENCES parents ON DELETE CASCADE);
INSERT INTO parents VALUES (1); INSERT INTO children VALUES (1);
"""
DISABLE = "ALTER TABLE parents DISABLE TRIGGER ALL; ALTER TABLE children DISABLE TRIGGER ALL"
KEEP = """
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER kept BEFORE DELETE ON children FOR EACH ROW EXECUTE FUNCTION keep()
"""


@pytest.mark.parametrize(
    "setup", [DISABLE, "SET session_replication_role = replica", KEEP], ids=["all", "role", "skip"]
)
def test_no_broken_reference_is_committed(setup: str) -> None:
    """PostgreSQL commits each of these."""

    def test(one: str, _: str) -> None:
        with connect(one) as client:
            client.execute(FAMILY)
            client.execute(setup.encode())
            for change in ("DELETE FROM parents", "INSERT INTO children VALUES (2)"):
                for text in (change, f"BEGIN; {change}; COMMIT"):
                    with pytest.raises(psycopg.errors.ForeignKeyViolation):
                        client.execute(text.encode())
                    client.execute("ROLLBACK")
            assert rows(client, "SELECT * FROM parents FULL JOIN children ON id = parent") == [(1, 1)]

    on_two_nodes(test)


def test_reading_what_a_before_trigger_has_written_is_refused() -> None:
    def test(one: str, _: str) -> None:
        with connect(one) as client:
            client.execute((TABLES + TALLY.replace("AFTER", "BEFORE")).encode())
            for text in (
                "INSERT INTO items VALUES (1) RETURNING (TABLE totals)",
                "WITH made AS (INSERT INTO items VALUES (1)) TABLE totals",
            ):
                with pytest.raises(psycopg.errors.FeatureNotSupported, match='reading table "totals" after a BEFORE'):
                    client.execute(text.encode())
            assert rows(client, "SELECT n, (SELECT count(*) FROM items) FROM totals") == [(0, 0)]

    on_two_nodes(test)


DUMPED = f"""{TABLES} INSERT INTO items VALUES (1, 'quiet'); {TALLY} {SHOUT}
CREATE SCHEMA "Other"; ALTER FUNCTION shout() SET SCHEMA "Other";
CREATE TRIGGER "Odd one" BEFORE UPDATE OF word, id OR DELETE ON items FOR EACH ROW
    WHEN (OLD.word <> 'it''s' AND OLD.edits IN (1, 2)) EXECUTE FUNCTION tally('a b', 'it''s', 3);
ALTER TABLE items DISABLE TRIGGER "Odd one", ENABLE ALWAYS TRIGGER tallied;
COMMENT ON TRIGGER tallied ON items IS 'keeps totals';
"""


@pytest.mark.nightly
def test_psql_and_pg_dump_show_triggers_as_postgresql_does(theirs: Server) -> None:  # noqa: F811
    def test(one: str, _: str) -> None:
        ours, original = Server(one), theirs.new(DUMPED)
        restored = ours.copy_of(ours.copy_of(original, "custom"), "plain")
        dumps = [dump_of(theirs.copy_of(each, "plain")) for each in (restored, original)]
        entries = [[entry for entry in dump if "SCHEMA public" not in entry] for dump in dumps]  # its owner differs
        assert entries[0] == entries[1]
        described = [run("psql", "-X", "-c", r"\d items", each) for each in (ours.new(DUMPED), original)]
        assert described[0].decode() == described[1].decode()

    on_two_nodes(test)


def test_a_long_copy_fires_after_triggers_before_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("query.triggers.copying.POSTPONED_MAX", 10)

    def test(one: str, _: str) -> None:
        with connect(one) as client:
            client.execute(TABLES + TALLY)
            body = "BEGIN UPDATE items SET edits = (SELECT count(*) FROM items) WHERE id = NEW.id; RETURN NULL; END"
            client.execute(REPLACE_TALLY.format(body).encode())
            client.execute(TALLY.replace("CREATE", "CREATE OR REPLACE").replace(" OR UPDATE", "").encode())
            with client.cursor().copy("COPY items (id) FROM STDIN") as copy:
                copy.write("".join(f"{number}\n" for number in range(ROWS_IN)))
                copy.write(f"{ROWS_IN}\n")
            assert rows(client, "SELECT min(edits), max(edits) FROM items") == [(ROWS_IN, ROWS_IN + 1)]

    on_two_nodes(test)
