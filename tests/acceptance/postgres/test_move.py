"""`db move` copies an app's tables to the managed server, and an interrupted move leaves the app on its old data."""

import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest

from mesh.errors import RefusedError
from tests.acceptance.postgres.test_databases import deploy, node, run, url_of  # noqa: F401 (fixtures)
from tests.e2e.cluster import wait_until
from tests.e2e.managed_postgres import PATH, connect
from tests.tools.schema_check import misfits_printed

# ruff: noqa: F811

SCHEMA = r"""
CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE TABLE people (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, email citext UNIQUE, mood mood DEFAULT 'ok', doc jsonb,
    photo bytea, born timestamptz, score float8 CHECK (score > 0), tags text[], span interval, price numeric,
    twice int GENERATED ALWAYS AS (id * 2) STORED
);
CREATE TABLE "Notes" (id serial PRIMARY KEY, person int REFERENCES people DEFERRABLE, body text);
CREATE TABLE events (id bigint PRIMARY KEY, what text) WITH (shard_by = hash, shard_key = id);
CREATE INDEX by_body ON "Notes" (lower(body)) WHERE person IS NOT NULL;
CREATE SEQUENCE tickets START 100;
CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.body := NEW.body || '!'; RETURN NEW; END $$;
CREATE TRIGGER shouted BEFORE INSERT ON "Notes" FOR EACH ROW EXECUTE FUNCTION shout();
CREATE VIEW happy AS SELECT email FROM people WHERE mood = 'ok';
CREATE VIEW first AS SELECT id FROM people WHERE email = 'a@X.org';
ALTER DEFAULT PRIVILEGES IN SCHEMA app_old_shop GRANT SELECT ON TABLES TO PUBLIC, freecloud;
COMMENT ON TABLE people IS 'it''s everyone'
"""
ROWS = r"""
INSERT INTO people (email, doc, photo, born, score, tags, span, price) VALUES
    ('A@x.org', '{"b": 1.50, "a": [null]}', '\x00ff', '2020-01-02 03:04+05', 0.1, '{a,"b c"}', '1 mon 2 s', 1.50),
    (NULL, NULL, NULL, 'infinity', 1e300, '{}', NULL, 'NaN');
INSERT INTO "Notes" (person, body) VALUES (1, E'tab\t, line\n\\. é');
SELECT nextval('tickets');
CREATE MATERIALIZED VIEW totals AS SELECT count(*) AS n FROM people
"""


def session(node, app):
    return psycopg.connect(url_of(node, app), autocommit=True)


def database_of(node, app):
    return url_of(node, app).rpartition("/")[2]


def wait_for_database(node, app, name):
    wait_until(f"{app} runs on {name}", lambda: database_of(node, app) == name)


def warnings(node):
    return "\n".join(node.status()["warnings"])


