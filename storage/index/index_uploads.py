"""Multipart uploads in a bucket's index: their entries, their tables and the rules for them. Imported on first use.

The entry that starts the first upload creates the tables, so all replicas get them at the same place in the log.

A part counts towards its bucket like an object: for the quota, the size of the index and the keys that must be kept.
"""

from __future__ import annotations

from collections.abc import Generator
from contextlib import closing
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from consensus.fsm.sqlite_state import SqliteState, Value
from consensus.ledger.ledger_entries import Refused, Result
from consensus.ledger.ledger_facts import Context, done, refused, usage
from mesh.dataclass import dataclass
from mesh.errors import Kind, ProtocolError
from mesh.versioned import Codec
from storage.index.index_buckets import BucketFacts, Buckets, change_time_ms, content_problem
from storage.index.index_entries import INDEX, INLINE, ChangeUpload, Content, Fields, StoredObject, decode_record
from storage.index.index_rules import (
    OBJECT_OVERHEAD_BYTES,
    is_over_quota,
    key_problem,
    next_version,
    no_bucket,
    over_quota,
    too_many,
    unmet_condition,
    weight_of,
)

if TYPE_CHECKING:
    from storage.index.index_tables import IndexTables

UPLOADS_MAX = 10_000
"""Incomplete uploads in one bucket."""

PART_NUMBER_MAX = 10_000

BUCKET_PARTS_MAX = 100_000
"""Parts in one bucket. The entry that removes the bucket deletes them all, and holds up the node meanwhile."""

COMPLETED_KEPT = 1000
"""Completed uploads that a bucket remembers, for clients that did not get the response and ask again."""

ANY_REVISION = -1

NO_UPLOAD = "upload.missing"
PARTS_CHANGED = "upload.changed"

UPLOADS = Codec()


@UPLOADS.message("upload.start")
@dataclass(frozen=True, slots=True)
class StartUpload:
    """A Raft entry that starts a multipart upload.

    The result is the upload's id: the entry's log index, so that ids sort by age, followed by `nonce`.
    """

    key: str
    nonce: str
    content_type: str
    fields: Fields
    checksum_algorithm: str  # "" for none
    checksum_type: str


@UPLOADS.message("upload.put-part")
@dataclass(frozen=True, slots=True)
class PutPart:
    """A Raft entry that adds or replaces one part of a multipart upload, after the part's data is stored."""

    key: str
    upload_id: str
    number: int
    etag: str
    fields: Fields  # its checksums
    content: Content


@UPLOADS.message("upload.reseal-part")
@dataclass(frozen=True, slots=True)
class ReencryptPart:
    """A Raft entry that points one part of a multipart upload at chunks re-encrypted under a newer key.

    It has no effect if the part was replaced meanwhile.
    """

    key: str
    upload_id: str
    number: int
    before: Content
    now: Content


@UPLOADS.message("upload.complete")
@dataclass(frozen=True, slots=True)
class CompleteUpload:
    """A Raft entry that completes a multipart upload: it creates the object, and deletes the upload and its parts.

    If `content` refers to the chunks of the parts, `revision` is the one at which they were read: the chunks of a part
    that was replaced since then may have been collected.
    """

    key: str
    upload_id: str
    revision: int
    etag: str
    content: Content
    if_match: tuple[str, ...]
    if_none_match: tuple[str, ...]


@UPLOADS.message("upload.abort")
@dataclass(frozen=True, slots=True)
class AbortUpload:
    key: str
    upload_id: str


UploadEntry = StartUpload | PutPart | ReencryptPart | CompleteUpload | AbortUpload


def entry_for(bucket: BucketFacts, entry: UploadEntry) -> ChangeUpload:
    """Wrap an entry for the log of a bucket's index."""
    adds_data = isinstance(entry, StartUpload | PutPart | CompleteUpload)
    return ChangeUpload(bucket.name, bucket.bucket_id, adds_data, UPLOADS.encode(entry))


@dataclass(frozen=True, slots=True)
class OpenUpload:
    """The index record of a multipart upload that has been neither completed nor aborted."""

    upload_id: str
    created_ms: int
    parts: int
    size_bytes: int
    revision: int  # rises with every change of a part
    start: StartUpload


@dataclass(frozen=True, slots=True)
class Part:
    number: int
    stored: StoredObject  # with an empty key and content type


