"""The destinations of metrics, logs, traces and alerts."""

from __future__ import annotations

from typing import TypedDict


class ExportCounts(TypedDict):
    """Counts of the metrics, logs, traces or alerts that one node has exported to one destination since it started."""

    destination: str  # Destination name
    node: str  # Node name
    signal: str  # traces, metrics, logs or alerts
    produced: int  # The sum of sent, queued and dropped
    sent: int  # Accepted by the destination
    queued: int  # Waiting or in flight
    dropped: int  # Given up
    dropped_by_reason: dict[str, int]  # Dropped items for each cause
    failing: bool  # Whether nothing was accepted since the last error
    last_error: str | None  # Null without an error
    last_error_at: str | None  # Time of that error


class Destination(TypedDict):
    """An external service that receives telemetry, with its delivery counts summed over the nodes."""

    name: str  # Destination name
    kind: str  # otlp, influx, elastic, webhook, slack or alertmanager
    origin: str  # Scheme, host and port; the rest of the URL is secret
    signals: list[str]  # The signals that it gets
    sample_rate: float | None  # Share of requests to trace; null without traces
    interval_s: int | None  # Seconds between samples; null without metrics
    added_at: str  # Time when it was added
    sent: int  # Accepted items
    queued: int  # Items that are waiting or in flight
    dropped: int  # Items that were given up
    failing: bool  # Whether any node is failing to send
    last_error: str | None  # The latest on any node; null without an error
    counts: list[ExportCounts]  # For each node and signal


class Destinations(TypedDict):
    """All external services to which the mesh sends metrics, logs, traces or alerts."""

    destinations: list[Destination]  # Sorted by name
    silent: list[str]  # Names of the nodes that did not respond; their counts are missing


class DestinationChanged(TypedDict):
    """The result of adding or removing a telemetry destination."""

    name: str  # Destination name
    origin: str  # Scheme, host and port
    signals: list[str]  # The signals that it gets
    warnings: list[str]  # For the user


class ExportTest(TypedDict):
    """The result of sending a test metric, log line, span or alert from one node to a telemetry destination."""

    destination: str  # Destination name
    node: str  # Name of the sending node
    signal: str  # traces, metrics, logs or alerts
    ok: bool  # Whether the destination accepted it
    error: str | None  # Null if it was accepted


class ExportTests(TypedDict):
    """The results of sending test data to telemetry destinations from all trusted nodes."""

    ok: bool  # Whether every node that responded succeeded
    results: list[ExportTest]  # Sorted by destination and node
    silent: dict[str, str]  # The reason for each node that made no test
