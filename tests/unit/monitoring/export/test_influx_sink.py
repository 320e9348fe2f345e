"""The InfluxDB sink: its URLs, and versions 2 and 3 as a double. The acceptance tests use the real version 1."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from math import nan

import pytest

from daemon.monitoring.export.items import Point, PointKind
from daemon.monitoring.export.sinks import influx
from daemon.monitoring.export.sinks.base import Delivery, Target
from daemon.monitoring.export.sinks.http import Reply
from mesh.errors import UsageError
from tests.e2e.http_double import Response
from tests.e2e.influx import InfluxDouble, Row

AT = 1_700_000_000_123_000_000
POINT = Point("freecloud_nodes", PointKind.GAUGE, (("node", "a b,c=d"),), AT, AT, 3)
V2, V3 = "/api/v2/write?org=acme+inc&bucket=mesh", "/api/v3/write_lp?db=mesh"


@pytest.fixture
def server() -> Iterator[InfluxDouble]:
    with InfluxDouble() as double:
        yield double


def send(url: str, batch: list[Point], token: str = InfluxDouble.token) -> Delivery:
    with closing(influx.open_sink(Target(url, token), "metrics", "n1", "home")) as sink:
        return sink.send(batch)


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("/write?db=x&rp=week&precision=s", "/write?db=x&rp=week&precision=ms"),
        ("?db=x", "/write?db=x&precision=ms"),
        ("/query?db=x", "/write?db=x&precision=ms"),
        ("/influx/?org=o&bucket=a/b", "/influx/api/v2/write?org=o&bucket=a%2Fb&precision=ms"),
        ("/api/v2?bucket=b", "/api/v2/write?bucket=b&precision=ms"),
        ("/api/v3/write_lp/?db=x", "/api/v3/write_lp?db=x&precision=millisecond"),
        ("/api/v1/push/influx/write", "/api/v1/push/influx/write?precision=ms"),
    ],
)
def test_a_url_is_completed(given: str, expected: str) -> None:
    assert influx.write_url(Target(f"http://host:8086{given}")) == f"http://host:8086{expected}"


@pytest.mark.parametrize("path", ["", "/", "/mesh", "/write", "/write?db=", "/api/v2/write?org=o", "/api/v3/write_lp"])
def test_a_url_without_a_database_is_refused_with_the_right_forms(path: str) -> None:
    with pytest.raises(UsageError, match=r"/write\?db=.*/api/v2/write\?org=.*/api/v3/write_lp"):
        influx.check_target(Target(f"http://host:8086{path}"))


@pytest.mark.parametrize("path", [V2, V3])
def test_points_are_stored(server: InfluxDouble, path: str) -> None:
    histogram = Point("wait_seconds", PointKind.HISTOGRAM, (), AT, AT, 1e-07, (0.00025, 10.0), (1, 2, 4))
    assert send(server.url + path, [POINT, histogram]) == Delivery()
    assert server.rows == [
        Row("freecloud_nodes", {"mesh": "home", "node": "a b,c=d"}, {"value": 3}, AT),
        Row("wait_seconds", {"mesh": "home"}, {"sum": 1e-07, "le_0_00025": 1, "le_10": 3, "count": 7}, AT),
    ]


@pytest.mark.parametrize("path", [V2, V3])
def test_a_partial_write_and_a_nan_are_counted(server: InfluxDouble, path: str) -> None:
    server.conflicting = {"taken"}
    taken, invalid = replace(POINT, name="taken"), replace(POINT, value=nan)
    delivery = send(server.url + path, [taken, POINT, invalid, taken, POINT])
    assert (delivery.rejected, delivery.retry, len(server.rows)) == (3, (), 2)
    assert "partial write" in delivery.error
    assert send(server.url + path, [invalid, POINT]).rejected == send(server.url + path, [invalid]).rejected == 1


@pytest.mark.parametrize(
    ("body", "rejected"),
    [
        (b'{"message": "partial write error (198 written): unable to parse"}', 2),
        (b'{"error": "partial write: unable to parse a\\nunable to parse b dropped=1"}', 3),
        (b'{"error": "partial write of line protocol occurred", "data": [%s0]}' % (b"0," * 99), 200),
        (b'{"error": "partial write: dropped=0"}', 200),
        (b'{"error": "unable to parse"}', 200),
    ],
)
def test_a_refusal_without_an_exact_count_counts_every_line(body: bytes, rejected: int) -> None:
    assert influx.count_rejected(Reply(400, body), 200) == rejected


@pytest.mark.parametrize(
    ("path", "token", "cause"),
    [
        (V2, "wrong-token", "unauthorized access"),
        (V2.replace("acme", "other"), InfluxDouble.token, "organization not found"),
        (V2.replace("mesh", "other"), f"Token {InfluxDouble.token}", "bucket not found"),
    ],
)
def test_a_wrong_setting_keeps_the_points(server: InfluxDouble, path: str, token: str, cause: str) -> None:
    delivery = send(server.url + path, [POINT], token)
    assert (delivery.is_misconfigured, delivery.retry) == (True, (0,))
    assert delivery.error.endswith(cause)


def test_a_429_is_retried_after_its_wait(server: InfluxDouble) -> None:
    server.script.append(Response(429, headers={"Retry-After": "30"}))
    delivery = send(server.url + V2, [POINT, POINT])
    assert (delivery.rejected, delivery.retry, delivery.retry_after_s) == (0, (0, 1), 30)
