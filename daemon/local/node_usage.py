"""The node's use of CPU and memory: within its quota if it has one, and otherwise the machine's."""

from __future__ import annotations

import os
from collections.abc import Callable
from math import exp
from time import monotonic

from scheduler.runtimes.capacity import Quota
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.usage import read_numbers

LOAD_WINDOW_S = 300.0
"""The time constant of the kernel's five-minute load average."""


def memory_use(quota: Quota) -> tuple[int, int] | None:
    """Return the used and the total bytes, or None if they cannot be read."""
    if quota.memory_bytes is not None:
        used = quota.memory_used_bytes()
        return None if used is None else (used, quota.memory_bytes)
    memory = read_numbers("/proc/meminfo")
    if b"MemAvailable:" not in memory:
        return None
    return 1024 * (memory[b"MemTotal:"] - memory[b"MemAvailable:"]), 1024 * memory[b"MemTotal:"]


class CpuUse:
    """Counts the CPU seconds that the node used and that it could have used, and averages its load.

    Args:
        clock: Monotonic seconds.
    """

    def __init__(self, clock: Callable[[], float] = monotonic) -> None:
        self._clock = clock
        self._last: tuple[float, float] | None = None  # the time and the CPU seconds of the last reading under a quota
        self._busy_s = self._total_s = self._load = 0.0

    def seconds(self, quota: Quota) -> tuple[float, float] | None:
        """Return two counters, the busy and the total CPU seconds, or None if they cannot be read."""
        if quota.cpus is None:
            self._last = None
            return _machine_seconds()
        return (self._busy_s, self._total_s) if self._advance(quota, quota.cpus) else None

    def load_percent(self, quota: Quota) -> float:
        """Return the load of the last five minutes. The kernel's load average covers the whole machine."""
        if quota.cpus is None or not self._advance(quota, quota.cpus):
            return 100 * os.getloadavg()[1] / (os.cpu_count() or 1)
        return 100 * self._load

    def _advance(self, quota: Quota, cpus: float) -> bool:
        now, used_s = self._clock(), quota.cpu_seconds()
        if used_s is None:
            return False
        if self._last is not None and (elapsed_s := now - self._last[0]) > 0:
            # The kernel enforces the quota per period, so a short interval can exceed it.
            share = min(1.0, max(0.0, used_s - self._last[1]) / (elapsed_s * cpus))
            self._busy_s += share * elapsed_s * cpus
            self._total_s += elapsed_s * cpus
            self._load = share + (self._load - share) * exp(-elapsed_s / LOAD_WINDOW_S)
        self._last = (now, used_s)
        return True


def _machine_seconds() -> tuple[float, float] | None:
    """Return the busy and the total seconds, summed over the CPUs that the node may run on, or None if unknown."""
    lines = {words[0]: words[1:9] for line in read_file("/proc/stat").split(b"\n") if (words := line.split(None, 9))}
    names = [b"cpu%d" % number for number in os.sched_getaffinity(os.getpid())]
    if not all(name in lines for name in names):  # LXCFS numbers a container's CPUs from zero
        names = [b"cpu"] if b"cpu" in lines else []
    if not names:
        return None
    total = sum(int(ticks) for name in names for ticks in lines[name])
    idle = sum(int(ticks) for name in names for ticks in lines[name][3:5])  # idle and iowait
    per_second = os.sysconf("SC_CLK_TCK")
    return (total - idle) / per_second, total / per_second
