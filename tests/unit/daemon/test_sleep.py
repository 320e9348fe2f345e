"""Sleep and waking on a virtual clock, with the real ledger part and both machines."""

from __future__ import annotations

from dataclasses import replace
from math import inf

import pytest

from consensus.ledger.features.sleep import Phase, SleepRecord, for_sleep
from daemon.edge.sleep.idleness import CALL_EVERY_S, CALL_S, Idleness, Usage
from daemon.edge.sleep.waker import RELAY_AFTER_S, SLEEP_EVERY_S, SLEEPS_BURST, RelayNeed
from mesh.names import NodeId
from tests.sim.sleeping_node import BOX, IDLE_S, PROVIDER_IDLE_S, START_S, WAKE_S, Container, Home
from tests.unit.consensus.test_ledger_sleep import with_box
from tests.unit.consensus.test_ledger_state import NOW

HOUR_S = 3600.0


class Mesh:
    """A laptop that leads, and a hosted node."""

    def __init__(self) -> None:
        self.script, self.box = with_box(), Container()
        self.home = Home("laptop", self.box)
        self.now, self.orders, self.has_quorum, self.status = 0.0, b"1", True, ""
        self.phases: list[Phase] = []

    @property
    def record(self) -> SleepRecord:
        return self.script.state.sleep.nodes[BOX.node_id]

    def run(self, seconds: float, step_s: float = 1.0) -> None:
        end = self.now + seconds
        while self.now < end:
            self.now += step_s
            self.script.time_ms = NOW + int(self.now * 1000)
            self.box.tick(self.now)
            roles = {"is_current": self.has_quorum, "is_leader": self.has_quorum}
            steps = self.home.tick(self.now, self.script.time_ms, self.script.state, self.orders, **roles)
            self.status = steps.status
            if steps.change is not None:
                self.script.say(for_sleep(steps.change))
                self.phases.append(self.record.phase)

    def demand(self, *, is_forced: bool = False) -> bool:
        return self.home.waker.demand(self.now, "a test", is_forced=is_forced)


@pytest.fixture
def mesh() -> Mesh:
    """Return a mesh whose hosted node has just fallen asleep."""
    made = Mesh()
    made.run(START_S + IDLE_S - 2)
    assert (made.record.phase, made.status) == (Phase.AWAKE, "awake")
    made.run(12)
    assert (made.record.phase, made.status, made.box.links) == (Phase.ASLEEP, "asleep", set())
    return made


def test_nothing_reaches_a_node_that_is_asleep_even_after_a_restart_without_a_quorum(mesh: Mesh) -> None:
    last_byte_at, calls = mesh.box.last_byte_at, mesh.box.calls
    mesh.run(PROVIDER_IDLE_S)
    mesh.home, mesh.has_quorum = Home("laptop", mesh.box), False
    mesh.run(HOUR_S, 10)
    mesh.has_quorum = True
    mesh.run(HOUR_S, 10)
    assert (mesh.box.last_byte_at, mesh.box.node, mesh.box.calls, mesh.status) == (last_byte_at, None, calls, "asleep")


@pytest.mark.parametrize("pause_s", [0, HOUR_S])
@pytest.mark.parametrize("cause", ["orders", "demand"])
def test_demand_wakes_it_and_it_sleeps_again(mesh: Mesh, cause: str, pause_s: float) -> None:
    mesh.run(pause_s, 10)
    mesh.phases.clear()
    if cause == "orders":
        mesh.orders = b"2"
    else:
        assert mesh.demand()
    mesh.run(START_S + 5)
    assert (mesh.phases, mesh.status) == ([Phase.WAKING, Phase.AWAKE], "awake")
    mesh.run(IDLE_S + 5)
    assert mesh.status == "asleep"


@pytest.mark.parametrize("at_s", range(-3, 6))
@pytest.mark.parametrize("cause", ["orders", "visitor"])
def test_a_race_with_falling_asleep_ends_awake(cause: str, at_s: int) -> None:
    mesh = Mesh()
    mesh.run(START_S + IDLE_S + 2 + at_s)
    if cause == "orders":
        mesh.orders = b"2"
    else:
        mesh.box.visit(mesh.now)
    calls = mesh.box.calls
    mesh.run(3)
    if mesh.box.calls > calls:  # as the keeper does
        mesh.demand(is_forced=True)
    mesh.run(10)
    assert (mesh.record.phase, mesh.box.links) == (Phase.AWAKE, {"laptop"})


