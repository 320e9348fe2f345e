"""Incomplete multipart uploads."""

from __future__ import annotations

from typing import TypedDict

from daemon.documents.files import StoredObject


class IncompleteUpload(TypedDict):
    """A multipart upload that has been neither completed nor aborted."""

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


class UploadedPart(TypedDict):
    """A stored part of an upload."""

    number: int  # Position in the object, from 1
    etag: str  # MD5 of the part, in hexadecimal


class ResumableUpload(TypedDict):
    """An upload that was started, or found again by its key, size and metadata."""

    id: str  # Upload id
    part_bytes: int  # Size of every part but the last
    parts: list[UploadedPart]  # Parts that are stored already


class UploadProgress(TypedDict):
    """The progress of completing an upload."""

    read_bytes: int  # Bytes that the node has read to compute the object's MD5
    object: StoredObject | None  # The new object; null in all lines but the last
