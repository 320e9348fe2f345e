"""Relaying a link through a third member, for two nodes that cannot connect directly.

    this node ── link ── relay ── link ── the peer        a tunnel on each link; together they carry an ordinary link

The two ends authenticate each other by certificate as usual, and the relay cannot decrypt their TLS traffic. A request
names a member id, never an address, so a relay cannot be used to reach other hosts. A path has at most one relay,
because a relay never forwards over a relayed link.

A trusted node relays to any member. An untrusted node relays only if it is a gateway, and only between trusted nodes.

Source: Alfatafta et al., "Toward a Generic Fault Tolerance Technique for Partial Network Partitioning" (OSDI 2020), for
masking partial partitions at the communication layer.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Awaitable, Callable
from weakref import WeakKeyDictionary

import trio

from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, FreecloudError, ProtocolError, RefusedError, UnreachableError
from mesh.link.link import Link
from mesh.link.link_table import LinkTable
from mesh.names import NodeId, Role
from mesh.peers.path_race import HEAD_START_S, Path
from mesh.rpc.client import LinkClosedError, tunnel_on
from mesh.rpc.server import Caller, RpcServer
from mesh.rpc.tunnel import Tunnel
from mesh.security.trust import TrustStore
from mesh.stream_copy import ABANDONED_S, join_streams
from mesh.transports.kinds import Transport
from mesh.transports.stream import RECEIVE_BYTES, BulkStream, Losses, Stream

RELAY_TUNNEL = "mesh.bridge"
"""The tunnel kind that asks a node to relay to the member in the header."""

RELAYED_LINK_TUNNEL = "mesh.landing"
"""The tunnel kind of the second leg, from the relay to the target."""

OPEN_S = 4.0
"""The limit for one relay to open both legs. A relay without a link to the peer refuses at once."""

EAGER_S, METERED_RETRY_S = 20.0, 60.0
"""A hosted relay that has failed to reach a peer for the first time span is then asked only once in the second.

Each refusal costs the hosted node traffic. A peer that returns asks the relay itself.
"""

NEAREST, TRIED_MAX = 8, 16
"""The relays tried for one peer: all gateways, the `NEAREST` closest nodes, and random others up to `TRIED_MAX`."""

RELAYED_MAX, RELAYED_PER_CALLER_MAX = 1024, 64
"""The most links that this node relays, in total (every pair of 45 nodes) and per caller. Each takes three tasks."""


@dataclass(frozen=True, slots=True)
class _Refusals:
    """A hosted relay's consecutive failures to reach one peer."""

    first_at: float
    last_at: float
    why: str

    def is_backing_off(self, now: float) -> bool:
        return self.last_at >= self.first_at + EAGER_S and now < self.last_at + METERED_RETRY_S


class RelayedStream:
    """Wraps a byte tunnel through a relay node as a `Stream`, so that it can be used like a direct connection."""

    def __init__(self, tunnel: Tunnel) -> None:
        tunnel.minimize_buffering()
        self._tunnel = tunnel
        self._unsent = b""  # bytes buffered by `try_send`

    async def send_all(self, payload: bytes) -> None:
        payload, self._unsent = self._unsent + payload, b""
        await self._tunnel.send_all(payload)

    def losses(self) -> Losses:
        return Losses()  # the underlying links handle their own packet loss

    def try_send(self, payload: bytes) -> bool:
        self._unsent += payload
        return not self._unsent

    async def receive_some(self, bytes_max: int) -> bytes:
        return await self._tunnel.receive_some(bytes_max)

    async def receive_each(self, callback: Callable[[bytes], None]) -> None:
        while received := await self.receive_some(RECEIVE_BYTES):
            callback(received)

    def as_bulk_stream(self) -> BulkStream | None:
        return None

    async def aclose(self) -> None:
        await self._tunnel.aclose()


