"""From rows to series: parameters, rates, gaps, percentiles and limits."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import pytest

from daemon.monitoring.metrics.downsample import downsample
from daemon.monitoring.metrics.families import FAMILIES, HISTOGRAM
from daemon.monitoring.metrics.fields import SECONDS, USAGE_SECONDS, Values, interval, node_key
from daemon.monitoring.metrics.messages import STEPS_MAX, Selection, TooManySeries
from daemon.monitoring.metrics.query import NAMES, Query, parse_query, time_axis
from daemon.monitoring.metrics.series import FIELDS, Combiner
from mesh.errors import UsageError

CLOCKS = {node_key(SECONDS): 10, node_key(USAGE_SECONDS): 10}


def run(nodes: Mapping[str, Mapping[int, Values]], step_s: int = 10, steps: int = 3, **params: str) -> dict[str, list]:
    """Query the rows of some nodes, given by their times. Return the values by the joined labels of each series."""
    query = parse_query(params)
    fields = tuple(field for name in query.names for field in FIELDS[name])
    selection, combiner = Selection(fields, query.app, query.by, 0, 0, step_s, steps), Combiner(query, steps)
    for node, rows in nodes.items():
        whole = {at_s: {**CLOCKS, **values} for at_s, values in rows.items()}
        combiner.add(node, downsample(selection, [(at, list(row), list(row.values())) for at, row in whole.items()]))
    labels = ("node", "app", "replica", "code")
    return {" ".join(filter(None, map(each.get, labels))): each["values"] for each in combiner.series()}


def test_parameters_have_defaults_and_a_canonical_order() -> None:
    assert parse_query({"app": "", "since": ""}) == Query(NAMES, since_s=3600)
    given = {"name": "has_quorum, node_cpu_percent,has_quorum", "by": "code,node", "since": "2d"}
    assert parse_query(given) == Query(("node_cpu_percent", "has_quorum"), by=("node", "code"), since_s=172_800)


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"name": "cpu"}, "unknown metric 'cpu'"),
        ({"by": "path"}, "unknown label 'path'"),
        ({"app": "../web"}, "invalid app name"),
        ({"since": "49h"}, "kept for 48h"),
        ({"since": "0s"}, "invalid duration"),
        ({"since": "60"}, "invalid duration"),
        ({"replica": "web-1"}, "unknown metrics parameter"),
        ({"name": ["has_quorum"]}, "must be a string"),
    ],
)
def test_an_invalid_parameter_is_named(params: dict[str, str], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        parse_query(params)


@pytest.mark.parametrize("since_s", [1, 300, 3600, 4000, 4001, 86_400, 172_800])
def test_the_time_axis_covers_the_range(since_s: int) -> None:
    start_s, step_s, steps = time_axis(since_s, 1_000_007.5)
    assert (step_s % 10, start_s % step_s) == (0, 0)
    assert steps <= STEPS_MAX
    assert start_s <= 1_000_007.5 - since_s
    assert 1_000_000 < start_s + steps * step_s <= 1_000_007.5 + step_s


def test_a_counter_that_starts_again_has_no_negative_rate() -> None:
    old, new, gauge = ("requests", "a", "", "2xx"), ("requests", "b", "", "2xx"), node_key("daemon_memory")
    assert interval({old: 100, gauge: 5}, {old: 3, new: 4, gauge: 9}) == {old: 3, new: 4, gauge: 9}
    assert interval({old: 100}, {old: 130}) == {old: 30}


def test_rates_are_zero_without_requests_and_null_while_a_node_was_down() -> None:
    ok, failed, other = (("requests", *key) for key in [("a", "a-1", "2xx"), ("a", "a-2", "5xx"), ("b", "", "5xx")])
    nodes = {"n1": {5: {ok: 20, other: 50}, 25: {}}, "n2": {5: {ok: 10, failed: 10}}, "n3": {}}
    name = "requests_per_second"
    assert run(nodes, name=name) == {"": [9, None, 0]}
    assert run(nodes, name=name, app="a", by="code") == {"2xx": [3, None, 0], "5xx": [1, None, 0]}
    assert run(nodes, name=name, app="a", by="node") == {"n1": [2, None, 0], "n2": [2, None, None], "n3": [None] * 3}
    assert run(nodes, name=name, app="quiet") == {"": [0, None, 0]}


def test_a_replaced_replica_does_not_count_twice_in_its_step() -> None:
    old, new = ("app_memory", "web", "web-1", ""), ("app_memory", "web", "web-2", "")
    nodes = {"n1": {5: {old: 100}, 15: {new: 100}}}
    assert run(nodes, 20, 2, name="app_memory_bytes", by="app") == {"web": [100, None]}
    assert run(nodes, 20, 1, name="app_memory_bytes", by="replica") == {"web-1": [100], "web-2": [100]}


def test_percentiles_come_from_the_merged_histograms() -> None:
    nodes = {
        "n1": {5: {("latency", "web", "web-1", "0.01"): 90}, 15: {}},
        "n2": {5: {("latency", "web", "web-2", "1"): 10}, 25: {("latency", "web", "web-2", "inf"): 1}},
    }
    assert run(nodes, name="latency_p50_ms") == {"": [pytest.approx(5 + 5 * 50 / 90, abs=0.001), None, 30_000]}
    assert run(nodes, name="latency_p95_ms", by="code") == {"": [750, None, 30_000]}


def test_cpu_quorum_and_lag_are_not_added_up_over_nodes() -> None:
    def node(busy: int, cores: int, has_quorum: int, lag: int) -> dict[int, Values]:
        fields = {"node_cpu_busy": busy, "node_cpu_total": 10 * cores, "has_quorum": has_quorum, "raft_lag": lag}
        return {5: {node_key(field): value for field, value in fields.items()}}

    nodes = {"n1": node(10, 1, 1, 2), "n2": node(0, 3, 0, 7)}
    found = [run(nodes, steps=1, name=name)[""] for name in ("node_cpu_percent", "has_quorum", "raft_lag_entries")]
    assert found == [[25], [0], [7]]


def test_a_query_with_too_many_series_is_refused() -> None:
    nodes = {"n1": {5: {("app_memory", "web", f"web-{number}", ""): 1 for number in range(3000)}}}
    with pytest.raises(TooManySeries, match="select one app or node"):
        run(nodes, steps=400, name="app_memory_bytes", by="replica")
    assert run(nodes, steps=400, name="app_memory_bytes")[""][0] == 3000


def test_every_metric_is_computed_and_documented() -> None:
    manual = (Path(__file__).parents[4] / "docs/guides/metrics.md").read_text()
    assert set(FIELDS) == set(NAMES)
    exported = [HISTOGRAM, *(name for name, _, _ in FAMILIES.values())]
    assert not [name for name in (*NAMES, *exported) if f"`{name}`" not in manual]
