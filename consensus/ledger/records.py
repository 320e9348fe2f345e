"""The record types of the cluster state. All are frozen; a change stores a new record under the same key.

Times are Unix milliseconds by the *leader's* clock when it accepted the proposal. They are used for display and expiry,
never for ordering.
"""

from __future__ import annotations

import hashlib
from enum import Enum

from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.names import MeshId, NodeId

Labels = tuple[tuple[str, str], ...]
"""Sorted (key, value) pairs."""

UNTIL_RESTARTED = 2**53 - 1
"""The `away_until_ms` of a member that was drained only to be stopped, and is expected back."""

UNTIL_OUT = UNTIL_RESTARTED - 1
"""The same for a shutdown of its machine. The leader ends this drain once the member is out, so that it is missed."""

PART_TIME_LEVEL = 26
"""The feature level from which a trusted member may be part-time."""


class MemberStatus(Enum):
    ACTIVE = "active"
    DRAINING = "draining"  # still a member, but nothing new is placed on it, and its apps and files move away
    REMOVED = "removed"  # a tombstone: its key can never rejoin


@dataclass(frozen=True, slots=True)
class BootMark:
    """Identifies a node's Raft log store and one boot of that node."""

    store_id: bytes  # 16 random bytes, created with the log
    counter: int  # incremented and fsynced at every boot
    nonce: bytes  # 8 random bytes per boot


@dataclass(frozen=True, slots=True)
class Member:
    node_id: NodeId
    name: str
    public_key: bytes  # Ed25519, 32 bytes
    certificate: bytes  # DER, self-signed; exactly this one is accepted on a link
    trusted: bool
    may_invite: bool
    may_vote: bool  # False for an untrusted or part-time node
    zone: str
    provider: str
    labels: Labels
    addresses: tuple[str, ...]  # host:port of the mesh listener at join time; gossip has the current ones
    status: MemberStatus
    boot: BootMark
    joined_ms: int
    seen_alive: bool  # ever; one that never was is reaped after ten minutes, or an hour if it is hosted
    feature_level: int
    away_until_ms: int  # 0, `UNTIL_RESTARTED` if `freecloud down` drained it, or `UNTIL_OUT`
    relearn: bool  # it lost its log: its votes do not count, and it must rejoin as a learner
    replaced_by: str = added(30, "")  # of a removed member: the id of the node that has taken its name
    is_leaving: bool = added(31, False)  # one of two voters that is stopping; its next boot clears this
    has_newer_data: bool = added(31, False)  # it has stopped with changes that a rolled-back main node lacks

    @property
    def is_part_time(self) -> bool:
        """Whether this trusted node may be off at any time. It keeps extra copies, and nothing waits for it."""
        return self.trusted and not self.may_vote

    @property
    def is_always_on(self) -> bool:
        """Whether the mesh relies on this node for votes and for the copies that a write needs."""
        return self.trusted and self.may_vote

    @property
    def is_staying(self) -> bool:
        """Whether this node is always-on, and neither drained nor about to stop."""
        return self.is_always_on and self.status is MemberStatus.ACTIVE and not self.is_leaving


@dataclass(frozen=True, slots=True)
class HostedNode:
    """Marks an untrusted member as a container at a provider, reached at its URL."""

    provider: str
    service_id: str  # the provider's name for the service; "" for `manual`
    url: str  # http(s)://HOST[:PORT]
    sleeps: bool
    diskless: bool  # it loses its state directory at any restart, so it gets no copies of files
    listed: tuple[NodeId, ...] = ()  # the trusted members that it accepts when it starts with an empty disk


@dataclass(frozen=True, slots=True)
class Invite:
    token_id: str
    public_key: bytes  # of the key seeded by the token's secret; the secret is nowhere in the ledger
    uses_max: int
    expires_ms: int
    issuer: NodeId
    trusted: bool  # whether nodes that join with it are trusted
    labels: Labels
    used_by: tuple[NodeId, ...]
    voided: bool
    replaces: str = added(30, "")  # the id of a removed member, whose name, zone and role the joiner takes
    user: str = added(30, "")  # the account that created it; removing or resetting that account voids it
    maker: str = added(31, "")  # as in `ApiToken`


@dataclass(frozen=True, slots=True)
class KeyShare:
    """One generation of a mesh key, encrypted for one member (X25519 sealed box to its Ed25519 key)."""

    purpose: str  # "gossip" | "data"
    generation: int
    node_id: NodeId
    sealed: bytes


@dataclass(frozen=True, slots=True)
class KeyGeneration:
    purpose: str
    generation: int
    created_ms: int
    shares: tuple[KeyShare, ...]
    retire: bool  # a member that held it was removed: a new generation is due


