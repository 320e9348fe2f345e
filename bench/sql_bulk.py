"""The part of `bench.sql` that works on many rows: one COPY, a GROUP BY and a join."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import psycopg

from bench.harness import Run, alternate
from bench.samples import NotMeasuredError
from bench.sql_nodes import report_places, urls_of
from tests.e2e.bulk import CUSTOMERS, ORDERS, order_lines
from tests.e2e.cluster import Cluster

ROWS = 200_000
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


def measure_bulk(run: Run, folder: Path, ours: Cluster, theirs: str) -> None:
    file = folder / "orders.csv"
    file.write_bytes(b"".join(order_lines(ROWS)))
    try:
        run.note(name := f"COPY of {ROWS:,} rows")
        copies = [partial(_copy, side, file) for side in (*urls_of(ours), theirs)]
        report_places(run, name, "s", alternate(run.count, copies))
        with ExitStack() as stack:
            sides = *urls_of(ours), theirs
            _measure_queries(run, [stack.enter_context(psycopg.connect(side, autocommit=True)) for side in sides])
    except psycopg.Error as error:
        raise NotMeasuredError(f"a statement on {ROWS:,} rows failed: {error}") from error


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


def _measure_queries(run: Run, connections: Sequence[psycopg.Connection[Any]]) -> None:
    for connection in connections[1:]:  # the first two share a database
        connection.execute(TABLES)
        connection.execute("ANALYZE")
    for name, query in QUERIES.items():
        run.note(f"{name} over {ROWS:,} rows")
        *ours, theirs = (connection.execute(query).fetchall() for connection in connections)  # also warms the caches
        if any(each != theirs for each in ours):
            raise NotMeasuredError(f"the {name} over {ROWS:,} rows differs from PostgreSQL's result")
        sides = [partial(_query, connection, query) for connection in connections]
        report_places(run, f"{name} over {ROWS:,} rows", "s", alternate(run.count, sides))


def _query(connection: psycopg.Connection[Any], query: str) -> float:
    began = time.monotonic()
    connection.execute(query).fetchall()
    return time.monotonic() - began
