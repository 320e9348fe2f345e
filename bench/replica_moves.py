"""Claim: after a node and its apps are killed, its replica is healthy on another node within 10 s (median of 10).

Five nodes run whereami with three replicas. Each node, including the leader, is killed once, and then a new mesh is
started, because the scheduler deliberately waits twice as long for a node that fails again within five minutes. Debian
has no similar system, so the result is compared only with its target.
"""

from __future__ import annotations

import sys
import time

from bench.harness import Claim, Run, main
from bench.meshes import deploy, healthy_on, mesh, moment, resume, scratch
from tests.e2e.cluster import Cluster, Daemon

NODES = 5
TARGET_S = 10.0


def measure(run: Run) -> None:
    samples: list[float] = []
    while len(samples) < run.count:
        with scratch() as folder, mesh(folder, NODES) as ours:
            deploy(ours.nodes[0])
            struck: list[Daemon] = []
            while len(samples) < run.count and (victim := next_victim(ours, struck)) is not None:
                struck.append(victim)
                samples.append(move_once(ours, victim, run))
    run.medians("node killed until its replica is healthy elsewhere", samples, target=TARGET_S)


def next_victim(ours: Cluster, struck: list[Daemon]) -> Daemon | None:
    """A holder that was not killed yet; None when there is none left."""
    holders = moment("three healthy replicas", lambda: healthy_on(ours.nodes[0]))
    return next((node for node in ours.nodes if node.name in holders and node not in struck), None)


def move_once(ours: Cluster, victim: Daemon, run: Run) -> float:
    """Kill a holder, wait for three healthy replicas on the living, bring the node back."""
    watcher = next(node for node in ours.nodes if node is not victim)
    leads = watcher.status()["quorum"]["leader"] == victim.name
    victim.destroy()
    began = time.monotonic()
    moment("the replica to be healthy elsewhere", lambda: is_elsewhere(watcher, victim))
    took_s = time.monotonic() - began
    run.note(f"{victim.name}{', the leader,' if leads else ''} was killed; healthy elsewhere after {took_s:.2f} s")
    resume(victim)
    moment("all to be alive", lambda: all(Cluster.alive(node) == NODES for node in ours.nodes))
    return took_s


def is_elsewhere(watcher: Daemon, victim: Daemon) -> bool:
    holders = healthy_on(watcher)
    return bool(holders) and victim.name not in holders


CLAIM = Claim("replica_moves", __doc__ or "", measure, smoke=3, full=10, realtime=False)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
