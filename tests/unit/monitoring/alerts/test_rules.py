"""The conditions of the alerts, and the situations that must not raise one."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from consensus.layout.table import PARTITIONS, Layout, Place
from consensus.ledger.features.runs import RUNS, AppRuns, LastStop, RunRecord, RunsSnapshot, RunState
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, MemberStatus, Release, ReleaseState
from daemon.monitoring.alerts import rules
from daemon.monitoring.alerts.error_rates import ErrorRates
from daemon.monitoring.alerts.findings import (
    APP_FAILING,
    CRON_FAILED,
    DISK_FULL,
    HIGH_5XX,
    NODE_DOWN,
    Key,
    Observation,
    Timers,
)
from daemon.monitoring.alerts.rules import NodeFacts
from gossip.record import NodeRecord
from mesh.names import NodeId
from scheduler.manifest.manifest import encode_manifest
from scheduler.manifest.manifest_reader import parse
from tests.unit.consensus.test_ledger_state import member

RECORD = NodeRecord(NodeId("n"), 1, 1, "n", (), "", "", "1", 18, 1.0, 1, 1 << 30, 0, True, "uid", 0, "", (), ())
WEB = App("web", 1, 1, 2, ReleaseState.STABLE, "", 0, 1)
MANIFEST = 'name: web\ncommand: serve\ncron: [{name: mail, schedule: "0 6 * * *", command: mail}]\n'


def node(state: str, *conditions: str, number: int = 1, **changes: Any) -> NodeFacts:
    known = replace(member(number), **{"seen_alive": True} | changes)
    return NodeFacts(known, state, replace(RECORD, conditions=conditions))


def state_with(app: App) -> LedgerState:
    state, manifest = LedgerState(), encode_manifest(parse(MANIFEST))
    state._facts.apps["web"] = app
    state._facts.releases["web", 1] = Release("web", 1, "b", 1, manifest, MANIFEST, 0, ())
    return state


def verdict(seen: Observation, key: Key) -> str:
    return "found" if key in seen.found else "unsure" if key in seen.unsure else "gone"


@pytest.mark.parametrize(
    ("facts", "down", "full"),
    [
        (node("alive"), "gone", "gone"),
        (node("alive", DISK_FULL), "gone", "found"),
        (node("down", DISK_FULL), "found", "unsure"),
        (node("unknown"), "found", "unsure"),
        (node("failed"), "found", "unsure"),
        (node("suspect"), "unsure", "gone"),
        (node("away"), "unsure", "unsure"),
        (node("waking"), "unsure", "unsure"),
        (node("asleep"), "gone", "gone"),
        (node("left"), "gone", "gone"),
        (node("unknown", status=MemberStatus.DRAINING), "gone", "gone"),
        (node("unknown", seen_alive=False), "gone", "gone"),
        (replace(node("alive"), record=None), "gone", "unsure"),
        (replace(node("alive", trusted=False), record=replace(RECORD, disk_free_bytes=0)), "gone", "found"),
    ],
)
def test_a_node_that_sleeps_restarts_or_was_stopped_is_not_down(facts: NodeFacts, down: str, full: str) -> None:
    seen = Observation()
    rules.check_node(seen, facts)
    assert [verdict(seen, (code, facts.member.name)) for code in (NODE_DOWN, DISK_FULL)] == [down, full]


@pytest.mark.parametrize(
    ("changes", "replicas", "expected"),
    [
        ({}, "healthy healthy", "gone"),
        ({}, "healthy asleep", "gone"),
        ({}, "healthy", "found"),
        ({}, "healthy backing-off", "found"),
        ({}, "healthy unreachable", "found"),
        ({}, "healthy restarted", "found"),
        ({"replicas": 3}, "healthy starting assigned", "unsure"),
        ({"replicas": 0}, "", "gone"),
        ({"replicas": 0, "state": ReleaseState.FAILED}, "", "gone"),
        ({"state": ReleaseState.ROLLING}, "", "unsure"),
        ({"state": ReleaseState.FAILED}, "healthy healthy", "found"),
    ],
)
def test_an_app_that_starts_rolls_out_or_is_stopped_is_not_failing(
    changes: dict[str, Any], replicas: str, expected: str
) -> None:
    health = {"asleep": "assigned", "restarted": "starting"}
    documents: Any = [
        {"health": health.get(each, each), "asleep": each == "asleep", "restarts": int(each == "restarted")}
        for each in replicas.split()
    ]
    seen, app = Observation(), replace(WEB, **changes)
    rules.check_app(seen, state_with(app), app, documents)
    assert verdict(seen, (APP_FAILING, "web")) == expected


@pytest.mark.parametrize(
    ("reporter", "app", "expected"),
    [
        (node("alive", "high-5xx:web"), WEB, "found"),
        (node("alive", "high-5xx:removed"), WEB, "gone"),
        (node("down", "high-5xx:web"), WEB, "gone"),
        (node("alive", "high-5xx:web", rules.LOST_FILES, trusted=False), WEB, "gone"),
        (node("alive", "high-5xx:web"), replace(WEB, replicas=0), "gone"),
        (node("alive", "high-5xx:web"), replace(WEB, state=ReleaseState.ROLLING, previous_stable=0), "gone"),
    ],
)
def test_only_a_living_trusted_node_reports_errors_of_an_app(reporter: NodeFacts, app: App, expected: str) -> None:
    seen = Observation()
    rules.check_errors(seen, state_with(app), [reporter])
    rules.check_files(seen, [reporter], is_short=False, is_gaining=False)
    assert list(seen.found) == [(HIGH_5XX, "web")] * (expected == "found")


@pytest.mark.parametrize(
    ("job", "states", "expected"),
    [
        ("mail", "succeeded failed skipped running", "found"),
        ("mail", "failed succeeded", "gone"),
        ("mail", "skipped", "gone"),
        ("removed", "failed", "gone"),
    ],
)
def test_the_latest_finished_run_of_a_job_counts(job: str, states: str, expected: str) -> None:
    state, seen = state_with(WEB), Observation()
    runs = tuple(RunRecord("web", 1, job, 1, 0, NodeId("n"), 1, RunState(each), 0) for each in states.split())
    state.runs._apps["web"] = AppRuns("web", runs)
    rules.check_cron(seen, state, WEB)
    assert verdict(seen, (CRON_FAILED, f"web/{job}")) == expected


@pytest.mark.parametrize(
    ("states", "holders", "heirs", "expected"),
    [
        ("alive", (0,), (), (0, 0)),
        ("alive alive away", (0, 1, 2), (), (0, 0)),
        ("alive alive down", (0, 1, 2), (), (PARTITIONS, 0)),
        ("alive alive down", (0, 1), (), (PARTITIONS, 0)),
        ("alive alive stopped alive", (0, 1, 2), (), (0, 0)),
        ("alive alive alive", (0, 1), (0, 1, 2), (0, PARTITIONS)),
    ],
)
def test_copies_are_missing_only_if_the_mesh_should_have_them(
    states: str, holders: tuple[int, ...], heirs: tuple[int, ...], expected: tuple[int, int]
) -> None:
    nodes = [
        node("left", number=number, status=MemberStatus.DRAINING) if each == "stopped" else node(each, number=number)
        for number, each in enumerate(states.split(), 1)
    ]
    state = LedgerState()
    places = (Place(holders, heirs, 1),) * PARTITIONS
    state.layout.table = Layout(1, tuple(each.member.node_id for each in nodes), places, b"")
    assert rules.count_short_partitions(state, nodes) == expected


@pytest.mark.parametrize(
    ("intervals", "is_alert"),
    [
        ([(100, 5)] * 9, True),
        ([(100, 4)] * 30, False),
        ([(1, 1)] * 30, False),
        ([(100, 0), (5000, 5000), (5000, 5000), *[(100, 0)] * 9], False),
    ],
    ids=["five percent", "four percent", "little traffic", "one burst"],
)
def test_an_error_rate_has_to_be_high_and_lasting(intervals: list[tuple[int, int]], is_alert: bool) -> None:
    rates, timers, state = ErrorRates(60, 5), Timers(60, 60, 20), state_with(WEB)
    requests, errors, lasting = 900, 900, set[Key]()
    for number, (more_requests, more_errors) in enumerate([(0, 0), *intervals]):
        requests, errors, seen = requests + more_requests, errors + more_errors, Observation()
        counts = {("web", "web-1"): (requests, errors), ("busy", "busy-1"): (number * 10**6, 0)}
        failing = rates.update(10.0 * number, counts, {"web", "busy"})
        rules.check_errors(seen, state, [node("alive", *(f"{HIGH_5XX}:{app}" for app in failing))])
        timers.observe(10.0 * number, seen, ())
        lasting |= {each.key for each in timers.lasting()}
    assert lasting == ({(HIGH_5XX, "web")} if is_alert else set())


def test_a_stopped_app_raises_no_alert() -> None:
    state, seen = state_with(WEB), Observation()
    failed = RunRecord("web", 1, "mail", 1, 0, NodeId("n"), 5, RunState.FAILED, 0)
    state.runs.restore(RUNS.encode(RunsSnapshot(1, (AppRuns("web", (failed,)),), (LastStop("web", 6),))))
    rules.check_app(seen, state, WEB, [])
    rules.check_cron(seen, state, WEB)
    rules.check_errors(seen, state, [node("alive", f"{rules.HIGH_5XX}:web")])
    assert not seen.found and not seen.unsure
