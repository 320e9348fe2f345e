"""Scheduled backups."""

from __future__ import annotations

from typing import Literal, TypedDict

DataKind = Literal["tables", "objects", "volumes", "postgres"]


class BackupRun(TypedDict):
    """A run of the backup schedule."""

    node: str  # Name of its node
    started_at: str  # Its start (ISO 8601, UTC)


class BackupSuccess(BackupRun):
    """A scheduled backup that succeeded and wrote an archive."""

    ended_at: str  # Its end
    location: str  # Path or URL of the archive
    size_bytes: int  # Size of the archive; of an incremental backup, before compression
    added_bytes: int | None  # Space that an incremental backup added to its repository; null for an archive
    warnings: list[str]  # Its first warnings
    complete: bool  # False if the archive lacks something, which the warnings name


class BackupFailure(TypedDict):
    """A scheduled backup that failed."""

    node: str  # Name of its node
    at: str  # Time of the failure
    message: str  # The error


class BackupVerification(TypedDict):
    """The weekly check of the newest backup, with a trial load of its PostgreSQL databases."""

    node: str  # Name of its node
    at: str  # Its end
    location: str  # Path or URL of the backup that was read
    error: str | None  # Null if it passed
    unfinished: bool  # Whether it found no damage, but could not try to load a database; `error` says why


class BackupProgress(TypedDict):
    """The progress of a run of the backup schedule."""

    step: str  # What it is saving; empty at its start and its end
    written_bytes: int  # Size of the archive so far


class BackupSchedule(TypedDict):
    """The backup schedule, without its key and credential."""

    location: str  # Folder, or s3://BUCKET/PREFIX/
    endpoint: str | None  # URL of the S3 service
    every_s: int | None  # Interval; null with `cron`
    cron: str | None  # Cron expression
    timezone: str  # Time zone of `cron`, such as Europe/Berlin or UTC
    keep: int  # Number of archives to keep
    keep_daily: int  # Number of days whose last backup is kept too
    keep_weekly: int  # Likewise for weeks
    keep_monthly: int  # Likewise for months
    incremental: bool  # Whether the schedule writes to a restic repository
    repository_salt: str | None  # Only in a dry run: MEMORY_KIB:PASSES:SALT:CHECK of the destination's repository
    node: str | None  # Node that makes the backups; null for any trusted node
    node_removed: bool  # Whether that node was removed, so that no backup runs until the schedule is set again
    paused: bool  # Whether it was restored, so that no backup runs until it is resumed
    next_at: str  # When the next attempt is due, or the running one was
    failures: int  # Failed attempts since the last success
    problem: str | None  # The problem that `freecloud status` shows, if there is one
    hint: str | None  # What to do about that problem, unless the mesh retries by itself
    requested_at: str | None  # When a user asked for a run that has yet to start
    running: BackupRun | None  # The run in progress
    progress: BackupProgress | None  # Of that run; null if its node does not respond
    last_success: BackupSuccess | None  # The latest successful run
    last_error: BackupFailure | None  # The latest failed run, even if a later one succeeded
    last_verification: BackupVerification | None  # Null until the schedule has run


class BackupScheduleState(TypedDict):
    """The mesh's backup schedule, if it has one."""

    schedule: BackupSchedule | None  # Null if there is none


class StoredArchive(TypedDict):
    """An archive at the destination of the backup schedule, with the facts that its file name gives."""

    name: str  # Its file name
    created_at: str | None  # Start of the backup; null if the user chose the name
    size_bytes: int  # Its size
    added_bytes: int | None  # Space that an incremental backup added to its repository; null for an archive
    source: Literal["schedule", "manual", "other-mesh"]  # What made it; the schedule deletes only its own
    incomplete: bool  # Whether the schedule has flagged it as lacking something
    expires_next: bool  # Whether the next complete backup deletes it


class StoredArchives(TypedDict):
    """The archives at the destination of the backup schedule."""

    archives: list[StoredArchive]  # Newest first; at most 200
    total: int  # Number of archives, including those that are not listed
    expiring: int  # Number of archives that the next complete backup deletes
    keep: int  # Number of archives that the schedule keeps
    keep_daily: int  # Number of days whose last backup is kept too
    keep_weekly: int  # Likewise for weeks
    keep_monthly: int  # Likewise for months
    incremental: bool  # Whether the schedule writes to a restic repository


class BackupCoverage(TypedDict):
    """The kinds of data that a mesh holds, and when a backup last saved them."""

    data: list[DataKind]  # Empty in a mesh without data
    scheduled: bool  # Whether the mesh has a backup schedule
    last_success_at: str | None  # Start of its latest successful run
    last_manual_at: str | None  # End of the latest complete `freecloud backup create`
