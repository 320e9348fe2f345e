"""The client and server of the join protocol, by which a new node becomes a member.

It runs on the mesh port under its own ALPN name, and TLS authenticates only the server:

    server → joiner   Challenge: a nonce
    joiner → server   JoinRequest: mesh id, token id, profile, and two signatures over these, the server's key and nonce
    server → joiner   JoinWelcome, or JoinRefusal: an error for the user

The joiner checks the server's certificate against the invite token's pin before it sends anything. It signs with the
key derived from the token's secret, and with its own node key. The secret is never sent, and the signatures cannot be
replayed on another server or connection.

Only the cluster state, through `AdmissionHandler`, decides whether the token is valid. Admission is idempotent, so a
joiner whose connection broke can retry with the next member.

A node with a join secret first obtains a token by sending a SecretRequest; see `mesh.peers.join_secret`.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from math import inf
from typing import Protocol

import trio
from nacl.exceptions import BadSignatureError
from nacl.signing import VerifyKey

from mesh.dataclass import dataclass
from mesh.errors import (
    DeadlineError,
    FreecloudError,
    InviteRefused,
    ProtocolError,
    RefusedError,
    UnreachableError,
    UsageError,
    rebuild,
)
from mesh.errors import Kind as ErrorKind
from mesh.names import MeshId, NodeId, node_id_of
from mesh.peers.join_race import JoinRace, SendRequest
from mesh.security.handshake_limits import HANDSHAKE_S
from mesh.security.identity import Identity, certificate_public_key, check_certificate, verify_signature
from mesh.security.invite import InvitePin, InviteToken, Route, invite_signing_key
from mesh.security.tls import ALPN_JOIN, TlsStream, join_context
from mesh.security.validation import ADDRESSES_MAX, check_address, check_labels, check_name, check_text
from mesh.transports.address import is_url, parse_address
from mesh.transports.dial import describe_route, dial_any
from mesh.transports.stream import Dialler, Stream
from mesh.versioned import Codec, Limits

CONNECT_S = 3.0
"""The timeout for connecting to one TCP address in an invite token."""

RESPONSE_S = 8.0
"""The timeout for one member's response to a join request, which needs a quorum and may span several elections. It
leaves time to try all three members in a token, one of which may be on the majority side of a partition.
"""

SIGNING_DOMAIN = b"freecloud-join-1"

COUNTER_MAX = 1 << 48
LEVEL_MAX = 1 << 16
"""The upper bound on a joiner's feature level: far above real values, and low enough to keep arithmetic exact."""

REQUEST_BYTES_MAX = 16 * 1024
WELCOME_BYTES_MAX = 16 * 1024 * 1024  # ten thousand members; only a pinned server may send this much

_REQUEST = Codec(Limits(total_bytes_max=REQUEST_BYTES_MAX, text_bytes_max=512, bytes_max=1024, items_max=128))
_REPLY = Codec(
    Limits(total_bytes_max=WELCOME_BYTES_MAX, text_bytes_max=2048, bytes_max=WELCOME_BYTES_MAX, items_max=16)
)


@dataclass(frozen=True, slots=True)
class JoinProfile:
    """A joining node's description of itself. Its privileges come from the invite, not from this profile."""

    name: str
    certificate: bytes
    public_key: bytes
    zone: str
    provider: str
    labels: tuple[tuple[str, str], ...]
    addresses: tuple[str, ...]
    may_vote: bool
    store_id: bytes
    boot_counter: int
    boot_nonce: bytes
    feature_level: int

    def __post_init__(self) -> None:
        if len(self.public_key) != 32 or len(self.store_id) != 16 or len(self.boot_nonce) != 8:
            raise ValueError("expected a 32-byte key, a 16-byte store id and an 8-byte boot nonce")

    def check(self) -> None:
        """Validate the profile before it reaches all members, because even an invited node may send bad data.

        Raises:
            UsageError: A name, zone, label or address is invalid.
            RefusedError: The boot counter, feature level or certificate is invalid.
        """
        check_name(self.name)
        check_text("zone", self.zone)
        check_text("provider", self.provider)
        check_labels(self.labels)
        if not 1 <= len(self.addresses) <= ADDRESSES_MAX:
            raise UsageError(f"a node must have 1 to {ADDRESSES_MAX} addresses", why=f"got {len(self.addresses)}")
        check_address(self.addresses[0])
        for address in self.addresses[1:]:
            if parse_address(address).member:
                raise UsageError(f"invalid address {address[:80]!r}", why="a node's own URL cannot end in a node id")
        if not (0 < self.boot_counter < COUNTER_MAX and 0 <= self.feature_level < LEVEL_MAX):
            raise RefusedError("the joining node's boot counter or feature level is out of range", code="join.range")
        try:
            check_certificate(self.certificate, self.public_key)
        except ProtocolError as error:
            raise RefusedError(
                f"the joining node's certificate is invalid: {error.what}", code="join.certificate"
            ) from error


