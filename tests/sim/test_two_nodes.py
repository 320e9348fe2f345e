"""A mesh of two nodes, of which the main node continues alone: under random faults, and case by case."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.ledger_entries import MarkLeaving, Noop, SetMainNode
from consensus.ledger.main_node import STEADY_S, pair_of
from consensus.raft import solo
from tests.sim.checkers.committed import CommittedLog
from tests.sim.checkers.replica_state import ReplicaState
from tests.sim.identities import node_id
from tests.sim.options import TWO_FROM, draw
from tests.sim.platter import Platter
from tests.sim.run import run_seeds
from tests.sim.simulation import simulate
from tests.sim.tales.telling import change
from tests.sim.test_planned_stops import SLOT, WITHIN_S, Mesh
from tests.sim.workloads.registers import write
from tests.tiers import simulator_seeds

ALONE_WITHIN_S = 5.0
SAFETY_CHECKERS = {"committed", "one-leader", "replica-state", "witness", "recovered"}


@pytest.mark.deadline(3600)
def test_every_seed_is_green() -> None:
    summary = run_seeds(TWO_FROM, simulator_seeds())
    assert not summary.failed, [f"seed {report.seed}: {report.failure}" for report in summary.failed]


def is_caught() -> bool:
    reports = (simulate(draw(seed), tolerant=True) for seed in range(TWO_FROM, TWO_FROM + 200))
    return any(report.checker in SAFETY_CHECKERS for report in reports)


def test_the_seeds_catch_a_second_node_that_continues_alone(monkeypatch) -> None:
    without_second = solo.without_second
    monkeypatch.setattr(solo, "is_main", lambda configuration, node: configuration.main is not None)
    monkeypatch.setattr(
        solo, "without_second", lambda was, node: without_second(replace(was, main=was.main and node), node)
    )
    assert is_caught()


class Two(Mesh):
    def __init__(self, seed: int = 0, size: int = 2) -> None:
        super().__init__(seed, size, 2, level=solo.MAIN_NODE_LEVEL)

    def roles(self, name: str = "n1") -> tuple[str, bool] | None:
        """Return the main node's name and whether it is alone, after checking that the index group agrees."""
        node = self.node(name)
        ledger, group = node.agreeing.group, node.of_slot(SLOT).groups.hosted[SLOT].group
        assert (group.configuration.voters, group.configuration.main) == (
            ledger.configuration.voters,
            ledger.configuration.main,
        )
        pair = pair_of(node.state, ledger.configuration)
        return None if pair is None else (self.cluster.names[pair.main], pair.is_alone)

    def start(self, name: str) -> None:
        self.up([name])
        self.run_for(WITHIN_S / 2)

    def kill(self, name: str) -> None:
        self.world.power_off(self.world.hosts[name], "power")

    def put(self, name: str, key: str) -> bool:
        return self.agrees(name, write(self.node(name).state, key, "value"))

    def roll_back(self, name: str, platter: Platter) -> None:
        self.kill(name)
        self.world.replace_disk(self.world.hosts[name], platter, "a snapshot")

    def snapshot(self, name: str) -> Platter:
        platter = self.world.hosts[name].platter
        return platter.copy(platter.place)


def test_the_first_node_continues_alone_also_after_a_restart_and_the_second_catches_up() -> None:
    mesh = Two()
    assert mesh.roles() == ("n1", False)
    mesh.kill("n2")
    began = mesh.world.agenda.now
    assert mesh.put("n1", "alone") and mesh.has_quorum("n1")
    assert 2.0 < mesh.world.agenda.now - began < ALONE_WITHIN_S
    assert mesh.roles() == ("n1", True)
    mesh.kill("n1")
    mesh.start("n1")
    assert mesh.put("n1", "restarted")
    mesh.start("n2")
    assert mesh.roles("n2") == ("n1", False)
    assert {"alone", "restarted"} <= mesh.node("n2").state.secrets.keys()


def test_after_a_power_cut_the_main_node_starts_without_the_second_but_not_the_reverse() -> None:
    mesh = Two()
    mesh.kill("n1")
    mesh.kill("n2")
    mesh.start("n2")
    assert not mesh.has_quorum("n2")
    mesh.kill("n2")
    mesh.start("n1")
    assert mesh.has_quorum("n1")


def test_the_main_node_does_not_wait_for_a_second_node_that_answers_but_stores_nothing() -> None:
    mesh = Two()
    mesh.world.hosts["n2"].stalled_until = mesh.world.agenda.now + 2 * WITHIN_S
    assert mesh.put("n1", "key")
    mesh.run_for(WITHIN_S)
    assert mesh.roles() == ("n1", True)
    mesh.run_for(2 * WITHIN_S)
    assert mesh.roles() == ("n1", False)


