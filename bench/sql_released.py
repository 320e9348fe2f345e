"""Claim: one client's inserts are as fast as in the first release.

A mesh of that commit, a mesh of this checkout and PostgreSQL run side by side, and take `bench.sql`'s inserts in turn.
The ratio to PostgreSQL varies with the machine and its load, so only ratios from one run can be compared.
"""

from __future__ import annotations

import sys
from contextlib import ExitStack

import psycopg

from bench import sql
from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.meshes import leader_of, scratch, unmeasured
from bench.postgres import PostgresPair, missing_postgres
from bench.samples import NotMeasuredError, median
from tests.e2e.cluster import cluster
from tests.old_versions import RELEASED, NoHistory, unpack

TABLE = "CREATE TABLE written (id bigserial PRIMARY KEY, client int, value text)"
EARLIER = f"commit {RELEASED[:8]}"

SHARE = 0.95
"""The target as a share of the earlier rate. The rest allows for noise."""


def measure(run: Run) -> None:
    if missing := missing_postgres():
        raise NotMeasuredError(missing)
    with unmeasured(), ExitStack() as stack:
        folder = stack.enter_context(scratch())
        try:
            environments = {"now": {}, "then": unpack(folder / "program", RELEASED)}
        except NoHistory as error:
            raise NotMeasuredError(str(error)) from error
        urls = []
        for name, environment in environments.items():
            ours = stack.enter_context(cluster(folder / name))
            ours.environment |= environment
            for _ in range(3):
                ours.add()
            ours.wait_voters()
            urls.append(leader_of(ours).run("db", "url").out.strip())
        urls.append(stack.enter_context(PostgresPair(folder / "pg")).conninfo)
        for url in urls:
            stack.enter_context(psycopg.connect(url, autocommit=True)).execute(TABLE)
        inserts = next(load for load in sql.LOADS if load.name == "inserts")
        sides = [sql.pgbench(folder, inserts, 1, url, seconds=2) for url in urls]
        now, then, postgres = alternate(run.count, sides)
    run.medians(f"inserts at {EARLIER}", then, unit="a second", peer=(sql.PEER, postgres))
    run.medians("inserts now", now, unit="a second", peer=(sql.PEER, postgres))
    basis, peer = f"median of {run.count}", Peer(EARLIER, median(then))
    run.figure(
        Figure("inserts now and then", median(now), "a second", basis, SHARE * median(then), peer, at_least=True)
    )


CLAIM = Claim("sql_released", __doc__ or "", measure, smoke=5, full=15)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
