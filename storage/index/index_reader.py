"""Read-only queries on the replicated index of buckets and objects. `storage.index.index_tables` adds writes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

from consensus.fsm.sqlite_state import SqliteState
from mesh.errors import MissingError
from storage.index.index_buckets import BucketFacts, Buckets
from storage.index.index_entries import Past, StoredObject, Version
from storage.index.index_expiry import OLD_KEPT_MAX, is_due
from storage.index.index_objects import ObjectTables, Page


class IndexReader:
    def __init__(self, state: SqliteState) -> None:
        self._state = state
        self._buckets = Buckets(state)
        self._objects = ObjectTables(state)

    def bucket(self, name: str) -> BucketFacts | None:
        """The bucket of this name."""
        return self._buckets.find(name)

    def known_bucket(self, name: str) -> BucketFacts:
        """The same; raises MissingError if there is none."""
        bucket = self.bucket(name)
        if bucket is None:
            raise MissingError(f"no bucket {name!r}", hint="see `freecloud storage buckets`", code="bucket.missing")
        return bucket

    def buckets(self) -> Iterator[BucketFacts]:
        """All of them, by name, as they were before this batch. To be used up before anything changes."""
        return self._buckets.each()

    def find(self, bucket: BucketFacts, key: str) -> StoredObject | None:
        """The object of this key."""
        return self._objects.find(bucket, key)

    def find_version(self, bucket: BucketFacts, key: str, number: int | None) -> tuple[Past, int] | None:
        """The version of this number, or the nameless one; what it is, and its number."""
        return self._objects.find_version(bucket, key, number)

    def is_due(self, bucket: BucketFacts, key: str, number: int, now_ms: int) -> bool:
        """Whether the bucket wants this version removed by now."""
        found = self._objects.find_version(bucket, key, number)
        if found is None:
            return False
        following, newer = self._objects.newer(bucket, key, number, limit=OLD_KEPT_MAX + 1)
        is_alone = not newer and not self._objects.has_older(bucket, key, number)
        return is_due(bucket.settings.expiry, found[0], following, newer, now_ms, is_alone=is_alone)

    def list_page(
        self, bucket: BucketFacts, *, prefix: str = "", delimiter: str = "", after: str = "", limit: int
    ) -> Page:
        """Up to `limit` objects and prefixes; small objects come without their bytes.

        Args:
            bucket: In which.
            prefix: Only keys that begin so.
            delimiter: Keys that have it behind the prefix are told as one, up to it; "" tells each. Not U+10FFFF.
            after: Only keys, and prefixes, behind this.
            limit: At most `KEYS_MAX` hold up the loop for no longer than a heartbeat may take.
        """
        return self._objects.list_page(bucket, prefix=prefix, delimiter=delimiter, after=after, limit=limit)

    def versions(
        self, bucket: BucketFacts, *, prefix: str = "", after: tuple[str, int] = ("", 0), limit: int
    ) -> list[Version]:
        """Up to `limit` versions of objects, what they are now among them; by key, later ones first.

        Args:
            bucket: In which.
            prefix: Only keys that begin so.
            after: Only what comes behind the version of this key and number.
            limit: As for `list_page`.
        """
        return self._objects.versions(bucket, prefix=prefix, after=after, limit=limit)

    def all_versions(
        self, *, after: tuple[str, str, int] = ("", "", 0), limit: int
    ) -> list[tuple[BucketFacts, Version]]:
        """The same for all buckets, by name; `after` begins with the bucket's.

        Whoever looks through all of them, as for the chunks that are in use, lets others work between two calls. He
        misses none that stays: one that becomes an old version keeps its place in this order.
        """
        name, key, number = after
        found: list[tuple[BucketFacts, Version]] = []
        with closing(self._buckets.each(name)) as buckets:
            for bucket in buckets:
                behind = (key, number) if bucket.name == name else ("", 0)
                found += [(bucket, each) for each in self.versions(bucket, after=behind, limit=limit - len(found))]
                if len(found) == limit:
                    break
        return found

    @property
    def weight(self) -> int:
        """The part of `weight_max` that is in use."""
        return self._buckets.weight

    @property
    def has_uploads(self) -> bool:
        """Whether the index has ever had a multipart upload, and so has the tables for them."""
        return self._state.row("SELECT 1 FROM sqlite_schema WHERE name = 'uploads'") is not None
