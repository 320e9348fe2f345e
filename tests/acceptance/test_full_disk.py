"""Another program fills a node's disk at a random moment, and takes all space that the node frees afterwards."""

from __future__ import annotations

import os
import random
import shutil
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import psycopg
import pytest

from daemon.config.home import Home
from daemon.sql.sql_access import socket_url
from mesh.transports.address import HEALTH_PATH
from tests.acceptance.test_disk import SMALL_BYTES, deploy, deploy_web, says_full
from tests.acceptance.test_disk import folder as folder
from tests.e2e import mounts
from tests.e2e.cluster import WAIT_S, Daemon, cluster, wait_until
from tests.e2e.groups import get, put

pytestmark = pytest.mark.root

BATCH_ROWS = 100
SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(1, 6))]


@pytest.fixture
def small(folder: Path) -> Iterator[Path]:
    """The disk of the node n1."""
    if not mounts.can_mount(folder / "probe"):
        pytest.skip("needs root, to mount a small file system")
    with mounts.small_disk(folder / "n1", SMALL_BYTES) as mounted:
        yield mounted


def fill(disk: Path) -> None:
    """Take the free space in one call, and then what was freed meanwhile."""
    with (disk / "filler").open("ab") as filler:
        while free_bytes := os.statvfs(disk).f_bavail * os.statvfs(disk).f_frsize:
            with suppress(OSError):  # the node has taken some of it
                os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, free_bytes)


def connect(node: Daemon) -> psycopg.Connection[tuple[int]]:
    return psycopg.connect(socket_url(Home(node.home)), autocommit=True)


def count_rows(node: Daemon) -> int:
    return int(node.client.post("/v1/db/query", {"sql": "SELECT count(*) FROM notes"})["rows"][0][0])


@contextmanager
def inserting(node: Daemon, rng: random.Random) -> Iterator[list[int]]:
    """Insert rows until the block ends or one fails. Enter after a random number, and list the acknowledged ones."""
    acknowledged: list[int] = []
    moment, size = rng.randrange(20, 400), rng.choice((100, 3000, 30_000))
    reached, ended = threading.Event(), threading.Event()

    def insert() -> None:
        with connect(node) as connection, suppress(psycopg.OperationalError):
            while not ended.is_set():
                connection.execute("INSERT INTO notes VALUES (%s, repeat('x', %s))", (len(acknowledged), size))
                acknowledged.append(len(acknowledged))
                if len(acknowledged) == moment:
                    reached.set()

    assert node.run("db", "query", "CREATE TABLE notes (id int PRIMARY KEY, body text)").status == 0
    with ThreadPoolExecutor(1) as pool:
        inserted = pool.submit(insert)
        try:
            assert reached.wait(WAIT_S)
            yield acknowledged
        finally:
            ended.set()
        inserted.result()


def serves(node: Daemon, release: str) -> bool:
    return node.get("web", "/release.txt")[2] == release.encode()


def health(node: Daemon) -> int:
    return node.get("web", HEALTH_PATH)[0]


@pytest.mark.parametrize("seed", SEEDS)
def test_the_only_node_serves_restarts_and_lets_its_owner_delete(folder: Path, small: Path, seed: int) -> None:
    with cluster(folder) as mesh:
        (node,) = mesh.start(1)
        deploy_web(node, folder)
        node.client.call("PUT", "/v1/buckets/files")
        for key in ("kept", "old"):
            put(node, "files", key, key.encode() * 100_000)
        pid = node.pid
        with inserting(node, random.Random(seed)) as acknowledged:
            fill(small)
            wait_until("it is noticed", lambda: says_full(node))
        rows = wait_until("the rows are readable", lambda: count_rows(node))
        assert rows - len(acknowledged) in (0, 1)
        assert (node.pid, health(node)) == (pid, 200)
        with connect(node) as connection, pytest.raises(psycopg.errors.DiskFull):
            connection.execute("INSERT INTO notes VALUES (-1, '')")

        node.kill_daemon()
        fill(small)
        started = node.up()
        assert started.status == 0, started.err
        wait_until("the app is served", lambda: serves(node, "first"))
        assert health(node) == 200
        for command in (
            ("disk",),
            ("disk", "prune"),
            ("db", "query", "DELETE FROM notes WHERE id < 10"),
            ("storage", "rm", "old"),
            ("apps", "remove", "web", "--yes"),
        ):
            done = node.run(*command)
            assert done.status == 0, (command, done.err)
        assert (count_rows(node), get(node, "files", "kept")) == (rows - 10, b"kept" * 100_000)

        (small / "filler").unlink()
        wait_until("it has room again", lambda: not says_full(node))
        assert node.run("db", "query", "INSERT INTO notes VALUES (-1, '')").status == 0


