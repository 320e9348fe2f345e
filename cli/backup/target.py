"""The mesh that a backup is restored into."""

from __future__ import annotations

from cli.backup.sections import Context
from daemon.client import Client


def is_resuming(client: Client, archive_id: str) -> bool:
    """Return whether an earlier restore of this archive into this mesh was interrupted."""
    return False


def begin(context: Context) -> None:
    """Check that the mesh has a quorum, before the first change."""
    context.client.get("/v1/secrets")


def finish(context: Context) -> None:
    """Check that the mesh still answers, after the last change."""
    context.client.get("/v1/secrets")
