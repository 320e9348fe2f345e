"""The pressure that a node reports of its replicas is coarse, and changes rarely."""

from __future__ import annotations

import random
from itertools import pairwise
from types import SimpleNamespace
from typing import cast

import pytest
import trio
from trio.testing import MockClock

from gossip.record import ReplicaHealth, ReplicaPressure
from scheduler.agent import usage
from scheduler.agent.pressure import CPU_MARGIN, CPU_STEPS, HOLD_S, PressureGauge, Stepper
from scheduler.agent.replica import Replica
from scheduler.manifest.manifest import MemoryUse


class ReplicaDouble:
    """A replica with half a core and 100 bytes of memory. `run_facts.used` stands in for the kernel's figures."""

    def __init__(self, replica_id: str) -> None:
        self.plan = SimpleNamespace(
            replica_id=replica_id, cpu=0.5, memory_bytes=100, memory_limit_bytes=100, worker=False
        )
        self.plan.memory_use = MemoryUse.STATED
        self.report = SimpleNamespace(health=ReplicaHealth.HEALTHY)
        self.run_facts = SimpleNamespace(run_id=replica_id, used=(0.0, 10))


@pytest.fixture
def kernel_double(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(usage, "read_usage", lambda run: run.used)


def test_a_step_rises_at_once_and_falls_after_the_hold_time() -> None:
    stepper = Stepper(CPU_STEPS, CPU_MARGIN)
    assert [stepper.add(0, 49), stepper.add(10, 130), stepper.add(20, 81)] == [0, 100, 100]
    assert [stepper.add(20 + HOLD_S - 1, 0), stepper.add(20 + HOLD_S, 60)] == [100, 50]


@pytest.mark.parametrize("step", CPU_STEPS)
def test_noise_around_a_step_is_not_reported(step: int) -> None:
    stepper, rng = Stepper(CPU_STEPS, CPU_MARGIN), random.Random(1)
    values = [stepper.add(now, step * rng.uniform(0.82, 1.18)) for now in range(0, 3600, 10)]
    assert sum(before != after for before, after in pairwise(values)) <= 1


def test_short_bursts_are_reported_once() -> None:
    stepper = Stepper(CPU_STEPS, CPU_MARGIN)
    assert {stepper.add(now, 0 if now % 30 else 110) for now in range(0, 3600, 10)} == {100}


@pytest.mark.usefixtures("kernel_double")
def test_only_serving_replicas_under_pressure_are_reported() -> None:
    clock = MockClock()
    trio.run(measure_five_replicas, clock, clock=clock)


async def measure_five_replicas(mock_clock: MockClock) -> None:
    doubles = idle, busy, full, starting, worker = [ReplicaDouble(f"web-{number}") for number in range(5)]
    starting.report.health, worker.plan.worker = ReplicaHealth.STARTING, True
    replicas, gauge = cast(list[Replica], doubles), PressureGauge()
    idle.run_facts.used = (500.0, 10)  # of before the first reading
    assert await gauge.measure(replicas) == ()
    for double in (busy, starting, worker):
        double.run_facts.used = (11.0, 10)
    full.run_facts.used = (0.0, 91)
    mock_clock.jump(1)
    assert await gauge.measure(replicas) == (), "one second is too short to measure"
    mock_clock.jump(9)
    assert await gauge.measure(replicas) == (ReplicaPressure("web-1", 200, 0), ReplicaPressure("web-2", 0, 90))
    busy.run_facts = SimpleNamespace(run_id="restarted", used=(3.0, 10))
    mock_clock.jump(10)
    assert await gauge.measure(replicas) == (ReplicaPressure("web-2", 0, 90),)
