"""The `databases` section of a whole-mesh backup, between two of our engines without a mesh around them."""

from __future__ import annotations

import io
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest
import trio

from daemon.backup.archiving import databases
from daemon.backup.archiving.archive import Entry, SectionWriter
from daemon.backup.archiving.sections import Context
from daemon.config.home import Home
from daemon.sql.dump import record_dump, row_batches
from daemon.sql.dump.session import Session
from daemon.sql.sql_session import SqlSession
from mesh.errors import ConflictError, FailedError, FreecloudError, UpgradeNeeded
from query.errors import SqlError
from tests.conformance.served_sessions import serving_sessions
from tests.conformance.test_backup_between_engines import PROBES, SHARDED, SHARDING

Rows = list[tuple[str | None, ...]]
Saved = list[tuple[str, dict[str, Any], bytes]]


class Engine:
    """A database server in a thread. It is also a double of the node's API, which reports the pins."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.warnings: list[str] = []
        self.pins: list[dict[str, object]] = []
        self.context = Context(cast(Any, self), home, lambda text: None, self.warnings.append)

    def call(self, method: str, path: str, timeout: float) -> object:
        return {"shards": self.pins}

    def lines(self, method: str, path: str, query: object, timeout: float) -> list[object]:
        return []  # no database is on the managed PostgreSQL

    def run(self, script: str, database: str = "freecloud", role: str = "freecloud") -> Rows:
        with closing(SqlSession(Home(self.home).sql_socket, role, database)) as session:
            return list(session.rows(script))

    def outcome(self, script: str, database: str = "freecloud", role: str = "freecloud") -> object:
        try:
            return self.run(script, database, role)
        except FreecloudError as error:
            return error.stable_code

    def save(self, before: Callable[[str], None] = lambda kind: None) -> Saved:
        saved: Saved = []

        class Recorder:
            def add(self, section: str, kind: str, header: dict[str, Any], body: Iterator[bytes]) -> None:
                before(kind)
                saved.append((kind, header, b"".join(body)))

        databases.save(SectionWriter(cast(Any, Recorder()), "databases"), self.context)
        return saved

    def restore(self, saved: Saved, *, resuming: bool = False) -> None:
        context = replace(self.context, resuming=resuming)
        databases.check_target(context, resuming=resuming)
        databases.restore((Entry("databases", kind, head, io.BytesIO(body)) for kind, head, body in saved), context)


@contextmanager
def engine(home: Path) -> Iterator[Engine]:
    is_ready, is_over = threading.Event(), threading.Event()
    Home(home).sql.mkdir(parents=True)

    async def serve() -> None:
        async with serving_sessions(Home(home).sql):
            is_ready.set()
            await trio.to_thread.run_sync(is_over.wait)

    with ThreadPoolExecutor(1) as pool:
        server = pool.submit(trio.run, serve)
        server.add_done_callback(lambda _: is_ready.set())
        try:
            is_ready.wait()
            yield Engine(home)
        finally:
            is_over.set()
            server.result()


@pytest.fixture
def source(tmp_path: Path) -> Iterator[Engine]:
    with engine(tmp_path / "a") as made:
        yield made


@pytest.fixture
def target(tmp_path: Path) -> Iterator[Engine]:
    with engine(tmp_path / "b") as made:
        yield made


ROLES = r"""
CREATE ROLE ada LOGIN CREATEDB PASSWORD 'old'; CREATE ROLE "o'dd ""one\" NOINHERIT CREATEROLE BYPASSRLS;
CREATE ROLE staff; CREATE ROLE boss SUPERUSER; CREATE ROLE bo LOGIN; GRANT staff TO ada, "o'dd ""one\";
ALTER ROLE ada SET search_path = "$user", "a, ""b", public; ALTER ROLE ada SET DateStyle = German, DMY;
ALTER ROLE ada SET my.own = 'it''s = so'; ALTER ROLE bo SET search_path = '';
"""

OBJECTS = r"""
SET ROLE ada; CREATE EXTENSION citext; CREATE SCHEMA "a, ""b"; SET search_path = public;
CREATE TYPE mood AS ENUM ('sad', 'ok'); REVOKE USAGE ON TYPE mood FROM PUBLIC; GRANT USAGE ON TYPE mood TO staff;
CREATE TABLE people (id serial PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY, mail citext UNIQUE, moods mood[],
    mood mood DEFAULT 'ok', touched int DEFAULT 0 CHECK (touched >= 0), boss int REFERENCES people, r regclass);
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.touched := NEW.touched + 1; RETURN NEW; END';
CREATE TRIGGER touched BEFORE INSERT ON people FOR EACH ROW EXECUTE FUNCTION touch();
CREATE FUNCTION open_one() RETURNS int LANGUAGE sql SECURITY DEFINER AS 'SELECT 1';
CREATE FUNCTION closed(a int, VARIADIC b text[]) RETURNS int LANGUAGE sql AS 'SELECT 1';
REVOKE EXECUTE ON FUNCTION closed FROM PUBLIC; GRANT EXECUTE ON FUNCTION closed TO bo;
INSERT INTO people (mail, moods, boss, r) VALUES ('A@x', '{sad}', 2, 'people'), (E'b\t\\.', NULL, 1, NULL);
ALTER TABLE people ADD CONSTRAINT later CHECK (id > 1) NOT VALID;
CREATE VIEW "a, ""b".v AS SELECT id FROM people; CREATE MATERIALIZED VIEW m AS SELECT count(*) FROM "a, ""b".v;
CREATE UNIQUE INDEX ON m (count); CREATE MATERIALIZED VIEW unfilled AS SELECT 1 AS one WITH NO DATA;
CREATE TABLE nothing (); INSERT INTO nothing DEFAULT VALUES; INSERT INTO nothing DEFAULT VALUES;
CREATE TABLE texts (t text); INSERT INTO texts VALUES (E'\uFEFFa'), (''), (NULL), ('\.'), (E'\r\n\b'), ('\N');
GRANT SELECT, UPDATE (mail) ON people TO staff; GRANT SELECT ON "a, ""b".v, m TO PUBLIC;
GRANT INSERT ON people TO bo WITH GRANT OPTION; GRANT USAGE ON SEQUENCE people_id_seq TO bo;
GRANT USAGE ON SCHEMA "a, ""b" TO staff; GRANT CONNECT ON DATABASE "my shop" TO bo;
RESET ROLE; SET ROLE bo; GRANT INSERT (mail), INSERT ON people TO "o'dd ""one\" WITH GRANT OPTION;
RESET ROLE; SET ROLE "o'dd ""one\"; GRANT INSERT ON people TO staff;
RESET ROLE; REVOKE ALL ON DATABASE "my shop" FROM PUBLIC;
ALTER DEFAULT PRIVILEGES GRANT DELETE ON TABLES TO bo;
ALTER DEFAULT PRIVILEGES REVOKE ALL ON TYPES FROM PUBLIC, freecloud;
ALTER DEFAULT PRIVILEGES FOR ROLE ada IN SCHEMA "a, ""b" GRANT ALL ON FUNCTIONS TO "o'dd ""one\";
ALTER DEFAULT PRIVILEGES FOR ROLE ada GRANT USAGE ON SEQUENCES TO ada, staff WITH GRANT OPTION
"""

_ACL = "ARRAY(SELECT x::text FROM unnest({}) x ORDER BY 1)"
CATALOG = (
    "SELECT rolname, rolsuper, rolinherit, rolcreaterole, rolcreatedb, rolcanlogin, rolbypassrls, rolpassword "
    "FROM pg_authid ORDER BY 1",
    "SELECT rolname, rolconfig FROM pg_roles ORDER BY 1",
    "SELECT member::regrole::text, roleid::regrole::text FROM pg_auth_members ORDER BY 1, 2",
    f"SELECT datname, datdba::regrole, {_ACL.format('datacl')} FROM pg_database ORDER BY 1",
    f"SELECT nspname, nspowner::regrole, {_ACL.format('nspacl')} FROM pg_namespace WHERE nspname !~ '^pg_' ORDER BY 1",
    f"SELECT relname, relkind, relowner::regrole, reloptions, relispopulated, {_ACL.format('relacl')} FROM pg_class "
    "WHERE oid >= 16384 ORDER BY 1",
    f"SELECT attname, {_ACL.format('attacl')} FROM pg_attribute WHERE attacl IS NOT NULL ORDER BY 1",
    f"SELECT proname, proowner::regrole, prosecdef, {_ACL.format('proacl')} FROM pg_proc "
    "WHERE prolang IN (SELECT oid FROM pg_language WHERE lanname ~ 'sql') AND oid >= 16384 ORDER BY 1",
    f"SELECT typname, typowner::regrole, {_ACL.format('typacl')} FROM pg_type WHERE typtype = 'e'",
    f"SELECT defaclobjtype, defaclrole::regrole, defaclnamespace::regnamespace, {_ACL.format('defaclacl')} "
    "FROM pg_default_acl ORDER BY 1",
    "SELECT extname, extowner::regrole FROM pg_extension WHERE extname <> 'plpgsql'",
    "SELECT conname, convalidated, pg_get_constraintdef(oid) FROM pg_constraint WHERE oid >= 16384 ORDER BY 1",
)
USE = (
    "TABLE people",
    "TABLE m",
    "TABLE texts",
    "SELECT count(*) FROM nothing",
    "INSERT INTO people (mail) VALUES ('a@X')",
    "INSERT INTO people (mail) VALUES ('c') RETURNING id > 2, n > 2, touched, mood",
)


def fill(source: Engine) -> None:
    source.run(ROLES)
    source.run('CREATE DATABASE "my shop" OWNER ada')
    source.run(OBJECTS, "my shop")
    source.run(SHARDED)


def assert_same(source: Engine, target: Engine) -> None:
    for database in ("freecloud", "my shop"):
        for query in CATALOG:
            assert target.run(query, database) == source.run(query, database), query
    assert target.run(SHARDING) == source.run(SHARDING) != []
    assert target.outcome(USE[-2], "my shop", "ada") == "sql.23505"
    for query in USE:
        assert target.outcome(query, "my shop", "ada") == source.outcome(query, "my shop", "ada"), query
    for query in PROBES[:5]:
        assert target.run(query) == source.run(query), query


def test_roles_owners_grants_and_rows_come_back(
    source: Engine, target: Engine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(row_batches, "BATCH_BYTES", 3000)
    fill(source)
    source.pins = [{"name": "eu", "pinned": ["paris"]}, {"name": "odd", "pinned": []}]
    target.restore(source.save())
    assert_same(source, target)
    assert source.warnings == []
    assert [text.split(";")[0] for text in target.warnings] == ["the shard eu is no longer pinned to paris"]


@pytest.mark.nightly
def test_an_interrupted_restore_can_be_repeated(source: Engine, target: Engine) -> None:
    fill(source)
    source.run("ALTER ROLE freecloud SET freecloud.default_sharding = hash; ALTER ROLE freecloud SET role = staff")
    saved = source.save()
    for count in range(1, len(saved), 2):
        with pytest.raises(UpgradeNeeded):
            target.restore([*saved[:count], ("unknown", {}, b"")], resuming=True)
        assert target.run("SELECT rolname FROM pg_roles WHERE rolcanlogin") == [("freecloud",)]
    for _ in range(2):  # the second time, the owner's settings are in force
        target.restore(saved, resuming=True)
    for each in (source, target):
        each.run("SET ROLE NONE; ALTER ROLE freecloud RESET role")
    assert_same(source, target)


def test_a_mesh_that_is_in_use_is_refused(target: Engine) -> None:
    for database, create, drop, named in (
        ("freecloud", "CREATE TABLE t ()", "DROP TABLE t", "relation public.t in the database freecloud"),
        ("postgres", "CREATE SCHEMA s", "DROP SCHEMA s", "schema s in the database postgres"),
        ("freecloud", "CREATE ROLE r", "DROP ROLE r", "role r"),
        ("freecloud", "CREATE DATABASE d", "DROP DATABASE d", "database d"),
    ):
        target.run(create, database)
        with pytest.raises(ConflictError, match=f"already has the {named}"):
            databases.check_target(target.context, resuming=False)
        target.run(drop, database)
    databases.check_target(target.context, resuming=False)


APP = """
CREATE SEQUENCE private; CREATE ROLE app_x LOGIN; CREATE SCHEMA AUTHORIZATION app_x; SET ROLE app_x;
CREATE FUNCTION who(int) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN IF current_user <> 'app_x' THEN RAISE 'ran as %', current_user; END IF; RETURN $1 || current_user; END $$;
CREATE FUNCTION nested(int) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT who($1)';
CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM who(1); RETURN NEW; END';
CREATE TABLE t (id int CHECK (who(id) <> who(0)),
    a text DEFAULT who(1), b text GENERATED ALWAYS AS (nested(id)) STORED);
