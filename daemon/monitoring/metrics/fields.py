"""The quantities that a node measures. Their names appear in history files and in requests between nodes."""

from __future__ import annotations

from collections.abc import Mapping

from scheduler.ingress.traffic import FINE_BOUNDS_S, LATENCY_BOUNDS_S

Key = tuple[str, str, str, str]
"""A field, an app, a replica, and a status class or the upper bound of a latency bucket; "" where none applies."""

Values = Mapping[Key, float]

BUCKETS = (*(f"{bound:g}" for bound in LATENCY_BOUNDS_S), "inf")

FINE_BUCKETS = (BUCKETS[0], *(f"{bound:.2e}" for bound in FINE_BOUNDS_S[1:]), "inf")
"""The exponent tells a fine bucket from a coarse one with the same upper bound. The first and last are not divided."""

SECONDS = "seconds"
"""The monotonic clock. Its increase is the length of an interval."""

USAGE_SECONDS = "usage_seconds"
"""The same clock at the time CPU usage was read, which happens less often than the other counters are read."""

COUNTERS = {
    SECONDS: SECONDS,
    USAGE_SECONDS: SECONDS,
    "node_cpu_busy": USAGE_SECONDS,
    "node_cpu_total": USAGE_SECONDS,
    "app_cpu": USAGE_SECONDS,
    "requests": SECONDS,
    "latency": SECONDS,
    "sql_statements": SECONDS,
    "file_read": SECONDS,
    "file_written": SECONDS,
}
"""The fields that only increase, each with the clock for its rate. All other fields are gauges."""

APP_FIELDS = frozenset(("app_cpu", "app_memory", "app_disk", "requests", "latency", "sql_statements"))
"""The fields that are measured for each app."""

EVENT_FIELDS = frozenset(("requests", "latency", "sql_statements"))
"""The counters that are zero, and not unknown, in an interval that has no value for them."""


def node_key(field: str) -> Key:
    """Return the key of a field without labels."""
    return (field, "", "", "")


def interval(before: Values, after: Values) -> dict[Key, float]:
    """Return the increase of each counter between two samples, and the later value of each gauge.

    A counter that is new, or lower than before, has started from zero in between.
    """
    found = dict(after)
    for key, value in after.items():
        if key[0] in COUNTERS and value >= (earlier := before.get(key, 0)):
            found[key] = value - earlier
    return found