def test_an_app_moves_with_everything_in_its_schema_and_stays(node, deploy):
    deploy("old-shop", "database: true\n")
    deploy("old-jobs", "database: old-shop\n")
    assert "db move old-shop" in node.client.get(f"{PATH}/eligibility", app="old-shop")["obstacle"]
    with session(node, "old-shop") as old, connect(node, "freecloud") as owner:
        owner.execute("CREATE EXTENSION IF NOT EXISTS citext")
        for script in (SCHEMA, ROWS, "INSERT INTO events SELECT n, 'e' FROM generate_series(1, 50) n"):
            old.execute(script)
        people = old.execute("SELECT p::text FROM people p ORDER BY id").fetchall()
        owner.execute("CREATE TABLE public.rates (n int REFERENCES app_old_shop.people)")
        owner.execute("GRANT SELECT ON public.rates TO app_old_shop; CREATE VIEW report AS TABLE app_old_shop.happy")
        owner.execute("CREATE MATERIALIZED VIEW saved AS TABLE app_old_shop.people")
        refused = run(node, "db", "move", "old-shop", "--to", "postgres", status=4)
        assert "or functions: public.rates, public.report, public.saved" in refused
        owner.execute("DROP VIEW report; DROP MATERIALIZED VIEW saved; ALTER TABLE rates DROP CONSTRAINT rates_n_fkey")

    assert "shares the database of old-shop" in run(node, "db", "move", "old-jobs", "--to", "postgres", status=4)
    asked = run(node, "db", "move", "old-shop", "--to", "postgres", status=2)
    assert all(text in asked for text in ("stop old-shop, old-jobs\n", "copy 3 tables", "public.rates", "--yes"))
    assert 'GRANT SELECT ON TABLES TO "freecloud"' in asked
    with session(node, "old-shop") as outsider:
        statements = ("SELECT id FROM people WHERE id = 1", "DELETE FROM people WHERE id = 9", "TABLE happy")
        for statement in statements:
            outsider.execute(statement, prepare=True)
        done = node.run("db", "move", "old-shop", "--to", "postgres", "--yes", "--json")
        assert done.status == 0, done.err
        for statement in statements:
            with pytest.raises(psycopg.errors.UndefinedTable):
                outsider.execute(statement, prepare=True)
    assert "does not exist" in node.run("db", "query", "TABLE app_old_shop.people").err
    assert not misfits_printed("db move", done.out)
    assert (done.json["rows"], done.json["started"]) == (53, ["old-shop", "old-jobs"])

    wait_for_database(node, "old-jobs", "old-shop")
    assert node.client.get(f"{PATH}/eligibility", app="old-shop") == {"obstacle": None}
    with session(node, "old-shop") as new, connect(node, "freecloud") as owner:
        assert new.execute("SELECT p::text FROM people p ORDER BY id").fetchall() == people
        assert new.execute("SELECT count(*) FROM happy WHERE email = 'a@X.org'").fetchone() == (1,)
        assert new.execute("TABLE first").fetchall() == [(1,)]
        assert new.execute("INSERT INTO people (email) VALUES ('b@x.org') RETURNING id > 2").fetchone() == (True,)
        new.execute("INSERT INTO \"Notes\" (body) VALUES ('new')")
        assert new.execute('SELECT body FROM "Notes" ORDER BY id').fetchall() == [("tab\t, line\n\\. é!",), ("new!",)]
        rest = "SELECT nextval('tickets') > 100, n, obj_description('people'::regclass), to_regclass('by_body')::text"
        assert new.execute(f"{rest} FROM app_old_shop.totals").fetchone() == (True, 2, "it's everyone", "by_body")
        assert new.execute("SELECT defaclacl::text FROM pg_default_acl").fetchall() == [("{=r/app_old_shop}",)]
        with pytest.raises(psycopg.errors.ForeignKeyViolation):
            new.execute('INSERT INTO "Notes" (person) VALUES (99)')
        assert owner.execute("SELECT count(*) FROM old_app_old_shop.events").fetchone() == (50,)
        owner.execute("DROP SCHEMA old_app_old_shop CASCADE; DROP TABLE public.rates")

    assert "already" in run(node, "db", "move", "old-shop", "--to", "postgres")
    deploy("old-shop", "database: true\nenv: {AGAIN: '1'}\n")
    assert database_of(node, "old-shop") == "old-shop"
    run(node, "apps", "rollback", "old-shop")
    assert database_of(node, "old-shop") == "old-shop"


