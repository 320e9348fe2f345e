"""Gossip packets as one-way messages on a peer connection, which already authenticates and encrypts them."""

from __future__ import annotations

from gossip.messages import GOSSIP, LinkPacket
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import CallType, Method, Priority
from mesh.transports.kinds import Transport

LINK_PACKETS_LEVEL = 15
"""The first feature level whose nodes accept `LINK_PACKET`."""

LINK_PACKET: Method[LinkPacket, None] = Method(
    "gossip.packet", LinkPacket, None, GOSSIP, Role.TRUSTED, Priority.CONTROL, CallType.ONE_WAY, early=True
)


def gossip_transport(peers: Peers, node_id: NodeId) -> Transport | None:
    """Return the type of the connection to a member, or None if it has none or its version cannot gossip over one."""
    hello = peers.hello_of(node_id)
    return peers.transport_of(node_id) if hello is not None and hello.feature_level >= LINK_PACKETS_LEVEL else None


def send_on_link(peers: Peers, node_id: NodeId, payload: bytes) -> bool:
    """Send a gossip packet over the member's connection instead of UDP. Return whether it was accepted for sending."""
    return gossip_transport(peers, node_id) is not None and peers.notify(node_id, LINK_PACKET, LinkPacket(payload))
