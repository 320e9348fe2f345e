"""The kinds of telemetry destination (such as OTLP), and which of metrics, logs, traces and alerts each accepts."""

from __future__ import annotations

KINDS: dict[str, tuple[str, ...]] = {
    "otlp": ("traces", "metrics", "logs"),
    "influx": ("metrics",),
    "elastic": ("logs",),
    "webhook": ("alerts",),
    "slack": ("alerts",),
    "alertmanager": ("alerts",),
}
"""Each has a module of its name in `daemon.monitoring.export.sinks`."""

SAMPLE_RATE = 0.01
INTERVAL_S = 10
INTERVAL_MAX_S = 3600
