"""A project's checkpoints save its managed PostgreSQL database, and its rollback restores that."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path

import pytest

from tests.acceptance.test_projects import MISSING, deploy, projects, states, succeeded, write
from tests.e2e import images, registry
from tests.e2e.cluster import cluster
from tests.e2e.managed_postgres import connect, wait_for_copies
from tests.tools.postgres_mirror import mirror_environment
from tests.tools.schema_check import misfits_printed

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(900), pytest.mark.skipif(bool(MISSING), reason=MISSING or "")]

COMPOSE = """
services:
  web:
    image: box:1
    environment: {VERSION: "$VERSION"}
    x-freecloud: {database: {engine: postgres}, extensions: [vector, earthdistance]}
"""

SCHEMA = """
CREATE SCHEMA "Old Things";
CREATE EXTENSION citext SCHEMA "Old Things";
CREATE TYPE mood AS ENUM ('good', 'bad');
CREATE TYPE pair AS (a int, b text);
CREATE TYPE span AS RANGE (subtype = float8);
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE COLLATION plain (locale = 'C');
CREATE TABLE notes (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, body "Old Things".citext, m mood, v vector(2));
CREATE TABLE "Old Things".log (id serial, note int REFERENCES notes, n positive) PARTITION BY RANGE (id);
CREATE TABLE log_rest PARTITION OF "Old Things".log DEFAULT;
CREATE TABLE filler AS SELECT n, md5(n::text) AS digest FROM generate_series(1, 300000) n;
CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM notes;
CREATE FUNCTION cheer(mood, mood) RETURNS mood LANGUAGE sql AS 'SELECT $1';
CREATE OPERATOR <+> (function = cheer, leftarg = mood, rightarg = mood);
CREATE AGGREGATE first_mood(mood) (sfunc = cheer, stype = mood);
CREATE PROCEDURE nothing() LANGUAGE sql AS 'SELECT 1';
CREATE STATISTICS related ON n, digest FROM filler;
CREATE TEXT SEARCH CONFIGURATION words (COPY = english);
REVOKE DELETE ON log_rest FROM CURRENT_USER;
INSERT INTO notes (body, m, v) VALUES ('first', 'good', '[1,2]');
SELECT lo_from_bytea(70001, 'large');
ALTER DATABASE "wiki-web" SET work_mem = '5MB';
"""

MIGRATION = """
ALTER TABLE notes DROP COLUMN v, ADD COLUMN extra int;
DROP EXTENSION vector;
ALTER TYPE mood ADD VALUE 'worse';
CREATE SCHEMA added;
CREATE EXTENSION hstore SCHEMA added;
CREATE TABLE added.things (h added.hstore, note int REFERENCES notes);
CREATE VIEW recent AS SELECT * FROM notes;
INSERT INTO notes (body) VALUES ('second');
DELETE FROM filler WHERE n > 10;
SELECT lo_from_bytea(70002, 'newer');
ALTER DATABASE "wiki-web" SET work_mem = '6MB';
ALTER ROLE CURRENT_USER SET timezone = 'Asia/Tokyo';
"""


@pytest.fixture(scope="module")
def mesh():
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    try:
        with registry.registry(folder / "registry", password=False) as server, cluster(folder) as made:
            images.make_image(folder / "box")
            server.push(folder / "box", "library/box:1")
            made.environment |= server.environment | mirror_environment()
            made.start(2)
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def update(node, folder, version):
    write(folder, {"compose.yaml": COMPOSE, ".env": f"VERSION={version}\n"})
    assert deploy(node, folder) == {"web": "healthy"}


def preview(node, *words):
    done = succeeded(node.run("projects", "rollback", *words, "--dry-run", "--json"))
    assert not misfits_printed("projects rollback --dry-run", done.out)
    return done.json


def run(node, database, script):
    with connect(node, database) as session:
        session.execute(script)


def content(node, database):
    """Return the database's SQL dump, its privileges and the settings of a new session."""
    pieces = b"".join(node.client.content("GET", f"/v1/db/postgres/databases/{database}/dump?format=plain"))
    lines = [line for line in pieces.decode().splitlines() if not line.startswith(("\\restrict", "\\unrestrict"))]
    lines = [line for line in lines if "pg_catalog.setval" not in line]  # a replay lets a sequence skip values
    with connect(node, database) as session:
        assert session.execute("SELECT last_value >= (SELECT max(id) FROM notes) FROM notes_id_seq").fetchone()[0]
        grants = session.execute("SELECT relname, relacl::text FROM pg_class WHERE relname = 'log_rest'").fetchall()
        settings = session.execute("SELECT current_setting('work_mem'), current_setting('timezone')").fetchall()
    schema = [line for line in lines[: lines.index("DO $settings$")] if not line[:1].isdigit()]
    return schema, hash(tuple(line for line in lines if line[:1].isdigit())), grants, settings


