"""Decides which ports of nodes the apps of this node may connect to, and makes those connections for them.

An app is an outside visitor. It gets what is open on all addresses, and the ports that the node's owner has listed.
Another node's ingress is reached through a tunnel, at whose end that node connects as it does for its own apps.
"""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator, Callable, Container
from contextlib import aclosing, asynccontextmanager, closing
from typing import TYPE_CHECKING

import trio

from consensus.ledger.ledger_state import LedgerState
from daemon.config.config import is_unspecified, split_address
from daemon.documents.status import Addresses
from mesh.errors import RefusedError, UnreachableError
from mesh.http.app_visitors import source_address, visitor_address
from mesh.http.streams import ByteStream
from mesh.names import NodeId, Role
from mesh.stream_copy import join_streams, watched
from scheduler.runtimes.messages import RUNTIME, VisitTunnel
from scheduler.services.connector import CONNECT_S, ServiceConnector
from scheduler.services.tunnels import VISIT_KIND, ServiceTunnels

if TYPE_CHECKING:
    from daemon.apps.ports.other_nodes import OtherNodes
    from daemon.apps.ports.publications import Publication
    from mesh.rpc.server import Caller, RpcServer
    from mesh.rpc.tunnel import Tunnel

FOR_VISITORS = ("ingress", "https")


class AppAccess:
    """The ports of this node and of the others, as this node's apps see them.

    Args:
        listed: The node's `local_ports` setting.
        private_ports: Returns the ports that this node has given to replicas or opened for them.
    """

    def __init__(
        self,
        addresses: Addresses,
        listed: tuple[int, ...],
        state: Callable[[], LedgerState],
        connector: ServiceConnector,
        private_ports: Callable[[], Container[int]],
        others: OtherNodes,
        tunnels: ServiceTunnels,
    ) -> None:
        self._others, self._tunnels = others, tunnels
        self._addresses, self._listed, self._state = addresses, listed, state
        self._connector, self._private_ports = connector, private_ports

    def register(self, server: RpcServer) -> None:
        server.register_tunnel(VISIT_KIND, Role.TRUSTED, self._serve_visit)

    async def is_direct(self, port: int, host: str) -> bool:
        """Return True if the app may connect itself, and False if `connect` must carry its connection.

        Args:
            host: The address of another node, or "" for this one.

        Raises:
            FreecloudError: The port is closed to apps, or is published by an app that is down.
        """
        goal = self._goal_at(host, port) if host else self._goal(port)
        if goal is not None and not isinstance(goal, str):
            await self._connector.probe(goal.app, goal.app_port)
            self._connector.check(goal.app, goal.app_port)
        return goal is None

    @asynccontextmanager
    async def connect(self, app: str, port: int, host: str) -> AsyncIterator[ByteStream]:
        """Connect an app to the ingress or to a published port, and close the stream at the end.

        A published port is not visited, because another process may have taken it.
        """
        if (goal := self._goal_at(host, port) if host else self._goal(port)) is None:
            raise UnreachableError(f"port {port} is no longer published")
        if isinstance(goal, str) and host:
            deadline = trio.current_time() + CONNECT_S
            async with aclosing(await self._tunnels.visit(NodeId(goal), app, port, deadline=deadline)) as tunnel:
                yield tunnel
        elif isinstance(goal, str):
            with closing(watched(await _connect_from(source_address(app), goal, port))) as ingress:
                yield ingress
        else:
            client = visitor_address(source_address(app))
            async with self._connector.connect(goal.app, goal.app_port, client) as replica:
                yield replica

    async def _serve_visit(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        wanted = RUNTIME.decode(header, VisitTunnel)
        name = own_port_name(self._addresses, wanted.port)
        if why := why_never_open(self._addresses, name) if name else f"the node has no ingress at port {wanted.port}":
            raise RefusedError(why)
        host = _host_for_apps(str(dict(self._addresses)[name]))
        with closing(watched(await _connect_from(source_address(wanted.app), host, wanted.port))) as ingress:
            await join_streams(tunnel, ingress)

    def _goal_at(self, host: str, port: int) -> NodeId | Publication:
        """Return the other node whose ingress has this address, or a publication. Raise RefusedError for others."""
        for record in self._others.records_at(host, port)[:1]:
            if port in record.visitor_ports:
                return record.node_id
            if (published := self._published(port)) is not None:
                self._check_public(published, port)
                return published
        raise RefusedError("the node that had this port is not serving it now")

    def _cure(self, port: int) -> str:
        with_port = ",".join(map(str, (*self._listed, port)))
        return f"the node's owner can open it with `freecloud up --local-ports {with_port}`"

    def _check_public(self, published: Publication, port: int) -> None:
        if port not in self._listed and not published.is_public:
            hint = f"name {published.app} in `uses` and connect to that name; or {self._cure(port)}"
            raise RefusedError(f"apps count as outside visitors, and {published.app} is not public", hint=hint)

    def _goal(self, port: int) -> str | Publication | None:
        """Return the host of the ingress, a publication, or None for a listed port. Raise RefusedError for others."""
        is_listed, cure = port in self._listed, self._cure(port)
        if name := own_port_name(self._addresses, port):
            address = str(dict(self._addresses)[name])
            if why := why_never_open(self._addresses, name):
                raise RefusedError(why)
            if not (is_unspecified(address) or is_listed):
                raise RefusedError(f"the {name} port is open only at {address}", hint=cure)
            return _host_for_apps(address)
        if (published := self._published(port)) is not None:
            hint = f"name {published.app} in `uses` and connect to that name; or {cure}"
            if not is_listed and (published.host or not is_unspecified(self._addresses["ingress"])):
                raise RefusedError(f"{published.app} does not publish it on all addresses", hint=hint)
            self._check_public(published, port)
            return published
        if port in self._private_ports():
            raise RefusedError("another app's replica uses it", hint="name that app in `uses`")
        if not is_listed:
            raise RefusedError("it is closed to apps", hint=cure)
        return None

    def _published(self, port: int) -> Publication | None:
        state = self._state()
        if (app := state.ports.owners().get(port)) is None:
            return None
        from daemon.apps.ports.publications import publications

        return publications(state, app).get(port)


def own_port_name(addresses: Addresses, port: int) -> str:
    """Return the name of the node's listener at a port, or ""."""
    return next((name for name, each in addresses.items() if each and split_address(str(each))[1] == port), "")


def why_never_open(addresses: Addresses, name: str) -> str:
    """Return why apps cannot reach one of the node's listeners even if its port is listed, or ""."""
    address = str(dict(addresses)[name])
    if name not in FOR_VISITORS:
        return f"it is the node's {name} port"
    if ":" in split_address(address)[0] and not is_unspecified(address):
        return f"the {name} port has only an IPv6 address, at which the node cannot tell apps from other clients"
    return ""


def _host_for_apps(address: str) -> str:
    return "127.0.0.1" if is_unspecified(address) else split_address(address)[0]


async def _connect_from(source: str, host: str, port: int) -> socket.socket:
    try:
        with trio.socket.socket() as sock, trio.fail_after(CONNECT_S):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await sock.bind((source, 0))
            await sock.connect((host, port))
            return socket.socket(fileno=sock.detach())
    except (OSError, trio.TooSlowError) as error:
        raise UnreachableError("the ingress did not accept the connection", why=str(error)) from error
