"""Dashboard WebSocket subscriptions that mirror a GET route: the response is pushed whenever it changes."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Any
from urllib.parse import urlencode

import trio
from starlette.requests import Request

from daemon.api.access import tokens
from daemon.api.apps import apps, domains, secrets
from daemon.api.cluster import nodes, status, system
from daemon.api.operations import Operation
from daemon.api.providers import node_services, provider_tasks, vault
from daemon.base.changes import ChangeSignal
from daemon.dashboard.live_gauges import split_gauges
from daemon.dashboard.live_outbox import Feed
from daemon.web.problems import problem
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError

GAP_S_MIN = 0.25
POLL_EVERY_S = 0.5
"""For changes that the node's change signal does not report, such as a lost quorum or a warning about the disk."""

GAUGES_EVERY_S = 2.0
CPU_SHARE_MAX = 0.1
"""Of one core, for one subscription. It slows the updates of a document that is expensive to build."""


@dataclass(frozen=True, slots=True)
class StateTopic:
    """A dashboard subscription topic that mirrors a GET route. `gauges` names fast-changing fields, sent separately."""

    operation: Operation[Any]
    gauges: tuple[str, ...] = ()

    @property
    def required(self) -> tuple[str, ...]:
        return tuple(part[1:-1] for part in self.operation.template.split("/") if part.startswith("{"))

    @property
    def optional(self) -> tuple[str, ...]:
        return tuple(self.operation.query["properties"])

    def request(self, params: Mapping[str, str]) -> Request:
        """Build the request that the route's handler expects for these parameters."""
        query = urlencode({name: params[name] for name in self.optional if name in params})
        in_path = {name: params[name] for name in self.required}
        return Request(
            {"type": "http", "method": "GET", "headers": [], "query_string": query.encode(), "path_params": in_path}
        )


def _get(operations: tuple[Operation[Any], ...], path: str) -> Operation[Any]:
    return next(each for each in operations if (each.method, each.path) == ("GET", path))


STATUS_GAUGES = (
    "node.uptime_s",
    "node.memory_used_bytes",
    "node.disk_used_percent",
    "node.ledger_bytes",
    "quorum.index",
    "quorum.proposals",
    "quorum.retries",
    "quorum.age_s",
    "sees.*.heard_s",
)
NODES_GAUGES = ("index", "nodes.*.age_s", "nodes.*.heard_s", "nodes.*.disk_free_bytes", "nodes.*.load_percent")

STATE_TOPICS = {
    "status": StateTopic(_get(status.OPERATIONS, "/v1/status"), STATUS_GAUGES),
    "nodes": StateTopic(_get(nodes.OPERATIONS, "/v1/nodes"), NODES_GAUGES),
    "apps": StateTopic(_get(apps.OPERATIONS, "/v1/apps")),
    "app": StateTopic(_get(apps.OPERATIONS, "/v1/apps/{name}"), ("placed.*.age_s",)),
    "jobs": StateTopic(_get(system.OPERATIONS, "/v1/jobs")),
    "domains": StateTopic(_get(domains.OPERATIONS, "/v1/domains")),
    "secrets": StateTopic(_get(secrets.OPERATIONS, "/v1/secrets")),
    "tokens": StateTopic(_get(tokens.OPERATIONS, "/v1/tokens")),
    "vault": StateTopic(_get(vault.OPERATIONS, "/v1/vault"), ("unlocked_for_s",)),
    "services": StateTopic(_get(node_services.OPERATIONS, "/v1/services"), ("services.*.age_s",)),
    "provider-tasks": StateTopic(_get(provider_tasks.OPERATIONS, "/v1/provider-tasks")),
}


async def follow_state(
    read: Callable[[], Awaitable[Any]], gauges: tuple[str, ...], change_signal: ChangeSignal, feed: Feed
) -> None:
    """Send the document that `read` returns, or its problem, now and after each change."""
    wait_for_change = change_signal.reader()
    sent: Mapping[str, Any] | None = None
    sent_values: dict[str, Any] = {}
    sent_at = trio.current_time()
    while True:
        now, cpu_s = trio.current_time(), time.thread_time()
        try:
            document = await read()
        except FreecloudError as error:
            if sent != problem(error):
                sent = problem(error)
                feed.put_problem(error)
        else:
            state, values = split_gauges(document, gauges)
            are_gauges_due = values != sent_values and now - sent_at >= GAUGES_EVERY_S
            if state != sent or are_gauges_due:
                if state != sent or feed.has_unsent:  # gauges must not replace an unsent document
                    feed.put_data(document)
                else:
                    feed.put_gauges(values)
                sent, sent_values, sent_at = state, values, now
        await trio.sleep(max(GAP_S_MIN, (time.thread_time() - cpu_s) / CPU_SHARE_MAX))
        await wait_for_change(now + POLL_EVERY_S)
