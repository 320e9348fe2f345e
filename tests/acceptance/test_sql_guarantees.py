"""The guarantees of the SQL database on three real daemons, at a small size.

Related tests:

    the demo                test_first_mesh.py
    PostgreSQL's results    tests/conformance
    real clients            tests/conformance/clients, shared/test_database.py
    durability              test_sql_durability.py, tests/sim
    histories               shared/test_sql_sessions.py, tests/unit/query/test_isolation.py
    speed and memory        bench.sql, bench.sql_client_isolation, bench.idle
    the wire protocol       shared/test_sql_sessions.py, tests/unit/query/test_conversations.py
    tokens, apps, SCRAM     test_authorization.py, test_app_databases.py, tests/unit/query/pgwire
"""

from __future__ import annotations

import os
import select
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import psycopg
import pytest

from bench.idle import TABLES, TARGET_MB, make_tables, parts_of
from bench.meshes import scratch
from bench.processes import resident_mb
from bench.sql_hostile import STATEMENTS
from daemon.config.config import split_address
from daemon.sql.sql_access import here
from mesh.errors import FreecloudError
from query.pgwire import replies, requests
from query.session.ddl.definitions import AHEAD_ROWS_MIN
from tests.e2e.bank_clients import ACCOUNTS, EACH, Connection, Teller, connect, open_accounts, wrong
from tests.e2e.cluster import WAIT_S, Cluster, Daemon, cluster, wait_until
from tests.e2e.pgbench import pgbench, unbalanced
from tests.e2e.sql import ask
from tests.postgres import programs
from tests.unit.query.forbidden import BELOW, MADE, MAY, REFUSALS, WAYS, each_of

CONNECTIONS = 30
DEADLOCK_S = 2
ROWS = AHEAD_ROWS_MIN + 10_000
DONE = "00000"

needs_programs = pytest.mark.skipif(programs() is None, reason="no pgbench or psql here (tests/system-packages.sh)")


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    with scratch() as folder, cluster(folder) as made:
        for name in ("n1", "n2", "n3"):
            (folder / name).mkdir()
            (folder / name / "freecloud.toml").write_text(
                f"[limits]\nsql_idle_s = 2\nsql_connections = {CONNECTIONS}\n"
            )
        made.start(3, "--sql", "0.0.0.0:0")  # which speaks TLS
        ask(made.nodes[0], MADE.replace("|", ";"))
        yield made


@pytest.fixture
def follower(mesh: Cluster) -> Daemon:
    leader = mesh.leader()
    return next(node for node in mesh.nodes if node is not leader)


@pytest.fixture
def clients(mesh: Cluster) -> Iterator[list[Connection]]:
    """One at each node."""
    with ExitStack() as stack:
        yield [stack.enter_context(closing(connect(node))) for node in mesh.nodes]


@pytest.fixture
def threads() -> Iterator[ThreadPoolExecutor]:
    """Not waited for: one that hangs ends with the mesh."""
    made = ThreadPoolExecutor(CONNECTIONS)
    yield made
    made.shutdown(wait=False)


@pytest.fixture(scope="module")
def large(mesh: Cluster) -> None:
    with connect(mesh.nodes[0]) as client:
        client.execute("CREATE TABLE large (id int PRIMARY KEY, v int, name text); CREATE TABLE notes (v int)")
        client.execute("INSERT INTO large SELECT n, n, md5(n::text) FROM generate_series(1, %s) n", (ROWS,))


def told(client: Connection, text: str) -> str:
    """The SQLSTATE."""
    try:
        client.execute(text.encode())
    except psycopg.Error as error:
        return error.sqlstate or str(error)
    return DONE


def value(client: Connection, text: str) -> int | str:
    ((found,),) = client.execute(text.encode())
    return found


# --- 11: small. It comes first, for it is about nodes that have had no load -------------------------------------------


@pytest.mark.nightly
def test_an_idle_node_with_a_thousand_tables_stays_within_its_memory_budget(mesh: Cluster) -> None:
    make_tables(mesh.nodes[0])
    mesh.nodes[0].client.call("POST", "/v1/db/history", body={}, timeout=5 * WAIT_S)  # else one starts meanwhile
    wait_until("the daemons are alone", lambda: all(len(parts_of(node)) == 1 for node in mesh.nodes))
    assert max(resident_mb(pid) for node in mesh.nodes for pid in parts_of(node)) < TARGET_MB
    with connect(mesh.nodes[2]) as client:
        assert value(client, f"INSERT INTO t{TABLES - 1} (name) VALUES ('last') RETURNING id") == 1
        client.execute("DROP TABLE t1")  # SQLite has one of this name, which hostile statements ask for


