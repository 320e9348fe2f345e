"""Points of the SQL history and restores from them, on our engine without a mesh around it."""

from __future__ import annotations

import io
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from daemon.backup.archiving.archive import Entry
from daemon.sql.dump import row_batches
from daemon.sql.dump.session import Session
from daemon.sql.history import partial_load
from daemon.sql.history.app_restore import restore_app
from daemon.sql.history.chunks import ChunkReader
from daemon.sql.history.manifest import chunk_names, opened, read_manifest, tables_of
from daemon.sql.history.saving import Snapshot
from daemon.sql.history.table_restore import Wanted, restore_table
from mesh.errors import ConflictError, FailedError, MissingError, UsageError
from tests.conformance.test_mesh_backup_databases import Engine, engine

pytestmark = pytest.mark.integration


class History:
    """An engine, and its history in memory."""

    def __init__(self, database: Engine) -> None:
        self.engine, self.run, self.outcome, self.warnings = database, database.run, database.outcome, database.warnings
        self.chunks: dict[str, bytes] = {}
        self.reader = ChunkReader(self.chunks.__getitem__)
        self.points: list[tuple[str, str]] = []

    def save(self, meanwhile: str = "") -> dict[str, Any]:
        snapshot = Snapshot(self.engine.home)
        snapshot.fix()
        if meanwhile:
            self.run(meanwhile)
        base = self.points[-1][1] if self.points else ""
        saved = snapshot.save(self.reader, self.chunks.__setitem__, b"key", len(self.points), base)
        self.points.append((str(len(self.points) + 1), saved["root"]))
        return saved

    def table(self, name: str, database: str = "freecloud", copy: str = "") -> dict[str, Any]:
        wanted = Wanted(database, name, copy)
        return restore_table(self.engine.home, self.reader, self.points, wanted, self.engine.context)

    def app(self, into: str = "shop", root: str | None = None) -> None:
        records = read_manifest(self.reader, self.points[-1][1] if root is None else root)["freecloud"]
        restore_app(self.engine.home, opened(self.reader, records), "shop", into, self.engine.context)

    def state(self) -> list[Any]:
        """Return everything that a backup would have."""
        return self.engine.save()


@pytest.fixture
def history(tmp_path: Path) -> Iterator[History]:
    with engine(tmp_path / "a") as made:
        yield History(made)


APPS = """
CREATE ROLE app_shop LOGIN; CREATE SCHEMA app_shop AUTHORIZATION app_shop; CREATE ROLE ada LOGIN;
CREATE ROLE app_copy LOGIN; CREATE SCHEMA app_copy AUTHORIZATION app_copy; CREATE EXTENSION citext;
CREATE ROLE app_blog LOGIN; CREATE SCHEMA app_blog AUTHORIZATION app_blog; GRANT CREATE ON SCHEMA public TO app_shop;
GRANT USAGE ON SCHEMA app_shop TO ada, app_blog; CREATE TABLE lands (code text PRIMARY KEY);
INSERT INTO lands VALUES ('de'); GRANT REFERENCES ON lands TO app_shop;
SET ROLE app_blog; CREATE TABLE posts AS SELECT 1 AS n;
"""

SHOP = r"""
CREATE TYPE mood AS ENUM ('sad', 'ok'); CREATE SEQUENCE "it's"; CREATE TABLE public.notes (id serial, body text);
CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE LANGUAGE sql SET search_path = "$user" AS 'SELECT n * 2';
CREATE TABLE people (id serial PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY, mail citext UNIQUE, land text
    REFERENCES lands, mood mood DEFAULT 'ok', ticket int DEFAULT nextval('"it''s"'),
    site text DEFAULT 'app_shop.people',
    double int GENERATED ALWAYS AS (twice(id)) STORED CHECK (twice(id) > 0));
CREATE TABLE "Or.ders" (id int PRIMARY KEY, person int REFERENCES people); CREATE INDEX by_person ON "Or.ders" (person);
COMMENT ON INDEX by_person IS 'app_shop.people'; COMMENT ON CONSTRAINT people_land_fkey ON people IS 'where';
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql SET search_path = app_shop AS
    'BEGIN INSERT INTO public.notes (body) SELECT count(*) FROM app_shop.people; RETURN NEW; END';
CREATE TRIGGER noted AFTER INSERT ON people FOR EACH ROW EXECUTE FUNCTION note();
INSERT INTO people (mail, land) VALUES ('A@x', 'de'), (E'b\t\\.\n', NULL); INSERT INTO "Or.ders" VALUES (1, 2);
CREATE VIEW mails AS SELECT mail FROM people; CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM mails;
GRANT SELECT ON people TO ada;
"""


