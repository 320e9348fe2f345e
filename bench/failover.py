"""The time from the leader's failure to the next acknowledged write, beside etcd's.

Each system runs three nodes with default settings and mutual TLS, in network namespaces. In the part `power`, the
leader's packets are dropped before it is killed, so the others hear only silence, as from a machine without power. In
the part `kill`, the kernel closes the leader's sockets, which tells the others at once. One client tries the survivors
in turn, with the same timeout for each attempt and no backoff. `--count` is the number of failures of each kind.
"""

from __future__ import annotations

import itertools
import os
import random
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from bench.etcd import EtcdCluster, missing_etcd
from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.meshes import leader_of, mesh_of_machines, moment, pid_of, resume, scratch
from bench.samples import NotMeasuredError
from mesh.errors import FreecloudError
from tests.e2e.cluster import Daemon
from tests.e2e.namespaces import Host, NetworkCluster

NODES = 3
FAULTS = {"power": "the leader loses power", "kill": "the leader is killed"}
ATTEMPT_S = 0.25
PAUSE_S = 0.01
GIVE_UP_S = 60.0
REST_S = (1.0, 2.0)
"""A random rest before each failure, so that it falls anywhere between two heartbeats."""


def measure(run: Run) -> None:
    if missing := missing_etcd():
        raise NotMeasuredError(missing)
    with scratch() as folder, mesh_of_machines(folder, NODES) as ours:
        ours.wait_voters()
        (folder / "etcd").mkdir()
        with EtcdCluster(folder / "etcd", NODES, secure=True, hosts=[node.host for node in ours.nodes]) as etcd:
            for part in run.parts:
                silent, name = part == "power", FAULTS[part]
                own, theirs = alternate(run.count, [partial(_ours, ours, silent), partial(_etcd, etcd, silent)])
                run.note(f"{name}: {[round(each, 2) for each in own]}; etcd {[round(each, 2) for each in theirs]}")
                run.medians(name, own, peer=("etcd", theirs))
                run.figure(Figure(f"{name}, worst", max(own), "s", f"of {len(own)}", peer=Peer("etcd", max(theirs))))


def _ours(ours: NetworkCluster, silent: bool) -> float:
    """Kill the leader, write, bring it back, and wait until it has caught up."""
    time.sleep(random.uniform(*REST_S))
    leader = leader_of(ours)
    survivors, pid = ours.rest(leader), pid_of(leader)
    attempts = [partial(write, node, f"bench={time.monotonic_ns()}") for node in survivors]
    with _failure(leader.host, [node.host for node in survivors], silent) as began:
        os.kill(pid, signal.SIGKILL)
        took_s = until_accepted(attempts) - began
    moment("its home to be free", lambda: leader.pid is None)
    resume(leader)
    target = survivors[0].status()["quorum"]["index"]
    moment(f"{leader.name} to catch up", lambda: leader.status()["quorum"]["index"] >= target)
    moment("all links", lambda: all(node.status()["links"] == NODES - 1 for node in ours.nodes))
    return took_s


def _etcd(etcd: EtcdCluster, silent: bool) -> float:
    time.sleep(random.uniform(*REST_S))
    leader = etcd.wait_for_leader()
    survivors = [member for member in etcd.members if member is not leader]
    attempts = [partial(member.put, "bench", str(time.monotonic_ns()), ATTEMPT_S) for member in survivors]
    with _failure(leader.host, [member.host for member in survivors], silent) as began:
        etcd.kill(leader)
        took_s = until_accepted(attempts) - began
    etcd.restart(leader)
    etcd.wait_for_leader()
    return took_s


@contextmanager
def _failure(victim: Host, others: Sequence[Host], silent: bool) -> Iterator[float]:
    """Yield the time at which a failure begins. If it is silent, drop the victim's packets from then on."""
    began = time.monotonic()
    if silent:
        for host in others:
            host.unhear([victim])
    yield began
    for host in others:
        host.hear_all()


def write(node: Daemon, mark: str) -> bool:
    try:
        node.client.post(f"/v1/nodes/{node.name}/labels", {"labels": [mark]}, timeout=ATTEMPT_S)
    except FreecloudError:
        return False
    return True


def until_accepted(attempts: Sequence[Callable[[], bool]]) -> float:
    """Try in turn until one succeeds, and return that time."""
    limit, turns = time.monotonic() + GIVE_UP_S, itertools.cycle(attempts)
    while not next(turns)():
        if time.monotonic() > limit:
            raise NotMeasuredError(f"no write was accepted for {GIVE_UP_S:.0f} s after the leader's failure")
        time.sleep(PAUSE_S)
    return time.monotonic()


CLAIM = Claim("failover", __doc__ or "", measure, smoke=3, full=20, parts=tuple(FAULTS))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