@pytest.mark.nightly
@pytest.mark.parametrize("seed", SEEDS)
def test_one_of_two_nodes_is_named_fails_its_health_check_and_catches_up(folder: Path, small: Path, seed: int) -> None:
    with cluster(folder) as mesh:
        full, other = mesh.start(2)
        assert full.run("nodes", "drain", full.name, "--wait").status == 0  # so that the other has the quorum alone
        deploy_web(other, folder)
        pid = full.pid

        def fails_when_filled() -> bool:
            fill(small)
            return health(full) == 503

        with inserting(other, random.Random(seed)) as acknowledged:
            wait_until("the reserve is used up", fails_when_filled)
        assert deploy(other, folder, "second").status == 0
        wait_until("the other names it", lambda: "the disk of n1 is full" in " ".join(other.status()["warnings"]))
        assert (full.pid, health(other)) == (pid, 200)

        full.kill_daemon()
        fill(small)
        started = full.up()
        assert started.status == 0, started.err
        wait_until("it follows or fails", lambda: health(full) == 503 or serves(full, "second"))

        (small / "filler").unlink()
        wait_until("it follows the routes", lambda: serves(full, "second"))
        wait_until("it is healthy", lambda: health(full) == 200)
        assert count_rows(full) == len(acknowledged)


@pytest.mark.nightly
def test_a_database_that_fills_its_disk_refuses_what_would_block_it(folder: Path, small: Path) -> None:
    os.truncate(mounts.fill(small), SMALL_BYTES * 2 // 3)
    insert = b"INSERT INTO notes (body) SELECT repeat('x', 3000) FROM generate_series(1, 100)"
    with cluster(folder) as mesh, connect(mesh.add()) as connection:
        connection.execute("CREATE TABLE notes (id serial PRIMARY KEY, body text)")
        with pytest.raises(psycopg.errors.DiskFull, match="disk is full"):
            while True:
                connection.execute(insert)
        with pytest.raises(psycopg.errors.DiskFull, match="too full for this transaction"):
            connection.execute("DELETE FROM notes")
        for last in range(500, 6000, 500):
            connection.execute("DELETE FROM notes WHERE id <= %s", (last,))
        connection.execute(insert)
        connection.execute("TRUNCATE notes")


@pytest.mark.nightly
def test_a_refused_transaction_leaves_room_for_other_writes(folder: Path, small: Path) -> None:
    insert = "INSERT INTO notes SELECT n, repeat('x', 3000) FROM generate_series(1, %s) n"
    with cluster(folder) as mesh, connect(node := mesh.add()) as connection:
        connection.execute("CREATE TABLE notes (id int, body text)")
        for _ in range(6):
            connection.execute(insert.encode(), (3000,))
        with (small / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(small).free - SMALL_BYTES * 3 // 10)
        with pytest.raises(psycopg.errors.DiskFull, match="too full for this transaction"):
            connection.execute("UPDATE notes SET body = body || 'z'")
        assert shutil.disk_usage(small).free > SMALL_BYTES // 10
        assert connection.execute("SELECT max(length(body)) FROM notes").fetchone() == (3000,)
        assert node.run("db", "query", "INSERT INTO notes VALUES (0, '')").status == 0
        assert count_rows(node) == 18_001


def fill_with_rows(node: Daemon) -> None:
    """Insert batches of rows until one is refused. Any other error, such as an unknown outcome, is raised."""
    insert = "INSERT INTO notes SELECT n, repeat('x', 3000) FROM generate_series(1, %s) n"
    with connect(node) as connection, pytest.raises(psycopg.errors.DiskFull, match=r"this node's disk is (too )?full"):
        while True:
            connection.execute(insert.encode(), (BATCH_ROWS,))


@pytest.mark.nightly
@pytest.mark.parametrize("clients", [1, 32])
def test_rows_in_the_write_ahead_log_keep_room_for_their_checkpoint(folder: Path, small: Path, clients: int) -> None:
    os.truncate(mounts.fill(small), SMALL_BYTES * 2 // 3)
    with cluster(folder) as mesh, connect(node := mesh.add()) as connection:
        connection.execute("CREATE TABLE notes (id int, body text)")
        connection.execute("CREATE INDEX ON notes (id)")
        connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        connection.execute("SELECT count(*) FROM notes")  # this snapshot holds back every checkpoint
        with ThreadPoolExecutor(clients) as pool:
            list(pool.map(fill_with_rows, [node] * clients))
        connection.execute("COMMIT")
        (log,) = node.home.glob("**/sql/*-wal")
        wait_until("the checkpoint ends", lambda: log.stat().st_size < 1 << 20)
        for number in range(1, BATCH_ROWS + 1):
            connection.execute("DELETE FROM notes WHERE id = %s", (number,))
        assert count_rows(node) == 0
        connection.execute("INSERT INTO notes VALUES (0, '')")


@pytest.mark.nightly
def test_a_schema_change_that_does_not_fit_is_refused(folder: Path, small: Path) -> None:
    insert = "INSERT INTO notes SELECT n, repeat(md5(random()::text), 30) FROM generate_series(1, 5000) n"
    with cluster(folder) as mesh, connect(node := mesh.add()) as connection:
        connection.execute("CREATE TABLE notes (id int, body text)")
        for _ in range(12):
            connection.execute(insert)
        with (small / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(small).free - SMALL_BYTES // 8)
        for statement in ("CREATE INDEX ON notes (body)", "ALTER TABLE notes ALTER id TYPE text"):
            with pytest.raises(psycopg.errors.DiskFull, match="too full for this transaction"):
                connection.execute(statement.encode())
        connection.execute("CREATE INDEX ON notes (id)")
        connection.execute("INSERT INTO notes VALUES (0, '')")
        assert count_rows(node) == 60_001


@pytest.mark.nightly
def test_a_dropped_table_is_deleted_only_as_far_as_a_reader_leaves_room(folder: Path, small: Path) -> None:
    insert = "INSERT INTO old SELECT repeat('x', 3000) FROM generate_series(1, 2000)"
    with cluster(folder) as mesh, connect(node := mesh.add()) as connection, connect(node) as reader:
        connection.execute("CREATE TABLE notes (id int, body text); CREATE TABLE old (body text)")
        for _ in range(12):
            connection.execute(insert)
        (log,) = node.home.glob("**/sql/*-wal")
        wait_until("the rows are in the file", lambda: log.stat().st_size < 8 << 20)
        with (small / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(small).free - (40 << 20))
        reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        reader.execute("SELECT count(*) FROM notes")
        connection.execute("DROP TABLE old")
        wait_until("the deletion has filled the log", lambda: shutil.disk_usage(small).free < 17 << 20)
        for _ in range(20):
            connection.execute("TRUNCATE notes")
        assert shutil.disk_usage(small).free > 8 << 20
        reader.execute("COMMIT")
        wait_until("the checkpoint ends", lambda: shutil.disk_usage(small).free > 30 << 20)
        connection.execute("INSERT INTO notes VALUES (0, '')")
