"""The built-in database with a part-time node: the server never depends on it, and it can stand in for the server."""

# ruff: noqa: S608

from __future__ import annotations

import os
import signal
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psycopg
import pytest

from daemon.config.home import Home
from query.shards.snapshot import BUFFER_BYTES_MAX
from tests.e2e.background_worker import AtWork
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.secret_search import descendants
from tests.e2e.shards import SETTLE_S, holder_id, stored, wait_placed
from tests.tiers import sized

ROWS = 500
TABLES = f"""
CREATE TABLE notes (id int PRIMARY KEY, n int NOT NULL);
CREATE TABLE items (id bigserial PRIMARY KEY, note int REFERENCES notes, body text) WITH (shard_key = id);
INSERT INTO notes SELECT n, 0 FROM generate_series(1, 10) n;
INSERT INTO items (note, body) SELECT 1, 'first' FROM generate_series(1, {ROWS});
"""

pytestmark = pytest.mark.deadline(1800)


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder, cluster(Path(folder)) as made:
        yield made


def sql(node: Daemon, statement: str) -> list[Any]:
    with connect(node) as connection:
        cursor = connection.execute(statement.encode())
        return cursor.fetchall() if cursor.description else []


def contents(node: Daemon) -> list[Any]:
    return sql(node, "SELECT * FROM notes ORDER BY id") + sql(node, "SELECT * FROM items ORDER BY id")


@contextmanager
def suspended(node: Daemon, *, with_daemon: bool = True) -> Iterator[None]:
    """Stop the daemon and its children as a closed lid does: the connections stay open, and nothing answers."""
    assert node.pid is not None
    processes = [process for process in {node.pid, *descendants(node.pid)} if with_daemon or process != node.pid]

    def send(number: signal.Signals) -> None:
        for process in processes:
            with suppress(ProcessLookupError):  # an idle child has ended
                os.kill(process, number)

    send(signal.SIGSTOP)
    try:
        yield
    finally:
        send(signal.SIGCONT)


def wait_copied(mesh: Cluster, server: Daemon, laptop: Daemon) -> None:
    """Wait until the server alone holds all rows, and the laptop has a current extra copy of them."""
    wait_placed(server, [server])

    def is_current() -> bool:
        shard_map = stored(server).map
        return bool(shard_map.extras) and not shard_map.extra_lag(holder_id(laptop))

    wait_until("the extra copies are current", is_current, SETTLE_S)
    mesh.wait_applied()


def start(mesh: Cluster) -> tuple[Daemon, Daemon]:
    server, laptop = mesh.add(), mesh.add("--part-time")
    mesh.settle()
    sql(server, TABLES)
    wait_copied(mesh, server, laptop)
    return server, laptop


def lose(server: Daemon, laptop: Daemon) -> None:
    server.kill_daemon()
    wait_until("the laptop has no leader", lambda: not laptop.status()["quorum"]["has_quorum"])


def recover(node: Daemon) -> str:
    done = node.run("recover", "--yes", node.status()["mesh"]["id"])
    assert done.status == 0, done.err
    return done.out + done.err


def test_a_laptop_catches_up_and_saves_and_recovers_all_rows_without_the_server(mesh: Cluster, tmp_path: Path) -> None:
    server, laptop = start(mesh)
    with suspended(laptop):
        sql(server, "UPDATE items SET body = 'changed' WHERE id % 3 = 0; DELETE FROM items WHERE id % 5 = 0")
        wait_placed(server, [server])
        assert server.status()["part_time"][0]["stale_shards"] > 0
        assert not [warning for warning in server.status()["warnings"] if "shard" in warning]
    wait_copied(mesh, server, laptop)
    (extra,) = server.run("db", "shards", "--json").json["extra_copies"]
    assert (extra["name"], extra["shards"], extra["behind"]) == (laptop.name, 1024, 0)
    sql(server, "INSERT INTO items (note, body) VALUES (2, 'the last row'); UPDATE notes SET n = 1")
    expected = contents(server)
    assert contents(laptop) == expected
    lose(server, laptop)

    saved = laptop.run("db", "backup", str(tmp_path / "db.sql"), "--local", "--json")
    assert saved.status == 0 and saved.json["rows"] == len(expected), saved.err
    assert "may lack the changes of the last" in saved.err and "the last row" in (tmp_path / "db.sql").read_text()

    assert "LOST" not in recover(laptop)
    assert contents(laptop) == expected
    sql(laptop, "INSERT INTO items (note, body) VALUES (3, 'new'); UPDATE items SET note = 4 WHERE id = 1")
    assert len(contents(laptop)) == len(expected) + 1


