"""Claim: a deadlock aborts one of its two transactions with 40P01 within 2 s, whichever nodes they run on.

Two transactions each update a row and then the other's row. The time runs until both have a response. This is done on
every pair of three nodes, and on one PostgreSQL server, which checks for deadlocks after a second. `--count` is the
number of rounds per pair.
"""

from __future__ import annotations

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import combinations_with_replacement

import psycopg

from bench.harness import Claim, Figure, Peer, Run, main
from bench.meshes import mesh, scratch
from bench.postgres import PostgresPair, missing_postgres
from bench.samples import NotMeasuredError

DEADLOCK_S_MAX = 2.0
FORKS = "CREATE TABLE IF NOT EXISTS forks AS SELECT generate_series(0, 1) AS id, 0 AS uses"
TAKE = "UPDATE forks SET uses = uses + 1 WHERE id = %s"


def measure(run: Run) -> None:
    if missing := missing_postgres():
        raise NotMeasuredError(missing)
    with scratch() as folder, mesh(folder, 3) as ours, PostgresPair(folder / "pg") as theirs:
        urls = [node.run("db", "url").out.strip() for node in ours.nodes]
        taken = [_meet(*pair) for pair in combinations_with_replacement(urls, 2) for _ in range(run.count)]
        peer = Peer("PostgreSQL", max(_meet(theirs.conninfo, theirs.conninfo) for _ in range(run.count)))
    run.figure(Figure("a deadlock", max(taken), "s", f"the longest of {len(taken)}", DEADLOCK_S_MAX, peer))


def _meet(here: str, there: str) -> float:
    with psycopg.connect(here) as one, psycopg.connect(there) as rival, ThreadPoolExecutor(2) as threads:
        one.execute(FORKS)
        one.commit()
        for fork, client in enumerate((one, rival)):
            client.execute("SET lock_timeout = '20s'")
            client.execute(TAKE, [fork])
        began = time.monotonic()
        answers = sorted(threads.map(_finish, (one, rival), (1, 0)))
        if answers != ["00000", "40P01"]:
            raise NotMeasuredError(f"they were told {' and '.join(answers)}")
        return time.monotonic() - began


def _finish(client: psycopg.Connection[tuple[object, ...]], fork: int) -> str:
    try:
        client.execute(TAKE, [fork])
        client.commit()
    except psycopg.Error as error:
        return error.sqlstate or str(error)
    return "00000"


CLAIM = Claim("sql_deadlock", __doc__ or "", measure, smoke=1, full=20)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
