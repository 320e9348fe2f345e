"""Old copies and marks in a bucket's index: their tables and the rules for them. Imported on first use.

An *old copy* is a version that a write or a deletion has discarded. It has a table of its own, so no query for objects
or versions can return one by accident. It counts towards the keys that must be kept, but not towards the quota.

A *mark* names a bucket's state at one place in the log: for each key, the highest version that existed there. A mark is
deleted together with the first version that it needs, so a mark that exists is complete.

`StartHistory` creates the tables, so all replicas begin to keep old copies at the same place in the log.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from contextlib import closing
from dataclasses import replace
from typing import Any

from consensus.fsm.sqlite_state import SqliteState
from consensus.ledger.ledger_facts import Context
from mesh.dataclass import dataclass
from storage.index.index_buckets import BucketFacts, Buckets, change_time_ms
from storage.index.index_entries import Cause, OldCopies, OldCopy, StoredObject, Version, VersionRecord
from storage.index.index_objects import NUMBER_MAX, decode_version, encode_key, encode_version, key_range
from storage.index.index_rules import OLD_COPY_BASE, entry_number, size_of, weight_of

HOUR_MS = 3600 * 1000

KEPT_MS = (7 * 24 + 1) * HOUR_MS
"""The extra hour lets a restore of a week-old mark finish."""

EXPIRED_KEPT_MS = 24 * HOUR_MS

PEAK_FACTOR, SPARE_BYTES, SPARE_WEIGHT = 2, 5 << 30, 16 << 20
"""A bucket's old copies may take twice the most that its files took, plus these amounts of content and of index."""

BRIEF_MS = HOUR_MS
"""A copy that was current for less, lies between two others of its key, and has no mark, is the first to be dropped."""

DROPS_MAX = 64
"""The copies that one write drops to stay within a bound. The next writes drop the rest."""

MARKS_MAX = 1000

_CREATE = (
    """CREATE TABLE old_copies (
        bucket INTEGER NOT NULL, key BLOB NOT NULL, ended INTEGER NOT NULL, began INTEGER NOT NULL,
        rank INTEGER NOT NULL, until_ms INTEGER NOT NULL, ended_ms INTEGER NOT NULL, lasted_ms INTEGER NOT NULL,
        cause TEXT NOT NULL, size_bytes INTEGER NOT NULL, weight INTEGER NOT NULL, generation INTEGER,
        record BLOB NOT NULL, within BLOB NOT NULL, PRIMARY KEY (bucket, key, ended DESC)) STRICT, WITHOUT ROWID""",
    "CREATE INDEX old_copies_to_drop ON old_copies (bucket, rank, until_ms, key, ended DESC)",
    """CREATE TABLE marks (
        bucket INTEGER NOT NULL, number INTEGER NOT NULL, nonce TEXT NOT NULL, PRIMARY KEY (bucket, number)
    ) STRICT, WITHOUT ROWID""",
)
"""`began` is the number that the copy had as a version, and `ended` that of the entry that discarded it."""

_KEEP = "INSERT INTO old_copies VALUES (?, ?, ?, ?, 1, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
_DEMOTE = """UPDATE old_copies AS last SET rank = 0
    WHERE bucket = ?1 AND key = ?2 AND lasted_ms < ?3
    AND ended = (SELECT max(ended) FROM old_copies WHERE bucket = ?1 AND key = ?2)
    AND EXISTS (SELECT 1 FROM old_copies WHERE bucket = ?1 AND key = ?2 AND ended < last.ended)
    AND NOT EXISTS (SELECT 1 FROM marks WHERE bucket = ?1 AND number >= last.began AND number < last.ended)"""
_FIND = "SELECT record, within FROM old_copies WHERE bucket = ? AND key = ? AND ended = ?"
_EACH_OF_ONE = """SELECT ended, began, ended_ms, until_ms, cause, record, within FROM old_copies
    WHERE bucket = ? AND key = ? AND ended < ? ORDER BY ended DESC"""
_EACH = """SELECT ended, began, ended_ms, until_ms, cause, record, within FROM old_copies
    WHERE bucket = ? AND key > ? AND key < ? ORDER BY key, ended DESC"""
_TO_DROP = """SELECT key, ended, size_bytes FROM old_copies INDEXED BY old_copies_to_drop
    WHERE bucket = ? AND rank IN (0, 1) AND until_ms <= ? ORDER BY rank, until_ms, key, ended DESC LIMIT ?"""
_SIZES = "SELECT began, size_bytes, weight, generation FROM old_copies WHERE bucket = ? AND key = ? AND ended = ?"
_DROP = "DELETE FROM old_copies WHERE bucket = ? AND key = ? AND ended = ?"
_REWRITE = """UPDATE old_copies SET record = ?, within = ?, weight = ?, generation = ?
    WHERE bucket = ? AND key = ? AND ended = ?"""

