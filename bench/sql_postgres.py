"""Claim: the managed PostgreSQL comes close to the same server set up by hand, and a failover takes under 6 s.

Three nodes are compared with the same programs and settings without a mesh (`bench.postgres_by_hand`). Clients use
loopback TCP, through the primary's node and through the spare's. Both sides get the same `sslmode`; libpq's default
uses TLS. pgbench runs the reads and the TPC-B of `bench.sql`, and psql copies 300,000 rows in and out.

The part `memory` has the PSS on the primary's node after the loads, and the peaks of all nodes. The part `failover`
restarts, kills and silences nodes, and compares the pauses with Patroni's (`bench.postgres_failover`).

This is not a part of `bench.sql`, because a sandboxed server cannot run at real-time priority.
"""

from __future__ import annotations

import os
import statistics
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import product
from pathlib import Path

import psycopg
from psycopg.conninfo import make_conninfo

from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.meshes import pid_of, scratch, unmeasured
from bench.object_stores import peak_mib
from bench.postgres_by_hand import Primary, postgres_by_hand
from bench.postgres_failover import measure_failover
from bench.processes import cpu_s, processes, pss_mib
from bench.samples import NotMeasuredError
from bench.sql import LOADS, TABLES, pgbench
from tests.e2e.bulk import ORDERS, order_lines
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.managed_postgres import postgres_cluster, programs_of, wait_for_copies
from tests.tools import postgres_mirror

PEER = "by hand"
SHARES = {("reads", 16): (0.75, 0.5), ("tpc-b", 16): (0.6, 0.45)}
"""The targets at each of `PLACES`, by load and number of clients."""

OTHER_SHARES = (0.8, None)

CLIENTS = (1, 16)
SECONDS = 2
ROWS = 300_000
SSLMODES = {"require": "TLS", "disable": "no TLS"}
PLACES = ("the primary's node", "another node")


@dataclass(frozen=True, slots=True)
class Setup:
    """The mesh, the nodes of its primary, standby and spare, and the server to compare with."""

    folder: Path
    mesh: Cluster
    nodes: Sequence[Daemon]
    peer: Primary

    def sides(self, sslmode: str) -> list[str]:
        """Return the addresses of `PLACES` and of the peer."""
        urls = (node.client.get("/v1/db/url")["tcp"] for node in (self.nodes[0], self.nodes[2]))
        ours = [make_conninfo(url, dbname="first", sslmode=sslmode) for url in urls]
        return [*ours, make_conninfo(self.peer.conninfo, sslmode=sslmode)]


def measure(run: Run) -> None:
    if not postgres_mirror.FOLDER.exists():
        raise NotMeasuredError("the packages of PostgreSQL are missing: run `make postgres`")
    try:
        if set(run.parts) - {"failover"}:
            with (
                scratch() as folder,
                unmeasured(),
                postgres_cluster(folder / "mesh", 3) as mesh,
                postgres_by_hand(folder / "pg") as peer,
            ):
                _compare(run, Setup(folder, mesh, wait_for_copies(mesh, 3), peer))
        if "failover" in run.parts:
            measure_failover(run)
    except psycopg.Error as error:
        raise NotMeasuredError(f"a statement failed: {error}") from error


def _compare(run: Run, setup: Setup) -> None:
    for conninfo in setup.sides("disable")[1:]:
        with psycopg.connect(conninfo, autocommit=True) as connection:
            connection.execute(f"{TABLES}; {ORDERS}")
            connection.execute("VACUUM ANALYZE pgbench_accounts, pgbench_branches, pgbench_tellers")
    for load, sslmode, clients in product(LOADS, SSLMODES, CLIENTS):
        if load.name in run.parts:
            program = setup.peer.programs / "pgbench"
            sides = [pgbench(setup.folder, load, clients, side, program, SECONDS) for side in setup.sides(sslmode)]
            name = f"{load.name}, {clients} client{'s' * (clients > 1)}, {SSLMODES[sslmode]}"
            shares = SHARES.get((load.name, clients), OTHER_SHARES)
            _measure_rates(run, setup, name, sides, "a second", shares, with_cpu=clients > 1)
    if "copy" in run.parts:
        file = setup.folder / "orders.csv"
        file.write_bytes(b"".join(order_lines(ROWS)))
        for sslmode, (name, copy) in product(SSLMODES, (("COPY in", _copy_in), ("COPY out", _copy_out))):
            sides = [partial(copy, setup.peer.programs / "psql", side, file) for side in setup.sides(sslmode)]
            _measure_rates(run, setup, f"{name}, {SSLMODES[sslmode]}", sides, "rows a second", OTHER_SHARES)
    if "memory" in run.parts:
        _measure_memory(run, setup)
    if wait_for_copies(setup.mesh, 3) != setup.nodes:
        raise NotMeasuredError("the primary changed during the measurement")


