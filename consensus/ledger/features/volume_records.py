"""The records and Raft entries for volumes; `volumes` applies the entries."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Any

from consensus.ledger.features.replica_sets import Member, MemberChange, ReplicaSet, Retired
from consensus.ledger.ledger_entries import ForPart
from mesh.added_fields import added, added_members
from mesh.dataclass import dataclass
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

PART = "volumes"

NAME, ID = r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?", r"[0-9a-f]{16}"
"""Names and ids become parts of paths."""

VOLUMES = Codec(Limits(total_bytes_max=1 << 26, items_max=100_000))


@added_members(31, "CHANGE", "CHECKPOINT")
class Reason(Enum):
    """Why a snapshot was taken, which decides how long it is kept."""

    SCHEDULE = "schedule"
    MANUAL = "manual"
    DEPLOY = "deploy"
    RESTORE = "restore"  # of what a restore or an import replaced
    MOVE = "move"
    BACKUP = "backup"  # for a backup or an export
    CHANGE = "change"  # soon after a change, ahead of the schedule
    CHECKPOINT = "checkpoint"  # for the daily checkpoint of the app


@added_members(31, "CONVERT")
class OperationKind(Enum):
    MOVE = "move"
    RESTORE = "restore"
    IMPORT = "import"
    RECOVER = "recover"
    CONVERT = "convert"  # puts plain folders into a new store, whose member id is the operation's id

    @property
    def noun(self) -> str:
        return {"recover": "recovery", "convert": "conversion"}.get(self.value, self.value)


class Phase(Enum):
    """The steps of an operation, in order.

    Only a move and a conversion begin with the first. A conversion skips the second, and a recovery ends after it.
    """

    SAVING = "saving"  # the volumes' node takes a snapshot while the app runs
    COPYING = "copying"  # the target fills new folders while the app runs
    STOPPING = "stopping"  # the volumes' node stops the app and takes a final snapshot
    FINISHING = "finishing"  # the target completes its folders and commits


@dataclass(frozen=True, slots=True)
class Volume:
    name: str
    folder: str  # a random id; new content always gets a new folder
    snapshot: int = 0  # the number of the snapshot that a recovery would use; 0: there is none
    saved_ms: int = 0  # when the content was last known to equal that snapshot; 0: never
    used_bytes: int = 0
    is_imported: bool = False  # and not saved since
    is_replicated: bool = added(31, False)  # the folder is in the app's store
    is_stranded: bool = added(31, False)  # its plain folder stayed on a former primary's node, so it awaits a recovery


@dataclass(frozen=True, slots=True)
class Ownership:
    """The owner and the mode of a container volume's own folder, which restic does not store."""

    uid: int  # as the container sees it
    gid: int
    mode: int
    is_foreign: bool = False  # the files come from elsewhere, and the next container may have to be given them


@dataclass(frozen=True, slots=True)
class SnapshotPart:
    """One volume's content in a snapshot."""

    name: str
    restic_id: str
    size_bytes: int
    ownership: Ownership | None = None  # None for a process app's volume, whose files all belong to the app


@dataclass(frozen=True, slots=True)
class VolumeSnapshot:
    """The content of some or all of an app's volumes at one moment."""

    number: int
    reason: Reason
    created_ms: int
    parts: tuple[SnapshotPart, ...]

    def part(self, name: str) -> SnapshotPart | None:
        return next((part for part in self.parts if part.name == name), None)


@dataclass(frozen=True, slots=True)
class VolumeOperation:
    """A replacement of the volumes' node or content. Nothing changes until it commits."""

    id: str  # random; it is also the id of the new folders
    kind: OperationKind
    target: NodeId
    names: tuple[str, ...] = ()  # the volumes to replace; a move or a recovery to another node takes all
    snapshot: int = 0  # to restore
    upload: str = ""  # the id of the archive to import
    is_automatic: bool = False  # the leader began it, for a drain or a failover
    phase: Phase = Phase.SAVING
    started_ms: int = 0
    replaced: int = 0  # the number of its final snapshot
    unsaved: str = ""  # why that snapshot failed, so that the old folders are kept; or why a conversion needs none
    is_replicated: bool = added(31, False)  # the app's store gets an import's new volume, or those of a move in place


