"""Runs each established connection to another node until it closes, and passes its requests to the RPC server."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from mesh.link.close_reason import LastWord
from mesh.link.hello import Hello
from mesh.link.link import Link, LinkOver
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
        on_last_word: Callable[[NodeId, LastWord], None],
    ) -> None:
        self._trust = trust
        self._links = links
        self._server = server
        self._dialer = dialer
        self._hello = hello
        self._on_last_word = on_last_word
        self.calls_refused = 0  # on links that have ended
        self.sent_bytes = 0  # likewise
        self.faults: Counter[str] = Counter()

    async def carry(self, link: Link) -> None:
        """Register a new connection to a peer, run it until it closes, and then unregister it."""
        node_id, is_tcp = link.hello.node_id, link.transport is Transport.TCP
        if is_tcp:
            link.lines.open_line = lambda: self._dialer.open_line(link, self._hello().boot_nonce)
        if self._links.add(link):
            self._dialer.link_changed(node_id)
        else:
            link.retire()
        over = LinkOver(by_kernel=False, why="this node is stopping")
        try:
            over = await link.run(self)
        finally:
            self.sent_bytes += link.sent_bytes
            # An edge or a relay can close any other link, so its end says nothing about the peer's process.
            self._links.remove(link, by_kernel=over.by_kernel and is_tcp)
        self._dialer.link_changed(node_id, over.why)
        self.calls_refused += link.mux.over_limit
        if over.fault:
            self.faults[over.fault] += 1

    async def serve_stream(self, link: Link, stream: MuxStream) -> None:
        await self._server.serve(self._trust, link.hello.node_id, stream)

    def take_notice(self, peer: Caller, lane: Priority, payload: bytes) -> None:
        self._server.take_notice(self._trust, peer, lane, payload)

    def take_question(self, peer: Caller, questions: UnaryCalls, question: UnaryRequest) -> None:
        self._server.take_question(self._trust, peer, questions, question)

    def take_last_word(self, link: Link, word: LastWord) -> None:
        self._on_last_word(link.hello.node_id, word)

    def link_retired(self, link: Link) -> None:
        self._links.retired(link)
        link.retire()  # the link closes only when both ends have retired it
        self._dialer.link_changed(link.hello.node_id, "the peer chose another connection")

    def link_silent(self, link: Link) -> None:
        if self._links.get(link.hello.node_id) is link:
            self._dialer.search(link.hello.node_id)