USER_LABEL, TOKEN_LABEL = "user:", "token:"
"""With a user's name or an API token's id, the labels of a maker. They are stored with spaces between them."""

ENDED_MS = 1
"""The `expires_ms` of a token that has ended with its maker. Its record stays until what it made has ended too."""

APP_SCOPE = "app:"
"""With an app's name, a scope of an app token, which has no other kind. No operation requires it, so everything is
refused that `daemon.api.access.app_tokens` does not admit."""

SEVERAL_APPS_LEVEL = 31
"""From this feature level a token can have several such scopes, and loses one in the entry that removes its app."""


@dataclass(frozen=True, slots=True)
class ApiToken:
    token_id: str
    name: str
    secret_hash: bytes  # BLAKE2b-256 of the secret half; compared in constant time
    scopes: tuple[str, ...]  # of "read", "deploy", "data", "admin"
    created_ms: int
    expires_ms: int  # 0: never
    user: str = added(30, "")  # the account that it belongs to, and ends with
    is_session: bool = added(30, False)  # that user got it by signing in
    maker: str = added(31, "")  # the labels of the user and the API token that it ends with; "" if not recorded


@dataclass(frozen=True, slots=True)
class SecretRecord:
    """An app secret, encrypted with the cluster's data key. `generation` is the version of that key."""

    name: str
    generation: int
    ciphertext: bytes
    updated_ms: int

    @property
    def mark(self) -> bytes:
        """A hash of the ciphertext. It identifies this version of the secret, because no two encryptions are equal."""
        return hashlib.blake2b(self.ciphertext, digest_size=16).digest()


@dataclass(frozen=True, slots=True)
class Release:
    """One deployed version of an app; the number rises by one with each deploy."""

    app: str
    number: int
    bundle: str  # BLAKE3 of the source archive, hex
    bundle_bytes: int
    manifest: bytes  # scheduler.manifest's own encoding; opaque here
    manifest_text: str  # as the user wrote it
    created_ms: int
    holders: tuple[NodeId, ...]  # the nodes that had the bundle when this was proposed


class ReleaseState(Enum):
    ROLLING = "rolling"
    STABLE = "stable"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class App:
    name: str
    current: int  # release number wanted now
    previous_stable: int  # what a rollback returns to; 0: none
    replicas: int  # wanted; starts as the manifest's, changed by scale
    state: ReleaseState  # of `current`
    reason: str  # why it failed or rolled back
    changed_ms: int  # when the current release was made current; the rollout's deadline counts from here
    next_replica: int  # number for the next replica's id


@dataclass(frozen=True, slots=True)
class Assignment:
    """The placement of one app replica on a node. Its Raft `index` is the fencing token for actions on the replica."""

    replica_id: str  # "web-7"
    app: str
    release: int
    node: NodeId
    index: int  # ledger index of the entry that made it
    created_ms: int
    reason: str
    replaces: str = added(30, "")  # the replica on the same node whose room this one takes
    has_lease: bool = added(30, False)  # it mounts volumes that fail over, so it stops when its node loses the leader
    moved_from: str = added(30, "")  # the replica on another node that is removed once this one is healthy


@dataclass(frozen=True, slots=True)
class Out:
    """Marks a node that was down too long. Its app replicas are placed elsewhere until it is back."""

    node_id: NodeId
    since_ms: int
    reason: str


@dataclass(frozen=True, slots=True)
class LogReset:
    """Records the log index at which a node came back without its old Raft state (its "memory").

    The scheduler needs it because a clone of the node may still run the app replicas assigned before that index.
    """

    node_id: NodeId
    index: int  # of the entry that registered the new log


@dataclass(frozen=True, slots=True)
class Session:
    """A proposer's last applied request and its result, so that a retry is answered without running twice."""

    session_id: bytes  # index and term of its `OpenSession`, 8 bytes each; never reused
    node_id: NodeId
    sequence: int  # of the last applied proposal; 0: none yet
    result: bytes  # its encoded result; b"" for none
    last_index: int  # log index of its last use, for LRU eviction


@dataclass(frozen=True, slots=True)
class MeshRecord:
    """The cluster's id, its epoch (changed by each forced recovery), and the level of features enabled on it."""

    mesh_id: MeshId
    epoch: int  # changed only by `freecloud recover`
    feature_level: int
    created_ms: int
    unlisted_links_ms: int = added(31, 0)  # when it began to store share links; 0 if no earlier link works
    recovered_ms: int = added(31, 0)  # when its epoch was opened by `freecloud recover`
    main_node: str = added(31, "")  # the id of the preferred main node of two; "" for the one that joined first
    waits_for_both: bool = added(31, False)  # two nodes have no main node, so writes wait for both
    recovered_index: int = added(31, 0)  # of the entry that opened its epoch, after `freecloud recover`
