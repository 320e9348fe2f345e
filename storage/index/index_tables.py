"""An index of buckets: which objects there are, and where their bytes lie. The part of one group, on every trusted
node's disk, so that each can answer alone, and more objects may be there than memory holds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path

from consensus.fsm.sqlite_part import ANSWER_TABLES, SqlitePart
from consensus.fsm.sqlite_state import SqliteState
from consensus.fsm.state_head import Tables
from consensus.groups.directory import GROUPS_LEVEL
from consensus.ledger.ledger_entries import Result
from consensus.ledger.ledger_facts import Context, conflict, done, missing, refused, usage
from mesh.errors import MissingError, ProtocolError
from storage.index.index_buckets import CREATE_BUCKETS, CREATE_SETTINGS, BucketFacts, Buckets
from storage.index.index_entries import (
    FILES,
    INDEX,
    Content,
    DeleteMarker,
    DeleteObject,
    DeleteVersion,
    Expire,
    MakeBucket,
    Past,
    PutObject,
    RemoveBucket,
    ResealObject,
    ResealVersion,
    RestoreVersion,
    SetExpiry,
    SetMetadata,
    SetQuota,
    SetVersioning,
    StoredObject,
    Version,
    Versioning,
)
from storage.index.index_expiry import OLD_KEPT_MAX, is_due, wrong_expiry
from storage.index.index_objects import CREATE_OBJECTS, CREATE_VERSIONS, CREATE_WITHIN, ObjectTables, Page
from storage.index.index_rules import (
    BUCKET_NAME,
    PART,
    SIZE_MAX,
    WEIGHT_MAX,
    another_by_now,
    is_over_quota,
    no_bucket,
    no_version,
    not_empty,
    over_quota,
    too_many,
    unmet_condition,
    version_number,
    was_removed,
    weight_of,
    wrong_bucket_name,
    wrong_key,
    wrong_quota,
    wrong_versioning,
)

KEYS_MAX = 1000
"""On one page."""

FIRST_TABLES = (*ANSWER_TABLES, *CREATE_BUCKETS, *CREATE_OBJECTS)
SECOND_TABLES = (*CREATE_SETTINGS, *CREATE_VERSIONS)
INDEX_TABLES = Tables(3, (*FIRST_TABLES, *SECOND_TABLES, *CREATE_WITHIN), {1: SECOND_TABLES, 2: CREATE_WITHIN})

WHOLE_INDEX = b"\x93\xabfiles.index"
"""How a snapshot began that held the index itself; no mark does."""


def open_index(
    folder: Path, key: bytes, *, name: str = PART, has_others: Callable[[], bool] = lambda: True
) -> SqlitePart[IndexTables]:
    """The part that is kept there; blocks. For `has_others` and what is raised see `SqlitePart`."""
    return _IndexPart(name, folder, partial(_open_state, key=key), IndexTables, has_others=has_others)


def _open_state(folder: Path, key: bytes) -> SqliteState:
    state = SqliteState(folder, key, INDEX_TABLES)

    def convert(_: object) -> None:
        if state.row("SELECT 1 FROM pragma_table_info('buckets') WHERE name = 'sealed'") is None:
            from storage.index.migrate_v1 import convert_tables

            convert_tables(state)

    state.on_opened(convert)  # a copy from elsewhere may have the first tables, too
    return state


class _IndexPart(SqlitePart["IndexTables"]):
    """See `MovedPart`."""

    def check(self, payload: bytes) -> None:
        if payload.startswith(WHOLE_INDEX):
            from storage.index.migrate_v1 import read_snapshot

            read_snapshot(payload)
        else:
            super().check(payload)

    def move_in(self, payload: bytes, at: int) -> bytes:
        if not payload.startswith(WHOLE_INDEX):
            return payload
        from storage.index.migrate_v1 import fill

        fill(self._state, payload, at)
        self._wanted = None
        return self.snapshot(at)


class IndexTables:
    """The agreed index at one moment.

    Args:
        state: Has `INDEX_TABLES`.
        weight_max: How much the records may take; the same on every replica.
    """

    def __init__(self, state: SqliteState, *, weight_max: int = WEIGHT_MAX) -> None:
        self._buckets = Buckets(state)
        self._objects = ObjectTables(state)
        self._weight_max = weight_max

    # --- reading ----------------------------------------------------------------------------------------------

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
        """How much of `weight_max` is in use."""
        return self._buckets.weight

    # --- as a part of the ledger ------------------------------------------------------------------------------

    def run(self, payload: bytes, context: Context) -> Result:
        """See `PartTables`."""
        try:
            change: object = FILES.decode(payload)
        except ProtocolError as error:  # the same on every node; it was never written by this program
            return self._run_first(payload, context) or refused(
                "unreadable", "this entry about files cannot be read", str(error)
            )
        match change:
            case MakeBucket():
                return self._make_bucket(change, context)
            case RemoveBucket(name=name):
                return self._remove_bucket(name)
            case SetQuota() | SetVersioning() | SetExpiry():
                return self._set(change)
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
            case SetMetadata():
                return self._set_metadata(change, context)
            case ResealObject() | ResealVersion():
                return self._reseal(change)
        return refused("unreadable", f"a {type(change).__name__} changes nothing")

    def _run_first(self, payload: bytes, context: Context) -> Result | None:
        """An entry of the first programs with files; None if it is none."""
        from storage.index.migrate_v1 import number_of, read_entry

        change = read_entry(payload)
        if isinstance(change, MakeBucket):
            return self._make_bucket(change, context, number_of(change.name))
        return None if change is None else self._put(change, context)

    def _make_bucket(self, change: MakeBucket, context: Context, number: int | None = None) -> Result:
        if not BUCKET_NAME.fullmatch(change.name):
            return wrong_bucket_name(change.name)
        if why := wrong_quota(change.quota_bytes):
            return usage("no bucket can have this quota", why)
        if self.bucket(change.name) is not None:
            return conflict(f"there is a bucket {change.name} already", "")
        if context.feature_level >= GROUPS_LEVEL:  # this is the ledger's
            return refused("bucket.elsewhere", "new buckets lie in groups of their own", hint="try again")
        self._buckets.make(change.name, change.bucket_id, context.time_ms, change.quota_bytes, number)
        return done(change.name)

    def _remove_bucket(self, name: str) -> Result:
        bucket = self.bucket(name)
        if bucket is None:
            return no_bucket(name)
        if bucket.objects or bucket.old_versions:
            return not_empty(name, bucket.objects, bucket.old_versions)
        self._buckets.remove(bucket)
        return done(bucket.bucket_id)

    def _set(self, change: SetQuota | SetVersioning | SetExpiry) -> Result:
        bucket = self.bucket(change.name)
        if bucket is None:
            return no_bucket(change.name)
        if isinstance(change, SetQuota):
            if why := wrong_quota(change.quota_bytes):
                return usage("no bucket can have this quota", why)
            bucket = replace(bucket, quota_bytes=change.quota_bytes)
        elif isinstance(change, SetExpiry):
            if why := wrong_expiry(change.expiry):
                return usage("no bucket can have this expiry", why)
            bucket = replace(bucket, settings=replace(bucket.settings, expiry=change.expiry))
        elif change.versioning is Versioning.NEVER:
            return wrong_versioning()
        else:
            bucket = replace(bucket, settings=replace(bucket.settings, versioning=change.versioning))
        self._buckets.set(bucket)
        return done(bucket.name)

    def _put(self, change: PutObject, context: Context) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None or bucket.bucket_id != change.bucket_id:
            return no_bucket(change.bucket)
        if why := wrong_key(change.key):
            return usage("this cannot be an object's key", why)
        if why := _wrong_content(bucket, change.content):
            return usage("this cannot be an object's contents", why)
        known = self.find(bucket, change.key)
        if unmet := unmet_condition(known, change.if_match, change.if_none_match):
            return unmet
        stored = StoredObject(
            change.key, change.etag, change.content_type, change.fields, change.content, _time_in(bucket, context)
        )
        return self._add(bucket, known, stored, context)

    def _restore(self, change: RestoreVersion, context: Context) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        found = self.find_version(bucket, change.key, change.version)
        if found is None:
            return no_version(change.key, change.bucket)
        past, _ = found
        if isinstance(past, DeleteMarker):
            return was_removed(change.key)
        if why := _wrong_content(bucket, past.content):
            return usage("this cannot be an object's contents", why)
        known = self.find(bucket, change.key)
        return self._add(bucket, known, replace(past, modified_ms=_time_in(bucket, context)), context)

    def _set_metadata(self, change: SetMetadata, context: Context) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        known = self.find(bucket, change.key)
        if unmet := unmet_condition(known, (change.etag,), ()):
            return unmet
        assert known is not None, "it has that ETag"
        stored = replace(known, content_type=change.content_type, fields=change.fields)
        return self._add(bucket, known, replace(stored, modified_ms=_time_in(bucket, context)), context)

    def _add(self, bucket: BucketFacts, known: StoredObject | None, stored: StoredObject, context: Context) -> Result:
        """Have this be the object instead of `known`, if there is room for it."""
        gone = self._gone_with_next(bucket, stored.key, known)
        if is_over_quota(bucket.quota_bytes, bucket.size_bytes, gone, stored.content.size_bytes):
            return over_quota(bucket.name, bucket.quota_bytes)
        grown = weight_of(stored) - weight_of(gone)
        if grown > 0 and self.weight + grown > self._weight_max:
            return too_many(self._weight_max)
        self._make_way(bucket, stored.key)
        self._objects.put(bucket, stored, version_number(bucket.settings.versioning, context.index))
        self._buckets.count(bucket, gone, stored, objects=int(known is None))
        return done(stored.etag)

    def _delete(self, change: DeleteObject, context: Context) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        known = self.find(bucket, change.key)
        if known is None:
            return missing(f"no object {change.key!r} in {change.bucket}")
        if unmet := unmet_condition(known, change.if_match, ()):
            return unmet
        gone, versioning = self._gone_with_next(bucket, change.key, known), bucket.settings.versioning
        marker = None if versioning is Versioning.NEVER else DeleteMarker(change.key, _time_in(bucket, context))
        self._make_way(bucket, change.key)
        self._objects.delete(bucket, change.key)
        if marker is not None:
            self._objects.put_old(bucket, marker, version_number(versioning, context.index))
        self._buckets.count(bucket, gone, marker, objects=-1)
        return done()

    def _gone_with_next(self, bucket: BucketFacts, key: str, known: StoredObject | None) -> Past | None:
        """The version that will be gone when this key has another one; `known` is the object as it is."""
        match bucket.settings.versioning:
            case Versioning.NEVER:
                return known
            case Versioning.ON:
                return None
            case Versioning.OFF:
                nameless = self.find_version(bucket, key, None)
                return None if nameless is None else nameless[0]

    def _make_way(self, bucket: BucketFacts, key: str) -> None:
        """Before an object is put or deleted, make an old version of what it is, and have what is gone then be gone."""
        if bucket.settings.versioning is not Versioning.NEVER:
            self._objects.keep(bucket, key)
        if bucket.settings.versioning is Versioning.OFF:
            self._objects.delete_nameless(bucket, key)

    def _delete_version(self, change: DeleteVersion) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        found = self.find_version(bucket, change.key, change.version)
        if found is None:
            return no_version(change.key, change.bucket)
        gone, _ = found
        was_there = self.find(bucket, change.key) is not None
        self._objects.delete_version(bucket, change.key, change.version)
        is_there = self.find(bucket, change.key) is not None or self._objects.give_back(bucket, change.key)
        self._buckets.count(bucket, gone, None, objects=is_there - was_there)
        return done()

    def _expire(self, change: Expire, context: Context) -> Result:
        """What was put, or restored, in the same moment is another version, or too young."""
        now_ms, expired = min(change.now_ms, context.time_ms), 0
        bucket = self.bucket(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        if now_ms > bucket.settings.reached_ms:
            self._buckets.set(replace(bucket, settings=replace(bucket.settings, reached_ms=now_ms)))
        for key, number in change.versions:
            bucket = self.bucket(change.bucket)
            assert bucket is not None, "nothing here removes it"
            if not self.is_due(bucket, key, number, now_ms):
                continue
            newest = self._objects.newest(bucket, key)
            if newest is not None and newest[1] == number:
                self._delete(DeleteObject(bucket.name, key, ()), context)
            else:
                self._delete_version(DeleteVersion(bucket.name, key, number))
            expired += 1
        return done(str(expired))

    def _reseal(self, change: ResealObject | ResealVersion) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None or bucket.bucket_id != change.bucket_id:
            return no_bucket(change.bucket)
        if isinstance(change, ResealVersion):
            found = self.find_version(bucket, change.key, change.version)
        else:
            found = self._objects.newest(bucket, change.key)
        known, number = found or (None, 0)
        if not isinstance(known, StoredObject) or known.content != change.before:
            return another_by_now(change.key)
        if why := _wrong_content(bucket, change.now):
            return usage("this cannot be an object's contents", why)
        now = replace(known, content=change.now)
        self._objects.rewrite(bucket, now, number)
        self._buckets.count(bucket, known, now, objects=0)
        return done(known.etag)


def _time_in(bucket: BucketFacts, context: Context) -> int:
    """When something is put or removed there: what expires must not seem old because a leader's clock is behind."""
    return max(context.time_ms, bucket.settings.reached_ms)


def _wrong_content(bucket: BucketFacts, content: Content) -> str:
    """Why this could not be written down, or not be read again; "" if it could."""
    if content.size_bytes < 0 or bucket.size_bytes + content.size_bytes > SIZE_MAX:
        return f"no bucket holds {content.size_bytes} bytes more"
    if not 0 <= content.generation <= SIZE_MAX:
        return f"no key has the number {content.generation}"
    if len(content.refs) > INDEX.limits.bytes_max:
        return f"its list of chunks has {len(content.refs)} bytes, and may have {INDEX.limits.bytes_max}"
    return ""
