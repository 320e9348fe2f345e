"""A mesh in which nothing happens comes to rest: each planner, fed its own results, runs out of changes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import replace
from itertools import combinations_with_replacement, pairwise
from random import Random

import pytest

from consensus.groups import SLOTS, reconciler
from consensus.groups.placement import desired_voters
from consensus.layout.duty import MOVED_AFTER_S, STEADY_S, LayoutDuty
from consensus.layout.state import Arrived, Offer, for_layout
from consensus.ledger import voters as voter_rules
from consensus.ledger.ledger_entries import ChangeMember, Done, ForPart
from consensus.ledger.ledger_facts import Context
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import MemberStatus, MeshRecord, Out, ReleaseState
from consensus.raft.messages import configuration_of
from mesh.names import MeshId, NodeId
from scheduler.manifest.manifest import Manifest, Resources, Rollout, Spread
from tests.sim.identities import node_id
from tests.sim.mesh_shapes import NODES_MAX, Role, Shape, plain_mesh, with_any_roles
from tests.sim.shard_world import DROP_AFTER_S, NAMED, World
from tests.sim.test_planned_stops import WITHIN_S, Mesh
from tests.tiers import sized
from tests.unit.scheduler.cluster import GIB, Machine
from tests.unit.scheduler.test_rebalancing import Moving

Nodes = frozenset[NodeId]
Group = tuple[NodeId, Nodes, Nodes]
"""A Raft group's leader, voters and learners."""


def fixed_points(start: Hashable, successors: Callable, what: object) -> set:
    """Follow every choice from this state, and return the states without a successor. Fail if a state can recur."""
    finished, ends = set(), set()

    def follow(path: list) -> None:
        following = list(successors(path[-1]))
        if not following:
            ends.add(path[-1])
        for state in following:
            assert state not in path, f"{what} repeats {len(path) - path.index(state)} steps for ever"
            if state not in finished:
                follow([*path, state])
        finished.add(path[-1])

    follow([start])
    return ends


def stops_changing(progress: Callable[[], int]) -> bool:
    """Check that a log stops growing. Each call lets more time pass than a timer takes, and returns the last index."""
    return any(before == after for before, after in pairwise(progress() for _ in range(10)))


def ids(shapes: Iterable[Shape]) -> Nodes:
    return frozenset(one.member.node_id for one in shapes)


def any_group(rng: Random, mesh: list[Shape]) -> Group:
    """Choose voters with a running majority, whatever their roles are now, and some learners."""
    leader, *others = mesh
    up = [one for one in others if one.is_up and rng.random() < 0.6]
    down = [one for one in others if not one.is_up and rng.random() < 0.6][: len(up)]
    voters = ids([leader, *up, *down])
    return leader.member.node_id, voters, ids(one for one in others if rng.random() < 0.2) - voters


def voter_steps(candidates: dict[NodeId, voter_rules.Candidate]) -> Callable[[Group], Iterator[Group]]:
    def successors(group: Group) -> Iterator[Group]:
        leader, voters, learners = group
        seen = {
            node: replace(one, caught_up=one.caught_up and node in voters | learners)
            for node, one in candidates.items()
        }
        if step := voter_rules.next_step(leader, seen, voters, learners):
            yield leader, step.voters, step.learners
        elif voter_rules.should_hand_over(leader, seen, voters):
            yield from ((node, voters, learners) for node in voters - {leader} if candidates[node].alive)

    return successors


def test_the_voters_reach_a_fixed_point() -> None:
    for seed in range(sized(2000, full=100_000)):
        rng = Random(seed)
        mesh = with_any_roles(rng, plain_mesh(rng))
        candidates = {
            member.node_id: voter_rules.Candidate(
                member, one.is_up, 0.0 if one.is_up else rng.choice([0.0, 60.0]), one.is_up and rng.random() < 0.9
            )
            for one in mesh
            for member in [one.member]
        }
        assert fixed_points(any_group(rng, mesh), voter_steps(candidates), f"seed {seed}, {mesh},")


