"""A fresh mesh has a SQL database: PostgreSQL's own client needs its address and nothing else."""

from __future__ import annotations

import json
import os
import re
import select
import subprocess
from contextlib import closing
from datetime import UTC, date, datetime, time
from decimal import Decimal
from pathlib import Path

import pytest

from daemon.api.sql.database import ARROW
from daemon.config.home import Home
from daemon.sql.copy_output import copied_bytes
from daemon.sql.sql_session import SqlSession
from mesh.errors import FreecloudError
from tests.conformance.test_backup import SHOP
from tests.e2e.cluster import COMMAND, WAIT_S, Cluster
from tests.e2e.sql import ask, psql
from tests.e2e.terminal import in_terminal
from tests.postgres import Postgres


@pytest.mark.parametrize("way", [(), ("--tcp",)], ids=["socket", "tcp"])
def test_psql_needs_the_address_alone(mesh: Cluster, way: tuple[str, ...]) -> None:
    url = mesh.nodes[0].run("db", "url", *way)
    assert url.status == 0, url.err
    assert psql(url.out.strip(), "SELECT 6 * 7") == "42\n"


def test_a_transaction_of_the_shell_lasts_from_one_line_to_the_next(mesh: Cluster) -> None:
    typed = "BEGIN;\nCREATE TABLE tried\n(id int);\nSELECT 6 * 7 AS answer;\nROLLBACK;\nSELECT * FROM tried;\n\\q\n"
    shown = in_terminal("db", "shell", home=mesh.nodes[0].home, prompt="freecloud=> ", typed=typed)
    assert shown.status == 4  # of the last statement
    text = "\n".join(shown.lines)
    assert "answer\n42\n" in text
    assert 'relation "tried" does not exist' in text
    assert "freecloud*> " in text


def test_the_shell_completes_names_tells_times_and_remembers(mesh: Cluster) -> None:
    arrow_up = "\x1b[A"
    for typed in ("CREATE TABLE zebras AS SELECT 6 * 7 AS n;\nTABLE zeb\t;\n", f"{arrow_up * 2}\n"):
        shown = in_terminal("db", "shell", home=mesh.nodes[0].home, prompt="freecloud=> ", typed=f"{typed}\\q\n")
        assert re.search(r"\n42\nSELECT 1, [\d.]+ ms", "\n".join(shown.lines))


def typed_into_the_shell(mesh: Cluster, typed: str) -> str:
    shown = in_terminal("db", "shell", home=mesh.nodes[0].home, prompt="freecloud=> ", typed=typed, timeout=WAIT_S)
    assert shown.status == 0, shown.raw
    return "\n".join(shown.lines)


def test_the_rest_of_a_pasted_transaction_goes_with_its_session(mesh: Cluster) -> None:
    lost = "BEGIN;\nSELECT pg_terminate_backend(pg_backend_pid());\nSELECT 1;\nCREATE TABLE rest (a int);\nCOMMIT;\n"
    assert "\nNULL\n" in typed_into_the_shell(mesh, f"{lost}SELECT to_regclass('rest');\n\\q\n")


def test_the_owners_own_password_is_in_no_history_and_no_other_in_the_address(mesh: Cluster) -> None:
    node = mesh.nodes[0]
    typed_into_the_shell(mesh, "ALTER ROLE freecloud PASSWORD\n'quiet';\nSELECT 'loud';\n\\q\n")
    try:
        history = (Home(node.home).sql / "history").read_text()
        assert "loud" in history and "quiet" not in history
        url = node.run("db", "url", "--tcp").out.strip()
        assert psql(f"{url}?password=quiet", "SELECT 6 * 7") == "42\n"
    finally:
        ask(node, "ALTER ROLE freecloud PASSWORD NULL")


def test_completion_leaves_the_shells_session_alone(mesh: Cluster) -> None:
    typed = "BEGIN;\nSET TRANSACTION ISOLATION LEVEL SERIALIZABLE\t;\nCOMMIT;\n\\q\n"
    assert "COMMIT, " in typed_into_the_shell(mesh, typed)


def test_the_shell_takes_lines_that_are_indented_by_tabs(mesh: Cluster) -> None:
    assert "savepoint" not in typed_into_the_shell(mesh, "SELECT\n\t\t\t1;\n\\q\n")


def test_who_leaves_the_shell_amid_a_statement_has_not_said_it(mesh: Cluster) -> None:
    assert "42" not in typed_into_the_shell(mesh, "SELECT 6 * 7\n\\q\n")


