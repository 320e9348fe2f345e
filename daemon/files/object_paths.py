"""The API paths of objects, for clients."""

from __future__ import annotations

from daemon.client import segment


def path_of(bucket: str, key: str) -> str:
    """Return the API path of an object. Slashes in the key stay slashes."""
    return f"/v1/buckets/{segment(bucket)}/{segment(key).replace('%2F', '/')}"
