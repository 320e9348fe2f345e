"""The bucket table of the object index. Usage counters change with each log entry and are written once per batch."""

from __future__ import annotations

from collections.abc import Generator, Mapping
from contextlib import closing
from dataclasses import replace

from consensus.fsm.sqlite_state import SqliteState, Value
from consensus.ledger.ledger_facts import Context
from mesh.dataclass import dataclass
from mesh.levels import GATE
from storage.index.index_entries import (
    INDEX,
    BucketRecord,
    BucketSettings,
    Content,
    OldCopies,
    VersionRecord,
    decode_record,
)
from storage.index.index_rules import SIZE_MAX, size_of, weight_of
from storage.index.key_usage import KeyCounts, added, counted, pack_counts, unpack_counts

CREATE_BUCKETS = (
    """CREATE TABLE buckets (
        number INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, record BLOB NOT NULL, objects INTEGER NOT NULL,
        size_bytes INTEGER NOT NULL, weight INTEGER NOT NULL, sealed BLOB NOT NULL) STRICT""",
)
CREATE_SETTINGS = (
    "ALTER TABLE buckets ADD COLUMN old_versions INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE buckets ADD COLUMN settings BLOB NOT NULL DEFAULT x''",
)
"""Existing records are not rewritten, because rows from an older version must be equal on every node."""

_COLUMNS = "number, record, objects, size_bytes, weight, sealed, old_versions, settings"
_FIND = f"SELECT {_COLUMNS} FROM buckets WHERE name = ?"  # noqa: S608  # a constant of this file
_EACH = f"SELECT {_COLUMNS} FROM buckets WHERE name >= ? ORDER BY name"  # noqa: S608  # so is this
_MAKE = "INSERT INTO buckets (name, record, objects, size_bytes, weight, sealed) VALUES (?, ?, 0, 0, 0, x'')"
_SET = "UPDATE buckets SET record = ?, settings = ? WHERE number = ?"
_SET_RECORD = "UPDATE buckets SET record = ? WHERE number = ?"
_REMOVE = "DELETE FROM buckets WHERE number = ?"
_COUNT = "UPDATE buckets SET objects = ?, size_bytes = ?, weight = ?, sealed = ?, old_versions = ? WHERE number = ?"

UNSET = BucketSettings()

CACHED_MAX = 64
"""The number of cached buckets. Each request looks its bucket up several times."""


@dataclass(frozen=True, slots=True)
class BucketFacts:
    """A bucket's current settings and usage counters."""

    number: int  # the key of its rows in the object tables
    name: str
    bucket_id: str
    created_ms: int
    objects: int
    size_bytes: int  # of all objects' contents, old versions' and incomplete uploads' too
    weight: int  # the size of all their records
    quota_bytes: int  # of the contents; 0: none
    key_counts: KeyCounts
    old_versions: int
    settings: BucketSettings
    min_copies: int  # 1 if an upload may have one copy when there is no room for two; otherwise 2
    old_copies: OldCopies  # they are in `key_counts`, but in no other counter
    key_id: str  # identifies its keys; it differs from `bucket_id` if it took over a removed bucket's old copies
    removed_ms: int  # not 0 if it was removed, and stays only for its old copies

    @property
    def kept_count(self) -> int:
        """The number of its objects, old versions and old copies."""
        return self.objects + self.old_versions + self.old_copies.count