@dataclass(frozen=True, slots=True)
class Replication(ReplicaSet):
    """The members that each have a store with an app's replicated volumes."""

    id: str  # of the conversion that created the first store; every store records it
    chain: tuple[Member, ...]  # the primary and its standbys
    joiner: Member | None = None  # is catching up, and acknowledges nothing
    epoch: int = 1  # raised by every start of a primary, and every change of who may acknowledge its commits
    revision: int = 1  # raised by every change of the members, of the epoch or of `in_sync`
    in_sync: bool = False  # every acknowledged commit is on one of the standbys, as the primary has confirmed
    is_alone: bool = True  # commits wait for no standby; otherwise they wait even if the chain has none
    successor: str = ""  # the id of the standby that the primary is stopping for
    is_cut_off: bool = False  # no member streams, so that the standbys can be compared
    is_rejoining: bool = False  # the joiner is a former primary
    is_behind: bool = False  # the joiner is a former standby, without the commits since it left
    changed_ms: int = 0  # when a step last raised the epoch, or a hand-over began
    reason: str = ""  # why
    has_owners: bool = False  # the files have the owners of containers, so a primary needs their range of ids
    move: VolumeOperation | None = None  # the requested move of the primary, until it has an `Outcome`
    may_strand: bool = False  # a standby may be promoted although plain volumes would stay behind


@dataclass(frozen=True, slots=True)
class AppVolumes:
    """All volumes of one app. They are on one node, and outlive the app."""

    app: str
    node: NodeId
    repository: str  # a random id
    epoch: int = 1  # raised whenever the node or a volume's content is replaced
    volumes: tuple[Volume, ...] = ()  # sorted by name
    snapshots: tuple[VolumeSnapshot, ...] = ()  # oldest first
    next_snapshot: int = 1
    operation: VolumeOperation | None = None
    problem: str = ""  # as reported by the node, such as a missing folder or a failed snapshot
    port: int = added(31, 0)  # the $PORT of a process app; 0: none is recorded
    replication: Replication | None = added(31, None)  # its primary is on `node`

    def volume(self, name: str) -> Volume | None:
        return next((volume for volume in self.volumes if volume.name == name), None)

    def snapshot(self, number: int) -> VolumeSnapshot | None:
        return next((snapshot for snapshot in self.snapshots if snapshot.number == number), None)

    def latest(self, name: str) -> SnapshotPart | None:
        """Return the saved content that a recovery of this volume would use."""
        volume = self.volume(name)
        snapshot = None if volume is None else self.snapshot(volume.snapshot)
        return None if snapshot is None else snapshot.part(name)

    def saved_ms(self, volume: Volume) -> int:
        """Return the time after which a recovery would lose the volume's writes; 0 if it has no snapshot."""
        snapshot = self.snapshot(volume.snapshot)
        return 0 if snapshot is None else volume.saved_ms or snapshot.created_ms

    @property
    def has_owners(self) -> bool:
        """Whether a move or a recovery would restore files with a container's owners."""
        return any(part is not None and part.ownership for part in (self.latest(each.name) for each in self.volumes))

    @property
    def is_held(self) -> bool:
        """Whether an operation or a change of the primary forbids writing to the volumes."""
        if self.replication is not None and self.replication.is_held:
            return True
        return self.operation is not None and self.operation.phase in (Phase.STOPPING, Phase.FINISHING)

    @property
    def is_fully_replicated(self) -> bool:
        """Whether the store has all volumes."""
        return self.replication is not None and all(volume.is_replicated for volume in self.volumes)

    @property
    def allows_promotion(self) -> bool:
        """Whether the planner may make a member on another node the primary."""
        return self.is_fully_replicated or (self.replication is not None and self.replication.may_strand)

    @property
    def plain(self) -> tuple[Volume, ...]:
        return tuple(volume for volume in self.volumes if not volume.is_replicated)

    @property
    def stranded(self) -> tuple[str, ...]:
        return tuple(volume.name for volume in self.volumes if volume.is_stranded)

    def fills_store(self, name: str) -> bool:
        """Check whether the operation in progress puts this volume's new folder inside the store."""
        if self.operation is None or self.operation.target != self.node:
            return False
        if self.operation.kind not in (OperationKind.RESTORE, OperationKind.IMPORT):
            return self.operation.is_replicated
        volume = self.volume(name)
        return self.operation.is_replicated if volume is None else volume.is_replicated


