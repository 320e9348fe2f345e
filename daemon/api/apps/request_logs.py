"""`GET /v1/apps/{name}/requests`: an app's recent requests, from the ingress of every trusted node."""

from __future__ import annotations

import string
from dataclasses import replace
from typing import cast
from urllib.parse import quote_from_bytes

import trio

from daemon.api.apps.app_logs import check_log_names, line_count, visible_since_ms
from daemon.api.apps.ingress_peers import ask_ingresses
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.base.clock import when
from daemon.documents.ingress import LoggedRequest, RequestEnd, RequestLine
from daemon.edge.gateway.inspection import READ_LOG, Entry, ReadLog
from daemon.edge.gateway.urls import gateway_url
from daemon.web.answers import Emit, Lines
from mesh.errors import MissingError
from scheduler.ingress.request_log import RECENT_MAX

POLL_S = 1.0
"""A follower asks the nodes this often, so that the ingress does no work for it while it serves a request."""

GAP = "some requests may be missing, because they arrived faster than the log was read"
ON_GATEWAY = "the requests that this untrusted gateway passes to its own replicas are not shown"


async def app_requests(call: Call) -> Lines[RequestLine]:
    name, replica_id = call.path("name"), call.query("replica")
    check_log_names(name, replica_id)
    wanted, follow = ReadLog(name, replica_id, line_count(call.query("lines", "100")), 0, 0), call.is_set("follow")
    if name not in call.services.ledger.state.apps:
        raise MissingError(f"app {name!r} not found", hint="see `freecloud apps list`")
    since_ms = visible_since_ms(call, name)
    return Lines(lambda emit: _stream(call.services, wanted, emit, follow=follow, since_ms=since_ms))


async def _stream(services: Services, wanted: ReadLog, emit: Emit[RequestLine], *, follow: bool, since_ms: int) -> None:
    """Emit the last `wanted.lines` requests of all nodes together, and then the new ones if `follow` is set."""
    cursors: dict[str, ReadLog] = {}
    warned: set[str] = set()
    lines_max = wanted.lines
    while True:
        pages, silent = await ask_ingresses(services, READ_LOG, lambda node: cursors.get(node, wanted))
        warnings = {node: f"cannot get requests from this node: {why}" for node, why in silent.items()}
        warnings |= {node: GAP for node, page in pages.items() if page.has_gap}
        warnings |= dict.fromkeys(_serving_gateways(services, wanted.app), ON_GATEWAY)
        for node in sorted(warnings.keys() - warned):
            await emit({"node": node, "warning": warnings[node]})
        warned = set(warnings)
        entries = [(node, entry) for node, page in pages.items() for entry in page.entries if entry.at_ms >= since_ms]
        for node, entry in sorted(entries, key=lambda each: each[1].at_ms)[-lines_max:]:
            await emit({"node": node, "request": _document(entry)})
        if not follow:
            return
        for node, page in pages.items():
            cursors[node] = replace(wanted, lines=RECENT_MAX, log_id=page.log_id, after=page.last)
        lines_max = RECENT_MAX * len(services.ledger.state.members)
        await trio.sleep(POLL_S)


def _serving_gateways(services: Services, app: str) -> set[str]:
    state = services.ledger.state
    hosts = (state.members.get(each.node) for each in state.assignments.values() if each.app == app)
    return {each.name for each in hosts if each and not each.trusted and gateway_url(state, each.node_id)}


def _document(entry: Entry) -> LoggedRequest:
    return {
        "at": when(entry.at_ms),
        "client": entry.client or None,
        "method": entry.method,
        "path": quote_from_bytes(entry.path, string.punctuation),
        "status": entry.status or None,
        "sent_bytes": entry.bytes_sent,
        "duration_ms": entry.duration_us / 1000,
        "end": cast(RequestEnd, entry.end),
        "replica": entry.replica_id or None,
        "request_id": entry.request_id or None,
    }
