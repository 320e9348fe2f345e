"""Purges objects from CDN caches when they are changed through this node. A child process makes the requests."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable, Sequence
from dataclasses import asdict
from functools import partial
from math import inf

import trio

from daemon.base.clock import wall_ms, when
from daemon.cluster.core import NodeCore
from daemon.documents.cdn import PurgeCounts
from daemon.files.cdn.directory import Directory
from daemon.files.cdn.freshness import PURGE_DELAY_S
from daemon.files.cdn.purge_queue import EVERYTHING, PATHS_MAX, PurgeQueue
from daemon.files.cdn.settings import Cloudflare, Settings
from daemon.monitoring.export.process import ExportProcess, ProcessFailure
from daemon.monitoring.export.sinks.base import Delivery
from mesh.errors import FreecloudError, MissingError
from storage.index import index_entries as entries
from storage.index.index_uploads import UPLOADS, CompleteUpload
from storage.objects.redact import short_id, without_names
from storage.objects.service import Files
from storage.s3.public_settings import INDEX_PAGE

PROGRAM = (sys.executable, "-P", "-m", "daemon.files.cdn.child")

ATTEMPT_S = 45.0
PAGE = 500

CHANGES_OF_ONE_KEY = (
    entries.PutObject,
    entries.SetMetadata,
    entries.DeleteObject,
    entries.DeleteVersion,
    entries.RestoreVersion,
)


def changed_keys(change: entries.Change) -> Iterable[str]:
    """List the objects whose public content or headers a change of the index may alter."""
    if isinstance(change, entries.Expire | entries.RestoreObjects):
        return {key for key, _ in change.versions}
    if isinstance(change, entries.ChangeUpload):
        entry: object = UPLOADS.decode(change.entry)
        return (entry.key,) if isinstance(entry, CompleteUpload) else ()
    if isinstance(change, entries.PutObject) and change.moved_from:
        return change.key, change.moved_from
    return (change.key,) if isinstance(change, CHANGES_OF_ONE_KEY) else ()


def paths_of(key: str, *, is_website: bool) -> list[str]:
    """List the paths below a CDN's URL that serve an object."""
    is_index = is_website and key.rpartition("/")[2] == INDEX_PAGE
    return [key, key.removesuffix(INDEX_PAGE)] if is_index else [key]


