"""The parts of `bench.sql` that work on many rows: one COPY, a GROUP BY and a join, with peak memory.

Each size gets a new mesh and a new PostgreSQL, so that the peaks are its own. A smoke run has a tenth of the rows.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import psycopg

from bench.harness import Figure, Peer, Run, alternate
from bench.meshes import leader_of, mesh, scratch
from bench.postgres import PostgresPair
from bench.samples import NotMeasuredError, median
from tests.e2e.bulk import CUSTOMERS, ORDERS, Peaks, order_lines, peaks_of

PEER = "PostgreSQL"

SIZES = {"200k-rows": 200_000, "2m-rows": 2_000_000}
"""By the name of the part."""

REPEATED_ROWS_MAX = 200_000
"""A larger COPY takes over a minute, and is measured once."""

TIMES_SLOWER_MAX = 3

BLOCK_BYTES = 64 * 1024

TABLES = f"""
CREATE TABLE customers (id int PRIMARY KEY, region text);
INSERT INTO customers SELECT n, 'r' || n % 20 FROM generate_series(0, {CUSTOMERS - 1}) AS n;
"""

QUERIES = {
    "GROUP BY": "SELECT status, count(*), sum(total) FROM orders GROUP BY status ORDER BY status",
    "join": """SELECT region, count(*), sum(total) FROM orders JOIN customers ON customers.id = cust
        GROUP BY region ORDER BY region""",
}


def measure_size(run: Run, rows: int) -> None:
    with ExitStack() as stack:
        folder = stack.enter_context(scratch())
        ours = stack.enter_context(mesh(folder, 3))
        here = leader_of(ours).run("db", "url").out.strip()
        sides = here, stack.enter_context(PostgresPair(folder / "pg")).conninfo
        file = folder / "orders.csv"
        with file.open("wb") as output:
            output.writelines(order_lines(rows))
        try:
            run.note(f"COPY of {rows:,} rows")
            count = run.count if rows <= REPEATED_ROWS_MAX else 1
            _report(run, f"COPY of {rows:,} rows", *alternate(count, [partial(_copy, side, file) for side in sides]))
            _report_peaks(run, f"COPY of {rows:,} rows", [peaks_of(node) for node in ours.nodes])
            _measure_queries(run, rows, [stack.enter_context(psycopg.connect(side, autocommit=True)) for side in sides])
            _report_peaks(run, f"COPY and queries of {rows:,} rows", [peaks_of(node) for node in ours.nodes])
        except psycopg.Error as error:
            raise NotMeasuredError(f"a statement on {rows:,} rows failed: {error}") from error


def _copy(conninfo: str, file: Path) -> float:
    """Return the seconds that a COPY into a new table takes, with its commit."""
    with psycopg.connect(conninfo, autocommit=True) as connection, file.open("rb") as source:
        connection.execute(f"DROP TABLE IF EXISTS orders; {ORDERS}")
        began = time.monotonic()
        with connection.cursor().copy("COPY orders FROM STDIN (FORMAT csv)") as copy:
            while block := source.read(BLOCK_BYTES):
                copy.write(block)
        return time.monotonic() - began


def _measure_queries(run: Run, rows: int, connections: Sequence[psycopg.Connection[Any]]) -> None:
    for connection in connections:
        connection.execute(TABLES)
        connection.execute("ANALYZE")
    for name, query in QUERIES.items():
        run.note(f"{name} over {rows:,} rows")
        ours, theirs = (connection.execute(query).fetchall() for connection in connections)  # also warms the caches
        if ours != theirs:
            raise NotMeasuredError(f"the {name} over {rows:,} rows differs from PostgreSQL's result")
        sides = [partial(_query, connection, query) for connection in connections]
        _report(run, f"{name} over {rows:,} rows", *alternate(run.count, sides))


def _query(connection: psycopg.Connection[Any], query: str) -> float:
    began = time.monotonic()
    connection.execute(query).fetchall()
    return time.monotonic() - began


def _report(run: Run, name: str, ours: Sequence[float], theirs: Sequence[float]) -> None:
    if len(ours) == 1:
        run.figure(Figure(name, ours[0], "s", "one run", TIMES_SLOWER_MAX * theirs[0], Peer(PEER, theirs[0])))
        return
    run.medians(name, ours, target=TIMES_SLOWER_MAX * median(theirs), peer=(PEER, theirs))


def _report_peaks(run: Run, name: str, nodes: Sequence[Peaks]) -> None:
    for process, field in (("daemon", "daemon"), ("SQL process", "sql"), ("worker", "worker")):
        peak_mib = max(getattr(node, field) for node in nodes)
        run.figure(Figure(f"peak RSS of the {process}, {name}", peak_mib, "MiB", "largest of 3 nodes"))
