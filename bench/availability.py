"""Claim: with a node killed every minute, availability is 99.9%, under 0.1% of requests fail, and p99 is under 500 ms.

Five nodes run three replicas. For `--count` minutes, k6 sends 100 app requests and 20 SQL statements a second (a
tenth of them writes) to all nodes in turn. A client skips a node that refuses the connection, and k6 repeats a GET
whose kept-alive connection was closed. Nothing else is retried.

Each minute one node is killed with all its processes and restarted 20 seconds later; every second victim is the
leader. Availability is the share of seconds in which no request that started then failed. There is no peer.
"""

from __future__ import annotations

import sys
import time

from bench.harness import Claim, Figure, Run, main
from bench.k6.runner import Summary, api_token, k6, targets
from bench.meshes import APP, deploy, mesh, resume, scratch
from tests.e2e.cluster import Cluster

NODES = 5
APP_RATE, SQL_RATE = 100, 20
ROUND_S, KILL_AT_S, DOWN_S = 60, 15, 20


def measure(run: Run) -> None:
    with scratch() as folder, mesh(folder, NODES) as ours:
        _under_kills(run, ours)


def _under_kills(run: Run, ours: Cluster) -> None:
    ours.wait_voters()
    deploy(ours.nodes[0])
    seconds, token = run.count * ROUND_S, api_token(ours.nodes[0], "data")
    ingresses, apis = targets(ours.nodes, "ingress"), targets(ours.nodes, "http")
    with (
        k6("ingress.js", TARGETS=ingresses, APP=APP, URL_PATH="/where", STEPS=f"{APP_RATE}:{seconds}s") as apps,
        k6("query.js", TARGETS=apis, FREECLOUD_TOKEN=token, STEPS=f"{SQL_RATE}:{seconds}s") as sql,
    ):
        began = time.monotonic()
        for turn in range(run.count):
            time.sleep(max(0.0, began + turn * ROUND_S + KILL_AT_S - time.monotonic()))
            _kill_and_restart(run, ours, turn)
        summaries = {"app requests": apps.summary(), "SQL": sql.summary()}
    for name, summary in summaries.items():
        _report(run, name, summary, seconds)


def _kill_and_restart(run: Run, ours: Cluster, turn: int) -> None:
    leader = ours.leader()
    followers = [node for node in ours.nodes if node is not leader]
    victim = followers[turn // 2 % len(followers)] if turn % 2 else leader
    run.note(f"minute {turn + 1} at {time.time():.1f}: killing {victim.name}{', the leader' * (victim is leader)}")
    addresses = victim.addresses
    victim.destroy()
    time.sleep(DOWN_S)
    resume(victim)
    assert victim.addresses == addresses, f"{victim.name} came back at other addresses"


def _report(run: Run, name: str, summary: Summary, seconds: int) -> None:
    for at_ms, error in summary.failures[:100]:
        run.note(f"{name} at {at_ms / 1000:.1f}: {error}")
    bad_seconds = len({at_ms // 1000 for at_ms, _ in summary.failures})
    basis = f"{bad_seconds} of {seconds} s with a failure"
    run.figure(Figure(f"{name}: availability", 100 * (1 - bad_seconds / seconds), "%", basis, 99.9, at_least=True))
    basis = f"{summary.failed} of {summary.requests}; {summary.count('refused')} connections refused"
    run.figure(Figure(f"{name}: error rate", 100 * summary.failed / summary.requests, "%", basis, 0.1, counted=True))
    run.figure(Figure(f"{name}: latency", summary.p99_ms, "ms", "p99", target=500))
    run.figure(Figure(f"{name}: latency", summary.metrics["latency"]["max"], "ms", "slowest"))


CLAIM = Claim("availability", __doc__ or "", measure, smoke=2, full=30)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
