"""A database has a locale and a read-only role, and keeps both through failovers and restores."""

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from bench.meshes import scratch
from tests.acceptance.postgres.test_databases import POSTGRES, deploy, listed, node, printed, run, url_of
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.managed_postgres import PATH, connect, postgres_cluster, wait_for_copies
from tests.e2e.postgres_clients import superuser_on
from tests.tools.postgres_mirror import mirror_environment

__all__ = ["deploy", "node"]

NAMES = "CREATE TABLE names AS SELECT unnest(ARRAY['Zoe', 'adam', 'Émile', 'Bob']) AS name"
ORDER = "SELECT string_agg(name, ' ' ORDER BY name) FROM names"
BY_LANGUAGE, BY_CODE_POINT = "adam Bob Émile Zoe", "Bob Zoe adam Émile"

WRITES = (
    "DROP TABLE names",
    "INSERT INTO names VALUES ('Eve')",
    "TRUNCATE names",
    "SELECT FROM names FOR UPDATE",
    "DO 'BEGIN LOCK names; END'",
    "CREATE TABLE public.more ()",
    "CREATE TEMPORARY TABLE more ()",
    "CREATE FUNCTION pg_temp.more() RETURNS int RETURN 1",
    "CREATE SCHEMA more",
    "CREATE EXTENSION citext",
    "SELECT nextval('later.numbers')",
    "SELECT lo_creat(-1)",
    "SELECT lo_create(0)",
    "SELECT lo_from_bytea(0, 'a')",
    "SELECT lo_put(4242, 0, 'a')",
    "SELECT lo_unlink(4242)",
    "SELECT pg_logical_emit_message(false, 'a', 'b')",
    "SET ROLE app_english",
    "SET ROLE pg_read_all_data",
    "SET SESSION AUTHORIZATION app_english",
    "ALTER DATABASE english SET work_mem = '1MB'",
)

SECURED = """
CREATE TABLE secured AS SELECT generate_series(1, 3) AS n;
ALTER TABLE secured ENABLE ROW LEVEL SECURITY;
CREATE POLICY reports ON secured FOR SELECT TO read_app_{0} USING (n > 1);
SELECT lo_from_bytea(4242, 'large');
GRANT SELECT ON LARGE OBJECT 4242 TO read_app_{0}
"""


def value(session, query):
    return session.execute(query).fetchone()[0]


def admit(node, role, database):
    with connect(node, "freecloud") as owner:
        if not owner.execute("SELECT 1 FROM pg_roles WHERE rolname = %s", [role]).fetchone():
            owner.execute(f"CREATE ROLE {role} LOGIN PASSWORD 'word'")
        owner.execute(f'GRANT SELECT ON DATABASE "{database}" TO {role}')


def log_in(node, role, database):
    url = run(node, "db", "url", "--tcp").split()[0]
    return psycopg.connect(make_conninfo(url, user=role, password="word", dbname=database), autocommit=True)


def check_read_only(session, writes=("DELETE FROM names", "SELECT lo_create(0)")):
    session.execute("SET default_transaction_read_only = off")
    for statement in writes:
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute(statement)


def fill(node, name, locale):
    printed(node, "create", name, "--locale", locale)
    with connect(node, name) as session:
        session.execute(f"{NAMES}; {SECURED.format(name)}")


def test_a_read_only_login_sees_later_tables_in_the_order_of_the_locale_and_cannot_write(node):
    assert printed(node, "create", "english", "--locale", "en_US.UTF-8")["locale"] == "en-US"
    admit(node, "ada", "english")
    with log_in(node, "ada", "english") as reader, connect(node, "english") as owner:
        owner.execute(f"CREATE SCHEMA app_english; {NAMES}; CREATE SCHEMA later; CREATE SEQUENCE later.numbers")
        owner.execute("SELECT lo_from_bytea(4242, 'large')")
        assert (value(reader, ORDER), value(reader, "SELECT last_value FROM later.numbers")) == (BY_LANGUAGE, 1)
        check_read_only(reader, WRITES)
        reachable = "SELECT datname FROM pg_database WHERE datallowconn AND has_database_privilege(oid, 'CONNECT')"
        assert reader.execute(reachable).fetchall() == [("english",)]
    with pytest.raises(psycopg.OperationalError, match="permission denied for database"):
        log_in(node, "ada", "first")


@pytest.mark.nightly
def test_each_kind_of_locale_does_what_the_guide_says(node):
    expected = {
        "C.UTF-8": (BY_CODE_POINT, "Éß", "C.UTF-8"),
        "C": (BY_CODE_POINT, "éß", "C"),
        "PG_UNICODE_FAST": (BY_CODE_POINT, "ÉSS", "C.UTF-8"),
        **dict.fromkeys(("und", "de-u-co-phonebk", "en-u-kn"), (BY_LANGUAGE, "ÉSS", "C.UTF-8")),
    }
    ctype = "SELECT datctype FROM pg_database WHERE datname = current_database() AND datcollate = 'C'"
    for locale, results in expected.items():
        fill(node, "kinds", locale)
        with connect(node, "kinds") as session:
            assert tuple(value(session, query) for query in (ORDER, "SELECT upper('éß')", ctype)) == results
        assert locale in run(node, "db", "postgres", "list")
        printed(node, "drop", "kinds", "--yes")
    for locale, cause in (("xx", "unknown language"), ("en-u-kn-true", "write en-u-kn"), ("en'", "invalid locale")):
        assert cause in run(node, "db", "postgres", "create", "kinds", "--locale", locale, status=2)
    assert "kinds" not in listed(node)


