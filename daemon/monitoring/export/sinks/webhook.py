"""Posts each alert to a URL as Alertmanager's version-4 webhook payload, which many receivers understand."""

from __future__ import annotations

import hashlib
import hmac
import json
import time
import uuid
from collections.abc import Sequence
from dataclasses import replace

from daemon.monitoring.export.items import Notice
from daemon.monitoring.export.sinks.base import Delivery, Sink, Target
from daemon.monitoring.export.sinks.http import Poster, check_http_target
from daemon.monitoring.export.sinks.notices import TEST_CODE, annotations_of, end_ns, labels_of, rfc3339

NOT_ENDED = "0001-01-01T00:00:00Z"
DELIVERY_NAMESPACE = uuid.UUID("6f1d3c0e-52b7-4a8e-9d41-7c2e8b5a9f63")


def check_target(target: Target) -> None:
    check_http_target(target, "https://example.com/hooks/alerts")


def open_sink(target: Target, signal: str, node: str, mesh: str) -> Sink[Notice]:
    return WebhookSink(target)


class WebhookSink:
    """Posts each alert to a webhook in its own request, so that a retry has the same delivery id as the first try."""

    items_max = 1

    def __init__(self, target: Target) -> None:
        self._poster = Poster(target)
        self._secret = target.token.encode()

    def send(self, batch: Sequence[Notice]) -> Delivery:
        for position, notice in enumerate(batch):
            body = json.dumps(payload_of(notice)).encode()
            reply = self._poster.post(body, self._headers(notice, body))
            if not reply.is_success:
                failed = self._poster.delivery(reply, 1)
                first_to_retry = position if failed.retry else position + 1
                retry = tuple(range(first_to_retry, len(batch)))
                return replace(failed, retry=retry, rejected=first_to_retry - position, is_too_large=False)
        return Delivery()

    def close(self) -> None:
        self._poster.close()

    def _headers(self, notice: Notice, body: bytes) -> dict[str, str]:
        event = "test" if notice.code == TEST_CODE else f"alert.{_status_of(notice)}"
        delivery = str(
            uuid.uuid5(DELIVERY_NAMESPACE, json.dumps([notice.mesh, notice.alert_id, notice.opened_ns, event]))
        )
        timestamp = str(int(time.time()))
        headers = {
            "Content-Type": "application/json",
            "Fc-Event": event,
            "Fc-Delivery": delivery,
            "Fc-Timestamp": timestamp,
        }
        if self._secret:
            signature = hmac.new(self._secret, f"{timestamp}.{delivery}.".encode() + body, hashlib.sha256)
            headers["Fc-Signature"] = f"v1={signature.hexdigest()}"
        return headers


def payload_of(notice: Notice) -> dict[str, object]:
    """Build a group of one alert."""
    status, labels, annotations = _status_of(notice), labels_of(notice), annotations_of(notice)
    selector = ", ".join(f"{name}={json.dumps(value)}" for name, value in labels.items())
    alert = {
        "status": status,
        "labels": labels,
        "annotations": annotations,
        "startsAt": rfc3339(notice.opened_ns),
        "endsAt": NOT_ENDED if status == "firing" else rfc3339(end_ns(notice)),
        "generatorURL": "",
        "fingerprint": hashlib.sha256(selector.encode()).hexdigest()[:16],
    }
    return {
        "version": "4",
        "receiver": "freecloud",
        "status": status,
        "alerts": [alert],
        "groupKey": f"{{}}:{{{selector}}}",
        "groupLabels": labels,
        "commonLabels": labels,
        "commonAnnotations": annotations,
        "externalURL": "",
        "truncatedAlerts": 0,
    }


def _status_of(notice: Notice) -> str:
    """Return "firing" or "resolved". A test is resolved, because no later notice would close its incident."""
    return "resolved" if notice.resolved_ns or notice.code == TEST_CODE else "firing"