@pytest.mark.nightly
def test_a_moved_app_never_returns_to_its_old_tables_by_way_of_a_copy(node, deploy, tmp_path):
    deploy("news", "database: true\n")
    deploy("news-jobs", "database: news\n")
    with session(node, "news") as old:
        old.execute("CREATE TABLE posts (id int)")
    run(node, "db", "move", "news", "--to", "postgres", "--yes")
    assert "lacks the current data of" in run(node, "db", "backup", str(tmp_path / "default.sql"))
    total = "CREATE FUNCTION app_news.total() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM app_news.posts'"
    with connect(node, "freecloud") as owner:
        owner.execute(f"ALTER SCHEMA old_app_news RENAME TO app_news; {total}")  # as if the node had died meanwhile
        wait_until(
            "the leader renames it", lambda: owner.execute("SELECT to_regnamespace('old_app_news')").fetchone()[0]
        )
        assert owner.execute("SELECT old_app_news.total()").fetchone() == (0,)

    run(node, "db", "postgres", "create", "news-copy")
    said = deploy("news", "database: {engine: news-copy, extensions: [vector]}\n", "--detach-data")
    assert "news-jobs shared the database of news, and stays on news" in said
    with session(node, "news") as copy:
        assert copy.execute("SELECT '[1]'::vector::text").fetchone() == ("[1]",)
    node.client.delete("/v1/apps/news-jobs")
    drop = ("db", "postgres", "drop", "news", "--yes")
    wait_until("only the old tables are in the way", lambda: "DROP SCHEMA old_app_news" in node.run(*drop).err)
    run(node, "db", "query", "DROP SCHEMA old_app_news CASCADE")
    run(node, *drop)
    assert "database stays in force as {engine: news-copy}" in node.run("apps", "rollback", "news").err
    assert database_of(node, "news") == "news-copy"


CALLING = """
CREATE TYPE kind AS ENUM ('a');
CREATE FUNCTION norm(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)';
CREATE FUNCTION named(text) RETURNS text IMMUTABLE LANGUAGE sql AS $$ SELECT app_tags.norm($1) || '@app_tags.org' $$;
CREATE FUNCTION quoted(t text) RETURNS text IMMUTABLE LANGUAGE plpgsql
    AS $$ DECLARE k APP_TAGS.kind := 'a'; BEGIN RETURN "app_tags"."norm"(t) || k::text; END $$;
CREATE FUNCTION pathed(text) RETURNS text IMMUTABLE LANGUAGE sql SET search_path = app_tags AS 'SELECT norm($1)';
CREATE FUNCTION own(text) RETURNS text IMMUTABLE LANGUAGE sql SET search_path FROM CURRENT AS 'SELECT norm($1)';
CREATE TABLE tags (name text, address text GENERATED ALWAYS AS (named(name)) STORED);
CREATE UNIQUE INDEX by_name ON tags (quoted(name));
CREATE INDEX by_path ON tags (pathed(name));
CREATE TABLE plain (name text);
CREATE FUNCTION total() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM app_tags.tags';
CREATE FUNCTION copied() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN INSERT INTO app_tags.plain VALUES (NEW.name); RETURN NEW; END $$;
CREATE VIEW forms AS SELECT own(name) FROM tags;
INSERT INTO tags VALUES ('A');
CREATE MATERIALIZED VIEW totals AS SELECT total()
"""


@pytest.mark.nightly
def test_old_tables_that_call_functions_are_renamed_at_once_and_restore_whole(node, deploy, tmp_path):
    deploy("tags", "database: true\n")
    move = ("db", "move", "tags", "--to", "postgres", "--yes")
    with session(node, "tags") as old, connect(node, "freecloud") as owner:
        old.execute(CALLING)
        owner.execute("CREATE VIEW counted AS SELECT app_tags.total(); CREATE TABLE fed (name text)")
        owner.execute("CREATE TRIGGER copied AFTER INSERT ON fed FOR EACH ROW EXECUTE FUNCTION app_tags.copied()")
        owner.execute("CREATE TABLE numbered (n bigint DEFAULT app_tags.total())")
        assert "or functions: public.counted, public.fed, public.numbered" in run(node, *move, status=4)
        owner.execute("DROP VIEW counted; DROP TABLE fed, numbered")

        assert "may keep their names" not in run(node, *move)
        with pytest.raises(psycopg.errors.UndefinedTable):
            old.execute("INSERT INTO tags VALUES ('B')")
        assert owner.execute("TABLE old_app_tags.forms").fetchall() == [("a",)]
        run(node, "db", "backup", str(tmp_path / "after.sql"))
        owner.execute("CREATE DATABASE restored")
        run(node, "db", "restore", str(tmp_path / "after.sql"), "--database", "restored")
    with connect(node, "restored") as restored:
        rows = restored.execute("SELECT * FROM old_app_tags.tags, old_app_tags.totals").fetchall()
        assert rows == [("A", "a@app_tags.org", 1)]
        with pytest.raises(psycopg.errors.UniqueViolation):
            restored.execute("INSERT INTO old_app_tags.tags VALUES ('a')")


