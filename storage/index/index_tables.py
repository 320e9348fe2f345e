"""The state machine of one Raft group's object index: its buckets, objects and chunk references.

Every trusted node stores it on disk, so each can serve reads locally, and the index can be larger than memory.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from consensus.fsm.parts import ReceivedPart
from consensus.fsm.sqlite_part import RESULT_TABLES, SqlitePart
from consensus.fsm.sqlite_state import SqliteState
from consensus.fsm.state_head import Tables
from consensus.ledger.ledger_entries import Done, Result
from consensus.ledger.ledger_facts import Context, conflict, done, missing, refused, usage
from mesh.errors import ProtocolError, UpgradeNeeded
from storage.index.index_buckets import CREATE_BUCKETS, CREATE_SETTINGS, BucketFacts, change_time_ms, content_problem
from storage.index.index_entries import (
    FILES,
    AddMark,
    AddShare,
    Cause,
    ChangeBucket,
    ChangeUpload,
    DeleteMarker,
    DeleteObject,
    DeleteVersion,
    DeleteVersions,
    EndShare,
    Expire,
    HandOverShares,
    ImportVersion,
    MakeBucket,
    MakeSystemBucket,
    PutObject,
    ReencryptObject,
    ReencryptVersion,
    RemoveBucket,
    RestoreObjects,
    RestoreVersion,
    SetExpiry,
    SetMetadata,
    SetQuota,
    SetVersioning,
    StartHistory,
    StoredObject,
    Versioning,
    VersionRecord,
)
from storage.index.index_expiry import expiry_problem, with_rule
from storage.index.index_objects import CREATE_INLINE, CREATE_OBJECTS, CREATE_VERSIONS, NUMBER_MAX
from storage.index.index_reader import IndexReader
from storage.index.index_rules import (
    BUCKET_NAME,
    PART,
    SYSTEM_BUCKET_NAME,
    WEIGHT_MAX,
    entry_number,
    invalid_bucket_name,
    invalid_versioning,
    is_old_copy,
    is_over_quota,
    is_system_bucket,
    key_problem,
    next_version,
    no_bucket,
    no_version,
    not_empty,
    object_changed,
    over_quota,
    quota_problem,
    source_changed,
    too_many,
    unmet_condition,
    version_name,
    was_removed,
    weight_of,
)

if TYPE_CHECKING:
    import apsw

    from storage.index.index_uploads import UploadTables

KEYS_MAX = 1000
"""The most keys on one page."""

INDEX_TABLES = Tables(
    3, (*RESULT_TABLES, *CREATE_BUCKETS, *CREATE_OBJECTS, *CREATE_SETTINGS, *CREATE_VERSIONS, *CREATE_INLINE)
)


def open_index(
    folder: Path, key: bytes, *, name: str = PART, has_others: Callable[[], bool] = lambda: True
) -> SqlitePart[IndexTables]:
    """Open the index in a folder; blocks. See `SqlitePart` for `has_others` and the errors."""
    open_state = partial(SqliteState, key=key, tables=INDEX_TABLES)
    return IndexPart(name, folder, open_state, IndexTables, has_others=has_others)


def open_ledger_index(
    folder: Path, key: bytes, *, has_others: Callable[[], bool] = lambda: True
) -> SqlitePart[IndexTables]:
    """Open the index in the cluster state, which has no buckets, but records the entries that it has refused.

    Raises:
        UpgradeNeeded: It has a bucket. A peer's copy is checked too. See `SqlitePart` for the other errors.
    """

    def open_state(path: Path) -> SqliteState:
        state = SqliteState(path, key, INDEX_TABLES)
        state.on_opened(_refuse_buckets)
        return state

    return IndexPart(PART, folder, open_state, partial(IndexTables, takes_buckets=False), has_others=has_others)


def _refuse_buckets(connection: apsw.Connection) -> None:
    if names := [name for (name,) in connection.execute("SELECT name FROM buckets ORDER BY name")]:
        raise UpgradeNeeded(
            "cannot open buckets that are indexed in the cluster state",
            why=f"a development build created {', '.join(map(str, names))}",
            hint="start version 0.3.0, download their files, and remove and recreate these buckets",
        )


def _as_bucket_change(change: ChangeBucket | SetQuota | SetVersioning | SetExpiry) -> ChangeBucket:
    match change:
        case SetQuota():
            return ChangeBucket(change.name, quota_bytes=change.quota_bytes)
        case SetVersioning():
            return ChangeBucket(change.name, versioning=change.versioning)
        case SetExpiry():
            return ChangeBucket(change.name, expiry=change.expiry)
    return change


def _made_again(removed: BucketFacts, change: MakeBucket, context: Context) -> BucketFacts:
    """Return a new bucket with a removed one's old copies, keys and order of version numbers, but default settings."""
    return replace(
        removed,
        bucket_id=change.bucket_id,
        created_ms=context.time_ms,
        quota_bytes=change.quota_bytes,
        settings=replace(removed.settings, versioning=Versioning.NEVER, expiry=()),
        min_copies=2,
        old_copies=replace(removed.old_copies, is_on=True),
        removed_ms=0,
    )


