"""A function with side effects is called for the same rows as in PostgreSQL.

In `side_effects.sql`, `@(n)` stands for a call that records `n` and returns true.
"""

from __future__ import annotations

import re
from pathlib import Path

import psycopg
import pytest

from query.parse.statement import split
from tests.conformance.test_pg_dump import Server, theirs
from tests.conformance.test_routines import against_ours, connect
from tests.conformance.test_session_scripts import asked
from tests.tiers import sized
from tests.unit.query.draining import shard_all

__all__ = ["theirs"]

LINES = Path(__file__).with_name("side_effects.sql").read_text().splitlines()
ALWAYS = "-- subqueries that run once, guards, OFFSET and currval"
"""The heading of the last statements, which also run at the small size."""

TABLES = """
CREATE TABLE queues (id int PRIMARY KEY, name text);
INSERT INTO queues VALUES (1, 'mail'), (2, 'video'), (3, 'bills');
CREATE TABLE jobs (id int PRIMARY KEY, queue int, state text, rank int, priority int, run_at date, price numeric);
CREATE INDEX ON jobs (priority, run_at);
CREATE INDEX ON jobs (price);
INSERT INTO jobs SELECT n, n % 3 + 1, CASE n % 4 WHEN 1 THEN 'done' ELSE 'ready' END, n * 7 % 31, n % 2,
    date '2020-01-01' - n, 40.5 - n FROM generate_series(1, 30) n;
CREATE TABLE later (id int PRIMARY KEY, state text, run_at date, name text);
CREATE INDEX ON later (run_at) WHERE state = 'ready';
CREATE INDEX ON later (lower(name));
INSERT INTO later SELECT id, state, run_at, 'N' || rank + 10 FROM jobs;
CREATE VIEW ready AS SELECT * FROM jobs WHERE state = 'ready';
CREATE TABLE calls (n int);
CREATE FUNCTION record(n int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN INSERT INTO calls VALUES (n); RETURN true; END';
CREATE FUNCTION is_number(text) RETURNS bool LANGUAGE sql AS $$ SELECT $1 ~ '^[0-9]+$' $$;
CREATE FUNCTION is_int(v text) RETURNS bool LANGUAGE plpgsql COST 1
    AS 'BEGIN PERFORM v::int; RETURN true; EXCEPTION WHEN OTHERS THEN RAISE NOTICE ''no''; RETURN false; END';
CREATE FUNCTION recorded_int(v text) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN record(0) AND is_int(v); END';
ANALYZE;
"""

EFFECTS = {
    "write": (r"record(\1)", "SELECT n FROM calls"),
    "lock": (
        r"pg_try_advisory_xact_lock(\1)",
        "SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()",
    ),
    "setting": (
        r"(set_config('my.calls', current_setting('my.calls') || ' ' || \1, true) <> '')",
        "SELECT unnest(string_to_array(trim(current_setting('my.calls')), ' '))",
    ),
    "sequence": (r"(nextval('numbers') + \1 > 0)", "SELECT nextval('numbers')"),
}
"""The call, and the query that shows its effects."""


def outcome(connection: psycopg.Connection, line: str, effect: str) -> list[object]:
    """Return a statement's rows and its effects, both sorted."""
    call, listing = EFFECTS[effect]
    with connection.transaction(force_rollback=True):
        connection.execute("CREATE SEQUENCE numbers" if effect == "sequence" else "SET LOCAL my.calls = ''")
        answers = [asked(connection, text) for text in (*split(re.sub(r"@(\(.*?\))", call, line)), listing)]
    return [sorted(each[1], key=str) if len(each) == 2 else each for each in answers]


@pytest.mark.nightly_except("lock-whole", "write-whole")
@pytest.mark.parametrize("tables", ["whole", "sharded"])
@pytest.mark.parametrize("effect", EFFECTS)
async def test_the_same_rows_have_effects(
    theirs: Server, monkeypatch: pytest.MonkeyPatch, effect: str, tables: str
) -> None:
    if tables == "sharded":
        shard_all(monkeypatch, "hash", chance=1)

    def client(conninfo: str) -> None:
        with connect(conninfo) as own, connect(theirs.new(TABLES)) as original:
            own.execute(TABLES)
            original.execute("SET enable_sort = off; SET jit = off")  # it then plans as for large tables
            statements = [line for line in LINES if not line.startswith("--")]
            always = LINES[LINES.index(ALWAYS) + 1 :] if effect == "write" else []
            statements = sized(statements[effect == "lock" :: 4] + always, full=statements)
            both = {line: (outcome(own, line, effect), outcome(original, line, effect)) for line in statements}
        wrong = [f"{line}\n    {ours}, not {right}" for line, (ours, right) in both.items() if ours != right]
        assert not wrong, "\n".join(wrong)

    await against_ours(client)
