"""Nodes are stopped one after the other as `freecloud down` stops them, and not all of them come back."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from consensus.groups import SLOTS
from consensus.groups.directory import FoundGroup, for_directory
from consensus.ledger.ledger_entries import ChangeMember, Entry
from consensus.ledger.records import UNTIL_OUT, UNTIL_RESTARTED, MemberStatus
from tests.sim.client import Answer
from tests.sim.cluster import Cluster
from tests.sim.cut_graphs import BOOTSTRAP_S, options
from tests.sim.history import Outcome
from tests.sim.identities import node_id
from tests.sim.node import Node

SLOT = SLOTS[0]
WITHIN_S = 10.0
DRAIN_S = 3.0
"""Simulated seconds between a node's drain and its exit: enough for any change of the voters."""


class Mesh:
    """Voters on a calm network, with one index group beside the ledger."""

    def __init__(self, seed: int, size: int, voters: int = 0, level: int = 3) -> None:
        self.cluster = Cluster(
            replace(options(seed), nodes=size, voters=voters or size, slots=(SLOT,), feature_level=level)
        )
        self.cluster.bootstrap(BOOTSTRAP_S)
        self.world = self.cluster.world
        self.names = list(self.world.hosts)
        members = self.node("n1").state.members
        founders = tuple((node, members[node].boot.store_id) for node in sorted(members))
        assert self.agrees("n1", for_directory(FoundGroup(SLOT, founders)))
        self.run_for(DRAIN_S)

    def node(self, name: str) -> Node:
        node = self.cluster.node(name)
        assert node is not None
        return node

    def run_for(self, seconds: float) -> None:
        self.world.agenda.run_until(self.world.agenda.now + seconds)

    def succeeds(self, request: Callable[[Callable[[Answer], None]], None]) -> bool:
        answers: list[Answer] = []
        request(answers.append)
        self.world.agenda.run_until(self.world.agenda.now + 2 * WITHIN_S, lambda: bool(answers))
        return answers[0].outcome is Outcome.DONE

    def agrees(self, name: str, entry: Entry) -> bool:
        return self.succeeds(lambda done: self.node(name).propose(entry, WITHIN_S, done))

    def drain(self, name: str, *, on: bool = True, away_until_ms: int = 0, through: str = "") -> bool:
        entry = ChangeMember(node_id(name), None, None, on, None, None, away_until_ms, None, None)
        return self.agrees(through or name, entry)

    def down(self, name: str) -> None:
        self.drain(name, away_until_ms=UNTIL_RESTARTED)  # the last node has no quorum for it
        self.run_for(DRAIN_S)
        self.world.kill(self.world.hosts[name], "stopped")
        self.run_for(DRAIN_S)

    def up(self, names: list[str]) -> None:
        for name in names:
            self.world.start(self.world.hosts[name])
        self.run_for(DRAIN_S)

    def has_quorum(self, name: str) -> bool:
        """Check whether a linearizable read works, in the ledger and in the group."""
        logs = self.node(name), self.node(name).of_slot(SLOT)
        return all(self.succeeds(lambda done, log=log: log.read(WITHIN_S, done)) for log in logs)  # type: ignore[misc]

    def last_indexes(self) -> list[tuple[int, int]]:
        """Return the end of each node's log, in the ledger and in the group."""
        nodes = map(self.node, self.names)
        return [(node.state.applied, node.of_slot(SLOT).groups.hosted[SLOT].group.status().applied) for node in nodes]

    def voters(self, name: str) -> set[frozenset[str]]:
        group = self.node(name).of_slot(SLOT).groups.hosted[SLOT]
        return {*self.node(name).configurations(), *group.configurations()} - {frozenset()}


@pytest.mark.nightly_except("False-3", "True-5-n3")
@pytest.mark.parametrize(("size", "lost"), [(3, "n1"), (3, "n2"), (3, "n3"), (5, "n3"), (5, "n5")])
@pytest.mark.parametrize("is_reversed", [False, True])
def test_a_stopped_mesh_restarts_without_any_one_node(size: int, lost: str, is_reversed: bool) -> None:
    mesh = Mesh(size + is_reversed, size)
    for name in sorted(mesh.names, reverse=is_reversed):
        mesh.down(name)
    mesh.up(rest := [name for name in mesh.names if name != lost])
    for name in rest:
        assert mesh.drain(name, on=False)
        assert mesh.has_quorum(name)


