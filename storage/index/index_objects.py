"""The object index's two tables of objects: current versions, and old versions in versioned buckets.

The tables are separate so that unversioned buckets pay nothing for versioning. A delete marker is always in the table
of old versions, even if it is the newest. A version keeps its number when it moves between the tables.
"""

from __future__ import annotations

import heapq
from collections.abc import Generator
from contextlib import closing
from itertools import chain, islice

from consensus.fsm.sqlite_state import SqliteState, Value
from mesh.dataclass import dataclass
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import (
    INDEX,
    INLINE,
    Content,
    DeleteMarker,
    StoredObject,
    Version,
    VersionRecord,
    decode_record,
)
from storage.index.index_rules import is_null_version

NUMBER_MAX = 2**63 - 1
"""The largest integer that SQLite stores."""

CREATE_OBJECTS = (
    """CREATE TABLE objects (
        bucket INTEGER NOT NULL, key BLOB NOT NULL, record BLOB NOT NULL, PRIMARY KEY (bucket, key)
    ) STRICT, WITHOUT ROWID""",
)
"""`INDEX` encodes the records. Keys are UTF-8, whose byte order equals code point order."""

CREATE_VERSIONS = (
    "ALTER TABLE objects ADD COLUMN version INTEGER NOT NULL DEFAULT 0",
    """CREATE TABLE versions (
        bucket INTEGER NOT NULL, key BLOB NOT NULL, record BLOB NOT NULL, version INTEGER NOT NULL,
        PRIMARY KEY (bucket, key, version DESC)) STRICT, WITHOUT ROWID""",
    "CREATE UNIQUE INDEX nameless_versions ON versions (bucket, key) WHERE version % 2 = 0",
)

CREATE_INLINE = (
    "ALTER TABLE objects ADD COLUMN within BLOB NOT NULL DEFAULT x''",
    "ALTER TABLE versions ADD COLUMN within BLOB NOT NULL DEFAULT x''",
)
"""The data of inline objects. It is in the last column instead of the record, so that listings do not read it."""

_FIND = "SELECT record, version, within FROM objects WHERE bucket = ? AND key = ?"
_PUT = """INSERT INTO objects VALUES (?, ?, ?, ?, ?)
    ON CONFLICT DO UPDATE SET record = excluded.record, version = excluded.version, within = excluded.within"""
_DELETE = "DELETE FROM objects WHERE bucket = ? AND key = ?"
_LIST = "SELECT key, record FROM objects WHERE bucket = ? AND key >= ? AND key < ? ORDER BY key"

_FIND_OLD = "SELECT record, version, within FROM versions WHERE bucket = ? AND key = ? AND version = ?"
_FIND_NULL = "SELECT record, version, within FROM versions WHERE bucket = ? AND key = ? AND version % 2 = 0"
_FIND_LAST = "SELECT record, version, within FROM versions WHERE bucket = ? AND key = ? ORDER BY version DESC LIMIT 1"
_NEXT = "SELECT record FROM versions WHERE bucket = ? AND key = ? AND version > ? ORDER BY version LIMIT 1"
_NEXT_NUMBER = "SELECT version FROM versions WHERE bucket = ? AND key = ? AND version > ? ORDER BY version LIMIT 1"
_NEWER = "SELECT count(*) FROM (SELECT 1 FROM versions WHERE bucket = ? AND key = ? AND version > ? LIMIT ?)"
_OLDER = "SELECT 1 FROM versions WHERE bucket = ? AND key = ? AND version < ? LIMIT 1"
_PUT_OLD = "INSERT INTO versions VALUES (?, ?, ?, ?, ?)"
_DELETE_NULL = "DELETE FROM versions WHERE bucket = ? AND key = ? AND version % 2 = 0"
_KEEP = "INSERT INTO versions SELECT bucket, key, record, version, within FROM objects WHERE bucket = ? AND key = ?"

_DELETE_VERSION = tuple(
    f"DELETE FROM {table} WHERE bucket = ? AND key = ? AND version = ?"  # noqa: S608  # constants of this file
    for table in ("objects", "versions")
)
_REWRITE = tuple(
    f"UPDATE {table} SET record = ?, within = ? WHERE bucket = ? AND key = ? AND version = ?"  # noqa: S608  # so are these
    for table in ("objects", "versions")
)

