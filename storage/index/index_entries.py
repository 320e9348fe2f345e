"""The replicated records of buckets and objects, and the Raft log entries that change them.

An object's record identifies its chunks. A short chunk list is stored in the record, and a long one in a tree of
further chunks. A small object's only chunk is stored inline in the record.

Source: the semantics of conditional writes are HTTP's (RFC 9110 section 13).
"""

from __future__ import annotations

from enum import Enum
from typing import ClassVar

from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.versioned import Codec, Limits

FILES = Codec()
"""The codec of Raft entries."""

INDEX = Codec(Limits(total_bytes_max=1024 * 1024 * 1024, bytes_max=64 * 1024, items_max=10_000_000))
"""The codec of the records in the tables."""

INLINE = -1
"""The depth of content that is stored inline in the index."""

FIRST_KEY = 0
"""The generation of objects from before keys were rotated. It stands for the bucket's oldest key."""

Fields = tuple[tuple[str, str], ...]
"""The HTTP headers that are returned with an object, with lowercase names, sorted by name."""


@FILES.message("files.content")
@INDEX.message("files.content")
@dataclass(frozen=True, slots=True)
class Content:
    """An object's size, its chunk references, and the generation of the key that encrypts it."""

    size_bytes: int
    depth: int  # 0: `refs` name the chunks; above 0: they name lists; `INLINE`: they hold the data
    refs: bytes  # as `content.pack_refs` writes them, or `content.pack_chunk`
    generation: int = 0  # of the bucket's key that decrypts them


@FILES.message("files.make-bucket")
@dataclass(frozen=True, slots=True)
class MakeBucket:
    """Create a bucket. Rejected as `conflict` if the name is taken.

    It takes over the old copies of a removed bucket of that name, and the keys that encrypt them.
    """

    name: str
    bucket_id: str  # identifies its keys
    quota_bytes: int = 0  # of all its objects' contents; 0: as much as there is room


@FILES.message("files.make-system-bucket")
@dataclass(frozen=True, slots=True)
class MakeSystemBucket(MakeBucket):
    """Create a bucket for the mesh's own data. `MakeBucket` rejects such a name."""


@FILES.message("files.remove-bucket")
@dataclass(frozen=True, slots=True)
class RemoveBucket:
    """Delete a bucket. Rejected as `conflict` unless it is empty. While it has old copies, it is only hidden.

    The result lists the bucket ids whose keys are no longer needed, separated by spaces.
    """

    name: str


@FILES.message("files.set-quota")
@dataclass(frozen=True, slots=True)
class SetQuota:
    """Set a bucket's quota. Existing objects stay, even if they exceed it."""

    name: str
    quota_bytes: int  # 0: none


class Versioning(Enum):
    """Whether a bucket keeps overwritten and deleted objects. As in S3, a bucket never returns to `NEVER`."""

    NEVER = "never"  # the old contents are deleted
    ON = "on"  # they are kept as an old version
    OFF = "off"  # they are kept if they were written while versioning was on


@FILES.message("files.set-versioning")
@dataclass(frozen=True, slots=True)
class SetVersioning:
    """Set a bucket's versioning state. Existing old versions are kept."""

    name: str
    versioning: Versioning


@dataclass(frozen=True, slots=True)
class Expiry:
    """A lifecycle rule that deletes objects or old versions under a key prefix. An age of None means no expiry."""

    prefix: str
    after_s: int | None  # the age at which an object is deleted
    old_after_s: int | None  # the time after its replacement at which an old version is deleted permanently
    old_kept: int  # as many old versions of each object stay, however old they are
    is_paused: bool = added(31, False)  # it deletes nothing, as after a restore


@FILES.message("files.set-expiry")
@dataclass(frozen=True, slots=True)
class SetExpiry:
    """Replace all expiry rules of a bucket."""

    name: str
    expiry: tuple[Expiry, ...]


@FILES.message("files.change-bucket", level=31)
@dataclass(frozen=True, slots=True)
class ChangeBucket:
    """Change all of these settings of a bucket, or none. None leaves a setting as it is."""

    name: str
    quota_bytes: int | None = None
    versioning: Versioning | None = None
    expiry: tuple[Expiry, ...] | None = None  # replaces all rules
    expiry_rule: Expiry | None = None  # see `index_expiry.with_rule`
    min_copies: int | None = None
    keeps_old_copies: bool | None = None


@FILES.message("files.expire")
@dataclass(frozen=True, slots=True)
class Expire:
    """A Raft entry that deletes the listed object versions if they have expired under the bucket's rules.

    Each is checked again when the entry is applied, because the proposer's view may be stale.

    With an empty list it only advances the bucket's clock: later writes get no timestamp before `now_ms`.
    """

    bucket: str
    versions: tuple[tuple[str, int], ...]  # keys, and numbers
    now_ms: int  # as `storage.maintenance.expiry` has it; never later than the leader's clock is taken to be


