"""Keeps an extra copy of every referenced chunk on a part-time node. Only such a node imports this module.

The node pulls, so no writer waits for it. It takes new chunks from the entries that its own indexes apply. It scans an
index only at the start, after the index's file was replaced, after a failure, and every six hours. Nothing is deleted
here; garbage collection is the same as on every node (`storage.maintenance.repair`).

Progress is recorded in the cluster state, so that other nodes know it while this one sleeps.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import field, replace
from functools import partial
from math import inf

import trio

from consensus.layout.state import Mirrored, for_layout
from consensus.ledger.ledger import Ledger
from consensus.log.disk import NoSpace
from mesh.backoff import Backoff
from mesh.dataclass import dataclass
from mesh.errors import DiskError, FreecloudError, ProtocolError
from mesh.job import Job, Jobs
from mesh.names import NodeId
from storage.chunks.lazy_store import LazyChunkStore
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import (
    FILES,
    INLINE,
    ChangeUpload,
    Content,
    ImportVersion,
    PutObject,
    ReencryptObject,
    ReencryptVersion,
    StoredObject,
    Versioning,
)
from storage.index.index_tables import IndexPart
from storage.index.index_uploads import UPLOADS, CompleteUpload, PutPart, ReencryptPart
from storage.index.indexes import Opened
from storage.objects.bloom import pages_of
from storage.objects.service import Files
from storage.replication.replicator import ChunkReplicator
from storage.replication.throttle import Throttle

QUEUED_BYTES_MAX = 1024 * 1024
"""The limit on the unprocessed entries of one index. Beyond it they are dropped, and the index is scanned."""

REPORT_EVERY_S = 3.0
"""The least time between two reports. Each is a Raft entry, and an idle node sends none."""

SCAN_EVERY_S = 6 * 3600.0
RETRY_S, RETRY_S_MAX = 5.0, 600.0

BATCH = 256
CONCURRENT_FETCHES = 4
"""Chunks that are fetched at once."""

FETCH_S = 60.0
REQUEST_S = 5.0

Contents = AsyncIterator[tuple[BucketFacts, Content]]


@dataclass(slots=True)
class _Followed:
    """The outstanding work for one object index."""

    opened: Opened
    entries: list[bytes] = field(default_factory=list)
    queued_bytes: int = 0
    needs_scan: bool = True
    missing: int = 0  # chunks known to be missing; an unreadable chunk list counts as one


class Mirror:
    """The background task that copies every referenced chunk to this part-time node.

    Args:
        me: This node.
        store: The local chunk store.
        replicator: Access to the chunks on other nodes.
        files: The objects that reference chunks.
        ledger: The cluster state, which receives the reports.
        has_room: Returns whether the disk may take more chunks.
        now_ms: Returns the leader's wall clock.
        throttle: The bandwidth limit, charged for each chunk.
        jobs: Records progress.
    """

    def __init__(
        self,
        me: NodeId,
        store: LazyChunkStore,
        replicator: ChunkReplicator,
        files: Files,
        ledger: Ledger,
        *,
        has_room: Callable[[], bool],
        now_ms: Callable[[], Awaitable[int]],
        throttle: Throttle,
        jobs: Jobs,
    ) -> None:
        self._me, self._store, self._replicator, self._files, self._ledger = me, store, replicator, files, ledger
        self._has_room, self._now_ms, self._throttle, self._jobs = has_room, now_ms, throttle, jobs
        self._followed: dict[IndexPart, _Followed] = {}
        self._woken = trio.Event()
        self._backoff = Backoff(RETRY_S, RETRY_S_MAX)
        self._scan_at = trio.current_time() + SCAN_EVERY_S
        self._retry_at = inf
        self._report_at = -inf
        self._is_full = False

    def wake(self) -> None:
        """Look for new indexes, and for a report that is due."""
        self._woken.set()

    def retry(self) -> None:
        """Try the missing chunks again now, because a node that may have them has returned."""
        self._backoff.reset()
        if self._retry_at < inf:
            self._retry_at = trio.current_time()
        self.wake()

    async def run(self) -> None:
        """Copy and report until cancelled. Raises DiskError if the process must end."""
        try:
            while True:
                self._woken = trio.Event()
                await self.round()
                report_at = inf if self._is_reported() else self._report_at
                with trio.move_on_at(min(self._scan_at, self._retry_at, report_at)):
                    await self._woken.wait()
        finally:
            for part in self._followed:
                part.watcher = None

    async def round(self) -> None:
        """Copy the chunks of all changes so far, and report if that is due."""
        self._follow()
        is_due = trio.current_time() >= self._report_at and not self._is_reported()
        confirmed_ms = await self._catch_up() if is_due else None
        self._follow()
        position = self._position()
        self._plan_scans()
        for followed in self._followed.values():
            await self._copy_index(followed)
        missing = self._missing()
        self._is_full &= bool(missing)
        if not missing:
            self._retry_at = inf
            self._backoff.reset()
        elif self._retry_at == inf:
            self._retry_at = trio.current_time() + self._backoff.failed()
        if confirmed_ms is not None:
            await self._report(Mirrored(position, 0 if missing else confirmed_ms, missing, self._is_full))

    # --- following the indexes --------------------------------------------------------------------------------

    def _follow(self) -> None:
        for part, opened in self._files.indexes.parts().items():
            if part not in self._followed:
                self._followed[part] = _Followed(opened, needs_scan=bool(part.applied or part.required_entry))
                part.watcher = partial(self._note_entry, self._followed[part])

    def _note_entry(self, followed: _Followed, payload: bytes | None) -> None:
        """Queue an applied entry. This runs inside the state machine's batch, so it does nothing else."""
        if payload is None or followed.queued_bytes + len(payload) > QUEUED_BYTES_MAX:
            followed.entries, followed.queued_bytes, followed.needs_scan = [], 0, True
        elif not followed.needs_scan:
            followed.entries.append(payload)
            followed.queued_bytes += len(payload)
        self.wake()

    def _plan_scans(self) -> None:
        now = trio.current_time()
        for part, followed in self._followed.items():
            is_retried = now >= self._retry_at and followed.missing > 0
            followed.needs_scan |= is_retried or (now >= self._scan_at and part.applied > 0)
        if now >= self._retry_at:
            self._retry_at, self._is_full = inf, False
        if now >= self._scan_at:
            self._scan_at = now + SCAN_EVERY_S

    def _position(self) -> int:
        return sum(part.applied for part in self._followed)

    def _missing(self) -> int:
        return sum(followed.missing for followed in self._followed.values())

    # --- copying ----------------------------------------------------------------------------------------------

    async def _copy_index(self, followed: _Followed) -> None:
        entries, needs_scan = followed.entries, followed.needs_scan
        followed.entries, followed.queued_bytes, followed.needs_scan = [], 0, False
        try:
            if needs_scan:
                await self._scan(followed)
            elif entries:
                async for names, unlisted in self._lacking(self._added_by(entries, followed.opened)):
                    followed.missing += unlisted + len(names) - await self._fetch_all(names)
        except DiskError:
            raise
        except FreecloudError:  # the index's file is being fetched, or the store has no room to open
            followed.missing = max(1, followed.missing)
            self._is_full |= not self._has_room()

    async def _scan(self, followed: _Followed) -> None:
        """Count the missing chunks of an index first, so that a long copy can report how many are left."""
        followed.missing = sum([len(names) + more async for names, more in self._lacking(_all_in(followed.opened))])
        if not followed.missing:
            return
        if not self._has_room():
            self._is_full = True
            return
        failed = 0
        with self._jobs.running("files.mirror", "copying chunks to this part-time node", followed.missing) as job:
            async for names, unlisted in self._lacking(_all_in(followed.opened)):
                fetched = await self._fetch_all(names, job)
                failed += unlisted + len(names) - fetched
                followed.missing = max(1, job.total - job.done)
                if trio.current_time() >= self._report_at + REPORT_EVERY_S and job.done < job.total and fetched:
                    await self._report(Mirrored(self._position(), 0, self._missing(), self._is_full))
        followed.missing = failed

    async def _added_by(self, entries: Sequence[bytes], opened: Opened) -> Contents:
        """Yield the contents that these entries added, except those known to have been discarded since."""
        for payload in entries:
            await trio.lowlevel.checkpoint()
            if (added := _addition_in(payload)) is None:
                continue
            name, key, content = added
            with opened() as index:
                if (bucket := index.bucket(name, or_removed=True)) is None:
                    continue
                if key and bucket.settings.versioning is Versioning.NEVER and not index.keeps_old_copies(bucket):
                    stored = index.find(bucket, key)
                    if stored is None or stored.content != content:
                        continue
            yield bucket, content

    async def _lacking(self, contents: Contents) -> AsyncIterator[tuple[list[bytes], int]]:
        """Yield batches of the chunks that this node lacks, each with a count of chunk lists that were unreadable."""
        names: list[bytes] = []
        unlisted = 0
        async for bucket, content in contents:
            try:
                if not self._files.keyring.has_all(bucket):
                    await self._files.indexes.refresh_ledger()  # the key and the object come through different logs
                async for name in self._files.chunks_of(bucket, content):
                    names.append(name)
                    if len(names) >= BATCH:
                        yield await self._missing_locally(names), unlisted
                        names, unlisted = [], 0
            except DiskError:
                raise
            except FreecloudError:
                unlisted += 1
        yield await self._missing_locally(names), unlisted

    async def _missing_locally(self, names: Sequence[bytes]) -> list[bytes]:
        held = await trio.to_thread.run_sync(self._store.has, names) if names else {}
        return [name for name in dict.fromkeys(names) if name not in held]

    async def _fetch_all(self, names: Sequence[bytes], job: Job | None = None) -> int:
        """Store these chunks here, and return how many arrived."""
        waiting, fetched = iter(names), 0

        async def fetch_some() -> None:
            nonlocal fetched
            for name in waiting:
                if await self._fetch(name):
                    fetched += 1
                    if job is not None:
                        job.done += 1

        async with trio.open_nursery() as nursery:
            for _ in range(min(CONCURRENT_FETCHES, len(names))):
                nursery.start_soon(fetch_some)
        return fetched

    async def _fetch(self, name: bytes) -> bool:
        self._is_full |= not self._has_room()
        if self._is_full:
            return False
        try:
            ciphertext = await self._replicator.fetch_for_repair(name, deadline=trio.current_time() + FETCH_S)
            await self._replicator.store_locally(name, ciphertext)
        except DiskError:
            raise
        except FreecloudError as error:  # it is reported as missing, and tried again
            self._is_full |= isinstance(error, NoSpace)
            return False
        await self._throttle.pay(len(ciphertext))
        return True

    # --- reporting --------------------------------------------------------------------------------------------

    def _is_reported(self) -> bool:
        known = self._ledger.state.layout.mirrored.get(self._me)
        now = Mirrored(self._position(), 0, self._missing(), self._is_full)
        return known is not None and replace(known, synced_ms=0) == now

    async def _catch_up(self) -> int | None:
        """Apply every change that is complete by now, and return that time; None without a quorum."""
        self._report_at = trio.current_time() + REPORT_EVERY_S
        if self._ledger.leader is None:
            return None
        now_ms, deadline = await self._now_ms(), trio.current_time() + REQUEST_S
        try:
            await self._ledger.read_barrier(deadline=deadline)
            await self._files.indexes.catch_up_groups(deadline=deadline)
        except FreecloudError:
            self._report_at = trio.current_time() + REPORT_EVERY_S
            return None
        return now_ms

    async def _report(self, report: Mirrored) -> None:
        with suppress(FreecloudError):  # `_is_reported` stays false, so it is sent again
            await self._ledger.propose(for_layout(report), deadline=trio.current_time() + REQUEST_S)
        self._report_at = trio.current_time() + REPORT_EVERY_S