# --- 3: real clients --------------------------------------------------------------------------------------------------


@needs_programs
def test_pgbench_makes_its_tables_and_runs_its_own_scripts(follower: Daemon, clients: list[Connection]) -> None:
    def run(script: str, protocol: str) -> None:
        done = pgbench(follower, f"--builtin={script}", f"--protocol={protocol}", "--client=2", "--transactions=10")
        assert done.returncode == 0 and "error" not in done.stderr, done.stderr
        assert "actually processed: 20/20" in done.stdout

    made = pgbench(follower, "--initialize")
    assert made.returncode == 0, made.stderr
    assert value(clients[0], "SELECT count(*) FROM pgbench_accounts") == 100_000
    run("tpcb-like", "prepared")
    assert unbalanced(clients[0]) == []
    run("select-only", "extended")
    run("simple-update", "simple")
    assert value(clients[0], "SELECT count(*) FROM pgbench_history") == 20  # each run empties it
    assert unbalanced(clients[0]) == ["accounts", "tellers", "branches"], "the history of the first run is gone"


@needs_programs
def test_psql_watches_what_is_changed_through_another_node(mesh: Cluster, clients: list[Connection]) -> None:
    clients[0].execute("CREATE TABLE watched AS SELECT 1 AS n")
    command, pipe = ["psql", "-XqAt", mesh.nodes[1].run("db", "url").out.strip()], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as psql:
        assert psql.stdin is not None and psql.stdout is not None
        try:
            print("SELECT n FROM watched \\watch 0.05", file=psql.stdin, flush=True)
            assert "1\n" in psql.stdout
            clients[0].execute("UPDATE watched SET n = 2")
            assert "2\n" in psql.stdout
        finally:
            psql.kill()


# --- 5: isolation -----------------------------------------------------------------------------------------------------


def test_transfers_through_all_nodes_sum_up_whenever_one_looks(mesh: Cluster, clients: list[Connection]) -> None:
    open_accounts(mesh.nodes[0])
    sums: set[int | str] = set()

    def look() -> bool:
        sums.update(value(client, "SELECT sum(balance) FROM accounts") for client in clients)
        return all(teller.changes >= 15 for teller in tellers)

    with ExitStack() as stack:
        tellers = [stack.enter_context(Teller(number, mesh.nodes)) for number in range(4)]
        wait_until("transfers by all", look, poll_s=0.01)
    assert sums == {ACCOUNTS * EACH}
    assert wrong(mesh.nodes, tellers) == []


@pytest.mark.parametrize("other", [0, 1], ids=["one node", "two nodes"])
def test_a_deadlock_ends_one_of_both(
    mesh: Cluster, clients: list[Connection], threads: ThreadPoolExecutor, other: int
) -> None:
    made = "DROP TABLE IF EXISTS forks; CREATE TABLE forks AS SELECT generate_series(0, 1) AS id, 0 AS uses"
    take = "UPDATE forks SET uses = uses + 1 WHERE id ="

    assert told(clients[2], made) == DONE
    with closing(connect(mesh.nodes[0])) as one, closing(connect(mesh.nodes[other])) as rival:
        both = one, rival
        for number, client in enumerate(both):
            assert told(client, f"BEGIN; {take} {number}") == DONE
        answers = threads.map(told, both, (f"{take} 1; COMMIT", f"{take} 0; COMMIT"), timeout=10 * DEADLOCK_S)
        assert sorted(answers) == [DONE, "40P01"]
    assert value(clients[2], "SELECT count(*) FROM forks WHERE uses = 1") == 2


# --- 7: nobody harmed -------------------------------------------------------------------------------------------------


def read_and_write(client: Connection) -> None:
    for number in range(1, 11):
        assert value(client, f"SELECT id FROM large WHERE id = {number}") == number
        client.execute("INSERT INTO notes VALUES (1)")


def test_a_deferred_reference_fails_alone_among_commits_at_once(
    mesh: Cluster, clients: list[Connection], threads: ThreadPoolExecutor
) -> None:
    clients[0].execute("CREATE TABLE kin (id int PRIMARY KEY, parent int REFERENCES kin DEFERRABLE INITIALLY DEFERRED)")
    clients[0].execute("INSERT INTO kin VALUES (100, NULL)")
    with ExitStack() as stack:
        many = [stack.enter_context(closing(connect(node))) for node in mesh.nodes * 4]
        for number, client in enumerate(many):
            assert told(client, f"BEGIN; INSERT INTO kin VALUES ({number}, {100 + number % 2})") == DONE
        assert list(threads.map(told, many, ["COMMIT"] * 12, timeout=WAIT_S)) == [DONE, "23503"] * 6
    assert sorted(clients[2].execute("SELECT id FROM kin WHERE id < 100")) == [(each,) for each in range(0, 12, 2)]


