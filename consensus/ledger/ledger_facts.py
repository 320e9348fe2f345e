"""The core tables of the cluster state, and their snapshot format.

Only the apply functions modify `Facts`. All values are frozen records, so a shallow copy of a dictionary stays a
consistent view indefinitely.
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
    LogReset,
    Member,
    MemberStatus,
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
"""The codec for cluster state snapshots, which are limited to 1 GiB like the state itself."""

RESTORE_LEVEL = 21
"""The first feature level whose nodes know the entries that restore a backup."""


@dataclass(frozen=True, slots=True)
class LedgerLimits:
    """Size limits of the cluster state. They affect entries' results, so every replica must use the same.

    Args:
        members: Includes removed members, whose tombstones stay.
        sessions: Across all proposers. The least recently used session is evicted.
        sessions_per_node: Per proposer. A node uses up to 64 at once, and each restart leaves some behind.
        secret_bytes: The size of one secret's ciphertext.
        releases_kept: Per app, for rollbacks. Older, unreferenced releases are deleted at the next deploy.
        invite_kept_ms: How long an expired invite is kept, to report "expired" or "used up" instead of "unknown".
    """

    members: int = 10_000
    apps: int = 1_000
    tokens: int = 1_000
    secrets: int = 1_000
    sessions: int = 10_000
    sessions_per_node: int = 128
    secret_bytes: int = 64 * 1024
    releases_kept: int = 10
    invite_kept_ms: int = 7 * 24 * 3600 * 1000


LEDGER_LIMITS = LedgerLimits()


@dataclass(slots=True)
class Facts:
    """The core tables of the cluster state, as dictionaries of records."""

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
    log_resets: dict[NodeId, LogReset] = field(default_factory=dict)

    @property
    def founded(self) -> MeshRecord:
        """The cluster's own record, with its id and feature level. It exists once the first entry is applied."""
        assert self.mesh is not None
        return self.mesh

    def active(self, node_id: NodeId) -> Member | None:
        """Return the member with this id; None if it is unknown or removed."""
        member = self.members.get(node_id)
        return None if member is None or member.status is MemberStatus.REMOVED else member

    def newest_key(self, purpose: str) -> KeyGeneration | None:
        """Return the newest generation of a key, which is used to encrypt; older ones only decrypt."""
        found = [key for (name, _), key in self.keys.items() if name == purpose]
        return max(found, key=lambda key: key.generation, default=None)


@SNAPSHOT.message("ledger.snapshot", version=2, upgrades={1: lambda fields: [*fields, []]})
@dataclass(frozen=True, slots=True)
class Snapshot:
    """The core cluster state at one index. Each table is sorted by key, so equal states have equal bytes."""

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
    log_resets: tuple[LogReset, ...]


@SNAPSHOT.message("ledger.part")
@dataclass(frozen=True, slots=True)
class PartSnapshot:
    name: str
    payload: bytes


@SNAPSHOT.message("ledger.snapshot-with-parts")
@dataclass(frozen=True, slots=True)
class SnapshotWithParts:
    """A Raft snapshot of the cluster state's core tables and its sub-state-machines, such as the storage layout.

    While all sub-state-machines are empty, the plain `Snapshot` is written instead.
    """

    ledger: Snapshot
    parts: tuple[PartSnapshot, ...]  # by name


def to_snapshot(facts: Facts, applied: int) -> Snapshot:
    """Convert the cluster state's core tables to a snapshot message."""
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
                facts.log_resets,
            )
        ),  # type: ignore[arg-type]  # the order is the message's
    )


def from_snapshot(snapshot: Snapshot, limits: LedgerLimits) -> Facts:
    """Rebuild the cluster state's core tables from a snapshot message."""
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
        log_resets={memory.node_id: memory for memory in snapshot.log_resets},
    )


@dataclass(slots=True)  # not frozen, which costs 0.3 µs for each entry on each node
class Context:
    """Metadata of the entry being applied. All of it comes from the log, so it is the same on every node."""

    index: int
    term: int  # index and term identify an entry; the index alone can be reused
    time_ms: int  # the leader's, from the proposal
    proposer: NodeId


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