@pytest.mark.nightly
def test_a_deploy_creates_the_locale_and_refuses_to_change_it(node, deploy, tmp_path):
    assert "in the locale sv" in deploy("swedish", "database: {engine: postgres, locale: sv}\n", "--plan")
    deploy("swedish", "database: {engine: postgres, locale: sv}\n")
    for said in (
        deploy("swedish", "database: {engine: postgres, locale: C.UTF-8}\n", status=1),
        run(node, "db", "postgres", "create", "swedish", "--locale", "C.UTF-8", status=1),
    ):
        assert "from sv to C.UTF-8" in said and "freecloud db backup" in said
    deploy("swedish", POSTGRES)
    assert printed(node, "create", "swedish")["locale"] == "sv"

    run(node, "db", "query", "--database", "swedish", NAMES)
    run(node, "apps", "stop", "swedish")
    run(node, "db", "backup", path := str(tmp_path / "swedish.sql"), "--database", "swedish")
    printed(node, "create", "swedish-c", "--locale", "C")
    run(node, "db", "restore", path, "--database", "swedish-c")
    deploy("swedish", "database: {engine: swedish-c}\n", "--detach-data")
    run(node, "apps", "start", "swedish")
    with psycopg.connect(url_of(node, "swedish")) as session:
        assert value(session, ORDER) == BY_CODE_POINT


@pytest.mark.nightly
def test_a_move_into_another_locale_warns(node, deploy):
    deploy("moving", "database: true\n")
    run(node, "db", "query", "--role", "app_moving", NAMES)
    said = deploy("moving", "database: {engine: postgres, locale: en}\n", status=4)
    assert "`freecloud db postgres create moving --locale en`" in said
    printed(node, "create", "moving", "--locale", "en")
    admit(node, "mia", "moving")
    assert "may sort" in run(node, "db", "move", "moving", "--to", "postgres", "--yes")
    with log_in(node, "mia", "moving") as reader:
        assert value(reader, ORDER) == BY_LANGUAGE


@pytest.mark.nightly
def test_dumps_name_their_locale_and_keep_the_readers_policies(node, tmp_path):
    fill(node, "saved", "en")
    with connect(node, "saved") as session:
        session.execute("CREATE FUNCTION erase() RETURNS void SECURITY DEFINER LANGUAGE sql AS 'DELETE FROM names'")
        session.execute("REVOKE EXECUTE ON FUNCTION erase FROM PUBLIC")
    plain, custom = tmp_path / "plain.sql", tmp_path / "custom"
    run(node, "db", "backup", str(plain), "--database", "saved")
    custom.write_bytes(b"".join(node.client.content("GET", f"{PATH}/databases/saved/dump")))
    assert b"lo_from_bytea" not in custom.read_bytes()
    for path, locale in ((plain, "en"), (plain, "C.UTF-8"), (custom, "en"), (custom, "C")):
        printed(node, "create", "loaded", "--locale", locale)
        admit(node, "dora", "loaded")
        restore = ("db", "restore", str(path), "--database", "loaded")
        assert "may only read" in run(node, *restore, "--role", "dora", status=4)
        report = run(node, *restore)
        assert ("create the database with `--locale en`" in report) == (locale != "en")
        assert "SECURITY DEFINER functions: public.erase()" in report
        with log_in(node, "dora", "loaded") as reader:
            assert value(reader, "SELECT count(*) FROM secured") == 2
            check_read_only(reader, ("DELETE FROM names", "SELECT lo_create(0)", "SELECT erase()"))
        with connect(node, "loaded") as owner:
            owner.execute("SELECT erase()")
        printed(node, "drop", "loaded", "--yes")

    with connect(node, "saved") as session:
        session.execute("DROP TABLE secured; DROP FUNCTION erase; SELECT lo_unlink(4242)")
    assert "`--locale en`" in run(node, "db", "backup", str(tmp_path / "csv"), "--database", "saved", "--csv")
    printed(node, "create", "loaded", "--locale", "sv")
    assert "does not name its locale" in run(node, "db", "restore", str(tmp_path / "csv"), "--database", "loaded")