_CREATE = (
    """CREATE TABLE uploads (
        bucket INTEGER NOT NULL, key BLOB NOT NULL, id TEXT NOT NULL, created_ms INTEGER NOT NULL,
        parts INTEGER NOT NULL, size_bytes INTEGER NOT NULL, revision INTEGER NOT NULL, record BLOB NOT NULL,
        PRIMARY KEY (bucket, key, id)) STRICT, WITHOUT ROWID""",
    """CREATE TABLE parts (
        bucket INTEGER NOT NULL, upload TEXT NOT NULL, number INTEGER NOT NULL, generation INTEGER NOT NULL,
        weight INTEGER NOT NULL, record BLOB NOT NULL, PRIMARY KEY (bucket, upload, number)) STRICT, WITHOUT ROWID""",
    """CREATE TABLE completed_uploads (
        bucket INTEGER NOT NULL, entry INTEGER NOT NULL, id TEXT NOT NULL, key BLOB NOT NULL, etag TEXT NOT NULL,
        version INTEGER NOT NULL, PRIMARY KEY (bucket, entry)) STRICT, WITHOUT ROWID""",
)
_FIND = """SELECT id, created_ms, parts, size_bytes, revision, record FROM uploads
    WHERE bucket = ? AND key = ? AND id = ?"""
_EACH = """SELECT id, created_ms, parts, size_bytes, revision, record FROM uploads
    WHERE bucket = ? AND (key, id) > (?, ?) ORDER BY key, id"""
_TOTALS = "SELECT count(*), ifnull(sum(parts), 0), ifnull(sum(size_bytes), 0) FROM uploads WHERE bucket = ?"
_START = "INSERT INTO uploads VALUES (?, ?, ?, ?, 0, 0, 0, ?)"
_GROW = """UPDATE uploads SET parts = parts + ?, size_bytes = size_bytes + ?, revision = revision + 1
    WHERE bucket = ? AND key = ? AND id = ?"""
_DELETE = "DELETE FROM uploads WHERE bucket = ? AND key = ? AND id = ?"
_PARTS = "SELECT number, record FROM parts WHERE bucket = ? AND upload = ? AND number > ? ORDER BY number LIMIT ?"
_PUT_PART = "INSERT OR REPLACE INTO parts VALUES (?, ?, ?, ?, ?, ?)"
_PART_TOTALS = "SELECT generation, count(*), sum(weight) FROM parts WHERE bucket = ? AND upload = ? GROUP BY generation"
_GENERATIONS = "SELECT generation, count(*) FROM parts WHERE bucket = ? GROUP BY generation"
_DELETE_PARTS = "DELETE FROM parts WHERE bucket = ? AND upload = ?"
_COMPLETED = "SELECT etag, version FROM completed_uploads WHERE bucket = ? AND id = ? AND key = ?"
_REMEMBER = "INSERT INTO completed_uploads VALUES (?, ?, ?, ?, ?, ?)"
_FORGET = """DELETE FROM completed_uploads WHERE bucket = ?1
    AND entry <= (SELECT entry FROM completed_uploads WHERE bucket = ?1 ORDER BY entry DESC LIMIT 1 OFFSET ?2)"""
_CLEAR = (
    "DELETE FROM uploads WHERE bucket = ?",
    "DELETE FROM parts WHERE bucket = ?",
    "DELETE FROM completed_uploads WHERE bucket = ?",
)

PartPosition = tuple[str, str, int]
"""The key and id of an upload, and a part number."""


def no_upload() -> Refused:
    why = "it was completed or aborted, it has expired, or its id is wrong"
    return Refused(NO_UPLOAD, Kind.MISSING.value, "no such multipart upload", why, "")


def _too_many(what: str, most: int) -> Refused:
    hint = "complete or abort some uploads; see `freecloud storage uploads`"
    return Refused("limit.uploads", Kind.EXHAUSTED.value, f"the bucket has {most} {what} already", "", hint)


def _parts_changed() -> Refused:
    return Refused(PARTS_CHANGED, Kind.CONFLICT.value, "a part of the upload was replaced meanwhile", "", "try again")


