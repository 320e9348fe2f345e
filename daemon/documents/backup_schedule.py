"""Scheduled backups."""

from __future__ import annotations

from typing import TypedDict


class BackupRun(TypedDict):
    """A run of the backup schedule."""

    node: str  # Name of its node
    started_at: str  # Its start (ISO 8601, UTC)


class BackupSuccess(BackupRun):
    """A scheduled backup that succeeded and wrote an archive."""

    ended_at: str  # Its end
    location: str  # Path or URL of the archive
    size_bytes: int  # Size of the archive
    warnings: list[str]  # Its first warnings
    complete: bool  # False if the archive lacks something, which the warnings name


class BackupFailure(TypedDict):
    """A scheduled backup that failed."""

    node: str  # Name of its node
    at: str  # Time of the failure
    message: str  # The error


class BackupSchedule(TypedDict):
    """The backup schedule, without its key and credential."""

    location: str  # Folder, or s3://BUCKET/PREFIX/
    endpoint: str | None  # URL of the S3 service
    every_s: int | None  # Interval; null with `cron`
    cron: str | None  # Cron expression, in UTC
    keep: int  # Number of archives to keep
    node: str | None  # Node that makes the backups; null for any trusted node
    next_at: str  # When the next attempt is due, or the running one was
    failures: int  # Failed attempts since the last success
    problem: str | None  # The problem that `freecloud status` shows, if there is one
    running: BackupRun | None  # The run in progress
    last_success: BackupSuccess | None  # The latest successful run
    last_error: BackupFailure | None  # The latest failed run, even if a later one succeeded


class BackupScheduleState(TypedDict):
    """The mesh's backup schedule, if it has one."""

    schedule: BackupSchedule | None  # Null if there is none
