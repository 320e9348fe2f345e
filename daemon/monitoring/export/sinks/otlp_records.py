"""Converts spans, points and log lines to the types of the OpenTelemetry SDK."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import lru_cache

from opentelemetry.logs import LogRecord
from opentelemetry.sdk.logs import ReadableLogRecord
from opentelemetry.sdk.metrics import export as sdk
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import ReadableSpan
from opentelemetry.sdk.util.instrumentation import InstrumentationScope
from opentelemetry.trace import SpanContext, SpanKind, Status, StatusCode, TraceFlags

from daemon.monitoring.export.items import LogLine, Point, PointKind, Span

SERVICE = "freecloud"
SCOPE = InstrumentationScope(SERVICE)

SPAN_KINDS = {"server": SpanKind.SERVER, "client": SpanKind.CLIENT, "internal": SpanKind.INTERNAL}
UNITS = {"_seconds": "s", "_bytes": "By"}
LOG_ATTRIBUTES = {"stream": "log.iostream"}

CUMULATIVE = sdk.AggregationTemporality.CUMULATIVE


class Resources:
    """Builds the OpenTelemetry `Resource` that attributes telemetry to an app or a component of this node."""

    def __init__(self, node: str, mesh: str) -> None:
        self._node = node
        self._mesh = mesh

    def of(self, service: str, instance: str = "") -> Resource:
        return _resource(service, instance or self._node, self._node, self._mesh)


@lru_cache(maxsize=256)
def _resource(service: str, instance: str, node: str, mesh: str) -> Resource:
    names = ("service.name", "service.instance.id", "host.name", "freecloud.mesh")
    return Resource(_attributes(zip(names, (service, instance, node, mesh), strict=True)))


def readable_spans(spans: Sequence[Span], resources: Resources) -> list[ReadableSpan]:
    """Convert spans. The attribute `service.name` moves to the resource, where trace viewers look for it."""
    converted = []
    for span in spans:
        attributes = _attributes(span.attributes)
        resource = resources.of(attributes.pop("service.name", SERVICE))
        converted.append(
            ReadableSpan(
                _utf8(span.name),
                context=_context(span.trace_id, span.span_id),
                parent=_context(span.trace_id, span.parent_id) if span.parent_id else None,
                resource=resource,
                attributes={**attributes, **dict(span.numbers)},
                kind=SPAN_KINDS[span.kind],
                status=Status(StatusCode.ERROR if span.is_error else StatusCode.UNSET),
                start_time=span.start_ns,
                end_time=span.end_ns,
                instrumentation_scope=SCOPE,
            )
        )
    return converted


def metrics_data(points: Sequence[Point], resources: Resources) -> sdk.MetricsData:
    by_name: dict[str, list[Point]] = {}
    for point in points:
        by_name.setdefault(point.name, []).append(point)
    scope = sdk.ScopeMetrics(SCOPE, [_metric(name, each) for name, each in by_name.items()], schema_url="")
    return sdk.MetricsData([sdk.ResourceMetrics(resources.of(SERVICE), [scope], schema_url="")])


def log_records(lines: Sequence[LogLine], resources: Resources) -> list[ReadableLogRecord]:
    """Convert lines. An app's lines belong to a service with the app's name, and `log.record.uid` marks repeats."""
    converted = []
    for line in lines:
        labels = _attributes(line.labels)
        labels.pop("node", None)
        resource = resources.of(labels.pop("app", SERVICE), labels.pop("replica", ""))
        event_name = labels.pop("kind", None)
        attributes = {LOG_ATTRIBUTES.get(name, f"freecloud.{name}"): value for name, value in labels.items()}
        attributes["log.record.uid"] = line.line_id
        record = LogRecord(timestamp=line.time_ns, body=_utf8(line.text), attributes=attributes, event_name=event_name)
        converted.append(ReadableLogRecord(record, resource, SCOPE))
    return converted


def _metric(name: str, points: list[Point]) -> sdk.Metric:
    unit = next((unit for suffix, unit in UNITS.items() if name.removesuffix("_total").endswith(suffix)), "")
    if points[0].kind is PointKind.HISTOGRAM:
        return sdk.Metric(name, "", unit, sdk.Histogram([_histogram_point(each) for each in points], CUMULATIVE))
    numbers = [sdk.NumberDataPoint(_attributes(p.labels), p.start_ns, p.time_ns, float(p.value)) for p in points]
    is_counter = points[0].kind is PointKind.COUNTER
    data = sdk.Sum(numbers, CUMULATIVE, is_monotonic=True) if is_counter else sdk.Gauge(numbers)
    return sdk.Metric(name, "", unit, data)


def _histogram_point(point: Point) -> sdk.HistogramDataPoint:
    return sdk.HistogramDataPoint(
        _attributes(point.labels),
        point.start_ns,
        point.time_ns,
        count=sum(point.counts),
        sum=point.value,
        bucket_counts=point.counts,
        explicit_bounds=point.bounds,
        min=None,
        max=None,
    )


def _context(trace_id: bytes, span_id: bytes) -> SpanContext:
    flags = TraceFlags(TraceFlags.SAMPLED)
    return SpanContext(int.from_bytes(trace_id), int.from_bytes(span_id), is_remote=False, trace_flags=flags)


def _attributes(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    return {name: _utf8(value) for name, value in pairs}


def _utf8(text: str) -> str:
    """Replace lone surrogates. Protobuf refuses them, and one such string would cost the whole batch."""
    return text.encode(errors="replace").decode()
