"""One large COPY on three nodes, through a follower, with little memory: all rows are stored or none."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import psycopg
import pytest

from tests.e2e.bulk import COLUMNS, CUSTOMERS, ORDERS, order_lines, peaks_of
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.tiers import sized

ROWS = sized(40_000, full=2_000_000)

LIMITS = sized("sql_memory_mib = 200", full="")

PEAK_MIB_MAX = 256

Connection = psycopg.Connection[Any]


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster(tmp_path_factory.mktemp("copy")) as made:
        for name in ("n1", "n2", "n3"):
            (made.folder / name).mkdir(mode=0o711)
            (made.folder / name / "freecloud.toml").write_text(f"[limits]\n{LIMITS}\n")
        made.start(3)
        yield made


def connect(node: Daemon) -> Connection:
    return psycopg.connect(node.run("db", "url").out.strip(), autocommit=True)


@pytest.fixture
def follower(mesh: Cluster) -> Iterator[Connection]:
    leader = mesh.leader()
    with connect(next(node for node in mesh.nodes if node is not leader)) as connection:
        connection.execute("DROP TABLE IF EXISTS orders, customers")
        yield connection
        peaks = [peaks_of(node) for node in mesh.nodes]
    assert 0 < max(max(each.daemon, each.sql, each.worker) for each in peaks) < PEAK_MIB_MAX, peaks


def copy(connection: Connection, last: bytes = b"") -> None:
    with connection.cursor().copy("COPY orders FROM STDIN (FORMAT csv)") as sent:
        for block in order_lines(ROWS):
            sent.write(block)
        sent.write(last)


def assert_on_all_nodes(mesh: Cluster, count: int) -> None:
    for node in mesh.nodes:
        with connect(node) as connection:

            def stored(connection: Connection = connection) -> tuple[Any, ...] | None:
                try:
                    return connection.execute("SELECT count(*), coalesce(sum(id), 0) FROM orders").fetchone()
                except psycopg.OperationalError:  # a read times out while the node applies the commit
                    return None

            assert wait_until(f"{node.name} answers", stored, limit_s=300) == (count, count * (count - 1) // 2)


@pytest.mark.nightly
@pytest.mark.deadline(1800)
def test_a_copy_is_stored_on_all_nodes(mesh: Cluster, follower: Connection) -> None:
    follower.execute(ORDERS)
    copy(follower)
    assert_on_all_nodes(mesh, ROWS)


@pytest.mark.nightly
@pytest.mark.deadline(1800)
def test_a_restore_in_one_transaction_adds_its_keys_after_the_rows(mesh: Cluster, follower: Connection) -> None:
    with follower.transaction():
        follower.execute(f"CREATE TABLE orders ({COLUMNS}); CREATE TABLE customers (id int)")
        with follower.cursor().copy("COPY customers FROM STDIN") as sent:
            sent.write("".join(f"{number}\n" for number in range(CUSTOMERS)))
        copy(follower)
        follower.execute("ALTER TABLE customers ADD PRIMARY KEY (id)")
        follower.execute("ALTER TABLE orders ADD PRIMARY KEY (id)")
        follower.execute("CREATE INDEX ON orders (cust)")
        follower.execute("ALTER TABLE orders ADD FOREIGN KEY (cust) REFERENCES customers")
    assert_on_all_nodes(mesh, ROWS)


@pytest.mark.nightly
@pytest.mark.deadline(1800)
def test_the_rows_come_back_from_the_worker_for_a_schema_change(mesh: Cluster, follower: Connection) -> None:
    follower.execute(ORDERS)
    with follower.transaction():
        copy(follower)
        follower.execute("CREATE TABLE customers (id int)")
    assert_on_all_nodes(mesh, ROWS)


@pytest.mark.nightly
@pytest.mark.deadline(1800)
def test_a_duplicate_key_in_the_last_line_stores_nothing(mesh: Cluster, follower: Connection) -> None:
    follower.execute(ORDERS)
    with pytest.raises(psycopg.errors.UniqueViolation, match=r"\(id\)=\(7\)"):
        copy(follower, b"7,1,2024-03-04,1.00,s,again\n")
    assert_on_all_nodes(mesh, 0)
