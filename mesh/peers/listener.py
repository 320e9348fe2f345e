"""The mesh port, which authenticates inbound connections and serves them as links, bulk connections or joins."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from math import inf

import trio

from mesh.errors import ExhaustedError, FreecloudError, ProtocolError
from mesh.link.bulk_conn import BulkConnection
from mesh.link.link import Link
from mesh.loop.accepting import accept_filtered
from mesh.names import NodeId
from mesh.peers.handshake import Handshaker
from mesh.peers.side_links import Arrival, SideLinks
from mesh.rpc.bulk_server import BulkServer
from mesh.security.handshake_limits import HandshakeSlot, Progress, UnauthenticatedBudget
from mesh.security.tls import ALPN_BULK, ALPN_JOIN, ALPN_MESH, ALPN_SIDE, TlsContexts, TlsStream
from mesh.security.trust import TrustStore
from mesh.transports.kinds import Transport
from mesh.transports.stream import Stream
from mesh.transports.tcp import TcpStream


class Port:
    """Accepts and authenticates inbound connections from other nodes.

    Args:
        run_link: Runs a link until it closes.
        join: Serves a joining node, and calls its second argument once that node has proved that it is invited.
        on_failed: Called with the error when a handshake fails.
    """

    def __init__(
        self,
        budget: UnauthenticatedBudget,
        trust: TrustStore,
        contexts: TlsContexts,
        handshaker: Handshaker,
        bulk_server: BulkServer,
        side_links: SideLinks,
        *,
        run_link: Callable[[Link], Awaitable[None]],
        join: Callable[[TlsStream, Callable[[], None]], Awaitable[None]],
        on_failed: Callable[[FreecloudError], None],
    ) -> None:
        self._budget = budget
        self._trust = trust
        self._contexts = contexts
        self._handshaker = handshaker
        self._bulk_server = bulk_server
        self._side_links = side_links
        self._run_link = run_link
        self._join = join
        self._on_failed = on_failed
        self.protocol_errors = 0
        """The number of connections whose handshake failed with a protocol error."""

    async def listen(self, listener: trio.SocketListener) -> None:
        """Accept connections until cancelled, and then close the listener."""
        async with trio.open_nursery() as nursery:
            await accept_filtered(
                listener, self._budget.acquire, lambda sock, slot: nursery.start_soon(self._serve_socket, sock, slot)
            )

    async def accept(
        self, stream: Stream, source: str, transport: Transport, protocols: tuple[str, ...] = (ALPN_MESH, ALPN_JOIN)
    ) -> None:
        """Authenticate and serve a node's inbound connection that came by WebSocket, WebRTC or relay, until it ends.

        The caller closes the stream.

        Raises:
            ExhaustedError: The handshake budget has no room for `source`.
        """
        if (slot := self._budget.acquire(source)) is None:
            raise ExhaustedError(
                "too many unauthenticated connections are open", hint="try again", code="limit.handshakes-an-address"
            )
        await self._serve(stream, slot, transport, protocols)

    async def accept_relayed(self, stream: Stream, relay: NodeId) -> None:
        """Serve an inbound connection that another node relayed.

        Only a member's main connection is accepted this way, not a join or an extra connection for large RPCs.
        """
        await self.accept(stream, relay, Transport.RELAY, (ALPN_MESH,))

    async def _serve_socket(self, sock: trio.socket.SocketType, slot: HandshakeSlot) -> None:
        stream = TcpStream(sock)
        try:
            await self._serve(stream, slot, Transport.TCP, (ALPN_MESH, ALPN_JOIN, ALPN_BULK, ALPN_SIDE), sock)
        finally:
            with trio.move_on_after(1.0, shield=True):
                await stream.aclose()

    async def _serve(
        self,
        stream: Stream,
        slot: HandshakeSlot,
        transport: Transport,
        protocols: tuple[str, ...],
        sock: trio.socket.SocketType | None = None,
    ) -> None:
        authenticated: Link | tuple[Link, BulkConnection] | Arrival | None = None
        try:
            with slot.scope:
                if sock is not None:
                    await trio.lowlevel.wait_readable(sock)  # spend nothing on TLS until the client sends data
                slot.progress = Progress.DATA_RECEIVED
                tls = TlsStream(stream, self._contexts.server(), server_side=True)
                await tls.handshake()
                slot.progress = Progress.SECURED
                if tls.protocol() not in (None, *protocols):
                    raise ProtocolError(f"the protocol {tls.protocol()} is not allowed on this connection")
                authenticated = await self._authenticate(tls, slot, transport)
        except FreecloudError as error:
            self.protocol_errors += isinstance(error, ProtocolError)
            self._on_failed(error)
        finally:
            self._budget.release(slot)
        if isinstance(authenticated, Link):
            await self._run_link(authenticated)
        elif isinstance(authenticated, Arrival):
            await authenticated.hand_over(tls)
        elif authenticated is not None:
            await self._bulk_server.serve(tls, *authenticated)

    async def _authenticate(
        self, tls: TlsStream, slot: HandshakeSlot, transport: Transport
    ) -> Link | tuple[Link, BulkConnection] | Arrival | None:
        """Authenticate an inbound TLS connection, whose ALPN protocol says which of four kinds it is.

        For a member's main connection, return the new `Link`. For an extra connection for large RPCs, return the
        member's existing `Link` and the new connection. For a side link, return who expects it. A join request is
        served here and returns None, as does an unknown protocol from a newer member.
        """
        if tls.protocol() == ALPN_MESH:
            peer = self._trust.by_certificate(tls.peer_certificate() or b"")
            link = await self._handshaker.handshake(tls, peer, False, transport, slot.source)
            self._budget.authenticated(slot, link.hello.node_id)
            return link
        if tls.protocol() == ALPN_BULK:
            link, connection = await self._bulk_server.admit(tls)
            self._budget.authenticated(slot, link.hello.node_id)
            return link, connection
        if tls.protocol() == ALPN_SIDE:
            arrival = await self._side_links.admit(tls)
            self._budget.authenticated(slot, arrival.node_id)
            return arrival
        if tls.protocol() == ALPN_JOIN:
            slot.scope.deadline = inf  # the join protocol has its own timeouts, which it reports to the joiner
            await self._join(tls, lambda: self._budget.authenticated(slot))
        elif not tls.peer_certificate():  # a member with a newer version may offer an unknown protocol
            raise ProtocolError("the peer did not offer a supported protocol")
        return None
