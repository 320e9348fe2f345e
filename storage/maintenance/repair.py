"""Repair and garbage collection: restores missing copies, moves misplaced chunks and deletes unreferenced ones.

Each node checks its own chunks, so there is no leader and no repair queue that could be lost. Among the replicas that
have a chunk, the first in the layout sends it to those that lack it. Whole partitions are fetched by their new owners
(`storage.maintenance.rebalance`). A surplus copy, left by a partition move or a handoff, is deleted only after all
assigned replicas agree on the placement and have just verified their copies.

If a replica has no room, the copy goes to any node that has. If none has, the chunk is counted in `shortfall`, and
tried again when the nodes report more room.

A part-time node's copies are never surplus. It sends one only if no replica has the chunk and the index still needs it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from math import inf

import trio

from consensus.layout.table import COPIES
from consensus.ledger.ledger import Ledger
from consensus.log.disk import NoSpace
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, FreecloudError, MissingError
from mesh.job import Jobs
from mesh.names import NodeId
from storage.chunks.lazy_store import LazyChunkStore
from storage.maintenance.shortfall import Shortfall
from storage.objects.bloom import ReferencedChunks
from storage.objects.service import Files
from storage.objects.uploads import Uploads
from storage.replication.chunk_calls import OUTDATED
from storage.replication.placement import WRITE_QUORUM, ChunkPlacement
from storage.replication.replicator import ChunkReplicator
from storage.replication.room import CopyKind, is_no_room
from storage.replication.throttle import Throttle

SCAN_EVERY_S = 600.0
"""The interval between scans for missing copies while the layout is unchanged. Copies are missing more often after a
change, so the interval then starts short and doubles.
"""

RETRY_S = 15.0
"""The interval while copies could not be made, and the first one after a change of the layout."""

RETURN_S, RETURN_PAUSE_FACTOR = 1.0, 5
"""The delay of the scan after a node returns. Scans for a flapping node take at most a fifth of the time."""

SWEEP_EVERY_S = 1800.0
KEPT_S = 2700.0
"""The grace period of an unreferenced chunk. It is longer while the chunk may belong to an upload in progress.

It is measured on the monotonic clock, so that a clock jump cannot delete a file. A deleted file is gone from all nodes
in less than two hours.
"""

KNOWN_S = 3 * SWEEP_EVERY_S
"""How long a sweep's list of unreferenced chunks is trusted. An upload that was in progress may need them by now, and
they must then be repaired even if no later sweep could read the index.
"""

SWEEP_PAUSE_FACTOR = 20
"""The least pause before `repair` triggers another sweep, as a multiple of the last sweep's duration."""

SHORT_PAUSE_FACTOR = 50
"""While room is short, a change of the files causes a scan after this many times the duration of the last one."""

DEFERRED_MAX = 16 * 1024
"""The most chunks that wait, because they still have two copies, until those with one copy are repaired."""

BATCH = 512
REQUEST_S = 10.0
SEND_S = 60.0


@dataclass(frozen=True, slots=True)
class _Gap:
    """A chunk whose missing copies this node sends."""

    name: bytes
    holders: Sequence[NodeId]
    lacking: Sequence[NodeId]  # holders; one that did not answer is assumed to have the chunk


