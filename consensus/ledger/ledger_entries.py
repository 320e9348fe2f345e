"""The entry types of the cluster state's log, and the results of applying them.

A proposal wraps an entry with the proposer's session and sequence number and the leader's time. Applying never raises
because of an entry's content: a refusal is a result, identical on every replica. An unknown entry type stops the node
and asks for an upgrade.
"""

from __future__ import annotations

from functools import lru_cache

from consensus.ledger.records import (
    ApiToken,
    App,
    BootMark,
    Invite,
    KeyGeneration,
    KeyShare,
    Labels,
    Member,
    MeshRecord,
    Release,
    SecretRecord,
)
from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.names import NodeId
from mesh.versioned import Codec

LEDGER = Codec()
"""The codec of everything that is proposed, applied or snapshotted."""


# --- the mesh and its members ---------------------------------------------------------------------------------


@LEDGER.message("ledger.noop")
@dataclass(frozen=True, slots=True)
class Noop:
    """An entry that changes nothing, for committing a new leader's term (Raft §8) or checking linearizability."""


@LEDGER.message("ledger.open-session")
@dataclass(frozen=True, slots=True)
class OpenSession:
    """Opens a session for exactly-once proposals. The result's detail is its id, in hex.

    The id is the entry's index and term, so a session that was evicted or lost in a recovery can never be reopened, and
    a duplicate of this entry only opens another session.
    """


@LEDGER.message("ledger.create-mesh")
@dataclass(frozen=True, slots=True)
class CreateMesh:
    """The Raft entry that creates the cluster, with its first member and encryption keys. It is always the first."""

    mesh: MeshRecord
    founder: Member
    keys: tuple[KeyGeneration, ...]


@LEDGER.message("ledger.add-invite", version=2)
@dataclass(frozen=True, slots=True)
class AddInvite:
    """Adds an invite that is valid for `life_ms` by the leader's clock, because the issuer's clock may be wrong."""

    invite: Invite
    life_ms: int  # 0: use the invite's own `expires_ms`
    made_by: str = added(30, "")  # as in `PutApiToken`


@LEDGER.message("ledger.void-invite")
@dataclass(frozen=True, slots=True)
class VoidInvite:
    token_id: str


@LEDGER.message("ledger.admit")
@dataclass(frozen=True, slots=True)
class Admit:
    """Admits a node, checking and consuming a use of its invite atomically. A retry with the same key is idempotent."""

    token_id: str
    member: Member
    shares: tuple[KeyShare, ...]  # the mesh keys, encrypted for the joiner by the admitting node


@LEDGER.message("ledger.remove-member", version=2)
@dataclass(frozen=True, slots=True)
class RemoveMember:
    """The Raft entry that removes a member from the cluster.

    `relies_on` lists the nodes whose votes or data make that safe. The entry is refused if one was removed meanwhile.
    """

    node_id: NodeId
    reason: str
    relies_on: tuple[NodeId, ...] = ()


@LEDGER.message("ledger.change-member", version=2)
@dataclass(frozen=True, slots=True)
class ChangeMember:
    """Updates a member's settings; None leaves a field unchanged."""

    node_id: NodeId
    labels: Labels | None
    zone: str | None
    draining: bool | None
    may_invite: bool | None
    may_vote: bool | None
    away_until_ms: int | None
    addresses: tuple[str, ...] | None
    feature_level: int | None
    set_labels: Labels = ()  # merged into the existing labels; an empty value removes one


@LEDGER.message("ledger.register-boot", version=2)
@dataclass(frozen=True, slots=True)
class RegisterBoot:
    """The Raft entry that records a node's startup, so that stale or cloned copies of its disk are detected.

    Those are refused as `fenced.old`, `fenced.store` or `fenced.clone`.
    """

    node_id: NodeId
    boot: BootMark
    new_store: bool  # the node declares that its log is new, and rejoins as a learner
    follows: tuple[BootMark, ...] = ()  # its earlier boots, which must include the registered one; () if not sent
    copied: bool = False  # the node declares that its state directory is a copy, which may lack later votes


@LEDGER.message("ledger.mark-seen")
@dataclass(frozen=True, slots=True)
class MarkSeen:
    """The Raft entry that records that new members have come online, so that they are not removed as failed joins."""

    node_ids: tuple[NodeId, ...]


@LEDGER.message("ledger.mark-relearned")
@dataclass(frozen=True, slots=True)
class MarkRelearned:
    """Makes a member that lost its log eligible to vote again, now that its forgotten votes no longer matter."""

    node_id: NodeId


@LEDGER.message("ledger.mark-leaving", level=31)
@dataclass(frozen=True, slots=True)
class MarkLeaving:
    """Records that the proposer, one of two voters, is stopping, so that the other becomes the only voter."""

    boot_counter: int  # so that a late entry does not affect the next boot


@LEDGER.message("ledger.mark-newer-data", level=31)
@dataclass(frozen=True, slots=True)
class MarkNewerData:
    """Records that a member has acknowledged changes which the main node lost in a rollback."""

    node_id: NodeId


