"""Claim: the SQL database reaches half of PostgreSQL's read and durable write throughput, with the same clients.

Three daemons are compared with PostgreSQL 15 and one synchronous standby, on the same disk, both with fsync. pgbench
runs single-row reads, single-row inserts and TPC-B, with prepared statements and 1, 16 and 64 clients. The workloads
are repeated through psycopg, a typical driver, with an added aggregate over 100,000 rows. Clients use Unix sockets, at
the leader and at a follower, and both places have the same target ratios. TPC-B at a follower should also reach half
the leader's rate.

TPC-B's tables have 64 branches here, so that 64 clients do not all wait for one row, and 100,000 accounts in all. The
part `1m-accounts` repeats pgbench's loads with ten times the accounts, with 1 and 16 clients, and gives peak memory.

The parts `200k-rows` and `2m-rows` measure one COPY, a GROUP BY and a join over that many rows, and peak memory. The
part `triggers` measures what an `updated_at` trigger adds to UPDATEs, on 10,000 and 100,000 rows. The part `tls`
compares reads and logins over loopback TCP with and without TLS, as an app makes them. The part `distant` measures
reads at a 20 ms round trip.
The part `functions` calls a function that writes for each of 900 and 9,000 rows.

`bench.sql_postgres` measures the managed PostgreSQL server.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from itertools import product
from pathlib import Path

import psycopg

from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.machine import ROOT
from bench.meshes import leader_of, mesh, scratch
from bench.postgres import PostgresPair, missing_postgres
from bench.samples import MEDIAN_SAMPLES_MIN, NotMeasuredError, median
from bench.sql_bulk import SIZES, measure_size
from bench.sql_clients import ACCOUNTS, ACTS, BRANCHES
from bench.sql_distance import measure_distant
from bench.sql_functions import FUNCTION_ROWS, measure_functions
from bench.sql_nodes import PLACES, report_peaks, urls_of
from bench.sql_triggers import TRIGGER_SIZES, measure_triggers
from tests.e2e.cluster import Cluster

PEER = "PostgreSQL"
NO_TLS = "without TLS"
CLIENTS = (1, 16, 64)

SECONDS = 3
MANY_ACCOUNTS = 10 * ACCOUNTS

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

MORE_ACCOUNTS = f"""
INSERT INTO pgbench_accounts SELECT n + %s, (n - 1) %% {BRANCHES} + 1, 0, '' FROM generate_series(1, {ACCOUNTS}) AS n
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
    """What pgbench does, and how much of PostgreSQL's rate was promised, by the number of clients."""

    name: str
    script: str
    shares: tuple[float, float, float]
    follower_share: float | None = None  # of the leader's rate


LOADS = (
    Load("reads", SELECT, (0.5, 0.35, 0.5)),
    Load("inserts", INSERT, (0.35, 0.35, 0.5)),
    Load("tpc-b", TPC_B, (0.25, 0.25, 0.25), follower_share=0.5),
)

PSYCOPG_SHARES = {("reads", 16): 0.8}
LEADER_P50_S, ELSEWHERE_P50_S = 0.001, 0.002


