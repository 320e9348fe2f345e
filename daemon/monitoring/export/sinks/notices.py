"""Formats an alert's labels, annotations and times for the webhook, Slack and Alertmanager senders."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from daemon.monitoring.export.items import Notice

TEST_CODE = "test"
"""The code of the notice that `freecloud telemetry test` sends."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def labels_of(notice: Notice) -> dict[str, str]:
    """Return the labels that identify a problem. They leave out the alert's id, so a silence covers a recurrence."""
    labels = {
        "alertname": notice.code.title().replace("-", ""),
        "code": notice.code,
        "mesh": notice.mesh,
        "severity": notice.severity,
        "subject": notice.subject,
    }
    return {name: value for name, value in labels.items() if value}


def annotations_of(notice: Notice) -> dict[str, str]:
    annotations = {"alert_id": notice.alert_id, "summary": notice.summary, "description": notice.hint}
    return {name: value for name, value in annotations.items() if value}


def end_ns(notice: Notice) -> int:
    """Return when an alert ended. Two leaders with different clocks may have opened and resolved it."""
    return max(notice.resolved_ns, notice.opened_ns)


def as_datetime(time_ns: int) -> datetime:
    return _EPOCH + timedelta(microseconds=time_ns // 1000)


def rfc3339(time_ns: int) -> str:
    return as_datetime(time_ns).isoformat(timespec="milliseconds").replace("+00:00", "Z")
