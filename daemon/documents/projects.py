"""Compose projects: their plans, deploys, services and logs."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from daemon.documents.apps import AppRemoved, AppSummary, DeployLine, LogLine, PlannedPort, PublishedPort
from daemon.documents.removed_apps import KeptApp
from daemon.documents.volumes import Volume

FolderChoice = Literal["import", "ship", "empty"]
CheckpointReason = Literal["deploy", "rollback", "settings", "removal", "daily", "manual", "copy"]
ServiceState = Literal["healthy", "completed", "unchanged", "stopped", "rolled-back", "failed", "skipped", "removed"]


class ProjectFolder(TypedDict):
    """A mount that needs an answer: a writable folder with content, or one that would become an empty volume."""

    path: str  # Its path, or volume:NAME for an external volume; the key in a request's `folders` and `uploads`
    services: list[str]  # Services that mount it
    choice: FolderChoice | None  # import: once; ship: with each deploy; empty: a new volume; null until `folders` says
    needs_content: bool  # Whether this deploy imports it, from `uploads` or else from the bundle
    empty_volume: NotRequired[str]  # The volume, as APP/NAME, that would replace it without its content


class PlannedService(TypedDict):
    """One service of a planned project."""

    service: str  # Name in the compose file
    app: str  # Name of its app
    exists: bool  # Whether the app is deployed already
    manifest: str  # Text of its app.yaml, which has no value of `secrets`
    secrets: list[str]  # Names of the app's own secrets that the compose file sets
    after: list[str]  # Services that must be healthy or complete before it is deployed
    completes: bool  # Whether it runs to completion, like a release command
    volumes: list[str]  # Volumes that it mounts, as APP/NAME
    host_folders: NotRequired[list[str]]  # Shared folders that it mounts, as NODE:PATH or NODE:PATH:ro
    ports: list[PlannedPort]  # Ports that it publishes
    files: list[str]  # Files and folders of the project that its container gets
    limits: NotRequired[list[str]]  # Its limits, such as "open files: 20000", with the responding node's settings
    nodes: NotRequired[list[str]]  # The node on which each replica would run
    obstacle: NotRequired[str]  # Why it cannot be placed now; empty if it can


class ProjectPlan(TypedDict):
    """A preview of a compose project's deploy."""

    project: str  # Project name
    files: list[str]  # Compose files that were read, in order
    services: list[PlannedService]  # Each one after those that it waits for
    folders: list[ProjectFolder]  # A deploy is refused while one has no `choice`
    new_folders: NotRequired[list[str]]  # Mounted paths that would become empty volumes, because no node shares them
    left_out: list[str]  # Files with secrets, and data folders; no build or release gets them from the bundle
    orphans: list[str]  # Apps of the project whose service has left the file; `prune` removes them
    notes: list[str]  # Ignored keys and other things to know, one sentence each
    detached: NotRequired[list[str]]  # Data that would be left behind, one sentence each; it needs `detach_data`
    kept: NotRequired[list[KeptApp]]  # Removed apps whose data its services get back; absent if there is none
    without: NotRequired[list[str]]  # Unsupported keys that are left out, by the request or by an earlier deploy


class ServiceResult(TypedDict):
    """The state in which a deploy or a rollback left one service."""

    service: str  # Name in the compose file
    app: str  # Name of its app
    state: ServiceState  # skipped if it was left alone because another one failed; removed by `prune`
    release: int | None  # Its current release; null if the app does not exist
    detail: str  # Why it failed or was skipped; otherwise empty
    urls: list[str]  # URLs of the app, preferred one first
    published: list[PublishedPort]  # Its published ports, by port and node


class ProjectLine(TypedDict):
    """One progress line of a project's deploy or rollback. The last line has the outcome."""

    project: str  # Project name
    text: str  # Progress message
    service: str | None  # Service that the line is about; null if it is about the project
    deploy: DeployLine | None  # That service's own progress, with its output and log; otherwise null
    outcome: Literal["healthy", "failed"] | None  # Null except in the last line
    services: list[ServiceResult]  # Empty except in the last line
    notes: list[str]  # Ignored keys and other things to know, one sentence each
    warnings: list[str]  # Problems, one sentence each
    access: NotRequired[list[str]]  # Who can reach each web app; only in the last line, if an ingress is open
    rollback: NotRequired[str]  # After a failed deploy or a rollback, the command that returns to the state before it
    checkpoint: NotRequired[int]  # The checkpoint that `rollback` returns to, or the one that was just taken
    keep_data: NotRequired[bool]  # Whether `rollback` keeps the data, because the restore replaced none


