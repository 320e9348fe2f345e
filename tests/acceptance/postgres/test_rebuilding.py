"""Databases that work, but whose dumps PostgreSQL refuses, come back whole or with a list of what they lack."""

import json

import psycopg
import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from tests.acceptance.postgres.test_dumps import create, values
from tests.e2e.cluster import wait_until
from tests.e2e.managed_postgres import PATH, connect, postgres_cluster
from tests.tools.backup_homes import PASSPHRASE, run

AWKWARD = """
CREATE SCHEMA helpers; CREATE EXTENSION unaccent;
ALTER DATABASE awkward SET search_path = helpers, public; SET search_path = helpers, public;
CREATE FUNCTION public.dashes(t text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT 'hidden' $$;
CREATE FUNCTION helpers.dashes(t text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT replace(t, ' ', '-') $$;
SET search_path = public;
CREATE FUNCTION slug(t text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT lower(dashes(t)) $$;
CREATE FUNCTION plain(t text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN unaccent(t); END $$;
CREATE FUNCTION inlined(t text) RETURNS int LANGUAGE sql AS $$ SELECT length(t) $$;
CREATE TABLE units (grams int); INSERT INTO units VALUES (5);
CREATE FUNCTION grams(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN n * (TABLE units); END';
CREATE DOMAIN name_of_dish AS text CHECK (plain(VALUE) <> '');
CREATE TABLE recipes (
    title name_of_dish PRIMARY KEY, spoons int, slug text GENERATED ALWAYS AS (slug(title)) STORED UNIQUE,
    weight int NOT NULL GENERATED ALWAYS AS (grams(spoons)) STORED CHECK (weight IS NOT NULL));
CREATE INDEX ON recipes (plain(title)); CREATE INDEX ON recipes (inlined(title));
CREATE DOMAIN mass AS int;
CREATE TABLE meals (title text, weight mass NOT NULL GENERATED ALWAYS AS (grams(1)) STORED)
    PARTITION BY LIST (plain(title));
CREATE TABLE soups PARTITION OF meals FOR VALUES IN ('Creme');
CREATE DOMAIN tag AS text CHECK (plain(VALUE) <> ''); ALTER TABLE recipes ADD tags tag[] DEFAULT '{hot}';
CREATE MATERIALIZED VIEW titles AS SELECT plain(title) FROM recipes;
SET search_path = helpers, public;
INSERT INTO recipes VALUES ('Crème Soup', 2); INSERT INTO meals VALUES ('Crème');
ALTER FUNCTION grams STABLE
"""

SCHEMA = """
SELECT array_agg(line ORDER BY line) FROM (
    SELECT pg_get_functiondef(oid) FROM pg_proc WHERE oid >= 16384
    UNION ALL SELECT pg_get_indexdef(indexrelid) FROM pg_index JOIN pg_class c ON c.oid = indrelid WHERE relkind = 'r'
    UNION ALL SELECT conname || pg_get_constraintdef(oid) FROM pg_constraint WHERE oid >= 16384
    UNION ALL SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef
) lines (line)"""

BROKEN = """
CREATE FUNCTION f(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN n; END';
CREATE FUNCTION g(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN n; END';
CREATE TABLE indexed (n int); CREATE INDEX slow ON indexed (g(n));
CREATE TABLE keyed (n int); CREATE UNIQUE INDEX key ON keyed (f(n));
CREATE TABLE computed (n int, m int GENERATED ALWAYS AS (g(n)) STORED NOT NULL);
CREATE TABLE split (n int) PARTITION BY LIST (f(n)); CREATE TABLE split_2 PARTITION OF split FOR VALUES IN (2);
INSERT INTO indexed VALUES (1), (2); INSERT INTO keyed TABLE indexed; INSERT INTO computed TABLE indexed;
INSERT INTO split VALUES (2);
ALTER TABLE keyed ADD PRIMARY KEY (n); CREATE TABLE referring (n int REFERENCES keyed);
CREATE DOMAIN small AS int CHECK (g(VALUE) < 9); CREATE TABLE arrays AS SELECT '{2}'::small[] AS a;
CREATE OR REPLACE FUNCTION f(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN 1; END';
CREATE OR REPLACE FUNCTION g(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN n / (n - 2); END'
"""