def _measure_rates(
    run: Run,
    setup: Setup,
    name: str,
    sides: Sequence[Callable[[], float]],
    unit: str,
    shares: Sequence[float | None],
    *,
    with_cpu: bool = False,
) -> None:
    def sample(side: Callable[[], float]) -> tuple[float, float]:
        before = _nodes_cpu_s(setup.mesh)
        rate = side()
        return rate, 1e6 * (_nodes_cpu_s(setup.mesh) - before) / (rate * SECONDS)

    run.note(name)
    *ours, theirs = alternate(run.count, [partial(sample, side) for side in sides])
    peer = Peer(PEER, statistics.median(rate for rate, _ in theirs))
    assert peer.value is not None
    for place, samples, share in zip(PLACES, ours, shares, strict=True):
        target = None if share is None else share * peer.value
        rate, cpu_us = map(statistics.median, zip(*samples, strict=True))
        run.figure(Figure(f"{name}, through {place}", rate, unit, _basis(samples), target, peer, at_least=True))
        if with_cpu:
            what = f"{name}, through {place}: CPU time of daemons and SQL processes"
            run.figure(Figure(what, cpu_us, "µs a transaction", _basis(samples)))


def _basis(samples: Sequence[object]) -> str:
    return f"median of {len(samples)}" if len(samples) > 1 else "one run"


def _copy_in(psql: Path, conninfo: str, file: Path) -> float:
    _psql(psql, conninfo, "TRUNCATE orders")
    return ROWS / _psql(psql, conninfo, f"\\copy orders FROM '{file}' (FORMAT csv)")


def _copy_out(psql: Path, conninfo: str, file: Path) -> float:
    return ROWS / _psql(psql, conninfo, f"\\copy orders TO '{os.devnull}' (FORMAT csv)")


def _psql(psql: Path, conninfo: str, command: str) -> float:
    """Return the seconds that a command takes by psql's own clock, which leaves out the login."""
    words = [psql, conninfo, "--no-psqlrc", "--command=\\timing", f"--command={command}"]
    done = subprocess.run(words, capture_output=True, text=True, env=os.environ | {"LC_ALL": "C"})
    if done.returncode:
        raise NotMeasuredError(f"psql failed: {done.stderr.strip()[-300:]}")
    return float(done.stdout.rpartition("Time: ")[2].split()[0]) / 1000


def _children(pid: int) -> list[int]:
    return [process.pid for process in processes().values() if process.parent == pid]


def _sql_processes(node: Daemon) -> list[int]:
    daemon = pid_of(node)
    return [each.pid for each in processes().values() if each.parent == daemon and "query.process" in each.words]


def _nodes_cpu_s(mesh: Cluster) -> float:
    return sum(cpu_s(pid) for node in mesh.nodes for pid in (pid_of(node), *_sql_processes(node)))


def _measure_memory(run: Run, setup: Setup) -> None:
    node, basis = setup.nodes[0], "the primary's, with one session"
    with psycopg.connect(setup.sides("require")[0]), psycopg.connect(setup.sides("require")[2]):
        program = str(programs_of(node) / "postgres")
        postmaster = next(each.pid for each in processes().values() if each.words[:1] == (program,))
        ours, theirs = (sum(map(pss_mib, (pid, *_children(pid)))) for pid in (postmaster, setup.peer.pid))
        run.figure(Figure("PSS of PostgreSQL", ours, "MiB", basis, peer=Peer(PEER, theirs)))
        run.figure(Figure("PSS of the daemon", pss_mib(pid_of(node)), "MiB", basis))
        run.figure(Figure("PSS of the SQL process", sum(map(pss_mib, _sql_processes(node))), "MiB", basis))
    daemons = [pid_of(each) for each in setup.nodes]
    sql_processes = [pid for each in setup.nodes for pid in _sql_processes(each)]
    for name, pids in (("a daemon", daemons), ("an SQL process", sql_processes)):
        run.figure(Figure(f"peak RSS of {name}", max(map(peak_mib, pids)), "MiB", "the largest of all nodes"))


PARTS = ("reads", "tpc-b", "copy", "memory", "failover")
CLAIM = Claim("sql_postgres", __doc__ or "", measure, smoke=1, full=3, realtime=False, parts=PARTS)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
