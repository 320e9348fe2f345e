"""Time series of nodes, apps and replicas."""

from __future__ import annotations

from typing import Literal, TypedDict

MetricName = Literal[
    "node_cpu_percent",
    "node_memory_used_bytes",
    "node_memory_total_bytes",
    "node_disk_used_bytes",
    "node_disk_total_bytes",
    "node_data_disk_used_bytes",
    "node_data_disk_total_bytes",
    "daemon_memory_bytes",
    "app_cpu_percent",
    "app_memory_bytes",
    "app_disk_bytes",
    "requests_per_second",
    "latency_p50_ms",
    "latency_p95_ms",
    "latency_p99_ms",
    "sql_statements_per_second",
    "file_read_bytes_per_second",
    "file_written_bytes_per_second",
    "file_stored_bytes",
    "has_quorum",
    "raft_lag_entries",
    "missing_copies",
]


class Series(TypedDict):
    """One metric's time series for one combination of the labels (such as node or app) that the query groups by."""

    name: MetricName  # Metric name
    node: str | None  # Node name; null unless grouped by node
    app: str | None  # App name; null unless grouped by app
    replica: str | None  # Replica id; null unless grouped by replica
    code: str | None  # Class of the HTTP status, such as 2xx; null unless grouped by code
    values: list[float | None]  # One for each step, oldest first; null where nothing was measured


class Metrics(TypedDict):
    """Time series on a common time axis."""

    start_s: float  # Unix time of the first value
    step_s: float  # Seconds between values
    series: list[Series]  # Sorted by name and labels
    silent: list[str]  # Names of the nodes that did not respond; their values are missing


class Load(TypedDict):
    """The current CPU use, request rate and latency of a node, app or replica. Unmeasured values are null."""

    cpu_percent: float | None  # Of all cores for a node; of one core for an app or a replica
    requests_per_second: float | None  # For a node, the requests that its ingress received
    errors_per_second: float | None  # Requests with a 5xx status
    latency_p50_ms: float | None  # Median latency; null without requests
    latency_p95_ms: float | None  # 95th percentile of the latency; null without requests


class NodeUsage(Load):
    """The current resource use and request load of one node."""

    name: str  # Node name
    state: str  # State as seen from the responding node
    memory_used_bytes: float | None  # Memory in use on its machine
    memory_total_bytes: float | None  # Memory of its machine
    disk_used_bytes: float | None  # Space in use on the disk of its state directory
    disk_total_bytes: float | None  # Size of that disk
    sql_statements_per_second: float | None  # Statements completed on this node
    file_stored_bytes: float | None  # Size of the file chunks on its disk


class ReplicaUsage(Load):
    """The current resource use and request load of one app replica."""

    id: str  # Replica id
    node: str  # Name of its node
    memory_bytes: float | None  # Anonymous and shared memory of its processes
    disk_bytes: float | None  # Size of the files that count against its disk limit


class AppUsage(Load):
    """The current resource use and request load of one app, summed over its replicas."""

    name: str  # App name
    memory_bytes: float | None  # Anonymous and shared memory of its processes
    disk_bytes: float | None  # Size of the files that count against its disk limits
    sql_statements_per_second: float | None  # Statements completed by its database role
    replicas: list[ReplicaUsage]  # Those that have started on a responding node


class Top(TypedDict):
    """The current resource use and request load of all nodes, apps and replicas."""

    at_s: float  # Unix time of the figures
    has_quorum: bool  # Whether the responding node knows a leader
    nodes: list[NodeUsage]  # In the order of --sort
    apps: list[AppUsage]  # In the order of --sort
    silent: list[str]  # Names of the nodes that did not respond; their figures are missing