@dataclass(frozen=True, slots=True)
class Leftover:
    """A folder on a node that no longer holds a volume, or that holds what a replica wrote outside its volumes."""

    app: str
    node: NodeId
    name: str
    folder: str
    is_kept: bool  # it may hold writes that no snapshot has, so only a user deletes it, unless it expires
    since_ms: int = 0
    expires_ms: int = added(31, 0)  # of a replica's files: when their node discards them
    size_bytes: int = added(31, 0)  # of a replica's files
    is_replicated: bool = added(31, False)  # it is in the app's store, and `node` follows the primary

    @property
    def awaits_user(self) -> bool:
        """Whether it stays until a user deletes it."""
        return self.is_kept and not self.expires_ms


@dataclass(frozen=True, slots=True)
class RetiredStore:
    """The store of a former member, until its node has deleted it."""

    app: str
    replication: str  # the id of the `Replication` that it belonged to; "" if that is unknown
    copy: Retired


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of an operation that has committed or was aborted."""

    app: str
    operation: VolumeOperation
    error: str  # "" if it committed
    ended_ms: int


PartChange = Callable[[list[Any]], list[Any]]


def _with_ownership(part: list[Any]) -> list[Any]:
    return [*part, None]


def _without_ownership(part: list[Any]) -> list[Any]:
    return part[:-1]


def _in_entry(change: PartChange) -> PartChange:
    """Return a function that applies `change` to each part in the stored fields of a `RecordSnapshot`."""
    return lambda fields: [*fields[:4], [*map(change, fields[4])], *fields[5:]]


def _in_state(change: PartChange) -> PartChange:
    """Return a function that applies `change` to each part in the stored fields of a `VolumesSnapshot`."""

    def in_record(record: list[Any]) -> list[Any]:
        return [*record[:5], [[*each[:3], [*map(change, each[3])]] for each in record[5]], *record[6:]]

    return lambda fields: [[*map(in_record, fields[0])], *fields[1:]]


@VOLUMES.message("volumes.add")
@dataclass(frozen=True, slots=True)
class AddVolume:
    """Records a folder that the proposer has created. An app's first volume decides the node of all of them."""

    app: str
    name: str
    folder: str
    replication: str = added(31, "")  # the id of the `Replication` in whose store it has synced the folder


@VOLUMES.message(
    "volumes.snapshot",
    version=2,
    upgrades={1: _in_entry(_with_ownership)},
)
@dataclass(frozen=True, slots=True)
class RecordSnapshot:
    """Records a snapshot that the volumes' node has stored. The result's detail is its number."""

    app: str
    repository: str
    epoch: int
    reason: Reason
    parts: tuple[SnapshotPart, ...]
    age_ms: int = 0  # the time since the content was read
    operation: str = ""  # the operation whose step this completes, if any
    phase: Phase = Phase.SAVING  # that step
    failure: str = ""  # why a restore or an import goes on without a snapshot of what it replaces


@VOLUMES.message("volumes.report")
@dataclass(frozen=True, slots=True)
class ReportVolumes:
    app: str
    epoch: int
    used_bytes: tuple[tuple[str, int], ...]
    problem: str


@VOLUMES.message("volumes.port", level=31)
@dataclass(frozen=True, slots=True)
class KeepPort:
    """Records the $PORT that an app may have saved in its volumes. A port that is recorded already stays."""

    app: str
    port: int


@VOLUMES.message("volumes.begin")
@dataclass(frozen=True, slots=True)
class BeginOperation:
    app: str
    epoch: int  # that the proposer saw; 0 for an import into an app without volumes
    operation: VolumeOperation


@VOLUMES.message("volumes.advance")
@dataclass(frozen=True, slots=True)
class AdvanceOperation:
    """Says that the target has completed this phase and synced its folders. The last one commits the operation."""

    app: str
    operation: str
    phase: Phase
    has_owners: bool = added(31, False)  # of the store that a conversion has created


@VOLUMES.message("volumes.abort")
@dataclass(frozen=True, slots=True)
class AbortOperation:
    app: str
    operation: str
    error: str


@VOLUMES.message("volumes.remove")
@dataclass(frozen=True, slots=True)
class RemoveVolumes:
    """Deletes volumes with their snapshots."""

    app: str
    epoch: int
    names: tuple[str, ...]


@VOLUMES.message("volumes.drop-snapshots", level=31)
@dataclass(frozen=True, slots=True)
class DropSnapshots:
    """Forgets snapshots whose data was lost with a node. A volume that had one of them gets the one before it."""

    app: str
    epoch: int
    numbers: tuple[int, ...]


