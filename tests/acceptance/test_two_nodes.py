"""A mesh of two real nodes at default timing: the main node continues alone, and a planned stop costs no write."""

# ruff: noqa: S608

from __future__ import annotations

import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from daemon.config.home import Home
from tests.acceptance.test_planned_stops import (
    EXAMPLE,
    NO_QUORUM,
    SOME_BUCKETS,
    execute,
    filled,
    mesh,
    ok,
    start,
    wait_for_voters,
)
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.groups import BUCKETS, get, put

__all__ = ["mesh"]

pytestmark = [pytest.mark.deadline(900), pytest.mark.default_timing]

LARGE = bytes(range(256)) * 1000
ONE_COPY = "writes have one copy, because n1 continues without n2"


def roles(node: Daemon) -> tuple[str, bool] | None:
    found = node.status().get("main_node")
    return found and (found["main"], found["is_alone"])


def wait_for_main(mesh: Cluster, name: str) -> None:
    wait_for_voters(mesh.nodes)
    for node in mesh.nodes:
        wait_until(f"{name} is the main node", lambda node=node: roles(node) == (name, False))
        wait_until("the index groups follow", lambda node=node: not node.client.get("/v1/main-node")["is_changing"])


def alerts(node: Daemon) -> dict[str, str]:
    return {each["code"]: each["summary"] for each in node.status()["alerts"]}


def test_the_main_node_continues_alone_and_the_second_catches_up(mesh: Cluster) -> None:
    mesh.with_quick_alerts(2)
    data = filled(mesh, 2)
    first, second = mesh.nodes
    wait_for_main(mesh, "n1")
    shown = ok(first, "status").out
    assert "n1, which continues alone if n2 is lost" in shown and "n2; writes need n1" in shown

    def insert(table: str) -> None:
        with connect(first) as connection:
            connection.execute(f"INSERT INTO {table} VALUES (0)")
            connection.execute(f"DELETE FROM {table} WHERE id = 0")

    second.signal_daemon(signal.SIGSTOP)
    began = time.monotonic()
    with ThreadPoolExecutor(5) as pool:  # none of these is repeated, so each must outlast the silence
        writes = [pool.submit(insert, table) for table in ("whole", "sharded")]
        writes += [pool.submit(put, first, SOME_BUCKETS[0], "large", LARGE)]
        writes += [pool.submit(put, first, SOME_BUCKETS[1], "small", b"small")]
        for write in writes:
            write.result()
    print(f"the writes waited {time.monotonic() - began:.1f} s")
    assert roles(first) == ("n1", True)
    new_bucket = list(BUCKETS.values())[-1]
    first.client.call("PUT", f"/v1/buckets/{new_bucket}")
    put(first, new_bucket, "large", LARGE)
    ok(first, "deploy", "--manifest", str(EXAMPLE))
    data.check([first])
    assert wait_until("the alert opens", lambda: alerts(first).get("one-copy")) == ONE_COPY
    assert "n2 is down" in first.run("health", "--can-stop").out + first.run("health", "--can-stop").err

    second.signal_daemon(signal.SIGCONT)
    wait_for_main(mesh, "n1")
    data.check(mesh.nodes)
    assert get(second, new_bucket, "large") == get(second, SOME_BUCKETS[0], "large") == LARGE
    wait_until("the alerts resolve", lambda: not alerts(first).keys() & {"one-copy", "missing-copies"})
    wait_until("each file has two copies", lambda: not ok(first, "storage", "check", "--json").json["short"])


@pytest.mark.nightly
def test_each_node_stops_in_turn_and_the_first_gets_its_role_back(mesh: Cluster) -> None:
    data = filled(mesh, 2)
    first, second = mesh.nodes
    wait_for_main(mesh, "n1")
    assert "writes have one copy, on n2" in ok(first, "health", "--can-stop", "--wait").out
    first.signal_daemon(signal.SIGTERM)
    wait_until("n1 has stopped", lambda: first.pid is None)
    assert roles(second) == ("n2", True)
    data.check([second])
    start([first])
    wait_for_main(mesh, "n1")
    said = ok(second, "down").err
    assert NO_QUORUM not in said and "writes have one copy, on n1" in said
    assert roles(first) == ("n1", True)
    data.check([first])
    start([second])
    wait_for_main(mesh, "n1")
    data.check(mesh.nodes)


