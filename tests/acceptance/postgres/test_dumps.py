"""`db backup`, `db restore` and whole-mesh backups of the databases of the managed server."""

import json
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from psycopg.conninfo import make_conninfo

from bench.meshes import scratch
from daemon.config.home import Home
from daemon.postgres.node import DUMPS_MAX
from daemon.postgres.programs import ENVIRONMENT
from daemon.sql.sql_access import socket_url
from mesh.errors import FreecloudError, UpgradeNeeded
from scheduler.agent.runner import folders_under
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.managed_postgres import PATH, connect, postgres_cluster, wait_for_copies
from tests.tools import postgres_homes
from tests.tools.archives import read_entries
from tests.tools.backup_homes import PASSPHRASE, run
from tests.tools.postgres_mirror import mirror_environment

SCHEMA = """
CREATE SCHEMA app_dumped;
CREATE EXTENSION pg_trgm SCHEMA app_dumped;
CREATE FUNCTION positive(n int) RETURNS bool BEGIN ATOMIC SELECT CASE WHEN n > 0 THEN true END; END;
CREATE FUNCTION valid(n int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN positive(n); END';
CREATE TABLE notes (id serial PRIMARY KEY CHECK (valid(id)), tenant text, body text, place vector(2));
CREATE INDEX ON notes USING gin (body gin_trgm_ops);
INSERT INTO notes (tenant, body, place) VALUES ('a', E'é\\n\\\\.\\n', '[1,2]'), ('b', repeat('x', 700000), NULL);
ALTER TABLE notes ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON notes TO app_dumped USING (tenant = 'a');
CREATE TABLE public.log (day int) PARTITION BY RANGE (day);
CREATE TABLE public.log_1 PARTITION OF public.log FOR VALUES FROM (0) TO (10);
INSERT INTO log VALUES (1);
REVOKE DELETE ON log FROM app_dumped;
CREATE MATERIALIZED VIEW seen AS SELECT count(*) FROM notes;
SELECT lo_from_bytea(4242, 'large');
ALTER DATABASE dumped SET search_path = "$user", public, "Odd, name";
ALTER ROLE app_dumped SET statement_timeout = '7min';
"""

FOREIGN = """\
--
-- PostgreSQL database dump
--

\\restrict key

SET client_encoding = 'LATIN1';
SELECT pg_catalog.set_config('search_path', '', false);
CREATE SCHEMA heroku_ext;
ALTER SCHEMA heroku_ext OWNER TO postgres;
CREATE SCHEMA someone;
ALTER SCHEMA someone OWNER TO someone;
CREATE EXTENSION IF NOT EXISTS vector WITH SCHEMA heroku_ext;
COMMENT ON EXTENSION vector IS 'vectors';
CREATE EXTENSION IF NOT EXISTS file_fdw WITH SCHEMA public;
SET default_tablespace = fast;
CREATE TABLE someone.items (name text, place heroku_ext.vector(1));
ALTER TABLE someone.items OWNER TO someone;
COPY someone.items (name, place) FROM stdin;
caf\xe9\t[1]
\\.
CREATE POLICY readers ON someone.items TO reader USING (true);
GRANT SELECT ON TABLE someone.items TO reader;

-- PostgreSQL database dump complete

\\unrestrict key
"""


def create(node, name):
    run(node, "db", "postgres", "create", name)
    return name


def fill(node):
    run(node, "db", "restore", "-", "--database", create(node, "dumped"), stdin="CREATE EXTENSION vector")
    with connect(node, "dumped") as session:
        session.execute(SCHEMA)


def values(node, database, *queries):
    with connect(node, database) as session:
        return [session.execute(query).fetchone()[0] for query in queries]


def check_rows(node, database):
    queries = ("SELECT body || place::text FROM notes", "TABLE seen", "TABLE log", "SELECT lo_get(4242)")
    assert values(node, database, *queries) == ["é\n\\.\n[1,2]", 1, 1, b"large"]
    with connect(node, database) as session, session.transaction(force_rollback=True):
        assert session.execute("SELECT count(*) FROM notes").fetchone() == (1,)
        session.execute("ALTER TABLE notes NO FORCE ROW LEVEL SECURITY")
        assert session.execute("SELECT sum(length(body)) FROM notes").fetchone() == (700_005,)


@pytest.fixture(scope="module")
def dumped(shared_mesh):
    node = wait_for_copies(shared_mesh, 3)[0]
    fill(node)


@pytest.fixture
def node(mesh, dumped, monkeypatch):
    """A node that does not have the primary."""
    node = wait_for_copies(mesh, 3)[2]
    monkeypatch.setitem(node.environment, "FREECLOUD_BACKUP_PASSPHRASE", PASSPHRASE)
    return node