_EACH_NEWEST = (
    "SELECT key, version, record, within, 1 FROM objects WHERE bucket = ? AND key >= ? AND key < ? ORDER BY key"
)
_EACH_OF_ONE = """SELECT key, version, record, within, 0 FROM versions WHERE bucket = ? AND key = ? AND version < ?
    ORDER BY version DESC"""
_EACH_OLD = """SELECT key, version, record, within, 0 FROM versions WHERE bucket = ? AND key > ? AND key < ?
    ORDER BY key, version DESC"""
CACHED_MAX = 128
"""The number of cached objects, of at most 8 KiB each. An upload reads its object back, and few others are hot."""

_END = b"\xff"
"""Sorts after all keys, because no UTF-8 character starts with this byte."""


@dataclass(frozen=True, slots=True)
class Page:
    """One page of a bucket listing, in key order."""

    objects: tuple[StoredObject, ...]
    prefixes: tuple[str, ...]  # common prefixes, including the delimiter; each stands for one or more keys
    after: str  # the cursor of the next page; "" on the last page


class ObjectTables:
    """The tables of current objects and old versions. The caller must update the bucket's usage counters."""

    def __init__(self, state: SqliteState) -> None:
        self._state = state
        self._cache: dict[tuple[int, str], tuple[VersionRecord, int]] = {}  # by bucket and key, the oldest first
        self._known_at = state.generation
        state.on_close(self._cache.clear)

    def find(self, bucket: BucketFacts, key: str) -> StoredObject | None:
        """Return the object with this key, or None."""
        stored, _ = self.newest(bucket, key) or (None, 0)
        assert not isinstance(stored, DeleteMarker), "such lie among the old versions"
        return stored

    def newest(self, bucket: BucketFacts, key: str) -> tuple[VersionRecord, int] | None:
        """Return the object with this key and its version number, or None."""
        self._drop_stale_cache()
        found = self._cache.get((bucket.number, key))
        if found is None and (row := self._state.row(_FIND, (bucket.number, encode_key(key)))) is not None:
            found = _numbered(row)
            self._add_to_cache(bucket, key, found)
        return found

    def _add_to_cache(self, bucket: BucketFacts, key: str, found: tuple[VersionRecord, int]) -> None:
        if len(self._cache) >= CACHED_MAX:
            del self._cache[next(iter(self._cache))]
        self._cache[bucket.number, key] = found

    def _drop_stale_cache(self) -> None:
        if self._known_at != self._state.generation:
            self._cache.clear()
            self._known_at = self._state.generation

    def _evict(self, bucket: BucketFacts, key: str) -> None:
        """Drop an object from the cache before it changes."""
        self._drop_stale_cache()
        self._cache.pop((bucket.number, key), None)

    def find_version(self, bucket: BucketFacts, key: str, number: int | None) -> tuple[VersionRecord, int] | None:
        """Return the record and number of a version. The number None selects the null version."""
        position, now = (bucket.number, encode_key(key)), self.newest(bucket, key)
        if now is not None and (is_null_version(now[1]) if number is None else now[1] == number):
            return now
        if not bucket.old_versions:
            return None
        query = (_FIND_NULL, position) if number is None else (_FIND_OLD, (*position, number))
        row = self._state.row(*query)
        return None if row is None else _numbered(row)

    def newer(self, bucket: BucketFacts, key: str, number: int, *, limit: int) -> tuple[VersionRecord | None, int]:
        """Return the version that follows this one, and the number of later versions, counted up to `limit`."""
        position = bucket.number, encode_key(key), number
        following, counted = self._state.row(_NEXT, position), self._state.row(_NEWER, (*position, limit))
        assert counted is not None and isinstance(counted[0], int), "a count is a number"
        newest = self.newest(bucket, key)
        if newest is None or newest[1] <= number:
            return None if following is None else decode_version(following[0]), counted[0]
        return newest[0] if following is None else decode_version(following[0]), min(counted[0] + 1, limit)

    def next_number(self, bucket: BucketFacts, key: str, number: int) -> int:
        """Return the number of the version that follows this one, or `NUMBER_MAX` if it is the newest."""
        if (row := self._state.row(_NEXT_NUMBER, (bucket.number, encode_key(key), number))) is not None:
            assert isinstance(row[0], int), "the table is STRICT"
            return row[0]
        newest = self.newest(bucket, key)
        return newest[1] if newest is not None and newest[1] > number else NUMBER_MAX

    def has_older(self, bucket: BucketFacts, key: str, number: int) -> bool:
        """Return whether the key has an earlier version than this one."""
        return self._state.row(_OLDER, (bucket.number, encode_key(key), number)) is not None

    # --- changing ---------------------------------------------------------------------------------------------

    def put(self, bucket: BucketFacts, stored: StoredObject, number: int) -> None:
        """Make this the current object, overwriting the previous one."""
        encoded, inline = encode_version(stored)
        self._evict(bucket, stored.key)
        self._state.run(_PUT, (bucket.number, encode_key(stored.key), encoded, number, inline))
        self._add_to_cache(bucket, stored.key, (stored, number))

    def delete(self, bucket: BucketFacts, key: str) -> None:
        """Delete the current object's row."""
        self._evict(bucket, key)
        self._state.run(_DELETE, (bucket.number, encode_key(key)))

    def archive(self, bucket: BucketFacts, key: str) -> None:
        """Copy the current object, if any, to the old versions. The caller then replaces or deletes it."""
        self._state.run(_KEEP, (bucket.number, encode_key(key)))

    def put_old(self, bucket: BucketFacts, record: VersionRecord, number: int) -> None:
        """Add an old version."""
        encoded, inline = encode_version(record)
        self._state.run(_PUT_OLD, (bucket.number, encode_key(record.key), encoded, number, inline))

    def delete_null_version(self, bucket: BucketFacts, key: str) -> None:
        """Delete the null version from the old versions."""
        self._state.run(_DELETE_NULL, (bucket.number, encode_key(key)))

    def delete_version(self, bucket: BucketFacts, key: str, number: int) -> None:
        """Delete a version, whether it is current or old."""
        self._evict(bucket, key)
        for statement in _DELETE_VERSION:
            self._state.run(statement, (bucket.number, encode_key(key), number))

    def rewrite(self, bucket: BucketFacts, stored: StoredObject, number: int) -> None:
        """Replace the record of a version, whether it is current or old."""
        self._evict(bucket, stored.key)
        for statement in _REWRITE:
            self._state.run(statement, (*encode_version(stored), bucket.number, encode_key(stored.key), number))

    def promote_latest(self, bucket: BucketFacts, key: str) -> bool:
        """Make the latest old version current, for a key without an object. Return False if none can be."""
        row = self._state.row(_FIND_LAST, (bucket.number, encode_key(key)))
        record, number = (None, 0) if row is None else _numbered(row)
        if not isinstance(record, StoredObject):
            return False
        self.delete_version(bucket, key, number)
        self.put(bucket, record, number)
        return True

    # --- listing -----------------------------------------------------------------------------------------------

    def list_page(
        self, bucket: BucketFacts, *, prefix: str = "", delimiter: str = "", after: str = "", limit: int
    ) -> Page:
        """See `IndexTables.list_page`."""
        found: list[StoredObject] = []
        prefixes: list[str] = []
        last = after
        first = encode_key(prefix) if after < prefix else encode_key(after) + b"\0"
        if delimiter and after.endswith(delimiter) and after.startswith(prefix) and len(after) > len(prefix):
            first = _prefix_end(encode_key(after))
        end = _prefix_end(encode_key(prefix)) if prefix else _END
        while True:
            with closing(self._state.rows(_LIST, (bucket.number, first, end))) as rows:
                for packed, encoded in rows:
                    if len(found) + len(prefixes) == limit:
                        return Page(tuple(found), tuple(prefixes), last)
                    key = _text(packed)
                    cut = key.find(delimiter, len(prefix)) if delimiter else -1
                    if cut >= 0:
                        last = key[: cut + len(delimiter)]
                        prefixes.append(last)
                        break
                    found.append(decode_record(encoded, StoredObject))
                    last = key
                else:
                    return Page(tuple(found), tuple(prefixes), "")
            first = _prefix_end(encode_key(last))

    def versions(self, bucket: BucketFacts, *, prefix: str, after: tuple[str, int], limit: int) -> list[Version]:
        """See `IndexTables.versions`."""
        first, below, end = key_range(prefix, after)
        if first >= end:
            return []
        with closing(self._each(bucket.number, first, end, below)) as found:
            return list(islice(found, limit))

    def _each(self, bucket: int, first: bytes, end: bytes, below: int) -> Generator[Version]:
        """Yield the versions of the keys from `first` to before `end`; for `first`, only those under `below`."""
        last: Value = None if below == NUMBER_MAX else first
        with (
            closing(self._state.rows(_EACH_NEWEST, (bucket, first, end))) as newest,
            closing(self._state.rows(_EACH_OF_ONE, (bucket, first, below))) as of_one,
            closing(self._state.rows(_EACH_OLD, (bucket, first, end))) as old,
        ):
            for key, number, encoded, inline, is_object in heapq.merge(newest, chain(of_one, old), key=_sort_key):
                assert isinstance(number, int), "the table is STRICT"
                if key != first or number < below:
                    yield Version(number, bool(is_object) or key != last, decode_version(encoded, inline))
                    last = key


