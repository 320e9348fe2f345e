"""Migrates the object index from its earliest formats. Imported only when such data is found.

Until commit 52c653e6 the whole index was part of each ledger snapshot. It then moved to tables. Commit 0104fb17 added
fields to those tables, their records and two log entries without a new version number, so the formats are recognized by
their shape.

A replica may learn of a bucket from a snapshot, from its tables or from the log. All replicas must end with the same
rows, so the result never depends on the source.
"""

from __future__ import annotations

import hashlib

from consensus.fsm.sqlite_state import SqliteState, Value
from consensus.ledger.ledger_entries import Done, encode_result
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError, UpgradeNeeded
from mesh.versioned import Codec
from storage.index.index_buckets import CREATE_BUCKETS, CREATE_SETTINGS
from storage.index.index_entries import (
    FIRST_KEY,
    INDEX,
    BucketRecord,
    Content,
    Fields,
    MakeBucket,
    PutObject,
    StoredObject,
)
from storage.index.index_rules import weight_of
from storage.index.key_usage import pack_counts

FIRST = Codec(INDEX.limits)

NO_TERM = 0
"""The term in the marker of an index taken from a snapshot, which does not record its last entry."""

_ADD_BUCKET = "INSERT INTO buckets (number, name, record, objects, size_bytes, weight, sealed) VALUES (?,?,?,?,?,?,?)"
_ADD_OBJECT = "INSERT INTO objects (bucket, key, record) VALUES (?, ?, ?)"


@FIRST.message("files.content")
@dataclass(frozen=True, slots=True)
class _Content:
    size_bytes: int
    depth: int
    refs: bytes

    def upgraded(self) -> Content:
        return Content(self.size_bytes, self.depth, self.refs, FIRST_KEY)


@FIRST.message("files.make-bucket")
@dataclass(frozen=True, slots=True)
class _MakeBucket:
    name: str
    bucket_id: str


@FIRST.message("files.put-object")
@dataclass(frozen=True, slots=True)
class _PutObject:
    bucket: str
    bucket_id: str
    key: str
    etag: str
    content_type: str
    fields: Fields
    content: _Content
    if_match: tuple[str, ...]
    if_none_match: tuple[str, ...]

    def upgraded(self) -> PutObject:
        metadata = self.bucket, self.bucket_id, self.key, self.etag, self.content_type, self.fields
        return PutObject(*metadata, self.content.upgraded(), self.if_match, self.if_none_match)


@FIRST.message("files.object")
@dataclass(frozen=True, slots=True)
class _Object:
    key: str
    etag: str
    content_type: str
    fields: Fields
    content: _Content
    modified_ms: int

    def upgraded(self) -> StoredObject:
        return StoredObject(
            self.key, self.etag, self.content_type, self.fields, self.content.upgraded(), self.modified_ms
        )


@FIRST.message("files.bucket")
@dataclass(frozen=True, slots=True)
class _Bucket:
    name: str
    bucket_id: str
    created_ms: int
    objects: tuple[_Object, ...]  # none in the tables


@FIRST.message("files.index")
@dataclass(frozen=True, slots=True)
class _Index:
    buckets: tuple[_Bucket, ...]


def number_of(name: str) -> int:
    """Return the number of a bucket from the earliest format.

    Other buckets are numbered in order of creation, but a snapshot does not record that order.
    """
    return int.from_bytes(hashlib.sha256(name.encode()).digest()[:8]) >> 2


def read_entry(payload: bytes) -> MakeBucket | PutObject | None:
    """Decode an entry in the earliest format. Return None if it is not one."""
    try:
        entry: object = FIRST.decode(payload)
    except (ProtocolError, UpgradeNeeded):
        return None
    if isinstance(entry, _MakeBucket):
        return MakeBucket(entry.name, entry.bucket_id)
    return entry.upgraded() if isinstance(entry, _PutObject) else None


def read_snapshot(payload: bytes) -> tuple[_Bucket, ...]:
    """Decode an index from a snapshot. Raises DamagedError if it is invalid."""
    try:
        return FIRST.decode(payload, _Index).buckets
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the file index", why=str(error), code="damaged.snapshot") from error


def fill(state: SqliteState, payload: bytes, at: int) -> None:
    """Replace the tables with the contents of a snapshot at index `at`; blocks.

    This repeats at each start until there is a newer snapshot, which is safe because all later changes are in the log.
    """
    buckets = read_snapshot(payload)
    state.reset()
    with state.batch():
        for bucket in buckets:
            number, objects = number_of(bucket.name), [each.upgraded() for each in bucket.objects]
            size_bytes = sum(each.content.size_bytes for each in objects)
            _add_bucket(state, bucket, len(objects), size_bytes, sum(map(weight_of, objects)))
            state.run_each(_ADD_OBJECT, ((number, each.key.encode(), INDEX.encode(each)) for each in objects))
        state.run("INSERT INTO answers VALUES (?, ?, ?)", (at, NO_TERM, encode_result(Done(""))))
        state.advance(at, NO_TERM)


def convert_tables(state: SqliteState) -> None:
    """Convert the earliest tables, after all schema upgrades, to the current ones. It blocks, and is atomic."""
    state.connection.create_scalar_function("of_today", _upgraded_record, 1)
    with state.batch():
        rows = list(state.rows("SELECT number, record, objects, size_bytes, weight FROM buckets"))
        for statement in ("DROP TABLE buckets", *CREATE_BUCKETS, *CREATE_SETTINGS):  # column order affects digests
            state.run(statement)
        for number, record, objects, size_bytes, weight in rows:
            assert isinstance(record, bytes) and isinstance(objects, int), "the table is STRICT"
            bucket = FIRST.decode(record, _Bucket)
            _add_bucket(state, bucket, objects, size_bytes, weight)
            moved = "UPDATE objects SET bucket = ?, record = of_today(record) WHERE bucket = ?"
            state.run(moved, (number_of(bucket.name), number))


def _upgraded_record(*columns: object) -> bytes:
    (record,) = columns
    assert isinstance(record, bytes), "the table is STRICT"
    return INDEX.encode(FIRST.decode(record, _Object).upgraded())


def _add_bucket(state: SqliteState, bucket: _Bucket, objects: int, size_bytes: Value, weight: Value) -> None:
    record = INDEX.encode(BucketRecord(bucket.name, bucket.bucket_id, bucket.created_ms, 0, ()))
    key_counts = pack_counts(((FIRST_KEY, objects),) if objects else ())
    state.run(_ADD_BUCKET, (number_of(bucket.name), bucket.name, record, objects, size_bytes, weight, key_counts))
