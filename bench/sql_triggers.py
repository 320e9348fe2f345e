"""The part of `bench.sql` that compares UPDATEs of a table that has an `updated_at` trigger with one that has none.

Each size gets a new mesh, so that the peaks of memory are its own. A smoke run has a tenth of the rows.
"""

from __future__ import annotations

import time
from functools import partial
from random import Random
from typing import Any

import psycopg

from bench.harness import Run, alternate
from bench.meshes import mesh, scratch
from bench.samples import NotMeasuredError, median
from bench.sql_nodes import PLACES, report_peaks, urls_of

PEER = "without the trigger"
TIMES_SLOWER_MAX = 3

TRIGGER_SIZES = (10_000, 100_000)
SINGLE_UPDATES = 200

TABLES = ("stamped", "plain")
TABLE = """
CREATE TABLE {name} (id int PRIMARY KEY, views int NOT NULL, title text, updated_at timestamptz);
INSERT INTO {name} SELECT n, 0, 'title ' || n, NULL FROM generate_series(1, {rows}) AS n;
"""
TRIGGER = """
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.updated_at = now(); RETURN NEW; END $$;
CREATE TRIGGER stamp BEFORE UPDATE ON stamped FOR EACH ROW EXECUTE FUNCTION stamp();
"""


def measure_triggers(run: Run, rows: int) -> None:
    with scratch() as folder, mesh(folder, 3) as ours:
        try:
            with psycopg.connect(urls_of(ours)[0], autocommit=True) as connection:
                for name in TABLES:
                    connection.execute(TABLE.format(name=name, rows=rows))
                connection.execute(TRIGGER)
            for number, place in enumerate(PLACES):
                with psycopg.connect(urls_of(ours)[number], autocommit=True, prepare_threshold=0) as connection:
                    _compare(run, connection, rows, place)
        except psycopg.Error as error:
            raise NotMeasuredError(f"a statement on {rows:,} rows failed: {error}") from error
        report_peaks(run, f"UPDATEs of {rows:,} rows", ours)


def _compare(run: Run, connection: psycopg.Connection[Any], rows: int, place: str) -> None:
    for which, update in (("one of", partial(_update_one, Random(0), rows)), ("all", _update_all)):
        name = f"UPDATE of {which} {rows:,} rows with an updated_at trigger, {place}"
        run.note(name)
        stamped, plain = alternate(run.count, [partial(update, connection, table) for table in TABLES])
        run.medians(name, stamped, target=TIMES_SLOWER_MAX * median(plain), peer=(PEER, plain))
    if connection.execute("SELECT count(updated_at), count(DISTINCT updated_at) FROM stamped").fetchone() != (rows, 1):
        raise NotMeasuredError("the trigger did not set updated_at in every row")


def _update_one(rng: Random, rows: int, connection: psycopg.Connection[Any], table: str) -> float:
    """Return the mean seconds of a prepared UPDATE by key, with its commit."""
    began = time.monotonic()
    for _ in range(SINGLE_UPDATES):
        connection.execute(f"UPDATE {table} SET views = views + 1 WHERE id = %s", (rng.randint(1, rows),))
    return (time.monotonic() - began) / SINGLE_UPDATES


def _update_all(connection: psycopg.Connection[Any], table: str) -> float:
    began = time.monotonic()
    connection.execute(f"UPDATE {table} SET views = views + 1")
    return time.monotonic() - began
