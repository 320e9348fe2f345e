"""Encodes FREECLOUD_IDENTITY and FREECLOUD_MEMBERS, which give a node in a container its private key and its peers.

Each value is a prefix and unpadded base64url of a message with a checksum, so it needs no quoting anywhere. No error
quotes a value, because either variable may hold the key by mistake.
"""

from __future__ import annotations

import base64
import binascii
import re
from dataclasses import field
from hashlib import blake2b
from typing import TypeVar

from consensus.ledger.ledger_hosted import LISTED_MAX
from daemon.edge.hosted import IDENTITY, MEMBERS
from mesh.dataclass import dataclass
from mesh.errors import ProtocolError, UpgradeNeeded, UsageError
from mesh.names import MeshId, NodeId, node_id_of
from mesh.security.identity import certificate_of_seed, certificate_public_key, check_certificate, unpack_certificate
from mesh.security.validation import check_name, check_text
from mesh.transports.address import parse_address, parse_public_url
from mesh.versioned import Codec, Limits

T = TypeVar("T")

PREFIXES = {IDENTITY: "fci_", MEMBERS: "fcm_"}
HINTS = {
    IDENTITY: "copy the whole value that `freecloud nodes add` printed; if it is lost, remove and add the node",
    MEMBERS: "copy the whole value that `freecloud nodes refresh NAME` prints on a trusted node",
}
SEED_BYTES = 32
CHECKSUM_BYTES = 4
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
    encoded = VARIABLES.encode(content)
    prefix = PREFIXES[IDENTITY if isinstance(content, HostedIdentity) else MEMBERS]
    return prefix + base64.urlsafe_b64encode(encoded + _checksum(encoded)).decode().rstrip("=")


def decode_identity(value: str) -> HostedIdentity:
    """Read FREECLOUD_IDENTITY.

    Raises:
        UsageError: The value is invalid.
        UpgradeNeeded: A newer version made it.
    """
    identity = _decode(IDENTITY, value, HostedIdentity)
    if len(identity.seed) != SEED_BYTES:
        raise _invalid(IDENTITY, "it contains no valid key")
    try:
        check_name(identity.name)
        check_text("zone", identity.zone)
        parse_public_url(identity.url)
    except UsageError as error:
        raise _invalid(IDENTITY, error.what) from None
    return identity


def decode_members(value: str) -> MemberList:
    """Read FREECLOUD_MEMBERS. Raises like `decode_identity`."""
    listed = _decode(MEMBERS, value, MemberList)
    if not listed.members:
        raise _invalid(MEMBERS, "it lists no member")
    try:
        for member in listed.members:
            check_certificate(member.certificate, certificate_public_key(member.certificate))
            for address in member.addresses:
                parse_address(address)
    except (ProtocolError, UsageError) as error:
        raise _invalid(MEMBERS, error.what) from None
    return listed


def _decode(name: str, value: str, kind: type[T]) -> T:
    # A form or an env file may keep quotes, line breaks, a byte order mark, or the name in front of the value.
    text = re.sub(rf"^(export)?({IDENTITY}|{MEMBERS})=", "", re.sub("[\\s\"'\ufeff]", "", value))
    other = MEMBERS if name == IDENTITY else IDENTITY
    if not text:
        raise UsageError(f"{name} is not set", why=f"a hosted node needs it as well as {other}", hint=HINTS[name])
    if text.startswith(PREFIXES[other]):
        raise UsageError(f"invalid {name}", why=f"it has the value of {other}", hint="swap the two values")
    if not text.startswith(PREFIXES[name]):
        raise _invalid(name, f"it does not start with {PREFIXES[name]}")
    if f"{other}=" in text:
        raise UsageError(f"invalid {name}", why=f"it also contains {other}", hint="set two separate variables")
    text = text.removeprefix(PREFIXES[name])
    try:
        stored = base64.b64decode(text + "=" * (-len(text) % 4), altchars=b"-_", validate=True)
    except (binascii.Error, ValueError):
        stored = b""
    encoded = stored[:-CHECKSUM_BYTES]
    if _checksum(encoded) != stored[len(encoded) :]:
        raise _invalid(name, "it is truncated or was changed")
    try:
        return VARIABLES.decode(encoded, kind)
    except UpgradeNeeded:
        raise UpgradeNeeded(f"{name} was made by a newer version of freecloud", hint="upgrade this node") from None
    except ProtocolError:
        raise _invalid(name, "its content is malformed") from None


def _checksum(encoded: bytes) -> bytes:
    return blake2b(encoded, digest_size=CHECKSUM_BYTES).digest()


def _invalid(name: str, why: str) -> UsageError:
    return UsageError(f"invalid {name}", why=why, hint=HINTS[name])