@pytest.mark.parametrize(
    ("until", "status"), [(UNTIL_OUT, MemberStatus.ACTIVE), (UNTIL_RESTARTED, MemberStatus.DRAINING)]
)
def test_the_leader_ends_only_the_drain_of_a_shutdown_when_its_node_stays_away(until, status) -> None:
    mesh = Mesh(0, 3)
    assert mesh.drain("n3", away_until_ms=until)
    mesh.run_for(WITHIN_S)
    assert mesh.node("n1").state.members[node_id("n3")].status is MemberStatus.DRAINING
    mesh.world.kill(mesh.world.hosts["n3"], "stopped")
    mesh.run_for(3 * WITHIN_S)
    state = mesh.node("n1").state
    assert node_id("n3") in state.outs and state.members[node_id("n3")].status is status
    assert mesh.voters("n1") == {frozenset(mesh.names)}


def test_five_voters_become_three_and_no_fewer() -> None:
    mesh = Mesh(0, 5)
    for name in ("n1", "n2", "n3"):
        mesh.down(name)
        assert mesh.has_quorum("n5")
    assert mesh.voters("n5") == {frozenset({"n3", "n4", "n5"})}
    mesh.up(["n1"])
    assert mesh.drain("n1", on=False)
    mesh.run_for(WITHIN_S)
    assert mesh.voters("n5") == {frozenset({"n1", "n4", "n5"})}, "a running node takes the stopped one's vote"


def test_a_stopping_leader_of_a_group_hands_over_and_stays_a_voter() -> None:
    mesh = Mesh(0, 3)

    def leaders() -> list[str]:
        return [name for name in mesh.names if mesh.node(name).of_slot(SLOT).groups.hosted[SLOT].group.is_leader]

    assert mesh.has_quorum("n1")
    (first,) = leaders()
    assert mesh.drain(first, away_until_ms=UNTIL_RESTARTED)
    mesh.run_for(DRAIN_S)
    (second,) = leaders()
    assert second != first and mesh.voters(second) == {frozenset(mesh.names)}


@pytest.mark.parametrize("is_drained_first", [False, True])
def test_without_a_main_node_one_of_two_goes_on_alone_only_after_a_drain_by_hand(is_drained_first: bool) -> None:
    mesh = Mesh(0, 2)
    if is_drained_first:
        assert mesh.drain("n2")
        mesh.run_for(DRAIN_S)
        mesh.world.kill(mesh.world.hosts["n2"], "stopped")
    else:
        mesh.down("n2")
    assert mesh.has_quorum("n1") is is_drained_first


def test_a_drain_by_hand_releases_the_vote_of_a_stopped_node() -> None:
    mesh = Mesh(0, 3)
    mesh.down("n3")
    assert mesh.voters("n1") == {frozenset(mesh.names)}
    assert mesh.drain("n3", through="n1")
    mesh.run_for(WITHIN_S)
    assert mesh.voters("n1") == {frozenset({"n1", "n2"})}


@pytest.mark.parametrize("kept", ["n1", "n2", "n3"])
def test_drained_nodes_give_up_their_votes_even_if_one_of_them_leads(kept: str) -> None:
    mesh = Mesh(0, 3)
    drained = [name for name in mesh.names if name != kept]
    for name in drained:
        assert mesh.drain(name, through=kept)
    mesh.run_for(WITHIN_S)
    assert mesh.voters(kept) == {frozenset({kept})}
    for name in drained:
        mesh.world.kill(mesh.world.hosts[name], "stopped")
    assert mesh.has_quorum(kept)


@pytest.mark.parametrize(("drained", "kept"), [("n4", "n5"), ("n5", "n4")])
def test_a_drained_leader_gives_up_its_vote_while_another_voter_is_stopped(drained: str, kept: str) -> None:
    mesh = Mesh(0, 5)
    for name in ("n1", "n2", "n3"):
        mesh.down(name)
    assert mesh.drain(drained)
    mesh.up(["n1"])
    assert mesh.drain("n1", on=False)
    mesh.run_for(WITHIN_S)
    mesh.world.kill(mesh.world.hosts[drained], "stopped")
    assert mesh.has_quorum(kept)
