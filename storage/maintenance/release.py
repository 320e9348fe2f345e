"""Gives up old copies while this node's disk is short, so that they never take the room of present files.

Old copies are in the replicated index, so they go on all nodes. The bucket with the most old copies relative to its own
files loses them first. After each round the node waits until its chunks are collected, so that it drops no more than
it needs.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import trio

from consensus.layout.table import COPIES
from consensus.log.disk import NoSpace
from mesh.errors import DiskError, FreecloudError
from mesh.loop.sleep import sleep_on_grid
from mesh.names import NodeId
from storage.chunks.lazy_store import LazyChunkStore
from storage.index.index_buckets import BucketFacts
from storage.maintenance.reclaim import KEPT_S, PAUSE_FACTOR, PAUSE_S_MAX, POLL_S, SHORT_POLL_S, Reclaim
from storage.maintenance.repair import RepairWorker
from storage.objects.redact import short_id, without_names
from storage.objects.service import Files
from storage.replication.placement import ChunkPlacement
from storage.replication.room import CopyKind, Room

WORTHWHILE_BYTES = 1024 * 1024
"""A bucket's old copies stay if they are smaller together, because deleting them would gain nothing."""

SPARED_MS = 3600 * 1000
"""Newer old copies stay while only third copies lack room. A node with a small disk may lack that room for good."""

SHARE_MIN = 4
"""A round drops at least one such part of a bucket's old copies, to stay ahead of running uploads."""

UPLOAD_WAIT_S, UPLOAD_POLL_S = 30.0, 0.25
"""An upload waits this long for room, and not at all for a round that has already taken longer."""

OTHER_UPLOADS, OTHER_BYTES_MAX = 3, 192 * 1024 * 1024
"""An upload also waits for room for those that its client sends at the same time."""

WARNING_S = 24 * 3600.0


class OldCopyRelease:
    """The background task that deletes old copies early for lack of disk space.

    Args:
        placement: Returns the current chunk placement.
        wall_ms: Returns this node's wall clock.
        note: Records an event, as (kind, text).
    """

    def __init__(
        self,
        me: NodeId,
        store: LazyChunkStore,
        files: Files,
        room: Room,
        reclaim: Reclaim,
        repair_worker: RepairWorker,
        *,
        placement: Callable[[], ChunkPlacement],
        wall_ms: Callable[[], int],
        note: Callable[[str, str], None],
    ) -> None:
        self._me, self._store, self._files, self._room = me, store, files, room
        self._reclaim, self._repair_worker = reclaim, repair_worker
        self._placement, self._wall_ms, self._note = placement, wall_ms, note
        self._released_at: float | None = None
        self._round_began: float | None = None  # while one is running

    async def wait_for_room(self, size_bytes: int) -> None:
        """Delay an upload that would not fit on this node, as long as giving up old copies may change that."""
        wanted_bytes = size_bytes + min(OTHER_UPLOADS * size_bytes, OTHER_BYTES_MAX)
        until = trio.current_time() + UPLOAD_WAIT_S
        while trio.current_time() < until:
            if self._room.fits(wanted_bytes) or not self._may_gain_room():
                return
            await trio.sleep(UPLOAD_POLL_S)

    def _may_gain_room(self) -> bool:
        if not self._is_short():
            return False
        if self._round_began is None:
            return bool(self._candidates())
        return trio.current_time() < self._round_began + UPLOAD_WAIT_S

    def warnings(self) -> list[str]:
        is_recent = self._released_at is not None and trio.current_time() < self._released_at + WARNING_S
        if not is_recent or not self._is_short():
            return []
        return ["deleted files are not kept for 7 days, because this node is short of disk space; see `freecloud disk`"]

    def _is_short(self) -> bool:
        """Check whether this node lacks room that old copies may take. A part-time node's copies are extra ones."""
        if not self._store.statistics().chunks or not (self._room.refused() or self._reclaim.is_short()):
            return False
        return any(each.node_id == self._me for each in self._placement().others)

    def _is_full(self) -> bool:
        return self._room.refused() is CopyKind.REQUIRED

    def _lacks_only_third_copies(self) -> bool:
        has_third_copies = len(self._placement().others) >= COPIES
        return has_third_copies and self._room.refused() is CopyKind.THIRD and not self._reclaim.is_short()

    async def run(self) -> None:
        """Release old copies whenever room is short, until cancelled. Raises DiskError if the process must end."""
        while True:
            await sleep_on_grid(SHORT_POLL_S if self._is_short() and not self._lacks_only_third_copies() else POLL_S)
            if not self._is_short() or not self._candidates():
                continue
            self._round_began = trio.current_time()
            try:
                await self.round()
            except DiskError:
                raise
            except FreecloudError as error:  # no quorum, or no room to record a deletion
                self._note("files.old-copies", f"cannot delete old copies yet: {without_names(error)}")
                await trio.sleep(PAUSE_S_MAX)
            finally:
                self._round_began = None

    async def round(self) -> None:
        await self._sweep()  # chunks that nothing needs go before old copies
        await self._sweep()
        was_full = self._is_full()
        if not self._is_short() or not await self._release():
            return
        began = trio.current_time()
        await self._sweep()
        seen_at, pause_s = trio.current_time(), 0.0
        while self._is_short() and (was_full or not self._is_full()):
            await self._sweep()
            if not self._repair_worker.has_swept_since(began):
                seen_at = trio.current_time()  # no sweep has found the chunks yet
            elif self._repair_worker.has_collected(seen_at):
                return
            await trio.sleep(pause_s)  # an upload or a silent node holds the chunks back
            pause_s = min(2 * pause_s + SHORT_POLL_S, POLL_S)

    async def _sweep(self) -> None:
        began = trio.current_time()
        with suppress(NoSpace):  # the index has no room to note a deletion; the next sweep tries again
            await self._reclaim.sweep()
        await trio.sleep(max(KEPT_S, PAUSE_FACTOR * (trio.current_time() - began)))

    def _made_before_ms(self) -> int | None:
        return self._wall_ms() - SPARED_MS if self._lacks_only_third_copies() else None

    def _candidates(self) -> list[BucketFacts]:
        buckets = self._files.indexes.available_buckets(or_removed=True)
        buckets = [bucket for bucket in buckets if bucket.old_copies.size_bytes >= WORTHWHILE_BYTES]
        if not buckets:
            return []
        from storage.objects.old_copies import OldCopyRemoval

        return [each for each in buckets if OldCopyRemoval(self._files, each).can_release(self._made_before_ms())]

    async def _release(self) -> int:
        """Delete enough old copies to end the shortage, and return their number."""
        from storage.index.index_old_copies import largest_share
        from storage.objects.old_copies import OldCopyRemoval

        buckets, left_bytes, count = self._candidates(), max(1, self._room.lacking_bytes()), 0
        while left_bytes > 0 and (bucket := largest_share(buckets)) is not None:
            buckets.remove(bucket)
            # A full disk has refused an upload, whose size is unknown.
            least_bytes = bucket.old_copies.size_bytes // (1 if self._is_full() else SHARE_MIN)
            removal = OldCopyRemoval(self._files, bucket)
            await removal.release(max(left_bytes, least_bytes), made_before_ms=self._made_before_ms())
            left_bytes, count = left_bytes - removal.size_bytes, count + removal.count
            self._released_at = trio.current_time()
            text = f"{removal.count} old copies in bucket {short_id(bucket.bucket_id)} were deleted early"
            self._note("files.old-copies", f"{text}, because this node is short of disk space")
        return count
