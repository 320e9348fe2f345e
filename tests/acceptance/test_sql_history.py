"""Scheduled points of the SQL history, and restores that are killed."""

from __future__ import annotations

import random
import time
from collections.abc import Iterator

import pytest

from bench.meshes import scratch
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, cluster, wait_until
from tests.e2e.sql import ask

pytestmark = pytest.mark.nightly

ROWS = 20_000


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    with scratch() as folder, cluster(folder) as made:
        yield made


def test_a_table_that_a_driver_dropped_comes_back_after_the_leader_is_lost(mesh: Cluster) -> None:
    nodes = mesh.start(3)
    leader = mesh.leader()
    other = next(each for each in nodes if each is not leader)
    with connect(other) as client:
        client.execute("CREATE TABLE guests AS SELECT 'Ada' AS name")
        client.execute("CREATE TABLE orders (id int PRIMARY KEY) WITH (shard_key = id)")
        client.execute("INSERT INTO orders SELECT generate_series(1, 100)")

        def has_both() -> bool:
            return sum(each["rows"] for each in other.client.get("/v1/db/history/tables")["tables"]) == 101

        wait_until("a scheduled point has both tables", has_both, 300)
        client.execute("DROP TABLE guests, orders")
    leader.kill_daemon()
    wait_until("the tables are restored", lambda: other.run("db", "history", "restore", "public.*").status == 0)
    assert ask(other, "--csv", "SELECT name, count(*) FROM guests, orders GROUP BY 1") == "name,count\nAda,100\n"


def test_a_killed_restore_leaves_all_or_nothing(mesh: Cluster) -> None:
    (node,) = mesh.start(1)
    ask(node, f"CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, {ROWS})")
    ask(node, "DROP TABLE t")
    began = time.monotonic()
    assert node.run("db", "history", "restore", "t").status == 0
    took_s = time.monotonic() - began
    for _ in range(4):
        ask(node, "DROP TABLE t")
        with node.begin("db", "history", "restore", "t") as command:
            time.sleep(random.uniform(0.3, 1.0) * took_s)
            node.kill_daemon()
            command.communicate()
        assert node.up().status == 0
        if ask(node, "--csv", "SELECT to_regclass('t') IS NULL AS gone") == "gone\nt\n":
            assert node.run("db", "history", "restore", "t").status == 0
        assert ask(node, "--csv", "SELECT count(*) FROM t") == f"count\n{ROWS}\n"
