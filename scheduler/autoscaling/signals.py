"""The load that nodes report for an app, and its averages over time."""

from __future__ import annotations

from collections import deque
from enum import Enum
from math import ceil

from mesh.dataclass import dataclass
from scheduler.manifest.manifest import Autoscaling

REPORT_S = 2.0
WINDOW_S = 60.0
BURST_S = 6.0

TOLERANCE = 0.1
"""The number of replicas stays while the load per replica is within this fraction of its target."""


class Signal(Enum):
    REQUESTS = "requests"
    CPU = "cpu"
    MEMORY = "memory"


@dataclass(frozen=True, slots=True)
class ReplicaUsage:
    replica_id: str
    cpu_cores: float
    memory_bytes: int


@dataclass(frozen=True, slots=True)
class AppLoad:
    """The requests, CPU and memory of one app that a node measured since its last report to the autoscaler."""

    app: str
    requests: float = 0.0  # mean number that awaited a response, plus those refused as busy per second
    is_active: bool = False  # a request began, or a request or stream is open
    usage: tuple[ReplicaUsage, ...] = ()  # of the replicas that were healthy throughout


@dataclass(frozen=True, slots=True)
class Reading:
    """The average of one autoscaling metric (requests, CPU or memory), and the replica count that it recommends.

    `value` and `target` are per replica: a count of requests, or a percentage.
    """

    signal: Signal
    value: float | None  # None without measurements
    target: float
    replicas: int | None  # the number that this signal recommends


@dataclass(frozen=True, slots=True)
class Timing:
    """The autoscaler's intervals for reporting load, averaging it and scaling down.

    They are shorter for an app whose `cooldown` setting is below one minute.
    """

    report_s: float
    burst_s: float
    window_s: float
    shrink_s: float  # between two steps down


def timing_of(settings: Autoscaling) -> Timing:
    window_s = min(WINDOW_S, settings.cooldown_s)
    return Timing(min(REPORT_S, window_s / 4), min(BURST_S, window_s / 2), window_s, window_s / 4)


def recommend(needed: float, replicas: int) -> int:
    """Round up the replicas that the load needs, unless the present number is within the tolerance."""
    needed = round(needed, 6)
    return replicas if abs(needed - replicas) <= round(TOLERANCE * replicas, 6) else ceil(needed)


def describe(reading: Reading) -> str:
    """Format a reading for a person."""
    name = "CPU" if reading.signal is Signal.CPU else reading.signal.value
    if reading.value is None:
        return f"{name} not measured"
    if reading.signal is Signal.REQUESTS:
        return f"{round(reading.value, 1):g} requests in flight per replica (target {reading.target:g})"
    return f"{name} at {reading.value:.0f}% per replica (target {reading.target:g}%)"


def show_cooldown(settings: Autoscaling) -> str:
    """Format the cooldown in the largest unit that divides it."""
    seconds = settings.cooldown_s
    return next((f"{seconds / s:g}{unit}" for unit, s in (("h", 3600), ("m", 60)) if not seconds % s), f"{seconds:g}s")


class Average:
    """The moving average of one load signal, summed over all replicas of an app."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, float]] = deque()
        self._since = 0.0

    def add(self, now: float, total: float | None, keep_s: float) -> None:
        """Drop the samples older than `keep_s`, and add one unless `total` is None."""
        while self._samples and self._samples[0][0] <= now - keep_s:
            self._samples.popleft()
        if total is not None:
            self._since = self._since if self._samples else now
            self._samples.append((now, total))

    def clear(self) -> None:
        self._samples.clear()

    def covers(self, now: float, span_s: float) -> bool:
        """Return whether sampling began at least this long ago."""
        return bool(self._samples) and now - self._since >= span_s

    def mean(self, now: float, span_s: float) -> float | None:
        totals = [total for at, total in self._samples if at > now - span_s]
        return sum(totals) / len(totals) if totals else None


class RecentMaximum:
    """A sliding-window maximum of recommended replica counts, which keeps an app from scaling down in a brief lull."""

    def __init__(self) -> None:
        self._falling: deque[tuple[float, int]] = deque()

    def add(self, now: float, number: int, span_s: float) -> int:
        """Add a number and return the highest one of the last `span_s` seconds."""
        while self._falling and self._falling[-1][1] <= number:
            self._falling.pop()
        self._falling.append((now, number))
        while self._falling[0][0] <= now - span_s:
            self._falling.popleft()
        return self._falling[0][1]
