"""A real node's metrics and logs, read back from InfluxDB, from OpenSearch, and from doubles that can fail."""
# ruff: noqa: S608

from __future__ import annotations

import tempfile
from collections import Counter, deque
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from prometheus_client.parser import text_string_to_metric_families

from daemon.monitoring.export.items import LogLine, Point, PointKind
from daemon.monitoring.export.sinks import elastic, influx
from daemon.monitoring.export.sinks.base import Delivery, Target
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.http_double import Response
from tests.e2e.influx import Influxdb, InfluxDouble, influxdb, needs_influxdb
from tests.e2e.opensearch import BulkDouble, OpenSearch, needs_opensearch, opensearch
from tests.e2e.otlp import OtlpDouble
from tests.tiers import sized

APP = """\
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        word, _, count = self.path[1:].partition("/")
        print("".join(f"{word} {number}\\n" for number in range(int(count or 0))), end="", flush=True)
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass

ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"""

AT_MS = 1_700_000_000_000
POINT = Point("probe", PointKind.GAUGE, (), 1, AT_MS * 10**6, 1.5)
TIMES = count(AT_MS)


@pytest.fixture(scope="module")
def node() -> Iterator[Daemon]:
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder, cluster(Path(folder)) as mesh:
        [node] = mesh.start(1)
        (source := mesh.folder / "web").mkdir()
        (source / "app.yaml").write_text("name: web\ncommand: python3 app.py\n")
        (source / "app.py").write_text(APP)
        done = node.run("deploy", str(source))
        assert done.status == 0, done.err
        wait_until("the app responds", lambda: node.get("web")[0] == 200)
        yield node


@pytest.fixture(scope="module")
def database(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Influxdb]:
    with influxdb(tmp_path_factory.mktemp("influxdb")) as server:
        yield server


@pytest.fixture(scope="module")
def search() -> Iterator[OpenSearch]:
    with opensearch() as server:
        yield server


@contextmanager
def destination(node: Daemon, kind: str, secrets: str, *flags: str) -> Iterator[None]:
    done = node.run("telemetry", "add", kind, *flags, stdin=secrets)
    assert done.status == 0, done.err
    try:
        yield
    finally:
        node.client.delete(f"/v1/telemetry/{kind}")


def counts(node: Daemon) -> dict[str, Any]:
    [only] = node.client.get("/v1/telemetry")["destinations"]
    return dict(only)


def log(node: Daemon, word: str, lines: int) -> list[str]:
    """Make the app print numbered lines, and return them."""
    assert node.get("web", f"/{word}/{lines}", timeout=60)[0] == 200
    return [f"{word} {number}" for number in range(lines)]


def log_before_adding(node: Daemon, word: str) -> None:
    """Write a line that no later destination may get."""
    [line] = log(node, word, 1)
    wait_until("the line is in the log", lambda: line in node.run("apps", "logs", "web").out)


def is_output(document: dict[str, Any]) -> bool:
    return bool(document["labels"].get("stream") == "stdout")


def write(url: str, *points: Point) -> Delivery:
    with closing(influx.open_sink(Target(url), "metrics", "n1", "home")) as sink:
        return sink.send(points)


@needs_influxdb
def test_metrics_are_queried_back_from_influxdb(node: Daemon, database: Influxdb) -> None:
    scraped = b"".join(node.client.content("GET", "/metrics")).decode()
    samples = [sample for family in text_string_to_metric_families(scraped) for sample in family.samples]
    [requests] = [each for each in samples if each.value and each.labels.get("code") == "2xx"]
    names = {each.name for each in samples if not each.name.startswith("freecloud_request_duration_seconds")}
    with destination(node, "influx", database.url, "--interval", "1s"):
        wait_until(
            "every metric has arrived", lambda: names <= {row["name"] for row in database.query("SHOW MEASUREMENTS")}
        )
        where = f"WHERE app = 'web' AND replica = '{requests.labels['replica']}'"
        row = wait_until("a row", lambda: database.query(f"SELECT * FROM {requests.name} {where} AND code = '2xx'"))[0]
        assert (row["node"], row["value"]) == ("n1", requests.value)
        latency = wait_until(
            "a row", lambda: database.query(f"SELECT * FROM freecloud_request_duration_seconds {where}")
        )[0]
        assert latency["count"] >= requests.value
        assert latency["count"] >= latency["le_30"] >= latency["le_0_005"]
        assert counts(node)["dropped"] == 0


@needs_influxdb
@settings(max_examples=sized(15, full=500), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(st.text(st.sampled_from(" ,=\"\\\n\r#'\t\0é") | st.characters(), min_size=1), min_size=1, max_size=20))
@example(["a\\", "a value=9 1\ninjected value=1", '"', "x,admin=true", "\\ \\,", " ", "\ud800", "y" * 70_000])
def test_text_cannot_leave_its_tag(database: Influxdb, texts: list[str]) -> None:
    times = [next(TIMES) for _ in texts]
    points = [
        replace(POINT, name="tagged", labels=(("app", text), ("zone", text)), time_ns=at_ms * 10**6)
        for text, at_ms in zip(texts, times, strict=True)
    ]
    assert write(database.url, *points) == Delivery()
    assert database.query(f"SELECT * FROM tagged, injected WHERE time >= {times[0]}ms") == [
        {"time": at_ms, "app": text, "mesh": "home", "value": 1.5, "zone": text}
        for text, at_ms in zip(map(influx.storable_text, texts), times, strict=True)
    ]