def test_a_plain_dump_is_restored_whole_or_not_at_all_under_another_name(node, tmp_path):
    path, cut = tmp_path / "dump.sql", tmp_path / "cut.sql"
    saved = json.loads(run(node, "db", "backup", str(path), "--database", "dumped", "--json"))
    assert saved == {"path": str(path), "tables": 2, "rows": 3}
    cut.write_bytes(path.read_bytes()[:-300])
    done = node.run("db", "restore", str(cut), "--database", create(node, "dumped-2"))
    assert done.status == 1 and "truncated" in done.err and "nothing was restored" in done.err
    assert json.loads(run(node, "db", "restore", str(path), "--database", "dumped-2", "--json")) == saved
    check_rows(node, "dumped-2")
    settings = values(node, "dumped-2", "SHOW search_path", "SHOW statement_timeout")
    assert settings == ['"$user", app_dumped, public, "Odd, name"', "7min"]


def test_a_whole_mesh_backup_has_a_dump_that_can_be_extracted_and_restored(node, tmp_path):
    archive, dump = tmp_path / "mesh.fcbackup", tmp_path / "dump"
    assert json.loads(run(node, "backup", "create", str(archive), "--json"))["counts"]["postgres_databases"] >= 2
    assert not [text for _, _, text in read_entries(archive) if b"postgres.invalid" in text]
    run(node, "backup", "extract", str(archive), "--database", "dumped", "-o", str(dump))
    assert dump.read_bytes().startswith(b"PGDMP")
    run(node, "db", "restore", str(dump), "--database", create(node, "dumped-3"))
    check_rows(node, "dumped-3")
    with pytest.raises(UpgradeNeeded, match="would leave out"):
        list(node.client.lines("GET", "/v1/backup/state", query={"section": "settings"}))


CASELESS = """
CREATE SCHEMA "Ext s";
CREATE EXTENSION IF NOT EXISTS citext WITH SCHEMA "Ext s";
CREATE TABLE public.people (email "Ext s".citext);
CREATE TABLE public.guests (email "Ext s".citext);
INSERT INTO public.people VALUES ('Zoe@example.com');
INSERT INTO public.guests VALUES ('ZOE@example.com');
CREATE VIEW public.known AS SELECT email FROM public.people JOIN public.guests USING (email);
CREATE VIEW public.zoe AS SELECT email FROM public.people WHERE email = 'zoe@example.com';
"""


def check_caseless(node, database):
    with connect(node, database) as session:
        for query in ("SELECT * FROM people WHERE email = 'zoe@example.com'", "TABLE known", "TABLE zoe"):
            assert session.execute(query).fetchall() == [("Zoe@example.com",)], query


@pytest.mark.nightly
def test_citext_in_a_schema_of_its_own_still_ignores_case(node, tmp_path):
    done = node.run("db", "restore", "-", "--database", create(node, "caseless"), stdin=CASELESS)
    assert done.status == 0 and 'added "Ext s" to the search_path' in done.err, done.err
    check_caseless(node, "caseless")
    (path := tmp_path / "dump").write_bytes(b"".join(node.client.content("GET", f"{PATH}/databases/caseless/dump")))
    with connect(node, create(node, "caseless-2")) as session:
        session.execute("ALTER ROLE CURRENT_USER SET search_path = mine, public")
    run(node, "db", "restore", str(path), "--database", "caseless-2")
    check_caseless(node, "caseless-2")
    assert values(node, "caseless-2", "SHOW search_path") == ['mine, public, "Ext s"']


@pytest.mark.nightly
@pytest.mark.parametrize("flags", [(), ("--csv",)], ids=["sql", "csv"])
def test_citext_from_the_built_in_engine_still_ignores_case(node, tmp_path, flags):
    source, path = f"caseless_{len(flags)}", str(tmp_path / "dump")
    run(node, "db", "query", f"CREATE DATABASE {source}")
    run(node, "db", "restore", "-", "--database", source, stdin=CASELESS)
    check_caseless(node, source)
    run(node, "db", "backup", path, "--database", source, *flags)
    run(node, "db", "restore", path, "--database", create(node, f"from-{source}"))
    check_caseless(node, f"from-{source}")
    run(node, "db", "query", f"DROP DATABASE {source}")


