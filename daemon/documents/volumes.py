"""Volumes and their snapshots."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from daemon.documents.container_support import SetupStep

VolumeState = Literal[
    "in-use",
    "unused",
    "pending",
    "moving",
    "restoring",
    "importing",
    "recovering",
    "node-down",
    "problem",
    "converting",
]
VolumeAction = Literal["snapshot", "move", "restore", "import", "recover", "convert"]
VolumePhase = Literal["saving", "copying", "stopping", "finishing", "starting", "done"]
SnapshotReason = Literal["schedule", "manual", "deploy", "restore", "move", "backup", "change", "checkpoint"]
CopyState = Literal["serving", "streaming", "copying", "waiting", "starting", "handing-over", "failed", "unreachable"]


class VolumeCopy(TypedDict):
    """One node's store of an app's replicated volumes."""

    node: str  # Name of the node
    role: Literal["primary", "standby", "joiner"]  # A joiner is catching up, and cannot take over yet
    state: CopyState  # `waiting`: a primary lacks a standby for its writes, or another member gets no changes
    problem: str  # Its last failure; empty if there is none
    lag_frames: int | None  # Batches of changes that it has yet to sync; null for the primary, or if unknown
    round_trip_ms: int | None  # Between its node and that of the primary; null for the primary, or if unknown


class VolumeReplication(TypedDict):
    """The stores that hold all replicated volumes of an app."""

    summary: str  # What the app can rely on now, as a sentence
    can_fail_over: bool  # Whether the app would continue by itself, with every synced write, without its node
    copies: list[VolumeCopy]  # The primary comes first
    disk_bytes: int  # Estimated size of all stores together, with their logs but without snapshots


class Volume(TypedDict):
    """A folder of an app that outlives its replicas."""

    app: str  # Name of the app, which may have been removed
    name: str  # Name of the volume
    node: str | None  # Name of the node that holds it; null until the app's first replica has created it
    node_up: bool  # Whether that node is reachable
    state: VolumeState  # `unused`: the app was removed or does not name it; `pending`: it has no content yet
    detail: str  # The reason for that state; empty if there is nothing to add
    path: str | None  # Its path in the app's folder or container; empty for `none`; null if the app does not name it
    mounted_by: list[str]  # Names of the other apps that mount it
    is_file: bool  # Whether `path` is a single file
    used_bytes: int  # Size of its content, as last reported
    size_bytes: int | None  # Its `size` in the manifest; null if it is unused
    snapshot_every_s: float | None  # Interval of scheduled snapshots; null if they are off or it is unused
    snapshot: int | None  # Number of the snapshot that a recovery would use
    saved_at: str | None  # A recovery would lose the writes after this time (ISO 8601, UTC)
    saved_age_s: float | None  # Seconds since then
    app_port: NotRequired[int]  # The `$PORT` that its app keeps; absent until a process app has run with it
    replication: NotRequired[VolumeReplication]  # Absent for a plain folder
    why_not_replicated: NotRequired[str]  # Only for a plain folder that is meant to be replicated


class SetAsideFolder(TypedDict):
    """A former folder of a volume, which may hold writes that no snapshot has, or the files of an ended replica."""

    app: str  # Name of the app
    name: str  # Name of the volume, or `replica-N` for what a replica wrote outside its volumes
    id: str  # Identifies it among the volume's folders
    node: str  # Name of the node that holds it
    node_up: bool  # Whether that node is reachable
    since: str  # When it was set aside
    expires_at: str | None  # When its node deletes a replica's files; null for a volume's folder, which stays
    size_bytes: int | None  # Size of a replica's files; null for a volume's folder


class KeptStore(TypedDict):
    """A former store of an app's replicated volumes, which may hold writes that the volumes lack."""

    app: str  # Name of the app
    id: str  # Identifies it in an export or a deletion, like the id of a set-aside folder
    node: str  # Name of the node that holds it
    node_up: bool  # Whether that node is reachable
    since: str  # When it was set aside
    reason: str  # Why it is kept


