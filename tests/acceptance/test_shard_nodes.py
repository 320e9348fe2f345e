"""Sharded tables on real nodes: rows leave the buffer, move with the nodes, and outlive their holders."""

# ruff: noqa: S608

from __future__ import annotations

import shutil
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

from consensus.layout.table import partition_of
from daemon.config.home import Home
from query.shards.keys import key_bytes, named_shard
from query.shards.snapshot import BUFFER_BYTES_MAX
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.shards import SETTLE_S, Bank, configure, holder_id, kill_amid_moves, stored, wait_placed
from tests.tiers import sized

ROWS = 2000
TOTAL = (ROWS, ROWS * (ROWS + 1) // 2)
SOAK_S = 3600


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def execute(node: Daemon, statement: str) -> tuple[int | str, ...] | None:
    """Run a statement and return its first row. It is repeated after the errors that an election causes."""

    def attempt() -> list[tuple[int | str, ...] | None] | None:
        try:
            with connect(node) as connection:
                cursor = connection.execute(statement.encode())
                return [cursor.fetchone() if cursor.description else None]
        except psycopg.Error as error:
            assert error.sqlstate not in ("40001", "57P03", "08007"), str(error)
            raise

    return wait_until(statement, attempt)[0]


def insert(node: Daemon, first: int, last: int, width: int = 10) -> None:
    rows = f"SELECT n, repeat('x', {width}) FROM generate_series({first}, {last}) n"
    execute(node, f"INSERT INTO items {rows} ON CONFLICT DO NOTHING")


def fill(node: Daemon) -> None:
    execute(node, "CREATE TABLE IF NOT EXISTS items (id int PRIMARY KEY, body text) WITH (shard_key = id)")
    insert(node, 1, ROWS)


def total(node: Daemon) -> tuple[int | str, ...] | None:
    return execute(node, "SELECT count(*), sum(id) FROM items")


def warns(node: Daemon, words: str) -> bool:
    return any(words in warning for warning in node.status()["warnings"])


def file_bytes(node: Daemon) -> int:
    return sum(path.stat().st_size for path in Home(node.home).shards.iterdir())


@pytest.mark.nightly
@pytest.mark.deadline(SOAK_S)
def test_no_acknowledged_row_is_lost_whoever_is_killed_during_moves(mesh: Cluster) -> None:
    kills = sized(5, full=50)
    outcome = kill_amid_moves(mesh, kills)
    print(f"{outcome.during_moves} kills during moves; the buffer had at most {outcome.buffer_bytes_max} bytes")
    assert outcome.mistakes == []
    assert outcome.during_moves > 0 and outcome.killed.total() == kills


@pytest.mark.nightly
@pytest.mark.deadline(SOAK_S)
def test_six_nodes_store_half_each_and_a_seventh_takes_its_share(mesh: Cluster) -> None:
    nodes = mesh.start(6)
    bank = Bank(nodes)
    fill(nodes[0])
    for first in range(ROWS + 1, 30_000, ROWS):
        insert(nodes[0], first, first + ROWS - 1, width=1000)
    wait_placed(nodes[0], nodes)
    table_bytes = 28_000 * 1000
    print("six nodes store", [file_bytes(node) for node in nodes])
    assert all(0.4 * table_bytes < file_bytes(node) < 0.9 * table_bytes for node in nodes)
    before, buffered = stored(nodes[0]), [0]
    with bank.working():
        bank.see_work()
        seventh = holder_id(mesh.add())

        def has_its_share() -> bool:
            state = stored(nodes[0])
            buffered.append(state.buffer_bytes)
            return state.counts()[seventh] > 400 and not state.incoming()

        wait_until("the seventh node has its share", has_its_share, SETTLE_S)
        bank.see_work()
    after = wait_placed(nodes[0], nodes)
    print(f"seven store {[file_bytes(node) for node in nodes]}; the buffer had at most {max(buffered)} bytes")
    assert all(after.holders(shard) - before.holders(shard) <= {seventh} for shard in range(1024))
    assert bank.mistakes() == []
    assert total(nodes[6]) == (30_000, 30_000 * 30_001 // 2)


@pytest.mark.nightly
@pytest.mark.deadline(SOAK_S)
def test_a_statement_fails_while_every_holder_of_its_shard_is_away(mesh: Cluster) -> None:
    nodes = mesh.start(6)
    fill(nodes[0])
    state = wait_placed(nodes[0], nodes)
    wait_until("five voters", lambda: len(nodes[0].status()["quorum"]["voters"]) == 5)
    voters = nodes[0].status()["quorum"]["voters"]
    holders = {key: state.holders(partition_of(key_bytes(key))) for key in range(1, ROWS)}
    (observer,) = (holder_id(node) for node in nodes if node.name not in voters)
    key = next(key for key in holders if observer in holders[key])  # so that a quorum remains
    away = [node for node in nodes if holder_id(node) in holders[key]]
    asker = next(node for node in nodes if node not in away)
    for node in away:
        node.kill_daemon()
    other = next(other for other in holders if holders[other] != holders[key])
    assert execute(asker, f"SELECT id FROM items WHERE id = {other}") == (other,)
    with connect(asker) as connection:
        for statement in ("SELECT count(*) FROM items", "SELECT * FROM items", f"DELETE FROM items WHERE id = {key}"):
            with pytest.raises(psycopg.Error) as failed:
                connection.execute(statement.encode()).fetchall()
            assert failed.value.sqlstate == "57P03" and "shard" in str(failed.value)
    wait_until("a warning", lambda: warns(asker, "no reachable copy"))
    refused = asker.run("nodes", "remove", away[0].name)
    assert refused.status != 0 and "holds shards of SQL tables that have too few copies" in refused.err
    assert away[0].up().status == 0
    assert total(asker) == TOTAL


@pytest.mark.nightly
@pytest.mark.deadline(SOAK_S)
def test_writes_outlast_a_dead_holder_and_it_gets_its_shards_back(mesh: Cluster) -> None:
    """The rows are more than the buffer takes, so the leader has to drop the holder."""
    nodes = mesh.start(3)
    fill(nodes[0])
    wait_placed(nodes[0], nodes)
    mesh.wait_voters()
    nodes[2].kill_daemon()
    last, buffered = ROWS + BUFFER_BYTES_MAX * 5 // 4 // 4000 // 500 * 500, []
    for first in range(ROWS + 1, last, 500):
        insert(nodes[0], first, first + 499, width=4000)
        buffered.append(stored(nodes[0]).buffer_bytes)
    print(f"with a dead holder the buffer had at most {max(buffered)} bytes")
    wait_placed(nodes[0], nodes[:2])
    assert nodes[2].up().status == 0
    wait_placed(nodes[0], nodes)
    nodes[0].kill_daemon()
    assert total(nodes[2]) == (last, last * (last + 1) // 2)


@pytest.mark.nightly
@pytest.mark.deadline(SOAK_S)
def test_shards_follow_growth_restarts_a_lost_file_and_a_removal(mesh: Cluster) -> None:
    configure(mesh, 4, sql_idle_s=3)
    first = mesh.add()
    fill(first)
    wait_placed(first, [first])
    for _ in range(3):
        mesh.add()
    nodes = mesh.nodes
    version = wait_placed(first, nodes).map.version
    for node in nodes:
        assert node.run("down").status == 0 and node.up().status == 0
        assert total(node) == TOTAL
    wait_until("the SQL processes end", lambda: not any(node.status()["database"]["running"] for node in nodes))
    idle = stored(first)
    assert idle.map.version == version, "a rolling restart has moved shards"
    time.sleep(5)  # no event: nothing is to happen
    assert stored(first).index == idle.index

    nodes[1].kill_daemon()
    shutil.rmtree(Home(nodes[1].home).shards)
    assert nodes[1].up().status == 0
    wait_until("the loss is noticed", lambda: stored(first).map.version != version)
    wait_placed(first, nodes)

    assert first.run("nodes", "drain", nodes[3].name, "--wait").status == 0
    assert holder_id(nodes[3]) not in wait_placed(first, nodes[:3]).counts()
    removed = first.run("nodes", "remove", nodes[3].name)
    assert removed.status == 0, removed.err
    assert total(nodes[1]) == TOTAL


@pytest.mark.nightly
@pytest.mark.deadline(SOAK_S)
def test_the_survivor_of_a_lost_majority_recovers_all_rows(mesh: Cluster) -> None:
    nodes = mesh.start(3)
    fill(nodes[0])
    mesh.wait_voters()
    wait_placed(nodes[0], nodes)
    survivor = mesh.leader()
    lost = [node for node in nodes if node is not survivor]
    for node in lost:
        node.kill_daemon()
    mesh_id = survivor.status()["mesh"]["id"]
    wait_until("the mesh is recovered", lambda: survivor.run("recover", "--yes", mesh_id).status == 0)
    insert(survivor, 0, 0)
    assert total(survivor) == (ROWS + 1, TOTAL[1])
    for node in lost:
        assert node.up().status == 0
    wait_placed(survivor, nodes)
    assert [total(node) for node in nodes] == [(ROWS + 1, TOTAL[1])] * 3


@pytest.mark.nightly
@pytest.mark.deadline(SOAK_S)
def test_the_last_copy_of_a_shard_outlives_a_reset_of_its_nodes_raft_state(mesh: Cluster) -> None:
    first, _, holder = nodes = mesh.start(3)
    sharding = 'shard_by = directory, shard_key = land, shard_map = \'{"fr": "fr"}\''
    execute(first, f"CREATE TABLE items (id int, land text NOT NULL) WITH ({sharding})")
    mesh.wait_voters()
    wait_placed(first, nodes)
    assert first.run("db", "shards", "pin", "fr", "--on", holder.name).status == 0
    wait_until("the shard has moved", lambda: stored(first).holders(named_shard("fr")) == {holder_id(holder)})
    execute(first, "INSERT INTO items SELECT n, 'fr' FROM generate_series(1, 100) n")
    wait_placed(first, nodes)
    holder.kill_daemon()
    with min(Home(holder.home).log.iterdir()).open("r+b") as segment:
        segment.seek(20)
        segment.write(b"damaged!")
    assert holder.up().status == 0
    assert any((holder.home / "lost+found").iterdir())
    assert [total(node) for node in nodes] == [(100, 5050)] * 3
