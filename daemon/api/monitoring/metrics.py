"""The API routes for metrics."""

from __future__ import annotations

import importlib

import trio

from daemon.api.operations import Call, Operation
from daemon.documents.metrics import Metrics
from daemon.monitoring.metrics.cluster import read_current, read_history
from daemon.monitoring.metrics.query import PARAMETERS, parse_query
from daemon.web.answers import Content
from daemon.web.validation import schema
from mesh.errors import UsageError

PLAIN_TEXT = "text/plain"

QUERY = schema((), name="string", app="string", node="string", by="string", since="string", current="boolean")


async def get_metrics(call: Call) -> Metrics:
    given = call.request.query_params
    query = parse_query({name: ",".join(given.getlist(name)) for name in PARAMETERS})
    if not call.is_set("current"):
        return await read_history(call.services, query)
    if call.query("since"):
        raise UsageError("the parameters 'current' and 'since' cannot be combined")
    return await read_current(call.services, query)


async def get_prometheus_metrics(call: Call) -> Content:
    await trio.to_thread.run_sync(importlib.import_module, "prometheus_client")  # too slow for the event loop
    from daemon.monitoring.metrics.prometheus import scrape

    return await scrape(call.services.exports, call.services.read_sample)


OPERATIONS = (
    Operation("GET", "/v1/metrics", "read", "Query the metrics of nodes and apps", get_metrics, Metrics, query=QUERY),
    Operation(
        "GET",
        "/metrics",
        "read",
        "Get this node's metrics in the Prometheus text format",
        get_prometheus_metrics,
        Metrics,
        media_type=PLAIN_TEXT,
    ),
)
