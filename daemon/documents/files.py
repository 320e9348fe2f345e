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


class RemovedBucket(TypedDict):
    """A removed bucket that can be restored from its old copies."""

    name: str  # Bucket name
    removed_at: str  # Time of the removal (ISO 8601, UTC)
    old_copies: OldCopies  # What is left of it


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


class Buckets(TypedDict):
    """A list of all buckets."""

    buckets: list[Bucket]  # Sorted by name
    removed: list[RemovedBucket]  # Removed buckets that still have old copies, sorted by name
    stale_groups: list[int]  # Index groups whose leader did not respond; their buckets may be out of date
    unavailable_groups: list[int]  # Index groups that this node has no copy of; their buckets are omitted


class BucketChanged(TypedDict):
    """The result of creating, changing or removing a bucket."""

    name: str  # Bucket name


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


class OldCopy(TypedDict):
    """How a file became an old copy."""

    cause: Literal["replaced", "deleted", "renamed", "expired"]  # What happened to it
    ended_at: str  # When that happened (ISO 8601, UTC)
    kept_until: str  # When the copy is deleted, unless room is short before (ISO 8601, UTC)


class ObjectVersion(TypedDict):
    """One version or old copy of an object."""

    key: str  # Object key
    version: str  # Version id; "null" for a version uploaded while versioning was off
    is_newest: bool  # Whether this is the current version
    size_bytes: int | None  # Size of the content; null for a delete marker
    etag: str | None  # As for an object: usually the MD5 of the content; null for a delete marker
    modified_at: str  # Time of the upload or removal (ISO 8601, UTC)
    old_copy: NotRequired[OldCopy]  # Present for an old copy, whose id starts with "old-"


class VersionPage(TypedDict):
    """One page of a bucket's object versions."""

    versions: list[ObjectVersion]  # Sorted by key, then newest first; a key's old copies follow its versions
    after: str  # Cursor for the next page; empty on the last page


class ExportedVersion(TypedDict):
    """One version of an object, with everything that a backup needs."""

    key: str  # Object key
    version: str  # Version id
    number: int  # Orders the versions of a key, and determines the version id
    is_newest: bool  # Whether this is the current version
    modified_ms: int  # Time of the upload or removal, in milliseconds since 1970
    size_bytes: int | None  # Size of the content; null for a delete marker
    etag: str  # As for an object; empty for a delete marker
    content_type: str  # Empty for a delete marker
    headers: dict[str, str]  # Stored headers, including user metadata and checksums
    content: str | None  # The content in base64; null if it has to be downloaded separately


class ExportPage(TypedDict):
    """One page of a bucket's versions for a backup."""

    versions: list[ExportedVersion]  # Sorted by key, then newest first
    after: str  # Cursor for the next page; empty on the last page


class VersionImported(TypedDict):
    """The result of importing a version from a backup."""

    imported: bool  # False if the bucket had the version already


class ObjectRestored(TypedDict):
    """The result of restoring a version."""

    bucket: str  # Bucket name
    key: str  # Object key
    version: str  # Id of the version that was restored


class OldCopiesProgress(TypedDict):
    """The progress of restoring files, or of purging old copies."""

    bucket: str  # Bucket name
    files: int  # Files restored or old copies deleted so far; in a dry run, those that would be
    size_bytes: int  # Their total size
    done: bool  # True in the last line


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


class HolderState(TypedDict):
    """A node that stores copies of chunks."""

    node: str  # Node name
    zone: str  # Its zone; copies are placed in different zones where possible
    partitions: int  # Number of partitions that it stores, out of 1,024
    awaited: int  # Number of partitions that it has yet to receive
    awaited_bytes: int  # Estimated size of those partitions
    missing: int  # Copies that other nodes found missing on it and have yet to send
    room_for: Literal["all", "second", "required", "none"]  # The least important copies that it has room for
    only_copies: int  # Chunks that no other node has, for lack of room
    answers: bool  # Whether it responds; if not, its partitions may lack a copy until it returns or is replaced


