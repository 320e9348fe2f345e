"""COPY's bulk path stores what PostgreSQL stores, and fails exactly as COPY's INSERTs do."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from unittest.mock import patch

import psycopg
import pytest

from query.copying.rows_in import LineReader
from query.execution.uncommitted.overlay_tables import OverlayTables
from query.execution.writing.row_evaluator import RowEvaluator
from tests.conformance.side_by_side import Client, on_ours, on_theirs
from tests.postgres import Postgres
from tests.unit.query.in_process_worker import hand_over_all

ROWS = 400

PARENTS = "CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p SELECT generate_series(0, 99)"
STAMP = """CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.c = lower(NEW.b); RETURN NEW; END';
    CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()"""


@dataclass(frozen=True)
class Load:
    """A COPY of the columns a and b. Each of the `wrong` lines is tried as the last one."""

    columns: str
    line: Callable[[int], str] = lambda n: f"{n},{n % 100}"
    wrong: tuple[str, ...] = ()
    before: str = ""
    after: str = ""
    layout: str = ""


KEYED = Load("a int PRIMARY KEY, b int", wrong=("3,1", f"{ROWS - 1},1"))
LOADS = {
    "ordinary": Load(
        "id serial PRIMARY KEY, a numeric(6,2) NOT NULL CHECK (a >= 0), b int REFERENCES p, c varchar(5) DEFAULT 'new'",
        lambda n: f"{n / 8},{n % 100 or ''}",
        (",1", "-1,1", "1,100", "x,1", "1", "1,2,3", "10000,1"),
    ),
    "ascending": KEYED,
    "descending": replace(KEYED, line=lambda n: f"{ROWS - n},1", wrong=("300,1", "1,1")),
    "shuffled": replace(KEYED, line=lambda n: f"{n * 77 % ROWS},1"),
    "committed": replace(KEYED, before="INSERT INTO t VALUES (999, 1); COMMIT; BEGIN", wrong=("999,1",)),
    "own": replace(KEYED, before="INSERT INTO t VALUES (999, 1)", wrong=("999,1", "3,1")),
    "deleted": replace(KEYED, before="INSERT INTO t VALUES (5, 1); COMMIT; BEGIN; DELETE FROM t"),
    "truncated": replace(KEYED, before="INSERT INTO t VALUES (5, 1); COMMIT; BEGIN; TRUNCATE t"),
    "changed": replace(KEYED, after="UPDATE t SET b = -b WHERE a < 9; DELETE FROM t WHERE a = 200"),
    "snapshot": replace(KEYED, before="SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"),
    "sharded": replace(KEYED, layout="WITH (shard_key = a)"),
    "keyless-shards": Load("a int NOT NULL, b int REFERENCES p", wrong=("1,100",), layout="WITH (shard_key = a)"),
    "altered": Load("x int, a int, b int", wrong=("3,1",), before="ALTER TABLE t DROP x, ADD UNIQUE (a)"),
    "restored": Load("", before="DROP TABLE t; CREATE TABLE t (a int, b int)", after="ALTER TABLE t ADD UNIQUE (a)"),
    "temporary": replace(KEYED, before=f"CREATE TEMP TABLE t ({KEYED.columns})"),
    "composite": Load("a text, b int, UNIQUE (a, b)", lambda n: f"é{n // 50},{n % 50 or ''}", ("é0,1", "é7,49")),
    "numeric-key": Load("a numeric UNIQUE, b float8", wrong=("3.00,1",)),
    "expression": Load("a text, b int", lambda n: f"A{n:03},1", ("a003,1",), "CREATE UNIQUE INDEX ON t (lower(a))"),
    "partial": Load("a int, b int", wrong=("1,1",), before="CREATE UNIQUE INDEX ON t (b) WHERE a < 100"),
    "deferred": Load("a int PRIMARY KEY, b int REFERENCES p INITIALLY DEFERRED", wrong=("999,100",)),
    "tree": Load("a int PRIMARY KEY, b int REFERENCES t", lambda n: f"{n},{ROWS - 1 - n}", ("999,998",)),
    "generated": Load("a int, b int, c numeric(9,3) GENERATED ALWAYS AS (7.0 / (b + 1)) STORED", wrong=("1,-1",)),
    "sequences": Load("id serial, a int, b int, c int GENERATED ALWAYS AS IDENTITY (INCREMENT 3)"),
    "random": Load("a int, b int, c uuid UNIQUE DEFAULT gen_random_uuid()", after="UPDATE t SET c = NULL"),
    "modifiers": Load("a char(4), b numeric(4,1)[], c numeric(5,2) DEFAULT 1", lambda n: f"{n} ,{{{n / 8}}}"),
    "function": Load(
        "a int, b int",
        wrong=("1,-1",),
        before="CREATE FUNCTION f(int) RETURNS bool LANGUAGE sql AS 'SELECT $1 >= 0'; ALTER TABLE t ADD CHECK (f(b))",
    ),
    "trigger": Load("a int, b text, c text", lambda n: f'{n},"B,\n""{n}"""', ("x,1",), STAMP),
}


