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
from storage.index.index_entries import INDEX, WITHIN, Content, DeleteMarker, Past, StoredObject, Version, opened
from storage.index.index_rules import is_nameless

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

CREATE_WITHIN = (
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
_FIND_NAMELESS = "SELECT record, version, within FROM versions WHERE bucket = ? AND key = ? AND version % 2 = 0"
_FIND_LAST = "SELECT record, version, within FROM versions WHERE bucket = ? AND key = ? ORDER BY version DESC LIMIT 1"
_NEXT = "SELECT record FROM versions WHERE bucket = ? AND key = ? AND version > ? ORDER BY version LIMIT 1"
_NEWER = "SELECT count(*) FROM (SELECT 1 FROM versions WHERE bucket = ? AND key = ? AND version > ? LIMIT ?)"
_OLDER = "SELECT 1 FROM versions WHERE bucket = ? AND key = ? AND version < ? LIMIT 1"
_PUT_OLD = "INSERT INTO versions VALUES (?, ?, ?, ?, ?)"
_DELETE_NAMELESS = "DELETE FROM versions WHERE bucket = ? AND key = ? AND version % 2 = 0"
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
FOUND_MAX = 128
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
        self._found: dict[tuple[int, str], tuple[Past, int]] = {}  # by bucket and key, the oldest first
        self._known_at = state.generation
        state.on_close(self._found.clear)

    def find(self, bucket: BucketFacts, key: str) -> StoredObject | None:
        """Return the object with this key, or None."""
        stored, _ = self.newest(bucket, key) or (None, 0)
        assert not isinstance(stored, DeleteMarker), "such lie among the old versions"
        return stored

    def newest(self, bucket: BucketFacts, key: str) -> tuple[Past, int] | None:
        """Return the object with this key and its version number, or None."""
        self._forget_undone()
        found = self._found.get((bucket.number, key))
        if found is None and (row := self._state.row(_FIND, (bucket.number, _key(key)))) is not None:
            found = _numbered(row)
            self._remember(bucket, key, found)
        return found

    def _remember(self, bucket: BucketFacts, key: str, found: tuple[Past, int]) -> None:
        if len(self._found) >= FOUND_MAX:
            del self._found[next(iter(self._found))]
        self._found[bucket.number, key] = found

    def _forget_undone(self) -> None:
        if self._known_at != self._state.generation:
            self._found.clear()
            self._known_at = self._state.generation

    def _forget(self, bucket: BucketFacts, key: str) -> None:
        """Drop an object from the cache before it changes."""
        self._forget_undone()
        self._found.pop((bucket.number, key), None)

    def find_version(self, bucket: BucketFacts, key: str, number: int | None) -> tuple[Past, int] | None:
        """Return the record and number of a version. The number None selects the null version."""
        place, now = (bucket.number, _key(key)), self.newest(bucket, key)
        if now is not None and (is_nameless(now[1]) if number is None else now[1] == number):
            return now
        if not bucket.old_versions:
            return None
        asked = (_FIND_NAMELESS, place) if number is None else (_FIND_OLD, (*place, number))
        row = self._state.row(*asked)
        return None if row is None else _numbered(row)

    def newer(self, bucket: BucketFacts, key: str, number: int, *, limit: int) -> tuple[Past | None, int]:
        """Return the version that follows this one, and the number of later versions, counted up to `limit`."""
        place = bucket.number, _key(key), number
        following, counted = self._state.row(_NEXT, place), self._state.row(_NEWER, (*place, limit))
        assert counted is not None and isinstance(counted[0], int), "a count is a number"
        newest = self.newest(bucket, key)
        if newest is None or newest[1] <= number:
            return None if following is None else _past(following[0]), counted[0]
        return newest[0] if following is None else _past(following[0]), min(counted[0] + 1, limit)

    def has_older(self, bucket: BucketFacts, key: str, number: int) -> bool:
        """Return whether the key has an earlier version than this one."""
        return self._state.row(_OLDER, (bucket.number, _key(key), number)) is not None

    # --- changing ---------------------------------------------------------------------------------------------

    def put(self, bucket: BucketFacts, stored: StoredObject, number: int) -> None:
        """Make this the current object, overwriting the previous one."""
        record, within = _written(stored)
        self._forget(bucket, stored.key)
        self._state.run(_PUT, (bucket.number, _key(stored.key), record, number, within))
        self._remember(bucket, stored.key, (stored, number))

    def delete(self, bucket: BucketFacts, key: str) -> None:
        """Delete the current object's row."""
        self._forget(bucket, key)
        self._state.run(_DELETE, (bucket.number, _key(key)))

    def keep(self, bucket: BucketFacts, key: str) -> None:
        """Copy the current object, if any, to the old versions. The caller then replaces or deletes it."""
        self._state.run(_KEEP, (bucket.number, _key(key)))

    def put_old(self, bucket: BucketFacts, past: Past, number: int) -> None:
        """Add an old version."""
        record, within = _written(past)
        self._state.run(_PUT_OLD, (bucket.number, _key(past.key), record, number, within))

    def delete_nameless(self, bucket: BucketFacts, key: str) -> None:
        """Delete the null version from the old versions."""
        self._state.run(_DELETE_NAMELESS, (bucket.number, _key(key)))

    def delete_version(self, bucket: BucketFacts, key: str, number: int) -> None:
        """Delete a version, whether it is current or old."""
        self._forget(bucket, key)
        for statement in _DELETE_VERSION:
            self._state.run(statement, (bucket.number, _key(key), number))

    def rewrite(self, bucket: BucketFacts, stored: StoredObject, number: int) -> None:
        """Replace the record of a version, whether it is current or old."""
        self._forget(bucket, stored.key)
        for statement in _REWRITE:
            self._state.run(statement, (*_written(stored), bucket.number, _key(stored.key), number))

    def give_back(self, bucket: BucketFacts, key: str) -> bool:
        """Make the latest old version current, for a key without an object. Return False if none can be."""
        row = self._state.row(_FIND_LAST, (bucket.number, _key(key)))
        past, number = (None, 0) if row is None else _numbered(row)
        if not isinstance(past, StoredObject):
            return False
        self.delete_version(bucket, key, number)
        self.put(bucket, past, number)
        return True

    # --- listing -----------------------------------------------------------------------------------------------

    def list_page(
        self, bucket: BucketFacts, *, prefix: str = "", delimiter: str = "", after: str = "", limit: int
    ) -> Page:
        """See `IndexTables.list_page`."""
        found: list[StoredObject] = []
        prefixes: list[str] = []
        last = after
        first = _key(prefix) if after < prefix else _key(after) + b"\0"
        if delimiter and after.endswith(delimiter) and after.startswith(prefix) and len(after) > len(prefix):
            first = _behind(_key(after))
        end = _behind(_key(prefix)) if prefix else _END
        while True:
            with closing(self._state.rows(_LIST, (bucket.number, first, end))) as rows:
                for packed, record in rows:
                    if len(found) + len(prefixes) == limit:
                        return Page(tuple(found), tuple(prefixes), last)
                    key = _text(packed)
                    cut = key.find(delimiter, len(prefix)) if delimiter else -1
                    if cut >= 0:
                        last = key[: cut + len(delimiter)]
                        prefixes.append(last)
                        break
                    found.append(opened(record, StoredObject))
                    last = key
                else:
                    return Page(tuple(found), tuple(prefixes), "")
            first = _behind(_key(last))

    def versions(self, bucket: BucketFacts, *, prefix: str, after: tuple[str, int], limit: int) -> list[Version]:
        """See `IndexTables.versions`."""
        key, number = after
        first, below = (_key(prefix), NUMBER_MAX) if key < prefix or not key else (_key(key), number)
        end = _behind(_key(prefix)) if prefix else _END
        if first >= end:
            return []
        with closing(self._each(bucket.number, first, end, below)) as found:
            return list(islice(found, limit))

    def _each(self, bucket: int, first: bytes, end: bytes, below: int) -> Generator[Version, None, None]:
        """Yield the versions of the keys from `first` to before `end`; for `first`, only those under `below`."""
        last: Value = None if below == NUMBER_MAX else first
        with (
            closing(self._state.rows(_EACH_NEWEST, (bucket, first, end))) as newest,
            closing(self._state.rows(_EACH_OF_ONE, (bucket, first, below))) as of_one,
            closing(self._state.rows(_EACH_OLD, (bucket, first, end))) as old,
        ):
            for key, number, record, within, is_object in heapq.merge(newest, chain(of_one, old), key=_place):
                assert isinstance(number, int), "the table is STRICT"
                if key != first or number < below:
                    yield Version(number, bool(is_object) or key != last, _past(record, within))
                    last = key


def _numbered(row: tuple[Value, ...]) -> tuple[Past, int]:
    record, number, within = row
    assert isinstance(number, int), "the table is STRICT"
    return _past(record, within), number


def _past(record: Value, within: Value = b"") -> Past:
    """Decode a version's record. An inline object lacks its data unless `within` is given."""
    past: object = opened(record, object)
    assert isinstance(past, StoredObject | DeleteMarker), "nothing else is written there"
    if within and isinstance(past, StoredObject):
        assert isinstance(within, bytes), "the table is STRICT"
        return _with_refs(past, within)
    return past


def _written(past: Past) -> tuple[bytes, bytes]:
    """Return a version's encoded record, and its data if that is stored inline."""
    if not isinstance(past, StoredObject) or past.content.depth != WITHIN:
        return INDEX.encode(past), b""
    return INDEX.encode(_with_refs(past, b"")), past.content.refs


def _with_refs(stored: StoredObject, refs: bytes) -> StoredObject:
    """Replace an object's references. This runs for each inline object, and is three times as fast as `replace`."""
    content = Content(stored.content.size_bytes, stored.content.depth, refs, stored.content.generation)
    told = stored.key, stored.etag, stored.content_type, stored.fields
    return StoredObject(*told, content, stored.modified_ms)


def _place(row: tuple[Value, ...]) -> tuple[bytes, int]:
    """Return the sort key of a row: by key, and then later versions first."""
    key, number, *_ = row
    assert isinstance(key, bytes) and isinstance(number, int), "the table is STRICT"
    return key, -number


def _key(key: str) -> bytes:
    """Encode a key for storage and ordering. A key that is looked up may contain a lone surrogate."""
    return key.encode(errors="surrogatepass")


def _text(key: Value) -> str:
    assert isinstance(key, bytes), "the table is STRICT"
    return key.decode()


def _behind(start: bytes) -> bytes:
    """Return the first bytes after all with the prefix `start`. UTF-8 has no 0xff, so this cannot overflow."""
    return start[:-1] + bytes((start[-1] + 1,))
