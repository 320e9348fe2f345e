"""Re-encrypts objects whose keys a removed node knows, and deletes keys that no object uses.

Progress needs no checkpoint: each object's record names its key, so any node can resume. A concurrent write to an
object wins over its re-encryption. The list of requested buckets is stored, so the work resumes after a restart.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence
from contextlib import aclosing, suppress
from functools import partial
from typing import Protocol

import trio

from consensus.ledger.ledger import Ledger
from consensus.log.disk import NoSpace
from mesh.errors import FreecloudError, MissingError
from mesh.job import Job, Jobs
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import FIRST_KEY, StoredObject
from storage.objects.bloom import parts_of
from storage.objects.bucket_keys import BucketKeys
from storage.objects.redact import short_id, without_names
from storage.objects.service import Files

SCAN_EVERY_S = 3600.0

RETRY_S = 600.0
"""The retry interval after a failure, as when a chunk is unavailable or there is no leader."""

KEYS_MAX = 100
"""A bucket with more keys is re-encrypted automatically. They share one secret, which has room for about 1,800."""

PAUSE_FACTOR = 1.0
"""The pause after each chunk, as a multiple of its duration. Half of the disks' and links' capacity is left free."""

PAGE = 200
REQUEST_S = 10.0
BEGIN_S = 60.0
CHANGE_S = 30.0
FAILURES_MAX = 10
"""This many consecutive failures mean that the cause is not a single unreadable object."""


class PersistentNames(Protocol):
    """Stores the list of buckets that await re-encryption, so that the work resumes after a daemon restart."""

    def read(self) -> Sequence[str]: ...

    def write(self, names: Sequence[str]) -> None:
        """Replace the stored names. Raises NoSpace or DiskError."""


class Rekey:
    """The background task that re-encrypts buckets and deletes unused keys.

    Args:
        files: The objects to re-encrypt.
        ledger: The cluster state. Its leader deletes unused keys.
        keys: The bucket keys.
        jobs: Records progress.
        note: Records an event, as (kind, text).
        kept: Stores the requested buckets by id, so that a stolen disk does not reveal their names.
    """

    def __init__(
        self,
        files: Files,
        ledger: Ledger,
        keys: BucketKeys,
        jobs: Jobs,
        note: Callable[[str, str], None],
        kept: PersistentNames,
    ) -> None:
        self._files = files.with_system_buckets()
        self._ledger = ledger
        self._keys = keys
        self._jobs = jobs
        self._note = note
        self._kept = kept
        self._queue: dict[str, None] = {}  # ids of buckets, in the order in which they were asked for
        self._requested = trio.Event()

    def count_outdated(self, buckets: Iterable[BucketFacts]) -> int:
        """Count the objects of these buckets that use an older key, according to this node."""
        objects = 0
        for bucket in buckets:
            with suppress(MissingError):  # a moment after it was made, or before this node was given its key
                newest = self._keys.generations(bucket.key_id)[0]
                objects += sum(count for generation, count in bucket.key_counts if generation != newest)
        return objects

    async def request(self, buckets: Iterable[BucketFacts]) -> None:
        """Queue these buckets for re-encryption in the background.

        Raises:
            NoSpace: The disk is full, and nothing was noted.
        """
        if count_outdated := [bucket.bucket_id for bucket in buckets if self.count_outdated([bucket])]:
            self._queue.update(dict.fromkeys(count_outdated))
            await self._save_queue()
            self._requested.set()

    async def _save_queue(self) -> None:
        await trio.to_thread.run_sync(self._kept.write, tuple(self._queue))

    async def run(self) -> None:
        """Re-encrypt the queued buckets, including those from before a restart, and delete unused keys, until
        cancelled.
        """
        if before := await trio.to_thread.run_sync(self._kept.read):
            self._queue.update(dict.fromkeys(before))
            self._requested.set()
        while True:
            with trio.move_on_after(RETRY_S if self._queue else SCAN_EVERY_S):
                await self._requested.wait()
            self._requested = trio.Event()
            is_mine = bool(self._queue) or self._ledger.is_leader
            for bucket_id in tuple(self._queue):
                if await self._finish_bucket(bucket_id):
                    del self._queue[bucket_id]
                    with suppress(NoSpace):  # the bucket is then checked again at the next start
                        await self._save_queue()
            if is_mine:
                await self.delete_unused_keys()

    async def _finish_bucket(self, bucket_id: str) -> bool:
        """Re-encrypt a bucket, and return whether nothing is left to do."""
        try:
            await self._ledger.read_barrier(deadline=trio.current_time() + BEGIN_S)
            found = _named(self._files.indexes.available_buckets(), bucket_id)
            if not found:  # or this node's copy of its group is behind
                await self._files.indexes.catch_up_groups(deadline=trio.current_time() + BEGIN_S)
                found = _named(self._files.buckets(), bucket_id)
            if found:
                await self._files.refresh(found[0])
                await self.reencrypt(found[0])
            return not found or not self.count_outdated([self._files.bucket(found[0])])
        except FreecloudError:
            return False

    async def reencrypt(self, name: str) -> int:
        """Re-encrypt all objects of a bucket that do not use its newest key, and return their number."""
        done, which = 0, "a bucket"
        try:
            bucket = self._files.bucket(name)
            total, which = self.count_outdated([bucket]), f"bucket {short_id(bucket.bucket_id)}"
            with self._jobs.running("files.rekey", f"re-encrypting {which} with its newest key", total) as job:
                try:
                    await self._reencrypt_all(name, job)
                finally:
                    done = job.done
        except FreecloudError as error:
            self._note("files.rekey", f"cannot re-encrypt {which} yet: {without_names(error)}")
        if done:
            self._note("files.rekeyed", f"{done} objects in {which} were re-encrypted with its newest key")
        return done

    async def _reencrypt_all(self, name: str, job: Job) -> None:
        """Re-encrypt a bucket's old objects. A failure does not stop the others, and the last one is raised."""
        failures = 0
        failure: FreecloudError | None = None
        async with aclosing(self._old_in(name)) as steps:
            async for reencrypt in steps:
                try:
                    job.done += await reencrypt(change_s=CHANGE_S, pause_factor=PAUSE_FACTOR)
                    failures = 0
                except FreecloudError as error:
                    failure, failures = error, failures + 1
                    if failures == FAILURES_MAX:
                        raise
        if failure is not None:
            raise failure

    async def _old_in(self, name: str) -> AsyncGenerator[Callable[..., Awaitable[bool]]]:
        """Yield a call that re-encrypts it for each part, version and old copy that is under an old key."""
        bucket = self._files.bucket(name)
        async for parts in parts_of(partial(self._files.index, name), bucket):
            from storage.objects.multipart import Multipart

            newest = self._keys.generations(bucket.key_id)[0]
            for position, part in parts:
                if part.content.generation != newest:
                    yield partial(Multipart(self._files).reencrypt, bucket, position, part.content)
        after = "", 0
        while True:
            await trio.lowlevel.checkpoint()  # there may be millions, and few of them old
            bucket = self._files.bucket(name)
            with self._files.index(name) as index:
                page = index.kept_versions(bucket, after=after, limit=PAGE)
            newest = self._keys.generations(bucket.key_id)[0]
            for version in page:
                stored = version.record
                if isinstance(stored, StoredObject) and stored.content.generation != newest:
                    yield partial(self._files.reencrypt, name, stored, version.number)
            if not page:
                break
            after = page[-1].record.key, page[-1].number

    async def delete_unused_keys(self) -> None:
        """Delete unused keys, and queue the buckets that have too many keys for re-encryption."""
        with suppress(FreecloudError):  # in an hour again
            buckets = self._files.indexes.available_buckets()
            await self.request(bucket for bucket in buckets if len(bucket.key_counts) > KEYS_MAX)
            for bucket in buckets:
                with suppress(FreecloudError):  # it got another key meanwhile, is gone, or its group has no quorum
                    if self._unused_generations(bucket):
                        await self._delete_keys(bucket.name)

    async def _delete_keys(self, name: str) -> None:
        """Delete a bucket's unused keys.

        Once the index refuses data under an old key, that key's objects can only become fewer. A restored version uses
        the key of an existing version, so it is never a key's first user. It is therefore enough that this node's index
        has caught up to that point.
        """
        taken_from = await self._files.indexes.retire_keys(name, deadline=trio.current_time() + REQUEST_S)
        bucket = self._files.bucket(name)  # nothing is awaited between this and the check of the keys
        if unused := frozenset(each for each in self._unused_generations(bucket) if each < taken_from):
            await self._keys.forget(bucket.key_id, unused, deadline=trio.current_time() + REQUEST_S)

    def _unused_generations(self, bucket: BucketFacts) -> frozenset[int]:
        """Return the generations of the keys that no object uses or will use."""
        kept = self._keys.generations(bucket.key_id)
        needed = {kept[-1] if generation == FIRST_KEY else generation for generation, _ in bucket.key_counts}
        return frozenset(kept[1:]) - needed


def _named(buckets: Iterable[BucketFacts], bucket_id: str) -> list[str]:
    return [bucket.name for bucket in buckets if bucket.bucket_id == bucket_id]