@pytest.mark.usefixtures("large")
@pytest.mark.parametrize(
    ("text", "sqlstate"),
    [
        pytest.param(STATEMENTS["update"][0], DONE, id="all rows changed"),
        pytest.param(STATEMENTS["many"][0], DONE, id="a 10,000-way IN"),
        pytest.param(STATEMENTS["long"][0], "54001", id="a megabyte"),
        pytest.param("SELECT repeat('a', 100000) ~ '^(a+)+b'", DONE, id="an evil pattern"),
    ],
)
def test_an_excess_ends_and_others_go_on(
    mesh: Cluster, clients: list[Connection], threads: ThreadPoolExecutor, text: str, sqlstate: str
) -> None:
    with closing(connect(mesh.nodes[0])) as hostile:
        answer = threads.submit(told, hostile, text)
        read_and_write(clients[0])
        assert answer.result() == sqlstate
        assert value(hostile, "SELECT 1") == value(clients[0], "SELECT 1") == 1


@pytest.mark.usefixtures("large")
def test_others_are_answered_while_one_computes_for_ever_and_one_reads_nothing(
    mesh: Cluster, clients: list[Connection], threads: ThreadPoolExecutor
) -> None:
    with closing(connect(mesh.nodes[0])) as hostile, closing(connect(mesh.nodes[0])) as deaf:
        answer = threads.submit(told, hostile, STATEMENTS["product"][0])
        deaf.pgconn.send_query(b"SELECT * FROM large a, large b")
        assert select.select([deaf], [], [], WAIT_S)[0], "the first rows come before the last are computed"
        read_and_write(clients[0])
        assert not answer.done()
        hostile.cancel()
        assert answer.result(WAIT_S) == "57014"


def test_one_connection_too_many_is_refused_and_the_others_stay(mesh: Cluster, clients: list[Connection]) -> None:
    with ExitStack() as stack:
        crowd = [clients[1], *(stack.enter_context(connect(mesh.nodes[1])) for _ in range(CONNECTIONS - 1))]
        with pytest.raises(psycopg.OperationalError, match="too many clients"):  # libpq keeps no SQLSTATE of it
            connect(mesh.nodes[1])
        assert {told(client, "SELECT 1") for client in crowd} == {DONE}
        status = mesh.nodes[1].client.get
        wait_until("it to be counted", lambda: "limit.sql-connections" in status("/v1/status")["limits_hit"])


def test_sixty_hostile_statements_are_refused_to_the_superuser(clients: list[Connection]) -> None:
    answers = {text: told(clients[0], text) for text in each_of(BELOW)}
    assert len(answers) >= 60
    assert {text: answer for text, answer in answers.items() if answer not in REFUSALS} == {}
    assert value(clients[0], "SELECT count(*) FROM t") == 0


# --- 8: schema changes ------------------------------------------------------------------------------------------------


@pytest.mark.usefixtures("large")
def test_writes_go_on_while_an_index_is_made(clients: list[Connection], threads: ThreadPoolExecutor) -> None:
    """A unique one, for the catalog shows that it is under way (docs/design/sql.md)."""
    maker, writer, third = clients
    under_way = "SELECT to_regclass('large_name_building') FROM large WHERE id = 1"  # pg_class takes too long
    assert not value(writer, under_way)
    made = threads.submit(told, maker, "CREATE UNIQUE INDEX by_name ON large (name)")
    wait_until("it is under way", lambda: value(writer, under_way), poll_s=0.01)
    writer.execute("INSERT INTO large VALUES (0, 0, 'meanwhile')")
    assert value(writer, under_way)
    assert made.result(WAIT_S) == DONE
    assert not value(writer, under_way)
    assert value(third, "SELECT id FROM large WHERE name = 'meanwhile'") == 0
    assert told(third, "INSERT INTO large VALUES (-1, 0, 'meanwhile')") == "23505"


def test_a_statement_prepared_at_another_node_sees_all_of_an_alteration_or_none(clients: list[Connection]) -> None:
    maker, reader, _ = clients
    maker.execute("CREATE TABLE prices AS SELECT 3 AS price")
    reader.execute("PREPARE price AS SELECT price FROM prices")
    for end, then in (("ROLLBACK", 3), ("COMMIT", 300)):
        maker.execute("BEGIN; ALTER TABLE prices RENAME price TO euros; ALTER TABLE prices ADD price int")
        assert value(reader, "EXECUTE price") == 3
        assert told(maker, f"UPDATE prices SET price = 100 * euros; {end}") == DONE
        assert value(reader, "EXECUTE price") == then


# --- 10: who may ------------------------------------------------------------------------------------------------------


