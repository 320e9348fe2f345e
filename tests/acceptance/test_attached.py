"""A real PostgreSQL, attached to a mesh, is used through either node by ordinary clients and by an app."""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote

import psycopg
import pytest

from daemon.sql.attaching import INSTANCES_MAX
from daemon.sql.sql_access import here
from mesh.errors import FreecloudError
from tests.acceptance.test_app_databases import GUESTBOOK, sign
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.engine import PASSWORD, Engine, engine_in, free_port
from tests.e2e.opened_home import OpenedHome
from tests.e2e.secret_search import files_in, found_in
from tests.e2e.sql import ask, psql
from tests.e2e.terminal import in_terminal

SECRETS = {"plain": PASSWORD.encode(), "in a URL": quote(PASSWORD, safe="").encode()}
ROLE_CONNECTIONS = 8
SLEEP = "SELECT pg_sleep(600)"


@pytest.fixture(scope="module")
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Engine]:
    with engine_in(tmp_path_factory.mktemp("engine")) as made:
        yield made


@pytest.fixture(scope="module")
def mesh(engine: Engine) -> Iterator[Cluster]:
    """Two nodes that trust the engine's CA as a system root, with the engine's database `shop` attached as `pg`."""
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            made.environment["SSL_CERT_FILE"] = str(engine.root)
            made.add()
            (folder / "n2").mkdir(mode=0o711)
            (folder / "n2" / "freecloud.toml").write_text(f"[limits]\nsql_connections_per_role = {ROLE_CONNECTIONS}\n")
            made.add("--sql", "0.0.0.0:0")  # this node has the pinned certificate, and the other a temporary one
            wait_until("both nodes see each other", lambda: all(made.alive(node) == 2 for node in made.nodes))
            url = engine.create("shop") + "?sslrootcert=system&channel_binding=require&options=-c%20work_mem%3D7MB"
            attach(made.nodes[0], "pg", f"psql '{url}'\r\n")
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def attach(node: Daemon, name: str, url: str, *flags: str) -> Any:
    done = node.run("db", "attach", name, "--json", *(flags or ["--database"]), stdin=url)
    assert done.status == 0, done.err
    return done.json


def url_of(node: Daemon, database: str = "pg") -> str:
    return node.client.get("/v1/db/url")["url"].replace("/freecloud?", f"/{database}?")


def connect(node: Daemon, database: str = "pg", **options: Any) -> psycopg.Connection[Any]:
    return psycopg.connect(url_of(node, database), autocommit=True, **options)


def connect_as(node: Daemon, role: str, password: str = "word", database: str = "pg") -> psycopg.Connection[Any]:
    return psycopg.connect(f"postgresql://{role}:{password}@{here(node.addresses['sql'])}/{database}", autocommit=True)


def wait_for_sleepers(engine: Engine, count: int) -> None:
    sleepers = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    wait_until(f"{count} statements sleep", lambda: engine.ask(sleepers) == [(count,)])


def test_psql_and_the_commands_reach_the_engine_through_every_node(mesh: Cluster, engine: Engine) -> None:
    first, second = mesh.nodes
    assert first.run("db", "url", "--database", "pg").out.strip() == url_of(first)
    psql(url_of(first), "CREATE TABLE notes (body text)", "INSERT INTO notes VALUES ('hello')")
    facts = "SELECT body, user, current_database(), current_setting('work_mem'), ssl FROM notes, pg_stat_ssl"
    assert psql(url_of(second), f"{facts} WHERE pid = pg_backend_pid()") == "hello|tenant|shop|7MB|t\n"
    assert engine.ask("SELECT * FROM notes", "shop") == [("hello",)]
    assert (
        ask(second, "SELECT body FROM notes WHERE body = $1", "hello", "--database", "pg", "--csv") == "body\nhello\n"
    )
    assert "hello" in second.run("db", "shell", "--database", "pg", stdin="TABLE notes;").out
    assert ["public", "notes", "base table"] in second.run("db", "tables", "--database", "pg", "--json").json["rows"]
    row = {"name": "pg", "role": "database", "state": "attached", "host": "localhost", "port": engine.port}
    row |= {"database": "shop", "size_bytes": None}
    assert second.run("db", "instances", "--json").json == {"instances": [row | {"apps": [], "allow_direct": False}]}
    with connect(second, "freecloud", row_factory=psycopg.rows.dict_row) as own:
        assert own.execute("SELECT * FROM db_instances").fetchall() == [row]


