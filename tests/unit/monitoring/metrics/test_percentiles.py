"""The precision of latency percentiles, and their compatibility with coarse buckets."""

from __future__ import annotations

from bisect import bisect_left
from types import SimpleNamespace
from typing import Any, cast

import pytest

from daemon.monitoring.metrics.collector import Collector
from daemon.monitoring.metrics.fields import BUCKETS, FINE_BUCKETS, Values
from scheduler.ingress.traffic import FINE_BOUNDS_S, FINE_TARGETS_MAX, LATENCY_BOUNDS_S, Traffic
from tests.unit.monitoring.metrics.test_series import run

DURATIONS_S = [*(0.000251 * 1.03**step for step in range(395)), *FINE_BOUNDS_S[1:]]


def sample(*durations_s: float) -> Values:
    traffic = Traffic()
    for duration_s in durations_s:
        traffic.add("web", "web-1", 200, duration_s)
    return dict(Collector._read_traffic(cast(Any, SimpleNamespace(_traffic=traffic))))


def percentile_s(name: str, *nodes: Values) -> float:
    (value,) = run({f"n{at}": {5: each} for at, each in enumerate(nodes)}, steps=1, name=f"latency_{name}_ms")[""]
    assert value is not None
    return value / 1000


@pytest.mark.parametrize("name", ["p50", "p99"])
def test_a_single_request_is_shown_within_a_tenth_of_its_duration(name: str) -> None:
    assert percentile_s(name, sample(1.08)) == pytest.approx(1.09, abs=0.005)
    assert max(abs(percentile_s(name, sample(each)) / each - 1) for each in DURATIONS_S) < 0.1


def test_percentiles_of_many_requests_on_several_nodes_are_within_a_tenth() -> None:
    durations = [number / 500 for number in range(1, 1001)]
    for name, exact in (("p50", 1.0), ("p95", 1.9), ("p99", 1.98)):
        assert percentile_s(name, sample(*durations[::2]), sample(*durations[1::2])) == pytest.approx(exact, rel=0.1)


def test_a_coarse_bucket_of_an_older_node_keeps_its_whole_width() -> None:
    old = {("latency", "web", "web-2", "2.5"): 100}
    assert percentile_s("p50", old) == 1.75
    assert percentile_s("p50", old, sample(2.4)) == pytest.approx(1.75, rel=0.1)
    assert percentile_s("p50", old, sample(*[1.08] * 900)) == pytest.approx(1.08, rel=0.1)
    assert percentile_s("p99", old, sample(*[1.08] * 900)) == pytest.approx(2.35, rel=0.1)


def test_an_older_node_finds_the_right_coarse_bucket_for_every_fine_one() -> None:
    assert set(BUCKETS) & set(FINE_BUCKETS) == {"0.00025", "inf"}
    assert [float(name) for name in FINE_BUCKETS[:-1]] == list(FINE_BOUNDS_S)
    for duration_s in DURATIONS_S:
        (name,) = [key[3] for key in sample(duration_s) if key[0] == "latency"]
        assert bisect_left(LATENCY_BOUNDS_S, float(name)) == bisect_left(LATENCY_BOUNDS_S, duration_s)


def test_the_exported_buckets_are_the_same_for_replicas_with_and_without_fine_ones() -> None:
    traffic, expected = Traffic(), [0] * len(BUCKETS)
    for duration_s in (0.0, *DURATIONS_S, 31.0):
        expected[bisect_left(LATENCY_BOUNDS_S, duration_s)] += 1
        for number in range(FINE_TARGETS_MAX + 1):
            traffic.add("web", f"web-{number}", 200, duration_s)
    last_fine, coarse = (traffic.counts()["web", f"web-{FINE_TARGETS_MAX - back}"] for back in (1, 0))
    assert last_fine.buckets == coarse.buckets == coarse.histogram == expected
    assert len(last_fine.histogram) == len(FINE_BUCKETS)
