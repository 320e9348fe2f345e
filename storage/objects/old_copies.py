"""Deletes a bucket's old copies: when the owner asks, when their time is over, and when a disk is short."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Sequence

import trio

from consensus.proposals.refusal_texts import error_of
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import DeleteVersions, Version
from storage.index.index_old_copies import KEPT_MS, Droppable
from storage.index.index_rules import is_system_bucket, no_bucket, not_empty, size_of
from storage.index.index_tables import IndexTables
from storage.objects.service import Files

BATCH = 100
"""The keys in one entry, and on one page of a scan. An entry delays the others for about ten milliseconds."""

CHANGE_S = 30.0


def find_bucket(files: Files, name: str) -> BucketFacts:
    """Return a bucket, even a removed one that still has old copies. Raises MissingError if there is none."""
    with files.index(name) as index:
        bucket = index.bucket(name, or_removed=True)
    if bucket is None or is_system_bucket(name):
        raise error_of(no_bucket(name))
    return bucket


def _as_now(index: IndexTables, bucket: BucketFacts) -> BucketFacts:
    now = index.bucket(bucket.name, or_removed=True)
    if now is None or now.bucket_id != bucket.bucket_id:
        raise error_of(no_bucket(bucket.name))
    return now


async def scan(files: Files, bucket: BucketFacts, prefix: str = "") -> AsyncGenerator[list[Version]]:
    """Yield pages of a bucket's versions and old copies. Raises MissingError if the bucket goes meanwhile."""
    after = "", 0
    while True:
        await trio.lowlevel.checkpoint()
        with files.index(bucket.name) as index:
            page = index.kept_versions(_as_now(index, bucket), prefix=prefix, after=after, limit=BATCH)
        if not page:
            return
        after = page[-1].record.key, page[-1].number
        yield page


class OldCopyRemoval:
    """Permanent deletions in one bucket. Each can be repeated after a failure. The caller refreshes the bucket."""

    def __init__(self, files: Files, bucket: BucketFacts) -> None:
        self._files = files
        self._bucket = bucket
        self.count = self.size_bytes = 0  # deleted so far

    async def purge(self, path: str = "", *, dry_run: bool = False) -> None:
        """Delete the old copies of a key and of the folder of that name, or all; with the last, a removed bucket."""
        folder = path.removesuffix("/") + "/" if path else ""

        def is_wanted(version: Version) -> bool:
            key = version.record.key
            return version.old_copy is not None and (key == path or key.startswith(folder))

        await self._delete_where(is_wanted, path, dry_run)
        if not dry_run:
            await self._finish()

    async def delete_old_versions(self) -> None:
        """Delete the old versions of a bucket that has no objects. Raises ConflictError if it has some."""
        if self._bucket.objects:
            raise error_of(not_empty(self._bucket.name, self._bucket.objects, 0))
        # Delete markers go last, or an interruption would bring deleted files back.
        await self._delete_where(lambda each: not each.old_copy and not each.is_newest)
        await self._delete_where(lambda each: not each.old_copy)

    async def drop_due(self, now_ms: int) -> None:
        """Delete the old copies whose time is over, and a removed bucket with its last one."""
        while copies := self._next(due_by_ms=now_ms):
            began = trio.current_time()
            await self._delete(copies)
            await trio.sleep(trio.current_time() - began)  # half of the group's capacity is left to clients
        await self._finish()

    def can_release(self, made_before_ms: int | None) -> bool:
        return bool(self._releasable(made_before_ms))

    def _releasable(self, made_before_ms: int | None) -> list[Droppable]:
        return self._next(due_by_ms=None if made_before_ms is None else made_before_ms + KEPT_MS)

    async def release(self, size_bytes: int, *, made_before_ms: int | None) -> None:
        """Delete the least important old copies that have this size together, because a disk is short."""
        while self.size_bytes < size_bytes:
            chosen, left_bytes = [], size_bytes - self.size_bytes
            for copy in self._releasable(made_before_ms):
                if left_bytes > 0:
                    chosen.append(copy)
                    left_bytes -= copy.size_bytes
            if not chosen:
                return
            await self._delete(chosen, is_early=True)

    def _next(self, *, due_by_ms: int | None) -> list[Droppable]:
        with self._files.index(self._bucket.name) as index:
            bucket = index.bucket(self._bucket.name, or_removed=True)
            if bucket is None or bucket.bucket_id != self._bucket.bucket_id or not bucket.old_copies.count:
                return []
            return index.old_copies.to_drop(bucket, due_by_ms=due_by_ms, limit=BATCH)

    async def _delete_where(
        self, is_wanted: Callable[[Version], bool], prefix: str = "", dry_run: bool = False
    ) -> None:
        chosen: list[Droppable] = []
        async for page in scan(self._files, self._bucket, prefix):
            # A page's versions wait for the next page, because the last deletion may take a removed bucket with it.
            await self._delete(chosen, dry_run=dry_run)
            chosen = [Droppable(each.record.key, each.number, size_of(each.record)) for each in page if is_wanted(each)]
        await self._delete(chosen, dry_run=dry_run)

    async def _finish(self) -> None:
        with self._files.index(self._bucket.name) as index:
            bucket = index.bucket(self._bucket.name, or_removed=True)
        if bucket and bucket.bucket_id == self._bucket.bucket_id and bucket.removed_ms and not bucket.old_copies.count:
            await self._propose((), is_early=False)

    async def _delete(self, copies: Sequence[Droppable], *, is_early: bool = False, dry_run: bool = False) -> None:
        if copies and not dry_run:
            await self._propose(tuple((each.key, each.number) for each in copies), is_early=is_early)
        self.count += len(copies)
        self.size_bytes += sum(each.size_bytes for each in copies)

    async def _propose(self, versions: tuple[tuple[str, int], ...], *, is_early: bool) -> None:
        name, deadline = self._bucket.name, trio.current_time() + CHANGE_S
        done = await self._files.change(
            name, DeleteVersions(name, self._bucket.bucket_id, versions, is_early), deadline
        )
        await self._files.drop_keys(done.detail.split(), deadline=deadline)
        await self._files.refresh(name)