class Client(AtWork):
    """Runs transactions that lock, reference and insert rows, and never repeats one."""

    def __init__(self, node: Daemon, note: int) -> None:
        self._node, self._note = node, note
        self.commits = 0
        self.errors: list[str] = []
        super().__init__(f"client {note}", 0.02)

    def work(self) -> None:
        try:
            with connect(self._node) as connection, connection.transaction():
                connection.execute("SELECT n FROM notes WHERE id = %s FOR UPDATE", (self._note,))
                connection.execute("INSERT INTO items (note, body) VALUES (%s, 'load')", (self._note,))
                connection.execute("SELECT count(*) FROM items")
                connection.execute("UPDATE notes SET n = n + 1 WHERE id = %s", (self._note,))
            self.commits += 1
        except psycopg.Error as error:
            self.errors.append(f"{error.sqlstate} {error}")


@pytest.mark.nightly
def test_no_statement_fails_on_the_server_while_a_laptop_sleeps_with_locks(mesh: Cluster) -> None:
    server, laptop = start(mesh)
    sql(server, "CREATE TABLE log (id serial PRIMARY KEY); CREATE TABLE other (id int)")
    clients = [Client(server, 2), Client(server, 3)]
    with clients[0], clients[1]:
        for turn in range(sized(2, full=20)):
            with connect(laptop) as sleeper, connect(server) as open_one:
                for _ in range(40):  # enough for a cached insert lock
                    sleeper.execute("INSERT INTO log DEFAULT VALUES")
                sleeper.execute("BEGIN; LOCK other; UPDATE items SET body = 'lost' WHERE id = 1")
                sleeper.execute("SELECT FROM notes WHERE id = 9 FOR UPDATE; UPDATE notes SET n = -1 WHERE id = 9")
                sleeper.execute("SELECT pg_advisory_xact_lock(7)" if turn % 2 else "SELECT")
                open_one.execute("BEGIN; SELECT FROM notes WHERE id = 8 FOR UPDATE")
                with suspended(laptop):
                    sql(server, "BEGIN; SET LOCAL lock_timeout = '1s'; LOCK log NOWAIT; COMMIT")
                    open_one.execute("UPDATE notes SET n = n + 1 WHERE id IN (8, 9); SELECT pg_advisory_xact_lock(7)")
                    sql(server, f"ALTER TABLE other ADD c{turn} int; INSERT INTO log DEFAULT VALUES")
                    open_one.execute("UPDATE items SET body = 'kept' WHERE id = 1")
                with pytest.raises(psycopg.OperationalError):
                    sleeper.execute("COMMIT")
                open_one.execute("COMMIT")
            wait_until("the laptop writes again", lambda: laptop.run("db", "query", "DELETE FROM log").status == 0)
    assert [client.errors for client in clients] == [[], []]
    counts = [(clients[0].commits,), (clients[1].commits,), (turn + 1,)]
    assert sql(server, "SELECT n FROM notes WHERE id IN (2, 3, 9) ORDER BY id") == counts
    wait_copied(mesh, server, laptop)
    expected = contents(server)
    lose(server, laptop)
    assert "LOST" not in recover(laptop) and contents(laptop) == expected