@LEDGER.message("ledger.set-main-node", level=31)
@dataclass(frozen=True, slots=True)
class SetMainNode:
    """Chooses the main node of a mesh of two, or whether it waits for the other; None leaves a setting unchanged."""

    node_id: NodeId | None = None
    waits_for_both: bool | None = None


@LEDGER.message("ledger.mark-out")
@dataclass(frozen=True, slots=True)
class MarkOut:
    """Marks a node as out of service after it was down too long. Only this, not gossip, moves its workloads."""

    node_id: NodeId
    reason: str


@LEDGER.message("ledger.mark-back")
@dataclass(frozen=True, slots=True)
class MarkBack:
    node_id: NodeId


@LEDGER.message("ledger.rotate-key")
@dataclass(frozen=True, slots=True)
class RotateKey:
    """The Raft entry that adds a cluster encryption key's next generation, numbered exactly one above the last."""

    key: KeyGeneration


@LEDGER.message("ledger.drop-key")
@dataclass(frozen=True, slots=True)
class DropKey:
    purpose: str
    generation: int


@LEDGER.message("ledger.raise-feature-level")
@dataclass(frozen=True, slots=True)
class RaiseFeatureLevel:
    level: int


@LEDGER.message("ledger.end-unlisted-links", level=31)
@dataclass(frozen=True, slots=True)
class EndUnlistedLinks:
    """End the share links that the mesh signed before it began to store them."""


@LEDGER.message("ledger.open-epoch")
@dataclass(frozen=True, slots=True)
class OpenEpoch:
    """The Raft entry that records the cluster's new epoch (generation) after a forced recovery from quorum loss."""

    epoch: int
    reason: str
    survivor: str = added(31, "")  # the node whose log was chosen, which becomes the preferred main node


# --- apps -----------------------------------------------------------------------------------------------------


@LEDGER.message("ledger.put-release")
@dataclass(frozen=True, slots=True)
class PutRelease:
    """The Raft entry for a deploy: it makes a new release the app's current one. Release numbers are consecutive."""

    release: Release
    replicas: int


@LEDGER.message("ledger.set-app")
@dataclass(frozen=True, slots=True)
class SetApp:
    """Rolls an app back, or marks its release stable or failed. The replica count is unchanged (see `ScaleApp`).

    It is refused as `conflict` unless `expected_current` is the app's current release, so that a stale plan never
    overwrites a newer deploy.
    """

    expected_current: int
    app: App


@LEDGER.message("ledger.transfer-access", level=31)
@dataclass(frozen=True, slots=True)
class TransferAccess:
    """Gives the domains of an app, and its place in tokens and sessions, to the app that has its new name."""

    app: str
    successor: str


@LEDGER.message("ledger.amend-release")
@dataclass(frozen=True, slots=True)
class AmendRelease:
    """Replaces a release's manifest by one that holds what the nodes have found."""

    app: str
    number: int
    created_ms: int  # tells the release from that of a later app with the same name
    manifest: bytes


@LEDGER.message("ledger.scale-app")
@dataclass(frozen=True, slots=True)
class ScaleApp:
    """The Raft entry that sets an app's desired replica count.

    It is separate from `SetApp`, so that a leader's concurrent rollout decision cannot overwrite the count.
    """

    app: str
    replicas: int


@LEDGER.message("ledger.remove-app")
@dataclass(frozen=True, slots=True)
class RemoveApp:
    name: str


@LEDGER.message("ledger.assign")
@dataclass(frozen=True, slots=True)
class Assign:
    """Assigns one new replica of a release to a node.

    `number` becomes part of the replica's id and must be the app's next one. Of two plans made from the same state only
    the first applies, so a deposed leader's late plan never adds a second replica.
    """

    app: str
    release: int
    node: NodeId
    reason: str
    number: int
    replaces: str = added(30, "")  # for this and the next fields, see `Assignment`
    has_lease: bool = added(30, False)
    moved_from: str = added(30, "")


@LEDGER.message("ledger.unassign")
@dataclass(frozen=True, slots=True)
class Unassign:
    """The Raft entry that removes an app replica from its node.

    To reject stale plans, `index` must be the log index of the entry that assigned the replica.
    """

    replica_id: str
    index: int
    reason: str


# --- credentials ----------------------------------------------------------------------------------------------


@LEDGER.message("ledger.put-api-token", version=2)
@dataclass(frozen=True, slots=True)
class PutApiToken:
    """Adds an API token that is valid for `life_ms` by the leader's clock."""

    token: ApiToken
    life_ms: int = 0  # 0 for a restored token: use its own `expires_ms`
    made_by: str = added(30, "")  # the id of the caller's token; the entry is refused if that was revoked meanwhile


@LEDGER.message("ledger.revoke-api-token")
@dataclass(frozen=True, slots=True)
class RevokeApiToken:
    """Removes a token, and ends the tokens that it has made, at any depth."""

    token_id: str


