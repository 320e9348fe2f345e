"""The metric samples, log lines and alerts that a node exports, in a neutral format. Times are Unix nanoseconds."""

from __future__ import annotations

from enum import Enum

from mesh.dataclass import dataclass
from mesh.tracing.spans import Span as Span

Labels = tuple[tuple[str, str], ...]
"""Names and values, sorted by name."""


class PointKind(Enum):
    GAUGE = "gauge"
    COUNTER = "counter"
    HISTOGRAM = "histogram"


@dataclass(frozen=True, slots=True)
class Point:
    """One sample of a metric. Counters and histograms are cumulative since `start_ns`."""

    name: str  # as in `GET /metrics`
    kind: PointKind
    labels: Labels
    start_ns: int
    time_ns: int
    value: float  # a histogram's sum
    bounds: tuple[float, ...] = ()  # a histogram's inclusive upper bounds
    counts: tuple[int, ...] = ()  # for each bucket, not cumulative; one more than `bounds`


@dataclass(frozen=True, slots=True)
class LogLine:
    """One line of an app's output, or one event of the node."""

    line_id: str  # the same each time the line is read, so that a retry stores no duplicate
    time_ns: int
    text: str
    labels: Labels


@dataclass(frozen=True, slots=True)
class Notice:
    """A notification for an external service, such as Slack, that an alert has opened or has been resolved."""

    alert_id: str  # the same in both messages of an alert, and in a repeated one
    code: str  # such as "node-down"
    subject: str  # the name of the node, app or job; "" for the whole mesh
    severity: str  # "critical" or "warning"
    summary: str
    hint: str
    mesh: str
    opened_ns: int
    resolved_ns: int  # 0 while the alert is open
