"""The CPU and memory that this node's replicas use, measured from one reading to the next."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import trio

from mesh.dataclass import dataclass
from scheduler.agent.replica import Replica
from scheduler.runtimes.runtime import RunFacts
from scheduler.runtimes.usage import read_usage


@dataclass(frozen=True, slots=True)
class ReplicaUsage:
    """One measurement of the CPU and memory use of a running app replica."""

    replica: Replica
    cpu_s: float  # CPU time since the previous reading
    elapsed_s: float  # time since the previous reading; 0 for the first reading of a process
    memory_bytes: int

    @property
    def cpu_percent(self) -> float | None:
        """The CPU use in percent of `resources.cpu`, or None for the first reading of a process."""
        return 100 * self.cpu_s / self.elapsed_s / self.replica.plan.cpu if self.elapsed_s > 0 else None

    @property
    def memory_percent(self) -> float:
        """The memory use in percent of `resources.memory`."""
        return 100 * self.memory_bytes / self.replica.plan.memory_bytes


class UsageMeter:
    """Measures the memory of app replicas, and their CPU time since the previous measurement.

    Each measurement resets that baseline, so callers must not share a meter.
    """

    def __init__(self) -> None:
        self._previous: dict[str, tuple[float, float]] = {}  # by run id: the time and the CPU seconds

    async def read(self, replicas: Sequence[Replica]) -> list[ReplicaUsage]:
        """Measure those of these replicas that have a running process, and forget all others."""
        runs = {replica: run for replica in replicas if (run := replica.run_facts) is not None}
        used = await trio.to_thread.run_sync(_read_runs, runs) if runs else {}
        now, previous, self._previous = trio.current_time(), self._previous, {}
        readings = []
        for replica, (cpu_s, memory_bytes) in used.items():
            run_id = runs[replica].run_id
            then, cpu_s_then = previous.get(run_id, (now, cpu_s))
            self._previous[run_id] = (now, cpu_s)
            readings.append(ReplicaUsage(replica, max(0.0, cpu_s - cpu_s_then), now - then, memory_bytes))
        return readings


def _read_runs(runs: Mapping[Replica, RunFacts]) -> dict[Replica, tuple[float, int]]:
    return {replica: used for replica, run in runs.items() if (used := read_usage(run)) is not None}