@LEDGER.message("ledger.change-maker", level=31)
@dataclass(frozen=True, slots=True)
class ChangeMaker:
    """Gives a token or an invite another maker, so that it outlives its own."""

    token_id: str
    maker: str
    is_invite: bool


NO_SECRET = b"absent"
"""As `PutSecret.expected_mark`: store the secret only if it does not exist."""


@LEDGER.message("ledger.put-secret", version=2)
@dataclass(frozen=True, slots=True)
class PutSecret:
    secret: SecretRecord
    expected_mark: bytes = b""  # when re-encrypting, the `mark` of the record to replace (compare-and-set)


@LEDGER.message("ledger.remove-secret")
@dataclass(frozen=True, slots=True)
class RemoveSecret:
    name: str


@LEDGER.message("ledger.change-account")
@dataclass(frozen=True, slots=True)
class ChangeAccount:
    """Replaces or removes the secret that holds a user's account, and changes the user's tokens in the same step.

    A sign-in that races with a reset therefore either fails or is revoked by it.
    """

    user: str
    secret_name: str
    secret: SecretRecord | None  # None removes it
    expected_mark: bytes  # as in `PutSecret`
    revoke_all: bool = False  # also voids the user's invites
    revoked: tuple[str, ...] = ()
    session: ApiToken | None = None  # to be added
    life_ms: int = 0  # of that session


# --- sub-state-machines -----------------------------------------------------------------------------------------


@LEDGER.message("ledger.for-part", version=2, upgrades={1: lambda fields: [*fields, 0]})
@dataclass(frozen=True, slots=True)
class ForPart:
    """A Raft entry that carries an opaque command for one sub-state-machine ("part"), such as the storage layout.

    It is refused as `key.old` if it refers to data encrypted under an outdated or retired data key, because a removed
    member may know that key. See `consensus.fsm.parts`.
    """

    part: str
    payload: bytes
    key_generation: int = 0  # the data key generation used; 0 if the entry refers to no encrypted data


# --- the envelope and its results -----------------------------------------------------------------------------

Entry = (
    Noop
    | OpenSession
    | CreateMesh
    | AddInvite
    | VoidInvite
    | Admit
    | RemoveMember
    | ChangeMember
    | RegisterBoot
    | MarkSeen
    | MarkRelearned
    | MarkLeaving
    | MarkNewerData
    | SetMainNode
    | MarkOut
    | MarkBack
    | RotateKey
    | DropKey
    | RaiseFeatureLevel
    | EndUnlistedLinks
    | OpenEpoch
    | PutRelease
    | SetApp
    | AmendRelease
    | TransferAccess
    | ScaleApp
    | RemoveApp
    | Assign
    | Unassign
    | PutApiToken
    | RevokeApiToken
    | ChangeMaker
    | PutSecret
    | RemoveSecret
    | ChangeAccount
    | ForPart
)

ABOUT_MEMBERS = frozenset(
    {CreateMesh, Admit, RemoveMember, ChangeMember, RegisterBoot, MarkRelearned, MarkLeaving, OpenEpoch}
)
"""The entry types that can change which peers a node trusts and stays linked to. Watchers get them without delay."""


@LEDGER.message("ledger.proposal")
@dataclass(frozen=True, slots=True)
class Proposal:
    """One request in a session. Repeating a (session, sequence) pair returns the stored result without rerunning it.

    Only `Noop`, `OpenSession` and `CreateMesh` may have no session (session_id b"", sequence 0). An unknown or evicted
    session is refused as `session.unknown`. The proposer then opens another, and reports a pending request's outcome as
    unknown instead of running it twice.
    """

    proposer: NodeId
    session_id: bytes  # from `OpenSession`
    sequence: int  # 1, 2, 3 …; one in flight per session (a proposer holds several sessions)
    time_ms: int  # the leader's clock when it took the request
    entry: Entry


@LEDGER.message("ledger.done")
@dataclass(frozen=True, slots=True)
class Done:
    """The result of a successful entry. `detail` is usually empty, or a value such as a new replica's id."""

    detail: str


@LEDGER.message("ledger.refused")
@dataclass(frozen=True, slots=True)
class Refused:
    """The result of a committed entry that the state machine rejected, with the fields of a `mesh.errors` error."""

    code: str
    kind: str  # mesh.errors.Kind value
    what: str
    why: str
    hint: str


Result = Done | Refused

RESULTS_MAX = 512
"""The size of the result encoding and decoding caches; larger than the number of requests in flight."""


def encode_result(result: Result) -> bytes:
    """Encode an entry's result for storage in a session and for the wire."""
    return _encode_done(result.detail) if type(result) is Done else LEDGER.encode(result)


@lru_cache(RESULTS_MAX)
def _encode_done(detail: str) -> bytes:
    """Encode a successful Raft entry's result; cached, because nearly all have one of a few detail strings."""
    return LEDGER.encode(Done(detail))


@lru_cache(RESULTS_MAX)
def decode_result(payload: bytes) -> Result:
    return LEDGER.decode(payload)