def test_psycopg_gets_transactions_copy_notices_and_notifications(mesh: Cluster) -> None:
    with connect(mesh.nodes[0]) as one, connect(mesh.nodes[1], application_name="mine") as other:
        notices: list[str | None] = []
        one.add_notice_handler(lambda notice: notices.append(notice.message_primary))
        one.execute("CREATE TABLE items (id int PRIMARY KEY, body text); DO $$BEGIN RAISE NOTICE 'made'; END$$")
        rows = [(number, f"item {number}" * 10) for number in range(20_000)]
        with one.transaction(), one.cursor().copy("COPY items FROM STDIN") as copy:
            for row in rows:
                copy.write_row(row)
        with pytest.raises(psycopg.errors.UniqueViolation), one.transaction(), one.pipeline():
            one.execute("DELETE FROM items WHERE id = %s", [1])
            one.execute("INSERT INTO items VALUES (%s, '')", [2])
        with other.cursor().copy("COPY (SELECT * FROM items ORDER BY id) TO STDOUT (FORMAT binary)") as copy:
            copy.set_types(["int4", "text"])
            assert list(copy.rows()) == rows
        other.execute("LISTEN news")
        one.execute("NOTIFY news, 'extra'")
        [news] = other.notifies(stop_after=1)
        assert (notices, news.payload, news.pid) == (["made"], "extra", one.info.backend_pid)
        assert other.execute("SHOW application_name").fetchone() == ("mine",)


def test_a_cancel_request_ends_the_statement_and_keeps_the_session(mesh: Cluster, engine: Engine) -> None:
    with ThreadPoolExecutor() as threads, connect(mesh.nodes[1]) as connection:
        sleeping = threads.submit(connection.execute, SLEEP)
        wait_for_sleepers(engine, 1)
        connection.cancel_safe()
        assert isinstance(sleeping.exception(), psycopg.errors.QueryCanceled)
        assert connection.execute("SELECT 1").fetchone() == (1,)


def test_pgbench_runs_through_either_node(mesh: Cluster, engine: Engine) -> None:
    pgbench = engine.server.programs / "pgbench"
    subprocess.run([pgbench, "-iq", url_of(mesh.nodes[0])], check=True, capture_output=True)
    for node, mode in zip(mesh.nodes, ("simple", "prepared"), strict=True):
        subprocess.run([pgbench, "-n", "-c4", "-t25", "-M", mode, url_of(node)], check=True, capture_output=True)
    totals = "SELECT count(*), sum(delta) = (SELECT sum(abalance) FROM pgbench_accounts) FROM pgbench_history"
    assert engine.ask(totals, "shop") == [(200, True)]


def test_a_role_needs_its_password_and_all_privileges(mesh: Cluster) -> None:
    first, second = mesh.nodes
    with connect(first, "freecloud") as own:
        own.execute("CREATE ROLE clerk LOGIN PASSWORD 'word'")
        with pytest.raises(psycopg.OperationalError, match='permission denied for database "pg"'):
            connect_as(first, "clerk")
        with connect(first, "freecloud", user="clerk") as clerk:
            assert clerk.execute("SELECT * FROM db_instances").fetchall() == []
        with pytest.raises(psycopg.errors.InvalidGrantOperation, match='GRANT ALL ON DATABASE "pg"'):
            own.execute("GRANT CONNECT ON DATABASE pg TO clerk")
        own.execute("GRANT ALL ON DATABASE pg TO clerk")
    with pytest.raises(psycopg.OperationalError, match='password authentication failed for user "clerk"'):
        connect_as(second, "clerk", "guess")
    with connect_as(first, "clerk") as clerk:
        assert clerk.pgconn.ssl_in_use
        assert clerk.execute("SELECT user").fetchone() == ("tenant",)
    for name in ("user", "database", "replication"):
        with pytest.raises(psycopg.OperationalError, match=f'unrecognized configuration parameter "{name}"'):
            connect(first, options=f"-c {name}=postgres")