@VOLUMES.message("volumes.discard")
@dataclass(frozen=True, slots=True)
class DiscardLeftovers:
    """Lets their nodes delete folders that were kept."""

    app: str
    folders: tuple[tuple[str, str], ...]  # volume names and folder ids


@VOLUMES.message("volumes.tidied")
@dataclass(frozen=True, slots=True)
class Tidied:
    """Reports what the proposer has deleted, and the folders that it has but the cluster state does not know."""

    deleted: tuple[Leftover, ...] = ()
    found: tuple[Leftover, ...] = ()
    repositories: tuple[str, ...] = ()


@VOLUMES.message("volumes.change-members", level=31)
@dataclass(frozen=True, slots=True)
class ChangeMembers:
    """Takes one of the planner's steps."""

    app: str
    replication: str
    revision: int  # that the proposer saw
    change: MemberChange


@VOLUMES.message("volumes.confirm", level=31)
@dataclass(frozen=True, slots=True)
class ConfirmBarrier:
    """Says that the primary commits only with this epoch's standbys, and that one of them has all earlier commits."""

    app: str
    member: str
    epoch: int


@VOLUMES.message("volumes.restart", level=31)
@dataclass(frozen=True, slots=True)
class RestartPrimary:
    """Begins the epoch after this one, for a new process of the primary. It leaves `in_sync` as it is."""

    app: str
    member: str
    epoch: int


@VOLUMES.message("volumes.force-primary", level=31)
@dataclass(frozen=True, slots=True)
class ForcePrimary:
    """Makes one store the only member, although it may lack acknowledged commits. The other stores are kept."""

    app: str
    replication: str
    revision: int
    member: Member  # a member or a kept store, which its node has found to be complete


@VOLUMES.message("volumes.set-owners", level=31)
@dataclass(frozen=True, slots=True)
class SetOwners:
    """Changes `Replication.has_owners`. Only the primary's node may."""

    app: str
    member: str
    has_owners: bool


@VOLUMES.message("volumes.allow-stranding", level=31)
@dataclass(frozen=True, slots=True)
class AllowStranding:
    """Sets `Replication.may_strand`, when the primary's node is given up or has come back."""

    app: str
    replication: str
    revision: int
    is_allowed: bool


@VOLUMES.message("volumes.request-move", level=31)
@dataclass(frozen=True, slots=True)
class RequestMove:
    """Asks the planner to make a node the primary. `AbortOperation` withdraws the request."""

    app: str
    epoch: int  # of the volumes, as the proposer saw it
    operation: VolumeOperation  # of the kind MOVE


@VOLUMES.message("volumes.discard-stores", level=31)
@dataclass(frozen=True, slots=True)
class DiscardStores:
    """Lets their nodes delete stores that were kept."""

    app: str
    ids: tuple[str, ...]


@VOLUMES.message("volumes.tidied-stores", level=31)
@dataclass(frozen=True, slots=True)
class TidiedStores:
    """Reports the stores that the proposer has deleted, and those that it has but the cluster state does not know."""

    app: str
    deleted: tuple[str, ...] = ()
    found: tuple[str, ...] = ()


@VOLUMES.message(
    "volumes.state", version=2, upgrades={1: _in_state(_with_ownership)}, downgrades={1: _in_state(_without_ownership)}
)
@dataclass(frozen=True, slots=True)
class VolumesSnapshot:
    apps: tuple[AppVolumes, ...] = ()
    leftovers: tuple[Leftover, ...] = ()
    outcomes: tuple[Outcome, ...] = ()
    dead_repositories: tuple[str, ...] = ()
    retired: tuple[RetiredStore, ...] = added(31, ())


MembersEntry = ChangeMembers | ConfirmBarrier | RestartPrimary | ForcePrimary | SetOwners | AllowStranding

VolumeChange = (
    AddVolume
    | RecordSnapshot
    | ReportVolumes
    | KeepPort
    | BeginOperation
    | AdvanceOperation
    | AbortOperation
    | RemoveVolumes
    | DropSnapshots
    | DiscardLeftovers
    | Tidied
    | MembersEntry
    | RequestMove
    | DiscardStores
    | TidiedStores
)


def for_volumes(change: VolumeChange) -> ForPart:
    """Wrap a change of the volumes in an entry for the cluster state's Raft log."""
    return ForPart(PART, VOLUMES.encode(change))