@pytest.mark.nightly
def test_a_write_that_waits_for_the_locks_of_a_move_fails_after_the_renaming(node):
    with ThreadPoolExecutor() as pool, connect(node, "freecloud") as writer, connect(node, "freecloud") as guard:
        guard.execute("CREATE SCHEMA late; CREATE TABLE late.notes (n int)")
        guard.execute("BEGIN; LOCK late.notes IN SHARE MODE; ALTER SCHEMA late RENAME TO old_late")
        written = pool.submit(writer.execute, "INSERT INTO late.notes VALUES (1)")
        wait_until("the write waits", lambda: guard.execute("SELECT 1 FROM pg_locks WHERE NOT granted").fetchone())
        guard.execute("COMMIT")
        with pytest.raises(psycopg.errors.UndefinedTable):
            written.result()
        assert guard.execute("TABLE old_late.notes").fetchall() == []


@pytest.mark.nightly
def test_the_tables_of_a_removed_app_are_not_left_behind(node, deploy):
    deploy("wiki", "database: true\n")
    with session(node, "wiki") as old:
        old.execute("CREATE TABLE pages (id int)")
    node.client.delete("/v1/apps/wiki")
    assert "db move wiki" in node.client.get(f"{PATH}/eligibility", app="wiki")["obstacle"]
    assert "an earlier app of that name" in deploy("wiki", "database: {engine: postgres}\n", status=4)
    assert "not a database of the managed" in deploy("wiki", "database: {engine: a}\nextensions: [vector]\n", status=2)


def begin_blocked_move(node, app, writer):
    """Start a move that has stopped the app and waits for the writer's transaction."""
    writer.execute("BEGIN; INSERT INTO notes VALUES (2)")
    command = node.begin("db", "move", app, "--to", "postgres", "--yes")
    wait_until("the app is stopped for the move", lambda: "copies its database" in warnings(node))
    return command


@pytest.mark.nightly
def test_a_killed_command_leaves_the_app_on_its_old_data(node, deploy):
    deploy("halted", "database: true\n")
    with session(node, "halted") as writer:
        writer.execute("CREATE TABLE notes (n int); INSERT INTO notes VALUES (1)")
        with begin_blocked_move(node, "halted", writer) as command:
            assert "is being moved" in deploy("halted", "database: true\nenv: {A: b}\n", status=4)
            with pytest.raises(RefusedError, match="is being moved"):
                node.client.delete("/v1/apps/halted")
            command.kill()
        wait_until("the move has failed", lambda: "failed (it was interrupted)" in warnings(node))
        writer.execute("COMMIT")
    with session(node, "halted") as again:
        assert again.execute("SELECT current_database(), count(*) FROM notes").fetchone() == ("freecloud", 2)

    assert not misfits_printed("db move --cancel", run(node, "db", "move", "halted", "--cancel", "--json"))
    assert "halted: the move" not in warnings(node)


