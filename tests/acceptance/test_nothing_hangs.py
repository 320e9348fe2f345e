"""Without a quorum, or without a replica for PostgreSQL, an app's threads get an error in time and stay free."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import count
from threading import Event

import psycopg
import pytest

from bench.meshes import scratch
from tests.e2e import bank_clients
from tests.e2e.cluster import wait_until
from tests.e2e.managed_postgres import PATH, connect, postgres_cluster, wait_for_copies
from tests.e2e.postgres_clients import Session, frozen, processes_of
from tests.e2e.s3 import create_key, s3_client

pytestmark = [pytest.mark.default_timing, pytest.mark.deadline(600)]

FIRST_S, LATER_S = 15.0, 5.0
"""The bounds on a busy machine. On a quiet one, the first error takes under 10 s, and later ones under 1 s."""

NO_REPLICA = "no replica acknowledges commits"


@pytest.fixture(scope="module")
def shared_mesh():
    with scratch() as folder, postgres_cluster(folder, 3) as made:
        yield made


@pytest.fixture
def chain(shared_mesh):
    return wait_for_copies(shared_mesh, 3)


class Pool:
    """Threads that each write to one of two rows and log the attempt, and reconnect when a connection is lost."""

    def __init__(self, connects: list[Callable[[], psycopg.Connection]]) -> None:
        self._stop, self._threads, self._numbers = Event(), ThreadPoolExecutor(len(connects)), count()
        self.outcomes: dict[int, psycopg.Error | None] = {}
        self.latest: list[psycopg.Error | str] = [""] * len(connects)
        self.longest_s = 0.0
        with connects[0]() as connection:
            connection.execute("DROP TABLE IF EXISTS stock, sales")
            connection.execute("CREATE TABLE stock (id int PRIMARY KEY, sold int); CREATE TABLE sales (id int)")
            connection.execute("INSERT INTO stock VALUES (0, 0), (1, 0)")
        self._running = [self._threads.submit(self._work, *each) for each in enumerate(connects)]

    def __enter__(self) -> Pool:
        return self

    def __exit__(self, *details: object) -> None:
        self._stop.set()
        self._threads.shutdown(wait=details[0] is None)
        if details[0] is None:
            for each in self._running:
                each.result()

    def wait_for(self, text: str, limit_s: float = 60.0) -> None:
        def all_say_it() -> bool:
            assert all(text in str(each) for each in self.latest), self.latest
            return True

        wait_until(f"every thread has got {text!r}", all_say_it, limit_s)

    def check_rows(self, connection: psycopg.Connection) -> None:
        """Check that every success is stored, that no refused write is, and that none is stored twice."""
        stored = [number for (number,) in connection.execute("SELECT id FROM sales")]
        succeeded = {number for number, error in self.outcomes.items() if error is None}
        unknown = {number for number, error in self.outcomes.items() if error and error.sqlstate in ("08006", "08007")}
        assert succeeded <= set(stored) <= succeeded | unknown
        assert connection.execute("SELECT sum(sold) FROM stock").fetchone() == (len(set(stored)),) == (len(stored),)

    def _work(self, thread: int, open_connection: Callable[[], psycopg.Connection]) -> None:
        connection = None
        while not self._stop.wait(0.2):
            number, began, failure = next(self._numbers), time.monotonic(), None
            try:
                if connection is None or connection.closed:
                    connection = open_connection()
                    connection.read_only = False if thread % 2 else None  # BEGIN READ WRITE, as with Go's lib/pq
                with connection.transaction():
                    connection.execute("UPDATE stock SET sold = sold + 1 WHERE id = %s", (thread % 2,))
                    connection.execute("INSERT INTO sales VALUES (%s)", (number,))
            except psycopg.Error as error:
                failure = error
            self.outcomes[number], self.latest[thread] = failure, failure or "committed"
            self.longest_s = max(self.longest_s, time.monotonic() - began)
        if connection is not None:
            connection.close()


def refusal(call: Callable[[], object], limit_s: float) -> str:
    began = time.monotonic()
    with pytest.raises(Exception) as raised:
        call()
    assert time.monotonic() - began < limit_s, raised.value
    return str(raised.value)


@pytest.mark.nightly
def test_a_primary_without_a_replica_frees_its_clients_and_serves_reads(chain):
    primary, standby, _ = chain
    nodes = primary, standby
    with Pool([partial(connect, node) for node in nodes for _ in range(5)]) as pool, ExitStack() as stack:
        pool.wait_for("committed")
        readers = [stack.enter_context(connect(node)) for node in nodes]
        readers[0].execute("CREATE TABLE hidden (id int)")
        writers = [stack.enter_context(connect(node)) for node in nodes]
        with ThreadPoolExecutor() as threads, frozen(*chain[1:]):
            for insert in [threads.submit(each.execute, "INSERT INTO hidden VALUES (1)") for each in writers]:
                error = insert.exception(FIRST_S)
                assert (error.sqlstate, NO_REPLICA in str(error)) == ("08007", True)
            pool.wait_for("PostgreSQL accepts no writes, because " + NO_REPLICA)
            for node, reader in zip(nodes, readers, strict=True):
                assert reader.execute("TABLE hidden").fetchall() == []
                with connect(node) as new:
                    assert NO_REPLICA in refusal(partial(new.execute, "DELETE FROM hidden"), LATER_S)
                    assert new.execute("TABLE hidden").fetchall() == []
            assert NO_REPLICA in standby.run("db", "query", "--database", "first", "DELETE FROM hidden").err
            commits = [
                title for title in processes_of(primary).values() if "app_first" in title and "waiting for" in title
            ]
            assert len(commits) <= 4, "a refused write must not reach its commit"
        pool.wait_for("committed")
        assert readers[1].execute("TABLE hidden").fetchall() == [(1,), (1,)]
    assert pool.longest_s < FIRST_S
    with connect(primary) as connection:
        pool.check_rows(connection)


@pytest.mark.nightly
@pytest.mark.parametrize("place", [0, 1], ids=["own node", "other node"])
def test_a_database_with_a_cancelled_commit_refuses_its_clients_until_a_replica_returns(chain, place):
    node, table = chain[place], f"cancelled_{place}"
    with connect(node) as reader, ExitStack() as stack:
        reader.execute(f"CREATE TABLE {table} (id int)")
        writer = Session(node)
        stack.callback(writer.close)
        with frozen(*chain[1:]):
            writer.send(f"INSERT INTO {table} VALUES (1)")  # noqa: S608
            wait_until("the commit waits", lambda: any("waiting for" in t for t in processes_of(chain[0]).values()))
            writer.interrupt("cancel request", writer, FIRST_S)
            wait_until(
                "it has stopped", lambda: not any("INSERT waiting" in t for t in processes_of(chain[0]).values())
            )
            assert "lost the connection" in refusal(partial(reader.execute, f"TABLE {table}"), FIRST_S)
            assert NO_REPLICA in refusal(partial(connect, node), LATER_S)
            with pytest.raises(psycopg.OperationalError):
                writer.answer(LATER_S)

    def rows() -> list[tuple[int]]:
        try:
            with connect(node) as connection:
                return connection.execute(f"TABLE {table}").fetchall()
        except psycopg.OperationalError:
            return []

    assert wait_until("the database answers", rows) == [(1,)]


@pytest.mark.nightly
def test_a_command_that_changes_postgres_ends_while_no_replica_answers(chain):
    with frozen(*chain[1:]):
        create = partial(chain[1].client.post, PATH + "/databases", {"name": "second"})
        assert NO_REPLICA in refusal(create, FIRST_S)
    done = chain[1].run("db", "postgres", "create", "second")
    assert done.status == 0, done.err


def test_a_node_without_a_quorum_refuses_every_write_and_recovers(shared_mesh, chain):
    node, *others = chain
    s3 = s3_client(node, create_key(node, "shop"), retries={"total_max_attempts": 1})
    requests = {
        "SQL over HTTP": partial(node.client.post, "/v1/db/query", {"sql": "DELETE FROM sales WHERE id < 0"}),
        "advisory lock": partial(node.client.post, "/v1/db/query", {"sql": "SELECT pg_advisory_xact_lock(1)"}),
        "secret": partial(node.client.call, "PUT", "/v1/secrets/key", body={"value": "text"}),
        "upload": partial(node.client.call, "PUT", "/v1/buckets/shop/a", body={}),
        "S3 upload": partial(s3.put_object, Bucket="shop", Key="b", Body=b"b"),
        "S3 deletion": partial(s3.delete_object, Bucket="shop", Key="c"),
        "PostgreSQL login": lambda: connect(node).close(),
    }
    with Pool([partial(bank_clients.connect, node)] * 6) as built_in, Pool([partial(connect, node)] * 6) as managed:
        for pool in (built_in, managed):
            pool.wait_for("committed")
        with ExitStack() as stack:
            for other in others:
                other.signal_daemon(signal.SIGSTOP)
                stack.callback(other.signal_daemon, signal.SIGCONT)
            for pool in (built_in, managed):
                pool.wait_for("no quorum: 1 of 3 voters")
            for name, request in requests.items():
                assert "no quorum" in refusal(request, LATER_S), name
            longest_s = max(built_in.longest_s, managed.longest_s)
        for pool in (built_in, managed):
            pool.wait_for("committed")
    assert longest_s < FIRST_S
    for request in requests.values():
        request()
    for pool, open_connection in ((built_in, bank_clients.connect), (managed, connect)):
        with open_connection(node) as connection:
            pool.check_rows(connection)


@pytest.mark.nightly
def test_the_second_of_two_nodes_frees_its_clients_when_the_main_node_is_lost():
    with scratch() as folder, postgres_cluster(folder, 2) as mesh:
        main, second = mesh.nodes
        assert wait_for_copies(mesh, 2)[0] is main
        with (
            Pool([partial(bank_clients.connect, second)] * 4) as built_in,
            Pool([partial(connect, second)] * 4) as managed,
        ):
            for pool in (built_in, managed):
                pool.wait_for("committed")
            main.destroy()
            for pool in (built_in, managed):
                pool.wait_for("no quorum: 1 of 2 voters")
        assert max(built_in.longest_s, managed.longest_s) < FIRST_S