@pytest.mark.nightly
def test_a_dump_of_another_server_loses_only_its_roles(node, tmp_path):
    (path := tmp_path / "dump.sql").write_text(FOREIGN, "latin-1")
    done = node.run("db", "restore", str(path), "--database", create(node, "foreign"))
    assert done.status == 0 and all(word in done.err for word in ("file_fdw", "POLICY readers", "GRANT")), done.err
    assert values(node, "foreign", "SELECT name || place::text FROM items") == ["café[1]"]
    done = node.run("db", "restore", str(path), "--database", "foreign")
    assert done.status and "already exists" in done.err and "line 17" in done.err and "create fresh" in done.err


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("script", "cause"),
    [
        ("\\! true", "psql command"),
        ("\\connect first", "without --create"),
        ("COMMIT; SELECT 1 / 0;", "division by zero"),
        ("COPY left_over FROM PROGRAM 'true';", "permission denied"),
        ("SET ROLE postgres;", "permission denied"),
        ("COPY left_over FROM stdin;\nx\n\\.\n" + "SELECT 1;\n" * 500_000, "invalid input syntax"),
    ],
    ids=lambda text: text[:20],
)
def test_a_script_that_fails_leaves_nothing(node, tmp_path, script, cause):
    (path := tmp_path / "script.sql").write_text(f"CREATE TABLE left_over (a int);\n{script}\n")
    done = node.run("db", "restore", str(path), "--database", "first")
    assert done.status and cause in done.err, done.err
    assert values(node, "first", "SELECT to_regclass('left_over')") == [None]


@pytest.mark.nightly
@pytest.mark.parametrize("has_table", [False, True])
def test_a_failed_restore_leaves_an_extension_in_its_schema(node, has_table):
    name = f"vectors-{has_table:d}"
    run(node, "db", "postgres", "create", name, "--extension", "vector")
    if has_table:
        run(node, "db", "query", "--database", name, "CREATE TABLE items (place vector(1))")
    script = "CREATE SCHEMA other;\nCREATE EXTENSION IF NOT EXISTS vector WITH SCHEMA other;\nSELECT 1 / 0;\n"
    done = node.run("db", "restore", "-", "--database", name, stdin=script)
    assert ("cannot move the extension vector" if has_table else "division by zero") in done.err
    assert values(node, name, "SELECT '[1]'::vector <-> '[3]'") == [2]


CHANGING_CHECKS = """
CREATE TABLE limits (most int);
INSERT INTO limits VALUES (5);
CREATE FUNCTION fits(int) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT $1 <= (SELECT most FROM limits)';
CREATE DOMAIN small AS int CONSTRAINT small_fits CHECK (fits(VALUE));
CREATE TABLE bookings (n int CONSTRAINT n_fits CHECK (fits(n)), m small, day date CONSTRAINT past CHECK (day <= now()))
    PARTITION BY LIST (n);
CREATE TABLE all_bookings PARTITION OF bookings DEFAULT;
COMMENT ON CONSTRAINT past ON bookings IS 'kept';
INSERT INTO bookings VALUES (5, 5, '2020-01-01');
UPDATE limits SET most = 1
"""


@pytest.mark.nightly
def test_rows_that_no_longer_pass_a_check_are_restored(node, tmp_path):
    run(node, "db", "query", "--database", create(node, "checked"), CHANGING_CHECKS)
    run(node, "db", "backup", str(tmp_path / "dump.sql"), "--database", "checked")
    done = node.run("db", "restore", str(tmp_path / "dump.sql"), "--database", create(node, "checked-2"))
    assert done.status == 0 and "n_fits of public.bookings is NOT VALID" in done.err, done.err
    checks = (
        "SELECT string_agg(concat(conname, '=', convalidated, obj_description(oid)), ' ' ORDER BY conname)"
        " FROM pg_constraint WHERE contype = 'c' AND coninhcount = 0 AND connamespace = 'public'::regnamespace"
    )
    assert values(node, "checked-2", "SELECT n + m FROM bookings", checks) == [10, "n_fits=f past=tkept small_fits=f"]
    assert "n_fits" in node.run("db", "query", "--database", "checked-2", "INSERT INTO bookings VALUES (2, 1)").err


@pytest.mark.nightly
def test_a_custom_dump_that_is_cut_off_is_refused(node, tmp_path):
    whole = b"".join(node.client.content("GET", f"{PATH}/databases/dumped/dump"))
    (path := tmp_path / "dump").write_bytes(whole[:-20])
    done = node.run("db", "restore", str(path), "--database", create(node, "cut"))
    assert done.status == 1 and "cannot read the dump" in done.err, done.err
    assert values(node, "cut", "SELECT to_regclass('log')") == [None]


