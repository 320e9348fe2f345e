"""Runs each established connection to another node until it closes, and passes its requests to the RPC server."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from mesh.link.close_reason import CloseReason
from mesh.link.hello import Hello
from mesh.link.link import Link, LinkResult
from mesh.link.link_streams import MuxStream
from mesh.link.link_table import LinkTable
from mesh.link.methods import Caller
from mesh.link.priorities import Priority
from mesh.link.unary import UnaryCalls, UnaryRequest
from mesh.names import NodeId
from mesh.peers.dialer import Dialer
from mesh.rpc.server import RpcServer
from mesh.security.trust import TrustStore
from mesh.transports.kinds import Transport


class LinkRunner:
    """Runs all links of a node, and passes their requests to the RPC server and their state changes to the dialer."""

    def __init__(
        self,
        trust: TrustStore,
        links: LinkTable,
        server: RpcServer,
        dialer: Dialer,
        hello: Callable[[], Hello],
        on_close_reason: Callable[[NodeId, CloseReason], None],
    ) -> None:
        self._trust = trust
        self._links = links
        self._server = server
        self._dialer = dialer
        self._hello = hello
        self._on_close_reason = on_close_reason
        self.calls_refused = 0  # on links that have ended
        self.sent_bytes = 0  # likewise
        self.faults: Counter[str] = Counter()

    async def run_link(self, link: Link) -> None:
        """Register a new connection to a peer, run it until it closes, and then unregister it."""
        node_id, is_tcp = link.hello.node_id, link.transport is Transport.TCP
        if is_tcp:
            link.bulk_pool.open_bulk = lambda: self._dialer.open_bulk(link, self._hello().boot_nonce)
        if self._links.add(link):
            self._dialer.link_changed(node_id)
        else:
            link.drain()
        result = LinkResult(by_kernel=False, why="this node is stopping")
        try:
            result = await link.run(self)
        finally:
            self.sent_bytes += link.sent_bytes
            # An edge or a relay can close any other link, so its end says nothing about the peer's process.
            self._links.remove(link, by_kernel=result.by_kernel and is_tcp)
        self._dialer.link_changed(node_id, result.why)
        self.calls_refused += link.mux.refused_calls
        if result.fault:
            self.faults[result.fault] += 1

    async def serve_stream(self, link: Link, stream: MuxStream) -> None:
        await self._server.serve(self._trust, link.hello.node_id, stream)

    def handle_oneway(self, peer: Caller, priority: Priority, payload: bytes) -> None:
        self._server.handle_oneway(self._trust, peer, priority, payload)

    def handle_unary(self, peer: Caller, unary_calls: UnaryCalls, call: UnaryRequest) -> None:
        self._server.handle_unary(self._trust, peer, unary_calls, call)

    def handle_close_reason(self, link: Link, close_reason: CloseReason) -> None:
        self._on_close_reason(link.hello.node_id, close_reason)

    def link_draining(self, link: Link) -> None:
        self._links.mark_draining(link)
        link.drain()  # the link closes only when both ends are draining it
        self._dialer.link_changed(link.hello.node_id, "the peer chose another connection")

    def link_silent(self, link: Link) -> None:
        if self._links.get(link.hello.node_id) is link:
            self._dialer.search(link.hello.node_id)
