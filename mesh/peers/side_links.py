"""The daemons' part in side links (`mesh.link.side_link`): giving out tickets, and serving those who bring one.

A ticket travels in a tunnel of the main link, which then stays open. The side link lasts only as long as that tunnel,
and so ends with the main link, with the peer's membership, and when either daemon says so.
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

from mesh.errors import RefusedError, UnreachableError
from mesh.link.link_table import LinkTable
from mesh.link.side_link import ACCEPTED, TICKET_BYTES, Invitation, SideHandler, side_link
from mesh.names import NodeId
from mesh.rpc.client import LinkClosedError, tunnel_on
from mesh.rpc.server import RpcServer
from mesh.rpc.tunnel import RemoteTunnel, Tunnel
from mesh.security.tls import TlsStream
from mesh.security.trust import TrustStore
from mesh.transports.kinds import Transport

TICKET_S = 30.0
"""The time for which a ticket is valid. It covers an attempt at each of a node's addresses."""


class Arrival:
    """Passes a connection from the mesh port to the task that gave out its ticket."""

    def __init__(self, node_id: NodeId) -> None:
        self.node_id = node_id
        self.tls: TlsStream | None = None
        self.arrived, self.ended = trio.Event(), trio.Event()

    async def hand_over(self, tls: TlsStream) -> None:
        """Return when the side link has ended."""
        self.tls = tls
        self.arrived.set()
        await self.ended.wait()


class SideLinks:
    """Invites to side links, and serves them.

    Args:
        addresses_of: Returns the TCP addresses at which this node may dial a peer.
    """

    def __init__(self, trust: TrustStore, links: LinkTable, addresses_of: Callable[[NodeId], list[str]]) -> None:
        self._trust, self._links, self._addresses_of = trust, links, addresses_of
        self._expected: dict[bytes, Arrival] = {}  # by the ticket's hash, so that a look-up's time reveals nothing

    async def invite(
        self, node_id: NodeId, kind: str, header: bytes, deadline: float
    ) -> tuple[Invitation, RemoteTunnel]:
        """Get a ticket from the peer's handler for `kind`. The side link ends with the tunnel, which the caller owns.

        Raises:
            UnreachableError: The main link is no TCP connection.
            FreecloudError: The peer refused, or did not answer in time.
        """
        link, what = self._links.get(node_id), f"cannot open a side link to {node_id}"
        if link is None or link.transport is not Transport.TCP:
            raise UnreachableError(what, why="it needs a TCP link to that node")
        tunnel, ticket = None, b""
        try:
            with trio.move_on_at(deadline), suppress(LinkClosedError, trio.BrokenResourceError):
                tunnel = await tunnel_on(link, kind, header, deadline)
                ticket = await tunnel.receive_some(TICKET_BYTES)
            if tunnel is None or len(ticket) != TICKET_BYTES:
                raise UnreachableError(what, why="it sent no ticket")
        except BaseException:
            if tunnel is not None:
                tunnel.abort()
            raise
        return Invitation(node_id, ticket, link.certificate, tuple(self._addresses_of(node_id))), tunnel

    async def serve(self, node_id: NodeId, tunnel: Tunnel, server: RpcServer) -> None:
        """Answer `invite`, and serve the side link until it or the tunnel ends. It reaches only `server`'s tunnels."""

        async def end_with_tunnel() -> None:
            with suppress(trio.BrokenResourceError):
                await tunnel.receive_some(1)
            nursery.cancel_scope.cancel()

        ticket, arrival = secrets.token_bytes(TICKET_BYTES), Arrival(node_id)
        self._expected[_hashed(ticket)] = arrival
        try:
            await tunnel.send_all(ticket)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(end_with_tunnel)
                with trio.move_on_after(TICKET_S):
                    await arrival.arrived.wait()
                if arrival.tls is not None:
                    await arrival.tls.send_all(ACCEPTED)
                    handler = SideHandler(partial(server.serve, self._trust, node_id))
                    await side_link(arrival.tls, node_id, dialled=False).run(handler)
                nursery.cancel_scope.cancel()
        finally:
            self._expected.pop(_hashed(ticket), None)
            arrival.ended.set()

    async def admit(self, tls: TlsStream) -> Arrival:
        """Read and use up the ticket of a new connection, or raise RefusedError. The caller sets the timeout."""
        ticket = b""
        with suppress(trio.BrokenResourceError):
            ticket = await tls.receive_some(TICKET_BYTES)
        if (arrival := self._expected.pop(_hashed(ticket), None)) is None:
            raise RefusedError("the ticket of a side link is unknown, used or expired")
        return arrival


def _hashed(ticket: bytes) -> bytes:
    return hashlib.sha256(ticket).digest()
