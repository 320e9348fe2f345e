"""Claim: killing any node during SQL transactions never invalidates a result that a client received.

Three daemons each serve a pgbench. Three more clients transfer money between accounts through any node, using single
statements, scripts and interactive transactions, and record the results. The leader and a follower are alternately
killed with kill -9 at random times, and restarted. Sometimes a SQL process is killed too. At the end, each node must
have every committed transaction exactly once, none that failed with an error other than 08007, balances that match the
transfers, and the same digest as the other nodes. `--count` is the number of kills. No other system is compared.

Then four daemons hold sharded tables whose shards keep moving. A quarter as many kills hit leaders and the nodes that
store or are receiving shards. The same guarantees apply, and summing all accounts must give the same total or an error.
"""

from __future__ import annotations

import sys
from collections import Counter

from bench.harness import Claim, Figure, Run, main
from bench.meshes import mesh, scratch, unmeasured
from bench.postgres import missing_postgres
from bench.samples import NotMeasuredError
from tests.e2e.bank_clients import UNKNOWN
from tests.e2e.cluster import cluster
from tests.e2e.shards import kill_amid_moves
from tests.e2e.sql_kills import kill_amid_work

NODES = 3
SESSIONS_EVERY = 15


def measure(run: Run) -> None:
    if missing := missing_postgres():
        raise NotMeasuredError(missing)
    with scratch() as folder, mesh(folder, NODES) as ours:
        outcome = kill_amid_work(ours, run.count, sessions_every=SESSIONS_EVERY, note=run.note)
    for mistake in outcome.mistakes:
        run.note(mistake)
    killed = outcome.killed
    basis = (
        f"kills: {killed['leaders']} of leaders, {killed['followers']} of followers, {killed['sessions']} of sessions"
    )
    told = sum((teller.told for teller in outcome.tellers), start=Counter())
    run.figure(Figure("answers that were wrong", len(outcome.mistakes), "", basis, target=1, counted=True))
    run.figure(Figure("replicas with another digest", len(outcome.digests) - 1, "", basis, target=1, counted=True))
    run.figure(Figure("pgbench: transactions committed", sum(len(each.done) for each in outcome.pgbenches), "", basis))
    run.figure(Figure("pgbench: runs cut off", sum(len(each.cut_off) for each in outcome.pgbenches), "", basis))
    run.figure(Figure("others: transactions committed", told["00000"], "", basis))
    run.figure(Figure(f"others: told {UNKNOWN}", told[UNKNOWN], "", basis))
    measure_sharded(run)


def measure_sharded(run: Run) -> None:
    with scratch() as folder, unmeasured(), cluster(folder / "mesh") as ours:
        outcome = kill_amid_moves(ours, max(2, run.count // 4), note=run.note)
    for mistake in outcome.mistakes:
        run.note(mistake)
    basis = f"kills: {outcome.killed.total()}, of which {outcome.during_moves} during a move"
    run.figure(Figure("sharded: answers that were wrong", len(outcome.mistakes), "", basis, target=1, counted=True))
    run.figure(Figure("sharded: transactions committed", outcome.bank.changes, "", basis))
    run.figure(Figure("sharded: sums checked", outcome.bank.auditor.sums, "", basis))
    run.figure(Figure("sharded: largest buffer", outcome.buffer_bytes_max / 1024, "KiB", basis))


CLAIM = Claim("sql_durability", __doc__ or "", measure, smoke=4, full=200)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