def test_a_script_of_the_shell_fails_if_its_transaction_did(mesh: Cluster) -> None:
    assert mesh.nodes[0].run("db", "shell", stdin="BEGIN;\nSELECT 1 / 0;\nCOMMIT;\n").status == 4


def test_a_command_is_told_why_its_session_was_ended(mesh: Cluster) -> None:
    with closing(SqlSession(Home(mesh.nodes[0].home).sql_socket, "freecloud", "freecloud")) as session:
        list(session.rows("SET idle_in_transaction_session_timeout = 1; BEGIN"))
        hung_up = select.poll()
        hung_up.register(session._socket, select.POLLHUP)
        assert hung_up.poll(WAIT_S * 1000)
        with pytest.raises(FreecloudError, match="idle-in-transaction"):
            list(session.rows("COMMIT"))


def test_a_query_tells_of_rows_that_it_does_not_show(mesh: Cluster) -> None:
    run = mesh.nodes[0].run
    assert run("db", "query", "CREATE TEMP TABLE made AS SELECT 1").err == "SELECT 1\n"
    late = "SELECT repeat('x', 100), 1 / (9000 - n) FROM generate_series(1, 9000) n"
    assert "failed at a later row" in run("db", "query", late, "--csv").err
    assert "omit --csv" in run("db", "query", "SELECT 1; SELECT 2", "--csv").err


COPIED = r"""SELECT n, E'ä,"\r\n\t\\' AS t, '' AS e, NULL::int AS z, '\xff0a'::bytea AS b, 10 AS newline
    FROM generate_series(1, {}) n"""


@pytest.mark.parametrize(("form", "rows"), [("text", 3000), ("csv, HEADER", 3000), ("binary", 3000), ("binary", 0)])
def test_copy_over_http_gives_the_bytes_that_psql_gives(mesh: Cluster, form: str, rows: int) -> None:
    node, text = mesh.nodes[0], f"COPY ({COPIED.format(rows)}) TO STDOUT (FORMAT {form})"

    def printed(*words: str | Path) -> bytes:
        return subprocess.run(words, capture_output=True, check=True, timeout=WAIT_S).stdout

    def response(accept: str) -> bytes:
        return b"".join(node.client.content("POST", "/v1/db/query", body={"sql": text}, accept=accept))

    expected = printed("psql", "-X", node.client.get("/v1/db/url")["url"], "-c", text)
    assert len(expected) > 20 * rows
    assert response("text/csv") == expected
    assert copied_bytes(json.loads(response("application/json"))) == expected
    assert printed(*COMMAND, "db", "query", text, "--home", node.home) == expected


def test_with_escaped_formulas_each_line_of_copy_is_one_cell_as_in_the_second_release(mesh: Cluster) -> None:
    text = """copy (VALUES ('a"'), ('=1'), ('b,=2')) TO STDOUT"""
    assert piped(mesh, b"", "query", text, "--csv", "--escape-formulas") == b'"a"""\n\'=1\n"b,=2"\n'
    refused = mesh.nodes[0].run("db", "query", f"{text}; SELECT 1", "--csv", "--escape-formulas")
    assert (refused.status, refused.out) == (2, "") and "only one statement" in refused.err


def test_a_read_only_request_for_arrow_cannot_write(mesh: Cluster) -> None:
    body = {"sql": "CREATE TABLE forbidden ()", "read_only": True}
    with pytest.raises(FreecloudError, match="read-only transaction"):
        list(mesh.nodes[0].client.content("POST", "/v1/db/query", body=body, accept=ARROW))


def test_psql_copies_a_file_in_through_one_node_and_out_through_another(mesh: Cluster, tmp_path: Path) -> None:
    first, second = (node.run("db", "url").out.strip() for node in mesh.nodes[:2])
    rows, file = '1,"ä,\n""b"\n2,\n3,""\n', tmp_path / "rows.csv"
    file.write_text(rows)
    psql(second, "CREATE TABLE copied (id int, t text)", f"\\copy copied FROM '{file}' CSV")
    assert psql(first, "\\copy (TABLE copied ORDER BY id) TO stdout CSV") == rows
    assert psql(second, "\\d copied") == "id|integer|||\nt|text|||\n"


def test_the_shell_describes_the_table_that_a_statement_would_mean(mesh: Cluster) -> None:
    made = "CREATE SCHEMA far; CREATE TABLE far.twin (a int NOT NULL DEFAULT 1); CREATE TABLE twin (b text);"
    done = mesh.nodes[0].run("db", "shell", stdin=f"{made}\n-- both\n\\d far.twin\n\\d Twin;\n\\d none\n")
    rows = [line.split() for line in done.out.splitlines()[1::2]]
    assert rows == [["a", "integer", "NO", "1"], ["b", "text", "YES", "NULL"]]
    assert done.err == 'freecloud: relation "none" does not exist\n'


