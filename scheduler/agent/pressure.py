"""Rounds the CPU and memory use of this node's replicas to the coarse "pressure" levels in its gossip record.

Every change of a record is sent to every node, so a level must change rarely. Usage below the first level is not
reported, a level is lowered only when usage is clearly below it, and a level is held for `HOLD_S` first.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

import trio

from gossip.record import ReplicaHealth, ReplicaPressure
from mesh.dataclass import dataclass
from scheduler.agent.replica import Replica
from scheduler.agent.usage import UsageMeter

CPU_STEPS = (50, 75, 100, 200, 400)
"""`resources.cpu` is a share, so a replica can use several times as much on a node with idle cores."""

MEMORY_STEPS = (80, 90, 95)

CPU_MARGIN = 0.2
MEMORY_MARGIN = 0.04
"""A step is kept until the use is below it by this fraction."""

HOLD_S = 30.0

MEASURE_EVERY_S = 5.0
"""The shortest time between two readings. A shorter interval would measure single requests."""


@dataclass(slots=True)
class Stepper:
    """Rounds a replica's CPU or memory use down to a few fixed levels, with hysteresis. No I/O."""

    steps: tuple[int, ...]
    margin: float
    value: int = 0
    reached_at: float = -inf  # the last time that a reading supported `value`

    def add(self, now: float, percent: float) -> int:
        """Take a reading and return the step to report."""
        if percent >= self.value * (1 - self.margin):
            self.value, self.reached_at = max(self.value, self._step(percent)), now
        elif now - self.reached_at >= HOLD_S:
            self.value, self.reached_at = self._step(percent), now
        return self.value

    def _step(self, percent: float) -> int:
        return max((step for step in self.steps if step <= percent), default=0)


class PressureGauge:
    """Measures the CPU and memory use ("pressure") of local replicas, so that load balancers can avoid busy ones.

    It covers only healthy replicas that serve requests, and ignores the CPU time of their startup.
    """

    def __init__(self) -> None:
        self._meter = UsageMeter()
        self._steppers: dict[str, tuple[Stepper, Stepper]] = {}  # by run id: CPU and memory
        self._pressures: tuple[ReplicaPressure, ...] = ()
        self._measured_at = -inf

    async def measure(self, replicas: Sequence[Replica]) -> tuple[ReplicaPressure, ...]:
        """Return the replicas under pressure, the highest first."""
        now = trio.current_time()
        if now - self._measured_at < MEASURE_EVERY_S:
            return self._pressures
        serving = [one for one in replicas if one.report.health is ReplicaHealth.HEALTHY and not one.plan.worker]
        if serving:
            self._measured_at = now
        previous, self._steppers, pressures = self._steppers, {}, []
        for usage in await self._meter.read(serving):
            if (run := usage.replica.run_facts) is None:
                continue
            fresh = Stepper(CPU_STEPS, CPU_MARGIN), Stepper(MEMORY_STEPS, MEMORY_MARGIN)
            cpu, memory = self._steppers[run.run_id] = previous.get(run.run_id, fresh)
            memory_percent = usage.memory_percent if usage.replica.plan.memory_limit_bytes else 0.0
            percents = cpu.add(now, usage.cpu_percent or 0.0), memory.add(now, memory_percent)
            if any(percents):
                pressures.append(ReplicaPressure(usage.replica.plan.replica_id, *percents))
        self._pressures = tuple(
            sorted(pressures, key=lambda one: (-one.cpu_percent - one.memory_percent, one.replica_id))
        )
        return self._pressures