@dataclass(frozen=True, slots=True)
class VerifiedJoin:
    """A join request whose sender has proved that it holds the invite's secret and its own private key."""

    token_id: str
    node_id: NodeId
    profile: JoinProfile


class AdmissionHandler(Protocol):
    """Checks join requests against the cluster state and admits new members. Its errors are sent to the joiner."""

    @property
    def mesh_id(self) -> MeshId: ...

    async def invite_key(self, token_id: str, deadline: float) -> bytes | None:
        """Return the invite's public key, or None if there is no such invite."""

    async def check(self, request: VerifiedJoin, deadline: float) -> None:
        """Raise if the cluster state already shows that this join request would be rejected.

        This early check keeps a used-up invite token from costing a Raft log entry, or from exempting its sender from
        the limits on unauthenticated connections.
        """

    async def admit(self, request: VerifiedJoin, deadline: float) -> bytes:
        """Add the joiner as a member, and return the welcome payload, which is opaque to this package."""


@_REPLY.message("join.challenge")
@dataclass(frozen=True, slots=True)
class Challenge:
    nonce: bytes


@_REQUEST.message("join.request")
@dataclass(frozen=True, slots=True)
class JoinRequest:
    mesh_id: MeshId
    token_id: str
    profile: JoinProfile
    by_invite: bytes
    by_node: bytes


@_REQUEST.message("join.secret-request")
@dataclass(frozen=True, slots=True)
class SecretRequest:
    nonce: bytes
    proof: bytes


SecretHandler = Callable[[SecretRequest, bytes, Callable[[], None]], Awaitable[bytes]]
"""Handles a `SecretRequest`. It also gets the challenge's nonce, and a function to call once the proof is verified."""


@_REPLY.message("join.welcome")
@dataclass(frozen=True, slots=True)
class JoinWelcome:
    welcome: bytes


@_REPLY.message("join.refusal")
@dataclass(frozen=True, slots=True)
class JoinRefusal:
    code: str
    kind: str
    what: str
    why: str
    hint: str


def _signed_bytes(token_mesh: MeshId, token_id: str, profile: JoinProfile, server_key: bytes, nonce: bytes) -> bytes:
    """Build the bytes that a joining node signs, with both the invite's key and its own, in its join request.

    These bytes are never sent, so length prefixes suffice as their encoding.
    """
    unsigned = _REQUEST.encode(JoinRequest(token_mesh, token_id, profile, b"", b""))
    fields = (token_mesh.encode(), token_id.encode(), profile.public_key, server_key, nonce, unsigned)
    return b"".join(len(field).to_bytes(4, "big") + field for field in fields)


async def serve_join(
    tls: TlsStream,
    join_handler: AdmissionHandler | None,
    identity: Identity,
    on_authenticated: Callable[[], None],
    secret_handler: SecretHandler | None = None,
) -> bool:
    """Run the server side of the join protocol on one connection.

    Args:
        tls: An established TLS stream whose client is not authenticated.
        join_handler: The join handler, or None if this node is not in a mesh yet.
        identity: This node's identity, which the token pins.
        on_authenticated: Called once the joiner has proved that it holds a usable token, to free its handshake slot.
        secret_handler: The handler for join secrets, or None if this node has no join secret.

    Returns:
        Whether the request was granted.
    """
    try:
        welcome = await _admit(tls, join_handler, identity, on_authenticated, secret_handler)
    except trio.BrokenResourceError:
        return False
    except FreecloudError as error:
        refusal = JoinRefusal(error.stable_code, error.kind.value, error.what, error.why, error.hint)
        await _send_reply(tls, _REPLY.encode(refusal))
        return False
    await _send_reply(tls, _REPLY.encode(JoinWelcome(welcome)))
    return True


