"""Fetches the figures that `freecloud top` shows."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from functools import partial
from threading import Thread
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.metrics import AppUsage, Load, Metrics, NodeUsage, ReplicaUsage, Top

TRAFFIC = "requests_per_second,latency_p50_ms,latency_p95_ms"
OF_RUNS = "app_cpu_percent,app_memory_bytes,app_disk_bytes"
OF_NODES = (
    "node_cpu_percent,node_memory_used_bytes,node_memory_total_bytes,node_disk_used_bytes,node_disk_total_bytes,"
    "file_stored_bytes,has_quorum"
)

QUERIES = {
    "node,code": f"{OF_NODES},{TRAFFIC},sql_statements_per_second",
    "app,code": f"{TRAFFIC},sql_statements_per_second",
    "app,replica,code": TRAFFIC,
    "node,app,replica": OF_RUNS,
}
"""The metrics for each grouping. Percentiles cannot be added up, so each kind of row needs its own query."""

Figures = Mapping[str, float]


def fetch_top(client: Client) -> Top:
    """Return the current figures, with all rows sorted by name."""
    calls = [partial(client.get, "/v1/metrics", name=names, by=by, current=1) for by, names in QUERIES.items()]
    nodes, apps, *metrics = _in_parallel([partial(client.get, "/v1/nodes"), partial(client.get, "/v1/apps"), *calls])
    by_node, by_app = _grouped(metrics[0], "node"), _grouped(metrics[1], "app")
    by_replica, runs = _grouped(metrics[2], "app", "replica"), _grouped(metrics[3], "app", "replica", "node")
    replicas: dict[str, list[ReplicaUsage]] = {}
    for (app, replica_id, node), figures in sorted(runs.items()):
        traffic = by_replica.get((app, replica_id), {})
        replicas.setdefault(app, []).append(_replica(replica_id, node, {**traffic, **figures}))
    me = next((node["name"] for node in nodes["nodes"] if node["self"]), "")
    return {
        "at_s": metrics[0]["start_s"],
        "has_quorum": bool(by_node.get((me,), {}).get("has_quorum", not client.was_stale)),
        "nodes": [_node(node["name"], node["state"], by_node.get((node["name"],), {})) for node in nodes["nodes"]],
        "apps": [
            _app(app["name"], by_app.get((app["name"],), {}), replicas.get(app["name"], [])) for app in apps["apps"]
        ],
        "silent": sorted({name for each in metrics for name in each["silent"]}),
    }


def _in_parallel(calls: Sequence[Callable[[], Any]]) -> list[Any]:
    """Run the calls at once, so that a hung node costs one timeout. Daemon threads let Ctrl-C end the command."""

    def run(call: Callable[[], Any], future: Future[Any]) -> None:
        try:
            future.set_result(call())
        except Exception as error:
            future.set_exception(error)

    futures: list[Future[Any]] = [Future() for _ in calls]
    for call, future in zip(calls, futures, strict=True):
        Thread(target=run, args=(call, future), daemon=True).start()
    return [future.result() for future in futures]


def _grouped(metrics: Metrics, *labels: str) -> dict[tuple[str, ...], dict[str, float]]:
    """Return the measured values by labels and name, summed over the status classes."""
    groups: dict[tuple[str, ...], dict[str, float]] = {}
    for series in metrics["series"]:
        if (value := series["values"][-1]) is not None:
            figures = groups.setdefault(tuple(str(series.get(label) or "") for label in labels), {})
            figures[series["name"]] = figures.get(series["name"], 0.0) + value
            if series["code"] == "5xx":
                figures["errors_per_second"] = value
    return groups


def _load(figures: Figures, cpu_percent: float | None, no_requests: float | None = 0.0) -> Load:
    return {
        "cpu_percent": cpu_percent,
        "requests_per_second": figures.get("requests_per_second", no_requests),
        "errors_per_second": figures.get("errors_per_second", no_requests),
        "latency_p50_ms": figures.get("latency_p50_ms"),
        "latency_p95_ms": figures.get("latency_p95_ms"),
    }


def _node(name: str, state: str, figures: Figures) -> NodeUsage:
    return {
        "name": name,
        "state": state,
        **_load(figures, figures.get("node_cpu_percent"), 0.0 if figures else None),
        "memory_used_bytes": figures.get("node_memory_used_bytes"),
        "memory_total_bytes": figures.get("node_memory_total_bytes"),
        "disk_used_bytes": figures.get("node_disk_used_bytes"),
        "disk_total_bytes": figures.get("node_disk_total_bytes"),
        "sql_statements_per_second": figures.get("sql_statements_per_second"),
        "file_stored_bytes": figures.get("file_stored_bytes"),
    }


def _replica(replica_id: str, node: str, figures: Figures) -> ReplicaUsage:
    return {
        "id": replica_id,
        "node": node,
        **_load(figures, figures.get("app_cpu_percent")),
        "memory_bytes": figures.get("app_memory_bytes"),
        "disk_bytes": figures.get("app_disk_bytes"),
    }


def _app(name: str, figures: Figures, replicas: list[ReplicaUsage]) -> AppUsage:
    return {
        "name": name,
        **_load(figures, _total([each["cpu_percent"] for each in replicas])),
        "memory_bytes": _total([each["memory_bytes"] for each in replicas]),
        "disk_bytes": _total([each["disk_bytes"] for each in replicas]),
        "sql_statements_per_second": figures.get("sql_statements_per_second", 0.0),
        "replicas": replicas,
    }


def _total(values: Sequence[float | None]) -> float | None:
    measured = [value for value in values if value is not None]
    return round(sum(measured), 4) if measured else None
