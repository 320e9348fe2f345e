"""A simple BEFORE trigger is not interpreted, and has the effects that it has in PostgreSQL."""

from __future__ import annotations

from functools import partial
from unittest.mock import Mock

import psycopg
import pytest

from query.triggers import calls
from tests.conformance.side_by_side import Client, on_ours, on_theirs
from tests.postgres import Postgres

TABLE = """
CREATE TABLE t (id serial PRIMARY KEY, gone int, n int NOT NULL DEFAULT 0 CHECK (n < 90), price numeric(6,2),
    code char(3), doc jsonb, word varchar(5), at timestamptz, local timestamp(3), epoch bigint);
ALTER TABLE t DROP gone;
INSERT INTO t (n, price, code, doc, word, at) VALUES (1, 1.5, 'a', '{"a": 1.0}', 'One', '2001-01-01'),
    (2, NULL, NULL, NULL, NULL, NULL), (3, 3, 'abc', '[]', 'Three', '2003-01-01');
"""
SHOWN = """id, n, price, code, doc::text, word, least(at, '2020-01-01'), at IS NULL, at = now(),
    abs(extract(epoch FROM local - localtimestamp)) < 600, length(epoch::text)"""
WRITES = (
    "UPDATE t SET n = 2",
    "UPDATE t SET n = n",
    "UPDATE t SET price = 1.499, code = 'a  ', doc = '{\"a\": 1.00}'",
    "UPDATE t SET word = NULL, at = '2003-01-01'",
    "UPDATE t SET n = NULL WHERE id = 1",
    "UPDATE t SET n = 99 WHERE id = 1",
    "UPDATE t SET at = to_timestamp(1 / (n - 1))",
    "UPDATE t SET id = 2 WHERE id = 1",
    "UPDATE t SET n = v.b FROM (VALUES (1, 1), (2, 7)) AS v (a, b) WHERE id = a",
    "INSERT INTO t (id, n, code, price) VALUES (7, 7, 'x', 1), (8, 8, NULL, 2.345)",
    "INSERT INTO t (id, n) VALUES (1, 1), (2, 5), (9, 9) ON CONFLICT (id) DO UPDATE SET n = excluded.n",
)


def trigger(
    body: str, *, on: str = "UPDATE", when: str = "", declare: str = "", options: str = "", name: str = "f"
) -> str:
    return f"""
    CREATE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql {options} AS $${declare} BEGIN {body} RETURN NEW; END $$;
    CREATE TRIGGER {name} BEFORE {on} ON t FOR EACH ROW {when and f"WHEN ({when})"} EXECUTE FUNCTION {name}();
    """


STAMP, BOTH = "NEW.at = now();", "INSERT OR UPDATE"
INLINED = {
    "now": trigger(STAMP),
    "keywords": trigger("new.at := CURRENT_TIMESTAMP; new.local := LOCALTIMESTAMP(0);", on=BOTH),
    "clocks": trigger("NEW.at := clock_timestamp(); NEW.local = statement_timestamp();"),
    "zones": trigger("NEW.at = timezone('utc'::text, now()); NEW.local = now() AT TIME ZONE 'Asia/Tokyo';"),
    "epoch": trigger("NEW.epoch = round(extract(epoch FROM now()) * 1000); NEW.local = date_trunc('second', now());"),
    "if-row": trigger(f"IF NEW IS DISTINCT FROM OLD THEN {STAMP} END IF;"),
    "if-unequal": trigger(f"IF NEW <> OLD THEN {STAMP} END IF;"),
    "if-unset": trigger(f"IF NEW IS DISTINCT FROM OLD AND NEW.at IS NOT DISTINCT FROM OLD.at THEN {STAMP} END IF;"),
    "if-columns": trigger(f"IF (NEW.n, NEW.code) IS DISTINCT FROM (OLD.n, OLD.code) THEN {STAMP} END IF;"),
    "if-null": trigger(f"IF NEW.word <> OLD.word THEN NULL; ELSIF NEW.price > 2 THEN {STAMP} END IF;"),
    "return-old": trigger(f"IF row(NEW.*) IS DISTINCT FROM row(OLD.*) THEN {STAMP} ELSE RETURN OLD; END IF;"),
    "when-row": trigger("NEW.at = clock_timestamp();", when="OLD.* IS DISTINCT FROM NEW.*"),
    "when-unequal": trigger(STAMP, when="OLD.* <> NEW.*"),
    "when-column": trigger(STAMP, when="OLD.n IS DISTINCT FROM NEW.n"),
    "of": trigger(STAMP, on="UPDATE OF n"),
    "operation": trigger(f"IF TG_OP = 'INSERT' THEN NEW.local = now(); ELSE NEW.n = OLD.n; END IF; {STAMP}", on=BOTH),
    "record": trigger('r := NEW; r."at" = ts; RETURN r;', declare="DECLARE r record; ts timestamptz := now();"),
    "definer": trigger(STAMP, options="SECURITY DEFINER SET search_path = ''"),
    "mends": trigger("NEW.n = least(coalesce(NEW.n, 0), 50); NEW.price = 1.005; NEW.word = 'x';", on=BOTH),
    "key": trigger("NEW.id = 2;", when="NEW.id = 1"),
    "two": trigger("NEW.local = now();", when="NEW.at = now()", name="g") + trigger(STAMP, on="UPDATE OF n"),
    "generated": "ALTER TABLE t ADD twice int GENERATED ALWAYS AS (n * 2) STORED;"
    + trigger(f"IF NEW IS DISTINCT FROM OLD THEN {STAMP} END IF;"),
}
CALLED = {
    "fails": trigger("NEW.n = 6 / (OLD.n - 2);"),
    "bad-zone": trigger("NEW.local = now() AT TIME ZONE 'nowhere';"),
    "bad-field": trigger("IF NEW.n = 99 THEN NEW.at = OLD.missing; END IF;"),
    "skips": trigger(f"IF NEW = OLD THEN RETURN NULL; END IF; {STAMP}"),
    "own-zone": trigger("NEW.local = now();", options="SET TimeZone = 'Asia/Tokyo'"),
    "clock-twice": trigger("NEW.at = clock_timestamp(); IF NEW.at = NEW.at THEN NEW.n = 0; END IF;"),
    "feeds-generated": "ALTER TABLE t ADD g int GENERATED ALWAYS AS (n) STORED CHECK (g = n);" + trigger("NEW.n = 0;"),
}


