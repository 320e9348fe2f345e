"""Claim: a query on one shard has a p99 under 50 ms, and an aggregate or top-k over 100,000 rows under 200 ms.

Five nodes hold the table, so the queried node lacks two fifths of it. One psycopg client sends the queries in turn, at
the leader and then at a follower. The baseline is an unsharded table with the same rows in the same mesh. The parts:

    loopback    100,000 rows
    distant     the same with a 20 ms round trip between any two nodes, in network namespaces
    large       1,000,000 rows on loopback, with the peak memory of the queried node
    keys        reads and inserts by key and bulk loads on three nodes, also beside CockroachDB (`bench.sharding_keys`)
    keys-large  the same with 1,000,000 rows
    writes      pgbench on three nodes: unsharded tables before and after a sharded one exists, then sharded tables
"""

from __future__ import annotations

import random
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from bench import sql
from bench.harness import Claim, Figure, Peer, Run, main
from bench.meshes import leader_of, mesh, pid_of, scratch
from bench.processes import processes, pss_mib, tree
from bench.samples import NotMeasuredError, median, tail
from bench.sharding_keys import COLUMNS, PEER, insert_rows, measure_keys
from bench.sql_distance import distant_mesh, writer
from bench.sql_nodes import PLACES
from tests.e2e.bank_clients import Connection, connect
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.shards import SETTLE_S, stored, wait_placed

NODES = 5
ROWS = 100_000

QUERIES = (
    ("one shard", "SELECT * FROM {} WHERE id = %(id)s", 0.05),
    ("aggregate", "SELECT region, count(*), sum(amount), avg(amount) FROM {} GROUP BY region ORDER BY region", 0.2),
    ("top-k", "SELECT id, amount FROM {} ORDER BY amount DESC, id LIMIT 10", 0.2),
)
DISTINCT = "SELECT count(DISTINCT amount) FROM {}"
"""All values differ, so the asking node receives one for each row."""

REWRITE = "UPDATE sharded SET amount = amount WHERE id = %s"
"""It commits a new version of the row, and both tables keep the same values."""

SHARD_KEYS = {"pgbench_accounts": "aid", "pgbench_tellers": "tid", "pgbench_branches": "bid", "written": "id"}
CLIENTS = 16


