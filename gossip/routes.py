"""Chooses the path of each gossip packet: UDP, the peer connection ("link") to the member, or both.

A member gets datagrams alone only while it acknowledges them. Until then its packets go on the link, and pings also go
as datagrams to test that path. So a network without UDP causes no failed probe.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable
from enum import Enum
from functools import lru_cache

from gossip.members import Member
from mesh.errors import UsageError
from mesh.names import NodeId
from mesh.transports.address import parse_address
from mesh.transports.kinds import Transport

LINK = "link"
"""Takes the place of an address for a packet that travels on the link."""

LOSS_TTL_S = 60.0

TransportOf = Callable[[NodeId], Transport | None]
"""Returns the transport of the link to a member, or None if no link can carry gossip to it."""

PRIVATE_NETWORKS = tuple(
    ipaddress.ip_network(network)
    for network in (
        "10.0.0.0/8",
        "172.16.0.0/12",
        "192.168.0.0/16",
        "100.64.0.0/10",
        "169.254.0.0/16",
        "fc00::/7",
        "fe80::/10",
    )
)
"""Networks whose addresses mean different machines in different places."""


class Scope(Enum):
    """The kind of a network address, such as loopback, private or public, which decides from where it is reachable."""

    NONE = "none"  # a URL or a malformed address, which takes no datagrams
    LOOPBACK = "loopback"
    PRIVATE = "private"
    PUBLIC = "public"
    NAME = "name"  # a host name, which may resolve to any of these


@lru_cache(maxsize=4096)
def scope_of(address: str) -> Scope:
    try:
        parsed = parse_address(address)
    except UsageError:
        return Scope.NONE
    if parsed.scheme != "tcp":
        return Scope.NONE
    try:
        ip = ipaddress.ip_address(parsed.host)
    except ValueError:
        return Scope.LOOPBACK if parsed.host.lower() == "localhost" else Scope.NAME
    if ip.is_loopback or ip.is_unspecified:
        return Scope.LOOPBACK
    return Scope.PRIVATE if any(ip in network for network in PRIVATE_NETWORKS) else Scope.PUBLIC


class Routes:
    """Chooses whether a gossip packet reaches a member by UDP, over the peer connection, or both."""

    def __init__(self, own_address: str, transport_of: TransportOf = lambda _: None) -> None:
        self._own_address = own_address
        self._own_scope = scope_of(own_address)
        self._transport_of = transport_of

    def choose(self, member: Member, *, is_ping: bool) -> tuple[str, ...]:
        """Return where to send a gossip packet: a UDP address, `LINK` (the peer connection), both or neither."""
        transport = self._transport_of(member.node_id)
        if transport is not None:
            member.is_on_other_network = transport is not Transport.TCP
        if transport in (Transport.WEBSOCKET, Transport.WEBRTC):
            return (LINK,)
        usable = [address for address in member.addresses if self._is_usable(member, address)]
        datagram = (usable[member.failures % len(usable)],) if usable else ()
        if transport is None or (transport is Transport.TCP and datagram and member.acks_datagrams):
            return datagram
        return (*datagram, LINK) if is_ping else (LINK,)

    def fell_back_to_relay(self, member: Member) -> bool:
        """Return whether the connection to a member goes through a relay, although a direct path worked earlier."""
        return member.was_direct and self._transport_of(member.node_id) is Transport.RELAY

    def _is_usable(self, member: Member, address: str) -> bool:
        """Return whether a datagram to this address can be expected to reach the member, and no other machine."""
        scope = scope_of(address)
        if scope is Scope.NONE or address == self._own_address:
            return False
        if scope in (Scope.PUBLIC, Scope.NAME) or address == member.heard_from:
            return True
        if member.is_on_other_network:
            return False
        return self._own_scope is Scope.LOOPBACK if scope is Scope.LOOPBACK else self._own_scope is not Scope.PUBLIC


def note_datagram_ack(now: float, member: Member) -> None:
    """Record that the member acknowledged a ping by datagram."""
    member.note_direct_path()
    member.acks_datagrams = now - member.datagram_lost_at >= LOSS_TTL_S


def note_datagram_loss(now: float, member: Member) -> None:
    """Record that a probe got no direct ack, so that gossip to the member stops relying on UDP alone."""
    member.datagram_lost_at = now
    member.acks_datagrams = False
