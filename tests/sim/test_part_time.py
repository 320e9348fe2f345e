"""Nodes change between always-on and part-time, also while others crash, and part-time nodes come and go."""

from __future__ import annotations

import random

import pytest

from consensus.ledger.ledger_entries import ChangeMember, RemoveMember
from consensus.ledger.records import PART_TIME_LEVEL
from tests.sim.identities import node_id
from tests.sim.recovering import Openings
from tests.sim.tales.telling import change
from tests.sim.test_planned_stops import SLOT, WITHIN_S, Mesh


class RoleMesh(Mesh):
    def __init__(self, seed: int, size: int) -> None:
        super().__init__(seed, size)
        for name in self.names:
            assert self.agrees("n1", change(node_id(name), feature_level=PART_TIME_LEVEL))
        self.run_for(WITHIN_S)
        assert self.node("n1").state.mesh.feature_level == PART_TIME_LEVEL

    def role(self, name: str, *, part_time: bool) -> ChangeMember:
        return change(node_id(name), may_vote=not part_time)

    def always_on(self, name: str) -> frozenset[str]:
        return frozenset(each.name for each in self.node(name).state.members.values() if each.is_always_on)

    def kill(self, name: str) -> None:
        self.world.kill(self.world.hosts[name], "switched off")

    def leader(self) -> str:
        return next(name for name in self.names if self.node(name).agreeing.group.is_leader)


@pytest.mark.nightly_except("True-2", "True-3")
@pytest.mark.parametrize("size", [2, 3, 5])
@pytest.mark.parametrize("keeps_follower", [False, True])
def test_the_last_always_on_node_works_alone_and_the_others_catch_up(size: int, keeps_follower: bool) -> None:
    mesh = RoleMesh(size, size)
    leader = mesh.leader()
    server = next(name for name in mesh.names if (name != leader) is keeps_follower)
    laptops = [name for name in mesh.names if name != server]
    for name in laptops:
        assert mesh.agrees(server, mesh.role(name, part_time=True))
    mesh.run_for(WITHIN_S)
    assert mesh.voters(server) == {frozenset({server})}
    for name in laptops:
        mesh.kill(name)
    assert mesh.has_quorum(server)
    assert mesh.agrees(server, change(node_id(server), zone="while they slept"))
    mesh.up(laptops)
    mesh.run_for(WITHIN_S)
    assert {mesh.node(name).state.members[node_id(server)].zone for name in laptops} == {"while they slept"}
    assert mesh.voters(server) == {frozenset({server})}


def test_two_nodes_cannot_both_become_part_time_at_once() -> None:
    mesh = RoleMesh(0, 2)
    for name in mesh.names:
        mesh.node(name).propose(mesh.role(name, part_time=True), WITHIN_S, lambda answer: None)
    mesh.run_for(WITHIN_S)
    (server,) = mesh.always_on("n1")
    assert mesh.voters(server) == {frozenset({server})}
    assert not mesh.agrees(server, RemoveMember(node_id(server), "the last always-on node"))


@pytest.mark.nightly_except("0")
@pytest.mark.parametrize("seed", range(30))
def test_voters_follow_the_roles_through_crashes(seed: int) -> None:
    """The simulator's checkers watch for two leaders and for lost or diverging entries throughout."""
    mesh, rng = RoleMesh(seed, 3), random.Random(seed)
    for _ in range(8):
        entry = mesh.role(rng.choice(mesh.names), part_time=rng.random() < 0.6)
        mesh.node(rng.choice(mesh.names)).propose(entry, WITHIN_S, lambda answer: None)
        mesh.run_for(rng.choice((0.002, 0.02, 0.2, 1.0)))
        mesh.kill(victim := rng.choice(mesh.names))
        mesh.run_for(rng.choice((0.1, 2.0)))
        mesh.up([victim])
    mesh.run_for(3 * WITHIN_S)
    always_on = mesh.always_on(mesh.leader())
    assert always_on and mesh.voters(min(always_on)) == {always_on}
    for name in set(mesh.names) - always_on:
        mesh.kill(name)
    assert all(map(mesh.has_quorum, sorted(always_on)))


def test_a_part_time_node_becomes_always_on_only_after_a_recovery() -> None:
    mesh = RoleMesh(0, 2)
    assert mesh.agrees("n1", mesh.role("n2", part_time=True))
    mesh.run_for(WITHIN_S)
    mesh.kill("n1")
    mesh.run_for(3 * WITHIN_S)
    assert not mesh.has_quorum("n2") and mesh.always_on("n2") == {"n1"}
    laptop, operator = mesh.node("n2"), Openings(mesh.world)
    while operator.recover_groups([laptop]):
        mesh.run_for(0.5)
    while laptop.epoch() == 1:
        operator.go_on([laptop.agreeing])
        mesh.run_for(0.5)
    mesh.run_for(WITHIN_S)
    assert "n2" in mesh.always_on("n2") and mesh.has_quorum("n2")
    assert laptop.of_slot(SLOT).groups.hosted[SLOT].group.is_leader