def copy(client: Client, load: Load, last: str = "") -> None:
    with client.cursor().copy("COPY t (a, b) FROM STDIN (FORMAT csv)") as data:
        data.write("".join(f"{load.line(n)}\n" for n in range(ROWS)) + last)


def outcome(client: Client, load: Load, last: str) -> tuple[object, ...]:
    """Return an error's SQLSTATE and message or the stored rows, followed by the details of the error."""
    client.execute("DISCARD TEMP; DROP TABLE IF EXISTS t; DROP FUNCTION IF EXISTS f")
    client.execute(f"CREATE TABLE t ({load.columns}) {load.layout}".encode())
    try:
        client.execute(f"BEGIN; {load.before}".encode())
        copy(client, load, last)
        client.execute(f"{load.after}; COMMIT".encode())
    except psycopg.Error as error:
        client.execute("ROLLBACK")
        return (error.sqlstate, error.diag.message_primary), error.diag.message_detail, error.diag.context
    return (sorted(map(repr, client.execute("TABLE t", prepare=False))),)


def outcomes(load: Load, client: Client) -> list[tuple[object, ...]]:
    client.execute(PARENTS)
    return [outcome(client, load, last) for last in ("", *(f"{line}\n" for line in load.wrong))]


@pytest.fixture(autouse=True)
def _small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("query.copying.transfer.SLICE_BYTES", 32)
    monkeypatch.setattr("query.copying.transfer.GROWN_ROWS_IN", 64)
    monkeypatch.setattr("query.session.session.SqlSession.copied_together", 64)
    monkeypatch.setattr("query.worker.session.WorkerSession.copied_together", 64)


@pytest.mark.nightly_except("ordinary-worker", "ascending-worker", "sharded-session")
@pytest.mark.parametrize("where", ["session", "worker", "both"])
@pytest.mark.parametrize("name", LOADS)
def test_rows_and_errors(postgres: Postgres, monkeypatch: pytest.MonkeyPatch, name: str, where: str) -> None:
    if where != "session":
        hand_over_all(monkeypatch, to_and_fro=where == "both")
    ours = on_ours(partial(outcomes, LOADS[name]))
    theirs = on_theirs(postgres, partial(outcomes, replace(LOADS[name], layout="")))
    assert [each[0] for each in ours] == [each[0] for each in theirs]
    assert [len(each) > 1 for each in ours] == [False] + [True] * len(LOADS[name].wrong)
    monkeypatch.setattr("query.session.utility.copying.BULK_ROWS_MIN", 2 * ROWS)
    monkeypatch.setattr(LineReader, "feed_block", lambda *_: None)
    assert ours == on_ours(partial(outcomes, LOADS[name]))


def test_ordinary_rows_go_into_the_commit_without_inserts_or_temporary_tables(monkeypatch: pytest.MonkeyPatch) -> None:
    def talk(client: Client) -> object:
        client.execute(f"{PARENTS}; CREATE TABLE t ({LOADS['ordinary'].columns})".encode())
        with patch.object(RowEvaluator, "find") as inserts, patch.object(OverlayTables, "create") as tables:
            copy(client, LOADS["ordinary"])
        return inserts.call_count, tables.call_count, client.execute("SELECT count(*), lastval() FROM t").fetchone()

    hand_over_all(monkeypatch, to_and_fro=False)
    assert on_ours(talk) == (0, 0, (ROWS, ROWS))