class GroupState(TypedDict):
    """One of the Raft groups that store object metadata (the object index), as seen from this node."""

    group: int  # Group number, 1 to 16; a bucket's name determines its group
    leader: str | None  # Name of the leader; null if there is none, or if this non-voting node does not know it
    voters: list[str]  # Names of the voters
    moving: bool  # Whether its voters are being changed, or one has lost its Raft state
    asleep: bool  # Whether the group is idle on this node, with its timers stopped
    index: int  # Last Raft log index applied on this node


class Groups(TypedDict):
    """The Raft groups for object metadata that hold a bucket, or once held one."""

    groups: list[GroupState]  # Sorted by number


class Rekeying(TypedDict):
    """The objects that are being re-encrypted in the background."""

    buckets: list[str]  # Buckets with objects encrypted under old keys
    objects: int  # Number of those objects
    unavailable_groups: list[int]  # Index groups that this node has no copy of; their buckets are omitted


class LostObject(TypedDict):
    """An object with a chunk that no reachable trusted node has."""

    bucket: str  # Bucket name
    key: str  # Object key
    version: str | None  # Version id; null for the current version
    is_upload: bool  # Whether the chunk belongs to an incomplete multipart upload of this key instead


class FilesChecked(TypedDict):
    """One progress line of a storage check."""

    objects: int  # Objects checked so far, including old versions
    pieces: int  # Same as `chunks`
    chunks: int  # Chunks of those objects; small objects are stored in the index and have none
    short: int  # Chunks with fewer copies than the reachable nodes could hold
    single: int  # Those of them that have one copy
    lost: int  # Objects that cannot be read
    named: list[LostObject]  # The first 1,000 unreadable objects; only in the last line
    unchecked: int  # Other objects whose chunk list could not be read
    stale_groups: list[int]  # Index groups without a quorum; their object lists may be out of date
    silent: list[str]  # Trusted nodes that did not respond and may have more copies
    done: bool  # True in the last line


class PartTimeCopies(TypedDict):
    """The extra copies of files on a part-time node, according to its last report."""

    node: str  # The node's name
    missing_chunks: int | None  # Chunks that it lacks; null if unknown, as after changes that it has not reported on
    is_full: bool  # Whether its disk has no room for them
    synced_at: str | None  # The time up to which it had every file; null if it never had


class FilesStatus(TypedDict):
    """The replication status of stored files, as seen from this node."""

    copies: int  # Target number of copies of each chunk
    holders: list[HolderState]  # Nodes that store copies, or are about to
    part_time: list[PartTimeCopies]  # Part-time nodes, which keep an extra copy of every chunk
    groups: list[GroupState]  # Index groups that have ever had a bucket
    moving: int  # Partitions that are being copied to another node
    pieces_here: int  # Same as `chunks_here`
    chunks_here: int  # Chunks stored on this node
    bytes_here: int  # Size of the chunks on this node
    pending_bytes: int | None  # Space on this node that removed files still take; null if it could not be measured
    is_short_of_space: bool  # Whether this node is short of disk space, and so frees that space without the usual delay
    missing: int  # Missing copies across the mesh that are waiting for repair
    one_copy: int  # Chunks that have one copy for lack of room, at the last repair scans
    two_copies: int  # Chunks that have no third copy for lack of room
    one_copy_buckets: list[str]  # Buckets that allow one copy, including system buckets
    lost: int  # Objects with a chunk that no node had at this node's last check
    done_in_s: int | None  # Estimated seconds to finish repairs and moves; null if unknown, stalled or a node is down
    on_guests: int  # Same as `on_untrusted_nodes`
    on_untrusted_nodes: int  # Copies of this node's chunks that untrusted nodes had at their last audit
    damaged: int  # Corrupt chunks found on this node's disk since the daemon started
    under_old_keys: int  # Objects encrypted with keys that a removed node may know
    unavailable_groups: list[int]  # Index groups that this node has no copy of; their buckets are not counted
