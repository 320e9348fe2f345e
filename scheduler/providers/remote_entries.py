"""Names the stored credentials of remotes (outside storage services), and computes when to replace them."""

from __future__ import annotations

from scheduler.providers.credential import ROTATE_AFTER_MS
from scheduler.providers.rotation_policy import OFF

PREFIX = "remote-"


def entry_of(remote: str) -> str:
    return PREFIX + remote


def remote_of(entry: str) -> str:
    """Return the remote that a vault entry belongs to, or "" for a provider's login."""
    return entry.removeprefix(PREFIX) if entry.startswith(PREFIX) else ""


def restored_prefix(prefix: str, mesh_id: str) -> str:
    """Return the prefix that a mesh uses at a remote that was added under `prefix`, perhaps by another mesh.

    A mesh that was restored from a backup gets a folder of its own, so neither mesh deletes the other's chunks.
    """
    first = prefix.partition("restored/")[0]
    return first if first.endswith(f"/{mesh_id}/") else f"{first}restored/{mesh_id}/"


def due_ms(rotation: str, issued_ms: int, *, is_exposed: bool) -> int | None:
    """Return the time from which the user is asked for a new credential, or None for never."""
    if is_exposed:
        return 0
    return None if rotation == OFF else issued_ms + ROTATE_AFTER_MS


def rotation_advice(remote: str) -> str:
    return f"create a new key at the provider and run `freecloud storage remote rotate {remote}`"