def log_in(node: Daemon, role: str, password: str) -> Connection:
    url = f"postgresql://{role}:{password}@{here(node.addresses['sql'])}/freecloud?sslmode=require"
    return psycopg.connect(url, autocommit=True)


def test_a_wrong_name_is_told_what_a_wrong_password_is(follower: Daemon, clients: list[Connection]) -> None:
    clients[0].execute("CREATE ROLE grace LOGIN PASSWORD 'right'")
    log_in(follower, "grace", "right").close()
    texts = set()
    for role in ("grace", "stranger"):
        with pytest.raises(psycopg.OperationalError, match="password authentication failed") as refused:
            log_in(follower, role, "wrong")
        texts.add(str(refused.value).replace(role, ""))
    assert len(texts) == 1


def salt_told(node: Daemon, role: str) -> bytes:
    first = replies.message(b"p", b"SCRAM-SHA-256\0\0\0\0\x09n,,n=,r=x")
    with socket.create_connection(split_address(here(node.addresses["sql"])), WAIT_S) as line:
        line.sendall(requests.startup(role, "freecloud", {}) + first + requests.TERMINATE)
        said = b"".join(iter(lambda: line.recv(4096), b""))
    return said.split(b",s=")[1].partition(b",")[0]


def test_a_name_that_is_nobodys_has_one_salt_at_all_nodes_as_a_role_has(mesh: Cluster) -> None:
    assert len({salt_told(node, role) for node in mesh.nodes for role in ("one", "another")}) == 2


@pytest.mark.nightly
def test_and_keeps_it_when_the_keys_of_the_mesh_change() -> None:
    with scratch() as folder, cluster(folder) as mesh:
        stays, goes = mesh.start(2)
        before = salt_told(stays, "one")
        assert stays.run("nodes", "remove", goes.name).status == 0
        newcomer = mesh.add()
        assert salt_told(newcomer, "one") == before


def test_a_role_has_what_it_is_granted_by_wire_api_and_command(mesh: Cluster, clients: list[Connection]) -> None:
    owner, node = clients[0], mesh.nodes[1]
    owner.execute("ALTER ROLE web PASSWORD 'right'")
    with log_in(node, "web", "right") as web:
        assert {text for text in each_of(WAYS) if told(web, text) != "42501"} == MAY
        owner.execute("GRANT SELECT ON v TO friends")
        assert (told(web, "TABLE v"), told(web, "TABLE t")) == (DONE, "42501")
        assert node.client.post("/v1/db/query", {"sql": "TABLE v", "role": "web"})["rows"] == []
        assert ask(node, "TABLE v", "--role", "web", "--csv") == "a\n"
        owner.execute("REVOKE SELECT ON v FROM friends")
        assert told(web, "TABLE v") == "42501"
    with pytest.raises(FreecloudError, match="permission denied"):
        list(node.client.lines("POST", "/v1/db/query", body={"sql": "TABLE v", "role": "web"}))
    refused = node.run("db", "query", "TABLE v", "--role", "web")
    assert refused.status != 0 and "permission denied" in refused.err


@pytest.mark.nightly
@pytest.mark.parametrize("level", ["strong", "local"])
def test_the_last_of_a_stream_of_inserts_is_seen_by_the_next_query(mesh: Cluster, level: str) -> None:
    """A stream outlasts the leader's lease, so that commits are deferred (docs/design/sql.md)."""
    for node in mesh.nodes:
        table = f"stream_{level}_{node.name}"
        with psycopg.connect(node.run("db", "url").out.strip(), autocommit=True, prepare_threshold=0) as connection:
            connection.execute(f"SET freecloud.read_level = {level}".encode())
            connection.execute(f"CREATE TABLE {table} (id int PRIMARY KEY)".encode())
            for number in range(203):
                connection.execute(f"INSERT INTO {table} VALUES (%s)".encode(), [number])
                if number >= 200:
                    assert connection.execute(f"SELECT max(id) FROM {table}".encode()).fetchone() == (number,)


def test_a_row_that_is_larger_than_an_entry_comes_to_every_node(follower: Daemon, clients: list[Connection]) -> None:
    picture = os.urandom(5_000_000)
    with connect(follower) as client:
        client.execute("CREATE TABLE pictures (content bytea)")
        client.execute("INSERT INTO pictures VALUES (%s)", [picture])
    assert all(client.execute("TABLE pictures").fetchall() == [(picture,)] for client in clients)
    assert bytes.fromhex(ask(follower, "TABLE pictures", "--csv").removeprefix("content\n\\x")) == picture
    assert picture.hex() in ask(follower, "TABLE pictures", "--json")
    clients[0].execute("DROP TABLE pictures")
