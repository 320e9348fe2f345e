"""Creates invite tokens for new nodes. `daemon.cluster.join_handler` admits the nodes that present them."""

from __future__ import annotations

import secrets

from consensus.ledger.apply_members import INVITE_LIFE_MS_MAX, INVITE_USES_MAX
from consensus.ledger.records import Invite, Labels, Member
from daemon.cluster.core import NodeCore
from gossip.members import MemberState
from gossip.service import Gossip
from mesh.errors import UnavailableError, UsageError
from mesh.names import MeshId, NodeId
from mesh.security.invite import (
    ADDRESSES_MAX,
    GATEWAYS_MAX,
    InvitePin,
    InviteToken,
    encode_token,
    invite_signing_key,
    shortened,
)
from mesh.transports.address import is_url, parse_address

PINS_MAX = 3
SECRET_BYTES = 16


def check_invite(*, uses: int, life_ms: int) -> None:
    """Raise UsageError if an invite's uses or lifetime exceed the limits.

    The state machine would reject the invite too, but that costs a log entry and its error does not name the limit.
    """
    if uses > INVITE_USES_MAX:
        raise UsageError(f"an invite must allow 1 to {INVITE_USES_MAX} uses", code="limit.invite")
    if life_ms > INVITE_LIFE_MS_MAX:
        raise UsageError("an invite's lifetime must be more than 0 and at most 30 days", code="limit.invite")


def make_invite(
    core: NodeCore, gossip: Gossip, *, uses: int, labels: Labels, trusted: bool = True
) -> tuple[str, Invite]:
    """Return an encoded invite token, and the invite record for the caller to propose.

    Only the token contains the secret. The expiry time is set when the entry is applied.

    Raises:
        UnavailableError: This node is not in its local cluster state yet.
    """
    secret, invite = new_invite(core.identity.node_id, uses=uses, labels=labels, trusted=trusted)
    state = core.ledger.state
    mesh_id = state.mesh.mesh_id if state.mesh else MeshId("")
    # An untrusted node has no links to other untrusted nodes, so it could join through one but never connect.
    gateways = _untrusted_gateways(core) if trusted else ()
    token = shortened(InviteToken(mesh_id, invite.token_id, secret, tuple(_pins(core, gossip)), gateways))
    return encode_token(token), invite


def new_invite(issuer: NodeId, *, uses: int, labels: Labels, trusted: bool) -> tuple[bytes, Invite]:
    """Return a random secret, and an invite record with the public key derived from it."""
    secret = secrets.token_bytes(SECRET_BYTES)
    invite = Invite(
        token_id=secrets.token_hex(8),
        public_key=bytes(invite_signing_key(secret).verify_key),
        uses_max=uses,
        expires_ms=0,
        issuer=issuer,
        trusted=trusted,
        labels=labels,
        used_by=(),
        voided=False,
    )
    return secret, invite


def _pins(core: NodeCore, gossip: Gossip) -> list[InvitePin]:
    """Choose the members whose identities and addresses go into a token.

    This node comes first, then up to two other trusted members: gateways before members that are merely alive.
    """
    views = gossip.view()
    members = core.ledger.state.active_members()
    me = members.get(core.identity.node_id)
    if me is None:
        raise UnavailableError(
            "cannot create an invite: this node has not fetched the cluster state yet",
            hint="try again in a moment, or on another node",
            code="ledger.empty",
        )
    alive = {node_id for node_id, view in views.items() if view.state is MemberState.ALIVE}
    others = [
        member
        for node_id, member in sorted(members.items())
        if member.trusted and member is not me and (node_id in alive or _urls_of(member))
    ]
    others.sort(key=lambda member: (not _urls_of(member), member.node_id not in alive))
    pins = []
    for member in [me, *others][:PINS_MAX]:
        record = views[member.node_id].record if member.node_id in views else None
        tcp = [address for address in (record.mesh_addresses if record else member.addresses) if not is_url(address)]
        addresses = [*tcp[: ADDRESSES_MAX - 1], *_urls_of(member), *tcp[ADDRESSES_MAX - 1 :]]
        pins.append(InvitePin.of(member.public_key, member.certificate, addresses))
    return pins


def _untrusted_gateways(core: NodeCore) -> tuple[str, ...]:
    """Return the URLs of the best untrusted gateways: linked ones first, then hosted ones."""
    state = core.ledger.state
    gateways = [member for _, member in sorted(state.active_members().items()) if not member.trusted]
    gateways.sort(key=lambda each: (core.peers.transport_of(each.node_id) is None, each.node_id not in state.hosted))
    return tuple(dict.fromkeys(url for member in gateways for url in _urls_of(member)))[:GATEWAYS_MAX]


def _urls_of(member: Member) -> list[str]:
    """Return a gateway's URL as a list of one, or an empty list for another member."""
    return [address for address in member.addresses if is_url(address) and not parse_address(address).member][:1]
