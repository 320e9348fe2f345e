"""Brings back a bucket's earlier state from its old copies and old versions: a file, a folder, or a marked position.

This node scans its copy of the index, and proposes the changes in batches. No content is copied within a bucket, and
what a restore replaces or removes is kept as an old copy or an old version. Every operation can be repeated.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable
from contextlib import aclosing, suppress
from functools import partial

import trio

from mesh.dataclass import dataclass
from mesh.errors import ConflictError, MissingError
from mesh.rpc.failures import sole_error
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import (
    AddMark,
    Cause,
    ChangeBucket,
    Content,
    Fields,
    PutObject,
    RestoreObjects,
    StoredObject,
    Version,
)
from storage.index.index_rules import OLD_COPY_BASE, size_of
from storage.objects.bucket_keys import BucketKey
from storage.objects.copying import stream_object
from storage.objects.incoming import Upload, within_quota
from storage.objects.objects import Written
from storage.objects.old_copies import BATCH, CHANGE_S, find_bucket, scan
from storage.objects.service import Files

REPORT_EVERY_S = 2.0
COPIES_AT_ONCE = 8

Report = Callable[[str], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class BucketPosition:
    """A bucket's state at one moment; see the marks of `storage.index.index_old_copies`."""

    bucket_id: str
    number: int
    nonce: str


@dataclass(frozen=True, slots=True)
class RewindPlan:
    """What a rewind would do.

    If the position is incomplete, a file without a known earlier state may have lost it, and is therefore not removed.
    """

    restored: int  # files that would come back
    replaced: int
    removed: int
    is_complete: bool
    is_same_bucket: bool = True  # False if it was deleted and created again; it then cannot be rewound


@dataclass(slots=True)
class Progress:
    """The files that a restore has changed so far, or would change."""

    files: int = 0
    size_bytes: int = 0


@dataclass(frozen=True, slots=True)
class _Step:
    key: str
    source: Version | None  # None removes the object
    is_present: bool


class _KeyHistory:
    """Picks the contents that a restore may want from one key's versions, which come in the order of a listing."""

    def __init__(self, key: str, mark: int | None, since_ms: int | None) -> None:
        self.key = key
        self.current: StoredObject | None = None
        self.last: Version | None = None  # the latest content before the current one
        self.last_ended_ms = 0
        self.then: Version | None = None  # the version at the mark or at the time; it may be a delete marker
        self._mark, self._since_ms = mark, since_ms
        self._following_ms: int | None = None  # when the previously listed version was made

    def add(self, version: Version) -> None:
        record = version.record
        ended_ms = version.old_copy.ended_ms if version.old_copy else self._following_ms
        self._following_ms = record.modified_ms
        if isinstance(record, StoredObject):
            if ended_ms is None:
                self.current = record
            elif self.last is None or _began(version) > _began(self.last):
                self.last, self.last_ended_ms = version, ended_ms
        if self._existed_then(version, ended_ms) and (self.then is None or _began(version) > _began(self.then)):
            self.then = version

    def _existed_then(self, version: Version, ended_ms: int | None) -> bool:
        if self._mark is not None:
            is_kept = version.old_copy is None or version.number + OLD_COPY_BASE > self._mark
            return _began(version) <= self._mark and is_kept
        if self._since_ms is not None:
            return version.record.modified_ms <= self._since_ms and (ended_ms is None or ended_ms > self._since_ms)
        return False

    @property
    def content_then(self) -> Version | None:
        return self.then if self.then is not None and isinstance(self.then.record, StoredObject) else None

    def step_to(self, source: Version | None) -> _Step | None:
        """Return the step that makes this the key's state, or None if it is that already."""
        wanted = None if source is None else source.record
        assert wanted is None or isinstance(wanted, StoredObject), "a delete marker is no source"
        return None if _is_same(wanted, self.current) else _Step(self.key, source, self.current is not None)


def _began(version: Version) -> int:
    return version.old_copy.began if version.old_copy else version.number


def _is_same(one: StoredObject | None, other: StoredObject | None) -> bool:
    if one is None or other is None:
        return one is other
    has_same_content = (one.etag, one.content.size_bytes) == (other.etag, other.content.size_bytes)
    return has_same_content and (one.content_type, one.fields) == (other.content_type, other.fields)


async def put_copy(
    files: Files,
    target: BucketFacts,
    name: str,
    metadata: tuple[str, str, Fields],
    size_bytes: int,
    stream: AsyncIterable[bytes],
) -> None:
    """Store an object with the ETag, content type and headers of its original."""
    original_etag, content_type, fields = metadata

    def entry(etag: str, content: Content) -> PutObject:
        return PutObject(target.name, target.bucket_id, name, *metadata, content, (), ())

    async def write(key: BucketKey) -> Written:
        checked = within_quota(stream, target, None, size_bytes)
        return await files.write_chunks(target, checked, key.cipher(), size_bytes)

    if "-" in original_etag:  # the ETag of a multipart upload cannot be computed again
        await files.store(target, write, entry, change_s=CHANGE_S)
    else:
        upload = Upload(content_type, fields, size_bytes=size_bytes)
        await files.put(target.name, name, stream, upload, change_s=CHANGE_S)


