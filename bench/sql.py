"""The rates of the built-in SQL engine at the leader and at a follower, beside PostgreSQL's.

Three daemons are compared with PostgreSQL 15 and one synchronous standby, on the same disk, both with fsync. pgbench
runs single-row reads, single-row inserts and TPC-B over Unix sockets, with prepared statements. TPC-B's tables have 64
branches here, so that the clients do not all wait for one row, and 100,000 accounts in all. The part `bulk` measures
a COPY, a GROUP BY and a join. `--count` is the number of samples.

`bench.sql_postgres` measures the managed PostgreSQL server.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from itertools import product
from pathlib import Path

import psycopg

from bench.harness import Claim, Run, alternate, main
from bench.meshes import mesh, scratch
from bench.postgres import PostgresPair, missing_postgres
from bench.samples import NotMeasuredError
from bench.sql_bulk import measure_bulk
from bench.sql_nodes import report_places, urls_of

CLIENTS = (1, 16)
SECONDS = 3
ACCOUNTS, BRANCHES = 100_000, 64

TABLES = f"""
CREATE TABLE pgbench_branches (bid int NOT NULL PRIMARY KEY, bbalance int, filler char(88));
CREATE TABLE pgbench_tellers (tid int NOT NULL PRIMARY KEY, bid int, tbalance int, filler char(84));
CREATE TABLE pgbench_accounts (aid int NOT NULL PRIMARY KEY, bid int, abalance int, filler char(84));
CREATE TABLE pgbench_history (tid int, bid int, aid int, delta int, mtime timestamp, filler char(22));
CREATE TABLE written (id bigserial PRIMARY KEY, client int, value text);
INSERT INTO pgbench_branches SELECT n, 0, '' FROM generate_series(1, {BRANCHES}) AS n;
INSERT INTO pgbench_tellers SELECT n, (n - 1) / 10 + 1, 0, '' FROM generate_series(1, {10 * BRANCHES}) AS n;
INSERT INTO pgbench_accounts SELECT n, (n - 1) % {BRANCHES} + 1, 0, '' FROM generate_series(1, {ACCOUNTS}) AS n;
"""

SELECT = f"""
\\set aid random(1, {ACCOUNTS})
SELECT abalance FROM pgbench_accounts WHERE aid = :aid;
"""

INSERT = "INSERT INTO written (client, value) VALUES (:client_id, 'what somebody has to say');"

TPC_B = f"""
\\set aid random(1, {ACCOUNTS})
\\set bid random(1, {BRANCHES})
\\set tid random(1, {10 * BRANCHES})
\\set delta random(-5000, 5000)
BEGIN;
UPDATE pgbench_accounts SET abalance = abalance + :delta WHERE aid = :aid;
SELECT abalance FROM pgbench_accounts WHERE aid = :aid;
UPDATE pgbench_tellers SET tbalance = tbalance + :delta WHERE tid = :tid;
UPDATE pgbench_branches SET bbalance = bbalance + :delta WHERE bid = :bid;
INSERT INTO pgbench_history (tid, bid, aid, delta, mtime) VALUES (:tid, :bid, :aid, :delta, CURRENT_TIMESTAMP);
END;
"""

RATE = re.compile(r"^tps = ([\d.]+)", re.MULTILINE)
FAILED = re.compile(r"^number of failed transactions: (\d+)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Load:
    """A script for pgbench."""

    name: str
    script: str


LOADS = (Load("reads", SELECT), Load("inserts", INSERT), Load("tpc-b", TPC_B))


def measure(run: Run) -> None:
    if missing := missing_postgres():
        raise NotMeasuredError(missing)
    with scratch() as folder, mesh(folder, 3) as ours, PostgresPair(folder / "pg") as theirs:
        for conninfo in (urls_of(ours)[0], theirs.conninfo):
            with psycopg.connect(conninfo, autocommit=True) as connection:
                connection.execute(TABLES)
        for load, clients in product(LOADS, CLIENTS):
            if load.name in run.parts:
                run.note(name := f"{load.name}, {clients} client{'s' * (clients > 1)}")
                sides = [pgbench(folder, load, clients, each) for each in (*urls_of(ours), theirs.conninfo)]
                report_places(run, name, "a second", alternate(run.count, sides))
        if "bulk" in run.parts:
            measure_bulk(run, folder, ours, theirs.conninfo)


def pgbench(
    folder: Path, load: Load, clients: int, conninfo: str, program: Path | str = "pgbench", seconds: int = SECONDS
) -> Callable[[], float]:
    """Transactions a second."""
    script = folder / f"{load.name}.sql"
    script.write_text(load.script)
    words = ["--protocol=prepared", "--no-vacuum", f"--client={clients}", "--jobs=1", f"--time={seconds}"]

    def take() -> float:
        done = subprocess.run([program, *words, f"--file={script}", conninfo], capture_output=True, text=True)
        rate, failed = RATE.search(done.stdout), FAILED.search(done.stdout)
        if done.returncode or rate is None or (failed is not None and failed[1] != "0"):
            raise NotMeasuredError(f"pgbench failed: {(done.stderr or done.stdout).strip()[-300:]}")
        return float(rate[1])

    return take


CLAIM = Claim("sql", __doc__ or "", measure, smoke=3, full=5, parts=(*(load.name for load in LOADS), "bulk"))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