class ProjectCheckpoint(TypedDict):
    """The saved releases, secrets and data of an app or a project."""

    number: int  # Value for `to` in a restore or a rollback
    created_at: str  # Time when it was taken (ISO 8601, UTC)
    before: CheckpointReason  # The change that followed it, or why else it was taken
    title: str  # The same in words, such as "before a deploy"
    releases: dict[str, int]  # The release of each app
    data: list[str]  # The data that it holds, such as "the bucket photos"; empty if it holds only releases and secrets
    gaps: list[str]  # Why it is incomplete, one sentence each; empty if it is complete


class RolledBackService(TypedDict):
    """The effect of a project's rollback on one app."""

    app: str  # App name
    action: Literal["keep", "roll-back", "remove", "stop", "create"]  # A newer app is removed or stopped
    release: int  # Its current release
    to: int | None  # Its release in the checkpoint; null if the app is newer
    changes: list[str]  # The settings that differ in that release, one line each


class RestoredVolumes(TypedDict):
    """The volumes of one app that a project's rollback restores."""

    app: str  # App that owns them
    volumes: list[str]  # Their names
    snapshot: int  # Number of the snapshot; 0 for the content of a backup


class ProjectRollback(TypedDict):
    """A preview of a project's rollback, or of the restore of an app or a project."""

    name: str  # Name of the project or the app
    checkpoint: ProjectCheckpoint  # The one to return to
    checkpoints: list[ProjectCheckpoint]  # All that are kept, newest first
    services: list[RolledBackService]  # Sorted by app
    volumes: list[RestoredVolumes]  # Empty with `keep_data`
    databases: list[str]  # The managed PostgreSQL databases that are restored; empty with `keep_data`
    tables: list[str]  # The apps whose tables in the built-in engine are restored; empty with `keep_data`
    buckets: list[str]  # The buckets whose files are restored; empty with `keep_data`
    secrets: list[str]  # The secrets that differ and are restored, as APP/NAME, or as NAME for one of the mesh
    losses: list[str]  # What is undone or removed, one sentence each
    warnings: list[str]  # What cannot be brought back, and what is opened to visitors, one sentence each


class ProjectSummary(TypedDict):
    """A summary of one compose project."""

    name: str  # Project name
    state: Literal["stable", "rolling", "degraded", "failed", "stopped"]  # degraded if a replica is not healthy
    apps: list[str]  # Names of its apps, sorted
    replicas: int  # Desired number of replicas of all its apps
    healthy: int  # Number of healthy replicas
    urls: list[str]  # URLs of its apps on the responding node


class Projects(TypedDict):
    """A list of all compose projects."""

    projects: list[ProjectSummary]  # Sorted by name
    checks_identity: NotRequired[bool]  # True: a deploy takes `identity`; absent in 0.3.0


class ProjectService(AppSummary):
    """One app of a compose project."""

    image: str | None  # Image reference; null if it is built from a Dockerfile
    completes: bool  # Whether it runs to completion at a deploy, or its replicas have completed
    published: list[PublishedPort]  # Its published ports, by port and node


class Project(ProjectSummary):
    """One compose project with its services and volumes."""

    services: list[ProjectService]  # Sorted by name
    volumes: list[Volume]  # Volumes of its apps
    without: NotRequired[list[str]]  # Unsupported keys of its compose file that are left out


class ProjectLogLine(LogLine):
    """One line of a project's logs."""

    app: str  # App that wrote it


class ProjectRemoved(TypedDict):
    """The result of removing a compose project, or its preview."""

    name: str  # Project name
    done: bool  # False in a preview
    apps: list[AppRemoved]  # Its apps, in the order of their removal; their volumes stay


class FolderUpload(TypedDict):
    """An uploaded folder that a project's deploy can import into a volume."""

    upload: str  # Id for a request's `uploads`; an unused upload is deleted after a day
    size_bytes: int  # Size of the archive