class LinkRelay:
    """Opens connections through other members, and relays connections for them.

    Args:
        me: This node's id.
        links: This node's links.
        trust: The current members.
        server: The RPC server on which to register the relay tunnels.
        rng: Samples the relays of a large mesh.
        accept_relayed: Serves a connection that arrived through a relay, like one at the mesh port, until it closes.
        connect_soon: Starts opening a direct link to a member in the background.
    """

    def __init__(
        self,
        me: NodeId,
        links: LinkTable,
        trust: TrustStore,
        server: RpcServer,
        *,
        rng: random.Random,
        accept_relayed: Callable[[Stream, NodeId], Awaitable[None]],
        connect_soon: Callable[[NodeId], object],
    ) -> None:
        self._me = me
        self._links = links
        self._trust = trust
        self._accept_relayed = accept_relayed
        self._connect_soon = connect_soon
        self._rng = rng
        self.gateways: set[NodeId] = set()  # the peers that have a URL
        self.relayed = 0  # links that this node is relaying now
        self.missed = 0  # requests to relay to a member without a link
        self._relayed_per_caller: Counter[NodeId] = Counter()
        self._refusals: WeakKeyDictionary[Link, dict[NodeId, _Refusals]] = WeakKeyDictionary()
        server.register_tunnel(RELAY_TUNNEL, Role.TRUSTED, self._serve)
        server.register_tunnel(RELAYED_LINK_TUNNEL, Role.MEMBER, self._serve_relayed_link)

    def paths_to(self, to: NodeId) -> list[Path]:
        """List the possible relays to this peer: always-on, part-time and then untrusted ones, each by latency."""
        paths = [path for one in sorted(self._links.linked()) if (path := self.path_through(one, to))]
        paths.sort(key=lambda path: (path.untrusted, self._is_part_time(path.target), path.head_start_s))
        optional = [path for path in paths[NEAREST:] if path.target not in self.gateways]
        left_out = set(self._rng.sample(optional, max(0, min(len(optional), len(paths) - TRIED_MAX))))
        return [path for path in paths if path not in left_out]

    def path_through(self, relay: NodeId, to: NodeId) -> Path | None:
        """Return a route to the peer `to` through the member `relay`, or None if the relay is unusable or forbidden."""
        link = self._direct_link(relay)
        if link is None or relay == to or not self._is_trusted(self._me):
            return None
        untrusted = not self._is_trusted(relay)
        if untrusted and not (relay in self.gateways and self._is_trusted(to)):
            return None
        return Path(Transport.RELAY, relay, untrusted, HEAD_START_S + link.mux.keepalive.allowance_s())

    async def dial(self, relay: NodeId, to: NodeId) -> Stream:
        """Open a byte stream to a peer through a relay. The caller then runs the TLS handshake.

        Raises:
            UnreachableError: The relay cannot reach the peer either, or is at its limit.
        """
        what = f"{relay} cannot relay"
        if (link := self._direct_link(relay)) is None:
            raise UnreachableError(what, why="the connection to it was just lost")
        now, refusals = trio.current_time(), self._refusals.setdefault(link, {}) if link.is_metered else {}
        if (before := refusals.get(to)) is not None and before.is_backing_off(now):
            raise UnreachableError(what, why=before.why)
        try:
            return RelayedStream(await tunnel_on(link, RELAY_TUNNEL, to.encode(), now + OPEN_S))
        except LinkClosedError:
            raise UnreachableError(what, why="the connection to it was just lost") from None
        except FreecloudError as error:
            refusals[to] = _Refusals(before.first_at if before else now, now, printable(str(error)))
            raise UnreachableError(what, why=refusals[to].why) from error

    def forget_refusals(self, node_id: NodeId) -> None:
        """Let every relay be asked for a peer at once, because it has just been linked."""
        for refusals in self._refusals.values():
            refusals.pop(node_id, None)

    def _is_part_time(self, node_id: str) -> bool:
        peer = self._trust.get(NodeId(node_id))
        return peer is not None and peer.is_part_time

    def _is_trusted(self, node_id: NodeId) -> bool:
        return self._trust.role_ok(node_id, Role.TRUSTED)

    def _direct_link(self, node_id: NodeId) -> Link | None:
        """Return the connection to a node if it can be one hop of a relayed connection: it is direct and responsive."""
        link = self._links.get(node_id)
        return None if link is None or link.transport is Transport.RELAY or link.is_silent() else link

    async def _serve_relayed_link(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        await self._accept_relayed(RelayedStream(tunnel), caller.node_id)

    async def _serve(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        try:
            target = NodeId(header.decode("ascii"))
        except UnicodeDecodeError as error:
            raise ProtocolError("invalid node id") from error
        if target in (self._me, caller.node_id):
            raise RefusedError("a node cannot relay a connection to itself")
        if (link := self._direct_link(target)) is None:
            self.missed += 1
            self._connect_soon(target)  # for the next attempt, because a large mesh is not fully connected
            raise UnreachableError(f"it has no direct link to {target} either")
        if self.relayed >= RELAYED_MAX or self._relayed_per_caller[caller.node_id] >= RELAYED_PER_CALLER_MAX:
            why = f"the limit is {RELAYED_MAX}, and {RELAYED_PER_CALLER_MAX} for one node"
            raise ExhaustedError("it carries too many relayed connections", why=why)
        self.relayed += 1
        self._relayed_per_caller[caller.node_id] += 1
        try:
            await self._carry(tunnel, link, caller.deadline)
        finally:
            self.relayed -= 1
            self._relayed_per_caller[caller.node_id] -= 1
            if not self._relayed_per_caller[caller.node_id]:
                del self._relayed_per_caller[caller.node_id]

    async def _carry(self, tunnel: Tunnel, link: Link, deadline: float) -> None:
        peer = link.hello.node_id
        try:
            onward = await tunnel_on(link, RELAYED_LINK_TUNNEL, peer.encode(), deadline)
        except LinkClosedError:
            raise UnreachableError(f"its connection to {peer} was just lost") from None
        tunnel.minimize_buffering()
        onward.minimize_buffering()
        try:
            await join_streams(tunnel, onward, ABANDONED_S)
        finally:
            await onward.aclose()


def printable(text: str) -> str:
    """Replace the control characters in text that another node wrote, because it is shown in terminals."""
    return "".join(character if character.isprintable() else "?" for character in text)
