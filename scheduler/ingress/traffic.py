"""Request counts by status class and a latency histogram, for each replica that this ingress sends requests to."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Mapping

LATENCY_BOUNDS_S = (0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)
"""The upper bounds of the histogram's buckets. One more bucket holds slower requests."""

STATUS_CLASSES = ("1xx", "2xx", "3xx", "4xx", "5xx")

TARGETS_MAX = 1_000
"""Requests for further replicas are counted without an app and a replica."""

NO_TARGET = ("", "")


class TrafficCounts:
    """One app replica's request counts by HTTP status class, and its latency histogram (not cumulative)."""

    __slots__ = ("buckets", "classes", "duration_s", "requests_at_prune")

    def __init__(self) -> None:
        self.classes = [0] * len(STATUS_CLASSES)
        self.buckets = [0] * (len(LATENCY_BOUNDS_S) + 1)
        self.duration_s = 0.0
        self.requests_at_prune = 0


class Traffic:
    """The reverse proxy's request counts and latency histograms, keyed by app name and replica id.

    The replica id is "" if the proxy responded itself. The app name is "" if the app is unknown.
    """

    def __init__(self) -> None:
        self._counts = {NO_TARGET: TrafficCounts()}

    def add(self, app: str, replica_id: str, status: int, duration_s: float) -> None:
        """Count one request with a status of at least 100. This runs for every request and has to stay cheap."""
        counts = self._counts.get((app, replica_id))
        if counts is None:
            key = (app, replica_id) if len(self._counts) <= TARGETS_MAX else NO_TARGET
            counts = self._counts.setdefault(key, TrafficCounts())
        counts.classes[status // 100 - 1 if status < 600 else -1] += 1
        if status != 101:  # the duration of a WebSocket is not a latency
            counts.buckets[bisect_left(LATENCY_BOUNDS_S, duration_s)] += 1
            counts.duration_s += duration_s

    def counts(self) -> Mapping[tuple[str, str], TrafficCounts]:
        return self._counts

    def prune(self, exists: Callable[[str, str], bool]) -> None:
        """Drop the counts of removed apps and replicas that had no request since the previous call."""
        for key, counts in list(self._counts.items()):
            requests = sum(counts.classes)
            if key != NO_TARGET and requests == counts.requests_at_prune and not exists(*key):
                del self._counts[key]
            counts.requests_at_prune = requests