CREATE UNIQUE INDEX ON t (who(id)); CREATE INDEX ON t (who(id + 1)) WHERE who(1) <> '';
CREATE TRIGGER fired BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fire();
INSERT INTO t VALUES (1), (2); CREATE VIEW v AS SELECT who(3); CREATE MATERIALIZED VIEW m AS SELECT nested(4);
CREATE TABLE u (id int); INSERT INTO u VALUES (1); CREATE TABLE w (id int);
INSERT INTO w VALUES (1);
ALTER TABLE u ADD CONSTRAINT by_owner CHECK (current_user = 'app_x');
ALTER TABLE w ADD CONSTRAINT sets_role CHECK (CASE WHEN session_user <> 'freecloud' THEN true
    WHEN set_config('role', 'none', true) <> '' THEN nextval('public.private') > 0 END) NOT VALID
"""


def test_an_apps_code_never_runs_as_a_superuser(source: Engine, target: Engine) -> None:
    source.run(APP)
    source.run("ALTER TABLE w VALIDATE CONSTRAINT sets_role", role="app_x")
    target.restore(source.save())
    assert target.run("SELECT * FROM t, m ORDER BY id", role="app_x") == [
        (str(number), "1app_x", f"{number}app_x", "4app_x") for number in (1, 2)
    ]
    assert target.run("SELECT is_called FROM private") == source.run("SELECT is_called FROM private") == [("f",)]
    assert target.run("SELECT conname FROM pg_constraint WHERE NOT convalidated") == [("sets_role",)]
    assert ["sets_role of app_x.w is restored as NOT VALID" in text for text in target.warnings] == [True]
    assert target.run("SELECT proname FROM pg_proc WHERE prosecdef") == []


def test_changes_during_a_backup_are_not_seen(source: Engine, target: Engine) -> None:
    source.run("CREATE TABLE a AS SELECT 1 AS n; CREATE TABLE b AS SELECT 1 AS n; CREATE SEQUENCE s; CREATE ROLE gone")
    source.run("CREATE DATABASE later")
    source.run("CREATE DATABASE lost")
    changes = [
        ("freecloud", "UPDATE a SET n = 2; DROP TABLE b; DROP SEQUENCE s; ALTER TABLE a ADD c int; DROP ROLE gone"),
        ("later", "CREATE ROLE late; CREATE TABLE c (); ALTER TABLE c OWNER TO late"),
        ("freecloud", "DROP DATABASE lost"),
    ]

    def change(kind: str) -> None:
        while kind == "statements" and changes:
            database, script = changes.pop()
            source.run(script, database)

    target.restore(source.save(change))
    assert target.run("SELECT * FROM a, b") == [("1", "1")]
    assert target.run("SELECT tableowner FROM pg_tables WHERE tablename = 'c'", "later") == [("late",)]
    assert source.warnings == ["the database lost was dropped or renamed during the backup, and is not included"]


def test_a_lost_snapshot_is_taken_again(source: Engine, target: Engine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(databases, "RETRY_PAUSE_S", 0)
    source.run("CREATE TABLE a AS SELECT 1 AS n; CREATE TABLE b AS SELECT 1 AS n")
    failures, rows = [1], Session.rows

    def failing(session: Session, text: str) -> Iterator[tuple[str | None, ...]]:
        if text.endswith("FROM public.b") and failures:
            failures.pop()
            source.run("UPDATE a SET n = n + 1; UPDATE b SET n = n + 1")
            raise SqlError("40001", "snapshot too old")
        return rows(session, text)

    monkeypatch.setattr(Session, "rows", failing)
    target.restore(source.save())
    assert target.run("SELECT * FROM a, b") == [("2", "2")]
    failures += [1] * databases.ATTEMPTS
    with pytest.raises(FailedError, match=r"cannot back up the database freecloud.*snapshot too old"):
        source.save()


def test_large_rows_are_read_apart(source: Engine, target: Engine, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (("LARGE_ROW_BYTES", 50), ("LARGE_ROWS_LISTED", 7), ("LARGE_BATCH_BYTES", 300)):
        monkeypatch.setattr(record_dump, name, value)
    source.run(
        "CREATE TABLE t AS SELECT i, repeat('x', i * 7 % 90) AS a, CASE WHEN i % 3 = 0 THEN to_jsonb(repeat('y', i))"
        " END AS b FROM generate_series(1, 60) i; ALTER SCHEMA public RENAME TO s"
    )
    target.restore(source.save())
    assert target.run("SELECT * FROM s.t ORDER BY i") == source.run("SELECT * FROM s.t ORDER BY i")
    assert target.run(record_dump.HAS_PUBLIC) == []


def test_a_column_may_call_a_function_that_needs_a_table_or_another_function(source: Engine, target: Engine) -> None:
    source.run("""
        CREATE TABLE shops (id int); INSERT INTO shops VALUES (7);
        CREATE FUNCTION shop() RETURNS shops LANGUAGE sql AS 'SELECT * FROM shops';
        CREATE FUNCTION two() RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 2';
        CREATE FUNCTION scaled(n int, factor int DEFAULT two()) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1 * $2';
        CREATE TABLE orders (shop int DEFAULT (shop()).id, twice int GENERATED ALWAYS AS (scaled(shop)) STORED);
        INSERT INTO orders VALUES (1)
    """)
    target.restore(source.save())
    target.run("INSERT INTO orders DEFAULT VALUES")
    assert target.run("TABLE orders ORDER BY 1") == [("1", "2"), ("7", "14")]