@pytest.fixture
def shop(history: History) -> History:
    history.run(APPS)
    history.run(SHOP, role="app_shop")
    history.save()
    return history


def test_only_what_changed_is_read_and_stored(history: History, monkeypatch: pytest.MonkeyPatch) -> None:
    history.run(
        "CREATE TABLE big AS SELECT i, md5(i::text) FROM generate_series(1, 60000) i; CREATE TABLE small (n int)"
    )
    first = history.save()
    queries, rows = list[str](), Session.rows
    monkeypatch.setattr(Session, "rows", lambda session, text: queries.append(text) or rows(session, text))
    unchanged = history.save()
    assert (unchanged["root"], unchanged["added_bytes"]) == (first["root"], 0)
    history.run("INSERT INTO small VALUES (1); CREATE TABLE other ()")
    assert history.save()["added_bytes"] < 2000
    assert not [text for text in queries if "FROM public.big" in text]
    history.run("DELETE FROM big WHERE i = 30000")
    assert 0 < history.save()["added_bytes"] < first["added_bytes"] / 4
    assert chunk_names(history.reader, [root for _, root in history.points]) == history.chunks.keys()


@pytest.mark.parametrize("sharding", ["", "WITH (shard_key = n)"])
def test_a_point_has_the_rows_of_its_snapshot(history: History, sharding: str) -> None:
    history.run(f"CREATE TABLE a (n int PRIMARY KEY) {sharding}; INSERT INTO a VALUES (1); CREATE TABLE b AS TABLE a")
    history.save(meanwhile="INSERT INTO a VALUES (2); DROP TABLE b")
    assert history.save()["lacks_tables"]
    counts = [
        {table: record.header["rows"] for (_, table), record in tables_of(read_manifest(history.reader, root)).items()}
        for _, root in history.points
    ]
    assert counts == [{"public.a": 1, "public.b": 1}, {"public.a": 2}]


def test_a_point_without_new_definitions_is_complete(shop: History) -> None:
    shop.run("CREATE TABLE s (id int PRIMARY KEY) WITH (shard_key = id)", role="app_shop")
    shop.save()
    shop.run("INSERT INTO people (mail) VALUES ('c'); INSERT INTO s VALUES (2), (1)", role="app_shop")
    updated = shop.save()["root"]
    shop.points = []
    assert contents(shop, shop.save()["root"]) == contents(shop, updated)


def contents(history: History, root: str) -> list[Any]:
    records = opened(history.reader, read_manifest(history.reader, root)["freecloud"])
    return [(each.kind, each.header, list(each.body)) for each in records]


def test_a_renamed_label_is_noticed(history: History) -> None:
    history.run("CREATE TYPE mood AS ENUM ('sad'); CREATE TABLE t AS SELECT 'sad'::mood AS m")
    history.save()
    history.run("ALTER TYPE mood RENAME VALUE 'sad' TO 'glad'")
    history.save(meanwhile="DROP TABLE t")
    history.table("t")
    assert history.run("TABLE t") == [("glad",)]


def test_only_a_superuser_sees_when_tables_change(shop: History) -> None:
    assert shop.run("SELECT count(*) FROM freecloud_changes", role="app_shop") == [("0",)]


@pytest.mark.parametrize(
    ("mistake", "wanted"),
    [
        ("DROP TABLE app_shop.people CASCADE", "People"),
        ('DROP TABLE app_shop."Or.ders"', "Or.ders"),
        ("DROP TABLE app_shop.people CASCADE; DROP TYPE app_shop.mood; DROP FUNCTION app_shop.note", "app_shop.people"),
        ("DROP SCHEMA app_shop CASCADE", "app_shop.*"),
    ],
)
def test_a_drop_is_undone(shop: History, mistake: str, wanted: str) -> None:
    shop.run("ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO app_blog")
    before = shop.state()
    shop.run(mistake)
    shop.save()
    assert shop.table(wanted)["point"] == "1"
    assert shop.state() == before
    assert shop.warnings == []


def test_a_view_that_cannot_come_back_does_not_stop_its_table(history: History) -> None:
    history.run("CREATE TABLE a AS SELECT 1 AS x; CREATE TABLE b (y int); CREATE VIEW v AS SELECT x, y FROM a, b")
    history.save(meanwhile="DROP TABLE a CASCADE; ALTER TABLE b DROP y")
    assert history.table("a")["rows"] == 1
    assert "the views public.v are left out" in history.warnings[0]


