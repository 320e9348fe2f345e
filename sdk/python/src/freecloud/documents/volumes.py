# Generated from daemon/documents/volumes.py by `make docs`. Do not edit.
"""Volumes and their snapshots."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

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