class VolumeOperation(TypedDict):
    """A move, restore, import, conversion or recovery of an app's volumes."""

    id: str  # Unique id
    app: str  # Name of the app
    action: VolumeAction  # What it does
    volumes: list[str]  # Names of the volumes that it replaces
    node: str  # Name of the node that will hold them
    phase: VolumePhase  # Its current step; the app is down from `stopping` on
    automatic: bool  # Whether a drain or a failover began it
    started_at: str  # Its start


class Volumes(TypedDict):
    """The volumes of the mesh, or of one app."""

    volumes: list[Volume]  # Sorted by app and name
    set_aside: list[SetAsideFolder]  # Oldest first
    operations: list[VolumeOperation]  # Those in progress, at most one for each app
    kept_stores: NotRequired[list[KeptStore]]  # Oldest first; absent if there is none


class SnapshotVolume(TypedDict):
    """One volume in a snapshot."""

    name: str  # Name of the volume
    size_bytes: int  # Size of its files


class VolumeSnapshot(TypedDict):
    """The content of some or all of an app's volumes at one moment."""

    number: int  # Counted for each app
    reason: SnapshotReason  # Why it was taken; `restore` holds what a restore or an import replaced
    created_at: str  # When the content was read
    volumes: list[SnapshotVolume]  # The volumes that it holds


class SnapshotEntry(TypedDict):
    """A file, folder or link in a snapshot."""

    name: str  # Bytes that are not UTF-8 appear as U+FFFD
    type: Literal["file", "folder", "link", "other"]  # Only files and folders can be downloaded
    size_bytes: int  # Of a file; otherwise 0
    mode: int  # Its permission bits
    modified_at: str  # Its modification time (ISO 8601, UTC)


class SnapshotFiles(TypedDict):
    """A path in the snapshot of a volume."""

    app: str  # Name of the app
    volume: str  # Name of the volume
    snapshot: int  # Number of the snapshot
    created_at: str  # When the snapshot was taken
    path: str  # From the top of the volume; empty for the top itself
    type: Literal["file", "folder", "link", "other"]  # What is at that path
    entries: list[SnapshotEntry]  # Up to 5,000 of a folder's entries, by name; for anything else, its own entry
    next_offset: int | None  # The `offset` of the next page; null on the last


class VolumeSnapshots(TypedDict):
    """The snapshots of an app's volumes."""

    app: str  # Name of the app
    snapshots: list[VolumeSnapshot]  # Newest first


class VolumeProgress(TypedDict):
    """One line of progress of a snapshot or an operation. A line is repeated every 10 seconds until the next one."""

    app: str  # Name of the app
    action: VolumeAction  # What is being done
    volumes: list[str]  # Names of the volumes
    node: str  # Name of the node that holds them afterwards
    phase: VolumePhase  # The current step; `done` in the last line
    text: str  # The same, as a sentence
    snapshot: int | None  # In the last line, the snapshot that was taken or restored
    replaced: int | None  # In the last line of a restore or an import, the snapshot of the former content
    downtime_s: float | None  # In the last line of a move, the time for which a running app was down
    warnings: list[str]  # In the last line, what the user should know, such as what a recovery loses


class VolumesRemoved(TypedDict):
    """Volumes or set-aside folders that were deleted."""

    app: str  # Name of the app
    done: bool  # False in a dry run
    volumes: list[Volume]  # The volumes, as they were before
    snapshots: int  # Number of snapshots that held them
    set_aside: list[SetAsideFolder]  # The set-aside folders
    kept_stores: NotRequired[list[KeptStore]]  # The kept stores; absent if there is none


class ReplicationSupport(TypedDict):
    """The result of checking that a node can mount replicated volumes. Without that, it can only be a standby."""

    steps: list[SetupStep]  # What its machine lacks; empty if nothing
    needed_by: list[str]  # Apps with a primary on this node, or with `replicate: true` and volumes or a store here


class ImportRoom(TypedDict):
    """The result of checking that imports would fit."""

    nodes: dict[str, str]  # By app, the name of a node that has the room