def test_a_table_of_a_dropped_database_comes_back(history: History) -> None:
    history.run("CREATE DATABASE other")
    history.run("CREATE TABLE t AS SELECT 7 AS n", "other")
    history.save()
    history.run("DROP DATABASE other")
    history.save()
    with pytest.raises(MissingError, match="no table 't' in the database freecloud"):
        history.table("t")
    history.table("t", "other")
    assert history.run("TABLE t", "other") == [("7",)]


def test_a_copy_comes_from_before_the_last_change(shop: History) -> None:
    rows = shop.run("SELECT id, n, mail, land, mood::text FROM app_shop.people ORDER BY id")
    shop.run("ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO ada; TRUNCATE app_shop.people CASCADE")
    shop.run("ALTER TYPE app_shop.mood RENAME VALUE 'ok' TO 'fine'")
    shop.save()
    restored = shop.table("people")
    assert restored == {"point": "1", "tables": ["app_shop.people_at_1"], "rows": 2, "copy_of": "app_shop.people"}
    assert shop.run("SELECT id, n, mail, land, mood FROM people_at_1 ORDER BY id", role="app_shop") == rows
    assert shop.outcome("TABLE app_shop.people_at_1", role="ada") == "sql.42501"
    assert shop.run("TABLE app_shop.people") == []
    assert [text.split(",")[0] for text in shop.warnings] == [
        "the column mood is restored as text",
        "the generated column double is left out",
    ]
    with pytest.raises(ConflictError, match="people_at_1 already exists"):
        shop.table("people")
    with pytest.raises(UsageError, match="invalid name"):
        shop.table("people", copy="public.old")
    assert shop.table("people", copy='"Old One"')["tables"] == ['app_shop."Old One"']


@pytest.mark.parametrize("bytes_max", [0, partial_load.SHARDED_BYTES_MAX])
def test_sharded_tables_come_back_sharded(history: History, monkeypatch: pytest.MonkeyPatch, bytes_max: int) -> None:
    monkeypatch.setattr(partial_load, "SHARDED_BYTES_MAX", bytes_max)
    monkeypatch.setattr(row_batches, "BATCH_BYTES", 10_000)
    history.run("CREATE TABLE s (id int PRIMARY KEY, n int GENERATED ALWAYS AS (id + 1) STORED) WITH (shard_key = id)")
    history.run("INSERT INTO s SELECT generate_series(1, 300)")
    history.save()
    history.run("DROP TABLE s")
    history.table("s")
    history.table("s")
    assert history.run("SELECT count(*) FROM s JOIN s_at_1 USING (id, n)") == [("300",)]
    assert history.run("SELECT strategy FROM freecloud_tables") == [("hash",), ("hash",)]


def test_a_sharded_table_without_a_primary_key_is_copied(history: History) -> None:
    history.run("""CREATE TABLE s ("Land" text NOT NULL, n int) WITH (shard_key = "Land")""")
    history.run("INSERT INTO s VALUES ('de', NULL)")
    history.save()
    history.table("s")
    assert history.run("TABLE s_at_1") == [("de", None)]


MIGRATION = """
DROP TABLE "Or.ders"; ALTER TABLE people DROP mail CASCADE; DELETE FROM people; CREATE TABLE newer (m mood);
SELECT nextval('people_id_seq'), nextval('"it''s"'); CREATE TABLE public.newer (); DELETE FROM public.notes;
CREATE FUNCTION later(p people) RETURNS int LANGUAGE sql AS 'SELECT 1'; ALTER TYPE mood ADD VALUE 'new'
"""


def test_an_app_goes_back_and_others_stay(shop: History) -> None:
    shop.run("INSERT INTO app_blog.posts VALUES (2); ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO app_blog")
    before = shop.state()
    shop.run(MIGRATION, role="app_shop")
    shop.app()
    assert shop.state() == before
    assert shop.warnings == []
    shop.app(root="")
    assert shop.run("SELECT count(*) FROM pg_class WHERE pg_get_userbyid(relowner) = 'app_shop'") == [("0",)]
    assert shop.run("SELECT count(*) FROM app_blog.posts, lands") == [("2",)]


def test_an_app_is_restored_from_the_records_of_a_backup(shop: History) -> None:
    before = shop.state()
    shop.run(MIGRATION, role="app_shop")
    broken_off = before[: [kind for kind, *_ in before].index("rows") + 1]
    entries = (Entry("databases", kind, header, io.BytesIO(body)) for kind, header, body in [*broken_off, *before])
    restore_app(shop.engine.home, entries, "shop", "shop", shop.engine.context)
    assert shop.state() == before