@pytest.mark.nightly
def test_stock_tools_load_the_dumps_and_make_one_that_is_loaded(node, tmp_path):
    def stock(program, database, *arguments):
        path = next(folders_under(node.home).packages.glob(f"{ENVIRONMENT}*/bin/{program}"))
        address = make_conninfo(socket_url(Home(node.home)), dbname=database)
        done = subprocess.run([path, "--dbname", address, *arguments], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr

    plain, custom, made = (str(tmp_path / name) for name in ("plain", "custom", "made"))
    for name in ("stock", "by-psql", "by-pg-restore"):
        run(node, "db", "postgres", "create", name, "--extension", "vector")
    with connect(node, "stock") as session:
        session.execute("CREATE SCHEMA app_stock; CREATE TABLE t AS SELECT '[1]'::vector AS v")
    run(node, "db", "backup", plain, "--database", "stock")
    Path(custom).write_bytes(b"".join(node.client.content("GET", f"{PATH}/databases/stock/dump")))
    stock("psql", "by-psql", "--set=ON_ERROR_STOP=1", "--file", plain)
    stock("pg_restore", "by-pg-restore", "--no-owner", "--no-privileges", custom)
    stock("pg_dump", "stock", "--clean", "--if-exists", "--inserts", "--file", made)
    run(node, "db", "restore", made, "--database", create(node, "by-pg-dump"))
    for database, table in (("by-psql", "t"), ("by-pg-restore", "app_stock.t"), ("by-pg-dump", "t")):
        assert values(node, database, f"TABLE {table}") == ["[1]"]


@pytest.mark.nightly
def test_csv_keeps_working_and_omits_no_hidden_rows(node, tmp_path):
    with connect(node, create(node, "as-csv")) as session:
        session.execute("CREATE TABLE t (a int); INSERT INTO t VALUES (1)")
        run(node, "db", "backup", str(tmp_path / "csv"), "--csv", "--database", "as-csv")
        session.execute("DROP TABLE t")
        run(node, "db", "restore", str(tmp_path / "csv"), "--database", "as-csv")
        assert session.execute("TABLE t").fetchall() == [(1,)]
        session.execute("ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    assert node.run("db", "backup", str(tmp_path / "hidden"), "--csv", "--database", "as-csv").status


@pytest.mark.nightly
def test_few_dumps_run_at_once_and_a_change_of_the_primary_breaks_them_off(mesh, node):
    with connect(node, create(node, "bulky")) as session:
        session.execute("CREATE TABLE t AS SELECT repeat('x', 100000) FROM generate_series(1, 1000)")
    with ExitStack() as stack:
        dumps = [
            stack.enter_context(closing(node.client.content("GET", f"{PATH}/databases/bulky/dump")))
            for _ in range(DUMPS_MAX + 1)
        ]
        assert all(next(dump) for dump in dumps[:-1])
        with pytest.raises(FreecloudError) as raised:
            next(dumps[-1])
        assert raised.value.stable_code == "limit.postgres-dumps"
        run(node, "db", "postgres", "switchover")
        with pytest.raises(FreecloudError):
            sum(map(len, dumps[0]))
    wait_until("the cause is an event", lambda: "a dump of bulky broke off" in run(node, "events"))
    run(node, "db", "postgres", "drop", "bulky", "--yes")


@pytest.mark.nightly
def test_a_restore_brings_the_server_back_before_the_apps_and_can_be_resumed(tmp_path):
    with scratch() as folder, postgres_cluster(folder, 1) as old:
        (node,) = old.nodes
        node.environment["FREECLOUD_BACKUP_PASSPHRASE"] = PASSPHRASE
        fill(node)
        postgres_homes.use_postgres(node, tmp_path)
        report = json.loads(run(node, "backup", "create", str(archive := tmp_path / "mesh.fcbackup"), "--json"))
    with scratch() as folder, cluster(folder) as fresh:
        fresh.environment |= mirror_environment() | {"FREECLOUD_BACKUP_PASSPHRASE": PASSPHRASE}
        new = fresh.add()
        new.client.call("PUT", "/v1/backup/restore", body={"archive_id": report["id"]})
        fill(new)  # as an interrupted restore leaves it
        restored = json.loads(run(new, "backup", "restore", str(archive), "--json"))
        assert not [text for text in restored["warnings"] if "attached" in text or "dumped:" in text]
        check_rows(new, "dumped")
        queries = ("SHOW search_path", "SHOW statement_timeout", "SELECT has_table_privilege('log', 'DELETE')")
        assert values(new, "dumped", *queries) == ['"$user", public, "Odd, name"', "7min", False]
        postgres_homes.check_records(new)
        postgres_homes.check_data(new)
