"""The agreed facts, and the one message that a snapshot of them is.

`Facts` is filled by the apply functions alone. Everyone else reads it; all values are frozen records, so a shallow
copy of a dictionary is a consistent view for as long as its reader likes.
"""

from __future__ import annotations

from dataclasses import field

from consensus.ledger.ledger_entries import Done, Refused
from consensus.ledger.records import (
    ApiToken,
    App,
    Assignment,
    Invite,
    KeyGeneration,
    Member,
    MemberStatus,
    Memory,
    MeshRecord,
    Out,
    Release,
    SecretRecord,
    Session,
)
from mesh.dataclass import dataclass
from mesh.errors import Kind
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

SNAPSHOT = Codec(Limits(total_bytes_max=1024 * 1024 * 1024, bytes_max=1024 * 1024 * 1024, items_max=1_000_000))
"""The ledger is refused at 1 GiB (limits page), so its snapshot is too."""

RESTORE_LEVEL = 21
"""The first feature level whose nodes know the entries that restore a backup."""


@dataclass(frozen=True, slots=True)
class LedgerLimits:
    """How much of each kind the ledger holds. They decide about entries, so every replica has the same.

    Args:
        members: Removed ones count: their tombstones stay.
        sessions: Of all proposers; most propose rarely. The one unused the longest makes room.
        sessions_of_one: Proposer: it uses up to 64 at once, and each of its starts leaves some behind.
        secret_bytes: Of one secret's ciphertext.
        releases_kept: Of an app, for a rollback; older ones that nothing refers to go with the next deploy.
        invite_kept_ms: A spent invite stays a week, so that "expired" and "used up" can be told from "unknown".
    """

    members: int = 10_000
    apps: int = 1_000
    tokens: int = 1_000
    secrets: int = 1_000
    sessions: int = 10_000
    sessions_of_one: int = 128
    secret_bytes: int = 64 * 1024
    releases_kept: int = 10
    invite_kept_ms: int = 7 * 24 * 3600 * 1000


LEDGER_LIMITS = LedgerLimits()


@dataclass(slots=True)
class Facts:
    """Everything the mesh has agreed on, by its key."""

    limits: LedgerLimits = LEDGER_LIMITS
    mesh: MeshRecord | None = None
    members: dict[NodeId, Member] = field(default_factory=dict)
    invites: dict[str, Invite] = field(default_factory=dict)
    keys: dict[tuple[str, int], KeyGeneration] = field(default_factory=dict)
    apps: dict[str, App] = field(default_factory=dict)
    releases: dict[tuple[str, int], Release] = field(default_factory=dict)
    assignments: dict[str, Assignment] = field(default_factory=dict)
    outs: dict[NodeId, Out] = field(default_factory=dict)
    tokens: dict[str, ApiToken] = field(default_factory=dict)
    secrets: dict[str, SecretRecord] = field(default_factory=dict)
    sessions: dict[bytes, Session] = field(default_factory=dict)
    memories: dict[NodeId, Memory] = field(default_factory=dict)

    @property
    def founded(self) -> MeshRecord:
        """The mesh's own record; a member proposes every entry but the first, so there is one."""
        assert self.mesh is not None
        return self.mesh

    def active(self, node_id: NodeId) -> Member | None:
        """The member of this id unless it was removed."""
        member = self.members.get(node_id)
        return None if member is None or member.status is MemberStatus.REMOVED else member

    def newest_key(self, purpose: str) -> KeyGeneration | None:
        """The generation that seals; older ones only open."""
        found = [key for (name, _), key in self.keys.items() if name == purpose]
        return max(found, key=lambda key: key.generation, default=None)


@SNAPSHOT.message("ledger.snapshot", version=2, upgrades={1: lambda fields: [*fields, []]})
@dataclass(frozen=True, slots=True)
class Snapshot:
    """All facts at one index, each kind in the order of its key, so that equal states have equal bytes."""

    applied: int
    mesh: MeshRecord | None
    members: tuple[Member, ...]
    invites: tuple[Invite, ...]
    keys: tuple[KeyGeneration, ...]
    apps: tuple[App, ...]
    releases: tuple[Release, ...]
    assignments: tuple[Assignment, ...]
    outs: tuple[Out, ...]
    tokens: tuple[ApiToken, ...]
    secrets: tuple[SecretRecord, ...]
    sessions: tuple[Session, ...]
    memories: tuple[Memory, ...]


@SNAPSHOT.message("ledger.part")
@dataclass(frozen=True, slots=True)
class PartSnapshot:
    name: str
    payload: bytes


@SNAPSHOT.message("ledger.snapshot-with-parts")
@dataclass(frozen=True, slots=True)
class SnapshotWithParts:
    """A snapshot of its own kind: as long as no part holds anything, an older program can read the plain one."""

    ledger: Snapshot
    parts: tuple[PartSnapshot, ...]  # by name


def to_snapshot(facts: Facts, applied: int) -> Snapshot:
    """The facts as one message."""
    return Snapshot(
        applied,
        facts.mesh,
        *(
            tuple(value for _, value in sorted(table.items()))
            for table in (
                facts.members,
                facts.invites,
                facts.keys,
                facts.apps,
                facts.releases,
                facts.assignments,
                facts.outs,
                facts.tokens,
                facts.secrets,
                facts.sessions,
                facts.memories,
            )
        ),  # type: ignore[arg-type]  # the order is the message's
    )


def from_snapshot(snapshot: Snapshot, limits: LedgerLimits) -> Facts:
    """The facts that `to_snapshot` wrote."""
    return Facts(
        limits=limits,
        mesh=snapshot.mesh,
        members={member.node_id: member for member in snapshot.members},
        invites={invite.token_id: invite for invite in snapshot.invites},
        keys={(key.purpose, key.generation): key for key in snapshot.keys},
        apps={app.name: app for app in snapshot.apps},
        releases={(release.app, release.number): release for release in snapshot.releases},
        assignments={assignment.replica_id: assignment for assignment in snapshot.assignments},
        outs={out.node_id: out for out in snapshot.outs},
        tokens={token.token_id: token for token in snapshot.tokens},
        secrets={secret.name: secret for secret in snapshot.secrets},
        sessions={session.session_id: session for session in snapshot.sessions},
        memories={memory.node_id: memory for memory in snapshot.memories},
    )


@dataclass(slots=True)  # not frozen, which costs 0.3 µs for each entry on each node
class Context:
    """What an apply function may know besides the facts: all of it stands in the log, none of it is this node's."""

    index: int
    term: int  # with the index it names an entry for ever; the index alone does not
    time_ms: int  # the leader's, from the proposal
    proposer: NodeId
    feature_level: int = 0  # the mesh's, told to the ledger's stored parts alone


def done(detail: str = "") -> Done:
    return Done(detail)


def missing(what: str) -> Refused:
    return Refused("not-found", Kind.MISSING.value, what, "", "")


def conflict(what: str, why: str) -> Refused:
    return Refused("conflict", Kind.CONFLICT.value, what, why, "look again and decide anew")


def refused(code: str, what: str, why: str = "", hint: str = "") -> Refused:
    return Refused(code, Kind.REFUSED.value, what, why, hint)


def usage(what: str, why: str = "", hint: str = "") -> Refused:
    return Refused("usage", Kind.USAGE.value, what, why, hint)
