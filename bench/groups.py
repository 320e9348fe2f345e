"""Claim: idle Raft groups do not enlarge a node, and all groups replace a dead leader within 3 s.

Five nodes hold a bucket of a hundred small objects in each of the sixteen groups. First, an idle minute measures memory
and CPU time as in `bench.idle`, and the groups' open files, compared with three etcd nodes, which have one group. Then
the node that leads the most groups fails while they are quiescent, alternately by kill -9, which closes its
connections, and silently by SIGSTOP. No files are requested meanwhile. The time runs until each of its groups has a new
leader that has committed an entry. `--count` is the idle time in seconds; a tenth of it is the number of failures of
each kind.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from contextlib import ExitStack

from bench import idle
from bench.etcd import EtcdCluster, missing_etcd
from bench.harness import Claim, Figure, Run, main
from bench.meshes import mesh, moment, resume, scratch
from bench.samples import median
from tests.e2e.cluster import Cluster
from tests.e2e.groups import BUCKETS, are_at_rest, found_all, groups_of, led_by, open_indexes, put

NODES = 5
OBJECTS = 100
TARGET_S = 3.0
DEATHS = {"kill -9": signal.SIGKILL, "silence": signal.SIGSTOP}


def measure(run: Run) -> None:
    with scratch() as folder, mesh(folder, NODES) as ours:
        first = ours.nodes[0]
        moment("five voters", lambda: len(first.status()["quorum"]["voters"]) == NODES)
        found_all(first)
        for bucket in BUCKETS.values():
            for number in range(OBJECTS):
                put(ours.nodes[number % NODES], bucket, f"object-{number}", os.urandom(4096))
        with ExitStack() as stack:
            etcd, missing = None, missing_etcd()
            if not missing:
                (folder / "etcd").mkdir()
                etcd = stack.enter_context(EtcdCluster(folder / "etcd"))
            at_rest(run, ours, etcd, missing, "all led by one node")
            deaths(run, ours)
            at_rest(run, ours, etcd, missing, "after the deaths")


def at_rest(run: Run, ours: Cluster, etcd: EtcdCluster | None, missing: str, when: str) -> None:
    for node in ours.nodes:
        idle.use_every_port(node)
    moment("all groups to sleep", lambda: are_at_rest(ours.nodes))
    moment("their files to be closed", lambda: not any(map(open_indexes, ours.nodes)))
    idle.tell(run, f"16 groups, {when}", *idle.watch(ours, etcd, run.count), missing)
    files = sum(len(open_indexes(node)) for node in ours.nodes)
    run.figure(Figure(f"open files of groups, {when}", files, "files", f"of {NODES} nodes", 1, counted=True))


def deaths(run: Run, ours: Cluster) -> None:
    took_s: dict[str, list[float]] = {how: [] for how in DEATHS}
    for _ in range(max(3, run.count // 10)):
        for how, number in DEATHS.items():
            took_s[how].append(death(run, ours, number))
    for how, samples in took_s.items():
        basis = f"worst of {len(samples)}; median {median(samples):.2f} s"
        run.figure(Figure(f"{how} until all its groups have leaders", max(samples), "s", basis, TARGET_S))


def death(run: Run, ours: Cluster, number: signal.Signals) -> float:
    moment("all groups to sleep", lambda: are_at_rest(ours.nodes))
    leaders = led_by(ours.nodes)
    victim = max(ours.nodes, key=list(leaders.values()).count)
    orphans = {group["group"]: group["index"] for group in groups_of(victim) if leaders[group["group"]] is victim}
    survivors = [node for node in ours.nodes if node is not victim]

    def are_led() -> bool:
        told = [group for node in survivors for group in groups_of(node) if group["leader"] == node.name]
        return {group["group"] for group in told if group["index"] > orphans.get(group["group"], 0)} >= orphans.keys()

    victim.signal_daemon(number)
    began = time.monotonic()
    moment("leaders elsewhere", are_led)
    took_s = time.monotonic() - began
    run.note(f"{victim.name} led {len(orphans)} groups: {took_s:.2f} s after {number.name}")
    victim.kill_daemon()
    resume(victim)
    return took_s


CLAIM = Claim("groups", __doc__ or "", measure, smoke=20, full=60, realtime=False)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