async def _all_in(opened: Opened) -> Contents:
    """Yield the content of every version and every part in an index, unless it is stored inline."""
    async for page in pages_of(opened):
        for bucket, version in page:
            if isinstance(version.record, StoredObject) and version.record.content.depth != INLINE:
                yield bucket, version.record.content


def _addition_in(payload: bytes) -> tuple[str, str, Content] | None:
    """Return the bucket, key and content of an entry that adds chunks. The key is "" unless it is a current object."""
    try:
        change: object = FILES.decode(payload)
        upload: object = UPLOADS.decode(change.entry) if isinstance(change, ChangeUpload) else None
    except ProtocolError:
        return None  # a consistency check, or a format that was replaced before there were part-time nodes
    found = None
    match change, upload:
        case PutObject(bucket=bucket, key=key, content=content) | ReencryptObject(
            bucket=bucket, key=key, now=content
        ), _:
            found = bucket, key, content
        case ReencryptVersion(bucket=bucket, now=content) | ImportVersion(
            bucket=bucket, content=Content() as content
        ), _:
            found = bucket, "", content
        case ChangeUpload(bucket=bucket), CompleteUpload(key=key, content=content):
            found = bucket, key, content
        case ChangeUpload(bucket=bucket), PutPart(content=content) | ReencryptPart(now=content):
            found = bucket, "", content
    return None if found is None or found[2].depth == INLINE else found
