"""Alerts on three simulated nodes with the real Raft, while leaders crash and nodes lose each other."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import pytest

from consensus.ledger.features.alerts import ALERTS_LEVEL, RESOLUTION_SENT, AlertRecord, for_alerts
from consensus.ledger.records import Member
from daemon.monitoring.alerts.alerter import Alerter, Situation
from daemon.monitoring.alerts.findings import APP_FAILING, Key
from tests.sim.alerting import Destinations, observation
from tests.sim.client import Answer
from tests.sim.cluster import Cluster
from tests.sim.cut_graphs import BOOTSTRAP_S, options
from tests.sim.faults.director import Director
from tests.sim.history import Outcome
from tests.sim.node import Node
from tests.tiers import sized

WAIT_S, STEP_S, PROBLEMS = 4.0, 0.25, 6
FAULTS = (("crash", "leader_crash", "power_loss"), ("leader_crash", "partition"))


class UpgradedCluster(Cluster):
    def _member(self, name: str) -> Member:
        return replace(super()._member(name), feature_level=ALERTS_LEVEL)


class Story:
    def __init__(self, seed: int) -> None:
        drawn = replace(options(seed), nodes=3, voters=3, drift=0.0, faults=FAULTS[seed % len(FAULTS)])
        self.cluster = UpgradedCluster(replace(drawn, fault_gap_s=6.0, outage_s=3.0))
        self.world, self.out = self.cluster.world, Destinations({"hook": False, "manager": True})
        self.found: set[Key] = set()
        self.terms: set[int] = set()
        self._alerters: dict[Node, Alerter] = {}
        self.cluster.bootstrap(BOOTSTRAP_S)

    def run(self, seconds: float) -> None:
        agenda = self.world.agenda
        for _ in range(int(seconds / STEP_S)):
            agenda.run_until(agenda.now + STEP_S)
            for name, host in self.world.hosts.items():
                if (node := self.cluster.node(name)) is not None:
                    self.world.later(host, 0.0, partial(self._step, name, node))

    def _step(self, name: str, node: Node) -> None:
        alerter = self._alerters.setdefault(node, Alerter(WAIT_S, WAIT_S))
        now, records = self.world.agenda.now, node.state.alerts.records
        has_leader = node.agreeing.group.leader is not None
        if node.leads():
            self.terms.add(node.agreeing.group.status().term)
        alerter.observe(now, observation(self.found, set(), has_leader=has_leader), records)
        wall_ms, is_first = self.world.hosts[name].clock.wall_ms(), name == min(self.world.hosts)
        steps = alerter.step(
            now, Situation(wall_ms, "m", name, records, has_leader, node.leads(), is_first, self.out.repeats)
        )
        if steps.record is not None:
            node.propose(for_alerts(steps.record), 5.0, partial(self._answered, alerter, steps.record))
        for send in steps.sends:
            alerter.sent(now, send, self.out.deliver(now, name, send), records)

    def _answered(self, alerter: Alerter, record: AlertRecord, answer: Answer) -> None:
        is_done, is_refused = answer.outcome is Outcome.DONE, answer.outcome is Outcome.REFUSED
        alerter.recorded(self.world.agenda.now, record, is_done=is_done, is_refused=is_refused)

    def leader(self) -> str | None:
        return next((name for name in self.world.hosts if (node := self.cluster.node(name)) and node.leads()), None)

    def crash_leader(self) -> None:
        if (name := self.leader()) is not None:
            self.world.kill(self.world.hosts[name], "the test")
            self.world.start_later(self.world.hosts[name], 2.0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(sized(2, full=40)))
def test_each_problem_is_one_alert_and_only_a_change_of_leader_repeats_a_message(seed: int) -> None:
    story = Story(seed)
    world, rng = story.world, story.world.random("story")
    keys = [(APP_FAILING, f"app-{number}") for number in range(PROBLEMS)]
    for change in (story.found.add, story.found.remove):
        director = Director(world)
        director.begin()
        for key in keys:
            change(key)
            story.run(rng.uniform(1.0, 4.0))
        director.stop()
        world.calm(frozenset(world.hosts))
        story.run(5)
        story.crash_leader()
        story.run(20)
    story.run(10)
    records = story.cluster.final_state().alerts.records.values()
    alerts = [each for each in records if each.code == APP_FAILING]
    assert sorted(each.key for each in alerts) == keys
    assert all(each.resolved_ms and {step for _, step, _ in each.progress} == {RESOLUTION_SENT} for each in records)
    counts = story.out.counts()
    assert {alert_id for _, alert_id, _ in counts} == {each.alert_id for each in records}
    assert len(story.terms) >= 3
    for destination in story.out.repeats:
        sent = [counts[destination, each.alert_id, is_resolved] for each in alerts for is_resolved in (False, True)]
        assert min(sent) == 1
        assert sum(sent) - len(sent) < len(story.terms)
