# Generated from daemon/documents/files.py by `make docs`. Do not edit.
"""Buckets, objects and storage status."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict


class Expiry(TypedDict):
    """A rule that deletes objects or old versions automatically."""

    prefix: str  # Key prefix that the rule applies to; empty for all keys
    after_s: int | None  # Seconds after its upload until an object is removed; null for never
    old_after_s: int | None  # Seconds after it is replaced until an old version is deleted; null for never
    old_kept: int  # Number of old versions of each object to keep regardless of age
    paused: NotRequired[bool]  # True if the rule deletes nothing, as after a restore; otherwise absent


class OldCopies(TypedDict):
    """The deleted and replaced files that a bucket keeps for 7 days."""

    enabled: bool  # Whether the bucket keeps new ones
    count: int  # Number of old copies
    size_bytes: int  # Their total size, which does not count toward the quota
    dropped_early_at: str | None  # When one was last deleted early for lack of room (ISO 8601, UTC); null for never


class Bucket(TypedDict):
    """A container for objects, with its own encryption key."""

    name: str  # Bucket name
    id: str  # Id that events, jobs and logs use instead of the name
    created_at: str  # Creation time (ISO 8601, UTC)
    objects: int  # Number of objects
    group: int  # Index group of its objects, 1 to 16
    old_versions: int  # Number of old versions, including those of removed objects
    versioning: Literal["never", "on", "off"]  # Whether old versions are kept; never if it was never enabled
    expiry: list[Expiry]  # Expiry rules, at most one per prefix
    size_bytes: int  # Total size, including old versions and incomplete uploads
    incomplete_uploads: int  # Number of multipart uploads that are neither completed nor aborted
    incomplete_upload_bytes: int  # Size of their parts
    quota_bytes: int | None  # Maximum total size; null for no quota
    min_copies: int  # 2, or 1 if an upload may have one copy when there is no room for two
    public: bool  # Whether anyone may read its objects
    website: bool  # Whether it is also served as a website
    old_copies: OldCopies  # Its deleted and replaced files


class StoredObject(TypedDict):
    """The metadata of an object."""

    key: str  # Object key
    size_bytes: int  # Size of the content
    etag: str  # MD5 of the content, in hexadecimal; after a multipart upload, a hash followed by -PARTS
    content_type: str  # Content type given at upload
    modified_at: str  # Upload time (ISO 8601, UTC)
    metadata: NotRequired[dict[str, str]]  # Its x-amz-meta-* headers without that prefix; listed with ?metadata=true


class ObjectPage(TypedDict):
    """One page of a bucket's objects."""

    objects: list[StoredObject]  # Sorted by key
    prefixes: list[str]  # Common key prefixes up to the delimiter; their objects are not listed
    after: str  # Cursor for the next page; empty on the last page


class RenameProgress(TypedDict):
    """The progress of renaming an object."""

    bucket: str  # Bucket name
    key: str  # The old key
    to: str  # The new key
    size_bytes: int  # Size of the content
    copied_bytes: int  # Bytes copied so far
    done: bool  # True in the last line, when the object has only its new key


class ObjectRemoved(TypedDict):
    """The result of removing an object."""

    bucket: str  # Bucket name
    key: str  # Object key


class Share(TypedDict):
    """A link that lets anyone who has it download an object."""

    url: str  # URL on this node; the same path works on the other trusted nodes
    expires_at: str  # Expiry time (ISO 8601, UTC)
    id: str | None  # Id with which it is listed and ended; null for a ticket, and until an upgrade is finished


class ListedShare(TypedDict):
    """A share link, without its secret."""

    id: str  # Its id
    bucket: str  # Bucket of the object
    key: str  # Key of the object
    version: str | None  # Version that it serves; null for the current content
    created_by: str  # `owner`, or the `user:NAME` and `token:ID` with which it ends
    created_at: str  # Creation time (ISO 8601, UTC)
    expires_at: str  # Expiry time (ISO 8601, UTC)


class SharePage(TypedDict):
    """One page of the share links that work."""

    shares: list[ListedShare]  # By bucket and id
    after: str  # Cursor of the next page; empty on the last one
    unlisted_before: str | None  # Links from before this time may work without being listed; null if none does


class ShareEnded(TypedDict):
    """A share link that was ended."""

    id: str  # Its id, or `unlisted` for all links that were not listed