@FILES.message("files.put-object")
@dataclass(frozen=True, slots=True)
class PutObject:
    """Create or replace an object whose chunks are already replicated.

    `if_match` and `if_none_match` hold entity tags, ("*",) for any, or () for no condition. If a condition fails, the
    entry is rejected as `precondition`.

    With `moved_from`, the entry is a rename: it also deletes that object. It is rejected as `object.changed` unless
    that object has `moved_etag`, and this content type and these fields.
    """

    bucket: str
    bucket_id: str  # a later bucket of the same name has other keys, and could not decrypt the chunks
    key: str
    etag: str
    content_type: str
    fields: Fields
    content: Content
    if_match: tuple[str, ...]
    if_none_match: tuple[str, ...]
    moved_from: str = added(31, "")
    moved_etag: str = added(31, "")


@FILES.message("files.delete-object")
@dataclass(frozen=True, slots=True)
class DeleteObject:
    """Delete an object. In a versioned bucket, a `DeleteMarker` becomes its newest version."""

    bucket: str
    key: str
    if_match: tuple[str, ...]


@FILES.message("files.reseal-object")
@dataclass(frozen=True, slots=True)
class ReencryptObject:
    """A Raft entry that points an object at chunks re-encrypted ("resealed") under a newer key.

    It is rejected as `conflict` if the object's content has changed meanwhile.
    """

    bucket: str
    bucket_id: str
    key: str
    before: Content
    now: Content


@FILES.message("files.delete-version")
@dataclass(frozen=True, slots=True)
class DeleteVersion:
    """Delete a version permanently. If it was the newest, the previous version becomes current."""

    bucket: str
    key: str
    version: int


@FILES.message("files.restore-version")
@dataclass(frozen=True, slots=True)
class RestoreVersion:
    """Make a copy of an old version current, reusing its chunks. The old version is kept."""

    bucket: str
    key: str
    version: int


@FILES.message("files.reseal-version")
@dataclass(frozen=True, slots=True)
class ReencryptVersion:
    """A Raft entry that points a current or old object version at its re-encrypted ("resealed") chunks."""

    bucket: str
    bucket_id: str
    key: str
    version: int
    before: Content
    now: Content


@FILES.message("files.set-metadata")
@dataclass(frozen=True, slots=True)
class SetMetadata:
    """A Raft entry that replaces an object's content type and stored headers.

    It is rejected as `precondition` if the object's ETag is not `etag`.
    """

    bucket: str
    key: str
    etag: str
    content_type: str
    fields: Fields
    in_place: bool  # the object keeps its version and its time; otherwise it is put again, as by a copy in S3


@FILES.message("files.change-upload")
@dataclass(frozen=True, slots=True)
class ChangeUpload:
    """A Raft entry that wraps an encoded change to a multipart upload, such as adding a part.

    The wrapper lets a node avoid importing `storage.index.index_uploads` until it meets such an entry.
    """

    bucket: str
    bucket_id: str
    adds_data: bool  # it has to reach a second node, like a new object
    entry: bytes


@FILES.message("files.import-version")
@dataclass(frozen=True, slots=True)
class ImportVersion:
    """A Raft entry that restores an object version from a backup, with its original number and time.

    It changes nothing if the object already has that version.
    """

    bucket: str
    bucket_id: str
    key: str
    version: int
    modified_ms: int
    etag: str
    content_type: str
    fields: Fields
    content: Content | None  # None for a delete marker


@INDEX.message("files.share-link", level=31)
@dataclass(frozen=True, slots=True)
class ShareLink:
    """The index record of a share link."""

    ID_LENGTH: ClassVar[int] = 16

    secret_hash: str  # SHA-256 of the secret in its URL, in hex
    key: str
    version: str  # "" for the current content
    version_ms: int  # the modification time of that version
    generation: int  # of the bucket's key; a rotation ends the link
    created_ms: int
    until_ms: int

    @property
    def link_id(self) -> str:
        return self.secret_hash[: self.ID_LENGTH]


@FILES.message("files.add-share", level=31)
@dataclass(frozen=True, slots=True)
class AddShare:
    """Store a share link to an existing object, and delete the bucket's expired links."""

    bucket: str
    bucket_id: str
    link: ShareLink
    maker: str  # labels such as `user:ada`, separated by spaces


@FILES.message("files.end-share", level=31)
@dataclass(frozen=True, slots=True)
class EndShare:
    bucket: str
    link_id: str


@FILES.message("files.hand-over-shares", level=31)
@dataclass(frozen=True, slots=True)
class HandOverShares:
    """Give the share links whose maker has this label to another maker. If that is "", end them."""

    bucket: str
    label: str
    new_maker: str


@FILES.message("files.start-history", level=31)
@dataclass(frozen=True, slots=True)
class StartHistory:
    """Make an index keep old copies from here on. Earlier entries keep their meaning when they are replayed."""


@FILES.message("files.add-mark", level=31)
@dataclass(frozen=True, slots=True)
class AddMark:
    """Name a bucket's present state. The result is the bucket's id and the mark's number."""

    bucket: str
    nonce: str  # tells it from a mark that got the same number after a recovery


