"""Claim: a query on one shard has a p99 under 50 ms, and an aggregate or top-k over 100,000 rows under 200 ms.

Five nodes hold the table, so the queried node lacks two fifths of it. That node is a follower, and one psycopg client
sends the queries in turn. The baseline is an unsharded table with the same rows in the same mesh. The parts are:

    loopback    100,000 rows
    distant     the same with a 20 ms round trip between any two nodes, in network namespaces
    large       1,000,000 rows on loopback, with the peak memory of the queried node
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
from bench.meshes import leader_of, mesh, pid_of, scratch, unmeasured
from bench.processes import processes, pss_mib, tree
from bench.samples import NotMeasuredError, median, tail
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.internet import internet
from tests.e2e.shards import wait_placed
from tests.e2e.teller import Connection, connect

NODES = 5
ROWS = 100_000
BATCH_ROWS = 20_000
ROUND_TRIP_MS = 20
MESH_PORT = 6750
PEER = "a whole table"

COLUMNS = "(id bigint PRIMARY KEY, region int NOT NULL, amount int NOT NULL, note text)"
FILL = """INSERT INTO {} SELECT n, n %% 20, n::bigint * 7919 %% 1000003, repeat('x', 60)
    FROM generate_series(%s::int, %s::int) AS n"""

QUERIES = (
    ("one shard", "SELECT * FROM {} WHERE id = %(id)s", 0.05),
    ("aggregate", "SELECT region, count(*), sum(amount), avg(amount) FROM {} GROUP BY region ORDER BY region", 0.2),
    ("top-k", "SELECT id, amount FROM {} ORDER BY amount DESC, id LIMIT 10", 0.2),
)
DISTINCT = "SELECT count(DISTINCT amount) FROM {}"
"""All values differ, so the asking node receives one for each row."""

SHARD_KEYS = {"pgbench_accounts": "aid", "pgbench_tellers": "tid", "pgbench_branches": "bid", "written": "id"}
CLIENTS = 16


def measure(run: Run) -> None:
    for part, rows in (("loopback", ROWS), ("large", 10 * ROWS)):
        if part in run.parts:
            with scratch() as folder, mesh(folder, NODES) as ours:
                _measure_reads(run, part, ours, rows)
    if "distant" in run.parts:
        with scratch() as folder, unmeasured(), _distant_mesh(folder) as ours:
            _measure_reads(run, "distant", ours, ROWS)
    if "writes" in run.parts:
        with scratch() as folder, mesh(folder, 3) as ours:
            _measure_writes(run, folder, ours)


@contextmanager
def _distant_mesh(folder: Path) -> Iterator[Cluster]:
    with internet(folder) as net:
        for number in range(NODES):
            machine = net.machine(delay_ms=ROUND_TRIP_MS / 2)
            node = net.node(machine, f"n{number + 1}")
            flags = ("--discovery", "none", "--listen", f"{machine.address}:{MESH_PORT}")
            done = node.join(net.cluster.token(), *flags) if number else node.up(*flags)
            if done.status:
                raise NotMeasuredError(f"{node.name} did not start: {done.err}")
        net.cluster.wait_voters()
        yield net.cluster


def _measure_reads(run: Run, part: str, ours: Cluster, rows: int) -> None:
    run.note(f"{part}: loading {rows} rows")
    leader = leader_of(ours)
    with connect(leader) as connection:
        connection.execute(f"CREATE TABLE whole {COLUMNS}; CREATE TABLE sharded {COLUMNS} WITH (shard_key = id)")
        for table in ("whole", "sharded"):
            began = time.perf_counter()
            for first in range(1, rows, BATCH_ROWS):
                connection.execute(FILL.format(table).encode(), (first, first + BATCH_ROWS - 1))
            run.note(f"{part}: {table} took {time.perf_counter() - began:.1f} s")
    wait_placed(leader, ours.nodes)
    asker = next(node for node in ours.nodes if node is not leader_of(ours))
    with connect(asker) as connection, _peak_memory(asker) as peak:
        for name, text, target in QUERIES:
            run.note(f"{part}: {name}")
            _compare(run, f"{part}, {name}", connection, text, rows, run.count, target if rows == ROWS else None)
        _compare(run, f"{part}, distinct values", connection, DISTINCT, rows, 3, None)
        connection.execute("SET freecloud.read_level = local")
        _compare(run, f"{part}, one shard at read level local", connection, QUERIES[0][1], rows, run.count, None)
    run.figure(Figure(f"{part}, memory of the asking node", max(peak), "MiB", "peak PSS of all its processes"))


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
            with suppress(OSError):  # a worker has just exited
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


PARTS = ("loopback", "distant", "large", "writes")
CLAIM = Claim("sharding", __doc__ or "", measure, smoke=10, full=100, realtime=False, parts=PARTS)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
