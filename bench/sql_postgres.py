"""The managed PostgreSQL beside the same server set up by hand, and its pauses when a node fails.

Three nodes are compared with the same programs and settings without a mesh (`bench.postgres_by_hand`). Clients use
loopback TCP with TLS, which is libpq's default, through the primary's node and through the spare's. pgbench runs the
reads and the TPC-B of `bench.sql`. `--count` is the number of samples. For the part `failover`, see
`bench.postgres_failover`.
"""

from __future__ import annotations

import sys
from itertools import product

import psycopg
from psycopg.conninfo import make_conninfo

from bench.harness import Claim, Run, alternate, main
from bench.meshes import scratch, unmeasured
from bench.postgres_by_hand import postgres_by_hand
from bench.postgres_failover import measure_failover
from bench.samples import NotMeasuredError
from bench.sql import CLIENTS, LOADS, TABLES, pgbench
from tests.e2e.managed_postgres import postgres_cluster, wait_for_copies
from tests.tools import postgres_mirror

SECONDS = 2
PLACES = ("the primary's node", "another node")


def measure(run: Run) -> None:
    if not postgres_mirror.FOLDER.exists():
        raise NotMeasuredError("the packages of PostgreSQL are missing: run `make postgres`")
    try:
        if set(run.parts) - {"failover"}:
            _measure_rates(run)
        if "failover" in run.parts:
            measure_failover(run)
    except psycopg.Error as error:
        raise NotMeasuredError(f"a statement failed: {error}") from error


def _measure_rates(run: Run) -> None:
    with (
        scratch() as folder,
        unmeasured(),
        postgres_cluster(folder / "mesh", 3) as mesh,
        postgres_by_hand(folder / "pg") as peer,
    ):
        primary, _, spare = nodes = wait_for_copies(mesh, 3)
        ours = [make_conninfo(node.client.get("/v1/db/url")["tcp"], dbname="first") for node in (primary, spare)]
        conninfos = [make_conninfo(each, sslmode="require") for each in (*ours, peer.conninfo)]
        for conninfo in conninfos[1:]:
            with psycopg.connect(conninfo, autocommit=True) as connection:
                connection.execute(TABLES)
                connection.execute("VACUUM ANALYZE pgbench_accounts, pgbench_branches, pgbench_tellers")
        for load, clients in product(LOADS, CLIENTS):
            if load.name in run.parts:
                run.note(name := f"{load.name}, {clients} client{'s' * (clients > 1)}")
                sides = [pgbench(folder, load, clients, each, peer.programs / "pgbench", SECONDS) for each in conninfos]
                *samples, by_hand = alternate(run.count, sides)
                for place, rates in zip(PLACES, samples, strict=True):
                    run.medians(f"{name}, through {place}", rates, unit="a second", peer=("by hand", by_hand))
        if wait_for_copies(mesh, 3) != nodes:
            raise NotMeasuredError("the primary changed during the measurement")


CLAIM = Claim("sql_postgres", __doc__ or "", measure, smoke=3, full=5, parts=("reads", "tpc-b", "failover"))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
