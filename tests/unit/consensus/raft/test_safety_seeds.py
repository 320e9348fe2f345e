"""Many small worlds with every fault at once: the oracles of `cluster` watch each of them, then all must agree."""

from __future__ import annotations

import random

import pytest

from consensus.raft import quorum
from consensus.raft.config import RaftConfig
from tests.unit.consensus.raft.cluster import Cluster, OracleError, node_name, status, through_the_wire

SEEDS = 200
STEPS = 100
FAULTS = {
    "propose": 3,
    "read": 2,
    "crash": 1,
    "start": 3,
    "cut": 1,
    "split": 1,
    "heal": 2,
    "stall": 1,
    "link": 1,
    "transfer": 1,
    "change": 2,
    "isolate leader": 1,
    "kill leader": 2,
    "crash all": 1,
    "wipe": 1,
}
"""Kinds of disturbance and how often each comes. A seed leaves some out (swarm testing): what is common in one world
is impossible in the next, so that rare combinations get a world of their own."""


def faults_of(rng: random.Random) -> list[str]:
    kept = {"propose", "start", "heal"} | {kind for kind in FAULTS if rng.random() < 0.6}
    return [kind for kind, weight in FAULTS.items() if kind in kept for _ in range(weight)]


def world(seed: int, rng: random.Random) -> Cluster:
    """Which faults there are and how strong is drawn from the seed, once."""
    size = rng.choice([3, 3, 3, 5])
    spread = rng.choice([0.02, 0.5])
    return Cluster(
        seed,
        size,
        config=RaftConfig(
            election_max_s=0.5 + spread,
            batch_entries_max=rng.choice([1, 4, 64]),
            inflight_messages_max=rng.choice([1, 3, 256]),
            log_keep_entries=rng.choice([0, 3, 10_000]),
            snapshots_max=rng.choice([1, 2]),
        ),
        loss=rng.choice([0.0, 0.05, 0.2]),
        duplicates=rng.choice([0.0, 0.2]),
        stragglers=rng.choice([0.0, 0.05]),
        crashes=rng.choice([0.0, 0.0, 0.02, 0.1]),
        delay_s=rng.choice([(0.0005, 0.002), (0.001, 0.03), (0.005, 0.12)]),
        write_s=rng.choice([(0.0005, 0.002), (0.001, 0.02), (0.01, 0.1)]),
        snapshot_every=rng.choice([0, 7, 20]),
    )


def run_seed(seed: int) -> Cluster:
    """Safety under faults, then liveness when they have stopped."""
    rng = random.Random(seed)
    cluster = world(seed, rng)
    if seed % 10 == 0:
        cluster.wiretap = through_the_wire
    faults = faults_of(rng)
    pace = rng.choice([0.05, 0.2, 0.6])
    for step in range(STEPS):
        cluster.run_for(rng.uniform(0.005, pace))
        disturb(cluster, rng, step, rng.choice(faults))
        cluster.readmit()
        if step % 10 == 9:
            cluster.check_logs()
    settle(cluster, rng)
    return cluster


def disturb(cluster: Cluster, rng: random.Random, step: int, fault: str) -> None:
    numbers = sorted(int(node_id[1:]) for node_id in cluster.nodes)
    number = rng.choice(numbers)
    node = cluster.node(number)
    leader = cluster.leader()
    match fault:
        case "propose":
            for at in range(rng.choice([1, 3, 10, 40])):
                cluster.propose(f"{step}.{at}", rng.choice([None, node]))
        case "read":
            for other in cluster.nodes.values():
                cluster.read(other)
        case "crash":
            node.crash()
        case "start":
            for other in cluster.nodes.values():
                if not other.is_up:
                    other.start()
        case "cut":
            cluster.cut(number, rng.choice(numbers), both=rng.random() < 0.6)
        case "heal":
            cluster.cuts.clear()
            cluster.stalled.clear()
        case "stall":
            cluster.stalled.add(node.node_id)
        case "link":
            other_id = node_name(rng.choice(numbers))
            cluster.touch(node, lambda raft: raft.peer_link_closed(cluster.now, other_id))
        case "isolate leader" if leader is not None:
            cluster.isolate(int(leader.node_id[1:]))
            cluster.close_links(int(leader.node_id[1:]))
            for at in range(rng.choice([1, 20])):
                cluster.propose(f"{step}.{at}.alone", leader)
            cluster.at(cluster.now + rng.uniform(0.2, 2), lambda: cluster.read(leader))
            if rng.random() < 0.5:
                cluster.at(cluster.now + rng.uniform(0.2, 2), cluster.cuts.clear)
        case "kill leader" if leader is not None:
            for at in range(rng.choice([0, 3])):
                cluster.propose(f"{step}.{at}.last", leader)
            cluster.run_for(rng.choice([0.0, cluster.delay_s[1]]))
            leader.crash()
            cluster.close_links(int(leader.node_id[1:]))
            if rng.random() < 0.7:
                cluster.at(cluster.now + rng.uniform(0, 0.3), lambda: None if leader.is_up else leader.start())
        case "crash all" if rng.random() < 0.3:
            for other in cluster.nodes.values():
                other.restart()
        case "transfer" if leader is not None:
            cluster.touch(leader, lambda raft: raft.transfer(cluster.now))
        case "wipe" if can_decide_without(cluster, node.node_id):
            cluster.wipe(node)
        case "split":
            split(cluster, rng, numbers)
        case "change":
            change(cluster, rng, numbers)
            if rng.random() < 0.3:
                cluster.at(cluster.now + rng.uniform(0, 0.1), lambda: split(cluster, rng, numbers))


