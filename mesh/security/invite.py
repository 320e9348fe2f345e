"""The invite token that `freecloud invite` prints: one line with everything that a node needs to join.

It names the mesh and the invite, pins the keys and addresses of up to three members, and carries a 128-bit secret. The
secret seeds a signing key whose public key is in the cluster state, so the joiner never sends the secret itself. A
token with a gateway's URL has format version 2, so that a release without WebSocket links asks for an upgrade.

    fc1_ base64url( length of body, 2 bytes | body | checksum, 6 bytes )

The length and checksum detect copying mistakes, and let the error distinguish a truncated token from a modified one.
They give no security: only the cluster state decides whether a token is valid.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from nacl.signing import SigningKey

from mesh.dataclass import dataclass
from mesh.errors import InviteRefused, ProtocolError, UpgradeNeeded, UsageError
from mesh.names import MeshId, node_id_of
from mesh.transports.address import is_url, parse_address
from mesh.versioned import Codec, Limits

TOKEN_BYTES_MAX = 1024
PINS_MAX = 3
GATEWAYS_MAX = 2
ADDRESSES_MAX = 4  # per pinned member: a host name, IPv4, IPv6 and loopback
SECRET_BYTES = 16

_PREFIX = "fc1_"
_BYTE_ORDER_MARKS = ("\ufeff", "\udcff\udcfe", "\udcfe\udcff")
"""The mark of a UTF-8 file, and those of UTF-16 files as they appear in an argument such as "$(cat FILE)"."""

_CHECKSUM_BYTES = 6
_HINT = "copy it again, or create a new token with `freecloud invite`"

_TOKEN = Codec(Limits(total_bytes_max=TOKEN_BYTES_MAX, text_bytes_max=272, bytes_max=64, items_max=16))


@dataclass(frozen=True, slots=True)
class InvitePin:
    """A member through which a node can join, with the key and certificate hash that authenticate that member."""

    public_key: bytes
    certificate_hash: bytes  # SHA-256 of the DER
    addresses: tuple[str, ...]  # HOST:PORT of its mesh listener, and its URL if it is a gateway

    @classmethod
    def of(cls, public_key: bytes, certificate: bytes, addresses: Iterable[str]) -> InvitePin:
        """Build an invite token's entry for a member: its key, certificate hash and first `ADDRESSES_MAX` addresses."""
        return cls(public_key, hashlib.sha256(certificate).digest(), tuple(addresses)[:ADDRESSES_MAX])


class Route(NamedTuple):
    """An address that a joining node can dial, with the identity of the member that the invite token expects there."""

    pin: InvitePin
    address: str


@_TOKEN.message("invite.token", version=2, upgrades={1: lambda fields: [*fields, []]})
@dataclass(frozen=True, slots=True)
class InviteToken:
    mesh_id: MeshId
    token_id: str
    secret: bytes
    pins: tuple[InvitePin, ...]
    gateways: tuple[str, ...] = ()  # URLs of untrusted gateways, which pass a joiner on to any pinned member

    def __post_init__(self) -> None:
        if len(self.secret) != SECRET_BYTES or not 0 < len(self.pins) <= PINS_MAX:
            raise ValueError("an invite needs a 16-byte secret and one to three pinned nodes")
        for pin in self.pins:
            if len(pin.public_key) != 32 or len(pin.certificate_hash) != 32:
                raise ValueError("a pinned node needs a 32-byte key and a 32-byte certificate hash")
            if not 0 < len(pin.addresses) <= ADDRESSES_MAX:
                raise ValueError(f"a pinned node needs 1 to {ADDRESSES_MAX} addresses")
        if len(self.gateways) > GATEWAYS_MAX:
            raise ValueError(f"an invite can have up to {GATEWAYS_MAX} gateways")

    @property
    def routes(self) -> tuple[Route, ...]:
        """Return the addresses at which a joining node can reach the members that this invite names.

        Their own addresses come first, followed by the URLs of untrusted public nodes that forward to them.
        """
        direct = (Route(pin, address) for pin in self.pins for address in pin.addresses)
        forwarded = (Route(pin, f"{url}/{node_id_of(pin.public_key)}") for pin in self.pins for url in self.gateways)
        return (*direct, *forwarded)

    @property
    def urls(self) -> tuple[str, ...]:
        """Return those of the invite's addresses that are WebSocket URLs of gateways (nodes with a public URL)."""
        return tuple(route.address for route in self.routes if is_url(route.address))

    def __repr__(self) -> str:
        """Describe the token without its secret, which must not appear in logs."""
        return f"InviteToken(mesh_id={self.mesh_id!r}, token_id={self.token_id!r}, pins={len(self.pins)})"


