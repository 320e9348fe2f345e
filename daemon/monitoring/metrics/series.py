"""Merges the metrics that several nodes returned into the time series of one API response."""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Mapping, Sequence
from math import isnan

from daemon.documents.metrics import MetricName, Series
from daemon.monitoring.metrics.downsample import NAN
from daemon.monitoring.metrics.fields import EVENT_FIELDS, SECONDS, Key, node_key
from daemon.monitoring.metrics.messages import check_size
from daemon.monitoring.metrics.percentiles import bucket_of, quantile
from daemon.monitoring.metrics.query import Query

FIELDS: dict[MetricName, tuple[str, ...]] = {
    "node_cpu_percent": ("node_cpu_busy", "node_cpu_total"),
    "node_memory_used_bytes": ("node_memory_used",),
    "node_memory_total_bytes": ("node_memory_total",),
    "node_disk_used_bytes": ("node_disk_used",),
    "node_disk_total_bytes": ("node_disk_total",),
    "node_data_disk_used_bytes": ("node_data_disk_used",),
    "node_data_disk_total_bytes": ("node_data_disk_total",),
    "daemon_memory_bytes": ("daemon_memory",),
    "app_cpu_percent": ("app_cpu",),
    "app_memory_bytes": ("app_memory",),
    "app_disk_bytes": ("app_disk",),
    "requests_per_second": ("requests",),
    "latency_p50_ms": ("latency",),
    "latency_p95_ms": ("latency",),
    "latency_p99_ms": ("latency",),
    "sql_statements_per_second": ("sql_statements",),
    "file_read_bytes_per_second": ("file_read",),
    "file_written_bytes_per_second": ("file_written",),
    "file_stored_bytes": ("file_stored",),
    "has_quorum": ("has_quorum",),
    "raft_lag_entries": ("raft_lag",),
    "missing_copies": ("missing_copies",),
}
"""The fields from which each metric is computed."""

QUANTILES = {"latency_p50_ms": 0.5, "latency_p95_ms": 0.95, "latency_p99_ms": 0.99}

WORST = {"has_quorum": min, "raft_lag": max}
"""For these fields the worst node counts, because a sum would have no meaning."""

LABELS = {
    "app_cpu": {"app", "replica"},
    "app_memory": {"app", "replica"},
    "app_disk": {"app", "replica"},
    "requests": {"app", "replica", "code"},
    "latency": {"app", "replica"},
    "sql_statements": {"app"},
}
"""The labels of a field besides the node."""

Labels = tuple[str, str, str, str]
"""A node, an app, a replica and a status class; "" where the series is not grouped by that label."""


class Combiner:
    """Merges the nodes' replies to a metrics query, one at a time, into the resulting time series."""

    def __init__(self, query: Query, steps: int) -> None:
        self._query = query
        self._steps = steps
        self._columns = 0
        self._fields: dict[str, dict[Labels, dict[str, array[float]]]] = {}  # innermost by latency bucket, or ""

    def add(self, node: str, columns: Mapping[Key, Sequence[float]]) -> None:
        """Add the response of a node; an empty one if it did not respond.

        Raises:
            TooManySeries: The result would be too large.
        """
        node = node if "node" in self._query.by else ""
        self._column(SECONDS, (node, "", "", ""), "")
        for (field, app, replica, code), values in columns.items():
            bucket, code = (code, "") if field == "latency" else ("", code)
            merged, worst = self._column(field, (node, app, replica, code), bucket), WORST.get(field)
            for step, value in enumerate(values):
                if not isnan(value):
                    old = merged[step]
                    merged[step] = value if isnan(old) else worst(old, value) if worst else old + value

    def series(self) -> Iterator[Series]:
        """Yield the series, sorted by name and labels."""
        for name in sorted(self._query.names):
            for labels in sorted(self._labels_of(FIELDS[name][0])):
                node, app, replica, code = (label or None for label in labels)
                digits = 0 if name.endswith("_bytes") else 4
                values = [None if isnan(value) else round(value, digits) for value in self._values(name, labels)]
                yield {"name": name, "node": node, "app": app, "replica": replica, "code": code, "values": values}

    def _column(self, field: str, labels: Labels, bucket: str) -> array[float]:
        buckets = self._fields.setdefault(field, {}).setdefault(labels, {})
        if bucket not in buckets:
            self._columns += 1
            check_size(self._columns, self._steps)
            buckets[bucket] = array("d", [NAN]) * self._steps
        return buckets[bucket]

    def _labels_of(self, field: str) -> set[Labels]:
        """Return the labels that have values. A series that needs no label but the node exists even without values."""
        found = set(self._fields.get(field, ()))
        if LABELS.get(field, set()).isdisjoint(self._query.by):
            found.update(self._fields.get(SECONDS, ()) if "node" in self._query.by else [node_key("")])
        return found

    def _values(self, name: MetricName, labels: Labels) -> Sequence[float]:
        field = FIELDS[name][0]
        if name in QUANTILES:
            return self._quantiles(QUANTILES[name], self._fields.get(field, {}).get(labels, {}))
        values = self._plain(field, labels)
        if name == "node_cpu_percent":
            totals = self._plain("node_cpu_total", labels)
            return [
                min(100, 100 * busy / total) if total > 0 else NAN for busy, total in zip(values, totals, strict=True)
            ]
        if name == "app_cpu_percent":
            return [100 * value for value in values]
        if field in EVENT_FIELDS:
            running = self._plain(SECONDS, (labels[0], "", "", ""))
            return [0.0 if isnan(value) and not isnan(up) else value for value, up in zip(values, running, strict=True)]
        return values

    def _plain(self, field: str, labels: Labels) -> Sequence[float]:
        return self._fields.get(field, {}).get(labels, {}).get("", [NAN] * self._steps)

    def _quantiles(self, share: float, buckets: Mapping[str, Sequence[float]]) -> list[float]:
        ordered = sorted(((bucket_of(name), rates) for name, rates in buckets.items()), key=lambda each: each[0])
        return [
            1000 * quantile(share, [(bucket, rates[step]) for bucket, rates in ordered if rates[step] > 0])
            for step in range(self._steps)
        ]
