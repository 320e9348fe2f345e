"""A restart, a power cut and a killed leader. Nothing that was acknowledged may be lost."""

from __future__ import annotations

import random
import signal
from contextlib import suppress

import psycopg

from mesh.errors import FreecloudError
from tests.e2e.background_worker import AtWork
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.groups import get, put
from tests.e2e.sample_app import App, worked
from tests.e2e.shards import wait_placed


def content(number: int) -> bytes:
    """Return a file that is too large to be stored inside the index."""
    return random.Random(number).randbytes(20_000)


class Writer(AtWork):
    """A client that adds rows to a whole and a sharded table and files to a bucket, and notes what is acknowledged."""

    def __init__(self, node: Daemon, name: str) -> None:
        super().__init__("writer", 0.1)
        self._node, self._bucket, self._number = node, name, 0
        self._rows: dict[str, set[int]] = {f"{name}_whole": set(), f"{name}_sharded": set()}
        self._files: set[int] = set()
        node.client.call("PUT", f"/v1/buckets/{name}")
        with connect(node) as session:
            session.execute(f"CREATE TABLE {name}_whole (id int PRIMARY KEY)")
            session.execute(f"CREATE TABLE {name}_sharded (id int PRIMARY KEY) WITH (shard_key = id)")

    def work(self) -> None:
        self._number += 1
        for table, acknowledged in self._rows.items():
            with suppress(psycopg.Error), connect(self._node) as session:  # not acknowledged
                session.execute(f"INSERT INTO {table} VALUES (%s)", [self._number])  # noqa: S608
                acknowledged.add(self._number)
        with suppress(FreecloudError):  # not acknowledged
            put(self._node, self._bucket, str(self._number), content(self._number))
            self._files.add(self._number)

    def wait_for_writes(self) -> None:
        """Wait until five more writes of each kind are acknowledged."""
        goals = [(each, len(each) + 5) for each in (*self._rows.values(), self._files)]
        wait_until("writes are acknowledged", lambda: all(len(each) >= goal for each, goal in goals))

    def check(self, node: Daemon) -> None:
        """Read everything that was acknowledged. Only an error is retried, because a wrong result is a failure."""

        def read() -> tuple[dict[str, set[int]], dict[int, bytes]]:
            try:
                with connect(node) as session:
                    rows = {table: {row[0] for row in session.execute(f"TABLE {table}")} for table in self._rows}
            except psycopg.OperationalError as error:
                raise AssertionError(error) from error
            return rows, {number: get(node, self._bucket, str(number)) for number in self._files}

        rows, files = wait_until(f"{node.name} serves rows and files", read)
        for table, acknowledged in self._rows.items():
            assert acknowledged <= rows[table], f"{table} lacks rows on {node.name}"
        assert files == {number: content(number) for number in self._files}


def wait_serving(node: Daemon, app: App) -> None:
    wait_until(f"{node.name} serves the app", lambda: node.get(app.name)[::2] == (200, b"good"))


def test_a_restarted_daemon_keeps_its_ports_and_its_running_replica(mesh: Cluster, app: App) -> None:
    worked(app.deploy("good"))
    (before,) = app.until_settled(1, release=1)
    (node,) = [each for each in mesh.nodes if each.name == before["node"]]
    addresses = node.addresses
    node.signal_daemon(signal.SIGTERM)
    wait_until("the daemon has exited", lambda: node.pid is None)
    worked(node.up())
    assert node.addresses == addresses
    mesh.settle()
    wait_serving(node, app)
    assert [(each["id"], each["restarts"]) for each in app.until_settled(1, release=1)] == [(before["id"], 0)]
    assert worked(app.apps("logs")).count("starts as good") == 1


def test_everything_comes_back_after_all_nodes_are_killed_at_once(mesh: Cluster, app: App) -> None:
    worked(app.deploy("good"))
    with Writer(app.one, "outage") as writer:
        writer.wait_for_writes()
        for node in mesh.nodes:
            node.destroy()
    for node in mesh.nodes:
        worked(node.up())
    mesh.settle()
    for node in mesh.nodes:
        writer.check(node)
        wait_serving(node, app)


def test_a_killed_leader_loses_no_acknowledged_row_file_or_app(mesh: Cluster, app: App) -> None:
    worked(app.deploy("good", replicas=3))
    app.until_settled(3, release=1)
    leader = mesh.leader()
    first, second = (node for node in mesh.nodes if node is not leader)
    writer = Writer(first, "failover")
    writer.work()
    wait_placed(first, mesh.nodes)  # some rows are now in their shards, and later ones still in the buffer
    with writer:
        writer.wait_for_writes()
        leader.destroy()
        writer.wait_for_writes()
    assert mesh.leader() is not leader
    for node in (first, second):
        writer.check(node)
        wait_serving(node, app)
    warning = "SQL shards with too few reachable copies"
    wait_until("status warns of the missing copies", lambda: warning in str(first.status()["warnings"]))

    worked(leader.up())
    mesh.settle()
    writer.check(leader)
    wait_serving(leader, app)