@pytest.mark.parametrize(
    ("line", "status"),
    [(b"SELECT pg_terminate_backend(pg_backend_pid());", 5), (b"SELECT '\xe4';", 2), (b"\\q", 4)],
    ids=["its session ends", "no UTF-8", "left open"],
)
def test_a_script_of_the_shell_does_no_half_of_a_transaction(mesh: Cluster, line: bytes, status: int) -> None:
    script = b"BEGIN;\n%b\nSELECT 1;\nCREATE TABLE half (a int);\nCOMMIT;\n" % line
    command = [*COMMAND, "db", "shell", "--home", str(mesh.nodes[0].home)]
    strict = os.environ | {"PYTHONIOENCODING": "utf-8:strict"}  # as in most locales
    done = subprocess.run(command, input=script, env=strict, capture_output=True, timeout=WAIT_S)
    assert done.returncode == status, done.stderr
    assert mesh.nodes[0].client.post("/v1/db/query", {"sql": "SELECT to_regclass('half')"})["rows"] == [[None]]


def test_an_app_has_its_tables_back_and_no_others(mesh: Cluster, tmp_path: Path) -> None:
    node, file = mesh.nodes[0], str(tmp_path / "all.sql")
    for text in ("CREATE DATABASE lost", "CREATE DATABASE found", "CREATE ROLE app_x"):
        ask(node, text)
    others = "CREATE SCHEMA app_y; CREATE SCHEMA app_x AUTHORIZATION app_x; CREATE TABLE app_x.audit (n int)"
    its = 'CREATE TABLE "a\nä" (id serial, n int); CREATE SEQUENCE s; CREATE VIEW v AS TABLE "a\nä"'
    ask(node, f"{others}; SET ROLE app_x; {its}", "--database", "lost")
    assert node.run("db", "backup", file, "--database", "lost").status == 0
    ask(node, "DROP SCHEMA app_x CASCADE; DROP ROLE app_x", "--database", "lost")
    restored = node.run("db", "restore", file, "--database", "found")
    assert restored.status == 0, restored.err
    used = """INSERT INTO "a\nä" (n) VALUES (nextval('s')); TABLE v; CREATE TABLE more ()"""
    ask(node, f"SET ROLE app_x; {used}", "--database", "found")
    left = "SELECT has_table_privilege('app_x', 'app_x.audit', 'SELECT')::int AS may, to_regrole('app_y') AS role"
    assert ask(node, left, "--csv", "--database", "found") == "may,role\n0,\n"


def in_arrow(mesh: Cluster, sql: str) -> bytes:
    return b"".join(mesh.nodes[0].client.content("POST", "/v1/db/query", body={"sql": sql}, accept=ARROW))


def test_arrow_has_real_types(mesh: Cluster) -> None:
    ipc = pytest.importorskip("pyarrow.ipc")
    wanted = {
        "true": ("bool", True),
        "NULL::int2": ("int16", None),
        "'-inf'::float8": ("double", float("-inf")),
        "1.1::numeric(5, 2)": ("decimal128(5, 2)", Decimal("1.10")),
        "1.10": ("string", "1.10"),
        "'ä'::bytea": ("binary", "ä".encode()),
        "date '1066-10-14'": ("date32[day]", date(1066, 10, 14)),
        "time '01:02:03.000004'": ("time64[us]", time(1, 2, 3, 4)),
        "timestamptz '2020-01-01 12:00+02'": ("timestamp[us, tz=UTC]", datetime(2020, 1, 1, 10, tzinfo=UTC)),
        "interval '-13 mons 3 days -1 s'": ("month_day_nano_interval", (-13, 3, -(10**9))),
        """ARRAY['a,"', NULL, 'NULL', '']""": ("list<item: string>", ['a,"', None, "NULL", ""]),
    }
    table = ipc.open_stream(in_arrow(mesh, "SELECT " + ", ".join(wanted))).read_all()
    assert [(str(column.type), column[0].as_py()) for column in table.columns] == list(wanted.values())
    assert ipc.open_stream(in_arrow(mesh, "SELECT 1 AS a WHERE false")).read_all().shape == (0, 1)
    with pytest.raises(FreecloudError, match='column "never"'):
        in_arrow(mesh, "SELECT date 'infinity' AS never")


