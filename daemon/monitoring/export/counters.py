"""Metrics about telemetry delivery itself, which are served at `GET /metrics` and exported with the other metrics."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from daemon.monitoring.export.accounts import REASONS
from daemon.monitoring.export.items import Labels

if TYPE_CHECKING:
    from daemon.monitoring.export.exporter import Exporter

HELP = {
    "export_sent_total": "Items that a telemetry destination has accepted from this node.",
    "export_dropped_total": "Items that this node has given up sending, by reason.",
    "export_queued_items": "Items that are waiting or in flight.",
    "export_retries_total": "Attempts that left items to be sent again.",
    "export_failing": "Whether the destination has accepted nothing since the last error.",
    "export_last_success_timestamp_seconds": "Unix time when the destination last accepted an item, or 0.",
}
"""By name without the common prefix. A counter's name ends in `_total`."""


def export_samples(exporter: Exporter) -> Iterator[tuple[str, Labels, float]]:
    """Yield the name, labels and value of each sample. Zeros are included, or rate() would miss the first drop."""
    node = exporter.node_name
    for name, destination in exporter.destinations.items():
        for signal in destination.signals:
            account = exporter.accounts[destination.key, signal]
            labels = (("destination", name), ("node", node), ("signal", signal))
            yield "export_sent_total", labels, account.sent
            for reason in REASONS:
                yield "export_dropped_total", tuple(sorted((*labels, ("reason", reason)))), account.dropped[reason]
            yield "export_queued_items", labels, account.queued
            yield "export_retries_total", labels, account.retries
            yield "export_failing", labels, int(account.is_failing)
            yield "export_last_success_timestamp_seconds", labels, account.sent_ms / 1000
