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
from bench.meshes import mesh, scratch
from bench.postgres import PostgresPair
from bench.samples import NotMeasuredError, median
from bench.sql_nodes import PLACES, report_peaks, urls_of
from tests.e2e.bulk import CUSTOMERS, ORDERS, order_lines

PEER = "PostgreSQL"

SIZES = {"200k-rows": 200_000, "2m-rows": 2_000_000}
"""By the name of the part."""

REPEATED_ROWS_MAX = 200_000
"""A larger COPY is measured once."""

COPY_TIMES_MAX, QUERY_TIMES_MAX = 4, 3
"""The targets, as multiples of PostgreSQL's time."""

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
        theirs = stack.enter_context(PostgresPair(folder / "pg")).conninfo
        file = folder / "orders.csv"
        with file.open("wb") as output:
            output.writelines(order_lines(rows))
        try:
            run.note(f"COPY of {rows:,} rows")
            count = run.count if rows <= REPEATED_ROWS_MAX else 1
            copies = [partial(_copy, side, file) for side in (*urls_of(ours), theirs)]
            _report(run, f"COPY of {rows:,} rows", COPY_TIMES_MAX, alternate(count, copies))
            report_peaks(run, f"COPY of {rows:,} rows", ours)
            sides = *urls_of(ours), theirs
            _measure_queries(run, rows, [stack.enter_context(psycopg.connect(side, autocommit=True)) for side in sides])
            report_peaks(run, f"COPY and queries of {rows:,} rows", ours)
        except psycopg.Error as error:
            raise NotMeasuredError(f"a statement on {rows:,} rows failed: {error}") from error


def _copy(conninfo: str, file: Path) -> float:
    """Return the seconds that a COPY into a new table takes, with its commit.

    The previous table is kept, because the nodes would delete its rows in the background, during the next samples.
    """
    with psycopg.connect(conninfo, autocommit=True) as connection, file.open("rb") as source:
        connection.execute(f"ALTER TABLE IF EXISTS orders RENAME TO orders_{time.monotonic_ns()}; {ORDERS}")
        began = time.monotonic()
        with connection.cursor().copy("COPY orders FROM STDIN (FORMAT csv)") as copy:
            while block := source.read(BLOCK_BYTES):
                copy.write(block)
        return time.monotonic() - began


def _measure_queries(run: Run, rows: int, connections: Sequence[psycopg.Connection[Any]]) -> None:
    for connection in connections[1:]:  # the first two share a database
        connection.execute(TABLES)
        connection.execute("ANALYZE")
    for name, query in QUERIES.items():
        run.note(f"{name} over {rows:,} rows")
        *ours, theirs = (connection.execute(query).fetchall() for connection in connections)  # also warms the caches
        if any(each != theirs for each in ours):
            raise NotMeasuredError(f"the {name} over {rows:,} rows differs from PostgreSQL's result")
        sides = [partial(_query, connection, query) for connection in connections]
        _report(run, f"{name} over {rows:,} rows", QUERY_TIMES_MAX, alternate(run.count, sides))


def _query(connection: psycopg.Connection[Any], query: str) -> float:
    began = time.monotonic()
    connection.execute(query).fetchall()
    return time.monotonic() - began


def _report(run: Run, name: str, times_max: int, samples: Sequence[Sequence[float]]) -> None:
    """Report the samples of each of `PLACES` beside PostgreSQL's, which come last."""
    *ours, theirs = samples
    for place, took in zip(PLACES, ours, strict=True):
        if len(took) == 1:
            peer = Peer(PEER, theirs[0])
            run.figure(Figure(f"{name}, {place}", took[0], "s", "one run", times_max * theirs[0], peer))
        else:
            run.medians(f"{name}, {place}", took, target=times_max * median(theirs), peer=(PEER, theirs))
