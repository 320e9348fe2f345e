"""The reverse proxy for apps on an untrusted node that has a public URL. Other nodes do not import this module."""

from __future__ import annotations

import random
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING

import trio

from daemon.cluster.shutdown import DRAIN_S
from daemon.config.config import Config
from daemon.config.listeners import trio_listener
from daemon.edge.gateway.demand_reports import REPORT_DEMAND, REPORT_EVERY_S, report_of
from daemon.edge.gateway.endpoints import GatewayEndpoints
from daemon.edge.gateway.settings import ingress_config, is_behind_edge
from daemon.edge.standalone.serving import StandaloneProxyRequest
from daemon.edge.untrusted.local_apps import LocalApps
from daemon.local.headroom import Headroom
from daemon.local.refusals import Refusals
from mesh.errors import FreecloudError
from mesh.faults import Isolation
from mesh.names import NodeId
from mesh.peers.peers import Peers
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.public_names import PublicNames
from scheduler.ingress.routes import AppMatch, AppRoute, RouteTable
from scheduler.ingress.untrusted import (
    AUTOSCALED,
    HOLD_S,
    OPEN_S,
    GatewayProxyRequest,
    GatewayUpstreams,
    trusted_target,
)

if TYPE_CHECKING:
    from daemon.documents.status import Addresses


class UntrustedGateway:
    """The HTTP front end of an untrusted node that has a public URL.

    It accepts connections from other nodes, serves public apps from local replicas, and forwards other requests to
    trusted nodes.

    Args:
        may_sleep: Whether this node sleeps while it is idle, so that a visitor brings its links back.
    """

    def __init__(
        self,
        config: Config,
        addresses: Addresses,
        peers: Peers,
        apps: LocalApps,
        headroom: Headroom,
        refusals: Refusals,
        may_sleep: Callable[[], bool] = bool,
    ) -> None:
        self._may_sleep = may_sleep
        self._joins = 0
        self._is_fresh = config.hosted  # no link has opened yet, so it cannot know whether it sleeps
        self._peers = peers
        self._apps = apps
        self._is_standalone = bool(config.standalone)
        serving = GatewayProxyRequest
        if self._is_standalone:
            serving = StandaloneProxyRequest
        self._ingress = Ingress(
            replace(ingress_config(config, addresses), connect_s=HOLD_S, connect_try_s=OPEN_S, inside=None),
            GatewayUpstreams(peers, apps.local),
            random.Random(),
            headroom.refusal,
            headroom.is_tight,
            gateway=GatewayEndpoints(
                peers, is_behind_edge=is_behind_edge(config, addresses), before_join=self._await_member
            ).handle,
            serving=serving,
        )
        apps.debug_pages = self._ingress.debug_pages.conditions
        refusals.ask_http(self._ingress.http_statistics)

    async def run(
        self, listener: socket.socket, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Serve until cancelled."""
        async with trio.open_nursery() as nursery:
            with self._peers.watch_links() as link_events:
                nursery.start_soon(self._follow_apps, self._apps.changes.reader())
                nursery.start_soon(self._report_demand, self._apps.changes.reader())
                self._publish()
                await nursery.start(self._ingress.run, [trio_listener(listener)])
                task_status.started()
                async for _ in link_events:
                    self._publish()

    async def drain(self) -> None:
        """Finish the requests in progress. This also ends the links that arrived at the ingress."""
        await self._ingress.drain(trio.current_time() + DRAIN_S, self._apps.local)

    def visits(self) -> tuple[int, bool]:
        """Return the number of requests and joins since the start, and whether a request is open."""
        seen = self._ingress.statistics()
        return seen.requests + seen.in_flight + self._joins, seen.in_flight > 0

    def sent_bytes(self) -> int:
        """Return the size of the response bodies that visitors have received since the start."""
        return self._ingress.statistics().bytes_sent

    async def _await_member(self, node_id: NodeId) -> None:
        """Count a join as a visit, and give the inviting node time to connect if this one may have been asleep."""
        if node_id not in self._peers.trusted_members():
            return
        self._joins += 1
        if self._may_sleep() or self._is_fresh:
            with self._peers.watch_links() as events, trio.move_on_after(HOLD_S):
                while node_id not in self._peers.linked():
                    await events.receive()

    async def _follow_apps(self, wait: Callable[[float], Awaitable[None]]) -> None:
        while True:
            await wait(inf)
            self._publish()

    async def _report_demand(self, wait: Callable[[float], Awaitable[None]]) -> None:
        """Send the demand for autoscaled apps to one trusted node. Without such an app, there is no timer."""
        while True:
            while not (self._apps.orders and self._apps.orders.autoscaled):
                await wait(inf)
            await trio.sleep(REPORT_EVERY_S)
            report = report_of(self._ingress.demands.take(trio.current_time()))
            linked = self._peers.prefer_always_on(self._peers.linked())
            if report.apps and linked:
                with suppress(FreecloudError):  # the next report, a second later, is more useful than this one
                    deadline = trio.current_time() + REPORT_EVERY_S
                    await self._peers.call(random.choice(linked), REPORT_DEMAND, report, deadline=deadline)

    def _publish(self) -> None:
        with Isolation("updating the routes"):
            self._set_routes()

    def _set_routes(self) -> None:
        public = self._apps.orders.public if self._apps.orders else ()
        trusted = tuple(map(trusted_target, self._peers.prefer_always_on(self._peers.linked())))
        self._is_fresh &= not trusted
        routes = {app.name: AppRoute(app.name, self._apps.ready(app.name), (), 0) for app in public}
        if self._is_standalone and not trusted:
            routes = {name: replace(route, coming=self._apps.starting(name)) for name, route in routes.items()}
        if not trusted and self._may_sleep():  # these requests wait for the link that they need
            routes |= {name: AppRoute(name, (), (), 0) for name in routes if self._apps.uses_database(name)}
        autoscaled = self._apps.orders.autoscaled if self._apps.orders else ()
        routes |= {name: replace(routes[name], scaling=AUTOSCALED) for name in autoscaled if name in routes}
        http = self._apps.orders.http if self._apps.orders else ()
        routes |= {name: replace(routes[name], http=settings) for name, settings in http if name in routes}
        self._ingress.set_routes(RouteTable(routes, routes, trusted))
        self._ingress.set_names(PublicNames({host: AppMatch(app.name, b"") for app in public for host in app.domains}))
