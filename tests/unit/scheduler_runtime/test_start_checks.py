"""When a starting replica is healthy, and when it is given up early: virtual time, and a double of the app."""

from __future__ import annotations

from dataclasses import replace
from math import inf
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from consensus.ledger.records import App, Assignment, Release, ReleaseState
from gossip.record import ReplicaHealth
from scheduler.agent import evidence, health_page, run_monitor
from scheduler.agent.diagnosis import WARM_UP_S, explain_no_connection
from scheduler.agent.health import Failure, HealthProbe
from scheduler.agent.health_page import check_front_page
from scheduler.agent.replica_plan import plan_of
from scheduler.agent.start_record import STUCK_S, StartRecord
from scheduler.manifest.manifest import Origin, decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.planning.rollout import CANNOT_START, is_on_trial

MANIFEST = parse("name: web\ncommand: serve\n")
RELEASE = Release("web", 2, "", 0, encode_manifest(MANIFEST), "", 50, ())
PLAN = replace(plan_of(Assignment("web-2", "web", 2, "node", 5, 0, ""), RELEASE), start_s_max=300)
URL = "http://web.localhost:6781/"


async def outcome(monkeypatch, failure, *, ready_at=inf, prints=False, cpu=0.0, logs_checks=False, trial_s=inf, why=""):
    """Run an app that fails in this way until `ready_at`. Return how its start ends, and when."""
    trio.lowlevel.current_clock().autojump_threshold = 0
    began, checked, ends = trio.current_time(), [0], []

    def age():
        return trio.current_time() - began

    async def respond(*_, **__):
        checked[0] += logs_checks
        return failure if age() < ready_at else None

    async def accept(*_, **__):
        return None

    async def at_once(function, *arguments):
        return function(*arguments)

    def report(health, reason):
        if health is ReplicaHealth.HEALTHY or starts.starting(reason).startswith(CANNOT_START):
            assert why in starts.starting(reason)
            ends.append(("healthy" if health is ReplicaHealth.HEALTHY else "given up", age()))
            scope.cancel()

    monkeypatch.setattr(HealthProbe, "check", accept if failure.is_front_page else respond)
    monkeypatch.setattr(health_page, "check_front_page", respond)
    monkeypatch.setattr(run_monitor, "slowdown", lambda cpus: 1.0)
    monkeypatch.setattr(trio.to_thread, "run_sync", at_once)
    monkeypatch.setattr(evidence, "cpu_seconds", lambda pid: cpu * age())
    monkeypatch.setattr(evidence, "last_output_ms", lambda log: checked[0] + prints * int(age() / 4))
    monkeypatch.setattr(evidence, "diagnose_no_connection", lambda *_: explain_no_connection(1, [("::", 9100)]))
    starts, run = StartRecord(fails_fast=True), SimpleNamespace(facts=SimpleNamespace(shim_pid=0))
    monitor = run_monitor.RunMonitor(
        PLAN,
        run,
        port=1,
        owner=None,
        starts=starts,
        is_proven=False,
        report=report,
        log=Path("log"),
        front_page=lambda: URL if failure.is_front_page and age() < trial_s else "",
    )
    with trio.CancelScope() as scope:
        await monitor.check_health()
        ends.append(("out of time", age()))
    return ends[0]


OTHER_PORT, NOT_FOUND = Failure("cannot connect", refused=True), Failure("GET / returned 404", 404)
ERROR, UNAVAILABLE = (Failure(f"returns {status}", status, is_front_page=True) for status in (500, 503))


@pytest.mark.autojump
@pytest.mark.parametrize("failure", [OTHER_PORT, NOT_FOUND, ERROR])
@pytest.mark.parametrize("activity", [{"prints": True}, {"cpu": 0.5}])
@pytest.mark.parametrize(("ready_at", "end", "at"), [(100, "healthy", 100), (inf, "out of time", 300)])
async def test_a_busy_app_has_until_its_deadline_and_no_longer(monkeypatch, failure, activity, ready_at, end, at):
    found, when = await outcome(monkeypatch, failure, ready_at=ready_at, logs_checks=not failure.refused, **activity)
    assert (found, at <= when < at + 2 * STUCK_S) == (end, True)


