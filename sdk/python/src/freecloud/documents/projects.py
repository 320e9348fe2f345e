# Generated from daemon/documents/projects.py by `make docs`. Do not edit.
"""Compose projects: their plans, deploys, services and logs."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from freecloud.documents.apps import DeployLine, PublishedPort

CheckpointReason = Literal["deploy", "rollback", "settings", "removal", "daily", "manual", "copy"]
ServiceState = Literal["healthy", "completed", "unchanged", "stopped", "rolled-back", "failed", "skipped", "removed"]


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