def key_range(prefix: str, after: tuple[str, int]) -> tuple[bytes, int, bytes]:
    """Return the first key of a listing of versions, the number below which it continues there, and its end."""
    key, number = after
    end = _prefix_end(encode_key(prefix)) if prefix else _END
    if key < prefix or not key:
        return encode_key(prefix), NUMBER_MAX, end
    return encode_key(key), number, end


def _numbered(row: tuple[Value, ...]) -> tuple[VersionRecord, int]:
    encoded, number, inline = row
    assert isinstance(number, int), "the table is STRICT"
    return decode_version(encoded, inline), number


def decode_version(encoded: Value, inline: Value = b"") -> VersionRecord:
    """Decode a version's record. An inline object lacks its data unless `inline` is given."""
    record: object = decode_record(encoded, object)
    assert isinstance(record, StoredObject | DeleteMarker), "nothing else is written there"
    if inline and isinstance(record, StoredObject):
        assert isinstance(inline, bytes), "the table is STRICT"
        return _with_refs(record, inline)
    return record


def encode_version(record: VersionRecord) -> tuple[bytes, bytes]:
    """Return a version's encoded record, and its data if that is stored inline."""
    if not isinstance(record, StoredObject) or record.content.depth != INLINE:
        return INDEX.encode(record), b""
    return INDEX.encode(_with_refs(record, b"")), record.content.refs


def _with_refs(stored: StoredObject, refs: bytes) -> StoredObject:
    """Replace an object's references. This runs for each inline object, and is three times as fast as `replace`."""
    content = Content(stored.content.size_bytes, stored.content.depth, refs, stored.content.generation)
    metadata = stored.key, stored.etag, stored.content_type, stored.fields
    return StoredObject(*metadata, content, stored.modified_ms)


def _sort_key(row: tuple[Value, ...]) -> tuple[bytes, int]:
    """Return the sort key of a row: by key, and then later versions first."""
    key, number, *_ = row
    assert isinstance(key, bytes) and isinstance(number, int), "the table is STRICT"
    return key, -number


def encode_key(key: str) -> bytes:
    """Encode a key for storage and ordering. A key that is looked up may contain a lone surrogate."""
    return key.encode(errors="surrogatepass")


def _text(key: Value) -> str:
    assert isinstance(key, bytes), "the table is STRICT"
    return key.decode()


def _prefix_end(start: bytes) -> bytes:
    """Return the first bytes after all with the prefix `start`. UTF-8 has no 0xff, so this cannot overflow."""
    return start[:-1] + bytes((start[-1] + 1,))
