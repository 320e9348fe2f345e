"""The Elasticsearch sink against a double of `_bulk`. The soak tests use a real OpenSearch."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from contextlib import closing

import pytest

from daemon.monitoring.export.items import LogLine
from daemon.monitoring.export.sinks import elastic
from daemon.monitoring.export.sinks.base import Delivery, Target
from mesh.errors import UsageError
from tests.e2e.http_double import Response
from tests.e2e.opensearch import BulkDouble

AT = 1_700_000_000_123_000_004
LABELS = (("app", "web"), ("node", "n1"), ("replica", "web-1"), ("source", "app"), ("stream", "stdout"))


@pytest.fixture
def server() -> Iterator[BulkDouble]:
    with BulkDouble() as double:
        yield double


def send(target: Target, *texts: str) -> Delivery:
    with closing(elastic.open_sink(target, "logs", "n1", "home")) as sink:
        return sink.send([LogLine(f"id{number}", AT, text, LABELS) for number, text in enumerate(texts)])


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("", "/logs-freecloud-default/_bulk?"),
        ("/_bulk", "/logs-freecloud-default/_bulk?"),
        ("/apps/", "/apps/_bulk?"),
        ("/search/apps/_bulk?pipeline=p", "/search/apps/_bulk?pipeline=p&"),
        ("/%3Capps-%7Bnow%2Fd%7D%3E", "/%3Capps-%7Bnow%2Fd%7D%3E/_bulk?"),
    ],
)
def test_the_last_segment_is_the_index(given: str, expected: str) -> None:
    assert elastic.bulk_url(Target(f"http://host:9200{given}")).startswith(f"http://host:9200{expected}filter_path=")


@pytest.mark.parametrize("index", ["Apps", "_search", "logs-*", "a,b", "..", "a%20b"])
def test_an_invalid_index_is_refused(index: str) -> None:
    with pytest.raises(UsageError, match="invalid index name"):
        elastic.check_target(Target(f"http://host:9200/{index}"))


def test_a_line_is_one_ecs_document_however_often_it_is_sent(server: BulkDouble) -> None:
    text = 'é"}\n{"delete":{"_id":"1"}}\r\u2028\x00'
    assert send(Target(server.url), text) == send(Target(server.url), text) == Delivery()
    assert server.documents == {
        "id0": {
            "@timestamp": "2023-11-14T22:13:20.123Z",
            "message": text,
            "ecs": {"version": elastic.ECS_VERSION},
            "host": {"name": "n1"},
            "service": {"name": "web", "node": {"name": "web-1"}},
            "event": {"dataset": "freecloud.app", "sequence": AT},
            "labels": {"mesh": "home", "stream": "stdout"},
        }
    }


def test_each_item_has_its_own_outcome(server: BulkDouble) -> None:
    server.failures = {str(status): deque([status]) for status in (429, 409, 400, 503, 500)}
    delivery = send(Target(server.url), "good", *server.failures)
    assert (delivery.retry, delivery.rejected, delivery.is_misconfigured) == ((1, 4), 2, False)
    assert delivery.error.endswith("refused 4 of 6 lines: 400 scripted_exception: refused")


def test_a_line_in_the_failure_store_is_rejected(server: BulkDouble) -> None:
    server.has_failure_store, server.failures = True, {"bad": deque([400])}
    delivery = send(Target(server.url), "good", "bad")
    assert (delivery.retry, delivery.rejected) == ((), 1)
    assert "refused 1 of 2 lines" in delivery.error and "failure store" in delivery.error


def test_lines_wait_while_the_index_may_not_be_written(server: BulkDouble) -> None:
    server.failures = {"a": deque([403])}
    delivery = send(Target(server.url), "a")
    assert (delivery.retry, delivery.rejected, delivery.is_misconfigured) == ((0,), 0, True)


@pytest.mark.parametrize("body", [b"", b"ok", b'{"items": []}', b'{"items": [{"create": {"status": "201"}}]}', b"[1]"])
def test_a_success_without_a_result_for_each_item_is_no_delivery(server: BulkDouble, body: bytes) -> None:
    server.script.append(Response(200, body))
    delivery = send(Target(server.url), "a")
    assert (delivery.retry, delivery.is_misconfigured) == ((0,), True)


@pytest.mark.parametrize(
    ("user", "token", "expected"),
    [
        ("me:p%40ss@", "", "Basic bWU6cEBzcw=="),
        ("", "aWQ6a2V5", "ApiKey aWQ6a2V5"),
        ("", "id:key", "ApiKey aWQ6a2V5"),
        ("", "Bearer abc", "Bearer abc"),
    ],
)
def test_credentials(server: BulkDouble, user: str, token: str, expected: str) -> None:
    send(Target(server.url.replace("//", f"//{user}"), token), "a")
    assert server.requests[0].headers["authorization"] == expected