@pytest.mark.parametrize(
    "taking",
    ["REVOKE ALL ON DATABASE pg FROM crew", "REVOKE crew FROM hand", "ALTER ROLE hand NOLOGIN", "DROP ROLE hand"],
)
def test_a_session_on_any_node_ends_with_its_right(mesh: Cluster, taking: str) -> None:
    first, second = mesh.nodes
    with connect(first, "freecloud") as own, connect(second) as other:
        own.execute("CREATE ROLE crew; CREATE ROLE hand LOGIN PASSWORD 'word'; GRANT crew TO hand")
        own.execute("GRANT ALL ON DATABASE pg TO crew")
        with closing(connect_as(second, "hand")) as session:
            own.execute(taking)
            with pytest.raises(psycopg.OperationalError, match='access to database "pg" was revoked'):
                session.execute("SELECT pg_sleep(30)")
        assert other.execute("SELECT 1").fetchone() == (1,)
        own.execute("DROP OWNED BY crew; DROP ROLE IF EXISTS hand, crew")


def test_a_login_keeps_its_settings_unless_the_engine_refuses_them(mesh: Cluster) -> None:
    first = mesh.nodes[0]
    with connect(first, "freecloud") as own:
        own.execute("CREATE ROLE viewer LOGIN PASSWORD 'word'; GRANT ALL ON DATABASE pg TO viewer")
        own.execute("ALTER ROLE viewer SET default_transaction_read_only = on; ALTER ROLE viewer SET work_mem = '9MB'")
        shown = "SELECT current_setting('transaction_read_only'), current_setting('work_mem')"
        with connect_as(first, "viewer") as viewer:
            assert viewer.execute(shown).fetchone() == ("on", "9MB")
        own.execute("ALTER ROLE viewer SET default_tablespace = missing")
        with connect_as(first, "viewer") as viewer:
            assert viewer.execute(shown).fetchone() == ("on", "7MB")


def test_a_restore_warns_of_an_extension_that_is_not_on_the_engines_search_path(mesh: Cluster) -> None:
    script = "CREATE SCHEMA aside;\nCREATE EXTENSION citext WITH SCHEMA aside;\n"
    done = mesh.nodes[0].run("db", "restore", "-", "--database", "pg", stdin=script)
    with connect(mesh.nodes[0]) as session:
        session.execute("DROP SCHEMA aside CASCADE")
    assert done.status == 0 and 'SET search_path = "$user", public, aside' in done.err, done.err


def test_attach_warns_that_apps_do_not_get_the_hint_for_a_pooler(mesh: Cluster, engine: Engine) -> None:
    answer = attach(mesh.nodes[0], "pooled", engine.create("pooled") + "?pgbouncer=true")
    assert mesh.nodes[0].run("db", "detach", "pooled").status == 0
    assert any("apps do not get pgbouncer=true" in text for text in answer["warnings"])


def test_relayed_sessions_use_tls_and_count_against_the_roles_limit(mesh: Cluster) -> None:
    second = mesh.nodes[1]
    with connect(second, "freecloud") as own, ExitStack() as held:
        own.execute("CREATE ROLE busy LOGIN PASSWORD 'word'; GRANT ALL ON DATABASE pg TO busy")
        one, *_ = [held.enter_context(connect_as(second, "busy")) for _ in range(ROLE_CONNECTIONS)]
        assert one.pgconn.ssl_in_use
        assert one.execute("SELECT %s::text", [text := "ab" * 2_000_000]).fetchone() == (text,)
        for database in ("pg", "freecloud"):
            with pytest.raises(psycopg.OperationalError, match='too many connections for role "busy"'):
                connect_as(second, "busy", database=database)

    def is_admitted() -> bool:
        with suppress(psycopg.OperationalError), connect_as(second, "busy"):
            return True
        return False

    wait_until("the connections are free again", is_admitted)