class BucketHistory:
    """The restores of versioned and unversioned buckets. They raise MissingError if the bucket does not exist."""

    def __init__(self, files: Files) -> None:
        self._files = files

    # --- positions --------------------------------------------------------------------------------------------

    async def position(self, bucket: str, *, deadline: float) -> BucketPosition:
        """Mark a bucket's present state, with one Raft entry. Raises UpgradeNeeded below feature level 31."""
        nonce = secrets.token_hex(8)
        bucket_id, number = (await self._files.change(bucket, AddMark(bucket, nonce), deadline)).detail.split()
        return BucketPosition(bucket_id, int(number), nonce)

    async def is_complete(self, bucket: str, position: BucketPosition) -> bool:
        """Return whether everything that a position needs is still kept. Unlike `plan`, it scans nothing."""
        await self._files.refresh(bucket)
        with suppress(MissingError), self._files.index(bucket) as index:
            facts = index.known_bucket(bucket)
            is_same = facts.bucket_id == position.bucket_id and index.has_history
            return is_same and index.old_copies.has_mark(facts, position.number, position.nonce)
        return False

    async def plan(self, bucket: str, position: BucketPosition) -> RewindPlan:
        is_complete, facts = await self.is_complete(bucket, position), self._files.bucket(bucket)
        if facts.bucket_id != position.bucket_id:
            return RewindPlan(0, 0, 0, is_complete=False, is_same_bucket=False)
        restored = replaced = removed = 0
        async for step in self._steps_to(facts, position, removes=is_complete):
            if step.source is None:
                removed += 1
            elif step.is_present:
                replaced += 1
            else:
                restored += 1
        return RewindPlan(restored, replaced, removed, is_complete and await self.is_complete(bucket, position))

    async def rewind(self, bucket: str, position: BucketPosition, report: Report) -> None:
        """Make a bucket's objects those of a position, whatever its quota. They get the present time.

        Raises:
            ConflictError: The bucket was created again, or the position became incomplete meanwhile.
        """
        was_complete, facts = await self.is_complete(bucket, position), self._bucket_of(bucket, position)

        async def show(progress: Progress) -> None:
            await report(f"bucket {bucket}: changed {progress.files} files")

        async def steps() -> AsyncGenerator[_Step]:
            async for step in self._steps_to(facts, position, removes=was_complete):
                if step.source is None:  # its content of that time may just have been dropped
                    self._check_mark(facts, position)
                yield step

        await show(await self._take(facts, steps(), show, replaces=True, ignores_quota=True))
        if was_complete:
            await self._files.refresh(bucket)
            self._check_mark(facts, position)

    async def copy(self, bucket: str, position: BucketPosition, target_bucket: str, report: Report) -> None:
        """Store the objects of a position in another bucket, except those that it has. Raises as `rewind`."""
        was_complete, facts = await self.is_complete(bucket, position), self._bucket_of(bucket, position)
        await self._files.refresh(target_bucket)
        target, copied, report_at = self._files.bucket(target_bucket), 0, trio.current_time() + REPORT_EVERY_S
        slots = trio.Semaphore(COPIES_AT_ONCE)

        async def copy_one(stored: StoredObject) -> None:
            await self._copy(bucket, stored, target)
            slots.release()

        try:
            async with trio.open_nursery() as nursery, aclosing(self._keys(facts, mark=position.number)) as keys:
                async for history in keys:
                    stored = history.then.record if history.then else None
                    if isinstance(stored, StoredObject) and not _is_same(stored, self._files.known(target, stored.key)):
                        await slots.acquire()
                        nursery.start_soon(copy_one, stored)
                        copied += 1
                    if trio.current_time() >= report_at:
                        await report(f"bucket {target_bucket}: copied {copied} files")
                        report_at = trio.current_time() + REPORT_EVERY_S
        except BaseExceptionGroup as group:
            raise sole_error(group) from None
        await report(f"bucket {target_bucket}: copied {copied} files")
        if was_complete:
            self._check_mark(facts, position)

    def _bucket_of(self, name: str, position: BucketPosition) -> BucketFacts:
        bucket = self._files.bucket(name)
        if bucket.bucket_id != position.bucket_id:
            why = "it was removed and created again since then"
            hint = f"see `freecloud storage versions --bucket {name}`"
            raise ConflictError(f"bucket {name} has no such earlier state", why=why, hint=hint, code="bucket.replaced")
        return bucket

    def _check_mark(self, bucket: BucketFacts, position: BucketPosition) -> None:
        with self._files.index(bucket.name) as index:
            if index.old_copies.has_mark(bucket, position.number, position.nonce):
                return
        what = f"the earlier state of bucket {bucket.name} has become incomplete"
        raise ConflictError(what, why="old copies were deleted meanwhile", hint="try again", code="bucket.incomplete")

    async def _steps_to(self, bucket: BucketFacts, position: BucketPosition, *, removes: bool) -> AsyncGenerator[_Step]:
        async for history in self._keys(bucket, mark=position.number):
            if (removes or history.content_then) and (step := history.step_to(history.content_then)):
                yield step

    async def _copy(self, bucket: str, stored: StoredObject, target: BucketFacts) -> None:
        metadata = stored.etag, stored.content_type, stored.fields
        store = partial(put_copy, self._files, target, stored.key, metadata, stored.content.size_bytes)
        await stream_object(self._files, bucket, stored, store)

    # --- files and folders ------------------------------------------------------------------------------------

    async def restore(
        self,
        name: str,
        path: str,
        show: Callable[[Progress], Awaitable[None]],
        *,
        since_ms: int | None = None,
        dry_run: bool = False,
    ) -> Progress:
        """Give a file its previous content, or bring back a folder's deleted files. A removed bucket comes back too.

        Args:
            path: A key, or else a folder; "" for the whole bucket. With a slash at its end it is always a folder.
            since_ms: Undo only what happened after this time, but also the replacements in a folder.

        Raises:
            MissingError: Nothing is known of this path.
            ExhaustedError: The quota is reached; the files before that one were restored.
        """
        await self._files.refresh(name)
        bucket = find_bucket(self._files, name)
        is_file = not path.endswith("/") and self._first_key(bucket, path) == path
        prefix = path if is_file or not path else path.removesuffix("/") + "/"
        if path and self._first_key(bucket, prefix) is None:
            why = "it never existed, or its old copies were deleted"
            hint = f"see `freecloud storage versions --bucket {name}`"
            raise MissingError(
                f"no file or folder {path!r} in bucket {name}", why=why, hint=hint, code="object.missing"
            )
        if bucket.removed_ms and not dry_run:
            bucket = await self._create_again(bucket)

        async def steps() -> AsyncGenerator[_Step]:
            async with aclosing(self._keys(bucket, prefix=prefix, since_ms=since_ms)) as keys:
                async for history in keys:
                    if (source := _source_of(history, since_ms, is_file=is_file)) and (step := history.step_to(source)):
                        yield step
                    if is_file:
                        return

        return await self._take(bucket, steps(), show, replaces=is_file or since_ms is not None, dry_run=dry_run)

    def _first_key(self, bucket: BucketFacts, prefix: str) -> str | None:
        with self._files.index(bucket.name) as index:
            return next((each.record.key for each in index.kept_versions(bucket, prefix=prefix, limit=1)), None)

    async def _create_again(self, removed: BucketFacts) -> BucketFacts:
        """Create a removed bucket with its quota and its number of copies. It is private, and has no expiry rules."""
        name, deadline = removed.name, trio.current_time() + CHANGE_S
        with suppress(ConflictError):  # another client was first
            await self._files.make_bucket(name, removed.quota_bytes, deadline=deadline)
            await self._files.change(name, ChangeBucket(name, min_copies=removed.min_copies), deadline)
        await self._files.refresh(name)
        return self._files.bucket(name)

    # --- scanning and proposing -------------------------------------------------------------------------------

    async def _keys(
        self, bucket: BucketFacts, *, prefix: str = "", mark: int | None = None, since_ms: int | None = None
    ) -> AsyncGenerator[_KeyHistory]:
        history: _KeyHistory | None = None
        async with aclosing(scan(self._files, bucket, prefix)) as pages:
            async for page in pages:
                for version in page:
                    if history is None or history.key != version.record.key:
                        if history is not None:
                            yield history
                        history = _KeyHistory(version.record.key, mark, since_ms)
                    history.add(version)
        if history is not None:
            yield history

    async def _take(
        self,
        bucket: BucketFacts,
        steps: AsyncGenerator[_Step],
        show: Callable[[Progress], Awaitable[None]],
        *,
        replaces: bool,
        ignores_quota: bool = False,
        dry_run: bool = False,
    ) -> Progress:
        progress, show_at = Progress(), trio.current_time() + REPORT_EVERY_S
        batch: list[_Step] = []

        async def commit() -> None:
            handled = changed = len(batch)
            if not dry_run:
                versions = tuple((each.key, each.source.number if each.source else None) for each in batch)
                entry = RestoreObjects(bucket.name, bucket.bucket_id, versions, replaces, ignores_quota)
                done = await self._files.change(bucket.name, entry, trio.current_time() + CHANGE_S)
                handled, changed = map(int, done.detail.split())
            progress.files += changed
            progress.size_bytes += sum(size_of(each.source.record) for each in batch[:handled] if each.source)
            del batch[:handled]

        async with aclosing(steps):
            async for step in steps:
                batch.append(step)
                if len(batch) == BATCH:
                    await commit()
                if trio.current_time() >= show_at:
                    await show(progress)
                    show_at = trio.current_time() + REPORT_EVERY_S
        while batch:
            await commit()
        return progress


def _source_of(history: _KeyHistory, since_ms: int | None, *, is_file: bool) -> Version | None:
    """Return the content that a restore gives a key, or None to leave it alone."""
    if history.content_then:
        return history.content_then
    last = history.last
    if last is None or (since_ms is not None and history.last_ended_ms <= since_ms):
        return None
    if is_file and since_ms is None:
        return last
    was_renamed = last.old_copy is not None and last.old_copy.cause is Cause.RENAMED
    return None if history.current or was_renamed else last
