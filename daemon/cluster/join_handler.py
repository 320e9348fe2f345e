"""Handles the join requests of new nodes, on an existing member."""

from __future__ import annotations

from collections.abc import Callable

import trio

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import AddInvite, Admit
from consensus.ledger.records import BootMark, Member, MemberStatus
from daemon.cluster.invites import new_invite
from daemon.cluster.membership import WELCOME, Welcome, members_for_untrusted, own_shares
from daemon.secrets.keys import KeyHolder
from mesh.errors import RefusedError, UnavailableError
from mesh.names import MeshId, NodeId
from mesh.peers.join import RESPONSE_S, JoinProfile, SecretHandler, SecretRequest, VerifiedJoin
from mesh.peers.join_secret import InviteOffer, handle_secret_request
from mesh.security.identity import Identity

SPENT = frozenset({"invite.voided", "invite.expired", "invite.used-up"})
"""The error codes which mean that an invite token is permanently unusable."""

SECRET_INVITE_MS = 120_000
"""The lifetime of the invite that a node gets for proving the join secret. It uses the invite at once."""


class JoinHandler:
    """Proposes the admission of nodes that have proved they hold an invite token. The state machine decides on each."""

    def __init__(self, ledger: Ledger, identity: Identity, keys: KeyHolder) -> None:
        self._ledger = ledger
        self._identity = identity
        self._keys = keys
        self._refused: dict[str, RefusedError] = {}  # permanent rejections, by token id or node id

    @property
    def mesh_id(self) -> MeshId:
        mesh = self._ledger.state.mesh
        return mesh.mesh_id if mesh else MeshId("")

    async def invite_key(self, token_id: str, deadline: float) -> bytes | None:
        """Return an invite's public key, or None if the invite is still unknown after catching up with the leader."""
        if token_id not in self._ledger.state.invites:
            await self._ledger.read_barrier(deadline=deadline)
        invite = self._ledger.state.invites.get(token_id)
        return invite.public_key if invite else None

    async def check(self, request: VerifiedJoin, deadline: float) -> None:
        """Raise the cached error if this token or node was permanently rejected before.

        Each admission attempt costs a log entry, and a spent token may be public. For a known member only its node id
        is checked, so that it gets the same answer with any token.
        """
        if not self._refused.keys() & {request.token_id, request.node_id}:
            return
        await self._ledger.read_barrier(deadline=deadline)  # another node may have admitted it just now
        is_known = request.node_id in self._ledger.state.members
        known = self._refused.get(request.node_id if is_known else request.token_id)
        if known is not None:
            raise RefusedError(known.what, why=known.why, hint=known.hint, code=known.stable_code)

    async def admit(self, request: VerifiedJoin, deadline: float) -> bytes:
        """Commit the node's admission through Raft, and return the encoded `Welcome`."""
        try:
            return await self._admit(request, deadline)
        except RefusedError as error:
            if error.stable_code == "invite.removed":
                self._refused[request.node_id] = error
            elif error.stable_code in SPENT:
                self._refused[request.token_id] = error
            state = self._ledger.state
            self._refused = {
                key: refusal for key, refusal in self._refused.items() if key in state.invites | state.members
            }
            raise

    async def _admit(self, request: VerifiedJoin, deadline: float) -> bytes:
        state = self._ledger.state
        member = member_of(request.profile, request.node_id)
        invite = state.invites.get(request.token_id)
        is_trusted = invite is not None and invite.trusted
        shares = self._keys.shares_for(state.keys, member.public_key, member.node_id) if is_trusted else ()
        committed = await self._ledger.propose(Admit(request.token_id, member, shares), deadline=deadline)
        with trio.fail_after(max(0.0, deadline - trio.current_time())):
            await self._ledger.wait_index(committed.index, deadline=deadline)
        return WELCOME.encode(
            Welcome(
                self.mesh_id,
                state.mesh.epoch if state.mesh else 0,
                committed.index,
                committed.detail,
                self._members_for(member.node_id),
                own_shares(state.keys.values(), member.node_id),
            )
        )

    def _members_for(self, joiner: NodeId) -> tuple[Member, ...]:
        joined, members = self._ledger.state.members[joiner], self._ledger.state.active_members().values()
        return tuple(members) if joined.trusted else (joined, *members_for_untrusted(members))


def secret_handler(ledger: Ledger, identity: Identity, key: bytes) -> SecretHandler | None:
    """Return the handler that gives an invite to each node that proves the join secret, or None without a secret."""

    async def offer() -> InviteOffer:
        if (mesh := ledger.state.mesh) is None:
            raise UnavailableError("the node has not loaded the cluster state yet")
        deadline = trio.current_time() + RESPONSE_S - 1  # leaves time to send the joining node an error
        secret, invite = new_invite(identity.node_id, uses=1, labels=(), trusted=True)
        committed = await ledger.propose(AddInvite(invite, life_ms=SECRET_INVITE_MS), deadline=deadline)
        await ledger.wait_index(committed.index, deadline=deadline)
        return InviteOffer(mesh.mesh_id, invite.token_id, secret)

    async def handle(request: SecretRequest, nonce: bytes, proved: Callable[[], None]) -> bytes:
        return await handle_secret_request(key, identity.certificate, offer, request, nonce, proved)

    return handle if key else None


def member_of(profile: JoinProfile, node_id: NodeId) -> Member:
    """Build a member record from a joining node's profile. The invite's rights are added when the entry is applied."""
    return Member(
        node_id=node_id,
        name=profile.name,
        public_key=profile.public_key,
        certificate=profile.certificate,
        trusted=False,
        may_invite=False,
        may_vote=profile.may_vote,
        zone=profile.zone,
        provider=profile.provider,
        labels=profile.labels,
        addresses=profile.addresses,
        status=MemberStatus.ACTIVE,
        boot=BootMark(profile.store_id, profile.boot_counter, profile.boot_nonce),
        joined_ms=0,
        seen_alive=False,
        feature_level=profile.feature_level,
        away_until_ms=0,
        relearn=False,
    )