def measure(run: Run) -> None:
    if missing := missing_postgres():
        raise NotMeasuredError(missing)
    if set(run.parts) & set(SMALL_PARTS):
        _measure_small_statements(run)
    if "1m-accounts" in run.parts:
        _measure_many_accounts(run)
    if "distant" in run.parts:
        measure_distant(run)
    for rows in TRIGGER_SIZES if "triggers" in run.parts else ():
        measure_triggers(run, rows if run.count >= CLAIM.full else rows // 10)
    if "functions" in run.parts:
        measure_functions(run, FUNCTION_ROWS if run.count >= CLAIM.full else FUNCTION_ROWS // 10)
    for part, rows in SIZES.items():
        if part in run.parts:
            measure_size(run, rows if run.count >= CLAIM.full else rows // 10)


@contextmanager
def _databases(accounts: int) -> Iterator[tuple[Path, Cluster, str]]:
    """Start a mesh and PostgreSQL with pgbench's tables. Yield a scratch folder, the mesh and PostgreSQL's address."""
    with scratch() as folder, mesh(folder, 3) as ours, PostgresPair(folder / "pg") as theirs:
        for conninfo in (urls_of(ours)[0], theirs.conninfo):
            with psycopg.connect(conninfo, autocommit=True) as connection:
                connection.execute(TABLES)
                for present in range(ACCOUNTS, accounts, ACCOUNTS):
                    connection.execute(MORE_ACCOUNTS, (present,))
        yield folder, ours, theirs.conninfo


def _measure_small_statements(run: Run) -> None:
    with _databases(ACCOUNTS) as (folder, ours, theirs):
        for load, clients in product(LOADS, CLIENTS):
            if load.name in run.parts:
                _measure_load(run, folder, load, clients, [*urls_of(ours), theirs])
        if "psycopg" in run.parts:
            _measure_psycopg(run, ours, theirs)
        if "latency" in run.parts:
            _measure_latency(run, ours, theirs)
        if "tls" in run.parts:
            _measure_tls(run, folder, leader_of(ours).run("db", "url", "--tcp").out.strip())
        report_peaks(run, f"{ACCOUNTS:,} accounts", ours)


def _measure_many_accounts(run: Run) -> None:
    size, shorter = f"{MANY_ACCOUNTS:,} accounts", replace(run, count=MEDIAN_SAMPLES_MIN)
    with _databases(MANY_ACCOUNTS) as (folder, ours, theirs):
        for load, clients in product(LOADS, CLIENTS[:2]):
            script = load.script.replace(f"random(1, {ACCOUNTS})", f"random(1, {MANY_ACCOUNTS})")
            larger = replace(load, name=f"{load.name}, {size}", script=script)
            _measure_load(shorter, folder, larger, clients, [*urls_of(ours), theirs])
        report_peaks(run, size, ours)


def _measure_load(run: Run, folder: Path, load: Load, clients: int, conninfos: Sequence[str]) -> None:
    name = f"{load.name}, {_count(clients)}"
    run.note(name)
    sides = [pgbench(folder, load, clients, conninfo) for conninfo in conninfos]
    samples = alternate(run.count, sides)
    _report_rates(run, name, load.shares[CLIENTS.index(clients)], samples)
    if load.follower_share is not None:
        leads, follows = map(median, samples[:2])
        what, basis, peer = (
            f"{name}, a follower against the leader",
            f"median of {run.count}",
            Peer("the leader", leads),
        )
        run.figure(Figure(what, follows, "a second", basis, load.follower_share * leads, peer, at_least=True))


def _report_rates(run: Run, name: str, share: float | None, samples: Sequence[Sequence[float]]) -> None:
    """Report the samples of each of `PLACES` beside PostgreSQL's, which come last."""
    *ours, theirs = samples
    for place, rates in zip(PLACES, ours, strict=True):
        what = f"{name}, {place}"
        if share is None:
            run.figure(Figure(what, rates[0], "a second", "one run", peer=Peer(PEER, theirs[0])))
            continue
        peers, basis = median(theirs), f"median of {len(rates)}"
        run.figure(Figure(what, median(rates), "a second", basis, share * peers, Peer(PEER, peers), at_least=True))


def _count(clients: int) -> str:
    return "1 client" if clients == 1 else f"{clients} clients"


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


def _measure_psycopg(run: Run, ours: Cluster, theirs: str) -> None:
    """What has no target is measured once."""
    for load, clients in product(ACTS, CLIENTS):
        name, share = f"{load} through psycopg, {_count(clients)}", PSYCOPG_SHARES.get((load, clients))
        run.note(name)
        sides = [_psycopg(load, conninfo, clients) for conninfo in (*urls_of(ours), theirs)]
        samples = alternate(run.count if share else 1, sides)
        _report_rates(run, name, share, [[one["rate"] for one in side] for side in samples])


def _measure_latency(run: Run, ours: Cluster, theirs: str) -> None:
    sides = [_psycopg("reads", conninfo, 1) for conninfo in (*urls_of(ours), theirs)]
    leads, follows, postgres = ([one["p50_s"] for one in side] for side in alternate(run.count, sides))
    run.medians("p50 of a read where the leader is", leads, target=LEADER_P50_S, peer=(PEER, postgres))
    run.medians("p50 of a read elsewhere", follows, target=ELSEWHERE_P50_S, peer=(PEER, postgres))


def _measure_tls(run: Run, folder: Path, url: str) -> None:
    urls = [f"{url}&sslmode={mode}" for mode in ("require", "disable")]
    for clients in CLIENTS[:2]:
        sides = [pgbench(folder, LOADS[0], clients, each) for each in urls]
        encrypted, plain = alternate(run.count, sides)
        run.medians(f"reads with TLS, {_count(clients)}", encrypted, unit="a second", peer=(NO_TLS, plain))
    reads = [_psycopg("reads", each, 1) for each in urls]
    encrypted, plain = ([one["p50_s"] for one in side] for side in alternate(run.count, reads))
    run.medians("p50 of a read through psycopg with TLS", encrypted, peer=(NO_TLS, plain))
    encrypted, plain = alternate(20 * run.count, [partial(_login_s, each) for each in urls])
    run.medians("login through psycopg with TLS", encrypted, peer=(NO_TLS, plain))


def _login_s(url: str) -> float:
    began = time.perf_counter()
    psycopg.connect(url).close()
    return time.perf_counter() - began


def _psycopg(load: str, conninfo: str, clients: int) -> Callable[[], dict[str, float]]:
    def take() -> dict[str, float]:
        command = [sys.executable, "-m", "bench.sql_clients", load, conninfo, str(clients), str(SECONDS)]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
        if done.returncode:
            raise NotMeasuredError(f"the clients failed: {done.stderr.strip()[-300:]}")
        told: dict[str, float] = json.loads(done.stdout)
        return told

    return take


SMALL_PARTS = (*(load.name for load in LOADS), "psycopg", "latency", "tls")
"""The parts that share one mesh."""

PARTS = (*SMALL_PARTS, "1m-accounts", "distant", "triggers", "functions", *SIZES)
CLAIM = Claim("sql", __doc__ or "", measure, smoke=3, full=5, parts=PARTS)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