def test_names_of_databases_and_instances_cannot_clash(mesh: Cluster, engine: Engine) -> None:
    first = mesh.nodes[0]
    for name, cause in (("pg", "already attached"), ("postgres", "already exists"), ("Not-Valid", "invalid instance")):
        with pytest.raises(FreecloudError, match=cause):
            first.client.post("/v1/db/instances", {"name": name, "url": engine.url(), "role": "database"})
    with connect(first, "freecloud") as own:
        for statement, cause in (
            ("CREATE DATABASE pg", "already exists"),
            ("ALTER DATABASE postgres RENAME TO pg", "already exists"),
            ("ALTER DATABASE pg RENAME TO other", "attached instance"),
            ("DROP DATABASE pg", "attached instance"),
        ):
            with pytest.raises(psycopg.Error, match=cause):
                own.execute(statement)


def test_a_failed_attach_names_the_cause_without_the_password(mesh: Cluster, engine: Engine) -> None:
    first = mesh.nodes[0]
    for url, words, status, cause in (
        (engine.url().replace("postgres:", "mysql:"), ["--database"], 2, "does not start with postgresql://"),
        (engine.url(password=PASSWORD + "x"), ["--database"], 4, 'password authentication failed for user "tenant"'),
        (engine.url().replace(str(engine.port), str(free_port())), ["--database"], 5, "connection refused"),
        (engine.url(), ["--size", "400M"], 4, "refused to create a schema"),
        ("", [engine.url(), "--database"], 2, "cannot be an argument"),
        ("", ["--database", engine.url()], 2, "cannot be an argument"),
    ):
        done = first.run("db", "attach", "bad", *words, stdin=url)
        assert (done.status, cause in done.err, "s3cret" in done.err + done.out) == (status, True, False), done.err
    assert [each["name"] for each in first.client.get("/v1/db/instances")["instances"]] == ["pg"]


def test_detaching_ends_the_sessions_on_every_node_and_keeps_the_data(mesh: Cluster, engine: Engine) -> None:
    first, second = mesh.nodes
    attach(second, "brief", engine.create("brief") + f"?sslmode=verify-full&sslrootcert={engine.root}")
    with ThreadPoolExecutor() as threads, connect(first, "brief") as connection:
        connection.execute("CREATE TABLE kept AS SELECT 1")
        sleeping = threads.submit(connection.execute, SLEEP)
        wait_for_sleepers(engine, 1)
        assert second.run("db", "detach", "brief", "--json").json["detached"]
        assert 'database "brief" was detached' in str(sleeping.exception())
    wait_for_sleepers(engine, 0)
    with pytest.raises(psycopg.OperationalError, match='database "brief" does not exist'):
        connect(second, "brief")
    assert engine.ask("TABLE kept", "brief") == [(1,)]


