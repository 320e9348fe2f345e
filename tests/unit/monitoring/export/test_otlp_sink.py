"""The OTLP sink with the official exporter, against a double of a collector."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from typing import Any

import pytest

from daemon.monitoring.export.items import LogLine, Point, PointKind, Span
from daemon.monitoring.export.sinks import otlp
from daemon.monitoring.export.sinks.base import Delivery, Target
from mesh.errors import UsageError
from tests.e2e.http_double import Response
from tests.e2e.otlp import OtlpDouble, failure

AT = 1_700_000_000_000_000_000
ROOT = Span(b"\0" * 15 + b"\1", b"\2" * 8, b"", "GET web", "server", AT, AT + 9, (), (), False)
POINT = Point("freecloud_nodes", PointKind.GAUGE, (("node", "n1"),), AT, AT + 1, 3)
LINE = LogLine("id1", AT, "hello", (("app", "web"), ("node", "n1"), ("replica", "web-1"), ("stream", "stderr")))
ITEMS = {"traces": ROOT, "metrics": POINT, "logs": LINE}


@pytest.fixture
def collector() -> Iterator[OtlpDouble]:
    with OtlpDouble() as double:
        yield double


def send(target: Target, signal: str, batch: list[Any]) -> Delivery:
    with closing(otlp.open_sink(target, signal, "n1", "home")) as sink:
        return sink.send(batch)


def test_spans_arrive_under_their_services(collector: OtlpDouble) -> None:
    attributes = (("db.namespace", "shop"), ("service.name", "freecloud-sql"))
    child = Span(
        ROOT.trace_id, b"\3" * 8, ROOT.span_id, "SELECT", "client", AT + 1, AT + 5, attributes, (("n", 7),), True
    )
    assert send(Target(collector.url), "traces", [ROOT, child]) == Delivery()
    root, sql = collector.trace(ROOT.trace_id.hex())
    assert (root.service, root.parent_id, root.kind, root.is_error) == ("freecloud", "", "server", False)
    assert (sql.service, sql.parent_id, sql.kind, sql.is_error) == ("freecloud-sql", root.span_id, "client", True)
    assert (sql.start_ns, sql.end_ns, sql.attributes) == (AT + 1, AT + 5, {"db.namespace": "shop", "n": 7})
    assert (sql.resource["host.name"], sql.resource["freecloud.mesh"]) == ("n1", "home")


def test_metrics_keep_their_kinds(collector: OtlpDouble) -> None:
    counter = replace(POINT, name="freecloud_file_read_bytes_total", kind=PointKind.COUNTER)
    histogram = Point("freecloud_wait_seconds", PointKind.HISTOGRAM, (), AT, AT + 1, 0.6, (0.1, 0.5), (1, 2, 0))
    assert send(Target(collector.url), "metrics", [POINT, counter, histogram]) == Delivery()
    assert [(each.name, each.kind, each.unit, each.value, each.counts) for each in collector.points] == [
        ("freecloud_nodes", "gauge", "", 3, ()),
        ("freecloud_file_read_bytes_total", "sum", "By", 3, ()),
        ("freecloud_wait_seconds", "histogram", "s", 0.6, (1, 2, 0)),
    ]
    assert collector.points[0].attributes == {"node": "n1"}


def test_log_lines_belong_to_their_app_and_events_to_the_node(collector: OtlpDouble) -> None:
    event = LogLine("id2", AT, "n2 \udc80is down", (("kind", "node.down"), ("node", "n1"), ("source", "event")))
    assert send(Target(collector.url), "logs", [LINE, event]) == Delivery()
    app, node = collector.logs
    assert (app.text, app.time_ns, app.service, app.resource["service.instance.id"]) == ("hello", AT, "web", "web-1")
    assert app.attributes == {"log.iostream": "stderr", "log.record.uid": "id1"}
    assert (node.text, node.service, node.event_name) == ("n2 ?is down", "freecloud", "node.down")


@pytest.mark.parametrize("signal", ITEMS)
def test_a_partial_success_is_counted_and_not_retried(collector: OtlpDouble, signal: str) -> None:
    collector.reject_next = 2
    delivery = send(Target(collector.url), signal, [ITEMS[signal]] * 5)
    assert (delivery.rejected, delivery.retry) == (2, ())
    assert delivery.error.endswith("rejected 2 of 5 items: too old")
    assert len(collector.spans + collector.points + collector.logs) == 3


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (failure(429, "slow down", {"Retry-After": "7"}), Delivery(retry=(0, 1), retry_after_s=7)),
        (failure(503, "starting"), Delivery(retry=(0, 1))),
        (Response(0), Delivery(retry=(0, 1))),
        (failure(500, "bug"), Delivery(rejected=2)),
        (failure(400, "bad data"), Delivery(rejected=2)),
        (failure(413, "too large"), Delivery(is_too_large=True)),
        (failure(401, "no key"), Delivery(retry=(0, 1), is_misconfigured=True)),
        (Response(302, headers={"Location": "/login"}), Delivery(retry=(0, 1), is_misconfigured=True)),
        (Response(200, b"<!DOCTYPE html><title>Jaeger UI</title>"), Delivery(retry=(0, 1), is_misconfigured=True)),
    ],
)
def test_the_exporter_makes_one_attempt_and_hides_no_failure(
    collector: OtlpDouble, response: Response, expected: Delivery
) -> None:
    collector.script.append(response)
    delivery = send(Target(collector.url), "traces", [ROOT, ROOT])
    assert delivery.error
    assert replace(delivery, error="") == expected
    assert len(collector.requests) == 1


def test_a_batch_that_cannot_be_encoded_is_counted(collector: OtlpDouble) -> None:
    assert send(Target(collector.url), "traces", [replace(ROOT, start_ns=-1)]).rejected == 1


def test_credentials_reach_the_collector_and_no_error_or_log(
    collector: OtlpDouble, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("DEBUG")
    collector.script.append(failure(401, "unknown keys s3cret-token and other-secret"))
    delivery = send(Target(collector.url, "s3cret-token", (("X-Team", "other-secret"),)), "logs", [LINE])
    headers = collector.requests[0].headers
    assert (headers["authorization"], headers["x-team"]) == ("Bearer s3cret-token", "other-secret")
    assert delivery.error.endswith("401 Unauthorized: unknown keys *** and ***")
    assert "s3cret-token" not in caplog.text


def test_otel_variables_have_no_effect(collector: OtlpDouble, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_HEADERS", "x-other-service=key")
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", f"{collector.url}/elsewhere")
    monkeypatch.setenv("OTEL_PYTHON_EXPORTER_OTLP_HTTP_CREDENTIAL_PROVIDER", "missing")
    monkeypatch.setenv("OTEL_SDK_DISABLED", "true")
    assert send(Target(collector.url), "traces", [ROOT]) == Delivery()
    assert len(collector.spans) == 1
    assert "x-other-service" not in collector.requests[0].headers


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("http://host:4318", "http://host:4318/v1/logs"),
        ("https://host/otlp/", "https://host/otlp/v1/logs"),
        ("https://host/v1/traces?key=1", "https://host/v1/logs?key=1"),
    ],
)
def test_the_signal_path_is_added_once(given: str, expected: str) -> None:
    assert otlp.signal_url(Target(given), "logs") == expected


def test_the_grpc_port_is_refused_with_the_right_one() -> None:
    with pytest.raises(UsageError, match=r"gRPC.*4318"):
        otlp.check_target(Target("http://host:4317"))
