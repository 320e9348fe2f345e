"""Eviction: a node that is short of room deletes third copies, and then the second copies of buckets that allow one.

A copy is deleted only after enough other nodes have verified theirs. That gives their copies a new generation, and a
node deletes only the generation that it saw before it asked. Of several nodes that evict a chunk at once, the last one
to look therefore keeps either its own copy or those that it verified.

`storage.replication.room` has the limits, and repair makes the copies again when there is room.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing, suppress
from dataclasses import field
from functools import partial
from itertools import chain, islice
from math import inf

import trio

from consensus.log.disk import NoSpace
from mesh.dataclass import dataclass
from mesh.errors import DiskError, FreecloudError
from mesh.job import Jobs
from mesh.levels import GATE
from mesh.loop.sleep import next_grid_time
from mesh.names import NodeId
from storage.chunks.chunks import name_of
from storage.chunks.lazy_store import LazyChunkStore
from storage.objects.service import Files
from storage.replication.placement import WRITE_QUORUM, ChunkPlacement
from storage.replication.replicator import ChunkReplicator
from storage.replication.room import EVICTION_WAIT_S, CopyKind

POLL_S = 5.0
RETRY_S, RETRY_S_MAX = 15.0, 600.0
"""The pause after a search that found too little. It doubles while this node's chunks stay the same."""

PAUSE_S_MIN, PAUSE_FACTOR = 1.0, 9
"""The least pause after such a search, and its multiple of the search's duration."""

BATCH = 512
CONCURRENT_EVICTIONS = 8
REQUEST_S = 10.0


@dataclass(slots=True)
class _Search:
    """When to look for one kind of copy again, after a search that found too little."""

    paused_until: float = -inf
    due: float = -inf
    retry_s: float = RETRY_S
    chunks: int = -1  # on this node after that search


@dataclass(slots=True)
class _Round:
    kind: CopyKind
    left_bytes: int
    evicted: int = 0
    has_conflicts: bool = False  # another node has used a copy that this one was about to delete
    silent: set[NodeId] = field(default_factory=set)