@pytest.mark.nightly
def test_the_owner_chooses_the_main_node_or_the_waiting(mesh: Cluster) -> None:
    data = filled(mesh, 2)
    first, second = mesh.nodes
    assert "not found" in first.run("nodes", "main", "nobody").err
    assert ok(first, "nodes", "main", "n2").out == "the main node is n2, which continues alone if n1 is lost\n"
    first.destroy()
    data.check([second])
    assert "while it is away" in second.run("nodes", "main", "n1").err
    assert "cannot make writes wait for n1 while it is away" in second.run("nodes", "main", "--wait-for-both").err
    assert "the main node is n2, alone until n1 is back" in ok(second, "nodes", "main").out
    start([first])
    wait_for_main(mesh, "n2")
    assert "writes wait for both" in ok(first, "nodes", "main", "--wait-for-both").out
    first.destroy()
    wait_until("no quorum", lambda: not second.status()["quorum"]["has_quorum"])
    assert "no quorum" in second.run("nodes", "label", "n2", "a=b").err
    start([first])
    wait_for_voters(mesh.nodes)
    assert "the main node is n2" in ok(first, "nodes", "main", "--continue-alone").out
    data.check(mesh.nodes)


@pytest.mark.nightly
def test_two_nodes_grow_to_three_and_shrink_again(mesh: Cluster) -> None:
    data = filled(mesh, 2)
    first, second = mesh.nodes
    third = mesh.add()
    wait_for_voters(mesh.nodes)
    assert roles(first) is None
    first.destroy()
    data.check([second, third])
    assert roles(second) is None and second.status()["tolerance"]["can_lose"] == []
    ok(second, "nodes", "replace", "n1", "--yes")
    mesh.nodes.remove(first)
    wait_for_main(mesh, "n2")
    third.destroy()
    data.check([second])
    ok(second, "nodes", "replace", "n3", "--yes")
    assert roles(second) is None
    data.check([second])


def take_snapshot(node: Daemon) -> dict[Path, bytes]:
    node.signal_daemon(signal.SIGSTOP)
    snapshot = {path: path.read_bytes() for path in node.home.rglob("*") if path.is_file()}
    node.signal_daemon(signal.SIGCONT)
    return snapshot


def roll_back(node: Daemon, snapshot: dict[Path, bytes]) -> None:
    for path in [path for path in node.home.rglob("*") if path.is_file()]:  # in place, like a snapshot of the disk
        if path not in snapshot:
            path.unlink()
        elif path.read_bytes() != snapshot[path]:
            with path.open("r+b") as file:
                file.write(snapshot[path])
                file.truncate()


@pytest.mark.nightly
def test_a_second_node_keeps_the_rows_that_a_rolled_back_main_node_has_lost(mesh: Cluster) -> None:
    first, second = mesh.start(2)
    execute(first, "CREATE TABLE notes (id int PRIMARY KEY)")
    mesh.wait_applied()
    snapshot = take_snapshot(first)
    wait_for_main(mesh, "n1")
    for number in range(20):
        execute(first, f"INSERT INTO notes VALUES ({number})")
    mesh.wait_applied()
    first.destroy()
    second.signal_daemon(signal.SIGTERM)
    wait_until("n2 has stopped", lambda: second.pid is None)
    roll_back(first, snapshot)
    start([first])
    assert execute(first, "SELECT count(*) FROM notes") == (0,)
    second.up()
    wait_until("n2 stops", lambda: second.pid is None)
    assert "changes that the main node has lost" in Home(second.home).daemon_log.read_text()
    assert "n2 has stopped" in wait_until("the alert opens", lambda: alerts(first).get("newer-data"))
    mesh_id = first.status()["mesh"]["id"]
    first.destroy()
    start([second])
    ok(second, "recover", "--yes", mesh_id)
    assert execute(second, "SELECT count(*) FROM notes") == (20,)


@pytest.mark.nightly
def test_two_nodes_do_not_both_stay_alone_after_a_planned_stop_and_a_rollback(mesh: Cluster) -> None:
    first, second = mesh.start(2)
    execute(first, "CREATE TABLE notes (id int PRIMARY KEY)")
    wait_for_main(mesh, "n1")
    snapshot = take_snapshot(first)
    execute(first, "INSERT INTO notes VALUES (0)")  # the pause may have caused an election
    wait_for_main(mesh, "n1")
    first.signal_daemon(signal.SIGTERM)
    wait_until("n1 has stopped", lambda: first.pid is None)
    execute(second, "INSERT INTO notes VALUES (1)")
    second.signal_daemon(signal.SIGSTOP)  # as if the network were down when n1 starts
    roll_back(first, snapshot)
    start([first])
    execute(first, "INSERT INTO notes VALUES (2)")
    second.signal_daemon(signal.SIGCONT)
    wait_until("n2 stops", lambda: second.pid is None)
    assert "changes that the main node has lost" in Home(second.home).daemon_log.read_text()
    assert "n2 has stopped" in wait_until("the alert opens", lambda: alerts(first).get("newer-data"))
    first.destroy()
    start([second])
    ok(second, "nodes", "replace", "n1", "--yes")
    assert execute(second, "SELECT sum(id) FROM notes") == (1,)