class IndexPart(SqlitePart["IndexTables"]):
    """Plugs the object index into a Raft group's state machine."""

    watcher: Callable[[bytes | None], None] | None = None
    """Is called with each entry that has changed the index, or with None after the whole file was replaced."""

    def run(self, payload: bytes, context: Context) -> Result:
        result = super().run(payload, context)
        if self.watcher is not None and isinstance(result, Done):
            self.watcher(payload)
        return result

    def prepare(self, received: ReceivedPart) -> Callable[[], None]:
        install = super().prepare(received)

        def install_and_notify() -> None:
            install()
            if self.watcher is not None:
                self.watcher(None)

        return install_and_notify


class IndexTables(IndexReader):
    """The replicated object index at one log position, and the code that applies entries to it.

    Args:
        state: The SQLite state that contains `INDEX_TABLES`.
        weight_max: The limit on the total size of the records. It must be equal on all replicas.
        takes_buckets: False for the index in the cluster state.
    """

    def __init__(self, state: SqliteState, *, weight_max: int = WEIGHT_MAX, takes_buckets: bool = True) -> None:
        super().__init__(state)
        self._takes_buckets = takes_buckets
        self._weight_max = weight_max

    @property
    def uploads(self) -> UploadTables:
        """The multipart uploads. Ask `has_uploads` first to avoid importing their code for nothing."""
        from storage.index.index_uploads import UploadTables

        return UploadTables(self._state, self, self._buckets, self._weight_max)

    # --- as a part of the ledger ------------------------------------------------------------------------------

    def run(self, payload: bytes, context: Context) -> Result:
        """See `PartTables`."""
        try:
            change: object = FILES.decode(payload)
        except ProtocolError as error:  # deterministic on every node; this version never writes such an entry
            return refused("unreadable", "this entry about files cannot be read", str(error))
        result = self._apply(change, context)
        if isinstance(result, Done) and self.has_history:
            self.old_copies.trim_index(self._weight_max, context)
        return result

    def _apply(self, change: object, context: Context) -> Result:
        match change:
            case MakeBucket():
                return self._make_bucket(change, context)
            case RemoveBucket(name=name):
                return self._remove_bucket(name, context)
            case ChangeBucket() | SetQuota() | SetVersioning() | SetExpiry():
                return self._change_bucket(_as_bucket_change(change))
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
            case ChangeUpload():
                return self.uploads.run(change, context)
            case AddShare() | EndShare() | HandOverShares():
                return self.shares.run(change, context)
            case SetMetadata():
                return self._set_metadata(change, context)
            case ReencryptObject() | ReencryptVersion():
                return self._reencrypt(change)
            case ImportVersion():
                return self._import(change, context)
            case StartHistory():
                return self._start_history()
            case AddMark():
                return self._add_mark(change, context)
            case RestoreObjects():
                return self._restore_objects(change, context)
            case DeleteVersions():
                return self._delete_versions(change, context)
        return refused("unreadable", f"a {type(change).__name__} changes nothing")

    def _make_bucket(self, change: MakeBucket, context: Context) -> Result:
        if not (SYSTEM_BUCKET_NAME if isinstance(change, MakeSystemBucket) else BUCKET_NAME).fullmatch(change.name):
            return invalid_bucket_name(change.name)
        if why := quota_problem(change.quota_bytes):
            return usage("no bucket can have this quota", why)
        if self.bucket(change.name) is not None:
            return conflict(f"there is a bucket {change.name} already", "")
        if not self._takes_buckets:
            return refused("bucket.elsewhere", "new buckets lie in groups of their own", hint="try again")
        if (removed := self.bucket(change.name, or_removed=True)) is None:
            self._buckets.make(change.name, change.bucket_id, context.time_ms, change.quota_bytes)
        else:
            self._buckets.set(_made_again(removed, change, context))
        return done(change.name)

    def _remove_bucket(self, name: str, context: Context) -> Result:
        bucket = self.bucket(name)
        if bucket is None:
            return no_bucket(name)
        if bucket.objects or bucket.old_versions:
            return not_empty(name, bucket.objects, bucket.old_versions)
        if self.has_uploads:
            bucket = self.uploads.clear(bucket)
        if self.has_shares:
            self.shares.clear(bucket)
        self._end_marks(bucket)
        if not bucket.old_copies.count:
            return done(self._delete_bucket(bucket))
        self._buckets.set(replace(bucket, removed_ms=max(1, context.time_ms)))
        return done("" if bucket.bucket_id == bucket.key_id else bucket.bucket_id)

    def _delete_bucket(self, bucket: BucketFacts) -> str:
        """Delete a bucket's row, and return the ids whose keys have become useless."""
        self._buckets.remove(bucket)
        return " ".join(dict.fromkeys((bucket.bucket_id, bucket.key_id)))

    def _change_bucket(self, change: ChangeBucket) -> Result:
        bucket = self.bucket(change.name)
        if bucket is None:
            return no_bucket(change.name)
        if change.quota_bytes is not None and (why := quota_problem(change.quota_bytes)):
            return usage("no bucket can have this quota", why)
        if change.min_copies not in (None, 1, 2):
            return usage("no bucket can have this min_copies", "it must be 1 or 2")
        if change.versioning is Versioning.NEVER:
            return invalid_versioning()
        expiry = with_rule(bucket.settings.expiry if change.expiry is None else change.expiry, change.expiry_rule)
        if expiry != bucket.settings.expiry and (why := expiry_problem(expiry)):
            return usage("no bucket can have this expiry", why)
        settings = replace(bucket.settings, versioning=change.versioning or bucket.settings.versioning, expiry=expiry)
        quota_bytes = bucket.quota_bytes if change.quota_bytes is None else change.quota_bytes
        min_copies = change.min_copies or bucket.min_copies
        if change.keeps_old_copies is not None:
            bucket = replace(bucket, old_copies=replace(bucket.old_copies, is_on=change.keeps_old_copies))
        self._buckets.set(replace(bucket, quota_bytes=quota_bytes, settings=settings, min_copies=min_copies))
        return done(bucket.name)

    def _put(self, change: PutObject, context: Context) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None or bucket.bucket_id != change.bucket_id:
            return no_bucket(change.bucket)
        if why := key_problem(change.key):
            return usage("this cannot be an object's key", why)
        if why := content_problem(bucket, change.content):
            return usage("this cannot be an object's contents", why)
        known = self.find(bucket, change.key)
        if unmet := unmet_condition(known, change.if_match, change.if_none_match):
            return unmet
        stored = StoredObject(
            change.key, change.etag, change.content_type, change.fields, change.content, change_time_ms(bucket, context)
        )
        if change.moved_from:
            return self._move(change, bucket, known, stored, context)
        return self.add(bucket, known, stored, context)

    def _move(
        self, change: PutObject, bucket: BucketFacts, known: StoredObject | None, copy: StoredObject, context: Context
    ) -> Result:
        source = self.find(bucket, change.moved_from)
        copied = change.moved_etag, copy.content_type, copy.fields
        if source is None or source.key == copy.key or (source.etag, source.content_type, source.fields) != copied:
            return source_changed()
        result = self.add(bucket, known, copy, context)
        if isinstance(result, Done):
            self._delete(DeleteObject(bucket.name, source.key, ()), context, Cause.RENAMED)
        return result

    def _restore(self, change: RestoreVersion, context: Context) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        return self._make_current(bucket, change.key, change.version, context)

    def _make_current(
        self, bucket: BucketFacts, key: str, number: int, context: Context, *, has_room: bool = False
    ) -> Result:
        found = self.find_kept(bucket, key, number)
        if found is None:
            return no_version(key, bucket.name)
        record, _ = found
        if isinstance(record, DeleteMarker):
            return was_removed(key)
        if why := content_problem(bucket, record.content):
            return usage("this cannot be an object's contents", why)
        stored = replace(record, modified_ms=change_time_ms(bucket, context))
        return self.add(bucket, self.find(bucket, key), stored, context, has_room=has_room, is_restore=True)

    def _restore_objects(self, change: RestoreObjects, context: Context) -> Result:
        if len({key for key, _ in change.versions}) < len(change.versions):
            return usage("cannot restore these objects", "a key is listed twice")
        handled = changed = 0
        for key, number in change.versions:
            bucket = self.bucket(change.bucket)
            if bucket is None or bucket.bucket_id != change.bucket_id:
                return no_bucket(change.bucket)
            is_present = self.find(bucket, key) is not None
            if number is None and is_present:
                self._delete(DeleteObject(bucket.name, key, ()), context, is_restore=True)
                changed += 1
            elif number is not None and (change.replaces or not is_present):
                result = self._make_current(bucket, key, number, context, has_room=change.ignores_quota)
                if not isinstance(result, Done):
                    return done(f"{handled} {changed}") if handled else result
                changed += 1
            handled += 1
        return done(f"{handled} {changed}")

    def _start_history(self) -> Result:
        if not self.has_history:
            self.old_copies.create()
        return done()

    def _add_mark(self, change: AddMark, context: Context) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        self._start_history()
        return done(f"{bucket.bucket_id} {self.old_copies.mark(bucket, change.nonce, context)}")

    def _import(self, change: ImportVersion, context: Context) -> Result:
        from storage.index.index_imports import IMPORTED, apply_import

        bucket = self.bucket(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        number = self._next_number(bucket, context)
        result = apply_import(change, self._buckets, self._objects, self._weight_max, unversioned_number=number)
        has_own_number = change.version or bucket.settings.versioning is not Versioning.NEVER
        if result == done(IMPORTED) and has_own_number:
            self._end_marks(bucket, change.version)  # it would seem to have been there
        return result

    def _set_metadata(self, change: SetMetadata, context: Context) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        known = self.find(bucket, change.key)
        if unmet := unmet_condition(known, (change.etag,), ()):
            return unmet
        assert known is not None, "it has that ETag"
        stored = replace(known, content_type=change.content_type, fields=change.fields)
        if not change.in_place:
            return self.add(bucket, known, replace(stored, modified_ms=change_time_ms(bucket, context)), context)
        if (grown := weight_of(stored) - weight_of(known)) > 0 and self.weight + grown > self._weight_max:
            return too_many(self._weight_max)
        newest = self._objects.newest(bucket, change.key)
        assert newest is not None, "it is the object"
        self._objects.rewrite(bucket, stored, newest[1])
        self._buckets.count(bucket, known, stored, objects=0)
        self._end_marks(bucket, newest[1])
        return done(stored.etag)

    def add(
        self,
        bucket: BucketFacts,
        known: StoredObject | None,
        stored: StoredObject,
        context: Context,
        *,
        has_room: bool = False,
        is_restore: bool = False,
    ) -> Result:
        """Store an object in place of `known`, if the limits allow it. Call this only while applying an entry."""
        gone, gone_number = self._replaced_version(bucket, stored.key)
        if not has_room and is_over_quota(bucket.quota_bytes, bucket.size_bytes, gone, stored.content.size_bytes):
            return over_quota(bucket.name, bucket.quota_bytes)
        grown = weight_of(stored) - weight_of(gone)
        if not has_room and grown > 0 and self.weight + grown > self._weight_max:
            return too_many(self._weight_max)
        self._archive_current(bucket, stored.key)
        self._objects.put(bucket, stored, self._next_number(bucket, context))
        self._buckets.count(bucket, gone, stored, objects=int(known is None))
        if gone is not None:
            self._discard(bucket, gone, gone_number, Cause.REPLACED, context, is_restore=is_restore)
        return done(stored.etag)

    def _next_number(self, bucket: BucketFacts, context: Context) -> int:
        """Return the number of the version that an entry makes. Marks need it in unversioned buckets too."""
        if bucket.settings.versioning is Versioning.NEVER and self.has_history:
            return entry_number(bucket.settings, context.index)
        return next_version(bucket.settings, context.index)

    def _discard(
        self, before: BucketFacts, gone: VersionRecord, number: int, cause: Cause, context: Context, *, is_restore: bool
    ) -> None:
        """Keep a version that was just replaced or deleted as an old copy, if the bucket does that.

        A restore keeps it even if old copies are off. It may also exceed the bound for a while, or it would push out
        the copies that it has yet to restore.
        """
        if self.keeps_old_copies(before) or (is_restore and self.has_history and not is_system_bucket(before.name)):
            self.old_copies.keep(before, gone, number, cause, context)
            self.old_copies.trim(before, context, factor=2 if is_restore else 1)
        else:
            self._end_marks(before, number)

    def _end_marks(self, bucket: BucketFacts, first: int = 0, end: int = NUMBER_MAX) -> None:
        if self.has_history:
            self.old_copies.end_marks(bucket, first, end)

    def _delete(
        self, change: DeleteObject, context: Context, cause: Cause = Cause.DELETED, *, is_restore: bool = False
    ) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        known = self.find(bucket, change.key)
        if known is None:
            return missing(f"no object {change.key!r} in {change.bucket}")
        if unmet := unmet_condition(known, change.if_match, ()):
            return unmet
        (gone, gone_number), versioning = self._replaced_version(bucket, change.key), bucket.settings.versioning
        marker = None if versioning is Versioning.NEVER else DeleteMarker(change.key, change_time_ms(bucket, context))
        self._archive_current(bucket, change.key)
        self._objects.delete(bucket, change.key)
        if self.has_shares:
            self.shares.end_links_to(bucket, change.key)
        if marker is not None:
            self._objects.put_old(bucket, marker, next_version(bucket.settings, context.index))
        self._buckets.count(bucket, gone, marker, objects=-1)
        if gone is not None:
            self._discard(bucket, gone, gone_number, cause, context, is_restore=is_restore)
        return done()

    def _replaced_version(self, bucket: BucketFacts, key: str) -> tuple[VersionRecord | None, int]:
        """Return the version that the next write of this key will discard, and its number."""
        match bucket.settings.versioning:
            case Versioning.NEVER:
                return self._objects.newest(bucket, key) or (None, 0)
            case Versioning.ON:
                return None, 0
            case Versioning.OFF:
                return self.find_version(bucket, key, None) or (None, 0)

    def _archive_current(self, bucket: BucketFacts, key: str) -> None:
        """Before a write or delete, keep the current object as an old version, and discard a replaced null version."""
        if bucket.settings.versioning is not Versioning.NEVER:
            self._objects.archive(bucket, key)
        if bucket.settings.versioning is Versioning.OFF:
            self._objects.delete_null_version(bucket, key)

    def _delete_version(self, change: DeleteVersion) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        found = self.find_kept(bucket, change.key, change.version)
        if found is None:
            return no_version(change.key, change.bucket)
        if is_old_copy(change.version):
            self.old_copies.drop(bucket, change.key, change.version)
            return done()
        gone, _ = found
        was_there = self.find(bucket, change.key) is not None
        self._end_marks(bucket, change.version, self._objects.next_number(bucket, change.key, change.version))
        self._objects.delete_version(bucket, change.key, change.version)
        stays = self.find(bucket, change.key) is not None
        if self.has_shares:
            self.shares.end_links_to(bucket, change.key, version_name(change.version))
            if not stays:  # the links must not pass to the version that becomes current
                self.shares.end_links_to(bucket, change.key)
        is_there = stays or self._objects.promote_latest(bucket, change.key)
        self._buckets.count(bucket, gone, None, objects=is_there - was_there)
        return done()

    def _delete_versions(self, change: DeleteVersions, context: Context) -> Result:
        bucket = self.bucket(change.bucket, or_removed=True)
        if bucket is None or bucket.bucket_id != change.bucket_id:
            return no_bucket(change.bucket)
        early_ms = context.time_ms if change.is_early else 0
        for key, number in change.versions:
            if is_old_copy(number):
                if bucket.old_copies.count:
                    self.old_copies.drop(bucket, key, number, early_ms=early_ms)
            elif not self._decides_current(bucket, key, number):
                self._delete_version(DeleteVersion(bucket.name, key, number))
            bucket = self.bucket(change.bucket, or_removed=True)
            assert bucket is not None, "nothing here deletes it"
        if bucket.removed_ms and not bucket.old_copies.count:
            return done(self._delete_bucket(bucket))
        return done()

    def _decides_current(self, bucket: BucketFacts, key: str, number: int) -> bool:
        """Return whether a version is the key's object, or a delete marker that hides earlier versions."""
        if self._objects.next_number(bucket, key, number) < NUMBER_MAX:
            return False
        return self.find(bucket, key) is not None or self._objects.has_older(bucket, key, number)

    def _expire(self, change: Expire, context: Context) -> Result:
        """Delete the listed versions that have expired. One that was written or restored meanwhile is not affected."""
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
                self._delete(DeleteObject(bucket.name, key, ()), context, Cause.EXPIRED)
            else:
                self._delete_version(DeleteVersion(bucket.name, key, number))
            expired += 1
        return done(str(expired))

    def _reencrypt(self, change: ReencryptObject | ReencryptVersion) -> Result:
        bucket = self.bucket(change.bucket)
        if bucket is None or bucket.bucket_id != change.bucket_id:
            return no_bucket(change.bucket)
        if isinstance(change, ReencryptVersion):
            found = self.find_kept(bucket, change.key, change.version)
        else:
            found = self._objects.newest(bucket, change.key)
        known, number = found or (None, 0)
        if not isinstance(known, StoredObject) or known.content != change.before:
            return object_changed(change.key)
        if why := content_problem(bucket, change.now):
            return usage("this cannot be an object's contents", why)
        now = replace(known, content=change.now)
        if is_old_copy(number):
            self.old_copies.rewrite(bucket, number, known, now)
        else:
            self._objects.rewrite(bucket, now, number)
            self._buckets.count(bucket, known, now, objects=0)
        return done(known.etag)