@FILES.message("files.restore-objects", level=31)
@dataclass(frozen=True, slots=True)
class RestoreObjects:
    """Make old versions or old copies current, reusing their chunks. A number of None deletes the key's object.

    It stops before the first that is missing or exceeds a limit, and is rejected if that is the first of all. The
    result is the number of keys that it has dealt with, and the number of those that it has changed.
    """

    bucket: str
    bucket_id: str
    versions: tuple[tuple[str, int | None], ...]  # keys, and numbers
    replaces: bool  # otherwise a key that has an object is skipped
    ignores_quota: bool


@FILES.message("files.delete-versions", level=31)
@dataclass(frozen=True, slots=True)
class DeleteVersions:
    """Permanently delete those of these old copies and old versions that exist. No current object changes.

    A removed bucket is deleted once it has no old copies. The result is as for `RemoveBucket`.
    """

    bucket: str
    bucket_id: str
    versions: tuple[tuple[str, int], ...]  # keys, and numbers
    is_early: bool  # they go for lack of room


Change = (
    MakeBucket
    | RemoveBucket
    | SetQuota
    | SetVersioning
    | SetExpiry
    | ChangeBucket
    | Expire
    | PutObject
    | DeleteObject
    | ReencryptObject
    | DeleteVersion
    | RestoreVersion
    | ReencryptVersion
    | SetMetadata
    | ChangeUpload
    | ImportVersion
    | AddShare
    | EndShare
    | HandOverShares
    | StartHistory
    | AddMark
    | RestoreObjects
    | DeleteVersions
)


@INDEX.message("files.object")
@dataclass(frozen=True, slots=True)
class StoredObject:
    """The index record of an object: its key, metadata and chunk references."""

    key: str
    etag: str
    content_type: str
    fields: Fields
    content: Content
    modified_ms: int  # the leader's clock


@INDEX.message("files.delete-marker")
@dataclass(frozen=True, slots=True)
class DeleteMarker:
    """A version that records the deletion of an object, as in S3."""

    key: str
    modified_ms: int  # the leader's clock


VersionRecord = StoredObject | DeleteMarker
"""The record of a version."""


class Cause(Enum):
    """Why a version became an old copy."""

    REPLACED = "replaced"
    DELETED = "deleted"
    RENAMED = "renamed"
    EXPIRED = "expired"


@dataclass(frozen=True, slots=True)
class OldCopy:
    """The facts of a version that was discarded, and is kept for a while; see `storage.index.index_old_copies`."""

    began: int  # the number that it had as a version
    cause: Cause
    ended_ms: int
    until_ms: int


@dataclass(frozen=True, slots=True)
class OldCopies:
    """A bucket's setting and counters for old copies."""

    is_on: bool = True
    count: int = 0
    size_bytes: int = 0
    weight: int = 0
    peak_bytes: int = 0  # the most that the bucket's files took while these copies were made
    peak_weight: int = 0
    dropped_early_ms: int = 0  # when one was last dropped for lack of room


@dataclass(frozen=True, slots=True)
class Version:
    """A current or old version of an object, or an old copy, with its number."""

    number: int  # later ones have higher numbers; for its name see `index_rules.version_name`
    is_newest: bool
    record: VersionRecord
    old_copy: OldCopy | None = None


@INDEX.message("files.bucket-settings", version=3)
@dataclass(frozen=True, slots=True)
class BucketSettings:
    """A bucket's versioning and expiry settings. They are stored only once something has been set."""

    versioning: Versioning = Versioning.NEVER
    expiry: tuple[Expiry, ...] = ()
    reached_ms: int = 0  # the time of the last `Expire`, and the earliest timestamp of later changes


@INDEX.message("files.imported-bucket-settings")
@dataclass(frozen=True, slots=True)
class ImportedSettings(BucketSettings):
    """The settings of a bucket that was imported from a backup.

    They add an offset to new object version numbers, so that these sort after the imported ones. Other buckets keep
    plain `BucketSettings`.
    """

    version_offset: int = 0  # added to log indexes, so that new versions sort after the imported ones


@INDEX.message("files.bucket")
@dataclass(frozen=True, slots=True)
class BucketRecord:
    name: str
    bucket_id: str
    created_ms: int
    quota_bytes: int
    objects: tuple[StoredObject, ...]  # by key
    min_copies: int = added(31, 2)
    old_copies: OldCopies = added(31, OldCopies())  # it is frozen
    key_id: str = added(31, "")  # the id of the removed bucket whose keys it has taken over
    removed_ms: int = added(31, 0)


def decode_record[T](record: object, expected: type[T], codec: Codec = INDEX) -> T:
    """Decode a column of an index row that `codec` wrote.

    Raises:
        DamagedError: `damaged.state`.
    """
    assert isinstance(record, bytes), "the table is STRICT"
    try:
        found: object = codec.decode(record)
    except ProtocolError as error:  # the page decrypted, so these bytes are what was written
        raise DamagedError("cannot read a record of the file index", why=str(error), code="damaged.state") from error
    assert isinstance(found, expected), "nothing else is written there"
    return found
