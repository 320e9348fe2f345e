"""Three trusted nodes agree on the sleep of a hosted node while they crash and lose each other."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features.sleep import SLEEP_LEVEL, Phase, for_sleep
from consensus.ledger.ledger_entries import MarkSeen
from consensus.ledger.records import Member
from tests.sim.cluster import Cluster
from tests.sim.cut_graphs import BOOTSTRAP_S, options
from tests.sim.faults.director import Director
from tests.sim.node import Node
from tests.sim.sleeping_node import ADMIT_BOX, BOX, Container, Home
from tests.tiers import sized

IDLE_S, START_S, WAKE_S, STEP_S = 10.0, 3.0, 15.0, 0.5
FAULTS = (("crash", "leader_crash", "power_loss"), ("leader_crash", "partition"))


class UpgradedCluster(Cluster):
    def _member(self, name: str) -> Member:
        return replace(super()._member(name), feature_level=SLEEP_LEVEL)


class Story:
    def __init__(self, seed: int) -> None:
        drawn = replace(options(seed), nodes=3, voters=3, drift=0.0, faults=FAULTS[seed % len(FAULTS)])
        self.cluster = UpgradedCluster(replace(drawn, fault_gap_s=12.0, outage_s=4.0))
        self.world, self.box, self.orders = self.cluster.world, Container(IDLE_S, START_S), b"0"
        self.homes: dict[str, tuple[Node, Home]] = {}
        self._current: set[Node] = set()
        self._busy: set[Node] = set()
        self.cluster.bootstrap(BOOTSTRAP_S)
        self.cluster._agree(BOOTSTRAP_S, ADMIT_BOX)
        self.cluster._agree(BOOTSTRAP_S, MarkSeen((BOX.node_id,)))

    def phases(self) -> set[Phase]:
        return {node.state.sleep.nodes[BOX.node_id].phase for node, _ in self.homes.values()}

    def run(self, seconds: float) -> None:
        agenda = self.world.agenda
        for _ in range(int(seconds / STEP_S)):
            agenda.run_until(agenda.now + STEP_S)
            self.box.tick(agenda.now)
            for name in self.world.hosts:
                if (node := self.cluster.node(name)) is None:
                    self.box.links.discard(name)
                    continue
                if name not in self.homes or self.homes[name][0] is not node:
                    self.homes[name] = node, Home(name, self.box, WAKE_S)
                self._step(name, *self.homes[name])

    def _step(self, name: str, node: Node, home: Home) -> None:
        host, now = self.world.hosts[name], self.world.agenda.now
        if node.agreeing.group.leader is None:
            self._current.discard(node)
        elif node not in self._current:
            self.world.later(
                host, 0.0, lambda: node.read(2.0, lambda answer: answer.revision and self._current.add(node))
            )
        roles = {"is_current": node in self._current, "is_leader": node.leads()}
        change = home.tick(now, host.clock.wall_ms(), node.state, self.orders, **roles).change
        if change is not None and node not in self._busy:
            self._busy.add(node)
            entry = for_sleep(change)
            self.world.later(host, 0.0, lambda: node.propose(entry, 5.0, lambda answer: self._busy.discard(node)))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(sized(2, full=40)))
def test_after_faults_it_has_its_orders_sleeps_undisturbed_and_wakes_on_demand(seed: int) -> None:
    story = Story(seed)
    world, box, rng, director = story.world, story.box, story.world.random("story"), Director(story.world)
    director.begin()
    for deploy in range(6):
        story.run(rng.uniform(IDLE_S - 2, IDLE_S + 8))
        story.orders = b"%d" % deploy
    director.stop()
    world.calm(frozenset(world.hosts))
    story.run(70)
    assert (story.phases(), box.links, box.usage.orders) == ({Phase.ASLEEP}, set(), story.orders)
    last_byte_at = box.last_byte_at
    box.stop()
    story.run(15)
    assert box.last_byte_at == last_byte_at
    assert story.homes[rng.choice(sorted(story.homes))][1].waker.demand(world.agenda.now, "a request")
    story.run(START_S + 4)
    assert (story.phases(), box.links) == ({Phase.AWAKE}, set(world.hosts))
