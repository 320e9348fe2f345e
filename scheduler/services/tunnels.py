"""Carries service connections to one replica: over loopback, through a tunnel, or through a third node.

Unlike ingress connections, these are not counted for draining. They may stay open for days, so a replica or a node that
stops does not wait for them. As with ingress tunnels, the header names a replica and never an address.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path

import trio

from mesh.errors import ExhaustedError, RefusedError
from mesh.http.streams import ByteStream
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, RpcServer
from mesh.rpc.tunnel import Tunnel
from mesh.stream_copy import copy_reactor, join_streams
from scheduler.ingress.local import open_loopback
from scheduler.ingress.routes import Target
from scheduler.ingress.tunnel_handler import CONNECT_S
from scheduler.ingress.upstreams import ROUND_KIND, TUNNEL_KIND
from scheduler.ports import ContainerPort, LocalPort
from scheduler.runtimes.messages import RUNTIME, ContainerTunnel, TunnelRound, TunnelTo, VisitTunnel

SERVICE_KIND = "service"
FORWARD_KIND = "service-forward"
CONTAINER_KIND = "service-container"
VISIT_KIND = "service-visit"

TUNNELS_MAX = 512
"""Service tunnels that a node opens on one link, of its 1,280 streams. As in the ingress, connections to one app get no
more of them than they leave free, so half at most."""


class ServiceTunnels:
    """Opens service connections to replicas, and serves those that other nodes open.

    Args:
        local_port: Returns the port for a replica id and assignment index, if it takes connections here.
        way_round: Returns the node that forwards tunnels to a given node, or None to connect directly.
        is_trusted: Returns whether a node is trusted. An untrusted node serves only ingress tunnels.
    """

    def __init__(
        self,
        node_id: NodeId,
        peers: Peers,
        local_port: Callable[[str, int], LocalPort | None],
        way_round: Callable[[NodeId], NodeId | None],
        is_trusted: Callable[[NodeId], bool],
    ) -> None:
        self._node_id = node_id
        self._peers = peers
        self._local_port = local_port
        self._way_round = way_round
        self._is_trusted = is_trusted
        self._open: dict[NodeId, Counter[str]] = {}  # by link and app

    def register(self, server: RpcServer) -> None:
        server.register_tunnel(SERVICE_KIND, Role.TRUSTED, self._serve)
        server.register_tunnel(FORWARD_KIND, Role.TRUSTED, self._forward)
        server.register_tunnel(CONTAINER_KIND, Role.TRUSTED, self._serve_container)

    def is_local(self, target: Target) -> bool:
        return target.node == self._node_id

    def local_port(self, target: Target) -> int | None:
        """Return the loopback port of a process on this node. A container has none."""
        port = self._local_port(target.replica_id, target.assignment_index) if self.is_local(target) else None
        return port if isinstance(port, int) else None

    def run_folder(self, target: Target) -> Path | None:
        """Return the run folder of a container on this node, if it takes connections."""
        port = self._local_port(target.replica_id, target.assignment_index) if self.is_local(target) else None
        return port.run_folder if isinstance(port, ContainerPort) else None

    async def open(self, target: Target, *, container_port: int = 0, client: str = "", deadline: float) -> ByteStream:
        """Connect to a replica. A container is reached at this port, and sees the address `client` if there is one.

        Raises:
            FreecloudError: It could not be reached, and nothing was sent to it.
        """
        wanted = TunnelTo(target.replica_id, target.assignment_index)
        if self.is_local(target):
            return await self._connect_here(wanted, deadline, container_port, client)
        is_trusted = self._is_trusted(target.node)
        if container_port and is_trusted:
            header = RUNTIME.encode(ContainerTunnel(target.node, wanted, container_port, client))
            first = self._way_round(target.node) or target.node
            return await self._tunnel(first, CONTAINER_KIND, header, target.app, deadline)
        if (helper := self._way_round(target.node)) is not None:
            header = RUNTIME.encode(TunnelRound(target.node, wanted))
            return await self._tunnel(helper, FORWARD_KIND if is_trusted else ROUND_KIND, header, target.app, deadline)
        kind = SERVICE_KIND if is_trusted else TUNNEL_KIND
        return await self._tunnel(target.node, kind, RUNTIME.encode(wanted), target.app, deadline)

    async def visit(self, node: NodeId, app: str, port: int, *, deadline: float) -> ByteStream:
        """Connect an app to another node's ingress or HTTPS port, at which it is an outside visitor."""
        return await self._tunnel(node, VISIT_KIND, RUNTIME.encode(VisitTunnel(app, port)), "the ingress", deadline)

    async def _connect_here(
        self, wanted: TunnelTo, deadline: float, container_port: int = 0, client: str = ""
    ) -> ByteStream:
        port = self._local_port(wanted.replica_id, wanted.assignment_index)
        if port is None:
            raise RefusedError(f"replica {wanted.replica_id} is not running on this node", code="tunnel.stale")
        if isinstance(port, ContainerPort) and 0 < container_port < 65536:
            port = port._replace(number=container_port, client=client)
        reactor = copy_reactor()
        return (await open_loopback(port, deadline=deadline)).within(reactor)

    async def _tunnel(self, node: NodeId, kind: str, header: bytes, app: str, deadline: float) -> ByteStream:
        counts = self._open.setdefault(node, Counter())
        if counts[app] >= TUNNELS_MAX - counts.total():
            why = f"{counts[app]} are open, and a link has {TUNNELS_MAX} for all apps, of which one gets half at most"
            raise ExhaustedError(
                f"too many connections to {app} on another node", why=why, code="limit.service-connections"
            )
        counts[app] += 1
        release = partial(self._release, node, app)
        try:
            tunnel = await self._peers.open_tunnel(node, kind, header, deadline=deadline, allow_untrusted=True)
        except BaseException:
            release()
            raise
        tunnel.on_closed = release
        return tunnel

    def _release(self, node: NodeId, app: str) -> None:
        self._open[node] -= Counter([app])
        if not self._open[node]:
            del self._open[node]

    async def _serve(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        deadline = min(caller.deadline, trio.current_time() + CONNECT_S)
        await _join(tunnel, await self._connect_here(RUNTIME.decode(header, TunnelTo), deadline))

    async def _serve_container(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        wanted = RUNTIME.decode(header, ContainerTunnel)
        deadline = min(caller.deadline, trio.current_time() + CONNECT_S)
        if wanted.node == self._node_id:
            await _join(tunnel, await self._connect_here(wanted.to, deadline, wanted.port, wanted.client))
        else:
            app = wanted.to.replica_id.rpartition("-")[0]
            await _join(tunnel, await self._tunnel(wanted.node, CONTAINER_KIND, header, app, deadline))

    async def _forward(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        wanted = RUNTIME.decode(header, TunnelRound)
        deadline = min(caller.deadline, trio.current_time() + CONNECT_S)
        onward = RUNTIME.encode(wanted.to)
        app = wanted.to.replica_id.rpartition("-")[0]
        await _join(tunnel, await self._tunnel(wanted.node, SERVICE_KIND, onward, app, deadline))


async def _join(tunnel: Tunnel, onward: ByteStream) -> None:
    try:
        await join_streams(tunnel, onward)
    finally:
        await onward.aclose()
