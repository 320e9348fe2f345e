"""`GET /v1/alerts`: answered from memory, with or without a quorum."""

from __future__ import annotations

from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.documents.alerts import Alerts
from daemon.documents.status import Status
from daemon.web.validation import schema


async def list_alerts(call: Call) -> Alerts:
    from daemon.monitoring.alerts.documents import alerts_document

    return alerts_document(call.services, call.services.alerts, call.services.exports, with_resolved=call.is_set("all"))


def add_open_alerts(services: Services, status: Status) -> None:
    if services.alerts.monitor is not None:
        from daemon.monitoring.alerts.documents import add_alerts

        add_alerts(services, services.alerts, services.exports, status)


QUERY = schema((), all="boolean")

OPERATIONS = (
    Operation(
        "GET", "/v1/alerts", "read", "List the open alerts, or all recent ones", list_alerts, Alerts, query=QUERY
    ),
)
