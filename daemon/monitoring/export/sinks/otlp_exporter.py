"""Sends telemetry through the OpenTelemetry SDK's OTLP/HTTP exporters, with their own retries disabled.

An SDK exporter reports only success or failure, treats redirects and partial successes as success, and retries
silently. It is therefore given an HTTP session that records the server's real reply, which shows what was delivered.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Any

import requests
from google.protobuf.message import DecodeError
from google.rpc.status_pb2 import Status
from opentelemetry.exporter.otlp.proto.http import Compression
from opentelemetry.exporter.otlp.proto.http.log_exporter import OTLPLogExporter
from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceResponse
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceResponse
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceResponse

from daemon.monitoring.export.sinks.base import Delivery
from daemon.monitoring.export.sinks.http import TIMEOUT_S, Poster, Reply
from daemon.monitoring.export.sinks.otlp_records import Resources, log_records, metrics_data, readable_spans

SIGNALS: dict[str, tuple[Any, Any, Any, str]] = {
    "traces": (OTLPSpanExporter, readable_spans, ExportTraceServiceResponse, "rejected_spans"),
    "metrics": (OTLPMetricExporter, metrics_data, ExportMetricsServiceResponse, "rejected_data_points"),
    "logs": (OTLPLogExporter, log_records, ExportLogsServiceResponse, "rejected_log_records"),
}
"""For each signal: the exporter, the conversion to its input, the response, and the response's count of rejections."""

RETRYABLE = frozenset({0, 429, 502, 503, 504})
"""OTLP forbids a retry after any other failure of the server, because a part of the batch may have been stored."""

FORWARDED_HEADERS = ("content-type", "content-encoding", "user-agent")

_SDK_LOGGER = logging.getLogger("opentelemetry")  # every failure that it would log is reported in a `Delivery`
_SDK_LOGGER.addHandler(logging.NullHandler())
_SDK_LOGGER.propagate = False


class OtlpSink:
    """Sends one kind of telemetry (spans, metrics or logs) to an OTLP/HTTP endpoint."""

    items_max = 512

    def __init__(self, poster: Poster, signal: str, node: str, mesh: str) -> None:
        exporter, self._convert, self._response, self._rejected_field = SIGNALS[signal]
        self._poster = poster
        self._resources = Resources(node, mesh)
        self._session = _Session(poster)
        self._exporter = exporter(
            endpoint=f"http://{poster.server}",  # the poster has the real URL, which may hold a secret
            timeout=TIMEOUT_S,
            compression=Compression.Gzip,
            session=self._session,
        )

    def send(self, batch: Sequence[Any]) -> Delivery:
        if not batch:
            return Delivery()
        self._exporter.export(self._convert(batch, self._resources))
        reply = self._session.take_reply()
        if reply is None:
            return Delivery(rejected=len(batch), error="the OpenTelemetry exporter could not encode a batch")
        if reply.is_success:
            return self._partial_success(reply, len(batch))
        delivery = self._poster.delivery(reply, len(batch), _status_message(reply))
        if reply.status >= 500 and reply.status not in RETRYABLE:
            return Delivery(rejected=len(batch), error=delivery.error)
        return delivery

    def close(self) -> None:
        self._exporter.shutdown()
        self._poster.close()

    def _partial_success(self, reply: Reply, count: int) -> Delivery:
        try:
            partial = self._response.FromString(reply.body).partial_success
        except DecodeError:
            return Delivery()  # some services accept a batch with "OK" or "{}"
        rejected = min(getattr(partial, self._rejected_field), count)
        if rejected <= 0:
            return Delivery()
        error = f"{self._poster.server} rejected {rejected} of {count} items"
        reason = self._poster.quote(partial.error_message)
        return Delivery(rejected=rejected, error=f"{error}: {reason}" if reason else error)


class _Session(requests.Session):
    """The HTTP session given to an OpenTelemetry SDK exporter: it posts the request and keeps the real reply.

    It always reports success to the exporter, which therefore neither waits nor retries.
    """

    def __init__(self, poster: Poster) -> None:
        super().__init__()
        self._poster = poster
        self._reply: Reply | Exception | None = None

    def request(self, *_: Any, **options: Any) -> requests.Response:
        headers = {name: value for name, value in options["headers"].items() if name.lower() in FORWARDED_HEADERS}
        try:
            self._reply = self._poster.post(options["data"], headers)
        except Exception as error:  # the exporter would swallow it; `take_reply` raises it
            self._reply = error
        response = requests.Response()
        response.status_code = 200
        return response

    def take_reply(self) -> Reply | None:
        """Return the reply to the last request, or None if the exporter has made none since the previous call."""
        reply, self._reply = self._reply, None
        if isinstance(reply, Exception):
            raise reply
        return reply


def _status_message(reply: Reply) -> str | None:
    """Return the message of a `google.rpc.Status` body, or None for another kind of body."""
    try:
        return Status.FromString(reply.body).message or None
    except DecodeError:
        return None