class RepairWorker:
    """The background task that repairs missing copies and deletes unreferenced chunks.

    Args:
        me: This node.
        store: The local chunk store.
        replicator: Access to the chunks on other nodes.
        files: The objects that reference chunks.
        uploads: The uploads in progress, whose chunks are not referenced yet.
        ledger: Provides the read barrier that precedes garbage collection.
        placement: Returns the current chunk placement.
        wait: Returns when the mesh changes, or at the given time.
        throttle: The bandwidth limit, charged for each copy that is sent.
        jobs: Records progress.
        note: Records an event, as (kind, text).
        present: Returns the live members with their boot ids. A member that newly appears may have missed writes.
    """

    def __init__(
        self,
        me: NodeId,
        store: LazyChunkStore,
        replicator: ChunkReplicator,
        files: Files,
        uploads: Uploads,
        ledger: Ledger,
        *,
        placement: Callable[[], ChunkPlacement],
        wait: Callable[[float], Awaitable[None]],
        throttle: Throttle,
        jobs: Jobs,
        note: Callable[[str, str], None],
        present: Callable[[], frozenset[tuple[NodeId, bytes]]] = frozenset,
    ) -> None:
        self._present = present
        self._me = me
        self._store = store
        self._replicator = replicator
        self._files = files
        self._uploads = uploads
        self._ledger = ledger
        self._placement = placement
        self._wait = wait
        self._throttle = throttle
        self._jobs = jobs
        self._note = note
        self._unreferenced: dict[bytes, tuple[int, float]] = {}  # generation, and since when it is unreferenced
        self._sweeping = trio.Lock()
        self._swept_at = -inf  # the time of the last sweep
        self._sure_until = -inf  # no upload can claim a chunk that was unreferenced before this time
        self._may_sweep_at = -inf  # from when on `repair` may sweep
        self._refusing: set[NodeId] = set()  # nodes that refused a copy in this round; each try costs a whole chunk
        self._deferred: dict[bytes, Sequence[NodeId]] = {}  # the nodes that lack each chunk
        self._refused: Counter[NodeId] = Counter()  # copies, in this round
        self._stuck: Counter[NodeId] = Counter()  # the same in the last one
        self._has_seen_all = True  # in this round
        self._referenced: ReferencedChunks | tuple[()] | None = None  # in this round, once it is needed
        self._sent, self._sending_s = 0, 0.0  # in this round, and how long that took
        self._full: dict[NodeId, CopyKind] = {}  # the most important kind that each had no room for in this round
        self._may_be_single: ReferencedChunks | tuple[()] | None = None  # in this round
        self._is_certain = True  # this round has asked all holders about all chunks that may be needed
        self._found, self._shortfall = Shortfall(), Shortfall()  # in this round, and in the last one
        self._only_copies_seen = 0  # `ChunkReplicator.only_copies` when the last round began
        self._unplaced: Counter[NodeId] = Counter()  # required copies without room, in this round
        self._was_unplaced: Counter[NodeId] = Counter()  # the same in the last one

    def shortfall(self) -> Shortfall:
        """Count the chunks that lack copies for lack of room, including the only copies since the last scan."""
        recent = self._replicator.only_copies - self._only_copies_seen
        return Shortfall(self._shortfall.one_copy + recent, self._shortfall.two_copies)

    def missing_copies(self) -> Counter[NodeId]:
        """Count, by node, the missing copies that this node has found and not yet sent.

        A copy without room counts only if its bucket requires it.
        """
        waiting = Counter(node_id for lacking in self._deferred.values() for node_id in lacking)
        return (waiting + self._refused + self._unplaced) | (self._stuck + self._was_unplaced)

    def left_s(self) -> float | None:
        """Estimate the remaining time from the rate so far. Return None if there is no rate yet, or a node refuses."""
        if self._stuck or self._refused or self._was_unplaced or (self._deferred and not self._sent):
            return None
        if self._sent and not self._has_seen_all:
            return None  # more missing copies may be found
        return len(self._deferred) * self._sending_s / max(1, self._sent)

    async def run(self) -> None:
        """Repair and collect the local chunks until cancelled. A full disk is not fatal.

        Raises:
            DiskError: The process must end.
        """
        seen, due, pause_s = -1, 0.0, RETRY_S
        sweep_at = trio.current_time() + SWEEP_EVERY_S
        present, paused_until = self._present(), 0.0
        room, contents, recount_at = self._refusals(), None, 0.0
        while True:
            placement, now = self._placement(), trio.current_time()
            before, present = present, self._present()
            room_before, room = room, self._refusals()
            is_short = self._is_short()
            if is_short and now >= recount_at and (not self._is_certain or self._contents() != contents):
                due = now
            if present - before or room != room_before:
                due, pause_s = min(due, max(now + RETURN_S, paused_until)), RETRY_S / 2
            has_settled = placement.version != seen and not placement.has_moves
            if has_settled or now >= due:
                seen, pause_s = (placement.version, RETRY_S) if has_settled else (seen, min(2 * pause_s, SCAN_EVERY_S))
                contents = self._contents() if is_short else None
                with suppress(NoSpace):
                    await self.repair()
                due = trio.current_time() + (RETRY_S if self._stuck else pause_s)
                paused_until = now + RETURN_PAUSE_FACTOR * (trio.current_time() - now)
                recount_at = now + max(RETRY_S, SHORT_PAUSE_FACTOR * (trio.current_time() - now))
            if now >= sweep_at:
                with suppress(NoSpace):
                    await self.sweep()
                sweep_at = trio.current_time() + SWEEP_EVERY_S
            await self._wait(min(due, sweep_at, trio.current_time() + RETRY_S if self._is_short() else inf))

    def _refusals(self) -> dict[NodeId, CopyKind]:
        """Return the other nodes that are short of room, each with the most important kind of copy that it refuses."""
        others = [each.node_id for each in self._placement().others if each.node_id != self._me]
        return {node_id: kind for node_id in others if (kind := self._replicator.refused_by(node_id)) is not None}

    def _is_short(self) -> bool:
        return bool(self._refusals()) or self.shortfall() != Shortfall()

    def _contents(self) -> object:
        """Return a value that changes when files are stored or removed, or a bucket's settings change."""
        return self._store.statistics().chunks, self._files.indexes.available_buckets()

    # --- copies -----------------------------------------------------------------------------------------------

    async def repair(self) -> int:
        """Check all local chunks once, and return how many copies are still missing."""
        if self._is_short():
            await self.sweep()  # the room that removed files have left must not be filled with their chunks again
        only_copies = self._replicator.only_copies
        self._full, self._may_be_single, self._is_certain = self._refusals(), None, True
        self._found, self._unplaced = Shortfall(), Counter()
        self._refusing.clear()
        self._deferred.clear()
        self._has_seen_all, self._referenced = False, None
        self._refused, self._sent, self._sending_s = Counter(), 0, 0.0
        names = await trio.to_thread.run_sync(self._store.names)  # it may have to open the store first
        with self._jobs.running("files.repair", "looking for missing copies", self._store.statistics().chunks) as job:
            while batch := await _next(names):
                await self._repair(batch, may_defer=len(self._deferred) < DEFERRED_MAX)
                job.done += len(batch)
            job.total, self._has_seen_all = job.done + len(self._deferred), True
            while batch := list(islice(self._deferred, BATCH)):
                await self._repair(batch, may_defer=False)  # query the holders again, as hours may have passed
                for name in batch:
                    self._deferred.pop(name, None)
                job.done += len(batch)
        if self._sent:
            self._note("files.repaired", f"{self._sent} missing copies were restored")
        self._stuck, self._referenced = self._refused, None
        self._was_unplaced, self._may_be_single = self._unplaced, None
        if self._is_certain:
            self._shortfall, self._only_copies_seen = self._found, only_copies
        else:
            known = Shortfall(
                self._shortfall.one_copy + only_copies - self._only_copies_seen, self._shortfall.two_copies
            )
            self._shortfall, self._only_copies_seen = self._found.at_least(known), only_copies
        return self._stuck.total() + self._unplaced.total()

    async def _repair(self, names: Sequence[bytes], *, may_defer: bool) -> None:
        """Send these chunks to the holders that lack them, and delete the local copies that are surplus."""
        placement = self._placement()
        # A node that was down for long is not in the table until the mesh sees it again, and keeps its chunks.
        is_part_time = self._me in placement.part_time
        is_known = placement.table is not None and self._me in placement.table.nodes and not is_part_time
        wanted = {name: placement.repair_targets(name) for name in names}
        # A chunk that is stored or verified here meanwhile gets a higher generation, which protects it.
        local = await trio.to_thread.run_sync(self._store.has, names)
        held, agreed = await self._query_holders(wanted)
        gaps: list[_Gap] = []
        for name, nodes in wanted.items():
            lacking = [node_id for node_id in nodes if node_id != self._me and held.get((node_id, name)) is False]
            holding = [node_id for node_id in nodes if node_id == self._me or held.get((node_id, name))]
            is_sender = bool(lacking) and (not holding or holding[0] == self._me)
            if not is_sender and (self._me in nodes or placement.is_moving(name) or not is_known):
                continue  # it belongs here, may be assigned here, or may be needed by a move
            if await (self._is_unreferenced(name) if is_part_time else self._is_garbage(name, local.get(name))):
                self._is_certain &= is_part_time or not self._may_be_claimed(name)
                continue  # repairing garbage would keep it alive forever
            if is_sender and may_defer and len({self._me, *holding}) > 1 and lacking - self._full.keys():
                self._deferred[name] = lacking
            elif is_sender:
                gaps.append(_Gap(name, nodes, lacking))
            elif len(holding) == COPIES and agreed.issuperset(nodes):
                are_verified = await self._replicator.verify_on(name, nodes, deadline=trio.current_time() + REQUEST_S)
                if are_verified and name in local and self._may_drop(name, placement.version):
                    with suppress(NoSpace):  # a later round deletes it; the deferred chunks must not be held up
                        await trio.to_thread.run_sync(partial(self._store.give_up, name, generation=local[name]))
        await self._close_gaps(gaps, placement)

    def _may_be_claimed(self, name: bytes) -> bool:
        """Return whether an upload that was running at the last sweep may still commit an unreferenced chunk."""
        return name in self._unreferenced and self._unreferenced[name][1] >= self._sure_until

    def _may_drop(self, name: bytes, version: int) -> bool:
        placement = self._placement()
        return placement.accepts(name, version) and self._me not in placement.part_time

    async def _is_unreferenced(self, name: bytes) -> bool:
        """Check the current index, because the other nodes may have collected a chunk while this one slept."""
        if self._referenced is None:
            try:
                self._referenced = await self.needed()
            except FreecloudError:
                self._referenced = ()  # nothing is sent until the next round
        return name not in self._referenced

    async def _is_garbage(self, name: bytes, generation: int | None) -> bool:
        """Like `_is_still_unreferenced`, but sweep again first if the last sweep may have met an upload."""
        is_unreferenced = self._is_still_unreferenced(name, generation)
        is_open = self._unreferenced[name][1] >= self._sure_until if is_unreferenced else self._may_sweep_at == -inf
        if is_open and trio.current_time() >= self._may_sweep_at:
            with suppress(NoSpace):
                await self.sweep()
            return self._is_still_unreferenced(name, generation)
        return is_unreferenced

    def _is_still_unreferenced(self, name: bytes, generation: int | None) -> bool:
        """Return whether a chunk was unreferenced at the last sweep, and has not been stored again since."""
        return self.was_unreferenced(name) and self._unreferenced[name][0] == generation

    async def _query_holders(
        self, wanted: dict[bytes, tuple[NodeId, ...]]
    ) -> tuple[dict[tuple[NodeId, bytes], bool], set[NodeId]]:
        """Return which responsive holders have each chunk, and the nodes that agree on the placement."""
        by_node: dict[NodeId, list[bytes]] = defaultdict(list)
        for name, nodes in wanted.items():
            for node_id in nodes:
                if node_id != self._me and not self._replicator.is_rationed(node_id):  # it counts as not answering
                    by_node[node_id].append(name)
        held: dict[tuple[NodeId, bytes], bool] = {}
        agreed: set[NodeId] = set()

        async def ask(node_id: NodeId, names: Sequence[bytes]) -> None:
            try:
                response = await self._replicator.query(node_id, names, deadline=trio.current_time() + REQUEST_S)
            except FreecloudError:
                self._is_certain = False
                return  # it may have them; a node that stays silent is removed from the layout
            held.update({(node_id, name): has for name, has in zip(names, response.held, strict=False)})
            if response.agrees:
                agreed.add(node_id)

        async with trio.open_nursery() as nursery:
            for node_id, names in by_node.items():
                nursery.start_soon(ask, node_id, names)
        return held, agreed

    async def _close_gaps(self, gaps: Sequence[_Gap], placement: ChunkPlacement) -> None:
        """Send the missing copies. The other nodes are asked first, because they may have taken some as handoffs."""
        others = {each.node_id for each in placement.others} - {self._me}
        asked = {node_id for gap in gaps for node_id in others.difference(gap.holders)}
        held = await self._replicator.locate([gap.name for gap in gaps], sorted(asked)) if asked else {}
        for gap in gaps:
            having = {self._me, *gap.holders}.difference(gap.lacking, placement.part_time)
            having.update(node_id for node_id in held if gap.name in held[node_id])
            handoffs = [node_id for node_id in placement.handoff_nodes(gap.name) if node_id in held]
            await self._close_gap(gap, having, [each for each in handoffs if each not in (*having, *gap.holders)])
            self._deferred.pop(gap.name, None)

    async def _close_gap(self, gap: _Gap, having: set[NodeId], handoffs: Sequence[NodeId]) -> None:
        """Send a chunk to the holders that lack it, and to handoff nodes in place of those that have no room."""
        full, waiting = [], 0
        for node_id in gap.lacking:
            kind = await self._kind_of(gap.name, len(having))
            if await self._send(gap.name, node_id, kind):
                having.add(node_id)
            elif kind.is_covered_by(self._full.get(node_id)):
                full.append(node_id)
            else:
                self._refused[node_id] += 1
                waiting += 1
        if not full:
            return
        for node_id in handoffs:
            is_wanted = len(having) + waiting < len(gap.holders)
            if is_wanted and await self._send(gap.name, node_id, await self._kind_of(gap.name, len(having))):
                having.add(node_id)
        if len(having) + waiting < len(gap.holders):
            self._found = self._found.with_chunk(len(having))
            if await self._kind_of(gap.name, len(having)) is CopyKind.REQUIRED:
                self._unplaced[full[0]] += 1

    async def _kind_of(self, name: bytes, copies: int) -> CopyKind:
        """Return the kind of the next copy of a chunk that has so many."""
        if copies >= WRITE_QUORUM:
            return CopyKind.THIRD
        if not copies or not (self._full or self._is_short()):
            return CopyKind.REQUIRED  # with enough room the kinds are treated alike, so the index need not be read
        if await self._is_unreferenced(name):
            return CopyKind.SECOND  # its upload has not ended, and makes the copies that its bucket requires
        if self._may_be_single is None:
            try:
                self._may_be_single = await self._files.chunks_allowing_one_copy()
            except FreecloudError:
                self._may_be_single = ()  # all second copies are required in this round
        return CopyKind.SECOND if name in self._may_be_single else CopyKind.REQUIRED

    async def _send(self, name: bytes, node_id: NodeId, kind: CopyKind) -> bool:
        """Send a local chunk to a node, and return whether it has stored it."""
        if node_id in self._refusing or kind.is_covered_by(self._full.get(node_id)):
            return False
        began = trio.current_time()
        try:
            ciphertext = await trio.to_thread.run_sync(self._store.get, name)
        except MissingError, DamagedError:
            return False  # another holder sends it
        try:
            await self._replicator.store_on(node_id, name, ciphertext, deadline=began + SEND_S, kind=kind)
        except FreecloudError as error:
            if is_no_room(error):
                self._full[node_id] = kind
            elif error.stable_code != OUTDATED:
                self._refusing.add(node_id)
            return False
        await self._throttle.pay(len(ciphertext))
        self._sent += 1
        self._sending_s += trio.current_time() - began
        return True

    # --- garbage ----------------------------------------------------------------------------------------------

    async def needed(self) -> ReferencedChunks:
        """Return the names of all chunks that objects reference now.

        Raises:
            FreecloudError: This node's copy of the index may be behind, or a list of chunks cannot be read.
        """
        await self._ledger.read_barrier(deadline=trio.current_time() + REQUEST_S)
        try:
            return await self._files.needed_chunks()
        except FreecloudError as error:
            self._note("files.collect", f"garbage collection skipped: cannot list the chunks in use: {error}")
            raise

    def was_unreferenced(self, name: bytes) -> bool:
        """Return whether a local chunk was unreferenced at the last sweep."""
        return name in self._unreferenced and trio.current_time() < self._swept_at + KNOWN_S

    def has_swept_since(self, moment: float) -> bool:
        return self._swept_at >= moment

    def has_collected(self, moment: float) -> bool:
        """Check whether the chunks that a sweep had found unused by then are gone."""
        return all(since > moment for _, since in list(self._unreferenced.values()))

    def is_clean_since(self, moment: float) -> bool:
        """Check whether a sweep has succeeded since then and left no unused chunk behind."""
        return self._swept_at >= moment and not self._unreferenced

    async def sweep(self, kept_s: float | None = None) -> int:
        """Delete the chunks that have been unused for `kept_s`, by default `KEPT_S`, and return their number.

        Nothing is deleted if the index may be behind or a chunk list is unreadable, because either could hide
        references. Uploads are queried first: one that has ended since is in the index, and one that has begun since
        has stored its chunks again.
        """
        async with self._sweeping:
            return await self._sweep(KEPT_S if kept_s is None else kept_s)

    async def _sweep(self, kept_s: float) -> int:
        self._may_sweep_at = trio.current_time() + RETRY_S
        names = await trio.to_thread.run_sync(self._store.names)
        batch = await _next(names)
        if not batch:
            return 0  # a node without chunks need not open the index
        began = await self._uploads.all_began_after()
        asked_at = trio.current_time()
        until = min(began, asked_at - kept_s)
        try:
            needed = await self.needed()
        except FreecloudError:
            return 0
        removed, self._swept_at, self._sure_until = 0, trio.current_time(), began
        self._may_sweep_at = self._swept_at + max(RETRY_S, SWEEP_PAUSE_FACTOR * (self._swept_at - asked_at))
        before, self._unreferenced = self._unreferenced, {}
        text = "deleting unused chunks"
        with self._jobs.running("files.collect", text, self._store.statistics().chunks) as job:
            while batch:
                unreferenced = [name for name in batch if name not in needed]
                now = trio.current_time()
                removed += await trio.to_thread.run_sync(self._drop, unreferenced, before, until, now)
                job.done += len(batch)
                batch = await _next(names)
        if removed:
            self._note("files.collected", f"{removed} unused chunks were deleted")
        return removed

    def _drop(self, names: Sequence[bytes], before: dict[bytes, tuple[int, float]], until: float, now: float) -> int:
        """Delete the chunks that have been unreferenced since `until`, and record the others. This runs in a thread."""
        removed = 0
        for name, generation in self._store.has(names).items():
            known, since = before.get(name, (generation, now))
            if known != generation:
                since = now  # it was stored again
            if since <= until and self._store.delete(name, generation=generation):
                removed += 1
            else:
                self._unreferenced[name] = (generation, since)
        return removed


async def _next(names: Iterator[bytes]) -> list[bytes]:
    """Return the next batch of names. It is small, because it reads folders in a thread that cannot be cancelled."""
    return await trio.to_thread.run_sync(lambda: list(islice(names, BATCH)))