def answer(client: Client, text: str) -> object:
    try:
        with client.transaction(force_rollback=True):
            return sorted(client.execute(text.encode()).fetchall())
    except psycopg.Error as error:
        return error.sqlstate, error.diag.message_primary, (error.diag.context or "").splitlines()[-1:]


def answers(definition: str, client: Client, table: str = TABLE) -> list[object]:
    client.execute((table + definition).encode())
    found = [answer(client, f"{write} RETURNING {SHOWN}") for write in WRITES]
    return [*found, answer(client, f"WITH w AS (UPDATE t SET n = 2 RETURNING *) SELECT {SHOWN} FROM w")]


@pytest.fixture
def interpreter(monkeypatch: pytest.MonkeyPatch) -> Mock:
    monkeypatch.setattr(calls, "run_trigger", counted := Mock(wraps=calls.run_trigger))
    return counted


@pytest.mark.nightly_except("^now", "return-old", "when-row", "operation", "bad-zone")
@pytest.mark.parametrize("name", [*INLINED, *CALLED])
def test_writes_have_postgres_results(postgres: Postgres, interpreter: Mock, name: str) -> None:
    talk = partial(answers, (INLINED | CALLED)[name])
    assert on_ours(talk) == on_theirs(postgres, talk)
    assert interpreter.called == (name in CALLED)


@pytest.mark.nightly
@pytest.mark.parametrize("name", ["keywords", "return-old", "when-row", "key"])
def test_a_sharded_table_has_the_same_results(interpreter: Mock, name: str) -> None:
    def sharded(client: Client) -> list[object]:
        return answers(INLINED[name], client, TABLE.replace(";", " WITH (shard_key = id);", 1))

    assert on_ours(sharded) == on_ours(partial(answers, INLINED[name]))
    assert not interpreter.called


def test_a_prepared_update_follows_the_trigger_and_the_replication_role(interpreter: Mock) -> None:
    steps = (
        (TABLE + trigger("NEW.n = 10;"), 10),
        ("SET session_replication_role = replica", 1),
        ("RESET session_replication_role", 10),
        ("BEGIN; SET LOCAL session_replication_role = replica", 1),
        ("COMMIT", 10),
        ("CREATE OR REPLACE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.n = 20; RETURN NEW; END'", 20),
        ("ALTER TABLE t ENABLE REPLICA TRIGGER f", 1),
        ("ALTER TABLE t ENABLE TRIGGER f", 20),
        ("ALTER TABLE t DISABLE TRIGGER f", 1),
    )

    def talk(client: Client) -> None:
        for text, expected in steps:
            client.pgconn.exec_(text.encode())  # psycopg would discard its prepared statements after DDL
            for _ in range(3):
                client.execute("UPDATE t SET n = %s WHERE id = 1", (1,), prepare=True)
                assert client.execute("SELECT n FROM t WHERE id = 1").fetchall() == [(expected,)], text

    on_ours(talk)
    assert not interpreter.called


def test_a_trigger_needs_no_privilege_on_its_columns() -> None:
    def talk(client: Client) -> object:
        client.execute((TABLE + INLINED["if-row"]).encode())
        client.execute("CREATE ROLE clerk; GRANT UPDATE (n) ON t TO clerk")
        client.execute("SET ROLE clerk; UPDATE t SET n = 2; RESET ROLE")
        return answer(client, "SELECT id FROM t WHERE at > '2020-01-01'")

    assert on_ours(talk) == [(1,), (3,)]


def test_volatile_values_are_computed_once_and_after_triggers_see_the_result(postgres: Postgres) -> None:
    logged = trigger("INSERT INTO log VALUES (NEW.n, NEW.epoch);", on=BOTH, name="g").replace("BEFORE", "AFTER")

    def talk(client: Client) -> object:
        client.execute((TABLE + "CREATE SEQUENCE s; CREATE TABLE log (n int, epoch bigint)").encode())
        client.execute((trigger("NEW.epoch = NEW.n;", on=BOTH) + logged).encode())
        client.execute("UPDATE t SET n = nextval('s'); UPDATE t SET epoch = nextval('s'); UPDATE t SET n = 50")
        client.execute("INSERT INTO t (n) SELECT nextval('s') FROM generate_series(1, 3)")
        client.execute("INSERT INTO t (epoch) SELECT nextval('s') FROM generate_series(1, 3)")
        client.execute("INSERT INTO t (n) VALUES (nextval('s')), (nextval('s'))")
        client.execute("UPDATE t SET n = v FROM (SELECT nextval('s') AS v) AS drawn WHERE id = 1")
        return answer(client, "TABLE log")

    assert on_ours(talk) == on_theirs(postgres, talk)
