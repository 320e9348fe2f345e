"""Trades proof of a shared join secret for a single-use invite. It runs under the join protocol's ALPN:

    server → joiner   Challenge: a nonce
    joiner → server   SecretRequest: its own nonce, and a proof
    server → joiner   JoinWelcome with a SecretAnswer: an Offer, and a proof that also covers the offer

A proof is an HMAC of the sender's role, both nonces and the server's certificate, as in the tls-server-end-point
channel binding of RFC 5929. A machine in the middle has to present another certificate, so the proofs that it relays
fail at both ends. The joiner proves first, so the port gives strangers nothing to test guesses against.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
from collections.abc import Awaitable, Callable

import trio

from mesh.dataclass import dataclass
from mesh.errors import ProtocolError, RefusedError, UnreachableError
from mesh.names import MeshId
from mesh.peers.join import RESPONSE_S, SecretRequest, exchange, open_unpinned
from mesh.security.handshake_limits import HANDSHAKE_S
from mesh.security.identity import certificate_public_key
from mesh.security.invite import SECRET_BYTES, InvitePin, InviteToken
from mesh.transports.dial import dial_any
from mesh.transports.stream import Dialler
from mesh.versioned import Codec, Limits

WRONG_SECRET = "join.secret"

_ANSWER = Codec(Limits(total_bytes_max=2048, text_bytes_max=512, bytes_max=1024, items_max=16))


@_ANSWER.message("join.offer-invite")
@dataclass(frozen=True, slots=True)
class InviteOffer:
    """A single-use invite that a member issues to a node that has proved it knows the join secret."""

    mesh_id: MeshId
    token_id: str
    secret: bytes

    def __post_init__(self) -> None:
        if len(self.secret) != SECRET_BYTES:
            raise ValueError(f"an invite needs a {SECRET_BYTES}-byte secret")


@_ANSWER.message("join.offer-none")
@dataclass(frozen=True, slots=True)
class NoMesh:
    """The reply to a request for an invite, from a node that is not in a mesh yet itself."""

    founder: str  # the address of the node that it expects to create the mesh


Offer = InviteOffer | NoMesh


@_ANSWER.message("join.secret-answer")
@dataclass(frozen=True, slots=True)
class SecretAnswer:
    offer: bytes
    proof: bytes


def _proof(key: bytes, *fields: bytes) -> bytes:
    return hmac.digest(key, b"".join(len(field).to_bytes(4, "big") + field for field in fields), hashlib.sha256)


async def handle_secret_request(
    key: bytes,
    certificate: bytes,
    make_offer: Callable[[], Awaitable[Offer]],
    request: SecretRequest,
    nonce: bytes,
    on_authenticated: Callable[[], None],
) -> bytes:
    """Verify that a joining node knows the shared join secret, and return the encoded reply, normally an invite.

    With its first three arguments bound, this function is a `SecretHandler`.

    Raises:
        RefusedError: The joiner has another secret, or sees another certificate.
    """
    session = (certificate, nonce, request.nonce)
    if not hmac.compare_digest(request.proof, _proof(key, b"joiner", *session)):
        raise RefusedError("the join secrets differ", hint="give all nodes the same secret", code=WRONG_SECRET)
    on_authenticated()
    offer = _ANSWER.encode(await make_offer())
    return _ANSWER.encode(SecretAnswer(offer, _proof(key, b"server", *session, offer)))


async def request_invite(key: bytes, address: str, dial: Dialler = dial_any) -> InviteToken | NoMesh:
    """Request an invite token from the node at an address, by proving knowledge of the shared join secret.

    That node proves the same, bound to its TLS certificate, and the returned token pins that certificate.

    Raises:
        FreecloudError: The node is unreachable, refuses, has no quorum, or does not know the secret.
    """
    own_nonce, session = secrets.token_bytes(32), list[bytes]()
    async with open_unpinned(address, dial) as tls:
        certificate = tls.peer_certificate() or b""

        def request(nonce: bytes) -> SecretRequest:
            session.extend((certificate, nonce, own_nonce))
            return SecretRequest(own_nonce, _proof(key, b"joiner", *session))

        with trio.move_on_after(HANDSHAKE_S + RESPONSE_S) as waiting:
            answer = _ANSWER.decode(await exchange(tls, address, request), SecretAnswer)
    if waiting.cancelled_caught:
        raise UnreachableError(f"{address} is not responding", why="the join request timed out")
    if not hmac.compare_digest(answer.proof, _proof(key, b"server", *session, answer.offer)):
        raise RefusedError("the node did not prove that it knows the join secret", code=WRONG_SECRET)
    offer: object = _ANSWER.decode(answer.offer)
    if isinstance(offer, NoMesh):
        return offer
    if not isinstance(offer, InviteOffer):
        raise ProtocolError(f"{address} sent an invalid response")
    pin = InvitePin.of(certificate_public_key(certificate), certificate, [address])
    return InviteToken(offer.mesh_id, offer.token_id, offer.secret, (pin,))