class UploadTables:
    """Reads and updates the SQLite tables of multipart uploads in one object index. It has no state of its own."""

    def __init__(self, state: SqliteState, index: IndexTables, buckets: Buckets, weight_max: int) -> None:
        self._state = state
        self._index = index
        self._buckets = buckets
        self._weight_max = weight_max

    # --- reading ----------------------------------------------------------------------------------------------

    def find(self, bucket: BucketFacts, key: str, upload_id: str) -> OpenUpload | None:
        row = self._row(_FIND, bucket.number, _encoded(key), upload_id)
        return None if row is None else _upload(row)

    def each(self, bucket: BucketFacts, after: tuple[str, str] = ("", "")) -> Generator[OpenUpload]:
        """Yield the uploads after this key and id, in that order. Close it before the index changes."""
        with closing(self._rows(_EACH, bucket.number, _encoded(after[0]), after[1])) as rows:
            yield from map(_upload, rows)

    def totals(self, bucket: BucketFacts) -> tuple[int, int, int]:
        """Return the number of a bucket's uploads, the number of their parts, and their size in bytes."""
        uploads, parts, size_bytes = self._row(_TOTALS, bucket.number) or (0, 0, 0)
        return uploads, parts, size_bytes

    def parts(self, bucket: BucketFacts, upload_id: str, *, after: int = 0, limit: int) -> list[Part]:
        rows = self._rows(_PARTS, bucket.number, upload_id, after, limit)
        return [Part(number, decode_record(record, StoredObject)) for number, record in rows]

    def part(self, bucket: BucketFacts, upload_id: str, number: int) -> StoredObject | None:
        found = self.parts(bucket, upload_id, after=number - 1, limit=1)
        return found[0].stored if found and found[0].number == number else None

    def all_parts(
        self, bucket: BucketFacts, *, after: PartPosition, limit: int
    ) -> list[tuple[PartPosition, StoredObject]]:
        """Return the next parts of all uploads in a bucket, ordered by their places."""
        key, upload_id, number = after
        parts = self.parts(bucket, upload_id, after=number, limit=limit)
        found = [((key, upload_id, part.number), part.stored) for part in parts]
        with closing(self.each(bucket, (key, upload_id))) as uploads:
            for upload in uploads:
                if len(found) == limit:
                    break
                parts = self.parts(bucket, upload.upload_id, limit=limit - len(found)) if upload.parts else []
                found += [((upload.start.key, upload.upload_id, part.number), part.stored) for part in parts]
        return found

    def completed(self, bucket: BucketFacts, key: str, upload_id: str) -> tuple[str, int] | None:
        """Return the ETag and version number of the object that a recent upload became."""
        row = self._row(_COMPLETED, bucket.number, upload_id, _encoded(key))
        return None if row is None else (row[0], row[1])

    def _row(self, statement: str, *bindings: Value) -> tuple[Any, ...] | None:
        return self._state.row(statement, bindings) if self._index.has_uploads else None

    def _rows(self, statement: str, *bindings: Value) -> Generator[tuple[Any, ...]]:
        if self._index.has_uploads:
            yield from self._state.rows(statement, bindings)

    # --- applying entries -------------------------------------------------------------------------------------

    def run(self, change: ChangeUpload, context: Context) -> Result:
        """Apply one entry. A refused entry changes nothing."""
        try:
            entry: object = UPLOADS.decode(change.entry)
        except ProtocolError as error:
            return refused("unreadable", "this entry about an upload cannot be read", str(error))
        assert isinstance(entry, UploadEntry), "the codec has no other messages"
        bucket = self._buckets.find(change.bucket)
        if bucket is None or bucket.bucket_id != change.bucket_id:
            return no_bucket(change.bucket)
        if isinstance(entry, StartUpload):
            return self._start(bucket, entry, context)
        upload = self.find(bucket, entry.key, entry.upload_id)
        if upload is None:
            return no_upload()
        match entry:
            case PutPart():
                return self._put_part(bucket, upload, entry, context)
            case ReencryptPart():
                return self._reencrypt_part(bucket, upload, entry)
            case CompleteUpload():
                return self._complete(bucket, upload, entry, context)
            case AbortUpload():
                self._drop(bucket, upload)
                return done()

    def clear(self, bucket: BucketFacts) -> BucketFacts:
        """Delete the uploads of an empty bucket that is being removed, and return the bucket as it is then."""
        generations = {generation: -count for generation, count in self._rows(_GENERATIONS, bucket.number)}
        for statement in _CLEAR:
            self._state.run(statement, (bucket.number,))
        return self._buckets.count_parts(bucket, -bucket.size_bytes, -bucket.weight, generations)

    def _start(self, bucket: BucketFacts, entry: StartUpload, context: Context) -> Result:
        if why := key_problem(entry.key):
            return usage("invalid object key", why)
        if self.totals(bucket)[0] >= UPLOADS_MAX:
            return _too_many("incomplete uploads", UPLOADS_MAX)
        weight = _weight_of(entry)
        if self._buckets.weight + weight > self._weight_max:
            return too_many(self._weight_max)
        if not self._index.has_uploads:
            for statement in _CREATE:
                self._state.run(statement)
        upload_id = f"{context.index:012x}{entry.nonce}"
        position = bucket.number, _encoded(entry.key), upload_id
        self._state.run(_START, (*position, change_time_ms(bucket, context), UPLOADS.encode(entry)))
        self._buckets.count_parts(bucket, 0, weight, {})
        return done(upload_id)

    def _put_part(self, bucket: BucketFacts, upload: OpenUpload, entry: PutPart, context: Context) -> Result:
        if not 1 <= entry.number <= PART_NUMBER_MAX:
            return usage("invalid part number", f"it must be 1 to {PART_NUMBER_MAX}")
        if why := _part_problem(bucket, entry.content):
            return usage("invalid part", why)
        old = self.part(bucket, upload.upload_id, entry.number)
        if old is None and self.totals(bucket)[1] >= BUCKET_PARTS_MAX:
            return _too_many("parts of incomplete uploads", BUCKET_PARTS_MAX)
        if is_over_quota(bucket.quota_bytes, bucket.size_bytes, old, entry.content.size_bytes):
            return over_quota(bucket.name, bucket.quota_bytes)
        new = StoredObject("", entry.etag, "", entry.fields, entry.content, change_time_ms(bucket, context))
        grown = weight_of(new) - weight_of(old)
        if grown > 0 and self._buckets.weight + grown > self._weight_max:
            return too_many(self._weight_max)
        return self._write_part(bucket, upload, entry.number, old, new)

    def _reencrypt_part(self, bucket: BucketFacts, upload: OpenUpload, entry: ReencryptPart) -> Result:
        is_number = 1 <= entry.number <= PART_NUMBER_MAX
        old = self.part(bucket, upload.upload_id, entry.number) if is_number else None
        if old is None or old.content != entry.before:
            return _parts_changed()
        if why := _part_problem(bucket, entry.now):
            return usage("invalid part", why)
        return self._write_part(bucket, upload, entry.number, old, replace(old, content=entry.now))

    def _write_part(
        self, bucket: BucketFacts, upload: OpenUpload, number: int, old: StoredObject | None, new: StoredObject
    ) -> Result:
        grown_bytes, generations = new.content.size_bytes, {new.content.generation: 1}
        counts = new.content.generation, weight_of(new)
        self._state.run(_PUT_PART, (bucket.number, upload.upload_id, number, *counts, INDEX.encode(new)))
        if old is not None:
            grown_bytes -= old.content.size_bytes
            generations[old.content.generation] = generations.get(old.content.generation, 0) - 1
        position = bucket.number, _encoded(upload.start.key), upload.upload_id
        self._state.run(_GROW, (int(old is None), grown_bytes, *position))
        self._buckets.count_parts(bucket, grown_bytes, weight_of(new) - weight_of(old), generations)
        return done(new.etag)

    def _complete(self, bucket: BucketFacts, upload: OpenUpload, entry: CompleteUpload, context: Context) -> Result:
        """Complete an upload. No limit applies, because the object takes no more room than its parts took."""
        if entry.revision not in (ANY_REVISION, upload.revision):
            return _parts_changed()
        if why := _part_problem(bucket, entry.content):
            return usage("invalid object", why)
        known = self._index.find(bucket, entry.key)
        if unmet := unmet_condition(known, entry.if_match, entry.if_none_match):
            return unmet
        bucket, start = self._drop(bucket, upload), upload.start
        stored = StoredObject(
            entry.key, entry.etag, start.content_type, start.fields, entry.content, change_time_ms(bucket, context)
        )
        version = next_version(bucket.settings, context.index)
        position = bucket.number, context.index, upload.upload_id, _encoded(entry.key)
        self._state.run(_REMEMBER, (*position, entry.etag, version))
        self._state.run(_FORGET, (bucket.number, COMPLETED_KEPT))
        return self._index.add(bucket, known, stored, context, has_room=True)

    def _drop(self, bucket: BucketFacts, upload: OpenUpload) -> BucketFacts:
        """Delete an upload and its parts, without decoding thousands of them. Return the bucket as it is then."""
        totals = list(self._rows(_PART_TOTALS, bucket.number, upload.upload_id))
        self._state.run(_DELETE_PARTS, (bucket.number, upload.upload_id))
        self._state.run(_DELETE, (bucket.number, _encoded(upload.start.key), upload.upload_id))
        weight = _weight_of(upload.start) + sum(weight for *_, weight in totals)
        generations = {generation: -count for generation, count, _ in totals}
        return self._buckets.count_parts(bucket, -upload.size_bytes, -weight, generations)


def _upload(row: tuple[Any, ...]) -> OpenUpload:
    upload_id, created_ms, parts, size_bytes, revision, record = row
    return OpenUpload(upload_id, created_ms, parts, size_bytes, revision, decode_record(record, StartUpload, UPLOADS))


def _weight_of(start: StartUpload) -> int:
    fields = sum(len(name) + len(value) for name, value in start.fields)
    return OBJECT_OVERHEAD_BYTES + len(start.key) + len(start.content_type) + fields


def _part_problem(bucket: BucketFacts, content: Content) -> str:
    return "it must be stored in chunks" if content.depth == INLINE else content_problem(bucket, content)


def _encoded(key: str) -> bytes:
    return key.encode(errors="surrogatepass")