def test_a_rollback_returns_the_database_to_the_checkpoint_and_can_be_undone(mesh, tmp_path):
    update(mesh.nodes[0], wiki := tmp_path / "wiki", 1)
    _, node = wait_for_copies(mesh, 2)  # the standby's, so that dumps cross the network
    run(node, "wiki-web", SCHEMA)
    run(node, "wiki-web", "REFRESH MATERIALIZED VIEW counted")
    before = content(node, "wiki-web")
    update(node, wiki, 2)
    run(node, "wiki-web", MIGRATION)
    after = content(node, "wiki-web")

    unasked = node.run("projects", "rollback", "wiki")
    assert unasked.status == 2 and "everything written to the PostgreSQL database wiki-web since" in unasked.err
    last = projects(node, "rollback", "wiki", "--yes")
    assert (states(last), last["warnings"]) == ({"web": "healthy"}, [])
    assert content(node, "wiki-web") == before

    succeeded(node.run(*last["rollback"].split()[1:], "--yes"))
    assert content(node, "wiki-web") == after
    assert preview(node, "wiki", "--keep-data")["databases"] == []
    projects(node, "rollback", "wiki", "--keep-data", "--yes")
    assert content(node, "wiki-web") == after

    update(node, wiki, 3)
    projects(node, "rollback", "wiki", "--to", "1", "--yes")
    assert content(node, "wiki-web") == before
    succeeded(node.run("projects", "rm", "wiki"))
    succeeded(node.run("apps", "restore", "wiki", "--yes"))
    assert content(node, "wiki-web") == before


def test_a_database_is_left_as_it_is_unless_all_of_it_can_be_saved_and_restored(mesh, tmp_path):
    def rows():
        with connect(node, "shop-web") as session:
            return session.execute("SELECT count(*) FROM orders").fetchone()[0]

    update(node := mesh.nodes[0], shop := tmp_path / "shop", 1)
    run(node, "shop-web", "CREATE EXTENSION citext; CREATE TABLE orders (id int)")
    update(node, shop, 2)
    run(node, "shop-web", "INSERT INTO orders VALUES (1)")

    report = write(tmp_path / "report", {"app.yaml": "name: report\nimage: box:1\nkind: worker\ndatabase: shop-web"})
    succeeded(node.run("deploy", str(report)))
    plan = preview(node, "shop")
    assert (plan["databases"], plan["losses"]) == ([], []) and "also used by report" in plan["warnings"][0]
    succeeded(node.run("apps", "remove", "report"))

    run(node, "shop-web", "DROP EXTENSION citext; CREATE SCHEMA moved; CREATE EXTENSION citext SCHEMA moved")
    with connect(node, "shop-web") as reader:
        reader.execute("BEGIN; SELECT FROM orders")
        blocked = node.run("projects", "rollback", "shop", "--yes")
    assert blocked.status != 0 and "another session has an open transaction" in blocked.err, blocked.err
    assert rows() == 1
    last = projects(node, "rollback", "shop", "--to", "1", "--yes")
    assert (rows(), last["rollback"].split()[-1]) == (0, "2")
    with connect(node, "shop-web") as session:
        assert session.execute("SELECT 'a'::public.citext = 'A', to_regnamespace('moved')").fetchone() == (True, None)

    run(node, "shop-web", "CREATE UNLOGGED TABLE sessions (id int)")  # the archive lacks it, so a dump is needed
    run(node, "shop-web", 'ALTER DATABASE "shop-web" CONNECTION LIMIT 0')  # pg_dump cannot log in
    unsaved = node.run("projects", "rollback", "shop", "--to", "2", "--yes")
    assert unsaved.status != 0 and "cannot save the PostgreSQL database shop-web" in unsaved.err, unsaved.err
    assert not node.client.get("/v1/apps/shop-web")["stopped"]
    write(shop, {".env": "VERSION=3\n"})
    warned = succeeded(node.run("deploy", str(shop), "--compose"))
    assert "cannot save the PostgreSQL database shop-web" in warned.err
    assert "the checkpoint lacks the PostgreSQL database" in preview(node, "shop")["warnings"][0]
