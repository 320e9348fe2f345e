"""Locks of SQL hold across three real daemons, and lapse when one of them dies."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.acceptance.test_released_mesh import upgrade, use_released_version
from tests.acceptance.test_sql_guarantees import DONE, needs_programs, told, value
from tests.e2e.bank_clients import Connection, connect
from tests.e2e.cluster import WAIT_S, Cluster, Daemon, cluster, wait_until
from tests.e2e.pgbench import open_branches, pgbench, unbalanced
from tests.old_versions import FOURTH_RELEASE

ADD = "UPDATE counts SET n = n + 1"
ROWS = 5000
"""The worker changes so many."""


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    with scratch() as folder, cluster(folder) as made:
        made.start(3)
        with connect(made.nodes[0]) as client:
            client.execute("CREATE TABLE counts (id text PRIMARY KEY, n int)")
            client.execute("INSERT INTO counts SELECT generate_series(1, %s)::text, 0", (ROWS,))
        yield made


def leader_first(mesh: Cluster) -> list[Daemon]:
    leader = mesh.leader()
    return sorted((node for node in mesh.nodes if node.pid is not None), key=lambda node: node is not leader)


def succeed(client: Connection, text: str) -> None:
    assert told(client, text) == DONE, text


def waiting(node: Daemon, text: str) -> Future[str]:
    """The SQLSTATE of something that has begun to wait for a lock."""

    def execute() -> str:
        with closing(connect(node)) as client:
            return told(client, text)

    threads = ThreadPoolExecutor(1)
    answer = threads.submit(execute)
    threads.shutdown(wait=False)  # if it hangs it ends with the mesh
    waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'transactionid'"
    with connect(node) as client:
        wait_until("a wait", lambda: answer.done() or value(client, waits) == 1, poll_s=0.02)
    assert not answer.done(), answer.result()
    return answer


@pytest.mark.nightly
@needs_programs
def test_pgbench_through_all_nodes_at_once_has_no_failure(mesh: Cluster) -> None:
    open_branches(mesh.nodes[0])
    transfer_through_all(mesh)


@pytest.mark.nightly
@needs_programs
def test_released_nodes_share_their_locks_with_new_ones_in_both_roles(tmp_path: Path) -> None:
    with scratch() as folder, cluster(folder) as mesh:
        use_released_version(mesh, tmp_path, FOURTH_RELEASE)
        mesh.start(3)
        open_branches(mesh.nodes[0])
        old, new, last = leader_first(mesh)
        for node in (new, last):
            upgrade(node)
            mesh.settle()
        transfer_through_all(mesh)
        old.signal_daemon(signal.SIGTERM)
        wait_until("the old daemon has exited", lambda: old.pid is None)
        wait_until("a new node leads", lambda: mesh.leader() in (new, last))
        assert old.up().status == 0
        mesh.settle()
        transfer_through_all(mesh)


def transfer_through_all(mesh: Cluster) -> None:
    words = "--no-vacuum", "--protocol=prepared", "--client=2", "--transactions=20"
    with ThreadPoolExecutor(3) as threads:
        for done in threads.map(lambda node: pgbench(node, *words), mesh.nodes):
            assert "processed: 40/40" in done.stdout, done.stdout + done.stderr
    with connect(mesh.nodes[0]) as client:
        assert "branches" not in unbalanced(client)


@pytest.mark.parametrize(
    ("first", "second", "sqlstate"),
    [(f"{ADD} WHERE id = '1'", ADD, DONE), (ADD, ADD, DONE), (*["INSERT INTO counts VALUES ('new', 0)"] * 2, "23505")],
    ids=["one row", "all rows", "a key"],
)
def test_a_statement_alone_waits_for_another_node(mesh: Cluster, first: str, second: str, sqlstate: str) -> None:
    wait_for_commit(mesh, first, second, sqlstate)


def wait_for_commit(mesh: Cluster, first: str, second: str, sqlstate: str) -> None:
    *_, one, other = leader_first(mesh)
    with closing(connect(one)) as holder:
        succeed(holder, "DELETE FROM counts WHERE id = 'new'")  # of an earlier attempt
        assert [told(holder, "BEGIN"), told(holder, first)] == [DONE, DONE]
        answer = waiting(other, second)
        assert [told(holder, "COMMIT"), answer.result(WAIT_S)] == [DONE, sqlstate]


def test_all_nodes_have_their_locks_under_one_tenure(mesh: Cluster) -> None:
    for node in mesh.nodes:
        with closing(connect(node)) as holder:
            succeed(holder, "CREATE TABLE IF NOT EXISTS children (id text REFERENCES counts)")
            succeed(holder, "BEGIN; SELECT FROM counts WHERE id = '3' FOR UPDATE")
            for other in mesh.nodes:
                with connect(other) as client:
                    succeed(client, "INSERT INTO children VALUES ('4')")
                    succeed(client, "INSERT INTO children SELECT id FROM counts WHERE length(id) = 4")
            assert told(holder, "INSERT INTO children VALUES ('3'); COMMIT") == DONE


def test_nobody_waits_for_a_dead_node_nor_at_one(mesh: Cluster) -> None:
    change = "UPDATE counts SET n = -1 WHERE id = '2'"
    block = f"BEGIN; {change}; COMMIT"

    def kill_holder(place: int) -> tuple[Daemon, Future[str]]:
        nodes = leader_first(mesh)
        with closing(connect(nodes[place])) as holder:
            assert told(holder, f"BEGIN; {change}") == DONE
            answer = waiting(nodes[2], block)
            nodes[place].kill_daemon()
        return nodes[place], answer

    follower, answer = kill_holder(1)
    assert answer.result(WAIT_S) == DONE
    assert follower.up().status == 0
    _, answer = kill_holder(0)
    assert answer.result(WAIT_S) == DONE
    wait_for_commit(mesh, change, block, DONE)


def test_a_long_text_that_is_prepared_waits_for_who_retypes_its_table(mesh: Cluster) -> None:
    text = b"INSERT INTO days VALUES ($1)".replace(b" ", b" " * 10_000)

    leader, follower, *_ = leader_first(mesh)
    with closing(connect(leader)) as altering, connect(follower) as other:
        succeed(other, "DROP TABLE IF EXISTS days; CREATE TABLE days (day date)")
        other.execute("SET lock_timeout = 100")
        succeed(altering, "BEGIN; ALTER TABLE days ALTER day TYPE timestamp")
        assert b"lock timeout" in other.pgconn.prepare(b"long", text).error_message
        succeed(altering, "COMMIT")
        other.execute("RESET lock_timeout")
        other.pgconn.prepare(b"long", text)
        other.pgconn.exec_prepared(b"long", [b"2020-01-02 10:00"])
        assert value(other, "SELECT day::text FROM days") == "2020-01-02 10:00:00"