_MARK = "INSERT INTO marks VALUES (?, ?, ?)"
_HAS_MARK = "SELECT 1 FROM marks WHERE bucket = ? AND number = ? AND nonce = ?"
_ANY_MARK = "SELECT 1 FROM marks WHERE bucket = ? AND number >= ? LIMIT 1"
_END_MARKS = "DELETE FROM marks WHERE bucket = ? AND number >= ? AND number < ?"
_PRUNE_MARKS = """DELETE FROM marks WHERE bucket = ?1
    AND number <= (SELECT number FROM marks WHERE bucket = ?1 ORDER BY number DESC LIMIT 1 OFFSET ?2)"""


@dataclass(frozen=True, slots=True)
class Droppable:
    key: str
    number: int
    size_bytes: int


def bytes_bound(bucket: BucketFacts) -> int:
    return PEAK_FACTOR * max(bucket.old_copies.peak_bytes, bucket.size_bytes) + SPARE_BYTES


def weight_bound(bucket: BucketFacts) -> int:
    return PEAK_FACTOR * max(bucket.old_copies.peak_weight, bucket.weight) + SPARE_WEIGHT


def largest_share(buckets: Iterable[BucketFacts], *, of_index: bool = False) -> BucketFacts | None:
    """Return the bucket with the most old copies relative to its own files, which is the first to lose some."""

    def share(bucket: BucketFacts) -> tuple[int, str]:
        kept = bucket.old_copies
        if of_index:
            return (kept.weight << 20) // max(kept.peak_weight, bucket.weight, 1), bucket.name
        return (kept.size_bytes << 20) // max(kept.peak_bytes, bucket.size_bytes, 1), bucket.name

    return max((bucket for bucket in buckets if bucket.old_copies.count), key=share, default=None)


