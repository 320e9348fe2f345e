"""A psycopg load generator, run as `python -m bench.sql_clients LOAD CONNINFO CLIENTS SECONDS`.

Each client is a thread with its own connection, and repeats one workload with prepared statements.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from random import Random

import psycopg

from bench.samples import percentile

ACCOUNTS = 100_000
BRANCHES = 64
READ = "SELECT abalance FROM pgbench_accounts WHERE aid = %s"
AGGREGATE = "SELECT bid, count(*), sum(abalance), avg(aid), min(aid), max(aid) FROM pgbench_accounts GROUP BY bid"

Act = Callable[[psycopg.Connection, Random], None]


def read(connection: psycopg.Connection, rng: Random) -> None:
    row = connection.execute(READ, (rng.randint(1, ACCOUNTS),)).fetchone()
    assert row is not None, "every account is there"


def insert(connection: psycopg.Connection, rng: Random) -> None:
    connection.execute("INSERT INTO written (client, value) VALUES (%s, %s)", (rng.randrange(100), "what is said"))


def tpc_b(connection: psycopg.Connection, rng: Random) -> None:
    aid, tid, bid = (rng.randint(1, last) for last in (ACCOUNTS, 10 * BRANCHES, BRANCHES))
    delta = rng.randint(-5000, 5000)
    with connection.transaction():
        connection.execute("UPDATE pgbench_accounts SET abalance = abalance + %s WHERE aid = %s", (delta, aid))
        connection.execute(READ, (aid,)).fetchone()
        connection.execute("UPDATE pgbench_tellers SET tbalance = tbalance + %s WHERE tid = %s", (delta, tid))
        connection.execute("UPDATE pgbench_branches SET bbalance = bbalance + %s WHERE bid = %s", (delta, bid))
        connection.execute("INSERT INTO pgbench_history VALUES (%s, %s, %s, %s, now())", (tid, bid, aid, delta))


def aggregate(connection: psycopg.Connection, _: Random) -> None:
    rows = connection.execute(AGGREGATE).fetchall()
    assert len(rows) == BRANCHES, "each has accounts"


ACTS: Mapping[str, Act] = {"reads": read, "inserts": insert, "tpc-b": tpc_b, "aggregates": aggregate}


def repeat(act: Act, until: float, connection: psycopg.Connection, seed: int) -> list[float]:
    """How many seconds it took each time."""
    rng, took = Random(seed), []
    now = time.perf_counter()
    while now < until:
        act(connection, rng)
        before, now = now, time.perf_counter()
        took.append(now - before)
    return took


def main() -> None:
    act, conninfo, clients, seconds = ACTS[sys.argv[1]], sys.argv[2], int(sys.argv[3]), float(sys.argv[4])
    connections = [psycopg.connect(conninfo, autocommit=True, prepare_threshold=0) for _ in range(clients)]
    began = time.perf_counter()
    with ThreadPoolExecutor(clients) as pool:
        each = pool.map(partial(repeat, act, began + seconds), connections, range(clients))
        took = [one for many in each for one in many]
    rate = len(took) / (time.perf_counter() - began)
    for connection in connections:
        connection.close()
    print(json.dumps({"rate": rate, "p50_s": percentile(took, 0.5)}))


if __name__ == "__main__":
    main()