def test_the_owner_chooses_the_other_node_which_then_leads() -> None:
    mesh = Two()
    assert mesh.agrees("n1", SetMainNode(node_id("n2")))
    mesh.run_for(3 * STEADY_S)
    assert mesh.roles() == ("n2", False) and mesh.node("n2").leads()
    mesh.kill("n2")
    assert not mesh.has_quorum("n1")


def test_a_change_of_the_main_node_lets_neither_continue_until_it_is_on_both() -> None:
    mesh = Two()
    leader = mesh.node("n1").agreeing
    mesh.kill("n2")
    voters = leader.group.configuration.voters
    assert isinstance(leader.group.change_membership(leader.now(), voters, frozenset(), node_id("n2")), int)
    leader.perform()
    assert not mesh.put("n1", "key")
    mesh.kill("n1")
    mesh.start("n2")
    assert not mesh.put("n2", "key")
    mesh.start("n1")
    assert mesh.put("n2", "key")


def test_the_setting_keeps_writes_waiting_for_both() -> None:
    mesh = Two()
    assert mesh.agrees("n2", SetMainNode(waits_for_both=True))
    mesh.run_for(WITHIN_S)
    assert mesh.roles() is None
    mesh.kill("n2")
    assert not mesh.put("n1", "key")


@pytest.mark.parametrize(("leaving", "staying"), [("n1", "n2"), ("n2", "n1")])
def test_a_planned_stop_leaves_the_other_node_writable_and_the_roles_return(leaving: str, staying: str) -> None:
    mesh = Two()
    assert mesh.agrees(leaving, MarkLeaving(mesh.node(leaving).agreeing.boot.counter))
    mesh.run_for(2.5)
    assert mesh.roles(staying) == (staying, True)
    mesh.kill(leaving)
    began = mesh.world.agenda.now
    assert mesh.put(staying, "key") and mesh.has_quorum(staying)
    assert mesh.world.agenda.now - began < 0.5
    mesh.start(leaving)
    assert mesh.roles() == (staying, False)
    mesh.run_for(3 * STEADY_S)
    assert mesh.roles() == ("n1", False) and mesh.node("n1").leads()


def test_a_copy_of_the_main_node_does_not_continue_alone() -> None:
    mesh = Two()
    copy = mesh.world.hosts["n1"].platter.copy(mesh.world.new_place())
    mesh.kill("n2")
    mesh.roll_back("n1", copy)
    mesh.start("n1")
    assert not mesh.agrees("n1", Noop())


def test_a_rolled_back_main_node_gets_its_data_back_from_a_second_node_that_runs() -> None:
    mesh = Two()
    snapshot = mesh.snapshot("n1")
    assert mesh.put("n1", "newer")
    mesh.roll_back("n1", snapshot)
    mesh.start("n1")
    assert mesh.has_quorum("n1") and "newer" in mesh.node("n1").state.secrets


@pytest.mark.parametrize("writes_alone", [0, 300], ids=["shorter", "compacted"])
@pytest.mark.parametrize("was_alone", [False, True])
def test_a_second_node_keeps_what_a_rolled_back_main_node_has_lost(writes_alone, was_alone, monkeypatch) -> None:
    for checker in (CommittedLog, ReplicaState):  # the history forks, which is all that they would report
        for name in ("committed", "leader_has", "acknowledged", "result", "digest"):
            monkeypatch.setattr(checker, name, lambda *_: None, raising=False)
    mesh = Two()
    if was_alone:
        mesh.kill("n2")
        assert mesh.has_quorum("n1")
    snapshot = mesh.snapshot("n1")
    mesh.start("n2")
    for number in range(20):
        assert mesh.put("n1", f"newer-{number}")
    mesh.run_for(WITHIN_S)
    mesh.kill("n2")
    mesh.roll_back("n1", snapshot)
    mesh.start("n1")
    for _ in range(writes_alone):
        assert mesh.put("n1", "alone")
    assert bool(writes_alone) == (mesh.node("n1").agreeing.group.log.base > 60)
    mesh.start("n2")
    assert mesh.world.hosts["n2"].process is None and mesh.world.deaths["fenced.newer"] == 1
    assert mesh.roles() == ("n1", True)
    mesh.kill("n1")
    mesh.start("n2")
    assert "newer-19" in mesh.node("n2").state.secrets and "alone" not in mesh.node("n2").state.secrets


def test_three_nodes_have_no_main_node_even_while_one_is_down() -> None:
    mesh = Two(size=3)
    assert mesh.agrees("n1", change(node_id("n3"), may_vote=True))
    mesh.run_for(WITHIN_S)
    assert mesh.roles() is None and mesh.voters("n1") == {frozenset(mesh.names)}
    mesh.kill("n3")
    mesh.run_for(3 * WITHIN_S)
    mesh.kill("n2")
    assert not mesh.put("n1", "key")
    mesh.start("n2")
    assert mesh.drain("n3", through="n1")
    mesh.run_for(WITHIN_S)
    assert mesh.roles() == ("n1", False)