def test_arrow_comes_in_batches_also_of_nothing_but_null(mesh: Cluster) -> None:
    ipc = pytest.importorskip("pyarrow.ipc")
    sizes = [len(batch) for batch in ipc.open_stream(in_arrow(mesh, "SELECT NULL FROM generate_series(1, 50000)"))]
    assert max(sizes) < sum(sizes) == 50_000


def test_a_transaction_that_is_left_open_is_no_success(mesh: Cluster) -> None:
    done = mesh.nodes[0].run("db", "query", "BEGIN; CREATE TABLE unkept (a int)")
    assert done.status == 4
    assert "rolled back" in done.err


def test_a_step_that_fails_behind_its_own_commit_is_not_done(mesh: Cluster, tmp_path: Path) -> None:
    for divisor, status in ((0, 4), (1, 0)):
        (tmp_path / "1.sql").write_text(f"BEGIN; CREATE TABLE m1 (a int); COMMIT; BEGIN; SELECT 1/{divisor}; COMMIT;")
        done = mesh.nodes[0].run("db", "migrate", str(tmp_path))
        assert done.status == status, done.err
        assert "1.sql" in (done.err if status else done.out)


def test_steps_stay_done_when_one_puts_a_schema_first_in_the_search_path(mesh: Cluster, tmp_path: Path) -> None:
    ask(mesh.nodes[0], "CREATE DATABASE stepped")
    (tmp_path / "1.sql").write_text("CREATE SCHEMA IF NOT EXISTS freecloud")
    told = [mesh.nodes[0].run("db", "migrate", str(tmp_path), "--database", "stepped") for _ in range(2)]
    assert [(each.status, each.out) for each in told] == [(0, "applied 1.sql\n"), (0, "")]


def test_migrations_through_two_nodes_at_once_are_done_once_and_a_dry_run_not_at_all(
    mesh: Cluster, tmp_path: Path
) -> None:
    place = "--database", "raced"
    ask(mesh.nodes[0], "CREATE DATABASE raced")
    ask(mesh.nodes[0], "CREATE TABLE runs (n int)", *place)
    (tmp_path / "1.sql").write_text("INSERT INTO runs SELECT 1 FROM pg_sleep(0.3)", "utf-8-sig")
    words = "db", "migrate", str(tmp_path), *place
    assert mesh.nodes[0].run(*words, "--dry-run").out == "pending 1.sql\n"
    runs = [node.begin(*words) for node in mesh.nodes[:2]]
    loser, winner = sorted(run.communicate(timeout=WAIT_S) for run in runs)
    assert winner[0] == "applied 1.sql\n"
    assert "another client is applying 1.sql" in loser[1] or "nothing to do" in loser[1]
    assert ask(mesh.nodes[1], "TABLE runs", "--csv", *place) == "n\n1\n"


@pytest.fixture(scope="module")
def shop(mesh: Cluster) -> str:
    """The backup of a database with all that is hard to restore."""
    ask(mesh.nodes[0], "CREATE DATABASE shop")
    ask(mesh.nodes[0], SHOP, "--database", "shop")
    done = mesh.nodes[0].run("db", "backup", "-", "--database", "shop")
    assert done.status == 0, done.err
    return done.out


@pytest.mark.parametrize("form", ["plain", "csv"])
def test_a_backup_makes_the_same_database_again(mesh: Cluster, shop: str, tmp_path: Path, form: str) -> None:
    node, path = mesh.nodes[0], tmp_path / "backup"
    assert node.run("db", "backup", str(path), "--database", "shop", *["--csv"] * (form == "csv")).status == 0
    assert list(tmp_path.iterdir()) == [path]
    assert not [each for each in tmp_path.rglob("*") if each.stat().st_mode & 0o077]
    ask(node, f"CREATE DATABASE {form}")
    file, told = (path / "public.orders.csv", "but the backup recorded") if form == "csv" else (path, "not UTF-8")
    whole = file.read_bytes()
    file.write_bytes(whole[:-3] + b"\xff")
    assert told in node.run("db", "restore", str(path), "--database", form).err
    file.write_bytes(whole)
    done = node.run("db", "restore", str(path), "--database", form)
    assert done.status == 0, done.err
    assert node.run("db", "backup", "-", "--database", form).out == shop
    assert "nextval('public.steps'" in shop
    assert ask(node, "SELECT a, v FROM v1, joined", "--csv", "--database", form) == "a,v\n2,0\n"


