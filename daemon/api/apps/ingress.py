"""`GET /v1/ingress`: this node's reverse-proxy totals, per-replica statistics and records of failed requests."""

from __future__ import annotations

from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.base.clock import when
from daemon.documents.ingress import FailedRequest, Ingress
from daemon.documents.status import Status
from daemon.edge.gateway.exposure import unchosen_exposure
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


def add_exposure(services: Services, status: Status) -> None:
    if (exposure := unchosen_exposure(services)) and exposure["apps"]:
        status["exposure"] = exposure
        status["warnings"].append(exposure["warning"])


OPERATIONS = (Operation("GET", "/v1/ingress", "read", "Show ingress statistics and failures", get_ingress, Ingress),)