@pytest.mark.parametrize("size", range(3, NODES_MAX + 1))
def test_no_zone_keeps_a_majority_of_the_voters_if_that_can_be_avoided(size: int) -> None:
    rng, count = Random(size), voter_rules.voter_count(size)
    for zones in combinations_with_replacement("abcd", size):
        mesh = [Shape(number, zone, Role.ALWAYS_ON, is_up=True) for number, zone in enumerate(zones, 1)]
        rng.shuffle(mesh)
        candidates = {one.member.node_id: voter_rules.Candidate(one.member, True, 0.0, True) for one in mesh}
        is_avoidable = sum(min(nodes, count // 2) for nodes in Counter(zones).values()) >= count
        for _, voters, learners in fixed_points(any_group(rng, mesh), voter_steps(candidates), mesh):
            largest = max(Counter(candidates[node].member.zone for node in voters).values())
            assert (len(voters), learners, largest <= count // 2) == (count, frozenset(), is_avoidable), mesh


@pytest.mark.nightly_except("^aabb$")
@pytest.mark.parametrize("zones", ["aabb", "aabc", "aaabbb", "aaaabbb"])
def test_an_idle_simulated_mesh_appends_nothing_to_its_logs(zones: str) -> None:
    mesh = Mesh(0, len(zones), voters=voter_rules.voter_count(len(zones)))
    for name, zone in zip(mesh.names, zones, strict=True):
        assert mesh.agrees(name, ChangeMember(node_id(name), None, zone, None, None, None, None, None, None))
    assert sum(each.is_always_on for each in mesh.node("n1").state.members.values()) == len(zones)
    mesh.run_for(WITHIN_S)
    before = mesh.last_indexes()
    mesh.run_for(WITHIN_S)
    assert mesh.last_indexes() == before


class Storage:
    """A cluster state with the leader's planner of the partition table, and nodes that fetch what it gives them."""

    def __init__(self) -> None:
        self.state, self.duty, self.now = LedgerState(), LayoutDuty(), 0.0
        self.state._facts.mesh = MeshRecord(MeshId("m"), 1, 3, 0)
        self.up: Nodes = frozenset()

    def become(self, rng: Random, mesh: list[Shape], *, is_any_full: bool) -> None:
        facts, self.up = self.state._facts, ids(one for one in mesh if one.is_up)
        facts.members.update({one.member.node_id: one.member for one in mesh})
        facts.outs.update({node: Out(node, int(1000 * self.now), "down") for node in ids(mesh) - self.up})
        for one in mesh:
            offer = Offer(rng.choice([1, 1000, 1000, 3000, 50_000]), not is_any_full or rng.random() < 0.8)
            self.run(one.member.node_id, for_layout(offer))

    def run(self, node: NodeId, entry: ForPart) -> bool:
        return isinstance(self.state.layout.run(entry.payload, Context(1, 1, 0, node)), Done)

    def step(self, after_s: float) -> bool:
        """Let the leader plan and the running nodes fetch. Return whether either did anything."""
        self.now += after_s
        entries = self.duty.plan(self.now, int(1000 * self.now), self.state, self.up, [])
        for entry in entries:
            assert self.run(min(self.up), entry)
        arrivals = {node: moves for node in self.up if (moves := tuple(self.state.layout.awaited(node).items()))}
        for node, moves in arrivals.items():
            assert self.run(node, for_layout(Arrived(moves)))
        return bool(entries or arrivals)

    def settle(self, after_s: float, what: str) -> None:
        for _ in range(12):
            if not (self.step(after_s) or self.step(after_s) or self.step(after_s)):
                return
        raise AssertionError(f"{what} keeps moving partitions")


def group_steps(slot: int, storage: Storage) -> Callable[[Group], Iterator[Group]]:
    state = storage.state
    stores = {node: b"store" for node, member in state.members.items() if member.trusted}

    def successors(group: Group) -> Iterator[Group]:
        leader, voters, learners = group
        step = reconciler.next_step(
            leader,
            configuration_of(voters, learners),
            desired_voters(slot, state, voters),
            stores=stores,
            enrolled=dict.fromkeys(state.members, b"store"),
            ready=storage.up & (voters | learners),
            hands_over=reconciler.should_hand_over(leader, voters, state),
        )
        if isinstance(step, reconciler.Change):
            yield leader, step.voters, step.learners
        elif isinstance(step, reconciler.HandOver):
            yield from ((node, voters, learners) for node in voters & storage.up - {leader})

    return successors


@pytest.mark.parametrize("seed", range(sized(6, full=200)))
def test_the_partition_table_and_the_index_groups_reach_a_fixed_point(seed: int) -> None:
    rng, storage = Random(seed), Storage()
    plain = plain_mesh(rng)
    for size in (rng.randint(1, len(plain)), len(plain)):
        storage.become(rng, plain[:size], is_any_full=False)
        storage.settle(STEADY_S, f"{plain[:size]}")
    mesh = with_any_roles(rng, plain)
    storage.become(rng, mesh, is_any_full=rng.random() < 0.3)
    for after_s in (STEADY_S, MOVED_AFTER_S):
        storage.settle(after_s, f"{mesh}")
        for slot in SLOTS:
            assert fixed_points(any_group(rng, mesh), group_steps(slot, storage), f"group {slot} of {mesh}")
    storage.duty = LayoutDuty()
    storage.settle(MOVED_AFTER_S, f"{mesh}, with a new leader,")


def test_an_index_group_reaches_a_fixed_point_without_a_partition_table() -> None:
    for seed in range(sized(300, full=10_000)):
        rng, storage = Random(seed), Storage()
        mesh = with_any_roles(rng, plain_mesh(rng))
        storage.become(rng, mesh, is_any_full=False)
        assert fixed_points(any_group(rng, mesh), group_steps(SLOTS[0], storage), f"seed {seed}, {mesh},")


@pytest.mark.parametrize("seed", range(sized(3, full=100)))
def test_the_shards_reach_a_fixed_point(seed: int) -> None:
    rng, world = Random(seed), World(seed, nodes=0)
    mesh = [one for one in with_any_roles(rng, plain_mesh(rng)) if one.role is not Role.UNTRUSTED]
    for joined in (mesh[: (half := rng.randint(1, len(mesh)))], mesh[half:]):
        for one in joined:
            world.add(f"n{one.number}", rng.choice([300, 10_200, 10_200, 50_000]), one.zone)
        world.write([*rng.sample(range(1024), 20), *NAMED])
        world.settle()
    for one in mesh:
        name, member = f"n{one.number}", one.member
        world.set_role(name, is_part_time=member.is_part_time)
        world.change(name, is_draining=member.status is MemberStatus.DRAINING, takes=rng.random() < 0.9)
        world.holders[name].down_since = None if one.is_up else world.now

    def progress() -> int:  # the coordinator may keep polling, as it does while a node waits for an unreachable shard
        world.run(2 * DROP_AFTER_S)
        return world.index

    for _ in range(2):  # a new leader has forgotten all timers
        assert stops_changing(progress), mesh
        world.elect()


def any_manifest(rng: Random, name: str) -> Manifest:
    resources = Resources(rng.choice([0.1, 0.25, 1.0, 2.0]), rng.choice([GIB // 16, GIB // 4, GIB]))
    plain = Manifest(name, "run", spread=rng.choice(list(Spread)), resources=resources)
    if rng.random() < 0.2:
        return replace(plain, exclusive=True, rollout=Rollout(1, 0))
    rollout = rng.choice([Rollout(), Rollout(), Rollout(1, 0), Rollout(1, 1), Rollout(0, 3)])
    return replace(plain, replicas=rng.choice([1, 1, 2, 3, 5, 9]), rollout=rollout)


@pytest.mark.parametrize("seed", range(sized(20, full=1000)))
def test_the_replicas_reach_a_fixed_point(seed: int) -> None:
    rng, cluster = Random(seed), Moving(settle_s=30.0)
    plain, names = plain_mesh(rng), "abcde"[: rng.randint(1, 5)]
    mesh = with_any_roles(rng, plain)
    machines = [Machine(cpus=rng.choice([1.0, 2.0, 8.0]), memory_bytes=rng.choice([1, 2, 8]) * GIB) for _ in mesh]
    for one, machine in list(zip(plain, machines, strict=True))[: rng.randint(1, len(plain))]:
        cluster.join(one.member, machine)
    for name in names:
        cluster.deploy(any_manifest(rng, name))
    cluster.run(60)
    for one, machine in zip(mesh, machines, strict=True):
        node = cluster.join(one.member, machine)
        if not one.is_up:
            cluster.out(node)
    for name in names:
        if rng.random() < 0.3:
            can_roll_back, number = cluster.state(name) is ReleaseState.STABLE, cluster.deploy(any_manifest(rng, name))
            if can_roll_back and rng.random() < 0.3:
                cluster.broken.add((name, number))

    def progress() -> int:
        cluster.run(900)
        return cluster.index

    for _ in range(2):
        assert stops_changing(progress), mesh
        cluster.new_leader()
