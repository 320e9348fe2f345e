"""The daemon's tasks that collect metrics and node events for a telemetry destination.

App logs are not collected here: the child process that sends the telemetry reads them itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import trio

from daemon.cluster.core import NodeCore
from daemon.local.events import Event
from daemon.monitoring.export.counters import export_samples
from daemon.monitoring.export.destinations import Destination
from daemon.monitoring.export.items import LogLine, Point, PointKind
from daemon.monitoring.export.points import read_points
from daemon.monitoring.metrics.families import PREFIX, ReadSample

if TYPE_CHECKING:
    from daemon.monitoring.export.exporter import Exporter


async def sample_metrics(core: NodeCore, read_sample: ReadSample, exporter: Exporter, destination: Destination) -> None:
    while True:
        next_at = trio.current_time() + destination.interval_s
        points = await read_points(core, read_sample)
        for name, labels, value in export_samples(exporter):
            kind = PointKind.COUNTER if name.endswith("_total") else PointKind.GAUGE
            points.append(Point(PREFIX + name, kind, labels, points[0].start_ns, points[0].time_ns, float(value)))
        exporter.add([destination.key], "metrics", points)
        await trio.sleep_until(next_at)


async def forward_events(core: NodeCore, exporter: Exporter, destination: Destination) -> None:
    """Export the node's events as log lines, including those between its start and this call."""
    last = 0

    def forward(events: Sequence[Event]) -> None:
        nonlocal last
        if events:
            lost = events[0].sequence - last - 1 if last else 0
            lines = [_line(event, core.identity.node_id, exporter.node_name) for event in events]
            exporter.add([destination.key], "logs", lines, lost)
            last = events[-1].sequence

    while True:  # a listener that falls behind is closed
        with core.events.listen() as live:
            kept = core.events.kept()
            forward([each for each in kept if (each.sequence > last if last else each.at_ms >= destination.added_ms)])
            async for event in live:
                if event.sequence > last:
                    forward([event])


def _line(event: Event, node_id: str, node: str) -> LogLine:
    labels = (("kind", event.kind), ("node", node), ("source", "event"))
    return LogLine(f"{node_id}-{event.at_ms}-{event.sequence}", event.at_ms * 1_000_000, event.text, labels)
