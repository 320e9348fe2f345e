"""The trust store: the certificates of the active members in this node's copy of the cluster state.

Certificates are matched byte for byte, never by name, so another certificate with a member's name is rejected. The
owner of the cluster state calls `update`. A change increases `generation`, which invalidates the TLS contexts.
"""

from __future__ import annotations

from collections.abc import Iterable

from mesh.dataclass import dataclass
from mesh.names import NodeId, Role


@dataclass(frozen=True, slots=True)
class TrustedPeer:
    """A member that may open a link, as currently recorded in the cluster state."""

    node_id: NodeId
    public_key: bytes
    certificate: bytes  # DER
    name: str
    trusted: bool
    voter: bool
    boot_nonce: bytes = b""  # identifies the boot that the cluster state records for this node
    may_sleep: bool = False  # it is not dialled until `Peers.set_paused` allows that
    is_part_time: bool = False  # it may be suspended at any moment, with its links left open
    is_hosted: bool = False  # it runs at a hosting provider, which counts the bytes that it sends


NON_MEMBER_ROLES = (Role.ANYONE,)


def _roles_of(peer: TrustedPeer) -> tuple[Role, ...]:
    """Return a member's roles. A tuple is faster to search than a set, because hashing an enum costs a Python call."""
    if not peer.trusted:
        return Role.ANYONE, Role.MEMBER
    return (*Role,) if peer.voter else (Role.ANYONE, Role.MEMBER, Role.TRUSTED)


class TrustStore:
    """The current members' certificates and roles. Every handshake and RPC consults it; links cache nothing."""

    def __init__(self, peers: Iterable[TrustedPeer] = ()) -> None:
        self._by_id: dict[NodeId, TrustedPeer] = {}
        self._by_certificate: dict[bytes, TrustedPeer] = {}
        self.roles: dict[NodeId, tuple[Role, ...]] = {}
        """Each member's roles, exposed for fast per-message checks. Non-members have `NON_MEMBER_ROLES`."""
        self._removed: frozenset[bytes] = frozenset()
        self._generation = 0
        self.update(peers)

    @property
    def generation(self) -> int:
        """A counter that increases whenever the set of accepted certificates changes."""
        return self._generation

    def update(self, peers: Iterable[TrustedPeer], removed: Iterable[bytes] = ()) -> frozenset[NodeId]:
        """Replace the set of members.

        Args:
            peers: The active members.
            removed: The certificates of removed members, which get only a close reason (`mesh.link.close_reason`).

        Returns:
            The nodes whose previous certificate is no longer accepted, because it was removed or replaced.
        """
        fresh = {peer.node_id: peer for peer in peers}
        certificates = {peer.certificate: peer for peer in fresh.values()}
        gone = frozenset(
            peer.node_id for certificate, peer in self._by_certificate.items() if certificate not in certificates
        )
        banned = frozenset(removed) - certificates.keys()
        if certificates.keys() != self._by_certificate.keys() or banned != self._removed:
            self._generation += 1
        self._removed = banned
        self._by_id = fresh
        self.roles = {peer.node_id: _roles_of(peer) for peer in fresh.values()}
        self._by_certificate = certificates
        return gone

    def by_certificate(self, certificate: bytes) -> TrustedPeer | None:
        """Return the member with exactly this certificate, or None."""
        return self._by_certificate.get(certificate)

    def was_removed(self, certificate: bytes) -> bool:
        """Return whether the certificate belongs to a removed member, which may be informed of its removal."""
        return certificate in self._removed

    def get(self, node_id: NodeId) -> TrustedPeer | None:
        """Return the member with this id, or None."""
        return self._by_id.get(node_id)

    def role_ok(self, node_id: NodeId, role: Role) -> bool:
        """Return whether a node has this role or a higher one. Non-members have only `Role.ANYONE`."""
        return role in self.roles.get(node_id, NON_MEMBER_ROLES)

    def certificates(self) -> tuple[bytes, ...]:
        """Return the certificates that may complete a TLS handshake, including those of removed members.

        A handshake proves only possession of the key. `by_certificate` decides membership.
        """
        return (*self._by_certificate, *sorted(self._removed))

    def members(self) -> tuple[NodeId, ...]:
        """Return the ids of all active members."""
        return tuple(self._by_id)