def test_pg_dump_reads_one_node_and_pg_restore_fills_another(mesh: Cluster, postgres: Postgres) -> None:
    first, second = mesh.nodes[:2]
    ask(first, "CREATE DATABASE dumped")
    ask(first, "CREATE DATABASE filled")
    ask(first, "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t DEFAULT VALUES", "--database", "dumped")
    source, target = (node.run("db", "url").out.strip() for node in mesh.nodes[:2])
    dump = subprocess.check_output([postgres.programs / "pg_dump", "-Fc", f"{source}&dbname=dumped"], timeout=60)
    restore = [str(postgres.programs / "pg_restore"), "-d", f"{target}&dbname=filled"]
    subprocess.run(restore, input=dump, check=True, timeout=60)
    assert ask(second, "TABLE t", "--csv", "--database", "filled") == "id\n1\n"
    listed = second.run("db", "tables", "--verbose", "--database", "filled").out
    assert listed.split()[-3:] == ["whole", "{0}", "NULL"]
    ask(second, "CREATE MATERIALIZED VIEW ids AS TABLE t", "--database", "filled")
    for flags in ((), ("--verbose",)):
        assert "materialized view" in second.run("db", "tables", *flags, "--database", "filled").out


def test_what_pg_dump_wrote_is_a_database_again(mesh: Cluster, postgres: Postgres) -> None:
    psql(postgres.conninfo("postgres"), "CREATE DATABASE moved")
    psql(postgres.conninfo("moved"), "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t DEFAULT VALUES")
    text = subprocess.check_output([postgres.programs / "pg_dump", "-Ox", postgres.conninfo("moved")], text=True)
    ask(mesh.nodes[0], "CREATE DATABASE moved")
    done = mesh.nodes[0].run("db", "restore", "-", "--database", "moved", stdin=text)
    assert done.status == 0, done.err
    assert ask(mesh.nodes[0], "INSERT INTO t DEFAULT VALUES RETURNING id", "--csv", "--database", "moved") == "id\n2\n"


def piped(mesh: Cluster, content: bytes, *words: str) -> bytes:
    command = [*COMMAND, "db", *words, "--home", str(mesh.nodes[0].home)]
    done = subprocess.run(command, input=content, capture_output=True, timeout=WAIT_S)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le"])
def test_sql_is_read_as_windows_editors_save_it(mesh: Cluster, tmp_path: Path, encoding: str) -> None:
    def saved(text: str) -> bytes:
        return ("\ufeff" + text.replace("\n", "\r\n")).encode(encoding)

    table = encoding.replace("-", "_")
    script = f"CREATE TABLE {table} (word text);\nCOPY {table} FROM stdin;\nZoë\n\\.\n"
    (tmp_path / "schema.sql").write_bytes(
        saved(f"{script}\\copy {table} (word) FROM 'more.csv' WITH (FORMAT csv, HEADER);\n-- all of it\n")
    )
    (tmp_path / "more.csv").write_bytes(saved("word\n上\n"))
    piped(mesh, b"", "restore", str(tmp_path))
    question = saved(f"SELECT word\nFROM {table} WHERE word IN ('Zoë', '上') ORDER BY 1;\n")
    for words in (("query", "-"), ("shell",)):
        assert piped(mesh, question, *words).decode() == "word\nZoë\n上\n"


def test_csv_is_exact_in_a_pipe_unless_formulas_are_escaped(mesh: Cluster) -> None:
    question = b"""SELECT E'=1+1\\x1b[2J' AS "@a", -5 AS b"""
    assert piped(mesh, question, "query", "-", "--csv") == b"@a,b\n=1+1\x1b[2J,-5\n"
    assert piped(mesh, question, "query", "-", "--csv", "--escape-formulas") == b"'@a,b\n'=1+1\x1b[2J,-5\n"


def test_the_client_returns_a_streamed_response_as_one_document(mesh: Cluster) -> None:
    client, path = mesh.nodes[0].client, "/v1/db/query"
    large = "SELECT n, repeat('x', 300) AS filler FROM generate_series(1, 1000) n"
    assert len(list(client.lines("POST", path, body={"sql": large}))) > 1
    whole = client.call("POST", path, body={"sql": large}, headers={"Accept": "application/json"})
    assert [row[0] for row in whole["rows"]] == list(range(1, 1001))
    assert client.post(path, {"sql": large}) == client.post(path, {"sql": f"{large} WHERE n > 9; {large}"}) == whole
    script = client.post(path, {"sql": f"DROP TABLE IF EXISTS never_made; {large}; SELECT 7"})
    assert (script["rows"], len(script["notices"])) == ([[7]], 1)
    for failing in ("SELECT 1 / 0", f"{large}; SELECT 1 / 0"):
        with pytest.raises(FreecloudError, match="division by zero"):
            client.post(path, {"sql": failing})