def test_a_restore_that_breaks_off_changes_nothing(shop: History) -> None:
    shop.run(MIGRATION, role="app_shop")
    before = shop.state()
    del shop.chunks[tables_of(read_manifest(shop.reader, shop.points[0][1]))["freecloud", "app_shop.people"].root]
    with pytest.raises(KeyError):
        shop.app()
    assert shop.state() == before


@pytest.mark.parametrize(
    ("dependent", "named"),
    [
        ("CREATE VIEW app_blog.v AS TABLE app_shop.people", "app_blog.v"),
        ("ALTER TABLE app_blog.posts ADD FOREIGN KEY (n) REFERENCES app_shop.people", "posts_n_fkey of app_blog.posts"),
        ("ALTER TABLE app_blog.posts ADD m app_shop.mood", "the column m of app_blog.posts"),
        ("ALTER TABLE app_blog.posts ALTER n SET DEFAULT app_shop.twice(1)", "default of column 1 of app_blog.posts"),
    ],
)
def test_nobody_elses_object_is_dropped(shop: History, dependent: str, named: str) -> None:
    shop.run(dependent)
    before = shop.state()
    with pytest.raises(ConflictError, match=named):
        shop.app()
    assert shop.state() == before


def test_the_present_grants_count(shop: History) -> None:
    shop.run("REVOKE SELECT ON people FROM ada; GRANT SELECT ON mails TO app_blog", role="app_shop")
    shop.run("REVOKE EXECUTE ON FUNCTION twice FROM PUBLIC", role="app_shop")
    shop.app()
    assert shop.outcome("TABLE app_shop.people", role="ada") == "sql.42501"
    assert shop.outcome("SELECT app_shop.twice(1)", role="ada") == "sql.42501"
    assert len(shop.run("TABLE app_shop.mails", role="app_blog")) == 2
    shop.run("DROP TABLE app_shop.people CASCADE")
    shop.app()
    assert shop.outcome("TABLE app_shop.people", role="ada") == "sql.42501"
    assert 'GRANT SELECT ON TABLE app_shop.people TO "ada";' in shop.warnings[0]


def test_a_table_that_the_app_was_given_since_stays(shop: History) -> None:
    shop.run("ALTER TABLE lands OWNER TO app_shop")
    shop.app()
    assert shop.run("TABLE lands") == [("de",)]


def test_a_clone_has_nothing_of_the_original(shop: History) -> None:
    before = shop.state()
    shop.app("copy")
    assert shop.warnings == ["the foreign key people_land_fkey from app_shop.people to public.lands is left out"]
    added = "INSERT INTO people (mail) VALUES ('c') RETURNING id, n, ticket, site, double"
    assert shop.run(added, role="app_copy") == [("3", "3", "3", "app_shop.people", "6")]
    assert shop.run("SELECT (SELECT count(*) FROM notes), count FROM totals", role="app_copy") == [("3", "2")]
    assert shop.outcome("TABLE app_copy.people", role="ada") == "sql.42501"
    shop.app("copy")
    shop.run("DROP SCHEMA app_copy CASCADE; CREATE SCHEMA app_copy AUTHORIZATION app_copy")
    assert shop.state() == before
    shop.app("copy")
    shop.run("DROP SCHEMA app_shop CASCADE; DROP TABLE public.notes")
    assert shop.run(added, role="app_copy") == [("3", "3", "3", "app_shop.people", "6")]


WATCHFUL = """
CREATE FUNCTION who(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
    'BEGIN IF current_user = ''freecloud'' THEN RAISE ''superuser''; END IF; RETURN n; END';
CREATE TABLE t (n int DEFAULT who(1) CHECK (who(n) > 0), g int GENERATED ALWAYS AS (who(n) + who(2)) STORED);
CREATE UNIQUE INDEX ON t (who(n)); INSERT INTO t DEFAULT VALUES; CREATE MATERIALIZED VIEW m AS SELECT who(n) FROM t
"""


def test_an_apps_code_never_runs_as_the_superuser(history: History) -> None:
    history.run(APPS)
    history.run(WATCHFUL, role="app_shop")
    before = history.state()
    history.save()
    history.app()
    history.run("DROP TABLE app_shop.t CASCADE")
    history.table("t")
    assert history.state() == before
    history.app("copy")
    assert history.run("TABLE t", role="app_copy") == [("1", "3")]
    assert history.warnings == []


def test_a_restore_waits_for_a_writer_only_so_long(shop: History, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("daemon.sql.history.app_restore.LOCK_TIMEOUT", "20ms")
    with closing(Session(shop.engine.home)) as writer:
        writer.run("BEGIN; DELETE FROM public.notes")
        with pytest.raises(FailedError, match="lock timeout") as raised:
            shop.app()
    assert "stop the app" in raised.value.hint
