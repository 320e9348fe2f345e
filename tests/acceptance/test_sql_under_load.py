"""Mixed statements give no error and no wrong result while every core of the machine is busy."""

from __future__ import annotations

import os
import random
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import psycopg
import pytest

from tests.e2e.cluster import cluster

STATEMENTS = 100_000
CLIENTS = 4
ROUNDS_PER_SESSION = 10
"""A new session registers its functions and system tables again."""

SCHEMA = """
CREATE TABLE orders (id int PRIMARY KEY, name text, total numeric(10, 2), doc jsonb, version int DEFAULT 1);
CREATE TABLE history (id bigserial PRIMARY KEY, item int, operation text, digest text);
CREATE INDEX ON history (item);
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF NEW <> OLD THEN NEW.version := OLD.version + 1; END IF;
    NEW.name := initcap(NEW.name);
    RETURN NEW;
END $$;
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO history (item, operation, digest) VALUES (coalesce(NEW.id, OLD.id), TG_OP, md5(to_jsonb(NEW)::text));
    RETURN NULL;
END $$;
CREATE FUNCTION column_count(relation regclass) RETURNS bigint LANGUAGE plpgsql STABLE AS $$ BEGIN
    RETURN (SELECT count(*) FROM pg_attribute WHERE attrelid = relation AND attnum > 0);
END $$;
CREATE TRIGGER stamp BEFORE INSERT OR UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE TRIGGER audit AFTER INSERT OR UPDATE OR DELETE ON orders FOR EACH ROW EXECUTE FUNCTION audit();
"""

CATALOG = (
    ("SELECT count(*) FROM information_schema.columns WHERE table_name = 'orders' AND table_schema = 'public'", 5),
    ("SELECT count(*) FROM pg_trigger t JOIN pg_class c ON c.oid = tgrelid WHERE relname = 'orders'", 2),
    ("SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'orders'::regclass", "PRIMARY KEY (id)"),
    (
        "SELECT count(*) FROM pg_namespace n "
        "WHERE EXISTS (SELECT FROM pg_class WHERE relnamespace = n.oid AND relname = 'orders')",
        1,
    ),
    ("SELECT count(pg_get_indexdef(indexrelid)) FROM pg_index WHERE indrelid = 'history'::regclass", 2),
    (
        "SELECT max(format_type(atttypid, atttypmod)) FROM pg_attribute "
        "WHERE attrelid = 'orders'::regclass AND attnum = 3",
        "numeric(10,2)",
    ),
    ("SELECT column_count('history')", 4),
)

ROUND = 20
"""Statements that `round_of` yields."""


def round_of(key: int) -> Iterator[tuple[str, object]]:
    """Yield the statements about one order, each with its result. Constants vary, so that many are planned anew."""
    rng = random.Random(key)
    count = rng.randrange(1, 200)
    yield f"INSERT INTO orders (id, name, total) VALUES ({key}, 'new order', 1.5) RETURNING name", "New Order"
    yield rng.choice(CATALOG)
    yield f"BEGIN ISOLATION LEVEL {rng.choice(('READ COMMITTED', 'REPEATABLE READ'))}", None
    yield f"UPDATE orders SET doc = jsonb_build_object('n', total * 2) WHERE id = {key} RETURNING version", 2
    yield f"SELECT string_agg(operation, ' ' ORDER BY operation) FROM history WHERE item = {key}", "INSERT UPDATE"
    text, result = rng.choice(CATALOG)
    yield f"{text} LIMIT {count}", result
    yield "COMMIT", None
    yield f"SELECT doc ->> 'n' FROM orders WHERE id = {key}", "3.00"
    for _ in range(5):  # from the plan cache
        yield f"SELECT version FROM orders WHERE id = {key}", 2
        yield "SELECT relname FROM pg_class WHERE oid = 'orders'::regclass", "orders"
    yield f"SELECT sum(regexp_count(g || 'a', 'a')::numeric) FROM generate_series(1, {count}) g", count
    yield f"DELETE FROM orders WHERE id = {key} RETURNING version", 2


def run_session(url: str, first_key: int) -> Counter[str]:
    """Count the outcomes of one session's statements."""
    outcomes: Counter[str] = Counter()
    with psycopg.connect(url, autocommit=True) as connection:
        for key in range(first_key, first_key + ROUNDS_PER_SESSION):
            for text, expected in round_of(key):
                try:
                    cursor = connection.execute(text)
                    is_right = expected is None or cursor.fetchall() == [(expected,)]
                    outcomes["right" if is_right else f"wrong result: {text}"] += 1
                except psycopg.Error as error:
                    outcomes[f"{error.sqlstate}: {error}"] += 1
    return outcomes


@contextmanager
def busy_cores() -> Iterator[None]:
    spin = f"import os\nwhile os.getppid() == {os.getpid()}: pass"
    with ExitStack() as stack:
        for _ in os.sched_getaffinity(0):
            stack.callback(stack.enter_context(subprocess.Popen([sys.executable, "-c", spin])).kill)
        yield


@pytest.mark.nightly
@pytest.mark.deadline(3600)
def test_mixed_statements_never_fail_on_a_busy_machine(tmp_path: Path) -> None:
    rounds = STATEMENTS // ROUND
    with cluster(tmp_path / "mesh") as mesh:
        mesh.start(1)
        url = mesh.nodes[0].run("db", "url").out.strip()
        with psycopg.connect(url, autocommit=True) as connection:
            connection.execute(SCHEMA)
            with busy_cores(), ThreadPoolExecutor(CLIENTS) as clients:
                sessions = clients.map(partial(run_session, url), range(0, rounds, ROUNDS_PER_SESSION))
                assert dict(sum(sessions, Counter[str]())) == {"right": STATEMENTS}
            assert connection.execute("SELECT count(*) FROM history").fetchall() == [(3 * rounds,)]