@pytest.mark.nightly
def test_the_leader_starts_the_app_when_the_moving_node_freezes(mesh, node, deploy):
    other = next(each for each in mesh.nodes if each is not node)
    deploy("frozen", "database: true\n")
    with closing(session(node, "frozen")) as writer:
        writer.execute("CREATE TABLE notes (n int)")
        with begin_blocked_move(node, "frozen", writer) as command:
            node.signal_daemon(signal.SIGSTOP)
            try:
                wait_until("the leader ends the move", lambda: "stopped working on it" in warnings(other), 180)
            finally:
                node.signal_daemon(signal.SIGCONT)
            assert command.wait(120) != 0
    mesh.settle()
    assert database_of(other, "frozen") == "freecloud"


@pytest.mark.nightly
def test_a_database_with_data_of_its_own_is_never_replaced(node, deploy):
    deploy("filled", "database: true\n")
    run(node, "db", "postgres", "create", "filled")
    run(node, "db", "query", "--database", "filled", "CREATE TABLE mine AS SELECT 1 AS n")
    assert "already has data" in run(node, "db", "move", "filled", "--to", "postgres", "--yes", status=1)
    assert "keeps its contents" in run(node, "db", "move", "filled", "--to", "postgres", "--yes", "--empty")
    with session(node, "filled") as new:
        assert new.execute("SELECT n FROM mine").fetchall() == [(1,)]


@pytest.mark.nightly
def test_another_writer_fails_the_move_and_the_next_attempt_replaces_the_copy(node, deploy):
    deploy("busy", "database: true\n")
    with session(node, "busy") as writer:
        writer.execute("CREATE TABLE notes (id serial); INSERT INTO notes SELECT generate_series(1, 20000)")
        with node.begin("db", "move", "busy", "--to", "postgres", "--yes") as command:
            wait_until("the app is stopped for the move", lambda: "copies its database" in warnings(node))
            writer.execute("INSERT INTO notes VALUES (0)")
            while command.poll() is None:
                writer.execute("INSERT INTO notes SELECT 0 FROM pg_sleep(0.05)")
            assert "another client is changing the tables" in command.stderr.read()
        (count,) = writer.execute("SELECT count(*) FROM notes").fetchone()
    assert database_of(node, "busy") == "freecloud"
    with connect(node, "busy") as leftover:
        assert leftover.execute("SELECT count(*) >= 20000 FROM notes").fetchone() == (True,)
    assert f"{count} rows" in run(node, "db", "move", "busy", "--to", "postgres", "--yes")


@pytest.mark.nightly
def test_a_cancelled_move_ends_and_a_switchover_during_the_next_loses_nothing(node, deploy):
    deploy("shaken", "database: true\n")
    with closing(session(node, "shaken")) as writer:
        writer.execute("CREATE TABLE notes (n int); INSERT INTO notes VALUES (1)")
        with begin_blocked_move(node, "shaken", writer) as command:
            assert "cancelled the move" in run(node, "db", "move", "shaken", "--cancel")
            assert "keeps its data in the built-in engine" in command.stderr.read()
        writer.execute("COMMIT")
        with begin_blocked_move(node, "shaken", writer) as command:
            run(node, "db", "postgres", "switchover")
            writer.execute("COMMIT")
            assert "keeps its data in the built-in engine" in command.stderr.read()
    assert database_of(node, "shaken") == "freecloud"
    assert "3 rows in 1 table" in run(node, "db", "move", "shaken", "--to", "postgres", "--yes")


@pytest.mark.nightly
def test_a_failed_deploy_names_the_way_past_an_sql_error(node, deploy):
    def release(statement):
        return f"release_command: psql -v VERBOSITY=terse -c '{statement}' $DATABASE_URL\n"

    said = deploy("needy", "database: true\n" + release("LISTEN jobs"), status=1)
    assert "`freecloud db move needy --to postgres`" in said
    run(node, "db", "move", "needy", "--to", "postgres", "--yes")
    assert "extensions: [vector]" in deploy("needy", "database: true\n" + release("CREATE EXTENSION vector"), status=1)
