"""A side link: a second link between two nodes, which a child process of one opens to the daemon of the other.

It carries only tunnels, so that the child's bytes need not pass through its own daemon. The child has no key. Its
daemon gets a single-use ticket over the main link (`mesh.peers.side_links`). The child dials the peer's mesh port,
accepts only the peer's certificate, and sends the ticket. The peer confirms with one byte, and frames follow.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

import trio

from mesh.errors import FreecloudError, ProtocolError, UnreachableError
from mesh.link.close_reason import CloseReason
from mesh.link.framing import FrameDecoder
from mesh.link.hello import Hello, HelloResult
from mesh.link.link import Link
from mesh.link.link_streams import MuxStream
from mesh.link.methods import Caller
from mesh.link.mux_events import MuxConfig, ResetReason
from mesh.link.priorities import Priority
from mesh.link.unary import UnaryCalls, UnaryRequest
from mesh.loop.batch import Batch
from mesh.names import MeshId, NodeId
from mesh.security.tls import TlsStream, side_context
from mesh.transports.stream import Dialler
from mesh.transports.tcp import dial_tcp

TICKET_BYTES = 32
ACCEPTED = b"\1"

ADDRESS_S = 3.0
"""The time to connect and authenticate at one address."""

CONFIG = MuxConfig(keepalive_s=5.0, silence_s=30.0)
"""The timers are slow because a child may be busy for long, and the main link notices a dead node."""


class Invitation(NamedTuple):
    """What a child needs to open a side link."""

    node_id: NodeId
    ticket: bytes
    certificate: bytes
    addresses: tuple[str, ...]

    def words(self) -> list[str]:
        return [self.node_id, self.ticket.hex(), self.certificate.hex(), *self.addresses]

    @classmethod
    def from_words(cls, words: list[str]) -> Invitation:
        return cls(NodeId(words[0]), bytes.fromhex(words[1]), bytes.fromhex(words[2]), tuple(words[3:]))

    def __repr__(self) -> str:
        return f"Invitation({self.node_id})"


class SideHandler:
    """The `LinkHandler` of a side link. Without `serve`, it refuses the streams that the peer opens."""

    def __init__(self, serve: Callable[[MuxStream], Awaitable[None]] | None = None) -> None:
        self._serve = serve

    async def serve_stream(self, link: Link, stream: MuxStream) -> None:
        if self._serve is None:
            stream.reset(ResetReason.PROTOCOL)
        else:
            await self._serve(stream)

    def handle_oneway(self, peer: Caller, priority: Priority, payload: bytes) -> None:
        raise ProtocolError("a side link carries only tunnels")

    def handle_unary(self, peer: Caller, unary_calls: UnaryCalls, call: UnaryRequest) -> None:
        raise ProtocolError("a side link carries only tunnels")

    def handle_close_reason(self, link: Link, close_reason: CloseReason) -> None:
        """Do nothing, because the link ends by itself."""

    def link_draining(self, link: Link) -> None:
        link.drain()

    def link_silent(self, link: Link) -> None:
        """Do nothing, because there is no other path to look for."""


def side_link(tls: TlsStream, node_id: NodeId, *, dialled: bool) -> Link:
    """Make a link of an authenticated connection. No hellos are exchanged, because the main link has done that."""
    hello = HelloResult(Hello(MeshId(""), node_id, 0, 0, b"", 0, b"", "", 0, ()), FrameDecoder(), [])
    return Link(tls, certificate=b"", hello_result=hello, dialled=dialled, config=CONFIG, batch=Batch())


async def dial_side_link(invitation: Invitation, dial: Dialler = dial_tcp) -> Link:
    """Try each address in turn, and return a link that the caller must run. Raises UnreachableError."""
    why = "the node has no TCP address that this one may dial"
    for address in invitation.addresses:
        why = f"{address} did not answer within {ADDRESS_S:g} s"
        try:
            with trio.move_on_after(ADDRESS_S):
                tls = TlsStream(await dial(address), side_context(invitation.certificate), server_side=False)
                try:
                    await _present_ticket(tls, invitation)
                except BaseException:
                    await trio.aclose_forcefully(tls)  # type: ignore[arg-type]
                    raise
                return side_link(tls, invitation.node_id, dialled=True)
        except (FreecloudError, trio.BrokenResourceError) as error:
            why = f"{address}: {error}"
    raise UnreachableError(f"cannot open a side link to {invitation.node_id}", why=why)


async def _present_ticket(tls: TlsStream, invitation: Invitation) -> None:
    await tls.handshake()
    if tls.peer_certificate() != invitation.certificate:
        raise UnreachableError("another machine answered")
    await tls.send_all(invitation.ticket)
    if await tls.receive_some(1) != ACCEPTED:
        raise UnreachableError("the node refused the ticket")
