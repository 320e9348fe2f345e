"""Converts this node's current metrics to data points for export, with the same names and labels as `GET /metrics`."""

from __future__ import annotations

import time
from collections.abc import Iterator
from functools import lru_cache

import trio

from daemon.cluster.core import NodeCore
from daemon.monitoring.export.items import Labels, Point, PointKind
from daemon.monitoring.metrics.families import FAMILIES, HISTOGRAM, LABELS, PREFIX, Histograms, ReadSample
from daemon.monitoring.metrics.fields import Values
from scheduler.ingress.traffic import LATENCY_BOUNDS_S


async def read_points(core: NodeCore, read_sample: ReadSample) -> list[Point]:
    """Take one sample of every metric."""
    node, values, histograms = await read_sample()
    now_ns = time.time_ns()
    return list(points_of(node, values, histograms, min(_start_ns(core.started_at), now_ns), now_ns))


def points_of(node: str, values: Values, histograms: Histograms, start_ns: int, time_ns: int) -> Iterator[Point]:
    """Convert a sample. An empty label is left out, which means the same in Prometheus."""
    for (field, *label_values), value in sorted(values.items()):
        if field in FAMILIES:
            name, last_label, _ = FAMILIES[field]
            kind = PointKind.COUNTER if name.endswith("_total") else PointKind.GAUGE
            yield Point(PREFIX + name, kind, _labels(node, *label_values[:last_label]), start_ns, time_ns, float(value))
    for key, (counts, sum_s) in sorted(histograms.items()):
        name, labels = PREFIX + HISTOGRAM, _labels(node, *key)
        yield Point(name, PointKind.HISTOGRAM, labels, start_ns, time_ns, sum_s, LATENCY_BOUNDS_S, tuple(counts))


def _labels(*values: str) -> Labels:
    return tuple(sorted((name, value) for name, value in zip(LABELS, values, strict=False) if value))


@lru_cache(maxsize=1)
def _start_ns(started_at: float) -> int:
    """Convert the daemon's start to wall time once, because OTLP receivers take a changed start for a restart."""
    return time.time_ns() - int((trio.current_time() - started_at) * 1e9)
