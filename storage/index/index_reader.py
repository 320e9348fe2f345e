"""Read-only queries on the replicated index of buckets and objects. `storage.index.index_tables` adds writes."""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from contextlib import closing
from functools import cached_property
from itertools import islice
from typing import TYPE_CHECKING

from consensus.fsm.sqlite_state import SqliteState
from mesh.errors import MissingError
from storage.index.index_buckets import BucketFacts, Buckets
from storage.index.index_entries import StoredObject, Version, VersionRecord
from storage.index.index_expiry import OLD_KEPT_MAX, is_due
from storage.index.index_objects import ObjectTables, Page
from storage.index.index_rules import is_old_copy, is_system_bucket

if TYPE_CHECKING:
    from storage.index.index_old_copies import OldCopyTables
    from storage.index.index_shares import ShareTables


class IndexReader:
    def __init__(self, state: SqliteState) -> None:
        self._state = state
        self._buckets = Buckets(state)
        self._objects = ObjectTables(state)
        self._had_history_at: int | None = None  # a generation of the state

    def bucket(self, name: str, *, or_removed: bool = False) -> BucketFacts | None:
        """Return the bucket of this name, or None. A removed bucket stays while it has old copies."""
        return self._buckets.find(name, or_removed=or_removed)

    def known_bucket(self, name: str) -> BucketFacts:
        """Return the bucket of this name. Raises MissingError if there is none."""
        bucket = self.bucket(name)
        if bucket is None:
            raise MissingError(f"no bucket {name!r}", hint="see `freecloud storage buckets`", code="bucket.missing")
        return bucket

    def buckets(self, *, or_removed: bool = False) -> Iterator[BucketFacts]:
        """Yield all buckets by name, as of the start of this batch. Finish before any change."""
        return (bucket for bucket in self._buckets.each() if or_removed or not bucket.removed_ms)

    def find(self, bucket: BucketFacts, key: str) -> StoredObject | None:
        """Return the object with this key, or None."""
        return self._objects.find(bucket, key)

    def find_version(self, bucket: BucketFacts, key: str, number: int | None) -> tuple[VersionRecord, int] | None:
        """Return the record and number of a version. The number None selects the null version."""
        return self._objects.find_version(bucket, key, number)

    def find_kept(self, bucket: BucketFacts, key: str, number: int | None) -> tuple[VersionRecord, int] | None:
        """Like `find_version`, but also find old copies. S3 and share links must not use it."""
        if number is None or not is_old_copy(number):
            return self.find_version(bucket, key, number)
        record = self.old_copies.find(bucket, key, number) if bucket.old_copies.count else None
        return None if record is None else (record, number)

    def is_due(self, bucket: BucketFacts, key: str, number: int, now_ms: int, *, kept: int = OLD_KEPT_MAX) -> bool:
        """Return whether a version has expired under the bucket's rules.

        Args:
            kept: The number of later old versions that have content. The scan knows it. Applying an entry counts
                delete markers too, as every release must, so it refuses nothing that the scan has chosen.
        """
        found = self._objects.find_version(bucket, key, number)
        if found is None:
            return False
        following, newer = self._objects.newer(bucket, key, number, limit=OLD_KEPT_MAX + 1)
        is_alone = not newer and not self._objects.has_older(bucket, key, number)
        return is_due(bucket.settings.expiry, found[0], following, min(newer, kept + 1), now_ms, is_alone=is_alone)

    def list_page(
        self, bucket: BucketFacts, *, prefix: str = "", delimiter: str = "", after: str = "", limit: int
    ) -> Page:
        """List up to `limit` objects and common prefixes. Inline objects are returned without their data.

        Args:
            bucket: The bucket to list.
            prefix: List only keys with this prefix.
            delimiter: Keys that contain it after the prefix are grouped into a common prefix. It must not be U+10FFFF.
            after: List only keys and prefixes after this one.
            limit: At most `KEYS_MAX`, so that the event loop is not blocked for longer than a heartbeat.
        """
        return self._objects.list_page(bucket, prefix=prefix, delimiter=delimiter, after=after, limit=limit)

    def versions(
        self, bucket: BucketFacts, *, prefix: str = "", after: tuple[str, int] = ("", 0), limit: int
    ) -> list[Version]:
        """List up to `limit` current and old versions by key, later ones first.

        Args:
            bucket: The bucket to list.
            prefix: List only keys with this prefix.
            after: List only versions after the one with this key and number.
            limit: As for `list_page`.
        """
        return self._objects.versions(bucket, prefix=prefix, after=after, limit=limit)

    def kept_versions(
        self, bucket: BucketFacts, *, prefix: str = "", after: tuple[str, int] = ("", 0), limit: int
    ) -> list[Version]:
        """Like `versions`, but each key's old copies follow its versions. S3 and share links must not use it."""
        versions = self.versions(bucket, prefix=prefix, after=after, limit=limit)
        if not bucket.old_copies.count:
            return versions
        with closing(self.old_copies.each(bucket, prefix, after)) as copies:
            return list(islice(heapq.merge(versions, copies, key=lambda each: each.record.key), limit))

    def all_versions(
        self, *, after: tuple[str, str, int] = ("", "", 0), limit: int
    ) -> list[tuple[BucketFacts, Version]]:
        """List the versions and old copies of all buckets, removed ones too, by name. `after` starts with the name.

        A full scan, such as the garbage collector's, yields to other tasks between calls. It misses no surviving
        version, because an old version keeps its position in this order, and an old copy moves to a later one.
        """
        name, key, number = after
        found: list[tuple[BucketFacts, Version]] = []
        with closing(self._buckets.each(name)) as buckets:
            for bucket in buckets:
                behind = (key, number) if bucket.name == name else ("", 0)
                page = self.kept_versions(bucket, after=behind, limit=limit - len(found))
                found += [(bucket, each) for each in page]
                if len(found) == limit:
                    break
        return found

    @property
    def weight(self) -> int:
        """The part of `weight_max` that is in use."""
        return self._buckets.weight

    @property
    def has_history(self) -> bool:
        """Whether the index has the tables for old copies and marks."""
        generation = self._state.generation
        if self._had_history_at != generation and self._state.row("SELECT 1 FROM sqlite_schema WHERE name = 'marks'"):
            self._had_history_at = generation
        return self._had_history_at == generation

    def keeps_old_copies(self, bucket: BucketFacts) -> bool:
        return bucket.old_copies.is_on and not is_system_bucket(bucket.name) and self.has_history

    @cached_property
    def old_copies(self) -> OldCopyTables:
        """The old copies and marks. Ask `has_history` first."""
        from storage.index.index_old_copies import OldCopyTables

        return OldCopyTables(self._state, self._buckets)

    @property
    def has_shares(self) -> bool:
        """Whether the index has ever had a share link, and so has the table for them."""
        return self._state.row("SELECT 1 FROM sqlite_schema WHERE name = 'shares'") is not None

    @property
    def shares(self) -> ShareTables:
        from storage.index.index_shares import ShareTables

        return ShareTables(self._state, self)

    @property
    def has_uploads(self) -> bool:
        """Whether the index has ever had a multipart upload, and so has the tables for them."""
        return self._state.row("SELECT 1 FROM sqlite_schema WHERE name = 'uploads'") is not None
