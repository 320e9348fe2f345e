"""Tunnels through which a gateway passes a joining node to a trusted member that the joiner cannot dial."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Protocol

import trio

from mesh.errors import RefusedError
from mesh.names import NodeId, Role
from mesh.peers.listener import Port
from mesh.peers.relay import RelayedStream
from mesh.rpc.server import Caller, RpcServer
from mesh.rpc.tunnel import Tunnel
from mesh.security.tls import ALPN_JOIN
from mesh.security.trust import TrustStore
from mesh.transports.kinds import Transport
from mesh.transports.stream import Stream

JOIN_TUNNEL = "mesh.join"

OPEN_S = 5.0


class OpenTunnel(Protocol):
    def __call__(self, node_id: NodeId, kind: str, header: bytes, *, deadline: float) -> Awaitable[Tunnel]: ...


class JoinTunnels:
    """Opens and accepts the tunnels that let a new node join through a trusted member that it cannot dial.

    The new node connects to a node with a public URL, which tunnels the connection to that member.
    """

    def __init__(self, trust: TrustStore, server: RpcServer, port: Port, open_tunnel: OpenTunnel) -> None:
        self._trust = trust
        self._port = port
        self._open_tunnel = open_tunnel
        server.register_tunnel(JOIN_TUNNEL, Role.MEMBER, self._serve)

    async def open(self, node_id: NodeId) -> Stream:
        """Open a tunnel to a trusted member, to forward a new node's join request. It serves no other protocol.

        Raises:
            RefusedError: The node is not a trusted member.
            FreecloudError: The member cannot be reached, or has no room for another handshake.
        """
        if not self._trust.role_ok(node_id, Role.TRUSTED):
            raise RefusedError(f"cannot join through {node_id}", why="it is not a trusted member of this mesh")
        return RelayedStream(await self._open_tunnel(node_id, JOIN_TUNNEL, b"", deadline=trio.current_time() + OPEN_S))

    async def _serve(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        # Any client can ask a gateway for this tunnel, so the handshake limits treat it as an unknown source, separate
        # from the gateway's relayed links.
        await self._port.accept(RelayedStream(tunnel), f"join via {caller.node_id}", Transport.RELAY, (ALPN_JOIN,))