def split(cluster: Cluster, rng: random.Random, numbers: list[int]) -> None:
    """Two halves that do not hear each other."""
    one = {number for number in numbers if rng.random() < 0.5}
    for number in one:
        for other in set(numbers) - one:
            cluster.cut(number, other)


def change(cluster: Cluster, rng: random.Random, numbers: list[int]) -> None:
    """Some change of membership, sensible or not; the leader takes what it may."""
    leader = cluster.leader()
    if leader is None or leader.raft is None:
        return
    current = leader.raft.status().configuration
    voters = {int(node_id[1:]) for node_id in current.voters}
    learners = {int(node_id[1:]) for node_id in current.learners}
    draw = rng.random()
    if draw < 0.3 and len(numbers) < 7:
        number = max(numbers) + 1
        cluster.add(number)
        learners.add(number)
    elif learners and draw < 0.7:
        number = rng.choice(sorted(learners))
        learners.discard(number)
        voters.add(number)
        if rng.random() < 0.5:
            voters.discard(rng.choice(sorted(voters)))
    elif voters:
        number = rng.choice(sorted(voters))
        voters.discard(number)
        if rng.random() < 0.7:
            learners.add(number)
    cluster.change(voters, learners)


def settle(cluster: Cluster, rng: random.Random) -> None:
    """The faults stop for a core of nodes: soon there is a leader, it commits, its members have everything, and all
    counters rest. One node may stay away for ever, where every quorum can do without it."""
    cluster.make_peace()
    for node in cluster.nodes.values():
        if not node.is_up:
            node.start()
    away = rng.choice(sorted(cluster.nodes)) if rng.random() < 0.5 else None
    if not can_decide_without(cluster, None):
        cluster.run_for(5)  # too many disks were lost: nobody may be elected, and nothing promised is broken
        cluster.check_logs()
        return
    if away is not None and can_decide_without(cluster, away):
        cluster.nodes[away].crash()
    else:
        away = None
    cluster.delay_s = (0.0005, 0.002)
    cluster.write_s = (0.0005, 0.002)
    for _ in range(12):
        cluster.run_for(0.5)
        cluster.readmit()
    leader = cluster.elect()
    sent = cluster.propose("last", leader)
    if sent is None:
        raise OracleError("a ready leader at rest took no proposal")
    members = [node_id for node_id in status(leader).configuration.everyone() if node_id != away]

    def arrived() -> bool:
        return all(cluster.nodes[node_id].applied[-1:] == leader.applied[-1:] for node_id in members)

    if not cluster.run_until(lambda: cluster.acknowledged >= sent[0] and arrived(), limit_s=10):
        raise OracleError("not all members have everything ten seconds after the faults stopped")
    cluster.run_for(2)
    cluster.check_logs()
    cluster.check_rest(away)


def can_decide_without(cluster: Cluster, node_id: str | None) -> bool:
    """Whether every configuration that some node holds has a quorum of others that may vote. All must be up."""
    if not all(node.is_up for node in cluster.nodes.values()):
        return False
    rest = [node.node_id for node in cluster.nodes.values() if node.may_vote and node.node_id != node_id]
    held = [configuration for node in cluster.nodes.values() for configuration in configurations(node)]
    return all(quorum.is_quorum(configuration, rest) for configuration in held)


def configurations(node) -> list:  # type: ignore[no-untyped-def, type-arg]
    return [configuration for _, configuration in node.raft._core.members._history if configuration.voters]


@pytest.mark.nightly_except("^[01]$")
@pytest.mark.parametrize("block", range(10))
def test_nothing_promised_is_broken_and_all_agree_when_the_faults_stop(block: int) -> None:
    for seed in range(block * SEEDS // 10, (block + 1) * SEEDS // 10):
        try:
            run_seed(seed)
        except Exception as error:
            raise AssertionError(f"seed {seed}: {error}") from error
