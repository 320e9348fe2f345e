"""Checks the Host and Origin headers of requests over TCP, against DNS rebinding and cross-site requests.

In DNS rebinding, a web page points its own domain at this machine, and its requests arrive with that domain as their
Host. Host must therefore be a name or an address of this node. An IP address cannot be rebound, so a node that listens
beyond loopback, and may have many addresses, accepts any.

Origin must be this node's, or the API origin of another member, whose dashboard fails over to this node.

A domain of the dashboard counts for both, but only over HTTPS.
"""

from __future__ import annotations

import ipaddress
import socket
from urllib.parse import urlsplit

import trio
from starlette.requests import Request

from consensus.ledger.features.domains import Domain
from daemon.api.authentication.member_origins import MemberOrigins, api_origins, is_local
from daemon.api.services import Services
from daemon.apps.domains.ownership import dashboard_domain, node_records
from daemon.config.api_urls import api_origin, named_origins
from daemon.config.config import is_loopback, split_address
from gossip.events import Lagged, RecordChanged
from mesh.errors import RefusedError
from mesh.http.asgi import Scope
from mesh.http.messages import first_value


class Origins:
    """The host names of one node, and the origins that may call its API."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._address = services.addresses["http"]
        advertised = [services.config.advertise] if services.config.advertise else []
        names = {"localhost", "127.0.0.1", "::1"}
        names |= {split_address(each)[0].lower() for each in (self._address, *advertised)}
        self._named = named_origins(services.config, services.addresses)
        names |= {host_name(urlsplit(origin).netloc) for origin in self._named}
        self._beyond_loopback = not is_loopback(self._address)
        if self._beyond_loopback:
            names.add(socket.gethostname().lower())
        self._names = frozenset(names)
        self._members = MemberOrigins()

    def check(self, request: Request) -> str | None:
        """Raise RefusedError for a foreign Host or Origin. Return the Origin if it is another member's."""
        host = self._check_host(request)
        origin = request.headers.get("origin")
        schemes = ("https",) if self.is_at_domain(request.scope) else ("http", "https")
        if origin is None or origin.lower() in (*(f"{scheme}://{host}" for scheme in schemes), *self._named):
            return None
        self._update_members()
        if not self._members.admits(origin.lower()) and not self._is_dashboards(origin.lower()):
            why = "the Origin header is not the API address of a node of this mesh"
            raise RefusedError("cross-origin request rejected", why=why, code="origin")
        return origin

    def _check_host(self, request: Request) -> str:
        """Return the Host header in lower case, or raise RefusedError if it is foreign."""
        host = request.headers.get("host", "")
        if not self._is_ours(host_name(host)) and not self.is_at_domain(request.scope):
            raise RefusedError(
                "request rejected", why="the Host header is not a name or address of this node", code="host"
            )
        return host.lower()

    def is_at_domain(self, scope: Scope) -> bool:
        """Check whether a request came over HTTPS for a domain of the dashboard."""
        host = (first_value(scope["headers"], b"host") or b"").decode("latin-1")
        return scope.get("scheme") in ("https", "wss") and self.domain_of(f"https://{host}") is not None

    def domain_of(self, origin: str) -> Domain | None:
        """Return the dashboard's domain that an origin names, at any port."""
        scheme, _, host = origin.partition("://")
        name = host_name(host).removesuffix(".")
        return dashboard_domain(self._services.ledger.state, name) if scheme == "https" else None

    def _is_dashboards(self, origin: str) -> bool:
        """Check the port too, because an app may publish another one on the same machines."""
        if (domain := self.domain_of(origin)) is None:
            return False
        ports = (f":{record.settings.https_port}" for record in node_records(self._services.ledger.state))
        return origin in (f"https://{domain.name}{port}" for port in ("", *ports))

    def is_own(self, origin: str) -> bool:
        """Return whether a dashboard finds this node at this origin: one of its own, or a domain of the dashboard."""
        if self.domain_of(origin) is not None:
            return True
        config, addresses = self._services.config, self._services.addresses
        self._update_members()
        derived = api_origins(self._address, [config.advertise or addresses["mesh"]])
        is_known = origin in (*self._named, *derived) or origin == api_origin(config, addresses)
        return is_known and (self._members.is_one_machine or not is_local(origin))

    def for_link(self, request: Request) -> str:
        """Return the origin for a sign-in link: the one that the caller used, unless it used the unix socket."""
        if "freecloud.peer" in request.scope.get("extensions", {}):
            return api_origin(self._services.config, self._services.addresses)
        host = request.headers["host"].lower()
        is_proxied = f"https://{host.removesuffix(':443')}" in self._named
        return f"{'https' if is_proxied else request.scope['scheme']}://{host}"

    def for_user_link(self, request: Request) -> str:
        """Return the origin for a link that works at any node: a domain of the dashboard, if there is one."""
        records = self._services.ledger.state.domains.records.values()
        names = [
            each.name for each in sorted(records, key=lambda each: (each.is_inside, each.index)) if each.is_dashboard
        ]
        if not names or self.is_at_domain(request.scope):
            return self.for_link(request)
        return self._services.domains.url(names[0], is_https_only=True).removesuffix("/")

    def for_share_link(self, request: Request) -> str:
        """Return the origin for a link that is passed on: the dashboard's domain, if the request came there."""
        host = request.headers.get("host", "").lower()
        own = api_origin(self._services.config, self._services.addresses, host)
        domain = self.domain_of(f"https://{host}") if self.is_at_domain(request.scope) else None
        return own if domain is None or (domain.is_inside and not is_local(own)) else f"https://{host}"

    def serves(self, name: str) -> bool:
        """Check whether a host name is one of this node's, or a domain of the dashboard."""
        return self._is_ours(name) or self.domain_of(f"https://{name}") is not None

    async def watch_members(self) -> None:
        """Note members' addresses as they arrive, because gossip forgets a node as soon as it is removed."""
        with self._services.gossip.watch() as events:
            self._update_members()
            async for event in events:
                if isinstance(event, RecordChanged | Lagged):
                    self._update_members()

    def _update_members(self) -> None:
        records = [view.record for view in self._services.gossip.view().values() if view.record is not None]
        self._members.update(records, trio.current_time())

    def _is_ours(self, name: str) -> bool:
        if name in self._names:
            return True
        try:
            ipaddress.ip_address(name)
        except ValueError:
            return False
        return self._beyond_loopback


def host_name(host: str) -> str:
    """The name in a Host header, without its port and brackets."""
    if host.startswith("["):
        return host[1:].partition("]")[0].lower()
    return host.partition(":")[0].lower()
