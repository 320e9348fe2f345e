"""Request counts by status class and a latency histogram, for each replica that this ingress sends requests to."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Mapping
from itertools import pairwise
from math import ceil, log

LATENCY_BOUNDS_S = (0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)
"""The upper bounds of the coarse buckets, which are exported. One more bucket holds slower requests."""

FINE_RATIO_MAX = 1.21
"""Of a fine bucket's bounds. One value then stands for all its requests with an error of under 10 %."""


def _divided(lower: float, upper: float) -> list[float]:
    parts = ceil(log(upper / lower, FINE_RATIO_MAX))
    return [*(float(f"{lower * (upper / lower) ** (part / parts):.3g}") for part in range(1, parts)), upper]


FINE_BOUNDS_S = (LATENCY_BOUNDS_S[0], *(bound for pair in pairwise(LATENCY_BOUNDS_S) for bound in _divided(*pair)))
"""The upper bounds of the fine buckets, which divide the coarse ones. They are fixed, as history files name them."""

FINE_TARGETS_MAX = 40
"""Further replicas get coarse buckets, because each bucket in use is a column in the history and in every query."""

STATUS_CLASSES = ("1xx", "2xx", "3xx", "4xx", "5xx")

TARGETS_MAX = 1_000
"""Requests for further replicas are counted without an app and a replica."""

NO_TARGET = ("", "")


class TrafficCounts:
    """One app replica's request counts by HTTP status class, and its latency histogram (not cumulative)."""

    __slots__ = ("bounds", "classes", "duration_s", "histogram", "requests_at_prune")

    def __init__(self, bounds: tuple[float, ...]) -> None:
        self.classes = [0] * len(STATUS_CLASSES)
        self.bounds = bounds
        self.histogram = [0] * (len(bounds) + 1)
        self.duration_s = 0.0
        self.requests_at_prune = 0

    @property
    def buckets(self) -> list[int]:
        """The histogram in the coarse buckets."""
        ends = [0, *(self.bounds.index(bound) + 1 for bound in LATENCY_BOUNDS_S), len(self.histogram)]
        return [sum(self.histogram[start:end]) for start, end in pairwise(ends)]


class Traffic:
    """The reverse proxy's request counts and latency histograms, keyed by app name and replica id.

    The replica id is "" if the proxy responded itself. The app name is "" if the app is unknown.
    """

    def __init__(self) -> None:
        self._counts = {NO_TARGET: TrafficCounts(FINE_BOUNDS_S)}

    def add(self, app: str, replica_id: str, status: int, duration_s: float) -> None:
        """Count one request with a status of at least 100. This runs for every request and has to stay cheap."""
        counts = self._counts.get((app, replica_id))
        if counts is None:
            counts = self._new(app, replica_id)
        counts.classes[status // 100 - 1 if status < 600 else -1] += 1
        if status != 101:  # the duration of a WebSocket is not a latency
            counts.histogram[bisect_left(counts.bounds, duration_s)] += 1
            counts.duration_s += duration_s

    def _new(self, app: str, replica_id: str) -> TrafficCounts:
        if len(self._counts) > TARGETS_MAX:
            return self._counts[NO_TARGET]
        fine = sum(counts.bounds is FINE_BOUNDS_S for counts in self._counts.values())
        made = TrafficCounts(FINE_BOUNDS_S if fine <= FINE_TARGETS_MAX else LATENCY_BOUNDS_S)
        self._counts[app, replica_id] = made
        return made

    def counts(self) -> Mapping[tuple[str, str], TrafficCounts]:
        return self._counts

    def prune(self, exists: Callable[[str, str], bool]) -> None:
        """Drop the counts of removed apps and replicas that had no request since the previous call."""
        for key, counts in list(self._counts.items()):
            requests = sum(counts.classes)
            if key != NO_TARGET and requests == counts.requests_at_prune and not exists(*key):
                del self._counts[key]
            counts.requests_at_prune = requests
