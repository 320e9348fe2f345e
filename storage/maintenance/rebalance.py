"""Rebalancing: a node fetches the chunks of each partition newly assigned to it, and then reports completion.

Partitions with the fewest live replicas go first. A few chunks are fetched at a time, from whichever replica responds
first, so a joining node spreads its load. Concurrent writes are not missed: writers also send to incoming replicas, and
a replica that has listed its chunks rejects writers that use an older layout.

A node that has no room for third copies skips the remaining chunks. Their old holders keep them, and repair then sends
those that have no second copy.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import islice
from math import inf

import trio

from consensus.layout.state import Arrived, for_layout
from consensus.layout.table import Layout
from consensus.ledger.ledger import Ledger
from mesh.errors import DiskError, FreecloudError
from mesh.job import Job, Jobs
from mesh.names import NodeId
from storage.chunks.lazy_store import LazyChunkStore
from storage.replication.placement import partition_of_chunk
from storage.replication.replicator import ChunkReplicator
from storage.replication.room import CopyKind
from storage.replication.throttle import Throttle

BATCH = 32
"""The partitions listed in one request. An empty node needs few calls, and a full one's 30,000 names take a few MiB."""

CONCURRENT_FETCHES = 4
"""The chunks that are fetched concurrently, so that downloads overlap with disk writes."""

REPORT_EVERY_S = 5.0
"""The interval between progress reports during a long move. Each report is a Raft entry."""

RETRY_S = 5.0
"""The pause after a failed fetch, as when a holder is down or the disk is full."""

LIST_S = 30.0
FETCH_S = 60.0
PROPOSE_S = 10.0


