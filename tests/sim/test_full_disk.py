"""A node has room in its preallocated log but none for its SQL tables: the other nodes keep committing."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context
from consensus.log.disk import NoSpace
from query.store.entries import PART, SQL, Reserve
from query.store.sequences import OIDS
from tests.sim.client import Answer
from tests.sim.cluster import Cluster
from tests.sim.cut_graphs import BOOTSTRAP_S, SETTLE_S, options
from tests.sim.history import Outcome
from tests.sim.node import Node

WITHIN_S = 8.0
"""Simulated seconds: a few elections, or one long poll of an observer."""

SEEDS = range(4)


class Mesh:
    """Three voters and some observers on a calm network."""

    def __init__(self, seed: int, monkeypatch: pytest.MonkeyPatch, *, observers: int = 0) -> None:
        self.cluster = Cluster(replace(options(seed), nodes=3 + observers, voters=3))
        self.cluster.bootstrap(BOOTSTRAP_S)
        self.agenda = self.cluster.world.agenda
        self.agenda.run_until(self.agenda.now + SETTLE_S)
        self.nodes = self.running()
        self.voters = set(self.nodes[self.leader].configurations()[0])
        self.full: set[str] = set()
        for name in self.nodes:
            self._limit_tables(name, monkeypatch)

    def _limit_tables(self, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
        part = self.nodes[name].state.stored_parts[PART]
        run = part.run

        def run_if_room(payload: bytes, context: Context) -> Result:
            if name in self.full:
                raise NoSpace("the disk is full")
            return run(payload, context)

        monkeypatch.setattr(part, "run", run_if_room)

    def running(self) -> dict[str, Node]:
        return {host.name: host.process for host in self.cluster.world.alive() if isinstance(host.process, Node)}

    def leaders(self) -> list[str]:
        return [name for name, node in self.nodes.items() if node.agreeing.group.is_leader]

    @property
    def leader(self) -> str:
        (name,) = self.leaders()
        return name

    def write(self, name: str, count: int = 1) -> set[Outcome]:
        """Propose concurrent SQL changes through a node, and return how they ended."""
        answers: list[Answer] = []
        for _ in range(count):
            self.nodes[name].propose(ForPart(PART, SQL.encode(Reserve(OIDS.oid, 1))), WITHIN_S, answers.append)
        self.agenda.run_until(self.agenda.now + 2 * WITHIN_S, lambda: len(answers) == count)
        return {answer.outcome for answer in answers}

    def converges(self, names: set[str]) -> bool:
        """Wait until these nodes have applied the same entries, without a restart."""
        self.agenda.run_until(self.agenda.now + WITHIN_S)
        running = self.running()
        assert all(running.get(name) is self.nodes[name] for name in names), "a node has stopped"
        return len({self.nodes[name].state.applied for name in names}) == 1


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_healthy_nodes_keep_committing_and_the_full_one_catches_up(
    role: str, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    mesh = Mesh(seed, monkeypatch)
    mesh.full = {mesh.leader if role == "leader" else min(mesh.voters - {mesh.leader})}
    for name in sorted(mesh.voters - mesh.full) * 2:
        assert mesh.write(name, 4) == {Outcome.DONE}
    assert not mesh.converges(mesh.voters)
    mesh.full.clear()
    assert mesh.converges(mesh.voters)
    assert len(mesh.cluster.tables_of(frozenset(mesh.voters))) == 1


@pytest.mark.parametrize("seed", SEEDS)
def test_a_full_node_is_not_elected_while_others_can_lead(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    mesh = Mesh(seed, monkeypatch)
    full = min(mesh.voters - {mesh.leader})  # the first choice of a leader that steps down
    mesh.full = {full}
    assert mesh.write(mesh.leader) == {Outcome.DONE}
    for _ in range(3):
        mesh.agenda.run_until(mesh.agenda.now + SETTLE_S)
        name = mesh.leader
        mesh.nodes[name].agreeing.group.step_down(mesh.cluster.world.hosts[name].clock.monotonic(), "a test")
        mesh.nodes[name].agreeing.perform()
        assert not mesh.agenda.run_until(mesh.agenda.now + 3.0, mesh.nodes[full].leads)


@pytest.mark.parametrize("seed", SEEDS)
def test_writes_resume_when_two_of_three_full_nodes_get_room(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    mesh = Mesh(seed, monkeypatch)
    mesh.full = set(mesh.voters)
    assert Outcome.DONE not in mesh.write(mesh.leader)
    assert mesh.agenda.run_until(mesh.agenda.now + WITHIN_S, lambda: bool(mesh.leaders()))
    mesh.full = {mesh.leader}
    writer = min(mesh.voters - mesh.full)
    assert any(mesh.write(writer) == {Outcome.DONE} for _ in range(3))


def test_an_observer_leaves_a_source_that_cannot_apply(monkeypatch: pytest.MonkeyPatch) -> None:
    mesh = Mesh(0, monkeypatch, observers=1)
    for full in sorted(mesh.voters):
        mesh.full = {full}
        assert mesh.write(min(mesh.voters - mesh.full)) == {Outcome.DONE}
        assert mesh.converges(set(mesh.nodes) - mesh.full)