def test_without_a_quorum_it_wakes_and_sleeps_without_the_ledger(mesh: Mesh) -> None:
    mesh.has_quorum, index = False, mesh.record.index
    assert mesh.demand()
    mesh.run(5)
    assert mesh.box.links
    mesh.run(IDLE_S + 30)
    assert (mesh.box.links, mesh.status, mesh.record.index) == (set(), "asleep", index)


def test_a_broken_link_is_dialled_again_without_a_quorum(mesh: Mesh) -> None:
    mesh.demand()
    mesh.run(10)
    mesh.box.stop()
    mesh.has_quorum = False
    mesh.run(START_S + 5)
    assert mesh.box.links


def test_a_failed_wake_is_retried_ever_more_rarely_unless_the_owner_asks(mesh: Mesh) -> None:
    mesh.box.stop()
    mesh.box.can_start = False
    mesh.demand()
    mesh.run(WAKE_S - 2)
    assert mesh.status == "waking"
    mesh.run(5)
    assert (mesh.record.phase, mesh.status, mesh.demand()) == (Phase.FAILED, "failed", False)
    mesh.run(48 * HOUR_S, 30)
    assert mesh.record.failures == 6, "after 15 minutes, and then after 1, 4, 16 and 24 hours"
    mesh.box.can_start = True
    assert (mesh.demand(), mesh.demand(is_forced=True)) == (False, True)
    mesh.run(START_S + 5)
    assert (mesh.record.phase, mesh.record.failures) == (Phase.AWAKE, 0)


def test_a_node_that_keeps_changing_its_mind_cannot_flood_the_ledger(mesh: Mesh) -> None:
    mesh.box.idle_s = 1
    mesh.phases.clear()
    while mesh.now < HOUR_S:
        mesh.box.links.add("laptop")
        mesh.box.node.asked(mesh.now, 3, is_new_link=True)
        mesh.run(6)
    assert SLEEPS_BURST < mesh.phases.count(Phase.ASLEEP) <= SLEEPS_BURST + HOUR_S / SLEEP_EVERY_S


def test_a_relay_keeps_it_awake_and_its_hours_are_counted(mesh: Mesh) -> None:
    mesh.demand()
    mesh.run(5)
    mesh.box.usage = replace(mesh.box.usage, is_relaying=True)
    mesh.run(10 * HOUR_S, 20)
    assert mesh.status == "awake"
    assert mesh.record.awake_ms / 1000 == pytest.approx(mesh.now + PROVIDER_IDLE_S, abs=620)


@pytest.mark.parametrize("work", [{"has_visitor": True}, {"has_task": True}, {"is_relaying": True}])
def test_the_idle_time_begins_when_work_ends(work: dict[str, bool]) -> None:
    node = Idleness(0)
    node.asked(0, IDLE_S, is_new_link=True)
    for now, usage, is_idle in ((1, Usage(**work), False), (900, Usage(), False), (900 + IDLE_S, Usage(), True)):
        node.observe(now, usage)
        assert node.activity.is_idle is is_idle


def test_a_node_logs_the_line_for_a_bounded_time_and_only_while_it_needs_a_link() -> None:
    node = Idleness(0)

    def calls(start: int, usage: Usage, *, misses_relays: bool = False) -> int:
        found = 0
        for now in range(start, start + 1000):
            node.observe(now, replace(usage, relays_missed=now * misses_relays))
            found += node.take_call(now)
        return found

    assert calls(0, Usage()) == calls(1000, Usage(visits=1)) == CALL_S / CALL_EVERY_S
    assert calls(2000, Usage(visits=2, is_linked=True)) == 0
    assert calls(3000, Usage(visits=3, is_linked=True), misses_relays=True) == CALL_S / CALL_EVERY_S
    assert not node.activity.is_idle, "no trusted node has said that it may sleep"


def test_a_gateway_is_woken_once_for_each_loss_of_a_peer() -> None:
    need, peer = RelayNeed(), NodeId("peer")
    assert need.step(0, [peer], has_gateway=False) == (None, RELAY_AFTER_S)
    assert need.step(RELAY_AFTER_S, [peer], has_gateway=False)[0] == peer
    assert need.step(70, [peer], has_gateway=True) == (None, inf)
    assert need.step(900, [peer], has_gateway=False) == (None, inf)
    assert need.step(901, [], has_gateway=False) == (None, inf)
    assert need.step(902, [peer], has_gateway=False) == (None, 902 + RELAY_AFTER_S)
