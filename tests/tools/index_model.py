"""The index of buckets as it is meant: dictionaries, and the functions that say what is refused.

The product keeps it in tables on the disk (`storage.index.index_tables`), which are compared with this one, entry by
entry. The simulator runs this one, as a part of the ledger whose file is on the simulated disk.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from types import MappingProxyType

from sortedcontainers import SortedDict

from consensus.ledger.ledger_entries import Result
from consensus.ledger.ledger_facts import Context, conflict, done, missing, refused, usage
from mesh.errors import DamagedError, ProtocolError
from mesh.versioned import Codec, Limits
from storage.index.index_entries import (
    FILES,
    INDEX,
    DeleteMarker,
    DeleteObject,
    DeleteVersion,
    Expire,
    Expiry,
    ImportVersion,
    MakeBucket,
    PutObject,
    ReencryptObject,
    ReencryptVersion,
    RemoveBucket,
    RestoreVersion,
    SetExpiry,
    SetQuota,
    SetVersioning,
    StoredObject,
    Version,
    Versioning,
    VersionRecord,
)
from storage.index.index_expiry import expiry_problem, is_due
from storage.index.index_imports import IMPORTED
from storage.index.index_objects import Page
from storage.index.index_rules import (
    BUCKET_NAME,
    IMPORTED_NUMBER_MAX,
    PART,
    WEIGHT_MAX,
    invalid_bucket_name,
    invalid_versioning,
    is_null_version,
    is_over_quota,
    key_problem,
    no_bucket,
    no_version,
    not_empty,
    object_changed,
    over_quota,
    quota_problem,
    size_of,
    too_many,
    unmet_condition,
    version_number,
    was_removed,
    weight_of,
)

SNAPSHOTS = Codec(Limits(total_bytes_max=1024 * 1024 * 1024, bytes_max=64 * 1024, items_max=10_000_000))

Pasts = tuple[tuple[int, VersionRecord], ...]
"""All that one key was, with their numbers, the newest last."""


@SNAPSHOTS.message("bucket")
@dataclass(frozen=True, slots=True)
class BucketSnapshot:
    name: str
    bucket_id: str
    created_ms: int
    quota_bytes: int
    versioning: Versioning
    expiry: tuple[Expiry, ...]
    reached_ms: int
    version_offset: int | None
    numbers: tuple[int, ...]  # of all versions of all keys, by key
    pasts: tuple[bytes, ...]  # what they are, as `INDEX` writes it


@SNAPSHOTS.message("index")
@dataclass(frozen=True, slots=True)
class IndexSnapshot:
    buckets: tuple[BucketSnapshot, ...]  # by name


@dataclass(slots=True)
class Bucket:
    """One bucket; only `IndexModel` changes it."""

    name: str
    bucket_id: str
    created_ms: int
    objects: SortedDict[str, StoredObject] = field(default_factory=SortedDict)
    pasts: SortedDict[str, Pasts] = field(default_factory=SortedDict)
    quota_bytes: int = 0
    versioning: Versioning = Versioning.NEVER
    expiry: tuple[Expiry, ...] = ()
    reached_ms: int = 0
    version_offset: int | None = None  # None until a numbered version is imported
    size_bytes: int = 0  # of all versions' contents

    def next_version(self, index: int) -> int:
        return version_number(self.versioning, (self.version_offset or 0) + index)

    @property
    def old_versions(self) -> int:
        return sum(map(len, self.pasts.values())) - len(self.objects)

    def versions(self) -> Iterator[Version]:
        """All of them, by key, the newest first."""
        for pasts in self.pasts.values():
            for number, past in reversed(pasts):
                yield Version(number, (number, past) == pasts[-1], past)


class IndexModel:
    """The agreed index at one moment."""

    name = PART

    def __init__(self, weight_max: int = WEIGHT_MAX) -> None:
        self._weight_max = weight_max
        self._buckets: dict[str, Bucket] = {}
        self._weight = 0

    # --- reading ----------------------------------------------------------------------------------------------

    @property
    def buckets(self) -> Mapping[str, Bucket]:
        return MappingProxyType(self._buckets)

    def objects(self) -> Iterator[tuple[Bucket, StoredObject]]:
        """Every object, in the order of buckets and keys."""
        for _, bucket in sorted(self._buckets.items()):
            for stored in bucket.objects.values():
                yield bucket, stored

    def versions(self) -> Iterator[tuple[Bucket, Version]]:
        """Every version of every object, in the order of buckets and keys."""
        for _, bucket in sorted(self._buckets.items()):
            for version in bucket.versions():
                yield bucket, version

    @property
    def weight(self) -> int:
        """How much of `self._weight_max` is in use."""
        return self._weight

    # --- as a part of the ledger ------------------------------------------------------------------------------

    def run(self, payload: bytes, context: Context) -> Result:
        try:
            change: object = FILES.decode(payload)
        except ProtocolError as error:  # the same on every node; it was never written by this program
            return refused("unreadable", "this entry about files cannot be read", str(error))
        match change:
            case MakeBucket():
                return self._make_bucket(change, context)
            case RemoveBucket(name=name):
                return self._remove_bucket(name)
            case SetQuota():
                return self._set_quota(change)
            case SetVersioning():
                return self._set_versioning(change)
            case SetExpiry():
                return self._set_expiry(change)
            case Expire():
                return self._expire(change, context)
            case PutObject():
                return self._put(change, context)
            case DeleteObject():
                return self._delete(change, context)
            case DeleteVersion():
                return self._delete_version(change)
            case RestoreVersion():
                return self._restore(change, context)
            case ReencryptObject() | ReencryptVersion():
                return self._reseal(change)
            case ImportVersion():
                return self._import(change)
        return refused("unreadable", f"a {type(change).__name__} changes nothing")

    def snapshot(self, at: int) -> bytes:
        if not self._buckets:
            return b""
        return SNAPSHOTS.encode(IndexSnapshot(tuple(_told(bucket) for _, bucket in sorted(self._buckets.items()))))

    def check(self, payload: bytes) -> None:
        _read_snapshot(payload)

    def restore(self, payload: bytes) -> None:
        told = _read_snapshot(payload)
        self._buckets, self._weight = {}, 0
        for record in told.buckets:
            bucket = self._buckets[record.name] = Bucket(
                record.name,
                record.bucket_id,
                record.created_ms,
                quota_bytes=record.quota_bytes,
                versioning=record.versioning,
                expiry=record.expiry,
                reached_ms=record.reached_ms,
                version_offset=record.version_offset,
            )
            for number, packed in zip(record.numbers, record.pasts, strict=True):
                past: VersionRecord = INDEX.decode(packed)
                self._write(bucket, past.key, (*bucket.pasts.get(past.key, ()), (number, past)))

    # --- changes ----------------------------------------------------------------------------------------------

    def _make_bucket(self, change: MakeBucket, context: Context) -> Result:
        if not BUCKET_NAME.fullmatch(change.name):
            return invalid_bucket_name(change.name)
        if why := quota_problem(change.quota_bytes):
            return usage("no bucket can have this quota", why)
        if change.name in self._buckets:
            return conflict(f"there is a bucket {change.name} already", "")
        bucket = Bucket(change.name, change.bucket_id, context.time_ms, quota_bytes=change.quota_bytes)
        self._buckets[change.name] = bucket
        return done(change.name)

    def _set_quota(self, change: SetQuota) -> Result:
        bucket = self._buckets.get(change.name)
        if bucket is None:
            return no_bucket(change.name)
        if why := quota_problem(change.quota_bytes):
            return usage("no bucket can have this quota", why)
        bucket.quota_bytes = change.quota_bytes
        return done(change.name)

    def _set_versioning(self, change: SetVersioning) -> Result:
        bucket = self._buckets.get(change.name)
        if bucket is None:
            return no_bucket(change.name)
        if change.versioning is Versioning.NEVER:
            return invalid_versioning()
        bucket.versioning = change.versioning
        return done(change.name)

    def _set_expiry(self, change: SetExpiry) -> Result:
        bucket = self._buckets.get(change.name)
        if bucket is None:
            return no_bucket(change.name)
        if why := expiry_problem(change.expiry):
            return usage("no bucket can have this expiry", why)
        bucket.expiry = change.expiry
        return done(change.name)

    def _expire(self, change: Expire, context: Context) -> Result:
        bucket, expired = self._buckets.get(change.bucket), 0
        if bucket is None:
            return no_bucket(change.bucket)
        now_ms = min(change.now_ms, context.time_ms)
        bucket.reached_ms = max(now_ms, bucket.reached_ms)
        for key, number in change.versions:
            pasts = bucket.pasts.get(key, ())
            newer = [past for known, past in pasts if known > number]
            past, is_alone = dict(pasts).get(number), len(pasts) == 1
            following = newer[0] if newer else None
            if past is None or not is_due(bucket.expiry, past, following, len(newer), now_ms, is_alone=is_alone):
                continue
            expired += 1
            if newer or isinstance(past, DeleteMarker):
                self._delete_version(DeleteVersion(bucket.name, key, number))
            else:
                self._delete(DeleteObject(bucket.name, key, ()), context)
        return done(str(expired))

    def _remove_bucket(self, name: str) -> Result:
        bucket = self._buckets.get(name)
        if bucket is None:
            return no_bucket(name)
        if bucket.pasts:
            return not_empty(name, len(bucket.objects), bucket.old_versions)
        del self._buckets[name]
        return done(bucket.bucket_id)

    def _put(self, change: PutObject, context: Context) -> Result:
        bucket = self._buckets.get(change.bucket)
        if bucket is None or bucket.bucket_id != change.bucket_id:
            return no_bucket(change.bucket)
        if why := key_problem(change.key):
            return usage("this cannot be an object's key", why)
        known = bucket.objects.get(change.key)
        if unmet := unmet_condition(known, change.if_match, change.if_none_match):
            return unmet
        now_ms = max(context.time_ms, bucket.reached_ms)
        stored = StoredObject(change.key, change.etag, change.content_type, change.fields, change.content, now_ms)
        return self._add(bucket, stored, context)

    def _restore(self, change: RestoreVersion, context: Context) -> Result:
        bucket = self._buckets.get(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        past = dict(bucket.pasts.get(change.key, ())).get(change.version)
        if past is None:
            return no_version(change.key, change.bucket)
        if isinstance(past, DeleteMarker):
            return was_removed(change.key)
        return self._add(bucket, replace(past, modified_ms=max(context.time_ms, bucket.reached_ms)), context)

    def _import(self, change: ImportVersion) -> Result:
        bucket, key, number = self._buckets.get(change.bucket), change.key, change.version
        if bucket is None or bucket.bucket_id != change.bucket_id:
            return no_bucket(change.bucket)
        lowest = int(change.content is None)
        if not lowest <= number <= IMPORTED_NUMBER_MAX:
            return usage("cannot import this version", f"its number must be {lowest} to {IMPORTED_NUMBER_MAX}")
        if why := key_problem(key):
            return usage("cannot import this version", why)
        pasts = dict(bucket.pasts.get(key, ()))
        if number in pasts or (is_null_version(number) and any(map(is_null_version, pasts))):
            return done()
        pasts[number] = (
            DeleteMarker(key, change.modified_ms)
            if change.content is None
            else StoredObject(key, change.etag, change.content_type, change.fields, change.content, change.modified_ms)
        )
        if self._weight + weight_of(pasts[number]) > self._weight_max:
            return too_many(self._weight_max)
        if number:
            bucket.versioning = Versioning.OFF if bucket.versioning is Versioning.NEVER else bucket.versioning
            bucket.version_offset = max(bucket.version_offset or 0, number // 2)
        self._write(bucket, key, tuple(sorted(pasts.items())))
        return done(IMPORTED)

    def _add(self, bucket: Bucket, stored: StoredObject, context: Context) -> Result:
        kept, gone = self._kept(bucket, stored.key)
        if is_over_quota(bucket.quota_bytes, bucket.size_bytes, gone, stored.content.size_bytes):
            return over_quota(bucket.name, bucket.quota_bytes)
        grown = weight_of(stored) - weight_of(gone)
        if grown > 0 and self._weight + grown > self._weight_max:
            return too_many(self._weight_max)
        self._write(bucket, stored.key, (*kept, (bucket.next_version(context.index), stored)))
        return done(stored.etag)

    def _kept(self, bucket: Bucket, key: str) -> tuple[Pasts, VersionRecord | None]:
        """What stays of a key when there is something newer, and what does not."""
        pasts = bucket.pasts.get(key, ())
        if bucket.versioning is Versioning.ON:
            return pasts, None
        gone = [past for number, past in pasts if is_null_version(number)]
        assert len(gone) <= 1, "each takes the place of the one before"
        return tuple(each for each in pasts if not is_null_version(each[0])), gone[0] if gone else None

    def _reseal(self, change: ReencryptObject | ReencryptVersion) -> Result:
        bucket = self._buckets.get(change.bucket)
        if bucket is None or bucket.bucket_id != change.bucket_id:
            return no_bucket(change.bucket)
        pasts = dict(bucket.pasts.get(change.key, ()))
        number = change.version if isinstance(change, ReencryptVersion) else max(pasts, default=0)
        known = pasts.get(number)
        if not isinstance(known, StoredObject) or known.content != change.before:
            return object_changed(change.key)
        pasts[number] = replace(known, content=change.now)
        self._write(bucket, change.key, tuple(pasts.items()))
        return done(known.etag)

    def _delete(self, change: DeleteObject, context: Context) -> Result:
        bucket = self._buckets.get(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        known = bucket.objects.get(change.key)
        if known is None:
            return missing(f"no object {change.key!r} in {change.bucket}")
        if unmet := unmet_condition(known, change.if_match, ()):
            return unmet
        kept, _ = self._kept(bucket, change.key)
        if bucket.versioning is not Versioning.NEVER:
            marker = DeleteMarker(change.key, max(context.time_ms, bucket.reached_ms))
            kept = (*kept, (bucket.next_version(context.index), marker))
        self._write(bucket, change.key, kept)
        return done()

    def _delete_version(self, change: DeleteVersion) -> Result:
        bucket = self._buckets.get(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        pasts = dict(bucket.pasts.get(change.key, ()))
        if pasts.pop(change.version, None) is None:
            return no_version(change.key, change.bucket)
        self._write(bucket, change.key, tuple(pasts.items()))
        return done()

    def _write(self, bucket: Bucket, key: str, pasts: Pasts) -> None:
        """Have these be all that the key was; the newest is what it is."""
        for sign, each in ((-1, bucket.pasts.pop(key, ())), (1, pasts)):
            bucket.size_bytes += sign * sum(size_of(past) for _, past in each)
            self._weight += sign * sum(weight_of(past) for _, past in each)
        bucket.objects.pop(key, None)
        if pasts:
            bucket.pasts[key] = pasts
            if isinstance(pasts[-1][1], StoredObject):
                bucket.objects[key] = pasts[-1][1]


def _told(bucket: Bucket) -> BucketSnapshot:
    told = [each for pasts in bucket.pasts.values() for each in pasts]
    return BucketSnapshot(
        bucket.name,
        bucket.bucket_id,
        bucket.created_ms,
        bucket.quota_bytes,
        bucket.versioning,
        bucket.expiry,
        bucket.reached_ms,
        bucket.version_offset,
        tuple(number for number, _ in told),
        tuple(INDEX.encode(past) for _, past in told),
    )


def _read_snapshot(payload: bytes) -> IndexSnapshot:
    try:
        return SNAPSHOTS.decode(payload, IndexSnapshot) if payload else IndexSnapshot(())
    except ProtocolError as error:
        raise DamagedError("not a snapshot of the index of files", why=str(error)) from error


def behind(prefix: str) -> str:
    """The first text behind all that begin so; its last character is not the last there is."""
    return prefix[:-1] + chr(ord(prefix[-1]) + 1)


def list_page(
    objects: SortedDict[str, StoredObject], *, prefix: str = "", delimiter: str = "", after: str = "", limit: int
) -> Page:
    """Up to `limit` objects and prefixes.

    Args:
        prefix: Only keys that begin so.
        delimiter: Keys that have it behind the prefix are told as one, up to it; "" tells each. Not U+10FFFF.
        after: Only keys, and prefixes, behind this.
    """
    found: list[StoredObject] = []
    prefixes: list[str] = []
    last = after
    position = objects.bisect_left(prefix) if after < prefix else objects.bisect_right(after)
    if delimiter and after.endswith(delimiter) and after.startswith(prefix) and len(after) > len(prefix):
        position = max(position, objects.bisect_left(behind(after)))
    while position < len(objects):
        key, stored = objects.peekitem(position)
        if not key.startswith(prefix):
            break
        if len(found) + len(prefixes) == limit:
            return Page(tuple(found), tuple(prefixes), last)
        cut = key.find(delimiter, len(prefix)) if delimiter else -1
        if cut < 0:
            found.append(stored)
            last, position = key, position + 1
        else:
            last = key[: cut + len(delimiter)]
            prefixes.append(last)
            position = objects.bisect_left(behind(last))
    return Page(tuple(found), tuple(prefixes), "")
