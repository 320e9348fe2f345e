"""A laptop joins a server: the server does not depend on it, and `status` says what the mesh survives."""

from __future__ import annotations

import os
import signal
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon, Done, cluster, wait_until
from tests.e2e.groups import BUCKETS, get, put

BUCKET = next(iter(BUCKETS.values()))

pytestmark = pytest.mark.deadline(900)


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder, cluster(Path(folder)) as made:
        yield made


def ok(node: Daemon, *words: str) -> Done:
    done = node.run(*words)
    assert done.status == 0, f"{words}: {done.err}"
    return done


def refusal(node: Daemon, *words: str) -> str:
    done = node.run(*words)
    assert done.status != 0, done.out
    return done.err


@contextmanager
def suspended(node: Daemon) -> Iterator[None]:
    """Stop the daemon as a closed lid does: its connections stay open, and nothing answers."""
    node.signal_daemon(signal.SIGSTOP)
    try:
        yield
    finally:
        node.signal_daemon(signal.SIGCONT)


def wait_caught_up(server: Daemon) -> None:
    wait_until("the laptop has caught up", lambda: "is up to date" in ok(server, "status").out)


def wait_away(server: Daemon) -> None:
    wait_until("the laptop is away", lambda: not server.status()["part_time"][0]["is_connected"])


def test_a_leader_becomes_part_time_and_the_other_node_works_while_it_sleeps(mesh: Cluster) -> None:
    laptop, server = mesh.add(), Daemon("n2", mesh.folder / "n2")
    assert "n1 is the last always-on node" in refusal(laptop, "nodes", "set", "n1", "--part-time")
    mesh.nodes.append(server)
    notices = server.join(mesh.token()).json["notices"]
    assert any("two always-on nodes" in text and "nodes set n2 --part-time" in text for text in notices)
    mesh.settle()
    assert "n2; writes need n1" in ok(server, "status").out
    ok(laptop, "db", "query", "CREATE TABLE notes (id int)")
    laptop.client.call("PUT", f"/v1/buckets/{BUCKET}")

    role = ok(laptop, "nodes", "set", "n1", "--part-time", "--json").json
    assert role["part_time"] and not role["pending"] and "one copy" in role["warnings"][0]
    assert "nodes set n1 --always-on" in refusal(laptop, "nodes", "set", "n2", "--part-time")
    assert "n2 is the last always-on node" in refusal(laptop, "nodes", "remove", "n2")
    assert [server.status()["tolerance"][key] for key in ("can_lose", "needs", "failures")] == [["n1"], ["n2"], 0]
    with suspended(laptop):
        ok(server, "db", "query", "INSERT INTO notes VALUES (1)")
        put(server, BUCKET, "asleep", content := os.urandom(200_000))
        assert server.status()["part_time"][0]["entries_behind"] > 0
    wait_caught_up(server)

    ok(server, "nodes", "set", "n1", "--always-on")
    assert server.status()["quorum"]["voters"] == ["n1", "n2"]
    assert get(laptop, BUCKET, "asleep") == content


@pytest.mark.nightly
@pytest.mark.default_timing
def test_no_statement_or_upload_fails_in_twenty_suspensions_and_the_laptop_recovers_all(mesh: Cluster) -> None:
    server, laptop = mesh.add(), mesh.add("--part-time")
    mesh.settle()
    ok(server, "db", "query", "CREATE TABLE whole (id int PRIMARY KEY)")
    ok(server, "db", "query", "CREATE TABLE sharded (id int PRIMARY KEY) WITH (shard_key = id)")
    server.client.call("PUT", f"/v1/buckets/{BUCKET}")
    rows, files, failures, stop = [], {}, [], threading.Event()

    def write_rows() -> None:
        with connect(server) as connection:
            while not stop.wait(0.02):
                connection.execute("INSERT INTO whole VALUES (%s)", [len(rows)])
                connection.execute("INSERT INTO sharded VALUES (%s)", [len(rows)])
                rows.append(len(rows))
                assert connection.execute("SELECT count(*) FROM sharded").fetchone() == (len(rows),)

    def upload() -> None:
        while not stop.wait(0.2):
            put(server, BUCKET, key := f"file-{len(files)}", content := os.urandom(50_000))
            files[key] = content

    def record_failure(load) -> None:
        try:
            load()
        except Exception as error:
            failures.append(error)

    def wait_for_load() -> None:
        wanted = len(rows) + 10, len(files) + 3
        wait_until("more load", lambda: failures or (len(rows) >= wanted[0] and len(files) >= wanted[1]))

    threads = [threading.Thread(target=record_failure, args=[load]) for load in (write_rows, upload)]
    for thread in threads:
        thread.start()
    try:
        for number in range(20):
            with suspended(laptop):
                if number % 2:
                    wait_away(server)
                wait_for_load()
                status = server.status()
                assert not status["alerts"] and not any("n2" in text for text in status["warnings"])
            wait_until("the laptop is back", lambda: server.status()["part_time"][0]["is_connected"])
            wait_for_load()
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert not failures
    wait_caught_up(server)

    server.destroy()
    wait_until("no quorum", lambda: not laptop.status()["quorum"]["has_quorum"])
    done = ok(laptop, "recover", "--yes", laptop.status()["mesh"]["id"])
    assert "n2 is part-time" in done.err and "n2 is always-on" in done.out
    with connect(laptop) as connection:
        for table in ("whole", "sharded"):
            assert [row for (row,) in connection.execute(f"SELECT id FROM {table} ORDER BY id")] == rows  # noqa: S608
            connection.execute(f"INSERT INTO {table} VALUES (-1)")  # noqa: S608
    assert all(get(laptop, BUCKET, key) == content for key, content in files.items())
    put(laptop, BUCKET, "after", os.urandom(50_000))
    ok(laptop, "nodes", "remove", "n1")


@pytest.mark.nightly
@pytest.mark.default_timing
def test_status_suggests_part_time_for_a_voter_that_is_often_away(mesh: Cluster) -> None:
    server, laptop = mesh.start(2)
    ok(server, "nodes", "main", "--wait-for-both")
    for _ in range(3):
        with suspended(laptop):
            wait_until("it is down", lambda: server.status()["nodes"]["down"])
            assert "first start the voters" in refusal(server, "nodes", "set", "n2", "--part-time")
        mesh.settle()
    assert "run `freecloud nodes set n2 --part-time`" in ok(server, "status").err
    ok(server, "nodes", "set", "n2", "--part-time")
    with suspended(laptop):
        wait_away(server)
        assert "while it is away" in refusal(server, "nodes", "set", "n2", "--always-on")
        assert "suggestions" not in server.status()
