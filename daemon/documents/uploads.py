"""Incomplete multipart uploads."""

from __future__ import annotations

from typing import TypedDict


class IncompleteUpload(TypedDict):
    """A multipart upload of an S3 client that has been neither completed nor aborted."""

    key: str  # Key of the object that it will become
    id: str  # Upload id
    parts: int  # Number of parts uploaded so far
    size_bytes: int  # Total size of those parts, which counts towards the bucket's quota
    started_at: str  # Start time (ISO 8601, UTC)
    expires_at: str  # Time after which it is aborted automatically (ISO 8601, UTC)


class UploadPage(TypedDict):
    """One page of a bucket's incomplete uploads."""

    uploads: list[IncompleteUpload]  # Sorted by key, then oldest first
    after: str  # Cursor for the next page; empty on the last page


class UploadAborted(TypedDict):
    """The result of aborting an upload."""

    bucket: str  # Bucket name
    key: str  # Object key
    id: str  # Upload id
