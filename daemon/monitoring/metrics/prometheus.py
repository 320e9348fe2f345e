"""This node's metrics in the Prometheus text format. Imported at the first scrape, because the library takes 2 MB."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import accumulate

import trio
from prometheus_client import CONTENT_TYPE_PLAIN_0_0_4, generate_latest
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from daemon.monitoring.export.counters import HELP, export_samples
from daemon.monitoring.export.items import Labels
from daemon.monitoring.export.service import Exports
from daemon.monitoring.metrics.families import FAMILIES, HISTOGRAM, LABELS, PREFIX, REPLICA, Histograms, ReadSample
from daemon.monitoring.metrics.fields import Values
from daemon.web.answers import Content, Give
from scheduler.ingress.traffic import LATENCY_BOUNDS_S


async def scrape(exports: Exports, read_sample: ReadSample) -> Content:
    """Return the response to a scrape. It describes this node only."""
    exporter = exports.loaded
    snapshot = _Snapshot(*await read_sample(), list(export_samples(exporter)) if exporter else ())
    text = await trio.to_thread.run_sync(generate_latest, snapshot)

    async def read(give: Give) -> None:
        await give(text)

    return Content(200, {"Content-Length": str(len(text)), "Cache-Control": "no-store"}, CONTENT_TYPE_PLAIN_0_0_4, read)


class _Snapshot(Collector):
    """A Prometheus client collector that yields one snapshot of this node's metrics."""

    def __init__(
        self, node: str, values: Values, histograms: Histograms, exports: Sequence[tuple[str, Labels, float]] = ()
    ) -> None:
        self._node = node
        self._values = values
        self._histograms = histograms
        self._exports = exports

    def collect(self) -> Iterable[Metric]:
        families: dict[str, CounterMetricFamily | GaugeMetricFamily] = {}
        for field, (name, labels, text) in FAMILIES.items():
            family = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
            families[field] = family(PREFIX + name, text, labels=LABELS[: 1 + labels])
        for (field, *label_values), value in sorted(self._values.items()):
            if field in families:
                families[field].add_metric([self._node, *label_values[: FAMILIES[field][1]]], value)
        for name, pairs, value in self._exports:
            family = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
            if name not in families:
                families[name] = family(PREFIX + name, HELP[name], labels=[label for label, _ in pairs])
            families[name].add_metric([text for _, text in pairs], value)
        return [*families.values(), self._latency()]

    def _latency(self) -> Metric:
        text = "Time from receiving a request to sending the end of its response, without WebSockets."
        family = HistogramMetricFamily(PREFIX + HISTOGRAM, text, labels=LABELS[: 1 + REPLICA])
        bounds = [*map(str, LATENCY_BOUNDS_S), "+Inf"]
        for labels, (buckets, duration_s) in sorted(self._histograms.items()):
            family.add_metric([self._node, *labels], list(zip(bounds, accumulate(buckets), strict=True)), duration_s)
        return family
