"""Advisory locks on a real mesh of three nodes."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing
from itertools import count

import psycopg
import pytest

from bench.meshes import scratch
from tests.acceptance.test_sql_guarantees import DONE, told, value
from tests.acceptance.test_sql_locks import leader_first
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import WAIT_S, Cluster, Daemon, cluster, wait_until

WAITERS = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = {} AND NOT granted"


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    with scratch() as folder, cluster(folder) as made:
        made.start(3)
        with connect(made.nodes[0]) as client:
            client.execute("CREATE TABLE counter (n int); INSERT INTO counter VALUES (0); CREATE TABLE notes (n int)")
        yield made


@pytest.mark.nightly
def test_sessions_of_all_nodes_take_turns(mesh: Cluster) -> None:
    def increment(node: Daemon) -> None:
        with closing(connect(node)) as client:
            for _ in range(30):
                client.execute("SELECT pg_advisory_lock(hashtext('counter'))")
                client.execute("UPDATE counter SET n = %s", (value(client, "SELECT n + 1 FROM counter"),))
                assert value(client, "SELECT pg_advisory_unlock(hashtext('counter'))")

    with connect(mesh.nodes[0]) as client, ThreadPoolExecutor(6) as threads:
        client.execute("UPDATE counter SET n = 0")
        list(threads.map(increment, 2 * mesh.nodes))
        assert value(client, "SELECT n FROM counter") == 180


def test_a_killed_leader_ends_the_holder_and_the_waiter_gets_the_lock(mesh: Cluster) -> None:
    keys = count(1)

    def hold_and_wait() -> tuple[Daemon, psycopg.Connection, Future[None]]:
        (leader, one, other), key = leader_first(mesh), next(keys)
        holder, waiter = connect(one), connect(other)
        clients.callback(holder.close)
        clients.callback(waiter.close)
        assert value(holder, f"SELECT pg_try_advisory_lock({key})") is True
        assert value(waiter, f"SELECT pg_try_advisory_lock({key})") is False
        assert told(holder, "BEGIN; INSERT INTO notes VALUES (1)") == DONE
        threads = ThreadPoolExecutor(1)
        answer = threads.submit(lock_despite_elections, waiter, key)
        threads.shutdown(wait=False)  # if it hangs, it ends with the mesh
        wait_until("the wait", lambda: value(holder, WAITERS.format(key)) == 1, poll_s=0.02)
        return leader, holder, answer

    with ExitStack() as clients:
        leader, holder, answer = hold_and_wait()
        leader.kill_daemon()
        answer.result(3 * WAIT_S)
        with pytest.raises(psycopg.Error):
            holder.execute("COMMIT")

    with connect(mesh.leader()) as client:
        assert value(client, "SELECT count(*) FROM notes") == 0


def lock_despite_elections(client: psycopg.Connection, key: int) -> None:
    """Repeat the request while the mesh has no leader, which can take long on a busy machine."""
    wait_until("the lock", lambda: told(client, f"SELECT pg_advisory_lock({key})") == DONE, 2 * WAIT_S)
