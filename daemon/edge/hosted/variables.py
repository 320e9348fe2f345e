"""Encodes FREECLOUD_IDENTITY and FREECLOUD_MEMBERS, which give a node in a container its private key and its peers."""

from __future__ import annotations

from dataclasses import field

from consensus.ledger.features.hosted import LISTED_MAX
from daemon.edge.hosted import IDENTITY, MEMBERS
from daemon.edge.hosted.envelope import invalid, unwrap, wrap
from mesh.dataclass import dataclass
from mesh.errors import ProtocolError, UsageError
from mesh.names import MeshId, NodeId, node_id_of
from mesh.security.identity import certificate_of_seed, certificate_public_key, check_certificate, unpack_certificate
from mesh.security.validation import check_name, check_text
from mesh.transports.address import parse_address, parse_public_url
from mesh.versioned import Codec, Limits

SEED_BYTES = 32
MESH_PREFIX_CHARS = 8

VARIABLES = Codec(Limits(total_bytes_max=64 * 1024, text_bytes_max=512, bytes_max=1024, items_max=LISTED_MAX))


@VARIABLES.message("i")
@dataclass(frozen=True, slots=True)
class HostedIdentity:
    """The private key, mesh id, name, zone and URL of a node at a hosting provider, passed in FREECLOUD_IDENTITY."""

    seed: bytes = field(repr=False)  # the private key; the certificate is derived from it
    mesh_id: MeshId
    name: str
    zone: str
    url: str

    @property
    def node_id(self) -> NodeId:
        return node_id_of(certificate_public_key(certificate_of_seed(self.seed)))


@dataclass(frozen=True, slots=True)
class ListedMember:
    packed_certificate: bytes
    addresses: tuple[str, ...]  # only those that a hosted node dials

    @property
    def certificate(self) -> bytes:
        return unpack_certificate(self.packed_certificate)

    @property
    def node_id(self) -> NodeId:
        return node_id_of(certificate_public_key(self.certificate))


@VARIABLES.message("m")
@dataclass(frozen=True, slots=True)
class MemberList:
    """The trusted members' certificates and addresses, passed to a node at a hosting provider in FREECLOUD_MEMBERS.

    The list is not secret, and the same value works for every such node of the mesh.
    """

    mesh_prefix: str
    epoch: int
    members: tuple[ListedMember, ...]


def encode_variable(content: HostedIdentity | MemberList) -> str:
    """Return the value of the variable that holds this."""
    return wrap(IDENTITY if isinstance(content, HostedIdentity) else MEMBERS, VARIABLES.encode(content))


def decode_identity(value: str) -> HostedIdentity:
    """Read FREECLOUD_IDENTITY.

    Raises:
        UsageError: The value is invalid.
        UpgradeNeeded: A newer version made it.
    """
    identity = unwrap(IDENTITY, value, VARIABLES, HostedIdentity)
    if len(identity.seed) != SEED_BYTES:
        raise invalid(IDENTITY, "it contains no valid key")
    try:
        check_name(identity.name)
        check_text("zone", identity.zone)
        parse_public_url(identity.url)
    except UsageError as error:
        raise invalid(IDENTITY, error.what) from None
    return identity


def decode_members(value: str) -> MemberList:
    """Read FREECLOUD_MEMBERS. Raises like `decode_identity`."""
    listed = unwrap(MEMBERS, value, VARIABLES, MemberList)
    if not listed.members:
        raise invalid(MEMBERS, "it lists no member")
    try:
        for member in listed.members:
            check_certificate(member.certificate, certificate_public_key(member.certificate))
            for address in member.addresses:
                parse_address(address)
    except (ProtocolError, UsageError) as error:
        raise invalid(MEMBERS, error.what) from None
    return listed
