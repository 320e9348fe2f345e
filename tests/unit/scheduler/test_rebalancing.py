"""Replicas spread out again after a node joins or returns: one at a time, and never below the wanted number."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import pairwise
from math import inf
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.ledger.features.sleep import Phase, SleepRecord
from consensus.ledger.ledger_entries import Assign, Entry, ScaleApp, Unassign
from gossip.members import MemberState
from gossip.record import NodeRecord, ReplicaHealth
from mesh.names import NodeId
from scheduler.manifest.manifest import Manifest, Resources, Rollout, Spread
from scheduler.planning.model import INSTALLING, ClusterView, Plan
from scheduler.planning.rebalancing import PAUSE_S, Rebalancer, pending_move
from scheduler.planning.reconcile import reconcile
from tests.tiers import sized
from tests.unit.scheduler.cluster import GIB, Cluster, Machine, member
from tests.unit.scheduler.test_reconcile_properties import Life, random_cluster

SETTLE_S = 300.0
WEB = Manifest("web", "python app.py", replicas=3)


@dataclass
class Moving(Cluster):
    """A cluster whose leader rebalances, and that records each entry with its time."""

    settle_s: float = SETTLE_S
    rebalancer: Rebalancer | None = None
    log: list[tuple[float, Entry]] = field(default_factory=list)
    new_replicas: dict[NodeId, ReplicaHealth] = field(default_factory=dict)  # on nodes where they do not get healthy
    boots: Counter[NodeId] = field(default_factory=Counter)
    sleepers: dict[NodeId, Phase] = field(default_factory=dict)

    def view(self) -> ClusterView:
        return replace(super().view(), sleepers={node: SleepRecord(phase) for node, phase in self.sleepers.items()})

    def record(self, node: NodeId) -> NodeRecord:
        return replace(super().record(node), boot_counter=self.boots[node])

    def plan(self) -> Plan:
        plan = super().plan()
        self.rebalancer = self.rebalancer or Rebalancer(self.settle_s)
        return self.rebalancer.extend(self.view(), plan)

    def new_leader(self) -> None:
        super().new_leader()
        self.rebalancer = None

    def run(self, seconds: float, check: Callable[[], None] = lambda: None) -> None:
        """Look as the leader does: a second after each change, and otherwise when the plan asks or after a minute."""
        end = self.now + seconds
        while self.now < end:
            plan = self.act()
            self.log += [(self.now, entry) for entry in plan.entries]
            check()
            before = dict(self.health)
            self.become_healthy()
            for node, health in self.new_replicas.items():
                self.health.update({one.replica_id: health for one in self.on(node)})
            has_changed = plan.entries or before != self.health
            self.now = min(end, self.now + (1.0 if has_changed else min(60.0, plan.next_check_s)))

    def until_a_move_starts(self) -> str:
        """Return the id of the new replica, which is still starting."""
        for _ in range(1000):
            for entry in self.act().entries:
                assert isinstance(entry, Assign)
                return f"{entry.app}-{entry.number}"
            self.now += 5
        raise AssertionError("no move started")

    def nodes_of(self, app: str = "web") -> list[str]:
        return sorted(self.facts.members[one.node].name for one in self.of(app))

    def starts(self) -> list[float]:
        return [at for at, entry in self.log if isinstance(entry, Assign)]

    def stops(self) -> list[str]:
        return [entry.reason for _, entry in self.log if isinstance(entry, Unassign)]


def crowded(*manifests: Manifest, zone: str = "") -> Moving:
    cluster = Moving()
    cluster.join(member(1, zone=zone))
    for manifest in manifests or (WEB,):
        cluster.deploy(manifest)
    cluster.settle()
    return cluster


@pytest.mark.parametrize("rollout", [Rollout(0, 1), Rollout(2, 3)])
def test_replicas_move_to_new_nodes_one_at_a_time_after_the_settling_time(rollout: Rollout) -> None:
    cluster = crowded(replace(WEB, rollout=rollout), replace(WEB, name="api", replicas=2))
    joined_at = cluster.now
    cluster.join(member(2))
    cluster.join(member(3))

    def check() -> None:
        assert len(cluster.healthy("web")) >= 3 and len(cluster.healthy("api")) >= 2
        assert len(cluster.facts.assignments) <= 6

    cluster.run(86_400, check)
    assert cluster.nodes_of() == ["n1", "n2", "n3"]
    assert len(set(cluster.nodes_of("api"))) == 2
    assert [type(entry) for _, entry in cluster.log] == [Assign, Unassign] * 3
    assert cluster.log[0][0] == joined_at + SETTLE_S
    assert all(PAUSE_S <= later - earlier <= PAUSE_S + 2 for (earlier, _), (later, _) in pairwise(cluster.log))
    assert cluster.plan().next_check_s == inf, "a mesh at rest needs no timer"


def test_the_reasons_name_the_move_on_every_node() -> None:
    cluster = crowded(zone="a")
    cluster.join(member(2, zone="b"))
    app = cluster.facts.apps["web"]
    assert pending_move(cluster.view(), app, SETTLE_S).startswith("web-3 can move from n1 to n2 to spread the replicas")
    assert pending_move(cluster.view(), app, 0) == ""
    new = cluster.until_a_move_starts()
    assert cluster.facts.assignments[new].reason == "replaces web-3 on n1 to spread the replicas over zones"
    (reason,) = reconcile(cluster.view()).reasons
    assert reason.text == "stop web-3 on n1 once its replacement web-4 has proved healthy"
    cluster.run(60)
    assert cluster.stops() == ["moved to web-4 on n2 to spread the replicas"]


def test_a_node_that_returns_gets_a_replica_back() -> None:
    cluster = Moving()
    nodes = [cluster.join(member(number)) for number in (1, 2, 3)]
    cluster.deploy(WEB)
    cluster.run(1000)
    cluster.out(nodes[2])
    cluster.run(1000)
    cluster.back(nodes[2])
    cluster.run(SETTLE_S - 1)
    assert "n3" not in cluster.nodes_of()
    cluster.run(60)
    assert cluster.nodes_of() == ["n1", "n2", "n3"]


@pytest.mark.parametrize("trouble", ["suspected", "restarted", "new leader"])
def test_the_settling_time_starts_again(trouble: str) -> None:
    cluster = crowded()
    node = cluster.join(member(2))
    for _ in range(10):
        cluster.run(SETTLE_S - 10)
        if trouble == "suspected":
            cluster.machines[node].state = MemberState.SUSPECT
            cluster.run(1)
            cluster.machines[node].state = MemberState.ALIVE
        elif trouble == "restarted":
            cluster.boots[node] += 1
        else:
            cluster.new_leader()
    assert not cluster.log


@pytest.mark.parametrize(
    "manifest",
    [
        replace(WEB, replicas=1),
        replace(WEB, spread=Spread.NONE),
        replace(WEB, rollout=Rollout(1, 0)),
        replace(WEB, replicas=1, exclusive=True, rollout=Rollout(1, 0)),
    ],
)
def test_some_apps_never_move(manifest: Manifest) -> None:
    cluster = crowded(manifest)
    cluster.join(member(2))
    cluster.run(3600)
    assert not cluster.log


@pytest.mark.parametrize("obstacle", ["asleep", "may sleep", "small", "draining", "untrusted", "switched off"])
def test_nothing_moves_to_an_unsuitable_node(obstacle: str) -> None:
    cluster = crowded()
    machine = Machine(memory_bytes=1 if obstacle == "small" else GIB)
    node = cluster.join(member(2, trusted=obstacle != "untrusted"), machine)
    match obstacle:
        case "asleep":
            cluster.sleepers[node], machine.state = Phase.ASLEEP, MemberState.DOWN
        case "may sleep":
            cluster.sleepers[node] = Phase.AWAKE
        case "draining":
            cluster.drain(node)
        case "switched off":
            cluster.settle_s, cluster.rebalancer = 0, None
    cluster.run(3600)
    assert not cluster.log


def test_zones_come_before_nodes() -> None:
    cluster = crowded(replace(WEB, replicas=4), zone="a")
    for number, zone in ((2, "a"), (3, "a"), (4, "b")):
        cluster.join(member(number, zone=zone))
    cluster.run(3600)
    assert cluster.zones("web") == {"a": 2, "b": 2}
    assert len(set(cluster.nodes_of())) == 3
    assert len(cluster.starts()) == 3


def test_no_move_starts_during_a_rollout() -> None:
    cluster = crowded()
    cluster.join(member(2))
    stuck = Manifest("api", "run", rollout=Rollout(deadline_s=1000))
    cluster.broken.add(("api", cluster.deploy(stuck)))
    cluster.run(990)
    assert cluster.nodes_of() == ["n1"] * 3
    cluster.run(100)
    assert cluster.nodes_of() == ["n1", "n1", "n2"]


@pytest.mark.parametrize(
    ("health", "cause"),
    [
        (ReplicaHealth.BACKING_OFF, "its replacement failed"),
        (ReplicaHealth.STARTING, "its replacement did not become healthy within"),
    ],
)
def test_a_failed_move_is_given_up_and_tried_again_later_each_time(health: ReplicaHealth, cause: str) -> None:
    cluster = crowded()
    node = cluster.join(member(2))
    cluster.new_replicas[node] = health
    cluster.run(12_000, lambda: None if len(cluster.healthy("web")) == 3 else pytest.fail("a replica is missing"))
    assert cluster.nodes_of() == ["n1"] * 3
    assert all(reason.startswith(f"gave up moving web-3 because {cause}") for reason in cluster.stops())
    gaps = [later - earlier for earlier, later in pairwise(cluster.starts())]
    assert len(gaps) == 4
    assert all(gap >= 2 * SETTLE_S * 2**number for number, gap in enumerate(gaps))
    cluster.new_replicas.clear()
    cluster.run(12_000)
    assert cluster.nodes_of() == ["n1", "n1", "n2"]


def test_a_long_build_does_not_count_against_the_deadline() -> None:
    cluster = crowded()
    node = cluster.join(member(2))
    cluster.new_replicas[node], cluster.details["web-4"] = ReplicaHealth.STARTING, INSTALLING
    cluster.run(SETTLE_S + 600)
    cluster.new_replicas.clear()
    cluster.run(60)
    assert cluster.stops() == ["moved to web-4 on n2 to spread the replicas"]


def test_a_new_replica_that_keeps_restarting_does_not_replace_the_old_one() -> None:
    cluster = crowded()
    cluster.join(member(2))
    new = cluster.until_a_move_starts()
    for restarts in range(40):
        cluster.restarts[new] = restarts
        cluster.run(PAUSE_S - 5)
    assert cluster.nodes_of() == ["n1"] * 3


def test_a_new_leader_finishes_the_move() -> None:
    cluster = crowded()
    cluster.join(member(2))
    cluster.until_a_move_starts()
    cluster.new_leader()
    cluster.run(60)
    assert cluster.stops() == ["moved to web-4 on n2 to spread the replicas"]


def test_a_replica_that_fails_during_a_move_goes_instead_of_the_healthy_one() -> None:
    cluster = crowded()
    cluster.join(member(2))
    cluster.health[cluster.until_a_move_starts()] = ReplicaHealth.HEALTHY
    cluster.health["web-1"] = ReplicaHealth.UNHEALTHY
    (entry,) = cluster.act().entries
    assert isinstance(entry, Unassign)
    assert (entry.replica_id, entry.reason) == ("web-1", "the move of web-3 ended early because web-1 is not healthy")


@pytest.mark.parametrize("replicas", [0, 2, 4, 5])
def test_scaling_during_a_move_reaches_the_wanted_number(replicas: int) -> None:
    cluster = crowded()
    cluster.join(member(2))
    cluster.until_a_move_starts()
    assert cluster.say(ScaleApp("web", replicas))
    cluster.run(5)
    assert len(cluster.of("web")) == len(cluster.healthy("web")) == replicas


def moving(plain: Cluster, settle_s: float) -> Moving:
    return Moving(facts=plain.facts, machines=plain.machines, settle_s=settle_s)


@given(st.randoms(use_true_random=True))
@settings(max_examples=sized(10, full=40), deadline=None)
def test_moves_end_in_an_even_spread_and_never_cost_a_healthy_replica(rng: Random) -> None:
    cluster = moving(random_cluster(rng), 20.0)
    wanted = {name: rng.randint(2, 6) for name in "ab"}
    cluster.join(member(20, zone="a"), Machine(cpus=64))
    for name, replicas in wanted.items():
        spread, rollout = rng.choice([Spread.ZONE, Spread.NODE]), Rollout(rng.randint(0, 2), rng.randint(1, 2))
        small = Resources(0.01, 1 << 20)
        cluster.deploy(Manifest(name, "run", replicas=replicas, spread=spread, rollout=rollout, resources=small))
    cluster.settle()

    def check() -> None:
        assert all(len(cluster.healthy(name)) >= replicas for name, replicas in wanted.items())
        assert len(cluster.facts.assignments) <= sum(wanted.values()) + 1

    for number in range(21, 21 + rng.randint(1, 4)):
        cluster.join(member(number, zone=rng.choice(["", "a", "b", "d"])))
        cluster.run(rng.uniform(0, 60), check)
        if rng.random() < 0.3:
            cluster.new_leader()
    cluster.run(900, check)
    cluster.log.clear()
    cluster.run(300, check)
    assert not cluster.log
    able = [one for node, one in cluster.facts.members.items() if one.trusted and cluster.machines[node].takes_apps]
    for name in wanted:
        by_zone = cluster.manifest(name).spread is Spread.ZONE
        place = {one.node_id: (by_zone and one.zone) or one.node_id for one in able}
        counts = Counter(place[one.node] for one in cluster.of(name))
        assert max(counts.values()) - min(counts[each] for each in place.values()) <= 1


@given(st.randoms(use_true_random=True))
@settings(max_examples=sized(20, full=60), deadline=None)
def test_moves_break_no_rule_of_the_reconciler_among_deploys_and_failures(rng: Random) -> None:
    life = Life(rng)
    life.cluster = cluster = moving(life.cluster, 1.0)
    for number in range(20, 24):
        life.live(10)
        cluster.join(member(number, zone=rng.choice(["", "a", "d"])))
        for _ in range(rng.randint(0, 3)):
            life.pass_time()
    life.live(10)