def dump_of(statements):
    return f"-- PostgreSQL database dump\n{statements}\n-- PostgreSQL database dump complete\n"


@pytest.fixture
def node(mesh):
    return mesh.nodes[1]


def fill(node, name, script):
    with connect(node, create(node, name)) as session:
        session.execute(script)


def test_functions_that_need_a_search_path_or_other_tables_come_back_unchanged(node, tmp_path):
    fill(node, "awkward", AWKWARD)
    run(node, "db", "backup", path := str(tmp_path / "dump.sql"), "--database", "awkward")
    done = node.run("db", "restore", path, "--database", create(node, "awkward-2"))
    assert (done.status, done.err.strip()) == (0, "restored 3 rows in 3 tables")
    run(node, "db", "postgres", "clone", "awkward", "awkward-3")
    queries = ("SELECT r::text FROM recipes r", "SELECT m::text FROM meals m", SCHEMA)
    for copy in ("awkward-2", "awkward-3"):
        assert values(node, copy, *queries) == values(node, "awkward", *queries)
        assert values(node, copy, "TABLE titles") == ["Creme Soup"]


@pytest.mark.nightly
def test_a_partial_clone_keeps_the_rows_names_the_rest_and_closes_the_tables_that_lack_something(node):
    fill(node, "broken", BROKEN)
    done = node.run("db", "postgres", "clone", "broken", "broken-2")
    run(node, "db", "postgres", "drop", "broken", "--yes")
    assert done.status == 1 and "broken-2 was restored only in part" in done.err, done.err
    for text in (
        "INDEX slow",
        "UNIQUE INDEX key",
        "computed ALTER COLUMN m",
        "kept as text in public.unrestored_split_2",
    ):
        assert text in done.err, done.err
    tables = ("indexed", "keyed", "computed", "arrays", "unrestored_split_2")
    counts = (f"SELECT count(*) FROM {table}" for table in tables)  # noqa: S608
    assert values(node, "broken-2", *counts) == [2, 2, 2, 1, 1]
    with connect(node, "broken-2") as session:
        session.execute("INSERT INTO indexed VALUES (3); INSERT INTO referring VALUES (1)")
        with pytest.raises(psycopg.errors.CheckViolation):
            session.execute("UPDATE keyed SET n = n + 10")
        for statement in ("INSERT INTO keyed VALUES (3)", "DELETE FROM computed", "TABLE split"):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                session.execute(statement)
        for text in (
            "GRANT ALL ON public.keyed TO CURRENT_USER",
            "ALTER TABLE public.keyed DROP CONSTRAINT freecloud_closed",
        ):
            assert text in done.err
            session.execute(text)
        session.execute("INSERT INTO keyed VALUES (3)")
    assert states(node)["broken-2"] == "ready"
    run(node, "db", "postgres", "drop", "broken-2", "--yes")


LACKS_POLICY = """
CREATE TABLE public.notes (id int); CREATE TABLE public.tags (note int);
INSERT INTO public.notes VALUES (1); INSERT INTO public.tags VALUES (1), (2);
ALTER TABLE ONLY public.notes ADD CONSTRAINT notes_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.tags ADD CONSTRAINT of_note FOREIGN KEY (note) REFERENCES public.notes(id);
ALTER TABLE public.notes ENABLE ROW LEVEL SECURITY;
CREATE POLICY everyone ON public.notes USING (true);
CREATE POLICY own ON public.notes AS RESTRICTIVE USING (id = auth.uid());
"""