class OldCopyTables:
    """The old copies and marks of one index. Each change takes the bucket as it is now, and updates its counters."""

    def __init__(self, state: SqliteState, buckets: Buckets) -> None:
        self._state = state
        self._buckets = buckets

    # --- reading ----------------------------------------------------------------------------------------------

    def find(self, bucket: BucketFacts, key: str, number: int) -> VersionRecord | None:
        row = self._state.row(_FIND, (bucket.number, encode_key(key), number + OLD_COPY_BASE))
        return None if row is None else decode_version(*row)

    def each(self, bucket: BucketFacts, prefix: str, after: tuple[str, int]) -> Generator[Version]:
        """Yield old copies in the order of `IndexReader.versions`. Close it before the index changes."""
        first, below, end = key_range(prefix, after)
        if first >= end:
            return
        of_one = bucket.number, first, min(below + OLD_COPY_BASE, NUMBER_MAX)
        for query in ((_EACH_OF_ONE, of_one), (_EACH, (bucket.number, first, end))):
            with closing(self._state.rows(*query)) as rows:
                yield from map(_version, rows)

    def to_drop(self, bucket: BucketFacts, *, due_by_ms: int | None = None, limit: int) -> list[Droppable]:
        """List the copies whose time ends by then, the least important first."""
        until_ms = NUMBER_MAX if due_by_ms is None else due_by_ms
        rows: Iterable[tuple[Any, ...]] = self._state.rows(_TO_DROP, (bucket.number, until_ms, limit))
        return [Droppable(key.decode(), ended - OLD_COPY_BASE, size_bytes) for key, ended, size_bytes in rows]

    def has_mark(self, bucket: BucketFacts, number: int, nonce: str) -> bool:
        return self._state.row(_HAS_MARK, (bucket.number, number, nonce)) is not None

    # --- applying entries -------------------------------------------------------------------------------------

    def create(self) -> None:
        for statement in _CREATE:
            self._state.run(statement)

    def mark(self, bucket: BucketFacts, nonce: str, context: Context) -> int:
        number = entry_number(bucket.settings, context.index)
        self._state.run(_MARK, (bucket.number, number, nonce))
        self._state.run(_PRUNE_MARKS, (bucket.number, MARKS_MAX))
        return number

    def end_marks(self, bucket: BucketFacts, first: int = 0, end: int = NUMBER_MAX) -> None:
        """Delete the marks from the number `first` to before `end`, because their state is lost."""
        self._state.run(_END_MARKS, (bucket.number, first, end))

    def keep(self, before: BucketFacts, record: VersionRecord, began: int, cause: Cause, context: Context) -> None:
        """Keep a version that an entry has just discarded. `before` is the bucket as the entry found it."""
        bucket = self._now(before)
        if not isinstance(record, StoredObject) and self._state.row(_ANY_MARK, (bucket.number, began)) is None:
            return  # only a mark can need a delete marker
        place, kept = (bucket.number, encode_key(record.key)), bucket.old_copies
        if kept.count:
            self._state.run(_DEMOTE, (*place, BRIEF_MS))
        ended_ms = max(change_time_ms(bucket, context), record.modified_ms)
        until_ms = ended_ms + (EXPIRED_KEPT_MS if cause is Cause.EXPIRED else KEPT_MS)
        times = until_ms, ended_ms, ended_ms - record.modified_ms
        size_bytes, weight = size_of(record), weight_of(record)
        generation = record.content.generation if isinstance(record, StoredObject) else None
        numbers = entry_number(bucket.settings, context.index), began
        counted = size_bytes, weight, generation
        self._state.run(_KEEP, (*place, *numbers, *times, cause.value, *counted, *encode_version(record)))
        totals = OldCopies(
            kept.is_on,
            kept.count + 1,
            kept.size_bytes + size_bytes,
            kept.weight + weight,
            max(kept.peak_bytes, before.size_bytes),
            max(kept.peak_weight, before.weight),
            kept.dropped_early_ms,
        )
        self._buckets.count_old_copies(bucket, totals, {} if generation is None else {generation: 1})

    def drop(self, bucket: BucketFacts, key: str, number: int, *, early_ms: int = 0) -> BucketFacts | None:
        """Delete an old copy, and return the bucket as it is then; None if there is no such copy.

        Args:
            early_ms: The present time, if the copy goes for lack of room.
        """
        place = bucket.number, encode_key(key), number + OLD_COPY_BASE
        row: tuple[Any, ...] | None = self._state.row(_SIZES, place)
        if row is None:
            return None
        (began, size_bytes, weight, generation), kept = row, bucket.old_copies
        self._state.run(_DROP, place)
        self.end_marks(bucket, began, number + OLD_COPY_BASE)
        left_bytes, left_weight = kept.size_bytes - size_bytes, kept.weight - weight
        totals = OldCopies(
            kept.is_on,
            kept.count - 1,
            left_bytes,
            left_weight,
            min(kept.peak_bytes, bucket.size_bytes + left_bytes),
            min(kept.peak_weight, bucket.weight + left_weight),
            early_ms or kept.dropped_early_ms,
        )
        return self._buckets.count_old_copies(bucket, totals, {} if generation is None else {generation: -1})

    def rewrite(self, bucket: BucketFacts, number: int, old: StoredObject, new: StoredObject) -> None:
        """Point an old copy at its re-encrypted content."""
        place = bucket.number, encode_key(new.key), number + OLD_COPY_BASE
        self._state.run(_REWRITE, (*encode_version(new), weight_of(new), new.content.generation, *place))
        generations = {old.content.generation: -1}
        generations[new.content.generation] = generations.get(new.content.generation, 0) + 1
        totals = replace(bucket.old_copies, weight=bucket.old_copies.weight + weight_of(new) - weight_of(old))
        self._buckets.count_old_copies(bucket, totals, generations)

    def trim(self, before: BucketFacts, context: Context, *, factor: int = 1) -> None:
        """Drop copies while a bucket has more than `factor` times its bound."""
        bucket = self._now(before)
        for _ in range(DROPS_MAX):
            kept = bucket.old_copies
            if kept.size_bytes <= factor * bytes_bound(bucket) and kept.weight <= factor * weight_bound(bucket):
                return
            bucket = self._drop_next(bucket, context)

    def trim_index(self, weight_max: int, context: Context) -> None:
        """Drop copies while they and the other records together exceed the size of an index."""
        if not self._buckets.old_copies_weight or self._buckets.weight + self._buckets.old_copies_weight <= weight_max:
            return
        bucket = largest_share([self._now(each) for each in list(self._buckets.each())], of_index=True)
        assert bucket is not None, "some bucket has the weight"
        for _ in range(DROPS_MAX):
            bucket = self._drop_next(bucket, context)
            if not bucket.old_copies.count or self._buckets.weight + self._buckets.old_copies_weight <= weight_max:
                return

    def _drop_next(self, bucket: BucketFacts, context: Context) -> BucketFacts:
        (copy,) = self.to_drop(bucket, limit=1)
        after = self.drop(bucket, copy.key, copy.number, early_ms=context.time_ms)
        assert after is not None, "it was just listed"
        return after

    def _now(self, bucket: BucketFacts) -> BucketFacts:
        now = self._buckets.find(bucket.name, or_removed=True)
        assert now is not None, "nothing here deletes a bucket"
        return now


def _version(row: tuple[Any, ...]) -> Version:
    ended, began, ended_ms, until_ms, cause, record, within = row
    facts = OldCopy(began, Cause(cause), ended_ms, until_ms)
    return Version(ended - OLD_COPY_BASE, False, decode_version(record, within), facts)