class Lane:
    """The queue of pending cache purges for one bucket at one CDN URL, and the state of the task that sends them."""

    def __init__(self, settings: Settings, url: str) -> None:
        self.bucket, self.bucket_id, self.url = settings.bucket, settings.bucket_id, url
        self.cloudflare: Cloudflare | None = None
        self.queue = PurgeQueue(PURGE_DELAY_S)
        self.error_ms = 0
        self.is_running = False
        self.listing: trio.CancelScope | None = None
        """Set while the bucket's keys are being queued."""
        self.listed_at = -inf  # when that last ended
        self._changed = trio.Event()

    def end_listing(self) -> None:
        self.listing, self.listed_at = None, trio.current_time()
        self.notify()

    def notify(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    async def wait(self, until: float = inf) -> None:
        with trio.move_on_at(until):
            await self._changed.wait()


class Purger:
    def __init__(self, core: NodeCore, files: Files, directory: Directory) -> None:
        self._core = core
        self._files = files
        self._directory = directory
        self._lanes: dict[tuple[str, str], Lane] = {}  # by bucket id and URL
        self._process = ExportProcess(lambda _: None, lambda _: None, program=PROGRAM, name="the purge process")
        core.tasks.start("CDN purge process", self._process.run)

    def note_change(self, bucket: str, change: entries.Change) -> None:
        """Queue the purges for a change that was, or may have been, committed."""
        for settings in self._directory.named(bucket):
            if settings.cdn and settings.is_public and (keys := changed_keys(change)):
                self.purge(settings, keys)

    def purge(self, settings: Settings, keys: Iterable[str]) -> None:
        paths = [path for key in keys for path in paths_of(key, is_website=settings.is_website)]
        for lane in self.lanes(settings):
            self._add(lane, paths)

    def purge_all(self, settings: Settings) -> None:
        """Purge the whole bucket: by prefix at Cloudflare, and elsewhere each object that it has now."""
        for lane in self.lanes(settings):
            if lane.cloudflare:
                self._add(lane, [EVERYTHING])
                continue
            if lane.listing is not None:
                lane.listing.cancel()
            lane.listing = self._core.tasks.start("CDN bucket purge", partial(self._queue_bucket, lane))

    def lanes(self, settings: Settings) -> list[Lane]:
        found = []
        for url in settings.cdn.urls if settings.cdn else ():
            if (lane := self._lanes.get((settings.bucket_id, url))) is None:
                self._forget_unused()
                lane = self._lanes[settings.bucket_id, url] = Lane(settings, url)
            self._is_wanted(lane)
            found.append(lane)
        return found

    async def attempt(self, url: str, cloudflare: Cloudflare | None, paths: Sequence[str]) -> Delivery:
        """Make one attempt to purge these paths. A failure is a result."""
        message = {"url": url, "cloudflare": cloudflare and asdict(cloudflare), "paths": paths}
        error = f"the purge process gave no result within {ATTEMPT_S:.0f} s"
        with trio.move_on_after(ATTEMPT_S):
            try:
                result = (await self._process.attempt(message))["delivery"]
                return Delivery(**{**result, "retry": tuple(result["retry"])})
            except ProcessFailure as failure:
                error = str(failure)
        return Delivery(retry=tuple(range(len(paths))), error=error)

    def counts_as_json(self, bucket_id: str) -> str:
        self._forget_unused()
        node = self._core.ledger.state.members[self._core.identity.node_id].name
        return json.dumps([_counts(lane, node) for lane in self._lanes.values() if lane.bucket_id == bucket_id])

    def warnings(self) -> list[str]:
        """Describe the buckets whose purges are failing. A CDN's message may quote a key, so it is left out."""
        self._forget_unused()
        failing = {short_id(lane.bucket_id) for lane in self._lanes.values() if lane.queue.is_failing}
        return [
            f"CDN purges for bucket {each} are failing; see `freecloud storage cdn BUCKET`" for each in sorted(failing)
        ]

    def _add(self, lane: Lane, paths: Iterable[str]) -> None:
        now = trio.current_time()
        for path in paths:
            lane.queue.add(path, now)
        if not lane.is_running:
            lane.is_running = True
            self._core.tasks.start("CDN purge", partial(self._drain, lane))

    def _is_wanted(self, lane: Lane) -> bool:
        """Pick up a new token. A removed bucket's last purges are still sent, but none after the CDN was removed."""
        settings = self._directory.by_id(lane.bucket_id)
        if settings is None:
            return bool(lane.queue.pending)
        if settings.cdn is None or lane.url not in settings.cdn.urls:
            return False
        lane.cloudflare = settings.cdn.cloudflare
        return True

    def _forget_unused(self) -> None:
        for place, lane in list(self._lanes.items()):
            if not self._is_wanted(lane):
                del self._lanes[place]
                if lane.listing is not None:
                    lane.listing.cancel()
                    lane.end_listing()

    async def _drain(self, lane: Lane) -> None:
        queue = lane.queue
        queue.requeue_batch()
        while queue.pending and self._is_wanted(lane):
            if not (paths := queue.take(trio.current_time())):
                await lane.wait(queue.next_deadline())
                continue
            if paths == [EVERYTHING] and lane.cloudflare is None:  # the method has changed since it was queued
                delivery = Delivery(rejected=1, error="the CDN was changed while the whole bucket was being purged")
            else:
                delivery = await self.attempt(lane.url, lane.cloudflare, paths)
            self._settle(lane, delivery)
        lane.is_running = False
        self._forget_unused()

    def _settle(self, lane: Lane, delivery: Delivery) -> None:
        lane.queue.settle(delivery, trio.current_time())
        if delivery.error:
            lane.error_ms = wall_ms()
        lane.notify()

    async def _queue_bucket(self, lane: Lane) -> None:
        """Queue every key, leaving half of the queue to objects that change meanwhile."""
        files, after = self._files, None
        try:
            await files.refresh(lane.bucket, allow_stale=True)
            while after != "":
                while lane.queue.pending > PATHS_MAX // 2:
                    await lane.wait()
                page = files.page(lane.bucket, prefix="", delimiter="", after=after or "", limit=PAGE)
                self._add(lane, [path for each in page.objects for path in paths_of(each.key, is_website=True)])
                after = page.after
                await trio.lowlevel.checkpoint()
        except MissingError:
            pass  # only an empty bucket can be removed, and each removal of an object was purged
        except FreecloudError as error:
            lane.queue.fail(f"cannot list the bucket to purge it: {without_names(error)}")
            lane.error_ms = wall_ms()
        await trio.lowlevel.checkpoint_if_cancelled()  # a newer listing may have replaced this one
        lane.end_listing()


def _counts(lane: Lane, node: str) -> PurgeCounts:
    queue = lane.queue
    return {
        "node": node,
        "url": lane.url,
        "purged": queue.purged,
        "pending": queue.pending,
        "retried": queue.retried,
        "failed": queue.failed,
        "dropped": queue.dropped,
        "failing": queue.is_failing,
        "last_error": queue.last_error or None,
        "last_error_at": when(lane.error_ms) if queue.last_error else None,
    }