@pytest.mark.nightly
def test_a_table_without_its_policy_is_closed_and_a_partial_restore_replaces_nothing(node):
    done = node.run("db", "restore", "-", "--database", create(node, "guarded"), stdin=dump_of(LACKS_POLICY))
    assert done.status == 1 and "POLICY own" in done.err and "of_note of public.tags is NOT VALID" in done.err, done.err
    with connect(node, "guarded") as session:
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute("TABLE notes")
        assert session.execute("SELECT qual FROM pg_policies WHERE policyname = 'freecloud_closed'").fetchone()
        session.execute("INSERT INTO tags VALUES (NULL)")
    replacing = dump_of(f"DROP TABLE public.tags, public.notes;{LACKS_POLICY}")
    done = node.run("db", "restore", "-", "--database", "guarded", stdin=replacing)
    assert done.status == 1 and "POLICY own" in done.err and "nothing was restored" in done.err, done.err
    assert values(node, "guarded", "SELECT count(*) FROM tags") == [3]


@pytest.mark.nightly
def test_rows_of_any_size_pass_through_the_batches(node):
    value = "repeat('x', CASE n WHEN 900 THEN 20000000 ELSE 3000 END)"
    fill(node, "wide", f"CREATE TABLE t AS SELECT n, {value} AS v FROM generate_series(1, 2000) n")  # noqa: S608
    run(node, "db", "postgres", "clone", "wide", "wide-2")
    digest = "SELECT md5(string_agg(n || v, '' ORDER BY n)) FROM t"
    assert values(node, "wide-2", digest) == values(node, "wide", digest)
    for name in ("wide", "wide-2"):
        run(node, "db", "postgres", "drop", name, "--yes")


def schedule_of(node):
    return node.client.get("/v1/backup/schedule")["schedule"]


def states(node):
    return {each["name"]: each["state"] for each in node.client.get(f"{PATH}/databases")["databases"]}


@pytest.mark.nightly
def test_a_clone_is_unfinished_and_excludes_other_restores_until_it_is_loaded(mesh, node):
    fill(node, "locked", "CREATE TABLE t AS SELECT 1 AS n")
    with connect(node, "locked") as session:
        session.execute("BEGIN; LOCK t")
        command = node.begin("db", "postgres", "clone", "locked", "locked-2")
        is_loading = "SELECT 1 FROM pg_locks l JOIN pg_database d ON d.oid = l.database WHERE datname = 'locked-2'"
        wait_until("the load has begun", lambda: session.execute(f"{is_loading} AND locktype = 'advisory'").fetchone())
        assert states(mesh.nodes[0])["locked-2"] == "unfinished"
        done = node.run("db", "restore", "-", "--database", "locked-2", stdin="CREATE TABLE u ()")
        assert done.status == 1 and "another restore into it is running" in done.err, done.err
        session.execute("COMMIT")
    command.communicate()
    assert (command.returncode, states(node)["locked-2"]) == (0, "ready")


@pytest.mark.nightly
def test_the_schedule_loads_the_databases_and_reports_one_that_would_be_partial(tmp_path):
    with scratch() as folder, postgres_cluster(folder, 1) as alone:
        (node,) = alone.nodes
        node.environment["FREECLOUD_BACKUP_PASSPHRASE"] = PASSPHRASE
        fill(node, "first", BROKEN)
        run(node, "backup", "schedule", "set", str(tmp_path), "--every", "1d")
        checked = wait_until("the first backup is verified", lambda: schedule_of(node)["last_verification"], 120)
        assert "first was restored only in part" in checked["error"]
        assert "correct or drop these objects" in json.dumps(node.client.get("/v1/status"))
        assert "failed its verification" in json.dumps(node.client.get("/v1/status")["warnings"])
        run(node, "db", "query", "--database", "first", "DROP TABLE indexed, keyed, computed, split, referring")
        run(node, "backup", "schedule", "run")
        assert schedule_of(node)["last_verification"]["error"] is None
        assert not list(Home(node.home).postgres.glob("jobs/*/work"))