@pytest.mark.nightly
def test_the_buffer_does_not_fill_while_a_laptop_sleeps_in_a_transaction(mesh: Cluster) -> None:
    server, laptop = start(mesh)
    with connect(laptop) as sleeper:
        sleeper.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM items")
        with suspended(laptop):
            for _ in range(BUFFER_BYTES_MAX * 5 // 4 // 4_000_000):
                sql(server, "INSERT INTO items (body) SELECT repeat('x', 4000) FROM generate_series(1, 1000)")
            wait_placed(server, [server])
        sleeper.close()
    wait_copied(mesh, server, laptop)
    total = "SELECT count(*), sum(id), sum(length(body)) FROM items"
    expected = sql(server, total)
    lose(server, laptop)
    assert "LOST" not in recover(laptop) and sql(laptop, total) == expected


@pytest.mark.nightly
def test_recovery_from_an_older_copy_names_its_shards(mesh: Cluster, tmp_path: Path) -> None:
    """The laptop's SQL process is stopped, so that its store is trimmed and its extra copy is not."""
    server, laptop = start(mesh)
    before = sql(laptop, "SELECT * FROM items ORDER BY id")
    with suspended(laptop, with_daemon=False):
        sql(server, "DELETE FROM items WHERE id = 1; UPDATE notes SET n = 5")
        wait_placed(server, [server])
        mesh.wait_applied()
        lose(server, laptop)

    plain = laptop.run("db", "backup", str(tmp_path / "db.sql"))
    assert plain.status == 5 and "add --local" in plain.err
    local = laptop.run("db", "backup", str(tmp_path / "db.sql"), "--local")
    assert local.status == 5 and "none was written" in local.err and not list(tmp_path.iterdir())

    older = f"{laptop.name} has only an older or incomplete copy of SQL shards 0-1023"
    assert older in laptop.client.get("/v1/recover")["text"]
    assert f"WAS LOST: {older}" in recover(laptop)
    assert sql(laptop, "SELECT * FROM items ORDER BY id") == before
    assert sql(laptop, "SELECT DISTINCT n FROM notes") == [(5,)]
    sql(laptop, "DELETE FROM items WHERE id = 2")
    expected = contents(laptop)

    assert server.up().status == 0
    wait_placed(laptop, [server, laptop])
    wait_until("the server has the same rows", lambda: contents(server) == expected)
    assert list(Home(server.home).shards.glob("ahead-*.db")), "its newer rows are kept"


@pytest.mark.nightly
def test_changes_of_role_and_the_removal_of_a_part_time_node_lose_no_row(mesh: Cluster) -> None:
    server, laptop = mesh.start(2)
    sql(server, TABLES)
    sharding = """shard_by = directory, shard_key = k, shard_map = '{"a": "eu"}'"""
    sql(server, f"CREATE TABLE d (k text NOT NULL) WITH ({sharding})")
    wait_placed(server, [server, laptop])
    assert server.run("db", "shards", "pin", "eu", "--on", laptop.name).status == 0
    assert "shard eu is pinned to it" in server.run("nodes", "set", laptop.name, "--part-time").err
    assert server.run("db", "shards", "unpin", "eu").status == 0
    for flag in ("--part-time", "--always-on", "--part-time"):
        sql(server, "UPDATE items SET body = body || '.' WHERE id % 7 = 0; INSERT INTO d VALUES ('a')")
        expected = contents(server)
        done = server.run("nodes", "set", laptop.name, flag)
        assert done.status == 0, done.err
        if flag == "--part-time":
            sql(server, "SELECT count(*) FROM notes")  # ends a deferred SQLite commit, which `stored` cannot see
            assert not stored(server).map.assigned(holder_id(laptop))
            wait_copied(mesh, server, laptop)
        else:
            wait_placed(server, [server, laptop])
        assert contents(server) == contents(laptop) == expected
    with suspended(laptop):
        done = server.run("nodes", "remove", laptop.name)
        assert done.status == 0, done.err
        assert contents(server) == expected and sql(server, "SELECT count(*) FROM d") == [(3,)]
        wait_until("its record has left the map", lambda: not stored(server).map.extras)