@pytest.mark.nightly
def test_a_point_in_time_restore_keeps_the_locale_and_gives_a_reader_no_new_rights(node):
    fill(node, "earlier", "en")
    admit(node, "pia", "earlier")
    with log_in(node, "pia", "earlier") as reader:
        reader.execute("SET default_transaction_read_only = off")
        reader.execute("ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO PUBLIC")
        at = value(reader, "SELECT now()::text")
    assert "locale" not in run(node, "db", "postgres", "restore", "earlier", "--at", at, "--as", "earlier-2")
    admit(node, "pia", "earlier-2")
    with connect(node, "earlier-2") as owner, log_in(node, "pia", "earlier-2") as reader:
        owner.execute("CREATE TABLE later (n int)")
        assert (value(reader, ORDER), value(reader, "SELECT lo_get(4242)")) == (BY_LANGUAGE, b"large")
        check_read_only(reader, ["DELETE FROM later"])


@pytest.mark.nightly
def test_a_new_primary_admits_readers_and_rebuilds_the_indexes_of_an_outdated_locale(mesh):
    primary, standby, spare = wait_for_copies(mesh, 3)
    fill(primary, "aged", "en")
    admit(primary, "fay", "aged")
    files = "SELECT relname, relfilenode FROM pg_class WHERE relname LIKE 'by\\_%'"
    with connect(primary, "aged") as owner:
        owner.execute('CREATE INDEX by_locale ON names (name); CREATE INDEX by_bytes ON names (name COLLATE "C")')
        before = set(owner.execute(files))
    with superuser_on(primary, "aged") as session:
        session.execute("UPDATE pg_database SET datcollversion = '1' WHERE datname = 'aged'")
    printed(primary, "switchover")
    for each in (standby, spare):
        with log_in(each, "fay", "aged") as reader:
            assert [name for name, _ in before & set(reader.execute(files))] == ["by_bytes"]
            is_current = "SELECT datcollversion = pg_database_collation_actual_version(oid) FROM pg_database"
            assert value(reader, f"{is_current} WHERE datname = 'aged'")
            assert value(reader, ORDER) == BY_LANGUAGE
            check_read_only(reader)


@pytest.mark.nightly
def test_the_primary_adds_a_missing_reader_and_corrects_a_changed_one(mesh):
    primary = wait_for_copies(mesh, 3)[0]
    printed(primary, "create", "older")
    with superuser_on(primary, "older") as session:  # as an older version has created it
        session.execute(
            "DROP OWNED BY read_app_older; DROP ROLE read_app_older; GRANT EXECUTE ON FUNCTION lo_create TO PUBLIC"
        )
    with connect(primary, "older") as owner:
        owner.execute(f"CREATE SCHEMA mine; SET search_path = mine; {NAMES}")
    admit(primary, "olga", "older")
    with log_in(primary, "olga", "older") as reader, connect(primary, "older") as owner:
        check_read_only(reader, ["SELECT lo_create(0)"])
        reader.execute(
            "ALTER ROLE CURRENT_USER PASSWORD 'own'; ALTER ROLE CURRENT_USER SET work_mem = '77MB';"
            "ALTER ROLE CURRENT_USER IN DATABASE older SET TimeZone = 'Asia/Tokyo'"
        )
        owner.execute("""ALTER ROLE CURRENT_USER SET search_path = "it's ""$user"" too", mine""")
        owner.execute("GRANT ALL ON DATABASE older TO PUBLIC")
        rows = "SELECT setconfig FROM pg_db_role_setting WHERE setrole = 'read_app_older'::regrole"
        wanted = [(["default_transaction_read_only=on", """search_path="it's ""$user"" too", mine"""],)]
        wait_until("the settings are corrected", lambda: owner.execute(rows).fetchall() == wanted)
        wait_until("PUBLIC has lost it", lambda: not value(reader, "SELECT has_database_privilege('older', 'TEMP')"))
        limits = "SELECT array_agg(rolconnlimit ORDER BY rolname) FROM pg_roles WHERE rolname LIKE '%app_older'"
        wait_until("the reader has its limit", lambda: value(owner, limits) == [80, 20])
    with log_in(primary, "olga", "older") as reader:
        assert value(reader, ORDER) == BY_CODE_POINT
    printed(primary, "drop", "older", "--yes")
    with connect(primary) as session:
        assert value(session, limits) is None


@pytest.mark.nightly
def test_a_backup_of_the_mesh_keeps_locales_and_read_only_logins(tmp_path):
    passphrase, archive = {"FREECLOUD_BACKUP_PASSPHRASE": "a long enough phrase"}, str(tmp_path / "mesh.fcbackup")
    with scratch() as folder, postgres_cluster(folder, 1) as old:
        (node,) = old.nodes
        node.environment |= passphrase
        fill(node, "kept", "en")
        admit(node, "bea", "kept")
        run(node, "backup", "create", archive)
    with scratch() as folder, cluster(folder) as fresh:
        fresh.environment |= mirror_environment() | passphrase
        new = fresh.add()
        warnings = run(new, "backup", "restore", archive)
        assert "in the database" not in warnings
        assert {name: each["locale"] for name, each in listed(new).items()} == {"first": "C.UTF-8", "kept": "en"}
        with log_in(new, "bea", "kept") as reader:
            assert (value(reader, ORDER), value(reader, "SELECT count(*) FROM secured")) == (BY_LANGUAGE, 2)
            check_read_only(reader)