def measure(run: Run) -> None:
    for part, rows in (("loopback", ROWS), ("large", 10 * ROWS)):
        if part in run.parts:
            with scratch() as folder, mesh(folder, NODES) as ours:
                _measure_reads(run, part, ours, rows)
    if "distant" in run.parts:
        with scratch() as folder, distant_mesh(folder, NODES) as ours:
            _measure_reads(run, "distant", ours, ROWS)
    is_full = run.count >= CLAIM.full
    for part, rows in (("keys", ROWS), ("keys-large", 10 * ROWS)):
        if part in run.parts:
            measure_keys(run, rows if is_full else rows // 10, seconds=6 if is_full else 1)
    if "writes" in run.parts:
        with scratch() as folder, mesh(folder, 3) as ours:
            _measure_writes(run, folder, ours)


def _measure_reads(run: Run, part: str, ours: Cluster, rows: int) -> None:
    run.note(f"{part}: loading {rows} rows")
    leader = leader_of(ours)
    with connect(leader) as connection:
        connection.execute(f"CREATE TABLE whole {COLUMNS}; CREATE TABLE sharded {COLUMNS} WITH (shard_key = id)")
        for table in ("whole", "sharded"):
            insert_rows(connection, table, rows)
    wait_placed(leader, ours.nodes)
    for place in PLACES:
        leader = leader_of(ours)
        asker = next(node for node in ours.nodes if (node is leader) == (place == PLACES[0]))
        _measure_queries(run, f"{part}, {place}", asker, leader, rows)


def _measure_queries(run: Run, where: str, asker: Daemon, leader: Daemon, rows: int) -> None:
    _, by_key, by_key_target = QUERIES[0]
    with connect(asker) as connection, _peak_memory(asker) as peak:
        for name, text, target in QUERIES:
            run.note(f"{where}: {name}")
            has_target = rows == ROWS or text == by_key
            _compare(run, f"{where}, {name}", connection, text, rows, run.count, target if has_target else None)
        _compare(run, f"{where}, distinct values", connection, DISTINCT, rows, 3, None)
        with writer(leader, REWRITE):
            name = f"{where}, one shard beside a writer"
            _compare(run, name, connection, by_key, rows, 5 * run.count, by_key_target)
        wait_until("an empty buffer", lambda: not stored(leader).marks, SETTLE_S)
        connection.execute("SET freecloud.read_level = local")
        _compare(run, f"{where}, one shard at read level local", connection, by_key, rows, run.count, None)
    run.figure(Figure(f"{where}, memory of the asking node", max(peak), "MiB", "peak PSS of all its processes"))


def _compare(
    run: Run, name: str, connection: Connection, text: str, rows: int, count: int, target: float | None
) -> None:
    """Time a query on both tables in turn, and check that their answers are equal."""
    rng = random.Random(rows)
    taken: dict[str, list[float]] = {"sharded": [], "whole": []}
    for _ in range(count + 1):
        parameters, answers = {"id": rng.randint(1, rows)}, []
        for table, seconds in taken.items():
            began = time.perf_counter()
            answers.append(connection.execute(text.format(table).encode(), parameters).fetchall())
            seconds.append(time.perf_counter() - began)
        if answers[0] != answers[1] or not answers[0]:
            raise NotMeasuredError(f"{name}: the sharded table returned {answers[0]}, the whole one {answers[1]}")
    sharded, whole = taken["sharded"][1:], taken["whole"][1:]  # the first round plans the query
    basis, slowest = tail(sharded)
    run.figure(Figure(name, slowest, "s", basis, target, Peer(PEER, tail(whole)[1])))
    run.medians(name, sharded, peer=(PEER, whole))


@contextmanager
def _peak_memory(node: Daemon) -> Iterator[Sequence[float]]:
    """Sample the memory of a node's processes twice a second."""
    samples: list[float] = []
    done, daemon = threading.Event(), pid_of(node)

    def sample() -> None:
        while not done.wait(0.5 if samples else 0):
            with suppress(OSError, NotMeasuredError):  # a worker has just exited
                samples.append(sum(map(pss_mib, tree(processes(), daemon, node.home))))

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield samples
    finally:
        done.set()
        sampler.join()


def _measure_writes(run: Run, folder: Path, ours: Cluster) -> None:
    def rates(stage: str, change: str) -> list[float]:
        run.note(f"writes: {stage}")
        leader = leader_of(ours)
        with connect(leader) as connection:
            connection.execute(change.encode())
        if "shard_key" in change:
            wait_placed(leader, ours.nodes)
        url = leader.run("db", "url").out.strip()
        return [median([sql.pgbench(folder, load, CLIENTS, url)() for _ in range(3)]) for load in sql.LOADS]

    before = rates("before", sql.TABLES)
    after = rates("after", "CREATE TABLE other (id int PRIMARY KEY) WITH (shard_key = id)")
    sharded = rates(
        "sharded", ";".join(f"ALTER TABLE {one} SET (shard_key = {key})" for one, key in SHARD_KEYS.items())
    )
    for name, measured in (("whole tables beside a sharded one", after), ("sharded tables", sharded)):
        for load, rate, earlier in zip(sql.LOADS, measured, before, strict=True):
            peer = Peer("whole tables before", earlier)
            run.figure(Figure(f"{load.name}, {CLIENTS} clients, {name}", rate, "a second", "median of 3", peer=peer))


PARTS = ("loopback", "distant", "large", "keys", "keys-large", "writes")
CLAIM = Claim("sharding", __doc__ or "", measure, smoke=10, full=100, realtime=False, parts=PARTS)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
