"""The entry point for communicating with other members: links that are dialled on demand, and RPCs over them.

The node that first needs a link opens it, and it then stays open. Each peer has at most one (`mesh.link.link_table`).
One port serves both members and joining nodes, distinguished by ALPN. Trust never depends on the network path: a peer's
certificate must be in the trust store at the handshake and for as long as the link is open.
"""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractContextManager, aclosing, asynccontextmanager

import trio

from mesh.errors import FreecloudError, RefusedError, UnreachableError
from mesh.link.close_reason import CloseReason, Reason, RejectedByPeer
from mesh.link.hello import Hello
from mesh.link.link import Link
from mesh.link.link_table import LinkClosed as LinkClosed
from mesh.link.link_table import LinkEvent as LinkEvent
from mesh.link.link_table import LinkOpened as LinkOpened
from mesh.link.link_table import LinksLagged as LinksLagged
from mesh.link.link_table import LinkTable
from mesh.link.methods import Caller, Method
from mesh.link.mux_events import MuxConfig
from mesh.link.unary import UnaryRequest
from mesh.loop.batch import Batch
from mesh.names import NodeId
from mesh.peers.dialer import Dialer
from mesh.peers.handshake import Handshaker
from mesh.peers.join import AdmissionHandler, SecretHandler, serve_join
from mesh.peers.join_tunnels import JoinTunnels
from mesh.peers.link_runner import LinkRunner
from mesh.peers.listener import Port
from mesh.peers.path_status import PeerPath, describe_path
from mesh.peers.peer_statistics import PeersStatistics, statistics_of
from mesh.peers.relay import LinkRelay
from mesh.peers.side_links import SideLinks
from mesh.rpc.bulk_server import BulkServer
from mesh.rpc.client import LinkClosedError, call_on, stream_on, tunnel_on
from mesh.rpc.server import RpcServer
from mesh.rpc.tunnel import Tunnel, local_tunnel
from mesh.security.handshake_limits import HandshakeLimits, UnauthenticatedBudget
from mesh.security.identity import Identity
from mesh.security.tls import UNKNOWN_PEER, TlsContexts, TlsStream
from mesh.security.trust import TrustStore
from mesh.transports.dial import dial_any
from mesh.transports.kinds import Transport
from mesh.transports.stream import Dialler, Stream


