"""The parts of `bench.sharding` that compare statements by key, and bulk loads, with a whole table and CockroachDB.

The mesh has three nodes, so each has a copy of every shard. Samples alternate between the tables, and the buffer is
drained after each one, so that work for the sharded table does not slow the whole one. CockroachDB runs afterwards, on
three nodes of its own.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import product
from pathlib import Path

import psycopg

from bench.cockroach import CockroachCluster, missing_cockroach
from bench.harness import Figure, Peer, Run, alternate
from bench.meshes import leader_of, mesh, scratch
from bench.samples import MEDIAN_SAMPLES_MIN, median
from bench.sql import Load, pgbench
from bench.sql_nodes import PLACES, report_peaks, urls_of
from tests.e2e.bank_clients import Connection, connect
from tests.e2e.cluster import Cluster
from tests.e2e.shards import wait_placed

PEER = "a whole table"
TABLES = {"sharded": "WITH (shard_key = id)", "whole": ""}
COLUMNS = "(id bigserial PRIMARY KEY, region int NOT NULL, amount int NOT NULL, note text)"
BATCH_ROWS = 20_000
CLIENTS = (1, 16)

WARM_UP = f"INSERT INTO {{}} SELECT -n, 0, 0 FROM generate_series(1, {BATCH_ROWS}) n"
"""It starts the worker process, and gives the holders rows: the keys of an empty table would need no check."""

SCRIPTS = {
    "reads": "\\set id random(1, {rows})\nSELECT amount FROM {table} WHERE id = :id;",
    "inserts": "INSERT INTO {table} (region, amount, note) VALUES (:client_id, 1, 'a short note');",
}
KEY_SHARE, BULK_SHARE = 0.5, 0.33
"""The targets, as shares of a whole table's rate."""

Rates = dict[tuple[str, int, str], float]
"""By script, clients and place."""


def insert_rows(connection: Connection, table: str, rows: int) -> None:
    for first, last in _batches(rows):
        values = "n, n % 20, n::bigint * 7919 % 1000003, repeat('x', 60)"
        connection.execute(f"INSERT INTO {table} SELECT {values} FROM generate_series({first}, {last}) g(n)".encode())


def _copy_rows(connection: Connection, table: str, rows: int) -> None:
    for first, last in _batches(rows):
        with connection.cursor().copy(f"COPY {table} FROM STDIN".encode()) as copy:
            copy.write("".join([f"{n}\t{n % 20}\t{n * 7919 % 1000003}\t{'x' * 60}\n" for n in range(first, last + 1)]))


def _batches(rows: int) -> Iterator[tuple[int, int]]:
    return ((first, min(first + BATCH_ROWS - 1, rows)) for first in range(1, rows + 1, BATCH_ROWS))


def measure_keys(run: Run, rows: int, seconds: int) -> None:
    with scratch() as folder, mesh(folder, 3) as ours:
        with connect(leader_of(ours)) as connection:
            for table, options in TABLES.items():
                connection.execute(f"CREATE TABLE {table} {COLUMNS} {options}".encode())
                connection.execute(f"SELECT setval('{table}_id_seq', {rows})".encode())
        _measure_loads(run, ours, rows)
        rates = _measure_statements(run, folder, ours, rows, seconds)
        report_peaks(run, f"{rows:,} rows", ours)
    if why := missing_cockroach():
        run.skip(why)
    else:
        _measure_cockroach(run, rates, rows, seconds)


def _drain(ours: Cluster) -> None:
    wait_placed(leader_of(ours), ours.nodes)


def _measure_loads(run: Run, ours: Cluster, rows: int) -> None:
    for (kind, load), place in product((("INSERT", insert_rows), ("COPY", _copy_rows)), PLACES):
        name, rates = f"{kind} of {rows:,} rows, {place}", {}
        run.note(name)
        for table in TABLES:
            with psycopg.connect(urls_of(ours)[PLACES.index(place)], autocommit=True) as connection:
                connection.execute(f"TRUNCATE {table}".encode())
                connection.execute(WARM_UP.format(table).encode())
                _drain(ours)
                began = time.perf_counter()
                load(connection, table, rows)
                committed = time.perf_counter()
                _drain(ours)
                rates[table] = rows / (committed - began), rows / (time.perf_counter() - began)
        (sharded, drained), whole = rates["sharded"], rates["whole"][0]
        basis = f"one run; {drained:.0f} until the buffer is empty"
        run.figure(Figure(name, sharded, "rows a second", basis, BULK_SHARE * whole, Peer(PEER, whole), at_least=True))


def _measure_statements(run: Run, folder: Path, ours: Cluster, rows: int, seconds: int) -> Rates:
    def sample(script: str, clients: int, place: str, table: str) -> float:
        rate = _pgbench(folder, urls_of(ours)[PLACES.index(place)], script, clients, table, rows, seconds)()
        _drain(ours)
        return rate

    rates: Rates = {}
    for case in product(SCRIPTS, CLIENTS, PLACES):
        run.note(name := _name(*case, rows))
        sides = [partial(sample, *case, table) for table in TABLES]
        rates[case], whole = map(median, alternate(MEDIAN_SAMPLES_MIN, sides))
        basis = f"median of {MEDIAN_SAMPLES_MIN}"
        run.figure(Figure(name, rates[case], "a second", basis, KEY_SHARE * whole, Peer(PEER, whole), at_least=True))
    return rates


def _measure_cockroach(run: Run, rates: Rates, rows: int, seconds: int) -> None:
    """Compare our leader with CockroachDB's fastest node, and our follower with its slowest one."""
    run.note("CockroachDB")
    with scratch() as folder, CockroachCluster(folder / "cockroach") as theirs:
        with psycopg.connect(theirs.urls[0], autocommit=True) as connection:
            connection.execute(f"CREATE TABLE whole {COLUMNS}".encode())
            insert_rows(connection, "whole", rows)
        for script, clients in product(SCRIPTS, CLIENTS):
            sides = [_pgbench(folder, url, script, clients, "whole", rows, seconds) for url in theirs.urls]
            by_node = list(map(median, alternate(MEDIAN_SAMPLES_MIN, sides)))
            for place, which, rate in zip(PLACES, ("fastest", "slowest"), (max(by_node), min(by_node)), strict=True):
                peer, case = Peer(f"the {which} node of CockroachDB {theirs.version}", rate), (script, clients, place)
                basis = f"median of {MEDIAN_SAMPLES_MIN}"
                run.figure(Figure(_name(*case, rows), rates[case], "a second", basis, peer=peer))


def _pgbench(
    folder: Path, url: str, script: str, clients: int, table: str, rows: int, seconds: int
) -> Callable[[], float]:
    load = Load(script, SCRIPTS[script].format(table=table, rows=rows), (KEY_SHARE,) * 3)
    return pgbench(folder, load, clients, url, seconds=seconds)


def _name(script: str, clients: int, place: str, rows: int) -> str:
    return f"{script} by key, {rows:,} rows, {clients} client{'s' * (clients > 1)}, {place}"
