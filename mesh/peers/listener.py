"""The mesh port, which authenticates inbound connections and serves them as links, bulk connections or joins."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from math import inf

import trio

from mesh.errors import ExhaustedError, FreecloudError, ProtocolError
from mesh.link.bulk_conn import BulkConnection
from mesh.link.link import Link
from mesh.loop.accepting import accept_chosen
from mesh.names import NodeId
from mesh.peers.handshake import Handshaker
from mesh.rpc.bulk_server import BulkServer
from mesh.security.handshake_limits import HandshakeSlot, Progress, UnauthenticatedBudget
from mesh.security.tls import ALPN_BULK, ALPN_JOIN, ALPN_MESH, TlsContexts, TlsStream
from mesh.security.trust import TrustStore
from mesh.transports.kinds import Transport
from mesh.transports.stream import Stream
from mesh.transports.tcp import TcpStream


class Port:
    """Accepts and authenticates inbound connections from other nodes.

    Args:
        carry: Runs a link until it closes.
        join: Serves a joining node, and calls its second argument once that node has proved that it is invited.
        failed: Called with the error when a handshake fails.
    """

    def __init__(
        self,
        budget: UnauthenticatedBudget,
        trust: TrustStore,
        contexts: TlsContexts,
        greeter: Handshaker,
        lines: BulkServer,
        *,
        carry: Callable[[Link], Awaitable[None]],
        join: Callable[[TlsStream, Callable[[], None]], Awaitable[None]],
        failed: Callable[[FreecloudError], None],
    ) -> None:
        self._budget = budget
        self._trust = trust
        self._contexts = contexts
        self._greeter = greeter
        self._lines = lines
        self._carry = carry
        self._join = join
        self._failed = failed
        self.garbled = 0
        """The number of connections whose handshake failed with a protocol error."""

    async def listen(self, listener: trio.SocketListener) -> None:
        """Accept connections until cancelled, and then close the listener."""
        async with trio.open_nursery() as nursery:
            await accept_chosen(
                listener, self._budget.enter, lambda sock, place: nursery.start_soon(self._serve_socket, sock, place)
            )

    async def accept(
        self, stream: Stream, source: str, transport: Transport, protocols: tuple[str, ...] = (ALPN_MESH, ALPN_JOIN)
    ) -> None:
        """Authenticate and serve a node's inbound connection that came by WebSocket, WebRTC or relay, until it ends.

        The caller closes the stream.

        Raises:
            ExhaustedError: The handshake budget has no room for `source`.
        """
        if (place := self._budget.enter(source)) is None:
            raise ExhaustedError(
                "too many unauthenticated connections are open", hint="try again", code="limit.handshakes-an-address"
            )
        await self._serve(stream, place, transport, protocols)

    async def land(self, stream: Stream, relay: NodeId) -> None:
        """Serve an inbound connection that another node relayed.

        Only a member's main connection is accepted this way, not a join or an extra connection for large RPCs.
        """
        await self.accept(stream, relay, Transport.RELAY, (ALPN_MESH,))

    async def _serve_socket(self, sock: trio.socket.SocketType, place: HandshakeSlot) -> None:
        stream = TcpStream(sock)
        try:
            await self._serve(stream, place, Transport.TCP, (ALPN_MESH, ALPN_JOIN, ALPN_BULK), sock)
        finally:
            with trio.move_on_after(1.0, shield=True):
                await stream.aclose()

    async def _serve(
        self,
        stream: Stream,
        place: HandshakeSlot,
        transport: Transport,
        protocols: tuple[str, ...],
        sock: trio.socket.SocketType | None = None,
    ) -> None:
        proven: Link | tuple[Link, BulkConnection] | None = None
        try:
            with place.scope:
                if sock is not None:
                    await trio.lowlevel.wait_readable(sock)  # spend nothing on TLS until the client sends data
                place.progress = Progress.SPOKE
                tls = TlsStream(stream, self._contexts.server(), server_side=True)
                await tls.handshake()
                place.progress = Progress.SECURED
                if tls.protocol() not in (None, *protocols):
                    raise ProtocolError(f"the protocol {tls.protocol()} is not allowed on this connection")
                proven = await self._prove(tls, place, transport)
        except FreecloudError as error:
            self.garbled += isinstance(error, ProtocolError)
            self._failed(error)
        finally:
            self._budget.leave(place)
        if isinstance(proven, Link):
            await self._carry(proven)
        elif proven is not None:
            await self._lines.serve(tls, *proven)

    async def _prove(
        self, tls: TlsStream, place: HandshakeSlot, transport: Transport
    ) -> Link | tuple[Link, BulkConnection] | None:
        """Authenticate an inbound TLS connection, whose ALPN protocol says which of three kinds it is.

        For a member's main connection, return the new `Link`. For an extra connection for large RPCs, return the
        member's existing `Link` and the new connection. A join request is served here and returns None, as does an
        unknown protocol from a newer member.
        """
        if tls.protocol() == ALPN_MESH:
            peer = self._trust.by_certificate(tls.peer_certificate() or b"")
            link = await self._greeter.greet(tls, peer, False, transport, place.source)
            self._budget.proved(place, link.hello.node_id)
            return link
        if tls.protocol() == ALPN_BULK:
            link, line = await self._lines.admit(tls)
            self._budget.proved(place, link.hello.node_id)
            return link, line
        if tls.protocol() == ALPN_JOIN:
            place.scope.deadline = inf  # the join protocol has its own timeouts, which it reports to the joiner
            await self._join(tls, lambda: self._budget.proved(place))
        elif not tls.peer_certificate():  # a member with a newer version may offer an unknown protocol
            raise ProtocolError("the peer did not offer a supported protocol")
        return None
