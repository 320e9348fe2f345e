"""Gossip packets as one-way messages on a peer connection, which already authenticates and encrypts them."""

from __future__ import annotations

from gossip.messages import GOSSIP, LinkPacket
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import CallType, Method, Priority

LINK_PACKET: Method[LinkPacket, None] = Method(
    "gossip.packet", LinkPacket, None, GOSSIP, Role.TRUSTED, Priority.CONTROL, CallType.ONE_WAY, early=True
)


def send_on_link(peers: Peers, node_id: NodeId, payload: bytes) -> bool:
    """Send a gossip packet over the member's connection instead of UDP. Return whether it was accepted for sending."""
    return peers.transport_of(node_id) is not None and peers.notify(node_id, LINK_PACKET, LinkPacket(payload))