class Peers:
    """Manages the links to other members, makes RPCs over them, and serves the mesh port.

    Args:
        identity: This node's identity.
        trust: The current members. Call `trust_changed` after each `TrustStore.update`.
        server: Handles incoming RPCs.
        hello: Returns this node's current hello message.
        rng: The source of back-off jitter.
        join_handler: The join handler. Without one, joining nodes are refused.
        on_close_reason: Called with the close reason when a peer rejects this node permanently.
        on_unknown_peer: Called when either end of a connection did not recognize the other, which may mean that this
            node's cluster state is stale. The callee limits the rate.
        dial: Opens a stream to an address.
        dial_private: Whether to dial private and loopback addresses. A hosted node does not.
        config: The limits and timeouts of every link.
        handshakes: The limits on unauthenticated connections.
    """

    def __init__(
        self,
        identity: Identity,
        trust: TrustStore,
        server: RpcServer,
        hello: Callable[[], Hello],
        *,
        rng: random.Random,
        join_handler: AdmissionHandler | None = None,
        on_unknown_peer: Callable[[], None] = lambda: None,
        on_close_reason: Callable[[NodeId, CloseReason], None] = lambda node_id, close_reason: None,
        dial: Dialler = dial_any,
        dial_private: bool = True,
        config: MuxConfig | None = None,
        handshakes: HandshakeLimits | None = None,
    ) -> None:
        self._identity = identity
        self._trust = trust
        self._server = server
        self._hello = hello
        self.join_handler = join_handler
        self.secret_handler: SecretHandler | None = None
        self._on_unknown_peer = on_unknown_peer
        self._on_close_reason = on_close_reason
        self._config = config or MuxConfig()
        self._contexts = TlsContexts(identity, trust)
        self._links = LinkTable(identity.node_id)
        self.batch = Batch()
        self._handshaker = Handshaker(trust, self._links, lambda: self._hello(), self._config, self.batch)
        self._bulk_server = BulkServer(trust, self._links, self._handle_bulk)
        self.side_links = SideLinks(trust, self._links, lambda node_id: self._dialer.tcp_addresses(node_id))
        self._budget = UnauthenticatedBudget(handshakes or HandshakeLimits())
        self._port = self._make_port()
        self._nursery: trio.Nursery | None = None
        self.relay = LinkRelay(
            identity.node_id,
            self._links,
            trust,
            server,
            rng=rng,
            accept_relayed=self._port.accept_relayed,
            connect_soon=lambda to: self._dialer.probe(to),
        )
        self._dialer = self._make_dialer(rng, dial, dial_private)
        self._runner = LinkRunner(trust, self._links, server, self._dialer, lambda: self._hello(), on_close_reason)
        self._join_tunnels = JoinTunnels(trust, server, self._port, self.open_tunnel)
        self._unknown_peers_refused = 0
        self._joins_admitted = 0
        self._joins_refused = 0
        self._oneways_unsent = self._oneways_dropped = 0

    def _make_dialer(self, rng: random.Random, dial: Dialler, dial_private: bool) -> Dialer:
        return Dialer(
            self._identity.node_id,
            self._trust,
            self._links,
            self._contexts,
            self._handshaker,
            self.relay,
            rng=rng,
            dial=dial,
            dial_private=dial_private,
            run_link=self._run_link,
            on_refused=self._note_refusal,
        )

    def _make_port(self) -> Port:
        return Port(
            self._budget,
            self._trust,
            self._contexts,
            self._handshaker,
            self._bulk_server,
            self.side_links,
            run_link=self._run_link,
            join=self._serve_joiner,
            on_failed=self._note_unknown_peer,
        )

    async def run(
        self,
        listeners: Sequence[trio.SocketListener],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve the mesh port and run the links until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            self._dialer.start(nursery)
            try:
                for listener in listeners:
                    nursery.start_soon(self._port.listen, listener)
                task_status.started()
                await trio.sleep_forever()
            finally:
                self._nursery = None
                self._dialer.stop()

    async def accept(self, stream: Stream, source: str, transport: Transport) -> None:
        """Authenticate and serve a node's inbound connection that came by WebSocket or WebRTC, until it ends.

        The caller closes the stream.

        Raises:
            ExhaustedError: The handshake budget has no room for `source`, an IP address or a node id.
        """
        await self._port.accept(stream, source, transport)

    async def open_join_stream(self, node_id: NodeId) -> Stream:
        """Open a tunnel to a trusted member, to forward a new node's join request. Raises like `Peers.call`."""
        return await self._join_tunnels.open(node_id)

    def set_webrtc(self, open_channel: Callable[[NodeId], Awaitable[Stream]]) -> None:
        """Set the function that opens a WebRTC channel to a trusted peer whose link is relayed."""
        self._dialer.open_webrtc = open_channel

    def set_addresses(self, node_id: NodeId, addresses: tuple[str, ...]) -> None:
        """Replace the peer's addresses, each `HOST:PORT` or a URL. New ones are tried without waiting for a back-off.

        A peer with a URL is a gateway, and this node keeps a link to it.
        """
        self._dialer.set_addresses(node_id, tuple(addresses))
        self._budget.expect(node_id, addresses)

    def peer_seen(self, node_id: NodeId) -> None:
        """Record a sign that the peer is alive, so that the next connection attempt skips its back-off."""
        self._dialer.seen(node_id)

    def connect_soon(self, node_id: NodeId) -> None:
        """Start connecting to a peer in the background, unless it is already linked."""
        if self._links.get(node_id) is None:
            self._dialer.search(node_id)

    def set_paused(self, node_id: NodeId, is_paused: bool) -> None:
        """Stop or resume dialling a peer on every path. Its link stays open, and it may still dial this node."""
        self._dialer.set_paused(node_id, is_paused)

    def paused(self) -> set[NodeId]:
        return set(filter(self._dialer.is_paused, self._trust.members()))

    def disconnect(self, node_id: NodeId, why: str) -> None:
        for link in self._links.all_links():
            if link.hello.node_id == node_id:
                link.close(why)

    def linked_since(self, node_id: NodeId) -> float | None:
        link = self._links.get(node_id)
        return link.opened_at if link else None

    def trusted_members(self) -> list[NodeId]:
        return [node_id for node_id in self.members() if not self._is_untrusted(node_id)]

    def linked(self) -> frozenset[NodeId]:
        """Return the peers that have an open link."""
        return self._links.linked()

    def nearest(self) -> list[NodeId]:
        """List the linked peers by round-trip time. Part-time nodes come last, because they may be suspended."""
        return sorted(self.linked(), key=lambda node_id: (self._is_part_time(node_id), self.rtt_s(node_id)))

    def prefer_always_on(self, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Leave out the part-time nodes, unless there are no others."""
        nodes = sorted(nodes)
        return [node_id for node_id in nodes if not self._is_part_time(node_id)] or nodes

    def link_to(self, node_id: NodeId) -> Link | None:
        """Return the open link to a peer, or None if there is none or the peer is untrusted.

        Hot paths use the link to send small RPCs directly (`Link.unary_calls`), which avoids a task per call.
        """
        return None if self._is_untrusted(node_id) else self._links.get(node_id)

    def any_link_to(self, node_id: NodeId) -> Link | None:
        """Return the open link to a peer, even an untrusted one."""
        return self._links.get(node_id)

    def sent_bytes(self) -> int:
        """Return an estimate of the bytes that all links have sent since the start, without bulk connections."""
        return self._runner.sent_bytes + sum(link.sent_bytes for link in self._links.all_links())

    def relay_of(self, node_id: NodeId) -> NodeId | None:
        """Return the node that relays the link to a peer, or None if the link is direct or missing."""
        link = self._links.get(node_id)
        return NodeId(link.via) if link is not None and link.transport is Transport.RELAY else None

    def hello_of(self, node_id: NodeId) -> Hello | None:
        """Return the hello message that a peer sent when its link opened, or None if it is not linked."""
        link = self._links.get(node_id)
        return link.hello if link else None

    def rtt_s(self, node_id: NodeId) -> float:
        """Return the round-trip time to a peer in seconds, or `inf` if it is not linked or not measured yet."""
        link = self._links.get(node_id)
        return link.mux.keepalive.rtt_s if link else float("inf")

    def is_relayed(self, node_id: NodeId) -> bool:
        """Return whether the link to a peer passes through another node."""
        return self.transport_of(node_id) is Transport.RELAY

    def transport_of(self, node_id: NodeId) -> Transport | None:
        """Return the transport of the link to a peer, or None if there is no link."""
        link = self._links.get(node_id)
        return link.transport if link else None

    def silent_s(self, node_id: NodeId) -> float:
        """Return for how long a peer has been silent, or `inf` if it is not linked.

        A healthy idle link is silent for about `MuxConfig.keepalive_s` between pings. A metered link's longer pauses
        count as that much until a ping is overdue.
        """
        link = self._links.get(node_id)
        return link.mux.keepalive.silent_s(trio.current_time()) if link else float("inf")

    def is_metered_relay(self, node_id: NodeId) -> bool:
        """Return whether a hosted node relays the link to a peer, and no ping on that link is overdue."""
        link = self._links.get(node_id)
        return link is not None and link.is_metered and link.transport is Transport.RELAY and not link.is_silent()

    def since_last_frame_s(self, node_id: NodeId) -> float:
        """Return the seconds since the last frame from a peer, or `inf` if it is not linked."""
        link = self._links.get(node_id)
        return trio.current_time() - link.mux.keepalive.last_heard if link else float("inf")

    def direct_silent_s(self, node_id: NodeId) -> float:
        """Return the seconds since the last frame on a direct link to a peer, or `inf` for a relayed link or none."""
        return float("inf") if self.is_relayed(node_id) else self.since_last_frame_s(node_id)

    def path_status(self, node_id: NodeId) -> PeerPath:
        """Report which transport connects this node to a member, and why each better transport is not in use."""
        return describe_path(node_id, self._links.get(node_id), self._dialer, self._trust)

    def members(self) -> list[NodeId]:
        """List the other members."""
        return [node_id for node_id in self._trust.members() if node_id != self._identity.node_id]

    async def wait_for_link(self, node_id: NodeId, *, deadline: float) -> None:
        """Connect to a peer unless it is linked. Raises UnreachableError if that fails."""
        await self._dialer.link_to(node_id, deadline)

    def watch_links(self) -> AbstractContextManager[trio.MemoryReceiveChannel[LinkEvent]]:
        """Subscribe to `LinkOpened` and `LinkClosed` events. A subscriber that falls behind gets `LinksLagged`."""
        return self._links.watch()

    def trust_changed(self) -> None:
        """Immediately close every link whose certificate is no longer in the trust store."""
        for link in self._links.all_links():
            if self._trust.by_certificate(link.certificate) is None:
                why = "the peer is no longer a member"
                if self._trust.was_removed(link.certificate):
                    link.reject(self._handshaker.close_frame(Reason.REMOVED), why)
                link.close(why)
        self._dialer.trust_changed()
        self._budget.keep_only(lambda node_id: self._trust.get(node_id) is not None)

    async def call[RequestT, ResponseT](
        self, node_id: NodeId, method: Method[RequestT, ResponseT], request: RequestT, *, deadline: float
    ) -> ResponseT:
        """Make a unary RPC to a peer, or to this node itself, and return the response.

        Args:
            deadline: An absolute trio time. The remaining time is sent with the call.

        Raises:
            UnreachableError: Nothing was sent.
            DeadlineError: No response arrived in time. The call may have taken effect.
            OutcomeUnknown: The link was lost after the request was sent.
            FreecloudError: The handler raised this error.
        """
        if node_id == self._identity.node_id:
            return await self._server.call_local(self._trust, Caller(node_id, deadline), method, request)
        self._check_target(node_id, method.allow_untrusted)
        while True:
            link = await self._dialer.link_to(node_id, deadline)
            try:
                return await call_on(link, method, request, deadline)
            except LinkClosedError:
                continue

    @asynccontextmanager
    async def stream[RequestT, ResponseT](
        self, node_id: NodeId, method: Method[RequestT, ResponseT], request: RequestT, *, deadline: float
    ) -> AsyncIterator[AsyncIterator[ResponseT]]:
        """Make a streaming RPC, and yield an async iterator over the responses.

        Leaving the block cancels the remote handler. Raises like `call`, on entry or during iteration.
        """
        if node_id == self._identity.node_id:
            responses = self._server.stream_local(self._trust, Caller(node_id, deadline), method, request)
            async with aclosing(responses):
                yield responses
            return
        self._check_target(node_id, method.allow_untrusted)
        entered = False
        while not entered:
            link = await self._dialer.link_to(node_id, deadline)
            try:
                async with stream_on(link, method, request, deadline) as remote:
                    entered = True
                    yield remote
            except LinkClosedError:
                if entered:
                    raise

    def notify[RequestT, ResponseT](
        self, node_id: NodeId, method: Method[RequestT, ResponseT], request: RequestT
    ) -> bool:
        """Send a one-way message without blocking. Delivery is not guaranteed.

        Returns:
            False if it was not sent, because the send queue is full or there is no link (which starts a dial).
        """
        if node_id == self._identity.node_id:
            self._server.notify_local(self._trust, Caller(node_id, float("inf")), method, request)
            return True
        link = self._links.current.get(node_id)
        return (link is not None and link.notify(method.priority, method.encode_oneway(request))) or self._note_unsent(
            node_id
        )

    def notify_all[RequestT, ResponseT](
        self, peers: Sequence[NodeId], method: Method[RequestT, ResponseT], request: RequestT
    ) -> int:
        """Send a one-way message to each of these other nodes, and return the number of failed sends."""
        payload = method.encode_oneway(request)
        unsent = 0
        for node_id in peers:
            link = self._links.current.get(node_id)
            if link is None or not link.notify(method.priority, payload):
                self._note_unsent(node_id)
                unsent += 1
        return unsent

    def repeat[RequestT, ResponseT](
        self, node_id: NodeId, method: Method[RequestT, ResponseT], request: RequestT, *, topic: int, every_s: float
    ) -> bool:
        """Send another node a one-way message that the caller sends every `every_s`, and return as `notify` does.

        If a hosted node relays the link, only changes of the message are sent; see `mesh.link.repeats`.
        """
        if (link := self._links.get(node_id)) is None or not link.is_metered:
            return self.notify(node_id, method, request)
        payload = method.encode_oneway(request)
        return link.repeat(method.priority, payload, topic=topic, every_s=every_s) or self._note_unsent(node_id)

    def _note_unsent(self, node_id: NodeId) -> bool:
        """Count a one-way message that could not be sent, dial the peer if it has no link, and return False."""
        self._oneways_unsent += 1
        if (link := self._links.get(node_id)) is None:
            self._dialer.search(node_id)
        elif link.open:
            self._oneways_dropped += 1
        return False

    async def open_tunnel(
        self, node_id: NodeId, kind: str, header: bytes, *, deadline: float, allow_untrusted: bool = False
    ) -> Tunnel:
        """Open a byte stream to the peer's handler for `kind`, and wait until it accepts. Raises like `call`.

        The deadline applies only to opening. The caller closes the tunnel. A tunnel to an untrusted node requires
        `allow_untrusted`.
        """
        if node_id == self._identity.node_id:
            return await self._open_local_tunnel(kind, header, deadline)
        self._check_target(node_id, allow_untrusted)
        while True:
            link = await self._dialer.link_to(node_id, deadline)
            try:
                return await tunnel_on(link, kind, header, deadline)
            except LinkClosedError:
                continue

    def _is_part_time(self, node_id: NodeId) -> bool:
        peer = self._trust.get(node_id)
        return peer is not None and peer.is_part_time

    def _is_untrusted(self, node_id: NodeId) -> bool:
        peer = self._trust.get(node_id)
        return peer is not None and not peer.trusted

    def _check_target(self, node_id: NodeId, allow_untrusted: bool) -> None:
        """Raise RefusedError if the target is an untrusted node and the request is not allowed for such nodes."""
        if not allow_untrusted and self._is_untrusted(node_id):
            raise RefusedError(f"this request cannot be sent to untrusted node {node_id}", code="member.untrusted")

    def statistics(self) -> PeersStatistics:
        now = trio.current_time()
        return PeersStatistics(
            links=tuple(statistics_of(link, now) for link in self._links.all_links()),
            unauthenticated=self._budget.statistics(),
            unknown_peers_refused=self._unknown_peers_refused + self._port.protocol_errors,
            dials=self._dialer.attempted,
            dials_failed=self._dialer.failed,
            joins_admitted=self._joins_admitted,
            joins_refused=self._joins_refused,
            oneways_unsent=self._oneways_unsent,
            relayed=self.relay.relayed,
            oneways_dropped=self._oneways_dropped,
            calls_refused=self._runner.calls_refused + sum(link.mux.refused_calls for link in self._links.all_links()),
            faults=tuple(sorted((self._runner.faults + self._bulk_server.faults).items())),
        )

    async def _handle_bulk(self, link: Link, call: UnaryRequest) -> bytes:
        return await self._server.handle_bulk(self._trust, link.hello.node_id, call)

    async def _serve_joiner(self, tls: TlsStream, on_authenticated: Callable[[], None]) -> None:
        if self.join_handler is None:
            return
        if await serve_join(tls, self.join_handler, self._identity, on_authenticated, self.secret_handler):
            self._joins_admitted += 1
        else:
            self._joins_refused += 1

    def _note_refusal(self, node_id: NodeId, error: FreecloudError) -> None:
        self._note_unknown_peer(error)
        if isinstance(error, RejectedByPeer):
            self._on_close_reason(node_id, error.close_reason)

    def _note_unknown_peer(self, error: FreecloudError) -> None:
        if error.stable_code == UNKNOWN_PEER:
            self._unknown_peers_refused += 1
            self._on_unknown_peer()

    async def _run_link(self, link: Link) -> None:
        await self._runner.run_link(link)

    async def _open_local_tunnel(self, kind: str, header: bytes, deadline: float) -> Tunnel:
        if self._nursery is None:
            raise UnreachableError("this node is stopping")
        ours, theirs = local_tunnel()
        caller = Caller(self._identity.node_id, deadline)
        await self._nursery.start(self._server.serve_local_tunnel, self._trust, caller, kind, header, theirs)
        return ours
