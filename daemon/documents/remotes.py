"""Remotes: buckets at outside storage services that hold extra copies of chunks."""

from __future__ import annotations

from typing import TypedDict


class RemoteKeeper(TypedDict):
    """A keeper: a node that can decrypt the credential of a remote (an external storage bucket) and so access it."""

    id: str  # Node id
    name: str  # Node name
    up: bool  # Whether the answering node sees it running
    active: bool  # Whether it is the one that copies and deletes chunks


class RemoteProgress(TypedDict):
    """The progress of copying file chunks to an external storage bucket. Counts are null until it has been listed."""

    state: str  # `ok`, `starting`, `copying`, or a problem, such as `full`, `paused`, `refused` or `keeper-down`
    warning: str | None  # The problem that `freecloud status` shows, if there is one
    used_bytes: int | None  # Size of the chunks at the remote
    chunks: int | None  # Chunks at the remote
    waiting: int | None  # Chunks that objects need and the remote lacks
    unused: int | None  # Chunks at the remote that no object needs, and that will be deleted
    last_error: str | None  # The latest failure since the keeper started, even if it is over
    last_error_at: str | None  # When it happened


class RemoteSettings(TypedDict):
    """The settings of a remote (an external storage bucket for extra copies of file chunks), without its credential."""

    name: str  # Name of the remote
    kind: str  # `s3`, `supabase` or `firebase`
    endpoint: str  # URL of the service
    bucket: str  # Bucket at the service
    prefix: str  # Folder in the bucket; the mesh touches nothing outside it
    settings: dict[str, str]  # The endpoint, the bucket, and the settings of this kind, such as `region`
    cap_bytes: int  # No chunk is copied that would take the remote above this size
    vault_entry: str  # Name of the vault entry with the credential
    added_at: str  # When it was added


class Remote(RemoteSettings, RemoteProgress):
    """A remote (an external storage bucket for extra copies of file chunks), with its settings and copying progress."""

    keepers: list[RemoteKeeper]  # In the order in which they take over


class Remotes(TypedDict):
    """All remotes: the external storage buckets that hold extra copies of file chunks."""

    remotes: list[Remote]  # Sorted by name


class RemoteRemoved(TypedDict):
    """The result of removing a remote (an external storage bucket for extra copies of file chunks)."""

    name: str  # Name of the remote
    deleted_chunks: int | None  # Chunks that were deleted at the service; null if they were left there
