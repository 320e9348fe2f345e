"""Deletes objects and old versions according to their bucket's expiry rules (`storage.index.index_expiry`).

Incomplete multipart uploads and old copies expire in every bucket.

The leader scans periodically, and a node that changes a rule scans immediately. Any node may scan at any time, because
each deletion is checked again when it is applied. A clock that is set forward could empty buckets, however. So the time
comes from a majority of clocks, and a jump is accepted only after it has persisted (`SteadyTime`). An object written
under a leader whose clock is behind ages from the last scan (`BucketSettings.reached_ms`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import batched

import trio

from consensus.ledger.ledger import Ledger
from mesh.errors import FreecloudError, MissingError, UnavailableError
from mesh.job import Job, Jobs
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import Expire, Expiry, SetExpiry, StoredObject
from storage.index.index_expiry import may_be_due
from storage.objects.redact import short_id, without_names
from storage.objects.service import Files

SCAN_EVERY_S = 3600.0
PAGE = 200
BATCH = 50
"""The versions that one entry deletes. It delays all other entries for a few milliseconds."""

CHANGE_S = 30.0
PAUSE_FACTOR = 1.0
"""The pause after each entry, as a multiple of its duration. Half of the group's capacity is left to clients."""

JUMP_MS = 60_000
"""No clock drifts this far between two scans."""

ACCEPTED_AFTER_S = 24 * 3600.0
"""The time that an operator has to notice that the mesh's clocks are wrong."""


class SteadyTime:
    """A wall clock that ignores a forward jump until it has lasted for a day, because the jump may be a mistake."""

    def __init__(self) -> None:
        self._ahead_ms: int | None = None  # the wall clock minus the time since boot
        self._jump: tuple[int, float] | None = None  # the smallest offset since a jump, and when the jump was seen

    def accept(self, wall_ms: int, boottime_s: float) -> int:
        """Return the accepted Unix time in milliseconds.

        Args:
            wall_ms: The wall clock's reading.
            boottime_s: The reading of a monotonic clock that includes system suspend.
        """
        since_boot_ms = int(boottime_s * 1000)
        ahead_ms = wall_ms - since_boot_ms
        if self._ahead_ms is None or ahead_ms <= self._ahead_ms + JUMP_MS:
            self._ahead_ms, self._jump = ahead_ms, None
        elif self._jump is None or ahead_ms > self._jump[0] + JUMP_MS:
            self._jump = ahead_ms, boottime_s  # another jump is another mistake
        elif boottime_s - self._jump[1] >= ACCEPTED_AFTER_S:
            self._ahead_ms, self._jump = ahead_ms, None
        else:
            self._jump = min(ahead_ms, self._jump[0]), self._jump[1]
        return self._ahead_ms + since_boot_ms