def guestbook_on(engine_name: str, folder: Path) -> str:
    """Copy the example, with this environment's psycopg beside it so that it needs no package index."""
    shutil.copytree(GUESTBOOK.parent, folder)
    packages = Path(psycopg.__file__).parents[1]
    shutil.copytree(packages / "psycopg", folder / "src" / "psycopg", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(packages / "typing_extensions.py", folder / "src")
    text = GUESTBOOK.read_text().replace("install: requirements.txt\n", "").replace("replicas: 3", "replicas: 2")
    (folder / "app.yaml").write_text(text.replace("database: true", f"database: {{engine: {engine_name}}}"))
    return str(folder / "app.yaml")


def test_the_guestbook_stores_its_entries_on_the_engine(mesh: Cluster, engine: Engine, tmp_path: Path) -> None:
    first, second = mesh.nodes
    refused = first.run("deploy", "--manifest", guestbook_on("nowhere", tmp_path / "lost"))
    assert "cannot use the engine nowhere: no database of that name is attached" in refused.err
    deployed = second.run("deploy", "--manifest", guestbook_on("pg", tmp_path / "app"))
    assert deployed.status == 0, deployed.err
    assert [sign(first, "Ada"), sign(second, "Grace")] == [303, 303]
    assert json.loads(first.get("guestbook", "/lines")[2])["lines"] == [["Grace", "hello"], ["Ada", "hello"]]
    assert engine.ask("SELECT name FROM guests ORDER BY 1", "shop") == [("Ada",), ("Grace",)]
    with pytest.raises(FreecloudError, match="cannot detach pg: it is used by guestbook"):
        second.client.delete("/v1/db/instances/pg")
    second.client.delete("/v1/apps/guestbook")


def test_no_file_and_no_response_contains_the_password(mesh: Cluster) -> None:
    for node in mesh.nodes:
        answers = [json.dumps(node.client.get(path)).encode() for path in ("/v1/db/instances", "/v1/secrets")]
        assert found_in([*files_in(node.home), *answers], SECRETS) == set()


@pytest.mark.nightly
def test_a_holder_is_attached_at_a_hidden_prompt_with_a_warning(mesh: Cluster, engine: Engine) -> None:
    first = mesh.nodes[0]
    words = ("db", "attach", "spare", "--size", "400M")
    shown = in_terminal(*words, home=first.home, columns=200, prompt="(hidden)", typed=engine.create("spare") + "\n")
    assert (shown.status, "can read them" in shown.raw, "s3cret" in shown.raw) == (0, True, False), shown.raw
    with pytest.raises(psycopg.OperationalError, match="attached as a holder of shards"):
        connect(first, "spare")
    resized = attach(first, "spare", engine.url("spare"), "--size", "1G", "--replace")
    assert resized["instance"]["size_bytes"] == 10**9
    assert first.run("db", "detach", "spare", "--json").json == {
        "name": "spare", "detached": True, "shards": 0, "warnings": []
    }  # fmt: skip


@pytest.mark.nightly
def test_detaching_a_holder_moves_its_shards_away_and_drops_its_schema(mesh: Cluster, engine: Engine) -> None:
    first, second = mesh.nodes
    attach(first, "extra", engine.create("extra"), "--size", "400G")
    ask(first, "CREATE TABLE spread (id int PRIMARY KEY) WITH (shard_key = id)")
    ask(first, "INSERT INTO spread SELECT generate_series(1, 500)")
    copied = "SELECT 1 FROM pg_stat_user_tables WHERE schemaname LIKE 'freecloud%' AND n_tup_ins >= 500"
    wait_until("the holder has the rows", lambda: engine.ask(copied, "extra"))
    done = second.run("db", "detach", "extra")
    assert (done.out, "waiting for" in done.err, "warning" in done.err) == ("detached extra\n", True, False), done.err
    assert engine.ask("SELECT nspname FROM pg_namespace WHERE nspname LIKE 'freecloud%'", "extra") == []
    assert ask(second, "SELECT count(*) FROM spread", "--csv") == "count\n500\n"
    ask(first, "DROP TABLE spread")


@pytest.mark.nightly
def test_the_number_of_instances_is_limited(mesh: Cluster, engine: Engine) -> None:
    client, names = mesh.nodes[0].client, [f"many{number}" for number in range(INSTANCES_MAX - 1)]
    body = {"url": engine.url(), "role": "database"}
    for name in names:
        client.post("/v1/db/instances", body | {"name": name})
    with pytest.raises(FreecloudError, match="the limit is 32 instances") as raised:
        client.post("/v1/db/instances", body | {"name": "last"})
    assert raised.value.stable_code == "limit.instances"
    assert all(client.delete(f"/v1/db/instances/{name}")["detached"] for name in names)


@pytest.mark.nightly
def test_an_app_that_changes_its_database_is_told_where_its_data_stays(
    mesh: Cluster, engine: Engine, tmp_path: Path
) -> None:
    first = mesh.nodes[0]
    attach(first, "trial", engine.create("trial"))
    manifest = Path(guestbook_on("trial", tmp_path / "app"))
    assert first.run("deploy", "--manifest", str(manifest), "--detach-data").status == 0
    manifest.write_text(manifest.read_text().replace("{engine: trial}", "true"))
    moved = first.run("deploy", "--manifest", str(manifest), "--detach-data")
    assert (moved.status, "its data stays in trial" in moved.out + moved.err) == (0, True), moved.err
    assert first.run("db", "detach", "trial").status == 0
    assert "database stays in force as true" in first.run("apps", "rollback", "guestbook").err
    first.client.delete("/v1/apps/guestbook")


@pytest.mark.nightly
def test_a_dead_engine_and_a_changed_password_give_clear_errors(mesh: Cluster, tmp_path: Path) -> None:
    first, second = mesh.nodes
    with ExitStack() as running:
        mortal = running.enter_context(engine_in(tmp_path))
        attach(first, "mortal", mortal.url())
        mortal.ask("ALTER ROLE tenant PASSWORD 'changed'")
        with pytest.raises(psycopg.OperationalError, match=r'(?s)attached database "mortal".*authentication failed'):
            connect(second, "mortal")
        attach(first, "mortal", mortal.url(password="changed"), "--database", "--replace")
        with connect(first, "mortal") as connection:
            running.close()
            with pytest.raises(psycopg.OperationalError):
                connection.execute("SELECT 1")
    done = second.run("db", "query", "SELECT 1", "--database", "mortal")
    assert 'cannot connect to attached database "mortal"' in done.err and "connection refused" in done.err
    assert first.run("db", "detach", "mortal").status == 0


@pytest.mark.nightly
def test_a_client_that_does_not_read_holds_the_engine_back(mesh: Cluster, engine: Engine) -> None:
    with connect(mesh.nodes[1]) as connection:
        rows = connection.cursor().stream("SELECT repeat('x', 100000) FROM generate_series(1, 3000)")
        next(rows)
        waits = "SELECT wait_event FROM pg_stat_activity WHERE query LIKE 'SELECT repeat%'"
        wait_until("the engine waits for the client", lambda: engine.ask(waits) == [("ClientWrite",)])
        assert sum(len(text) for (text,) in rows) == 2999 * 100_000


@pytest.mark.nightly
def test_the_statement_of_a_client_that_has_left_is_cancelled(mesh: Cluster, engine: Engine) -> None:
    with subprocess.Popen(["psql", url_of(mesh.nodes[0]), "-c", SLEEP]) as client:
        wait_for_sleepers(engine, 1)
        client.send_signal(signal.SIGKILL)
    wait_for_sleepers(engine, 0)


@pytest.mark.nightly
def test_the_url_survives_a_key_rotation_and_a_restart(mesh: Cluster) -> None:
    """Removing a node rotates the data key."""
    first, second = mesh.nodes
    third = mesh.add()
    assert psql(url_of(third), "SELECT user") == "tenant\n"
    third.destroy()
    mesh.nodes.remove(third)
    removed = first.run("nodes", "remove", third.name)
    assert removed.status == 0, removed.err

    def is_encrypted_again() -> bool:
        second.kill_daemon()
        with closing(OpenedHome(second.home)) as opened:
            stored = [record for name, record in opened._state.secrets.items() if name.startswith("instance:")]
        assert second.up().status == 0
        return [record.generation for record in stored] == [2]

    wait_until("the only URL is encrypted under the new data key", is_encrypted_again, limit_s=240, poll_s=2)
    assert wait_until("the database answers", lambda: psql(url_of(second), "SELECT user")) == "tenant\n"