async def _admit(
    tls: TlsStream,
    join_handler: AdmissionHandler | None,
    identity: Identity,
    on_authenticated: Callable[[], None],
    secret_handler: SecretHandler | None,
) -> bytes:
    nonce, auth_deadline = secrets.token_bytes(32), trio.current_time() + HANDSHAKE_S
    try:
        with trio.fail_at(auth_deadline):
            await _send(tls, _REPLY.encode(Challenge(nonce)))
            request: JoinRequest | SecretRequest = _REQUEST.decode(await _receive(tls, REQUEST_BYTES_MAX))
        if isinstance(request, SecretRequest):
            if secret_handler is None:
                raise RefusedError("the node was started without a join secret", code="join.secret")
            with trio.fail_after(RESPONSE_S):
                return await secret_handler(request, nonce, on_authenticated)
        if join_handler is None:
            raise UnreachableError("the node is not in a mesh yet")
        with trio.fail_at(auth_deadline):
            verified = await _verify(request, nonce, join_handler, identity)
        on_authenticated()
        with trio.fail_after(RESPONSE_S):
            return await join_handler.admit(verified, trio.current_time() + RESPONSE_S)
    except trio.TooSlowError:
        raise DeadlineError("the join request timed out", hint="try again") from None


async def _verify(
    request: JoinRequest, nonce: bytes, join_handler: AdmissionHandler, identity: Identity
) -> VerifiedJoin:
    if request.mesh_id != join_handler.mesh_id:
        raise InviteRefused("this invite token is for another mesh", code="invite.foreign")
    invite_key = await join_handler.invite_key(request.token_id, trio.current_time() + HANDSHAKE_S)
    if invite_key is None:
        raise InviteRefused(
            "this mesh does not recognize the invite token",
            hint="create a new token with `freecloud invite`",
            code="invite.unknown",
        )
    profile = request.profile
    signed = _signed_bytes(request.mesh_id, request.token_id, profile, identity.public_key, nonce)
    if not _signed_by_invite(invite_key, signed, request.by_invite):
        raise InviteRefused("invalid invite token", why="its secret is wrong", code="invite.damaged")
    if not verify_signature(profile.public_key, SIGNING_DOMAIN, signed, request.by_node):
        raise RefusedError("the joining node could not prove that it owns its key", code="join.key")
    profile.check()
    verified = VerifiedJoin(request.token_id, node_id_of(profile.public_key), profile)
    await join_handler.check(verified, trio.current_time() + HANDSHAKE_S)
    return verified


async def join(
    token: InviteToken,
    identity: Identity,
    profile: JoinProfile,
    *,
    deadline: float,
    dial: Dialler = dial_any,
    progress: Callable[[str], None] = lambda _: None,
) -> bytes:
    """Join a mesh through the first member in the invite token that responds.

    Args:
        token: The decoded invite token.
        identity: This node's identity.
        profile: This node's description of itself.
        deadline: The trio time by which all attempts must end.
        dial: Opens a stream to an address.
        progress: Called with a line for the user while a gateway is slow to respond.

    Returns:
        The welcome payload, which is opaque to this package.

    Raises:
        InviteRefused: The token was rejected.
        NoQuorumError: A member was reached, but the mesh has no quorum. A retry is safe.
        UnreachableError: No member was reached. A retry is safe.
    """

    @asynccontextmanager
    async def connect(route: Route) -> AsyncIterator[SendRequest]:
        async with open_unpinned(route.address, dial) as tls:
            _check_pin(tls, route.pin, describe_route(route.address))
            yield partial(_request_join, tls, route, token, identity, profile)

    return await JoinRace(token.routes, connect, request_s=HANDSHAKE_S + RESPONSE_S, progress=progress).run(deadline)


@asynccontextmanager
async def open_unpinned(address: str, dial: Dialler) -> AsyncIterator[TlsStream]:
    """Open a TLS connection to a node, to ask to join its mesh. The caller must verify the server's certificate."""
    stream = await _dial(address, dial)
    try:
        yield await _secure(stream, describe_route(address))
    finally:
        with trio.move_on_after(1.0, shield=True):
            await stream.aclose()


async def _dial(address: str, dial: Dialler) -> Stream:
    with trio.move_on_after(inf if is_url(address) else CONNECT_S):  # a URL's dial has limits of its own
        return await dial(address)
    raise UnreachableError(f"cannot connect to {address}", why="the connection timed out")


