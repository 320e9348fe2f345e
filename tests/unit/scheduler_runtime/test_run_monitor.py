"""The pace of a starting replica's health checks, under virtual time and with a double of the probe."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from gossip.record import ReplicaHealth
from scheduler.agent import run_monitor
from scheduler.agent.health import Failure, HealthProbe
from scheduler.agent.run_monitor import RunMonitor
from scheduler.runtimes.capacity import Quota
from scheduler.runtimes.messages import HealthCheck


@pytest.mark.autojump
@pytest.mark.parametrize(("is_refused", "delay_s", "checks_max"), [(True, 0.05, 100), (False, 1.0, 8)])
async def test_only_a_closed_port_is_tried_between_checks(monkeypatch, is_refused, delay_s, checks_max) -> None:
    trio.lowlevel.current_clock().autojump_threshold = 0
    checks, opens_at = [], 2.1

    async def check(probe: HealthProbe, *, must_accept: bool) -> Failure | None:
        checks.append(trio.current_time())
        return Failure("not yet", refused=is_refused) if trio.current_time() < opens_at else None

    def report(health: ReplicaHealth, reason: str) -> None:
        if health is ReplicaHealth.HEALTHY:
            scope.cancel()

    monkeypatch.setattr(HealthProbe, "check", check)
    monkeypatch.setattr(run_monitor, "INSPECT_AFTER_S", 60)
    health = HealthCheck(path="/", interval_s=1.0, timeout_s=1.0, healthy_after=1, unhealthy_after=3)
    plan = SimpleNamespace(
        container=None,
        is_service=False,
        app="web",
        domains=(),
        fails_fast=False,
        worker=False,
        health=health,
        start_s_max=60,
    )
    run = SimpleNamespace(facts=SimpleNamespace(shim_pid=0))
    monitor = RunMonitor(plan, run, port=1, owner=None, starts=None, is_proven=False, report=report)
    with trio.CancelScope() as scope:
        await monitor.check_health()
    assert opens_at <= monitor.healthy_since <= opens_at + delay_s
    assert len(checks) <= checks_max


@pytest.mark.autojump
@pytest.mark.parametrize(("cpus", "factor"), [(None, 1), (2.0, 1), (0.5, 1), (0.1, 5)])
async def test_a_small_cpu_quota_extends_the_time_limits(monkeypatch, cpus, factor) -> None:
    trio.lowlevel.current_clock().autojump_threshold = 0

    async def never_connects(*_) -> None:
        await trio.sleep_forever()

    monkeypatch.setattr("scheduler.agent.health.connect", never_connects)
    monkeypatch.setattr(run_monitor, "INSPECT_AFTER_S", 1000)
    monkeypatch.setattr(run_monitor, "node_quota", lambda: Quota(cpus))
    health = HealthCheck(path="/", interval_s=1.0, timeout_s=1.0, healthy_after=1, unhealthy_after=3)
    plan = SimpleNamespace(
        container=None,
        is_service=False,
        app="web",
        domains=(),
        fails_fast=False,
        worker=False,
        health=health,
        start_s_max=60,
    )
    run = SimpleNamespace(facts=SimpleNamespace(shim_pid=0))
    monitor = RunMonitor(plan, run, port=1, owner=None, starts=None, is_proven=False, report=lambda *_: None)
    assert await monitor.check_health() == f"not healthy within {60 * factor} s: no response within {factor} s"


@pytest.mark.autojump
@pytest.mark.parametrize(("start_s_max", "waits"), [(60, False), (240, True)])
async def test_a_long_deadline_keeps_the_wait_for_the_app_to_accept(monkeypatch, start_s_max, waits) -> None:
    trio.lowlevel.current_clock().autojump_threshold = 0

    async def only_listens(probe: HealthProbe, *, must_accept: bool) -> Failure | None:
        return Failure("not accepted") if must_accept else None

    monkeypatch.setattr(HealthProbe, "check", only_listens)
    monkeypatch.setattr(run_monitor, "INSPECT_AFTER_S", 60)
    health = HealthCheck(path="", interval_s=1.0, timeout_s=1.0, healthy_after=1, unhealthy_after=3)
    plan = SimpleNamespace(container=None, is_service=False, app="web", domains=(), worker=False, health=health)
    plan.fails_fast, plan.start_s_max = False, start_s_max
    run = SimpleNamespace(facts=SimpleNamespace(shim_pid=0))
    monitor = RunMonitor(plan, run, port=1, owner=None, starts=None, is_proven=False, report=lambda *_: None)
    with trio.move_on_after(30):
        await monitor.check_health()
    assert (monitor.healthy_since >= run_monitor.ACCEPT_S_MAX) == waits
