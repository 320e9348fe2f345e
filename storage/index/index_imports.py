"""Adds object versions from a backup to a bucket's index. They may arrive in any order, and each is added once.

The quota is not checked, because a bucket may have held more than its quota when it was saved.
"""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.ledger_entries import Result
from consensus.ledger.ledger_facts import done, usage
from storage.index.index_buckets import BucketFacts, Buckets, content_problem
from storage.index.index_entries import (
    DeleteMarker,
    ImportedSettings,
    ImportVersion,
    StoredObject,
    Versioning,
    VersionRecord,
)
from storage.index.index_objects import ObjectTables
from storage.index.index_rules import (
    IMPORTED_NUMBER_MAX,
    is_null_version,
    key_problem,
    no_bucket,
    too_many,
    version_offset,
    weight_of,
)

IMPORTED = "imported"
"""The result's detail if the version was added."""


def apply_import(
    change: ImportVersion, buckets: Buckets, objects: ObjectTables, weight_max: int, *, unversioned_number: int
) -> Result:
    """Add a version. An object of a bucket that never kept versions gets `unversioned_number`."""
    bucket, key, number = buckets.find(change.bucket), change.key, change.version
    if bucket is None or bucket.bucket_id != change.bucket_id:
        return no_bucket(change.bucket)
    if why := _import_problem(bucket, change):
        return usage("cannot import this version", why)
    if objects.find_version(bucket, key, None if is_null_version(number) else number) is not None:
        return done()
    record: VersionRecord = DeleteMarker(key, change.modified_ms)
    if change.content is not None:
        record = StoredObject(key, change.etag, change.content_type, change.fields, change.content, change.modified_ms)
    if buckets.weight + weight_of(record) > weight_max:
        return too_many(weight_max)
    if number:
        bucket = _reserve_number(bucket, number, buckets)
    elif bucket.settings.versioning is Versioning.NEVER:
        number = unversioned_number
    buckets.count(bucket, None, record, objects=_insert(bucket, record, number, objects))
    return done(IMPORTED)


def _import_problem(bucket: BucketFacts, change: ImportVersion) -> str:
    lowest = 1 if change.content is None else 0  # only buckets without versions use 0, and they have no markers
    if not lowest <= change.version <= IMPORTED_NUMBER_MAX:
        return f"its number must be {lowest} to {IMPORTED_NUMBER_MAX}"
    return key_problem(change.key) or ("" if change.content is None else content_problem(bucket, change.content))


def _reserve_number(bucket: BucketFacts, number: int, buckets: Buckets) -> BucketFacts:
    """Make the bucket's future versions sort after this one, and return the changed bucket."""
    old = bucket.settings
    versioning = Versioning.OFF if old.versioning is Versioning.NEVER else old.versioning
    new = ImportedSettings(versioning, old.expiry, old.reached_ms, max(version_offset(old), number >> 1))
    if new != old:
        bucket = replace(bucket, settings=new)
        buckets.set(bucket)
    return bucket


def _insert(bucket: BucketFacts, record: VersionRecord, number: int, objects: ObjectTables) -> int:
    """Store a version at its place in the key's history, and return the change in the number of objects."""
    _, newer = objects.newer(bucket, record.key, number, limit=1)
    if newer:
        objects.put_old(bucket, record, number)
        return 0
    had_object = objects.find(bucket, record.key) is not None
    objects.archive(bucket, record.key)
    if isinstance(record, StoredObject):
        objects.put(bucket, record, number)
        return 1 - had_object
    objects.delete(bucket, record.key)
    objects.put_old(bucket, record, number)
    return -had_object
