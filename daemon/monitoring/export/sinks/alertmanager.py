"""Posts alerts to Alertmanager's `/api/v2/alerts`. The caller must send each open alert again every minute."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Sequence
from urllib.parse import urlsplit

from daemon.monitoring.export.items import Notice
from daemon.monitoring.export.sinks.base import Delivery, Sink, Target
from daemon.monitoring.export.sinks.http import Poster, check_http_target, token_authorization
from daemon.monitoring.export.sinks.notices import TEST_CODE, annotations_of, end_ns, labels_of, rfc3339

OPEN_FOR_S = 600
"""An open alert ends this long after it was last sent, whatever the server's `resolve_timeout` is."""

TEST_OPEN_FOR_S = 60
"""Alertmanager passes on only alerts that are still open after its `group_wait`, which is 30 s by default."""


def check_target(target: Target) -> None:
    check_http_target(target, "http://alertmanager.example.com:9093")


def open_sink(target: Target, signal: str, node: str, mesh: str) -> Sink[Notice]:
    return AlertmanagerSink(target)


class AlertmanagerSink:
    items_max = 64

    def __init__(self, target: Target) -> None:
        authorization = token_authorization(target.token, "Bearer")
        self._poster = Poster(target, url=endpoint_of(target.url), authorization=authorization)

    def send(self, batch: Sequence[Notice]) -> Delivery:
        # Of two alerts with the same labels the server keeps the last, so a recurrence must follow the earlier alert.
        in_order = sorted(batch, key=lambda notice: (notice.opened_ns, notice.resolved_ns))
        now_ns = time.time_ns()
        body = json.dumps([_alert_of(notice, now_ns) for notice in in_order]).encode()
        return self._poster.delivery(self._poster.post(body, {"Content-Type": "application/json"}), len(batch))

    def close(self) -> None:
        self._poster.close()


def endpoint_of(url: str) -> str:
    """Complete a server's URL, which may have a path prefix and any part of the API's path."""
    parts = urlsplit(url)
    prefix = re.sub(r"/api/v[12](/alerts)?$", "", parts.path.rstrip("/"))
    return parts._replace(path=f"{prefix}/api/v2/alerts", fragment="").geturl()


def _alert_of(notice: Notice, now_ns: int) -> dict[str, object]:
    if notice.code == TEST_CODE:
        ends_ns = max(now_ns, notice.opened_ns) + TEST_OPEN_FOR_S * 10**9
    elif notice.resolved_ns:
        ends_ns = end_ns(notice)
    else:
        ends_ns = max(now_ns, notice.opened_ns) + OPEN_FOR_S * 10**9
    return {
        "labels": labels_of(notice),
        "annotations": annotations_of(notice),
        "startsAt": rfc3339(notice.opened_ns),
        "endsAt": rfc3339(ends_ns),
    }