class Buckets:
    """Reads and writes the bucket table. `IndexTables` decides how log entries change it."""

    def __init__(self, state: SqliteState) -> None:
        self._state = state
        self._weight: int | None = None  # None: not added up yet
        self._old_copies_weight = 0  # valid together with `_weight`
        self._has_new_record: set[str] = set()  # among the changed buckets
        self._changed: dict[str, BucketFacts] = {}  # since the batch began
        self._cache: dict[str, BucketFacts] = {}  # cached rows
        self._known_at = state.generation
        state.before_commit(self._write_changed)

    def find(self, name: str, *, or_removed: bool = False) -> BucketFacts | None:
        """Return the bucket of this name, or None."""
        self._drop_stale_cache()
        found = self._changed.get(name) or self._cache.get(name)
        if found is None and (row := self._state.row(_FIND, (name,))) is not None:
            if len(self._cache) >= CACHED_MAX:
                self._cache.clear()
            found = self._cache[name] = _facts(row)
        return None if found is not None and found.removed_ms and not or_removed else found

    def each(self, first: str = "") -> Generator[BucketFacts]:
        """Yield the buckets from the name `first` on, removed ones too, with the counters of the start of this batch.

        Finish before any change.
        """
        with closing(self._state.rows(_EACH, (first,))) as rows:
            yield from map(_facts, rows)

    @property
    def weight(self) -> int:
        """The total size of all records, except old copies."""
        self._drop_stale_cache()
        if self._weight is None:
            assert not self._changed, "the first to change a bucket has asked for the weight before"
            buckets = list(self.each())
            self._weight = sum(bucket.weight for bucket in buckets)
            self._old_copies_weight = sum(bucket.old_copies.weight for bucket in buckets)
        return self._weight

    @property
    def old_copies_weight(self) -> int:
        self._weight = self.weight  # adds up both
        return self._old_copies_weight

    def make(self, name: str, bucket_id: str, created_ms: int, quota_bytes: int) -> None:
        """Create a bucket, whose number is the one after the highest."""
        record = BucketRecord(name, bucket_id, created_ms, quota_bytes, ())
        self._state.run(_MAKE, (name, INDEX.encode(record)))

    def remove(self, bucket: BucketFacts) -> None:
        self._changed.pop(bucket.name, None)
        self._cache.pop(bucket.name, None)
        self._state.run(_REMOVE, (bucket.number,))

    def set(self, bucket: BucketFacts) -> None:
        """Store a bucket's quota and settings."""
        settings = b"" if bucket.settings == UNSET else INDEX.encode(bucket.settings)
        self._state.run(_SET, (_encode_record(bucket), settings, bucket.number))
        self._cache.pop(bucket.name, None)
        if bucket.name in self._changed:
            self._changed[bucket.name] = bucket

    def count(
        self, bucket: BucketFacts, removed: VersionRecord | None, inserted: VersionRecord | None, *, objects: int
    ) -> None:
        """Update the counters after one version was removed, added or both. `objects` is the change in their number."""
        weight = weight_of(inserted) - weight_of(removed)
        self._weight = self.weight + weight
        self._changed[bucket.name] = BucketFacts(  # `replace` takes three times as long
            bucket.number,
            bucket.name,
            bucket.bucket_id,
            bucket.created_ms,
            bucket.objects + objects,
            bucket.size_bytes + size_of(inserted) - size_of(removed),
            bucket.weight + weight,
            bucket.quota_bytes,
            counted(bucket.key_counts, removed, inserted),
            bucket.old_versions + (inserted is not None) - (removed is not None) - objects,
            bucket.settings,
            bucket.min_copies,
            bucket.old_copies,
            bucket.key_id,
            bucket.removed_ms,
        )

    def count_old_copies(self, bucket: BucketFacts, totals: OldCopies, generations: Mapping[int, int]) -> BucketFacts:
        """Set the counters of a bucket's old copies, and return the bucket as it is then."""
        self._old_copies_weight = self.old_copies_weight + totals.weight - bucket.old_copies.weight
        self._changed[bucket.name] = replace(
            bucket, old_copies=totals, key_counts=added(bucket.key_counts, generations)
        )
        self._has_new_record.add(bucket.name)
        return self._changed[bucket.name]

    def count_parts(
        self, bucket: BucketFacts, size_bytes: int, weight: int, generations: Mapping[int, int]
    ) -> BucketFacts:
        """Add these differences for a change of a multipart upload, and return the bucket as it is then."""
        self._weight = self.weight + weight
        size_bytes, weight, key_counts = (
            bucket.size_bytes + size_bytes,
            bucket.weight + weight,
            added(bucket.key_counts, generations),
        )
        self._changed[bucket.name] = replace(bucket, size_bytes=size_bytes, weight=weight, key_counts=key_counts)
        return self._changed[bucket.name]

    def _drop_stale_cache(self) -> None:
        if self._known_at != self._state.generation:
            self._changed.clear()
            self._has_new_record.clear()
            self._cache.clear()
            self._weight, self._known_at = None, self._state.generation

    def _write_changed(self) -> None:
        self._drop_stale_cache()
        rows = [
            (each.objects, each.size_bytes, each.weight, pack_counts(each.key_counts), each.old_versions, each.number)
            for each in self._changed.values()
        ]
        self._state.run_each(_COUNT, rows)
        for bucket in self._changed.values():
            if bucket.name in self._has_new_record:
                self._state.run(_SET_RECORD, (GATE.lifted(_encode_record, bucket), bucket.number))
        self._cache.update(self._changed)
        self._changed.clear()
        self._has_new_record.clear()


def _encode_record(bucket: BucketFacts) -> bytes:
    key_id = "" if bucket.key_id == bucket.bucket_id else bucket.key_id
    named = bucket.name, bucket.bucket_id, bucket.created_ms, bucket.quota_bytes, ()
    return INDEX.encode(BucketRecord(*named, bucket.min_copies, bucket.old_copies, key_id, bucket.removed_ms))


def _facts(row: tuple[Value, ...]) -> BucketFacts:
    number, packed, objects, size_bytes, weight, key_counts, old_versions, settings = row
    record = decode_record(packed, BucketRecord)
    assert isinstance(number, int) and isinstance(objects, int), "the table is STRICT"
    assert isinstance(size_bytes, int) and isinstance(weight, int), "the table is STRICT"
    assert isinstance(key_counts, bytes) and isinstance(old_versions, int), "the table is STRICT"
    return BucketFacts(
        number,
        record.name,
        record.bucket_id,
        record.created_ms,
        objects,
        size_bytes,
        weight,
        record.quota_bytes,
        unpack_counts(key_counts),
        old_versions,
        decode_record(settings, BucketSettings) if settings else UNSET,
        record.min_copies,
        record.old_copies,
        record.key_id or record.bucket_id,
        record.removed_ms,
    )


def change_time_ms(bucket: BucketFacts, context: Context) -> int:
    """Return the timestamp for a change in a bucket. A leader's slow clock must not make new objects look old."""
    return max(context.time_ms, bucket.settings.reached_ms)


def content_problem(bucket: BucketFacts, content: Content) -> str:
    """Return why this content could not be stored or read back, or "" if it could."""
    if content.size_bytes < 0 or bucket.size_bytes + content.size_bytes > SIZE_MAX:
        return f"no bucket holds {content.size_bytes} bytes more"
    if not 0 <= content.generation <= SIZE_MAX:
        return f"no key has the number {content.generation}"
    if len(content.refs) > INDEX.limits.bytes_max:
        return f"its list of chunks has {len(content.refs)} bytes, and may have {INDEX.limits.bytes_max}"
    return ""