@pytest.mark.autojump
@pytest.mark.parametrize(
    ("failure", "logs_checks", "after_s"),
    [(OTHER_PORT, False, STUCK_S), (NOT_FOUND, False, STUCK_S), (NOT_FOUND, True, STUCK_S), (ERROR, True, WARM_UP_S)],
)
async def test_an_idle_app_is_given_up_even_if_it_logs_the_checks(monkeypatch, failure, logs_checks, after_s):
    end, when = await outcome(monkeypatch, failure, logs_checks=logs_checks)
    assert (end, after_s <= when < after_s + 3 * STUCK_S) == ("given up", True)


@pytest.mark.autojump
async def test_a_grpc_server_with_a_health_path_is_given_up_with_the_way_to_publish_it(monkeypatch):
    advice = "remove health.path, and set `kind: service` and `publish: 50051`"
    assert (await outcome(monkeypatch, Failure("HTTP/2", is_http2=True), why=advice))[0] == "given up"


@pytest.mark.autojump
@pytest.mark.parametrize(("failure", "ready_at"), [(ERROR, 55), (ERROR, WARM_UP_S + 5), (UNAVAILABLE, 250)])
async def test_a_front_page_may_fail_while_the_app_warms_up(monkeypatch, failure, ready_at):
    end, when = await outcome(monkeypatch, failure, ready_at=ready_at, logs_checks=True)
    assert (end, when >= ready_at) == ("healthy", True)


@pytest.mark.autojump
async def test_the_front_page_is_not_checked_after_the_rollout(monkeypatch):
    assert (await outcome(monkeypatch, ERROR, trial_s=10))[0] == "healthy"


@pytest.mark.parametrize(
    ("current", "previous", "state", "changed_ms", "expected"),
    [
        (2, 1, ReleaseState.ROLLING, 50, True),
        (1, 1, ReleaseState.FAILED, 90, True),  # rolled back, and its replica has yet to stop
        (3, 1, ReleaseState.ROLLING, 90, True),  # likewise, replaced
        (2, 1, ReleaseState.STABLE, 50, False),
        (3, 2, ReleaseState.ROLLING, 90, False),
        (2, 1, ReleaseState.ROLLING, 90, False),  # chosen by a manual rollback
    ],
)
def test_a_release_is_on_trial_until_it_is_accepted(current, previous, state, changed_ms, expected):
    assert is_on_trial(App("web", current, previous, 1, state, "", changed_ms, 1), RELEASE) is expected


def test_a_release_stores_its_front_page():
    checked = replace(MANIFEST, origin=Origin(front_page=URL))
    assert decode_manifest(encode_manifest(checked)).origin.front_page == URL


def head(status, location=""):
    return f"HTTP/1.1 {status} X\r\nContent-Length: 0\r\n{f'Location: {location}' if location else 'A: b'}\r\n\r\n"


@pytest.mark.parametrize(
    ("pages", "problem"),
    [
        ({"/": head(200)}, None),
        ({"/": head(404)}, None),
        ({"/": head(302, "/")}, None),
        ({"/": head(302, "http://elsewhere.invalid/login"), "/login": head(500)}, None),
        ({"/": head(302, "/login"), "/login": head(500)}, "returns 500"),
        ({"/": "HTTP/1.1 103 Early Hints\r\n\r\n" + head(502)}, "returns 502"),
        ({"/": ""}, "gets no valid response"),
        ({"/": "-ERR unknown command\r\n\r\n"}, "gets no valid response"),
    ],
)
async def test_the_front_page_is_requested_as_a_visitor_would(pages, problem):
    async def serve(stream):
        request = (await stream.receive_some()).decode().lower()
        assert "host: web.localhost:6781\r\n" in request and "x-forwarded-proto: http\r\n" in request
        await stream.send_all(pages[request.split()[1]].encode())

    async with trio.open_nursery() as nursery:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, serve, listeners)
        failure = await check_front_page(listeners[0].socket.getsockname()[1], URL)
        nursery.cancel_scope.cancel()
    assert (failure and failure.text.removeprefix("the front page ").partition(" (")[0]) == problem
