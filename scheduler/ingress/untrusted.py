"""HTTP proxying on an untrusted gateway (an internet-facing node): to local replicas, or else to trusted nodes.

A trusted node is a target like a replica, so balancing, connection reuse and retries work as they do elsewhere.
"""

from __future__ import annotations

import sys
from dataclasses import replace

import trio

from mesh.http.forwarding import Address
from mesh.http.reactor import Reactor
from mesh.http.relay import Outcome, RelayLimits, RequestBody
from mesh.http.streams import ByteStream
from mesh.http.visitors import VISITOR_FIELD
from mesh.http.ws_handshake import refused_handshake
from mesh.names import NodeId
from scheduler.ingress.context import HOLD_FIELD, WAKE_HOLD_S
from scheduler.ingress.local import LocalReplicas, ReplicaStream
from scheduler.ingress.public_names import CHALLENGE_PATH
from scheduler.ingress.public_tunnels import PUBLIC_KIND
from scheduler.ingress.request_log import End
from scheduler.ingress.routes import AppMatch, AppRoute, Scaling, Target, find_app
from scheduler.ingress.serving import ProxyRequest
from scheduler.ingress.sticky import named_replica
from scheduler.ingress.upstreams import TunnelOpener

HOLD_S = WAKE_HOLD_S
"""A visitor's wait for a trusted node."""

OPEN_S = 5.0
"""The time to open one tunnel."""

TRY_AGAIN_S = 1.0

AUTOSCALED = Scaling(replicas=1, maximum=sys.maxsize)
"""A gateway does not know an app's numbers. It holds requests while it is full, and trusted nodes do the wake."""


def trusted_target(node_id: NodeId) -> Target:
    """Return the target that stands for a trusted node's ingress."""
    return Target("", "", 0, node_id)


class GatewayUpstreams:
    """Opens an untrusted node's proxy connections: to its own app replicas, or to a trusted node's proxy."""

    def __init__(self, peers: TunnelOpener, local: LocalReplicas) -> None:
        self._peers = peers
        self._local = local

    def is_local(self, target: Target) -> bool:
        return bool(target.replica_id)

    def open_now(self, target: Target, reactor: Reactor) -> ReplicaStream | None:
        return self._local.connect_now(target.replica_id, target.assignment_index, reactor)

    async def open(self, target: Target, *, deadline: float) -> ByteStream:
        if self.is_local(target):
            return await self._local.connect(target.replica_id, target.assignment_index, deadline=deadline)
        return await self._peers.open_tunnel(target.node, PUBLIC_KIND, b"", deadline=deadline)


class GatewayProxyRequest(ProxyRequest):
    """Proxies one HTTP request on an untrusted, internet-facing node: to a local replica, or else a trusted node.

    The route table's `fallback` lists the connected trusted nodes.
    """

    async def run(self) -> None:
        if self._taken is not None or self._is_decided_here():
            await super().run()
        elif await refused_handshake(self._exchange):
            self.end, self._status = End.REFUSED, 400
        else:
            self._context.budget.note_request(trio.current_time())
            await self._serve(AppMatch("", b""))

    def _is_decided_here(self) -> bool:
        """Check whether the request is for a known public app. The orders may be stale, so no other is refused here."""
        request, routes, names = self._request, self._context.routes, self._context.names
        if request.path.startswith(CHALLENGE_PATH):
            return False
        asked = find_app(request.host, request.path, names.suffixes, names.hosts)
        if asked is None:
            return request.path == b"/" and bool(routes.apps) and not routes.fallback
        return not isinstance(asked, AppMatch) or asked.app in routes.apps

    def _route(self) -> AppRoute:
        route = super()._route() or AppRoute(self._app, (), (), 0)
        fallback = self._context.routes.fallback
        if self._token and named_replica(self._token, route.ready) is None:
            # Only a trusted node knows the replicas elsewhere. The local ones are the last resort.
            if untried := tuple(target for target in fallback if target not in self._tried):
                return replace(route, ready=untried, suspected=())
        elif self._token and not self._tried:
            return route
        return replace(route, suspected=fallback)

    def _relay_limits(self) -> RelayLimits:
        """Leave the app's timeout to a trusted node, which may first hold the request."""
        limits = self._app_limits()
        return limits if self._at.replica_id else replace(limits, response_s=limits.response_s + HOLD_S)

    def _address(self, asked: AppMatch, target: Target) -> Address:
        if target.replica_id:
            return super()._address(asked, target)
        client = self._exchange.endpoints.client
        hold = HOLD_FIELD, b"%d" % max(0, 1000 * (self._began + HOLD_S - trio.current_time()))
        return Address(b"", ((VISITOR_FIELD, client[0].encode()), hold) if client else (hold,))

    async def _try(self, target: Target, body: RequestBody, asked: AppMatch) -> Outcome | None:
        self._count_as_waiting(bool(target.replica_id))  # a trusted node counts the requests that it gets
        return await super()._try(target, body, asked)

    async def _find(self) -> Target | None:
        """Choose the next target. While none takes the request, wait for a link and try the trusted nodes again."""
        if self._meter is not None:
            self._count_as_waiting(True)
            return await self._find_or_hold()
        while (target := self._choose()) is None and trio.current_time() < self._search_until:
            if self._is_busy() or self._context.is_holding_max:
                break
            await self._context.wait_rerouted(min(self._search_until, trio.current_time() + TRY_AGAIN_S))
            self._tried = [tried for tried in self._tried if tried.replica_id]
        return await self._wait_for_place() if self._must_queue(target) else target

    async def _give_up(self) -> None:
        if self._outcome is not None:
            await self._conclude(self._outcome)
        elif self._is_busy() and (self._hold is not None or trio.current_time() < self._search_until):
            await self._answer(End.BUSY, 503, "this gateway is busy", "ingress.busy", extra=[(b"retry-after", b"1")])
        else:
            await self._answer_later(
                End.UNREACHABLE,
                "this gateway is not connected to a node that can serve the request",
                "gateway.no-link",
                hint="try again later; if this is your mesh, check that a trusted node is running",
            )