class Expirer:
    """The background task that deletes expired objects, versions and multipart uploads.

    Args:
        files: The buckets to scan.
        ledger: The cluster state. Its leader runs the periodic scan.
        now_ms: Returns a time that the clocks of a majority of voters have reached, or None if they are unreachable.
        jobs: Records progress.
        note: Records an event, as (kind, text).
        boottime: Returns monotonic seconds that include system suspend.
    """

    def __init__(
        self,
        files: Files,
        ledger: Ledger,
        now_ms: Callable[[], Awaitable[int | None]],
        jobs: Jobs,
        note: Callable[[str, str], None],
        *,
        boottime: Callable[[], float],
    ) -> None:
        self._files = files
        self._ledger = ledger
        self._now_ms = now_ms
        self._boottime = boottime
        self._time = SteadyTime()
        self._jobs = jobs
        self._note = note
        self._requested = trio.Event()

    async def set(self, bucket_name: str, expiry: tuple[Expiry, ...], *, deadline: float) -> None:
        """Replace a bucket's expiry rules, and start a scan.

        Raises:
            UsageError: The rules are invalid.
            MissingError: The bucket does not exist.
        """
        await self._files.change(bucket_name, SetExpiry(bucket_name, expiry), deadline)
        self.request_scan()

    def request_scan(self) -> None:
        self._requested.set()

    async def run(self) -> None:
        """Scan periodically and on request, until cancelled."""
        while True:
            with trio.move_on_after(SCAN_EVERY_S):
                await self._requested.wait()
            is_requested, self._requested = self._requested.is_set(), trio.Event()
            try:
                if is_requested or self._ledger.is_leader:
                    await self.round()
                else:
                    await self._candidates()  # a future leader must know how old a clock jump is
            except FreecloudError as error:
                self._note("files.expiry", f"some expired objects could not be deleted yet: {without_names(error)}")

    async def round(self) -> int:
        """Delete all expired versions, and return their number.

        Raises:
            FreecloudError: The scan failed; the next one deletes the rest.
        """
        removed = 0
        failure: FreecloudError | None = None
        wanted, now_ms = await self._candidates()
        for bucket in wanted:
            where = f"in bucket {short_id(bucket.bucket_id)}"
            total = bucket.objects + bucket.old_versions
            try:
                await self._expire_old_copies(bucket, now_ms)
                await self._expire_uploads(bucket, now_ms)
                if bucket.removed_ms or not bucket.settings.expiry:
                    continue
                with self._jobs.running("files.expire", f"deleting expired objects {where}", total) as job:
                    expired = await self._expire(bucket, now_ms, job)
            except MissingError:
                continue  # the bucket has gone
            except FreecloudError as error:
                failure = error  # the next bucket may be in a group that has a quorum
                continue
            removed += expired
            if expired:
                self._note("files.expired", f"{expired} objects and old versions {where} have expired")
        if failure is not None:
            raise failure
        return removed

    async def _candidates(self) -> tuple[list[BucketFacts], int]:
        """Return all buckets, and the time. Return no buckets if the time is unknown."""
        buckets = self._files.indexes.available_buckets(or_removed=True)
        wall_ms = await self._now_ms() if buckets else None  # a jump must be known before the first file is deleted
        return ([], 0) if wall_ms is None else (buckets, self._time.accept(wall_ms, self._boottime()))

    async def _expire_old_copies(self, bucket: BucketFacts, now_ms: int) -> None:
        if bucket.old_copies.count or bucket.removed_ms:
            from storage.objects.old_copies import OldCopyRemoval

            await OldCopyRemoval(self._files, bucket).drop_due(now_ms)

    def _has_uploads(self, bucket: BucketFacts) -> bool:
        with suppress(UnavailableError):  # another index is being fetched
            return self._files.incomplete_uploads(bucket)[0] > 0
        return False

    async def _expire_uploads(self, bucket: BucketFacts, now_ms: int) -> None:
        if not self._has_uploads(bucket):
            return
        from storage.objects.multipart import Multipart

        if aborted := await Multipart(self._files).expire(bucket, now_ms, change_s=CHANGE_S):
            text = f"{aborted} incomplete multipart uploads in bucket {short_id(bucket.bucket_id)} have expired"
            self._note("files.expired", text)

    async def _expire(self, bucket: BucketFacts, now_ms: int, job: Job) -> int:
        after, removed, kept = ("", 0), 0, 0
        await self._files.change(bucket.name, Expire(bucket.name, (), now_ms), trio.current_time() + CHANGE_S)
        while True:
            await trio.lowlevel.checkpoint()  # there may be millions, and few of them due
            with self._files.index(bucket.name) as index:
                page = index.versions(bucket, after=after, limit=PAGE)
                due = []
                for each in page:
                    key = each.record.key
                    if key != after[0]:
                        kept = 0
                    after = key, each.number
                    if may_be_due(bucket.settings.expiry, each, now_ms) and index.is_due(
                        bucket, key, each.number, now_ms, kept=kept
                    ):
                        due.append((key, each.number))
                    if not each.is_newest and isinstance(each.record, StoredObject):
                        kept += 1
            for batch in batched(due, BATCH, strict=False):
                began = trio.current_time()
                change = Expire(bucket.name, batch, now_ms)
                done = await self._files.change(bucket.name, change, began + CHANGE_S)
                removed += int(done.detail)
                await trio.sleep(PAUSE_FACTOR * (trio.current_time() - began))
            job.done += len(page)
            if not page:
                return removed