async def _secure(stream: Stream, description: str) -> TlsStream:
    tls = TlsStream(stream, join_context(), server_side=False)
    try:
        with trio.fail_after(HANDSHAKE_S):
            await tls.handshake()
    except trio.TooSlowError:
        raise UnreachableError(f"{description} is not responding", why="the TLS handshake timed out") from None
    except FreecloudError as error:
        raise UnreachableError(f"cannot join through {description}", why=str(error)) from error
    return tls


async def _request_join(
    tls: TlsStream, route: Route, token: InviteToken, identity: Identity, profile: JoinProfile
) -> bytes:
    def request(nonce: bytes) -> JoinRequest:
        signed = _signed_bytes(token.mesh_id, token.token_id, profile, route.pin.public_key, nonce)
        by_invite = invite_signing_key(token.secret).sign(signed).signature
        return JoinRequest(token.mesh_id, token.token_id, profile, by_invite, identity.sign(SIGNING_DOMAIN, signed))

    return await exchange(tls, route.address, request, WELCOME_BYTES_MAX)


async def exchange(
    tls: TlsStream,
    address: str,
    request: Callable[[bytes], JoinRequest | SecretRequest],
    reply_bytes_max: int = REQUEST_BYTES_MAX,
) -> bytes:
    """Send a join request built from the server's challenge nonce, and return the payload of the server's acceptance.

    If the server refuses, raise the error that it sent.
    """
    try:
        challenge = _REPLY.decode(await _receive(tls, REQUEST_BYTES_MAX), Challenge)
        await _send(tls, _REQUEST.encode(request(challenge.nonce)))
        reply: object = _REPLY.decode(await _receive(tls, reply_bytes_max))
    except (trio.BrokenResourceError, ProtocolError, UnreachableError) as error:
        raise UnreachableError(f"cannot join through {describe_route(address)}", why=str(error)) from error
    match reply:
        case JoinWelcome(welcome=welcome):
            return welcome
        case JoinRefusal():
            raise _refusal_error(reply)
        case _:
            raise UnreachableError(f"{describe_route(address)} sent an invalid response")


def _check_pin(tls: TlsStream, pin: InvitePin, address: str) -> None:
    certificate = tls.peer_certificate() or b""
    matches = hmac.compare_digest(hashlib.sha256(certificate).digest(), pin.certificate_hash)
    if not matches or certificate_public_key(certificate) != pin.public_key or tls.protocol() != ALPN_JOIN:
        raise InviteRefused(
            f"{address} is not the node named in the invite token",
            why="a different node, possibly of another mesh, listens at that address",
            hint="create a new token with `freecloud invite`",
            code="invite.foreign",
        )


def _refusal_error(refusal: JoinRefusal) -> FreecloudError:
    try:
        kind = ErrorKind(refusal.kind)
    except ValueError:
        kind = ErrorKind.FAILED
    return rebuild(refusal.code, kind, refusal.what, refusal.why, refusal.hint)


def _signed_by_invite(invite_key: bytes, signed: bytes, signature: bytes) -> bool:
    try:
        VerifyKey(invite_key).verify(signed, signature)
    except BadSignatureError, ValueError, TypeError:
        return False
    return True


async def _send(tls: TlsStream, message: bytes) -> None:
    await tls.send_all(len(message).to_bytes(4, "big") + message)


async def _send_reply(tls: TlsStream, message: bytes) -> None:
    """Send the final reply to a joiner. A broken connection is ignored, because the joiner retries."""
    with trio.move_on_after(HANDSHAKE_S):
        try:
            await _send(tls, message)
            # Let the joiner close first. Closing with unread bytes sends an RST, which could discard the reply.
            await tls.receive_some(1)
        except trio.BrokenResourceError:
            return


async def _receive(tls: TlsStream, bytes_max: int) -> bytes:
    length = int.from_bytes(await _read_exactly(tls, 4), "big")
    if length > bytes_max:
        raise ProtocolError(f"join message too large ({length} bytes)", why=f"the limit is {bytes_max}")
    return await _read_exactly(tls, length)


async def _read_exactly(tls: TlsStream, count: int) -> bytes:
    received = bytearray()
    while len(received) < count:
        data = await tls.receive_some(min(count - len(received), 64 * 1024))
        if not data:
            raise UnreachableError("the connection was closed while joining")
        received += data
    return bytes(received)
