"""The alerters of three nodes and one real cluster state, in virtual time."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest

from consensus.ledger.features.alerts import (
    ALERTS_LEVEL,
    DESTINATIONS_MAX,
    OPEN_MAX,
    OPENING_DROPPED,
    OPENING_DUE,
    RESOLUTION_DROPPED,
    RESOLVED_KEPT,
    AlertRecord,
    for_alerts,
)
from consensus.ledger.ledger_entries import Done, RaiseFeatureLevel
from daemon.monitoring.alerts.alerter import Alerter, Send, Situation, progress_of
from daemon.monitoring.alerts.findings import DISK_FULL, NO_QUORUM, NODE_DOWN, Key
from daemon.monitoring.export.sinks.base import Delivery
from tests.sim.alerting import Destinations, observation
from tests.unit.consensus.test_ledger_state import NOW, Script, member

DOWN, FULL = (NODE_DOWN, "n9"), (DISK_FULL, "n1")
ONE_ALERT = [(NODE_DOWN, "open"), (NODE_DOWN, "resolved")]
UNAVAILABLE = Delivery(retry=(0,), error="HTTP 503")


class Mesh:
    def __init__(self) -> None:
        self.script = Script(founder=replace(member(1), feature_level=ALERTS_LEVEL))
        self.script.say(RaiseFeatureLevel(ALERTS_LEVEL))
        self.nodes = {name: Alerter(60, 60) for name in ("n1", "n2", "n3")}
        self.leader: str | None = "n1"
        self.cut_off: set[str] = set()
        self.found: set[Key] = set()
        self.unsure: set[Key] = set()
        self.out = Destinations({"hook": False, "manager": True})
        self.hanging: dict[str, list[Send]] = {}
        self.can_record = True
        self.dies_after_sending = ""
        self.now, self.entries = 0, 0

    @property
    def alerts(self) -> list[AlertRecord]:
        return list(self.script.state.alerts.records.values())

    def run(self, seconds: int, found: set[Key] | None = None, *, step_s: int = 1) -> None:
        self.found = self.found if found is None else found
        for _ in range(seconds // step_s):
            self.now += step_s
            for name, alerter in list(self.nodes.items()):
                has_leader = self.leader is not None and name not in self.cut_off
                if self.now % 10 == 0:
                    seen = observation(self.found, self.unsure, has_leader=has_leader)
                    alerter.observe(self.now, seen, self.script.state.alerts.records)
                while name in self.nodes and self._step(name, alerter, has_leader):
                    pass

    def _step(self, name: str, alerter: Alerter, has_leader: bool) -> bool:
        part, is_first = self.script.state.alerts, name == min(self.cut_off or self.nodes)
        roles = has_leader, name == self.leader, is_first
        steps = alerter.step(
            self.now, Situation(NOW + self.now * 1000, "m", name, part.records, *roles, self.out.repeats)
        )
        assert steps.again_at > self.now
        if steps.record is not None:
            self.entries += self.can_record
            is_done = self.can_record and isinstance(self.script.say(for_alerts(steps.record)), Done)
            alerter.recorded(self.now, steps.record, is_done=is_done, is_refused=self.can_record and not is_done)
        for send in steps.sends:
            if send.destination in self.hanging:
                self.hanging[send.destination].append(send)
            else:
                alerter.sent(self.now, send, self.out.deliver(self.now, name, send), part.records)
        if steps.sends and name == self.dies_after_sending:
            del self.nodes[name]
            self.leader = min(self.nodes)
        return bool(steps.record or steps.sends)


@pytest.fixture
def mesh() -> Mesh:
    return Mesh()


def test_a_healthy_mesh_and_a_brief_problem_write_and_send_nothing(mesh: Mesh) -> None:
    mesh.run(300)
    for _ in range(3):
        mesh.run(50, {DOWN})
        mesh.run(100, set())
    assert (mesh.entries, mesh.out.attempts) == (0, [])


def test_an_alert_opens_after_a_minute_and_each_destination_gets_both_messages_once(mesh: Mesh) -> None:
    mesh.run(69, {DOWN})
    assert not mesh.alerts
    mesh.run(1)
    assert mesh.out.received("hook") == ONE_ALERT[:1]
    entries = mesh.entries
    mesh.run(600)
    assert mesh.entries == entries
    mesh.run(69, set())
    assert not mesh.alerts[0].resolved_ms
    mesh.run(600)
    assert mesh.out.received("hook") == mesh.out.received("manager") == ONE_ALERT
    assert len({each.alert.alert_id for each in mesh.out.messages}) == 1


def test_alerts_open_and_resolve_without_a_destination_and_a_later_one_gets_only_the_open_ones(mesh: Mesh) -> None:
    mesh.out.repeats = {}
    mesh.run(100, {DOWN, FULL})
    mesh.run(100, {FULL})
    assert {each.key: each.resolved_ms > 0 for each in mesh.alerts} == {DOWN: True, FULL: False}
    mesh.out.repeats = {"hook": False}
    mesh.run(10)
    assert mesh.out.received("hook") == [(DISK_FULL, "open")]


def test_only_alertmanager_gets_an_open_alert_again_every_minute(mesh: Mesh) -> None:
    mesh.run(400, {DOWN})
    times = [each.at for each in mesh.out.messages if each.destination == "manager"]
    assert [after - before for before, after in pairwise(times)] == [60] * 5
    assert sum(each.destination == "hook" for each in mesh.out.messages) == 1


def test_a_flapping_problem_is_one_alert_and_its_return_much_later_is_another(mesh: Mesh) -> None:
    for _ in range(20):
        mesh.run(30, {DOWN})
        mesh.run(30, set())
    mesh.run(100)
    assert mesh.out.received("hook") == ONE_ALERT
    mesh.run(100, {DOWN})
    assert mesh.out.received("hook") == [*ONE_ALERT, ONE_ALERT[0]]
    assert len({each.alert_id for each in mesh.alerts}) == 2


def test_changes_of_leader_neither_delay_nor_repeat_an_alert(mesh: Mesh) -> None:
    for found, expected in (({DOWN}, ONE_ALERT[:1]), (set(), ONE_ALERT)):
        for mesh.leader in ("n2", "n3", "n1", "n2"):
            mesh.run(20, found)
        assert mesh.out.received("hook") == expected


def test_a_leader_that_has_just_started_resolves_nothing_until_it_has_seen_the_recovery(mesh: Mesh) -> None:
    mesh.run(100, {DOWN})
    mesh.nodes["n1"], mesh.unsure = Alerter(60, 60), {DOWN}
    mesh.run(600, set())
    mesh.unsure = set()
    mesh.run(60)
    assert mesh.out.received("hook") == ONE_ALERT[:1]
    mesh.run(20)
    assert mesh.out.received("hook") == ONE_ALERT


def test_a_suspended_process_does_not_count_the_time_that_it_missed(mesh: Mesh) -> None:
    mesh.run(10, {DOWN})
    mesh.run(3600, step_s=3600)
    assert not mesh.alerts


def test_a_death_between_sending_and_recording_repeats_one_message_with_the_same_id(mesh: Mesh) -> None:
    mesh.dies_after_sending = "n1"
    mesh.run(200, {DOWN, FULL})
    counts = mesh.out.counts()
    assert [counts["hook", each.alert_id, False] for each in mesh.alerts] == [2, 1]


def test_a_failing_destination_is_retried_with_backoff_and_recorded_once(mesh: Mesh) -> None:
    mesh.out.failing["hook"] = UNAVAILABLE
    mesh.run(1500, {DOWN})
    times = [at for at, destination in mesh.out.attempts if destination == "hook"]
    assert [after - before for before, after in pairwise(times)] == [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300, 300]
    assert progress_of(mesh.alerts[0], "hook") == (OPENING_DUE, "HTTP 503")
    assert mesh.out.received("manager") == ONE_ALERT[:1]
    assert mesh.entries == 2
    mesh.out.failing.clear()
    mesh.nodes["n1"].retry_now()
    mesh.run(1)
    assert mesh.out.received("hook") == ONE_ALERT[:1]


def test_retry_after_is_respected(mesh: Mesh) -> None:
    mesh.out.failing["hook"] = replace(UNAVAILABLE, retry_after_s=90)
    mesh.run(200, {DOWN})
    assert [at for at, destination in mesh.out.attempts if destination == "hook"] == [70, 160]


def test_a_hanging_destination_has_one_attempt_in_flight_and_holds_up_no_other(mesh: Mesh) -> None:
    mesh.hanging["manager"] = []
    mesh.run(100, {DOWN})
    mesh.run(100, set())
    assert (mesh.out.received("hook"), len(mesh.hanging["manager"])) == (ONE_ALERT, 1)


def test_a_refused_message_is_not_sent_again(mesh: Mesh) -> None:
    mesh.out.failing["hook"] = Delivery(rejected=1, error="HTTP 400")
    mesh.run(600, {DOWN})
    assert progress_of(mesh.alerts[0], "hook") == (OPENING_DROPPED, "HTTP 400")
    assert sum(destination == "hook" for _, destination in mesh.out.attempts) == 1


def test_a_destination_that_missed_the_opening_gets_the_resolution_for_a_day(mesh: Mesh) -> None:
    mesh.out.failing = {"hook": UNAVAILABLE, "manager": UNAVAILABLE}
    mesh.run(100, {DOWN})
    mesh.run(100, set())
    del mesh.out.failing["manager"]
    mesh.run(300)
    assert mesh.out.received("manager") == ONE_ALERT[1:]
    mesh.run(25 * 3600, step_s=3600)
    assert progress_of(mesh.alerts[0], "hook") == (RESOLUTION_DROPPED, "HTTP 503")


def test_a_leader_with_a_full_disk_sends_without_recording_and_records_later(mesh: Mesh) -> None:
    mesh.can_record = False
    mesh.run(300, {FULL})
    assert (mesh.out.received("hook"), mesh.alerts) == ([(DISK_FULL, "open")], [])
    mesh.can_record = True
    mesh.run(5)
    mesh.leader = "n2"
    mesh.run(100, set())
    assert mesh.out.received("hook") == [(DISK_FULL, "open"), (DISK_FULL, "resolved")]
    assert len(mesh.alerts) == 1


@pytest.mark.parametrize("next_leader", ["n1", "n2"])
def test_the_first_node_sends_no_quorum_and_the_next_leader_its_resolution(mesh: Mesh, next_leader: str) -> None:
    mesh.leader = None
    mesh.run(300, {DOWN})
    assert {(each.sender, each.alert.code) for each in mesh.out.messages} == {("n1", NO_QUORUM)}
    assert any(each.is_repeat for each in mesh.out.messages)
    assert [each.code for each in mesh.nodes["n3"].alerts({}).values()] == [NO_QUORUM]
    mesh.leader = next_leader
    mesh.run(100, set())
    assert mesh.out.received("hook") == [(NO_QUORUM, "open"), (NO_QUORUM, "resolved")]
    assert len({each.alert.alert_id for each in mesh.out.messages}) == len(mesh.alerts) == 1


def test_no_quorum_is_resolved_although_its_sender_has_died(mesh: Mesh) -> None:
    mesh.leader = None
    mesh.run(100)
    del mesh.nodes["n1"]
    mesh.leader = "n2"
    mesh.run(100)
    assert mesh.out.received("hook") == [(NO_QUORUM, "open"), (NO_QUORUM, "resolved")]


def test_open_alerts_stay_open_and_are_repeated_without_a_quorum(mesh: Mesh) -> None:
    mesh.run(100, {DOWN})
    mesh.leader = None
    mesh.run(300, set())
    assert max(each.at for each in mesh.out.messages if each.alert.key == DOWN) > mesh.now - 60
    mesh.leader = "n2"
    mesh.run(50)
    assert ONE_ALERT[1] not in mesh.out.received("hook")


def test_a_node_that_was_offline_reports_no_lost_quorum_when_it_returns(mesh: Mesh) -> None:
    mesh.cut_off, mesh.out.repeats = {"n3"}, {}
    mesh.run(300, {(NODE_DOWN, "n3")})
    mesh.cut_off = set()
    mesh.run(300, set())
    assert [each.code for each in mesh.nodes["n3"].alerts(mesh.script.state.alerts.records).values()] == [NODE_DOWN]


def test_open_alerts_and_the_history_are_bounded_and_no_id_returns(mesh: Mesh) -> None:
    mesh.nodes, mesh.out.repeats, ids = {"n1": mesh.nodes["n1"]}, {}, set[str]()
    for _ in range(2):
        mesh.run(80, {(NODE_DOWN, f"n{number}") for number in range(OPEN_MAX + 5)}, step_s=10)
        opened = {each.alert_id for each in mesh.alerts if not each.resolved_ms}
        assert len(opened - ids) == OPEN_MAX
        ids |= opened
        mesh.run(80, set(), step_s=10)
        assert [each.resolved_ms > 0 for each in mesh.alerts] == [True] * RESOLVED_KEPT


def test_a_destination_beyond_the_limit_of_one_alert_causes_no_endless_sending(mesh: Mesh) -> None:
    mesh.run(60, {DOWN})
    for number in range(DESTINATIONS_MAX + 20):
        mesh.out.repeats = {f"hook-{number:02}": False}
        mesh.run(1)
    assert len(mesh.out.messages) == DESTINATIONS_MAX