def encode_token(token: InviteToken) -> str:
    """Encode the token as one printable line of at most 1 KiB."""
    text = _text_of(token)
    if len(text) > TOKEN_BYTES_MAX:
        raise ValueError(f"the invite token has {len(text)} characters; the limit is {TOKEN_BYTES_MAX}")
    return text


def shortened(token: InviteToken) -> InviteToken:
    """Return an invite token that lists fewer members and gateway URLs, if its text would otherwise be too long.

    Entries are dropped from the end. Long host names can make this necessary.
    """
    while len(_text_of(token)) > TOKEN_BYTES_MAX:
        if len(token.gateways) > 1 or (token.gateways and len(token.pins) == 1):
            token = replace(token, gateways=token.gateways[:-1])
        elif len(token.pins) > 1:
            token = replace(token, pins=token.pins[:-1])
        else:
            break
    return token


def _text_of(token: InviteToken) -> str:
    body = _TOKEN.encode(token)
    raw = len(body).to_bytes(2, "big") + body
    return _PREFIX + base64.urlsafe_b64encode(raw + _checksum(raw)).decode().rstrip("=")


def decode_token(text: str) -> InviteToken:
    """Decode a token, ignoring surrounding whitespace and a byte order mark.

    Raises:
        InviteRefused: `invite.truncated`, `invite.damaged` or `invite.version`. Nothing was contacted.
    """
    for mark in _BYTE_ORDER_MARKS:
        text = text.strip().removeprefix(mark)
    text = text.strip()
    _check_prefix(text)
    if len(text) > TOKEN_BYTES_MAX:
        raise _damaged(f"it is longer than {TOKEN_BYTES_MAX} characters")
    raw = _from_base64(text[len(_PREFIX) :])
    length = int.from_bytes(raw[:2], "big")
    if len(raw) < 2 + length + _CHECKSUM_BYTES:
        if len(raw) < 2 or length <= TOKEN_BYTES_MAX:
            raise InviteRefused(
                "the invite token is incomplete",
                why="its end is missing",
                hint="copy the whole token",
                code="invite.truncated",
            )
        raise _damaged("its length field is invalid")
    if len(raw) > 2 + length + _CHECKSUM_BYTES:
        raise _damaged("it has extra characters at the end")
    if not hmac.compare_digest(_checksum(raw[: 2 + length]), raw[2 + length :]):
        raise _damaged("its checksum does not match")
    try:
        token = _TOKEN.decode(raw[2 : 2 + length], InviteToken)
        for route in token.routes:
            if is_url(route.address) or route.address not in route.pin.addresses:
                parse_address(route.address)
    except UpgradeNeeded as error:
        raise _too_new() from error
    except (ProtocolError, UsageError) as error:
        raise _damaged(error.why or error.what) from error
    return token


def invite_signing_key(secret: bytes) -> SigningKey:
    """Derive the signing key from an invite's secret. The cluster state stores only the public key."""
    return SigningKey(hashlib.blake2b(secret, digest_size=32, person=b"freecloud-invite").digest())


def _check_prefix(text: str) -> None:
    if text.startswith(_PREFIX):
        return
    if _PREFIX.startswith(text):
        raise InviteRefused("the invite token is incomplete", hint="copy the whole token", code="invite.truncated")
    if text.startswith("fc") and text[2:3].isdigit() and text[3:4] == "_":
        raise _too_new()
    raise _damaged("it does not start with fc1_")


def _from_base64(text: str) -> bytes:
    """Decode base64url and reject non-canonical text, so that every modified character is detected."""
    usable = text if len(text) % 4 != 1 else text[:-1]
    try:
        raw = base64.b64decode(usable + "=" * (-len(usable) % 4), altchars=b"-_", validate=True)
    except (binascii.Error, ValueError) as error:
        raise _damaged("it contains an invalid character") from error
    if usable is not text or base64.urlsafe_b64encode(raw).decode().rstrip("=") != text:
        length = int.from_bytes(raw[:2], "big")
        if len(raw) >= 2 + length + _CHECKSUM_BYTES:
            raise _damaged("its last character is wrong")
    return raw


def _checksum(raw: bytes) -> bytes:
    return hashlib.blake2b(raw, digest_size=_CHECKSUM_BYTES, person=b"freecloud-token").digest()


def _damaged(why: str) -> InviteRefused:
    return InviteRefused("invalid invite token", why=why, hint=_HINT, code="invite.damaged")


def _too_new() -> InviteRefused:
    return InviteRefused(
        "unsupported invite token version",
        why="it was created by a newer version of freecloud",
        hint="upgrade freecloud on this machine",
        code="invite.version",
    )
