"""The part of `bench.sql` whose statements call a function that inserts a row, once for each of their rows.

The target is linear growth: ten times the rows may take twelve times as long. The smaller size runs first, so that
each peak of memory is that size's own. A smoke run has a tenth of the rows.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial

import psycopg

from bench.harness import Figure, Peer, Run, alternate
from bench.meshes import mesh, scratch
from bench.postgres import PostgresPair
from bench.samples import MEDIAN_SAMPLES_MIN, NotMeasuredError, median
from bench.sql_nodes import PLACES, report_peaks, urls_of
from tests.e2e.cluster import Cluster

PEER = "PostgreSQL"
FUNCTION_ROWS = 900
FACTOR, GROWTH_MAX = 10, 12

TABLES = """
CREATE TABLE jobs (id int PRIMARY KEY, is_sent bool);
INSERT INTO jobs SELECT n, false FROM generate_series(1, {rows}) AS n;
CREATE TABLE sent (n int);
CREATE FUNCTION send(n int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN INSERT INTO sent VALUES (n); RETURN true; END';
"""

STATEMENTS = {
    "a writing function in an aggregate": "SELECT count(send(id)) FROM jobs WHERE id <= {rows}",
    "a writing function in an UPDATE": "UPDATE jobs SET is_sent = send(id) WHERE id <= {rows}",
}


def measure_functions(run: Run, rows: int) -> None:
    with scratch() as folder, mesh(folder, 3) as ours, PostgresPair(folder / "pg") as theirs:
        try:
            for conninfo in (urls_of(ours)[0], theirs.conninfo):
                with psycopg.connect(conninfo, autocommit=True) as connection:
                    connection.execute(TABLES.format(rows=FACTOR * rows))
            small, large = (_measure_size(run, ours, theirs.conninfo, size) for size in (rows, FACTOR * rows))
        except psycopg.Error as error:
            raise NotMeasuredError(f"a statement that calls a function failed: {error}") from error
    for name in STATEMENTS:
        *growths, peers = (after / before for before, after in zip(small[name], large[name], strict=True))
        for place, growth in zip(PLACES, growths, strict=True):
            what = f"{name}, growth from {rows:,} to {FACTOR * rows:,} rows, {place}"
            run.figure(Figure(what, growth, "times", "ratio of medians", GROWTH_MAX, Peer(PEER, peers)))


def _measure_size(run: Run, ours: Cluster, theirs: str, rows: int) -> dict[str, Sequence[float]]:
    """Return each statement's median seconds at `PLACES`, and last in PostgreSQL."""
    medians: dict[str, Sequence[float]] = {}
    for name, text in STATEMENTS.items():
        run.note(f"{name}, {rows:,} rows")
        sides = [partial(_execute, conninfo, text, rows) for conninfo in (*urls_of(ours), theirs)]
        samples = alternate(MEDIAN_SAMPLES_MIN, sides)
        for place, took in zip(PLACES, samples[:-1], strict=True):
            run.medians(f"{name}, {rows:,} rows, {place}", took, peer=(PEER, samples[-1]))
        medians[name] = [median(took) for took in samples]
    report_peaks(run, f"writing functions for {rows:,} rows", ours)
    return medians


def _execute(conninfo: str, text: str, rows: int) -> float:
    """Return the seconds that a statement takes, with its commit."""
    with psycopg.connect(conninfo, autocommit=True) as connection:
        connection.execute("TRUNCATE sent")
        began = time.monotonic()
        connection.execute(text.format(rows=rows))
        took = time.monotonic() - began
        if connection.execute("SELECT count(*), count(DISTINCT n) FROM sent").fetchone() != (rows, rows):
            raise NotMeasuredError(f"the function was not called once for each of {rows:,} rows")
    return took
