"""The cluster state in a whole-mesh backup, and the progress of a restore."""

from __future__ import annotations

from typing import TypedDict


class BackupRecord(TypedDict):
    """One item of the cluster state, as a backup stores it. It may hold secrets in plaintext."""

    kind: str  # Kind of item, such as secret, release or domain
    fields: str  # Its fields, as the text of a JSON object


class RecordRestored(TypedDict):
    """The result of restoring one item of a backup, such as a secret or an app release."""

    warnings: list[str]  # Anything that the user must know or redo


class RestoreTarget(TypedDict):
    """A mesh's readiness for restoring a backup: the data that it already holds, and any unfinished restore."""

    archive_id: str | None  # Backup whose restore has begun and not finished; null if there is none
    finished: list[str]  # Sections of that backup that are restored completely
    holds: list[str]  # Cluster state that a restore could overwrite, one phrase for each kind; empty in a new mesh