class PartitionMover:
    """The background task that fetches the chunks of each partition (hash range) newly assigned to this node.

    Args:
        me: This node.
        store: The local chunk store.
        replicator: Access to the chunks on other nodes.
        ledger: The cluster state, which assigns partitions and records finished moves.
        is_alive: Returns whether a node appears to be alive.
        wait: Returns when the mesh changes, or at the given time.
        throttle: The bandwidth limit, charged for each chunk.
        jobs: Records progress.
        note: Records an event, as (kind, text).
    """

    def __init__(
        self,
        me: NodeId,
        store: LazyChunkStore,
        replicator: ChunkReplicator,
        ledger: Ledger,
        *,
        is_alive: Callable[[NodeId], bool],
        wait: Callable[[float], Awaitable[None]],
        throttle: Throttle,
        jobs: Jobs,
        note: Callable[[str, str], None],
    ) -> None:
        self._me = me
        self._store = store
        self._replicator = replicator
        self._ledger = ledger
        self._is_alive = is_alive
        self._wait = wait
        self._throttle = throttle
        self._jobs = jobs
        self._note = note
        self._fetched = 0  # chunks fetched since the last report
        self._progress: tuple[Job, float] | None = None  # the job and its start time, while no fetch has failed

    def left_s(self) -> float | None:
        """Estimate the remaining time from the rate so far. Return None if there is no rate yet, or a move is stuck."""
        if not self._ledger.state.layout.awaited(self._me):
            return 0.0
        if self._progress is None or not self._progress[0].done:
            return None
        job, began = self._progress
        return (trio.current_time() - began) * (job.total - job.done) / job.done

    async def run(self) -> None:
        """Fetch the partitions that the layout assigns to this node, until cancelled.

        Raises:
            DiskError: The process must end.
        """
        while True:
            awaited = self._ledger.state.layout.awaited(self._me)
            if not awaited:
                await self._wait(inf)
            elif not await self.take_over(awaited):
                await trio.sleep(RETRY_S)

    async def take_over(self, awaited: Mapping[int, int]) -> bool:
        """Fetch these partitions, and return whether all that are still assigned here have arrived.

        Args:
            awaited: Maps each partition to the layout version at which its move began.
        """
        table = self._ledger.state.layout.table
        assert table is not None, "it says what is to come"
        order = iter(sorted(awaited, key=lambda partition: (self._live_holders(table, partition), partition)))
        arrived: dict[int, int] = {}
        reported_at, is_complete = trio.current_time(), True
        with self._jobs.running("files.move", "rebalancing chunks to this node", len(awaited)) as job:
            self._progress = job, reported_at
            while batch := list(islice(order, BATCH)):
                still = self._ledger.state.layout.awaited(self._me)
                wanted = {partition: still[partition] for partition in batch if partition in still}
                fetched = await self._fetch_partitions(wanted)
                arrived.update({partition: wanted[partition] for partition in fetched})
                is_complete &= len(fetched) == len(wanted)
                job.done += len(batch)
                if not is_complete:
                    self._progress = None
                if trio.current_time() >= reported_at + REPORT_EVERY_S:
                    is_complete &= await self._report(arrived)
                    reported_at, arrived = trio.current_time(), {}
                if still.keys() - awaited.keys():
                    break  # a partition that begins to move now may be at greater risk than the rest
            is_complete &= await self._report(arrived)
        self._progress = None
        return is_complete

    def _live_holders(self, table: Layout, partition: int) -> int:
        return sum(map(self._is_alive, table.holders(partition)))

    async def _fetch_partitions(self, wanted: Mapping[int, int]) -> list[int]:
        """Fetch these partitions, and return those that arrived completely."""
        names, listed = await self._list(wanted)
        failed = await self._fetch_all(await trio.to_thread.run_sync(self._lacking, names))
        return [partition for partition in listed if partition not in failed]

    async def _list(self, wanted: Mapping[int, int]) -> tuple[set[bytes], list[int]]:
        """Return the chunks that the holders have in these partitions, and the partitions for which enough replied.

        An acknowledged chunk is on a majority of the holders, so replies from half of them are enough.
        """
        table = self._ledger.state.layout.table
        assert table is not None, "it says what is to come"
        by_node: dict[NodeId, list[int]] = defaultdict(list)
        for partition in wanted:
            for node_id in table.holders(partition):
                if not self._replicator.is_rationed(node_id):
                    by_node[node_id].append(partition)
        names: set[bytes] = set()
        heard: set[NodeId] = set()

        async def ask(node_id: NodeId, partitions: Sequence[int]) -> None:
            try:
                found = await self._replicator.names_on(node_id, partitions, deadline=trio.current_time() + LIST_S)
            except FreecloudError:
                return  # other holders may be enough
            names.update(found)
            heard.add(node_id)

        async with trio.open_nursery() as nursery:
            for node_id, partitions in by_node.items():
                nursery.start_soon(ask, node_id, partitions)
        held_by = {partition: table.holders(partition) for partition in wanted}
        return names, [at for at, nodes in held_by.items() if 2 * len(heard.intersection(nodes)) >= len(nodes)]

    def _lacking(self, names: set[bytes]) -> list[bytes]:
        """Return the chunks that are not durably stored here. This runs in a thread."""
        held = self._store.has(tuple(names)).keys() - self._store.unsynced()
        return sorted(name for name in names if name not in held)

    async def _fetch_all(self, names: Sequence[bytes]) -> set[int]:
        """Fetch these chunks, and return the partitions that failed. A partition is skipped after its first failure."""
        failed: set[int] = set()
        waiting = iter(names)

        async def fetch_some() -> None:
            for name in waiting:
                if not self._replicator.room.takes(CopyKind.THIRD):
                    return
                if partition_of_chunk(name) not in failed and not await self._fetch(name):
                    failed.add(partition_of_chunk(name))

        async with trio.open_nursery() as nursery:
            for _ in range(CONCURRENT_FETCHES):
                nursery.start_soon(fetch_some)
        return failed

    async def _fetch(self, name: bytes) -> bool:
        """Fetch and store a chunk, and return whether that succeeded."""
        try:
            ciphertext = await self._replicator.fetch_for_repair(name, deadline=trio.current_time() + FETCH_S)
            await trio.to_thread.run_sync(self._store.put, name, ciphertext)
        except DiskError:
            raise
        except FreecloudError as error:
            self._note("files.move", f"cannot move a chunk to this node yet: {error}")
            return False
        self._fetched += 1
        await self._throttle.pay(len(ciphertext))
        return True

    async def _report(self, arrived: Mapping[int, int]) -> bool:
        """Record in the cluster state that these partitions have arrived, and return whether that succeeded."""
        if not arrived:
            return True
        entry = for_layout(Arrived(tuple(sorted(arrived.items()))))
        try:
            await self._ledger.propose(entry, deadline=trio.current_time() + PROPOSE_S)
        except FreecloudError:
            return False  # the retry is cheap, because the chunks are here
        if self._fetched:
            self._note("files.moved", f"{self._fetched} chunks were moved to this node")
        self._fetched = 0
        return True