@needs_influxdb
def test_influxdb_refusals_are_counted_or_explained(database: Influxdb) -> None:
    database.write(f'taken value="text" {POINT.time_ns}')
    taken = [replace(POINT, name="taken", labels=(("app", app),)) for app in "ab"]
    delivery = write(database.url, taken[0], POINT, taken[1])
    assert (delivery.rejected, delivery.retry, len(database.query("SELECT * FROM probe"))) == (2, (), 1)
    assert "field type conflict" in delivery.error
    for url, cause in ((database.url + "x", "database not found"), (database.url.replace("word", ""), "401")):
        delivery = write(url, POINT)
        assert (delivery.is_misconfigured, delivery.retry, cause in delivery.error) == (True, (0,), True)


@pytest.mark.nightly
def test_metrics_reach_the_influxdb_2_double(node: Daemon) -> None:
    with InfluxDouble() as server:
        secrets = f"{server.url}/api/v2/write?org=acme%20inc&bucket=mesh\r\ntoken: {server.token}\r\n"
        with destination(node, "influx", secrets):
            [row, *_] = wait_until("a row", lambda: [row for row in server.rows if row.name == "freecloud_nodes"])
    assert (row.tags["node"], row.fields) == ("n1", {"value": 1})


@pytest.mark.nightly
def test_metrics_and_logs_reach_the_otlp_double(node: Daemon) -> None:
    log_before_adding(node, "before-otlp")
    with OtlpDouble() as collector, destination(node, "otlp", collector.url, "--signals", "metrics,logs"):
        lines = log(node, "otlp", 3)
        wait_until(
            "the lines arrive",
            lambda: {each.text for each in collector.logs if "log.iostream" in each.attributes} == {*lines},
        )
        wait_until("a histogram arrives", lambda: any(sum(each.counts) for each in collector.points))


def test_failures_of_bulk_lose_only_what_is_counted(node: Daemon) -> None:
    with BulkDouble() as server, destination(node, "elastic", server.url, "--no-test"):
        server.failures = {"bulk 1": deque([429]), "bulk 2": deque([400]), "bulk 600": deque([400])}
        server.script.extend([Response(0), Response(429)])
        expected = Counter(set(log(node, "bulk", 1200)) - {"bulk 2", "bulk 600"})

        def stored() -> Counter[str]:
            documents = list(server.documents.values())
            return Counter(each["message"] for each in documents if is_output(each))

        wait_until("the other lines are stored", lambda: stored() == expected)
        wait_until(
            "all is counted", lambda: (now := counts(node))["sent"] == len(server.documents) and now["dropped"] == 2
        )


@pytest.mark.nightly
def test_an_outage_longer_than_the_logs_loses_only_what_is_counted(node: Daemon) -> None:
    with BulkDouble() as server, destination(node, "elastic", server.url, "--no-test"):
        server.outage = Response(0)
        lines = [line for number in range(21) for line in log(node, f"{number}{'x' * 2000}", 1000)]
        wait_until("rotation has deleted unread lines", lambda: counts(node)["dropped"])
        server.outage = None

        def stored() -> list[str]:
            return [each["message"] for each in list(server.documents.values()) if is_output(each)]

        wait_until("the last line is stored", lambda: lines[-1] in stored(), 300, 0.5)
        assert len(stored()) == len(set(stored()))
        wait_until("the others are counted", lambda: counts(node)["dropped"] == len(lines) - len(stored()))


@pytest.mark.nightly
@needs_opensearch
def test_opensearch_has_each_line_once_across_restarts(search: OpenSearch, node: Daemon) -> None:
    def stored() -> list[dict[str, Any]]:
        return search.search(elastic.DEFAULT_INDEX, {"term": {"service.name.keyword": "web"}})

    def printed() -> list[str]:
        return [each["message"] for each in stored() if is_output(each)]

    log_before_adding(node, "before-opensearch")
    with destination(node, "elastic", search.url):
        lines = log(node, "first", 1000)
        wait_until("the first lines are stored", lambda: printed() == lines, 120, 0.5)
        for word in ("killed", "again"):
            lines += log(node, word, 3000)
            node.kill_daemon()
            assert node.up().status == 0
            wait_until("the app responds", lambda: node.get("web")[0] == 200)
        lines += log(node, "last", 10)
        wait_until("the last line is stored", lambda: lines[-1] in printed(), 120, 0.5)
        assert printed() == lines
        assert stored()[0]["host"] == {"name": "n1"}
        events = {"term": {"event.dataset.keyword": "freecloud.event"}}
        wait_until("an event is stored", lambda: search.search(elastic.DEFAULT_INDEX, events))
        assert counts(node)["dropped"] == 0


@pytest.mark.nightly
@needs_opensearch
def test_opensearch_takes_a_data_stream_and_reports_single_items(search: OpenSearch) -> None:
    mappings = {"properties": {"message": {"type": "integer"}}}
    template = {"index_patterns": ["numbers"], "data_stream": {}, "template": {"mappings": mappings}}
    search.call("PUT", "/_index_template/numbers", template)
    lines = [LogLine(text, AT_MS * 10**6 + number, text, ()) for number, text in enumerate(["1", "two", "3"])]
    with closing(elastic.open_sink(Target(f"{search.url}/numbers"), "logs", "n1", "home")) as sink:
        for delivery in (sink.send(lines), sink.send(lines)):
            assert (delivery.rejected, delivery.retry) == (1, ())
            assert "mapper_parsing_exception" in delivery.error
    assert [each["message"] for each in search.search("numbers", {"match_all": {}})] == ["1", "3"]
