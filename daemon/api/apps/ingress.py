"""The routes of the ingress: this node's totals and failed requests, an app's requests, and keepalived."""

from __future__ import annotations

from typing import Any

from daemon.api.apps.app_logs import LOGS
from daemon.api.operations import Call, LazyHandler, Operation
from daemon.api.services import Services
from daemon.base.clock import wall_ms, when
from daemon.cluster.member_status import observed
from daemon.documents.ingress import FailedRequest, Ingress, Keepalived, RequestLine
from daemon.documents.status import Status
from daemon.web.answers import LINES
from daemon.web.validation import schema
from scheduler.ingress.debug_pages import debug_page_warnings
from scheduler.ingress.redirect_loops import redirect_loops
from scheduler.ingress.request_log import End, RequestRecord


async def get_ingress(call: Call) -> Ingress:
    services = call.services
    figures = services.ingress.statistics()
    ends = dict(figures.ends)
    members = services.ledger.state.members
    return {
        "address": services.addresses["ingress"],
        "requests": figures.requests,
        "in_flight": figures.in_flight,
        "retries": figures.retries,
        "connect_failures": figures.connect_failures,
        "sent_bytes": figures.bytes_sent,
        "ends": {end.value: ends.get(end.value, 0) for end in End},
        "targets": [
            {
                "id": each.target.replica_id,
                "app": each.target.app,
                "node": members[each.target.node].name if each.target.node in members else each.target.node,
                "latency_ms": round(each.latency_s * 1000, 3),
                "in_flight": each.in_flight,
                "failures": each.failures,
            }
            for each in services.ingress.target_statistics()
        ],
        "failed": [_record_document(services, record) for record in services.ingress.accounts.failed()],
        "redirect_loops": [
            {"app": loop.app, "peer": loop.peer or None, "at": when(loop.at_ms)}
            for loop in redirect_loops(services.ingress.requests(), wall_ms())
        ],
    }


def _record_document(services: Services, record: RequestRecord) -> FailedRequest:
    """One request's account; neither path nor headers, which may hold what is not for every reader."""
    member = services.ledger.state.members.get(record.node) if record.node is not None else None
    return {
        "at": when(record.at_ms),
        "app": record.app or None,
        "method": record.method,
        "request_id": record.request_id or None,
        "replica": record.replica_id or None,
        "node": member.name if member is not None else None,
        "end": record.end.value,
        "status": record.status or None,
        "sent_bytes": record.bytes_sent,
        "tries": record.tries,
        "retries": record.retries,
        "duration_ms": round(record.duration_s * 1000, 3),
        "detail": record.detail,
    }


def add_debug_pages(services: Services, status: Status) -> None:
    """Warn of the apps whose debug pages this node or another has withheld."""
    state, conditions = services.ledger.state, services.ingress.debug_pages.conditions()
    for node_id in state.active_members().keys() - {services.identity.node_id}:
        seen = observed(services, node_id)
        if seen.record is not None and seen.state == "alive":
            conditions += seen.record.conditions
    status["warnings"] += debug_page_warnings(conditions, state.apps)


OPERATIONS: tuple[Operation[Any], ...] = (
    Operation("GET", "/v1/ingress", "read", "Show ingress statistics and failures", get_ingress, Ingress),
    Operation(
        "GET",
        "/v1/ingress/keepalived",
        "read",
        "Get this node's keepalived configuration for a floating address",
        LazyHandler("daemon.api.apps.keepalived", "get_keepalived"),
        Keepalived,
        query=schema(("address",), address="string"),
    ),
    Operation(
        "GET",
        "/v1/apps/{name}/requests",
        "read",
        "Get an app's recent requests",
        LazyHandler("daemon.api.apps.request_logs", "app_requests"),
        RequestLine,
        media_type=LINES,
        query=LOGS,
    ),
)