class Evictor:
    """The background task that deletes the less important copies while this node is short of room.

    Args:
        replicator: Access to the chunks on other nodes, and to this node's `Room`.
        files: Lists the chunks of the buckets that allow one copy.
        placement: Returns the current chunk placement.
        is_alive: Returns whether a node appears to be alive.
        compact: Frees the space of the small chunks that were deleted.
        note: Records an event, as (kind, text).
    """

    def __init__(
        self,
        me: NodeId,
        store: LazyChunkStore,
        replicator: ChunkReplicator,
        files: Files,
        *,
        placement: Callable[[], ChunkPlacement],
        is_alive: Callable[[NodeId], bool],
        compact: Callable[[], Awaitable[object]],
        jobs: Jobs,
        note: Callable[[str, str], None],
    ) -> None:
        self._me, self._store, self._replicator, self._files = me, store, replicator, files
        self._placement, self._is_alive, self._compact = placement, is_alive, compact
        self._jobs, self._note = jobs, note
        self._room = replicator.room
        self._searches = {CopyKind.THIRD: _Search(), CopyKind.SECOND: _Search()}
        self._cursor = name_of(me.encode())  # nodes start at different names, so that they rarely meet
        self._wanted, self._progress = trio.Event(), trio.Event()
        self._progressed_at: float | None = None  # while a search is running
        self._noted_at = -inf
        self._room.make_room = self._make_room

    def _is_enabled(self) -> bool:
        """Below level 31, repair does not say which copies are third ones, and would send them back at once."""
        return self._me not in self._placement().part_time and GATE.allows(31)

    def _is_due(self, kind: CopyKind, *, is_wanted: bool) -> bool:
        search, now = self._searches[kind], trio.current_time()
        if now < search.paused_until or not self._room.excess_bytes(kind) or not self._is_enabled():
            return False
        chunks = self._store.statistics().chunks
        return chunks > 0 and (now >= search.due or chunks != search.chunks or is_wanted)

    def _make_room(self) -> trio.Event | None:
        """Start an eviction for a copy that does not fit. A long search that finds nothing delays copies only once."""
        if self._progressed_at is not None:
            return self._progress if trio.current_time() < self._progressed_at + EVICTION_WAIT_S else None
        if not any(self._is_due(kind, is_wanted=True) for kind in self._searches):
            return None
        self._wanted.set()
        return self._progress

    def _announce_progress(self, *, is_running: bool) -> None:
        self._progressed_at = trio.current_time() if is_running else None
        self._progress.set()
        self._progress = trio.Event()

    async def run(self) -> None:
        """Evict copies whenever room is short, until cancelled. Raises DiskError if the process must end."""
        while True:
            with trio.move_on_at(next_grid_time(POLL_S)):
                await self._wanted.wait()
            is_wanted, self._wanted = self._wanted.is_set(), trio.Event()
            try:
                for kind in self._searches:
                    if self._is_due(kind, is_wanted=is_wanted) and await self._evict(kind):
                        break
            finally:
                self._announce_progress(is_running=False)

    async def _evict(self, kind: CopyKind) -> bool:
        """Evict copies of one kind, and return whether there may be more of them."""
        search, began = self._searches[kind], trio.current_time()
        self._announce_progress(is_running=True)
        done = _Round(kind, self._room.excess_bytes(kind))
        batches = self._local_chunks() if kind is CopyKind.THIRD else self._files.list_chunks_allowing_one_copy(BATCH)
        try:
            with self._jobs.running("files.evict", "deleting spare copies to make room", done.left_bytes) as job:
                async with aclosing(batches):
                    async for batch in batches:
                        await self._evict_among(batch, done)
                        job.done = job.total - max(0, done.left_bytes)
                        if done.left_bytes <= 0:
                            break
            if done.evicted:
                self._note_evicted(kind)
                await self._compact()
        except DiskError:
            raise
        except FreecloudError as error:  # no quorum, or no room to record a deletion
            self._note("files.evict", f"cannot delete spare copies yet: {error}")
        if done.left_bytes <= 0 or done.has_conflicts:
            self._searches[kind] = _Search()
            return True
        now, chunks = trio.current_time(), self._store.statistics().chunks
        retry_s = min(2 * search.retry_s, RETRY_S_MAX) if chunks == search.chunks else RETRY_S
        pause_s = 0.0 if done.evicted else max(PAUSE_S_MIN, PAUSE_FACTOR * (now - began))
        self._searches[kind] = _Search(now + pause_s, now + retry_s, retry_s, chunks)
        return False

    def _note_evicted(self, kind: CopyKind) -> None:
        if trio.current_time() >= self._noted_at + RETRY_S_MAX:
            self._noted_at = trio.current_time()
            which = "third copies" if kind is CopyKind.THIRD else "second copies of buckets that allow one copy"
            self._note("files.evicted", f"this node is short of disk space, and is deleting {which}")

    async def _local_chunks(self) -> AsyncGenerator[list[bytes]]:
        """Yield all local chunks once, starting where the last search stopped."""
        start = self._cursor
        names = await trio.to_thread.run_sync(
            lambda: chain(self._store.names(after=start), self._store.names(last=start))
        )
        while batch := await trio.to_thread.run_sync(lambda: list(islice(names, BATCH))):
            yield batch
            self._cursor = batch[-1]

    async def _evict_among(self, names: Sequence[bytes], done: _Round) -> None:
        """Evict those of these chunks that enough other nodes have. A draining node's copies are about to go."""
        local = await trio.to_thread.run_sync(self._store.has, names)
        names = [name for name in names if name in local]
        others = [each.node_id for each in self._placement().others if each.node_id != self._me]
        others = [node_id for node_id in others if self._is_alive(node_id) and node_id not in done.silent]
        needed = WRITE_QUORUM if done.kind is CopyKind.THIRD else 1
        if not names or len(others) < needed:
            return
        held = await self._replicator.locate(names, others)
        done.silent.update(node_id for node_id in others if node_id not in held)
        witnesses = {name: [node_id for node_id in held if name in held[node_id]] for name in names}
        waiting = iter([name for name in names if len(witnesses[name]) >= needed])

        async def evict_some(waiting: Iterator[bytes]) -> None:
            while done.left_bytes > 0 and (name := next(waiting, None)) is not None:
                await self._evict_one(name, witnesses[name][:WRITE_QUORUM], done)

        async with trio.open_nursery() as nursery:
            for _ in range(CONCURRENT_EVICTIONS):
                nursery.start_soon(evict_some, waiting)

    async def _evict_one(self, name: bytes, witnesses: Sequence[NodeId], done: _Round) -> None:
        local, size_bytes = await trio.to_thread.run_sync(
            lambda: (self._store.has([name]), self._store.size_of([name]))
        )
        deadline = trio.current_time() + REQUEST_S
        if name not in local or not await self._replicator.verify_on(name, witnesses, deadline=deadline):
            return
        if len(witnesses) == 1 and not await self._replicator.leave_only_copy(name, witnesses[0], deadline=deadline):
            return
        if not {each.node_id for each in self._placement().others}.issuperset(witnesses):
            return  # one of them has begun to drain
        with suppress(NoSpace):  # the index has no room to record the deletion; a later search tries again
            if not await trio.to_thread.run_sync(partial(self._store.give_up, name, generation=local[name])):
                done.has_conflicts = True
                return
            done.left_bytes -= size_bytes
            done.evicted += 1
            self._announce_progress(is_running=True)
