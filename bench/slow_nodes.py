"""Claim: a slow leader is replaced within 10 s, and a slow or lossy node at most doubles the others' p99 latency.

A slow node gets a tenth of its CPU or has a hung disk; a lossy one drops 1% of its packets. Three daemons are compared
with three etcd members under mutual TLS. Each has its own file system that can be frozen or, for packet loss, its own
network namespace. A leader is slowed after it has led undisturbed for a few seconds, and the worst time counts. Latency
is measured for app requests, and for writes to the cluster state while a follower is degraded or the leader loses
packets.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from bench.etcd import EtcdCluster, Member, missing_etcd
from bench.failover import ATTEMPT_S, write
from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.meshes import deploy, healthy_on, leader_of, mesh, mesh_of_machines, moment, pid_of, scratch
from bench.samples import NotMeasuredError, median, percentile
from consensus.replica.slowness import HEALTHY_S
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.cpu_throttle import starved
from tests.e2e.mounts import PowerDisk
from tests.e2e.steady_client import SteadyClient, Wish

WITHIN_S = 10.0
GIVE_UP_S = 12.0
"""For etcd, which keeps a slow leader."""

TIMES_MAX = 2.0
RATE, ASKED, ASKED_ROUNDS = 100.0, 1000, 3
WRITES, WRITE_S = 400, 10.0
DISK_BYTES = 600 << 20
LOST_PERCENT = 1
PARTS = ("slow-leader", "hanging-disk", "slow-node", "lossy-node")

Hinder = Callable[[int], AbstractContextManager[None]]
"""Hinders the node at this place."""


@dataclass(frozen=True, slots=True)
class Side:
    """Three nodes of ours or of etcd, by their places."""

    leader: Callable[[], int]
    write: Callable[[int, str], bool]
    hinder: Hinder


def measure(run: Run) -> None:
    if absent := missing_etcd():
        raise NotMeasuredError(absent)
    if "slow-leader" in run.parts or "hanging-disk" in run.parts:
        leaders(run)
    if "slow-node" in run.parts:
        slow_node(run)
    if "lossy-node" in run.parts:
        lossy_node(run)


def disk_names() -> list[str]:
    return [f"mesh/n{number}" for number in (1, 2, 3)] + [f"etcd/e{number}" for number in (0, 1, 2)]


@contextmanager
def a_disk(folder: Path) -> Any:
    disk = PowerDisk(folder)
    disk.make(DISK_BYTES)
    try:
        yield disk
    finally:
        disk.remove()


# --- leaders ----------------------------------------------------------------------------------------------------------


def leaders(run: Run) -> None:
    """Three daemons and three members of etcd, each with a disk of its own."""
    if not PowerDisk.works():
        raise NotMeasuredError("needs root, loop devices and mkfs.ext4")
    with ExitStack() as stack:
        folder = stack.enter_context(scratch())
        for place in ("mesh", "etcd"):
            (folder / place).mkdir(mode=0o711)
        disks = {name: stack.enter_context(a_disk(folder / name)) for name in disk_names()}
        ours = stack.enter_context(mesh(folder, 3))
        etcd = stack.enter_context(EtcdCluster(folder / "etcd", secure=True))
        hinder_leaders(run, ours, etcd, disks)


def hinder_leaders(run: Run, ours: Cluster, etcd: EtcdCluster, disks: dict[str, PowerDisk]) -> None:
    @contextmanager
    def frozen(name: str, pid: int) -> Any:
        disks[name].freeze()
        try:
            yield
        finally:
            disks[name].thaw()

    @contextmanager
    def slow(name: str, pid: int) -> Any:
        with starved(pid):
            yield

    for part, hinder, what, calm_s in (
        ("slow-leader", slow, "a slow leader", HEALTHY_S + 1),
        ("hanging-disk", frozen, "a hanging disk", 0.0),
    ):
        if part in run.parts:
            sides = [partial(replaced, ours, hinder, calm_s), partial(replaced_etcd, etcd, hinder)]
            mine, theirs = alternate(run.count, sides)
            run.note(f"{what} replaced after {', '.join(f'{took_s:.1f}' for took_s in mine)} s")
            kept = sum(took_s >= GIVE_UP_S for took_s in theirs)
            reason = f"{kept} of {len(theirs)} not replaced within {GIVE_UP_S:.0f} s"
            peer = Peer("etcd", reason=reason) if kept else Peer("etcd", max(theirs))
            run.figure(Figure(f"{what} replaced", max(mine), "s", f"worst of {len(mine)}", WITHIN_S, peer))


def replaced(ours: Cluster, hinder: Any, calm_s: float) -> float:
    """How long until another leads and takes a write.

    Args:
        calm_s: Before. Leaders that are slow one right after the other are a slow mesh, which stops handing over.
    """
    time.sleep(calm_s)
    leader = leader_of(ours)
    other = next(node for node in ours.nodes if node is not leader)
    with hinder(f"mesh/{leader.name}", pid_of(leader)):
        began = time.monotonic()

        def is_replaced() -> bool:
            return write(other, f"bench={time.monotonic_ns()}") and leads(other) not in (None, leader.name)

        moment("another leader", is_replaced)
        took_s = time.monotonic() - began
    leader_of(ours)
    return took_s


def leads(node: Daemon) -> str | None:
    name: str | None = node.status()["quorum"]["leader"]
    return name


def replaced_etcd(etcd: EtcdCluster, hinder: Any) -> float:
    leader = etcd.wait_for_leader()
    others = [member for member in etcd.members if member is not leader]
    with hinder(f"etcd/{leader.name}", leader.pid):
        began = time.monotonic()
        while time.monotonic() < began + GIVE_UP_S and not new_leader(others):
            time.sleep(0.01)
        took_s = time.monotonic() - began
    etcd.wait_for_leader()
    return took_s


def new_leader(others: list[Member]) -> bool:
    return others[0].put("bench", str(time.monotonic_ns()), ATTEMPT_S) and any(member.leads() for member in others)


# --- what others serve ------------------------------------------------------------------------------------------------


def slow_node(run: Run) -> None:
    with scratch() as folder, mesh(folder, 3) as ours:

        def slow(place: int) -> AbstractContextManager[None]:
            return starved(pid_of(ours.nodes[place]))

        with EtcdCluster(folder / "etcd", secure=True) as etcd:
            theirs = etcd_side(etcd, lambda place: starved(etcd.members[place].pid))
            writes_beside(run, [our_side(ours, slow), theirs], "a follower is slow", after_leader=1)
        through_others(run, ours, partial(slow, 0), "a node is slow")


def lossy_node(run: Run) -> None:
    with scratch() as folder, mesh_of_machines(folder, 3) as ours:

        @contextmanager
        def lossy(place: int) -> Iterator[None]:
            ours.lossy(ours.nodes[place], LOST_PERCENT)
            yield
            lost = sum(node.host.misheard() for node in ours.nodes)
            ours.heal()
            if not lost:
                raise NotMeasuredError("no packet was lost")

        what = f"loses {LOST_PERCENT} % of its packets"
        with EtcdCluster(folder / "etcd", secure=True, hosts=[node.host for node in ours.nodes]) as etcd:
            sides = [our_side(ours, lossy), etcd_side(etcd, lossy)]
            writes_beside(run, sides, f"a follower {what}", after_leader=1)
            writes_beside(run, sides, f"the leader {what}", after_leader=0)
        through_others(run, ours, partial(lossy, 0), f"a node {what}")


def our_side(ours: Cluster, hinder: Hinder) -> Side:
    moment("three voters", lambda: len(ours.nodes[0].status()["quorum"]["voters"]) == 3)

    def put(place: int, value: str) -> bool:
        return bool(ours.nodes[place].client.call("PUT", "/v1/secrets/bench", body={"value": value}, timeout=WRITE_S))

    return Side(lambda: ours.nodes.index(leader_of(ours)), put, hinder)


def etcd_side(etcd: EtcdCluster, hinder: Hinder) -> Side:
    return Side(
        lambda: etcd.members.index(etcd.wait_for_leader()),
        lambda place, value: etcd.members[place].put("bench", value, WRITE_S),
        hinder,
    )


def writes_beside(run: Run, sides: list[Side], what: str, *, after_leader: int) -> None:
    """Ours and etcd, each beside itself when undisturbed."""
    undisturbed = [replace(side, hinder=lambda place: nullcontext()) for side in sides]
    samples = [partial(writes_p99, side, after_leader=after_leader) for side in (*undisturbed, *sides)]
    calm, calm_there, hindered, hindered_there = alternate(run.count, samples)
    name = f"p99 of writes through others while {what}"
    run.medians(name, hindered, target=TIMES_MAX * median(calm), peer=("undisturbed", calm))
    run.medians(f"etcd's {name}", hindered_there, peer=("undisturbed", calm_there))


def writes_p99(side: Side, *, after_leader: int) -> float:
    """Hinder the node so many places after the leader, and write through the other two in turn."""
    hindered = (side.leader() + after_leader) % 3
    others = [place for place in range(3) if place != hindered]
    took_s = []
    with side.hinder(hindered):
        for number in range(WRITES):
            began = time.monotonic()
            if not side.write(others[number % 2], str(time.monotonic_ns())):
                raise NotMeasuredError("a write failed at a node that was not hindered")
            took_s.append(time.monotonic() - began)
    return percentile(took_s, 0.99)


def through_others(run: Run, ours: Cluster, hinder: Callable[[], AbstractContextManager[None]], what: str) -> None:
    """An app with a replica on each node, asked through all but the first, which is hindered half of the time."""
    deploy(ours.nodes[0])
    moment("a replica on each", lambda: len(set(healthy_on(ours.nodes[0]))) == 3)
    others = ours.nodes[1:]

    def beside() -> float:
        with hinder():
            return p99(others)

    calm, hindered = alternate(ASKED_ROUNDS, [lambda: p99(others), beside])
    run.medians(
        f"p99 of an app through others while {what}",
        hindered,
        target=TIMES_MAX * median(calm),
        peer=("undisturbed", calm),
    )


def p99(nodes: list[Daemon]) -> float:
    with SteadyClient("whereami", nodes, RATE, [Wish(path="/")]) as client:
        client.reach(ASKED)
    if not all(shot.served for shot in client.shots):
        raise NotMeasuredError(next(str(shot) for shot in client.shots if not shot.served))
    return percentile([shot.took_s for shot in client.shots], 0.99)


CLAIM = Claim("slow_nodes", __doc__ or "", measure, smoke=3, full=5, realtime=False, parts=PARTS)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
