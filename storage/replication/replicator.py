"""Replicates chunks to their assigned nodes, and fetches them back.

`storage.replication.placement` selects the nodes. A write is acknowledged once it is durable on a quorum of them and,
while the partition moves, on one incoming replica. The last copy completes in the background
(`storage.chunks.last_copies`); if it fails, `storage.maintenance.repair` restores it. Every fetched chunk is verified
against its hash.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from math import inf
from typing import TypeVar

import trio

from consensus.log.disk import NoSpace
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, DeadlineError, DiskError, FreecloudError, UnavailableError
from mesh.loop.threads import Threads
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, RpcServer
from mesh.transports.kinds import Transport
from storage.chunks.chunk_store import Opened
from storage.chunks.chunk_writer import ChunkWriter
from storage.chunks.chunks import Plain
from storage.chunks.last_copies import LastCopies
from storage.chunks.lazy_store import LazyChunkStore
from storage.replication.chunk_calls import (
    ASK,
    FETCH,
    KEEP,
    LEAVE,
    LIST,
    NAMES_MAX,
    OUTDATED,
    VOUCH,
    AskChunks,
    ChunkContent,
    ChunkKept,
    ChunkNames,
    ChunksHeld,
    ChunkTaken,
    FetchChunk,
    KeepChunk,
    ListChunks,
)
from storage.replication.hedged_fetch import first_given
from storage.replication.latency import WriteLatency
from storage.replication.outside import Outside, nodes_then_outside
from storage.replication.placement import JOIN_POLL_S, JOIN_S, ChunkPlacement
from storage.replication.read_order import read_order
from storage.replication.rendezvous import ranked
from storage.replication.write_quorum import StoreFullError, WriteQuorum

ResultT = TypeVar("ResultT")

KEEP_S = 10.0
"""The time that one node gets to store a chunk before a handoff node is asked instead."""

SLOW_KEEP_S = 25.0
"""The same without a TCP link. The chunks of an upload then share one connection, often a home's uplink."""

QUICK_S = 0.025
"""A node that stores a copy within this time is near, and its link has room for one more copy."""

LATE_BYTES_MAX = 16 * 1024 * 1024
"""The limit on acknowledged chunks whose last copy is in flight, so that a slow peer cannot exhaust memory."""

RESTORING_MAX = 8
"""Chunks from a remote that are being stored on the nodes in the background. A reader waits for any further one."""

DISK_THREADS = 12
"""These threads mostly wait for the disk, and concurrent ones share one sync of the journal."""


@dataclass(frozen=True, slots=True)
class _ChunkWrite:
    """One chunk write in progress to all of its replicas."""

    chunk: KeepChunk
    stand_ins: Iterator[NodeId]
    tally: WriteQuorum
    deadline: float


class ChunkReplicator:
    """Writes and fetches chunks across nodes, and serves the chunk requests of other nodes.

    Args:
        me: This node.
        store: The local chunk store.
        peers: Sends requests to other nodes.
        server: The RPC server on which the handlers are registered.
        places: Returns this node's view of the chunk placement.
        refresh: A read barrier, with a deadline, that brings `places` up to date. It may raise `FreecloudError`.
        is_here: Returns whether a node appears to be alive. Other nodes are tried last.
        check_copy: Raises an error while there is no space for copies from other nodes.
    """

    def __init__(
        self,
        me: NodeId,
        store: LazyChunkStore,
        peers: Peers,
        server: RpcServer,
        *,
        places: Callable[[], ChunkPlacement],
        refresh: Callable[[float], Awaitable[object]],
        is_here: Callable[[NodeId], bool],
        check_copy: Callable[[], None],
    ) -> None:
        self._me = me
        self._store = store
        self._peers = peers
        self._places = places
        self._refresh = refresh
        self._is_here = is_here
        self._check_copy = check_copy
        self._pace = WriteLatency()
        self._nursery: trio.Nursery | None = None
        self.late_bytes = 0
        """The size of the acknowledged chunks whose last copy is in flight."""
        self.outside: Outside | None = None
        """Reads from the mesh's remotes, if it has any."""
        self.is_rationed: Callable[[NodeId], bool] = lambda node_id: False
        """Whether a node must get no repair traffic now, because its link's relay is near a traffic allowance."""
        self._restoring = 0
        self._disk = Threads(DISK_THREADS)
        self._writer = ChunkWriter(store)
        self._last_copies = LastCopies(store, self._on_disk)
        self._failure: DiskError | None = None
        self._failed = trio.Event()
        server.register(KEEP, self._serve_keep)
        server.register(LEAVE, self._serve_leave)
        server.register(VOUCH, self._serve_vouch)
        server.register(FETCH, self._serve_fetch)
        server.register(ASK, self._serve_ask)
        server.register(LIST, self._serve_list)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Send the copies that no caller waits for, until cancelled. No thread uses the store afterwards.

        Raises:
            DiskError: This node's store failed, and the process must end.
        """
        try:
            async with trio.open_nursery() as self._nursery:
                self._nursery.start_soon(self._writer.run)
                self._nursery.start_soon(self._last_copies.run)
                task_status.started()
                await self._failed.wait()
                assert self._failure is not None, "it is set first"
                raise self._failure
        finally:
            with trio.CancelScope(shield=True):
                await self._disk.end()

    # --- writing -----------------------------------------------------------------------------------------------

    async def keep(self, name: bytes, sealed: bytes, *, deadline: float) -> None:
        """Replicate a chunk. A quorum of copies is durable when this returns.

        Raises:
            UnavailableError: Too few nodes stored it in time. Those that did may collect it later.
        """
        until = min(deadline, trio.current_time() + JOIN_S)
        while True:
            tally = await self._try_to_keep(name, sealed, deadline)
            if tally.is_outdated and not tally.is_safe:
                await self._refresh(deadline)
                tally = await self._try_to_keep(name, sealed, deadline)
            if tally.is_safe or not tally.places.has_newcomers or trio.current_time() >= until:
                break
            await trio.sleep(4 * JOIN_POLL_S)  # each try sends the whole chunk
        if not tally.is_safe:
            what = f"only {tally.kept} of {tally.enough} nodes stored a copy"
            if tally.kept >= tally.enough:
                what = "too few of the nodes responsible for a chunk stored a copy"
            why = "; ".join(dict.fromkeys(tally.reasons)) or "no node responded in time"
            kind = StoreFullError if tally.is_any_disk_full else UnavailableError
            raise kind(what, why=why, hint="start or add a node, or remove lost nodes with `freecloud nodes remove`")
        if self._me in tally.places.part_time:
            await self._mend(name, sealed)  # its extra copy, which it would otherwise download again

    async def renew(self, name: bytes, *, deadline: float) -> None:
        """Restart a chunk's grace period in garbage collection, and store it again if too few holders still have it.

        Raises as `fetch` and `keep`.
        """
        places, copies = self._places(), 0
        for node_id in places.holders(name):
            if node_id not in places.gone and self._is_here(node_id):
                copies += await self.vouched(name, (node_id,), deadline=min(deadline, trio.current_time() + KEEP_S))
        if copies < places.enough(name):
            await self.keep(name, await self.fetch(name, deadline=deadline), deadline=deadline)

    async def _try_to_keep(self, name: bytes, sealed: bytes, deadline: float) -> WriteQuorum:
        """Make one attempt to replicate a chunk, with the current layout."""
        assert self._nursery is not None, "`run` carries the copies"
        places = self._places()
        seats = places.seats(name)
        tally = WriteQuorum(name, places, len(seats), places.enough(name))
        if seats:
            await trio.lowlevel.checkpoint_if_cancelled()  # the nursery closes at shutdown
            self._nursery.start_soon(self._carry, KeepChunk(name, sealed, places.version), seats, tally, deadline)
            try:
                with trio.move_on_at(deadline):
                    await tally.decided.wait()
            finally:
                if not tally.is_safe:
                    tally.scope.cancel()
        return tally

    async def _carry(
        self, chunk: KeepChunk, seats: Sequence[NodeId | None], tally: WriteQuorum, deadline: float
    ) -> None:
        """Send all copies of one chunk."""
        carried = _ChunkWrite(chunk, self._stand_ins(tally), tally, deadline)
        order, sooner = sorted(seats, key=self._expected_s), self._how_many_sooner(tally)
        first, expected_s = order[:sooner], self._expected_s(order[:sooner][-1])
        try:
            with tally.scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._note_decided, carried, trio.current_time())
                    for seat in [seat for seat in first if seat != self._me]:
                        if seat is not None:
                            self._pace.begin(seat)  # now: the next chunk may choose before that task has begun
                        nursery.start_soon(self._fill, seat, carried)
                    for seat in order[sooner:]:
                        nursery.start_soon(self._fill_last, seat, carried, expected_s)
                    if self._me in first:  # at once: this disk works while the copies for the others are encrypted
                        await self._fill(self._me, carried)
        finally:
            self.late_bytes -= tally.late_bytes

    async def _note_decided(self, carried: _ChunkWrite, begun: float) -> None:
        tally = carried.tally
        await tally.decided.wait()
        if tally.is_safe:
            self._pace.note_safe(trio.current_time() - begun)
        tally.late_bytes = len(carried.chunk.sealed)
        self.late_bytes += tally.late_bytes
        if self.late_bytes > LATE_BYTES_MAX:
            tally.scope.cancel()  # repair restores the missing copies

    def _how_many_sooner(self, tally: WriteQuorum) -> int:
        """Return how many copies to send first. If the last copies lag, send all, which slows the uploader down."""
        is_late = self.late_bytes > LATE_BYTES_MAX // 4
        return tally.coming if is_late or tally.places.is_moving(tally.name) else tally.enough

    def _expected_s(self, seat: NodeId | None) -> float:
        """Return the expected latency of the copy for this node."""
        if seat is None or not self._is_here(seat) or seat in self._places().part_time:
            return inf
        return 0.0 if seat == self._me else self._pace.expected_s(seat)

    def _stand_ins(self, tally: WriteQuorum) -> Iterator[NodeId]:
        """Yield each handoff node once. They are computed lazily, because they are rarely needed."""
        yield from sorted(tally.places.stand_ins(tally.name), key=lambda node_id: not self._is_here(node_id))

    async def _fill(self, seat: NodeId | None, carried: _ChunkWrite, *, is_doubted: bool = False) -> None:
        """Store one copy on its intended node, or else on the first handoff node that accepts. A down node is tried
        last.
        """
        tally, own = carried.tally, [] if seat is None else [seat]
        is_here = seat is not None and self._is_here(seat) and not is_doubted
        for node_id in chain(own if is_here else (), carried.stand_ins, () if is_here else own):
            if node_id in tally.places.gone:
                continue
            begun = trio.current_time()
            self._pace.begin(node_id)
            limit_s = KEEP_S if self._peers.transport_of(node_id) in (None, Transport.TCP) else SLOW_KEEP_S
            try:
                await self._peers.call(node_id, KEEP, carried.chunk, deadline=min(carried.deadline, begun + limit_s))
            except FreecloudError as error:
                if error.stable_code == OUTDATED:
                    tally.give_up()
                    return
                tally.reasons.append(str(error))
                tally.is_any_disk_full |= error.stable_code == NoSpace.code
            else:
                self._pace.end(node_id, begun, trio.current_time())
                tally.end(seat, is_kept=True)
                return
        tally.end(seat, is_kept=False)

    async def _fill_last(self, seat: NodeId | None, carried: _ChunkWrite, expected_s: float) -> None:
        """Store a copy that counts only if the quorum's copies, which should take `expected_s`, are late."""
        tally, now, is_doubted = carried.tally, trio.current_time(), False
        due = now + self._pace.patience_s()
        is_large = not self._writer.takes(carried.chunk.sealed)
        may_leave = is_large and seat not in tally.places.part_time
        if seat is not None and may_leave and self._is_here(seat) and self._pace.may_leave(seat, now):
            # Fast copies have left this node after a third of their time; the rest is spent on their disks.
            is_early = expected_s < QUICK_S
            await tally.wait_until(now + expected_s / 3 if is_early else due)
            if is_early or tally.is_safe:
                refusal = await self._leave(seat, carried)
                await tally.wait_until(due)
                if refusal is None and tally.is_safe:
                    return
                is_doubted = isinstance(refusal, DeadlineError)
        await tally.wait_until(due)
        await self._fill(seat, carried, is_doubted=is_doubted)

    async def _leave(self, seat: NodeId, carried: _ChunkWrite) -> FreecloudError | None:
        """Send a copy that the node need not sync immediately. Return the error if it refuses."""
        deadline = min(carried.deadline, trio.current_time() + KEEP_S)
        try:
            await self._peers.call(seat, LEAVE, carried.chunk, deadline=deadline)
        except FreecloudError as error:
            self._pace.refused(seat, trio.current_time())
            return error
        return None

    async def give(self, node_id: NodeId, name: bytes, sealed: bytes, *, deadline: float) -> None:
        """Store a copy on one specific node. Raises as `Peers.call`."""
        await self._peers.call(node_id, KEEP, KeepChunk(name, sealed, self._places().version), deadline=deadline)

    async def keep_here(self, name: bytes, sealed: bytes) -> None:
        """Store a chunk that `fetch` returned on this node. Raises NoSpace, or DiskError, which also ends `run`."""
        await self._put(name, sealed, is_compared=True)

    # --- querying ----------------------------------------------------------------------------------------------

    async def ask(self, node_id: NodeId, names: Sequence[bytes], *, deadline: float) -> ChunksHeld:
        """Ask a node which of these chunks it has. Raises as `Peers.call`."""
        return await self._peers.call(node_id, ASK, AskChunks(tuple(names), self._places().version), deadline=deadline)

    async def names_on(self, node_id: NodeId, partitions: Sequence[int], *, deadline: float) -> list[bytes]:
        """List a node's chunks in these partitions. Raises as `Peers.call`."""
        found: list[bytes] = []
        while True:
            after = found[-1] if found else b""
            asked = ListChunks(tuple(sorted(partitions)), after, self._places().version)
            page = (await self._peers.call(node_id, LIST, asked, deadline=deadline)).names
            found += page
            if len(page) < NAMES_MAX:
                return found

    async def vouched(self, name: bytes, nodes: Iterable[NodeId], *, deadline: float) -> bool:
        """Return whether each of these nodes has just verified its copy and restarted the copy's grace period.

        A copy that a node merely lists may be corrupt, or about to be collected.
        """
        try:
            for node_id in nodes:
                await self._peers.call(node_id, VOUCH, FetchChunk(name), deadline=deadline)
        except FreecloudError:
            return False
        return True

    # --- reading -----------------------------------------------------------------------------------------------

    def opened_at_once(self, name: bytes, opened: Opened) -> Plain | None:
        """Like `opened_here` for one chunk, but return None instead of blocking."""
        try:
            return self._store.get_opened_at_once(name, opened)
        except FreecloudError:
            return None

    async def opened_here(self, wanted: Mapping[bytes, Opened]) -> dict[bytes, Plain]:
        """Decrypt those of these chunks that are stored here, in one call to a thread. Use `fetch` for the others.

        Args:
            wanted: For each name, as for `ChunkStore.get_opened`.
        """
        try:
            return await self._on_disk(lambda: self._store.get_each_opened(wanted))
        except FreecloudError:
            return {}  # other nodes have copies

    async def fetch(self, name: bytes, *, deadline: float) -> bytes:
        """Return a chunk's ciphertext, from this node or from the first node that has an intact copy.

        If this node should have the chunk, it stores the fetched copy. Remotes are asked last, and a chunk that comes
        from one is stored on its nodes again.

        Raises:
            UnavailableError: No node returned it in time.
        """
        try:
            return await self._get(name)
        except FreecloudError:
            pass  # other nodes have copies
        if self.outside is None:
            found, is_from_outside = await self._from_nodes(name, deadline), False
        else:
            from_nodes = partial(self._from_nodes, name, deadline)
            found, is_from_outside = await nodes_then_outside(from_nodes, self.outside, name, deadline)
        if found is None:
            why, hint = "no reachable node has a copy", "see `freecloud storage check`"
            raise UnavailableError("cannot read a chunk of this file", why=why, hint=hint)
        if self._nursery is None:
            return found
        if is_from_outside and self._restoring >= RESTORING_MAX:
            await self._restore(name, found, min(deadline, trio.current_time() + KEEP_S))
        elif is_from_outside:
            self._nursery.start_soon(self._restore, name, found, trio.current_time() + SLOW_KEEP_S)
        elif self._me in self._places().seats(name) and self.late_bytes < LATE_BYTES_MAX:
            self._nursery.start_soon(self._mend, name, found)
        return found

    async def fetch_for_repair(self, name: bytes, *, deadline: float) -> bytes:
        """Fetch a chunk for background work, which no user waits for. Like `fetch`, but it skips rationed nodes."""
        places = self._places()
        others = read_order(self._me, name, places, is_here=self._is_here, rtt_s=self._peers.rtt_s)
        if not any(map(self.is_rationed, others)):
            return await self.fetch(name, deadline=deadline)
        others = [node_id for node_id in others if not self.is_rationed(node_id)]
        if (found := await first_given(self._peers, name, others, (), deadline=deadline)) is None:
            why = "the other nodes are behind a relay that is near its traffic allowance"
            raise UnavailableError("cannot fetch a chunk", why=why, hint="see `freecloud status`")
        return found

    async def _from_nodes(self, name: bytes, deadline: float) -> bytes | None:
        found = await self._ask_all(name, deadline)
        if found is None:
            # It may have moved to nodes that this one has not heard of.
            version = self._places().version
            with suppress(FreecloudError):
                await self._refresh(deadline)
            if self._places().version != version:
                found = await self._ask_all(name, deadline)
        return found

    async def _restore(self, name: bytes, sealed: bytes, deadline: float) -> None:
        self._restoring += 1
        try:
            with suppress(FreecloudError):  # the remote still has it, and a check tries again
                await self.keep(name, sealed, deadline=deadline)
        finally:
            self._restoring -= 1

    async def _ask_all(self, name: bytes, deadline: float) -> bytes | None:
        """Ask the trusted nodes in `read_order`, and then the untrusted ones."""
        places = self._places()
        others = read_order(self._me, name, places, is_here=self._is_here, rtt_s=self._peers.rtt_s)
        return await first_given(self._peers, name, others, ranked(name, places.guests), deadline=deadline)

    async def _mend(self, name: bytes, sealed: bytes) -> None:
        """Store a chunk that was missing or damaged here, while other nodes may still have intact copies."""
        self.late_bytes += len(sealed)
        try:
            self._check_copy()
            await self._put(name, sealed, is_compared=True)
        except FreecloudError:
            pass  # `RepairWorker` retries; a failed disk ends `run`
        finally:
            self.late_bytes -= len(sealed)

    # --- serving -----------------------------------------------------------------------------------------------

    async def _serve_keep(self, caller: Caller, chunk: KeepChunk) -> ChunkKept:
        await self._admit(caller, chunk)
        await self._put(chunk.name, chunk.sealed, is_compared=caller.node_id == self._me)
        self._check_caller(chunk)  # an incoming replica may have listed this node's chunks meanwhile
        return ChunkKept()

    async def _serve_leave(self, caller: Caller, chunk: KeepChunk) -> ChunkTaken:
        await self._admit(caller, chunk)
        await self._last_copies.put(chunk.name, chunk.sealed)
        return ChunkTaken()

    async def _serve_vouch(self, caller: Caller, asked: FetchChunk) -> ChunkKept:
        await self._on_disk(lambda: self._store.renew(asked.name))
        return ChunkKept()

    async def _serve_fetch(self, caller: Caller, asked: FetchChunk) -> ChunkContent:
        return ChunkContent(await self._get(asked.name))

    async def _serve_ask(self, caller: Caller, asked: AskChunks) -> ChunksHeld:
        await self._get_in_step(asked.version, caller)
        held = await self._on_disk(lambda: self._store.has(asked.names))
        places = self._places()
        agrees = places.version > 0 and all(places.accepts(name, asked.version) for name in asked.names)
        return ChunksHeld(tuple([name in held for name in asked.names]), agrees)

    async def _serve_list(self, caller: Caller, asked: ListChunks) -> ChunkNames:
        await self._get_in_step(asked.version, caller)
        return ChunkNames(await self._on_disk(lambda: self._store.names_in(asked.partitions, asked.after, NAMES_MAX)))

    async def _admit(self, caller: Caller, chunk: KeepChunk) -> None:
        """Raise unless the chunk belongs here and there is room for it."""
        if chunk.version > self._places().version:
            self._check_copy()  # a full node may be unable to catch up, and the sender must not wait for that
        await self._get_in_step(chunk.version, caller)
        self._check_caller(chunk)
        self._check_copy()

    async def _get_in_step(self, version: int, caller: Caller) -> None:
        """Catch up with the cluster state if the caller has a newer layout."""
        if version > self._places().version:
            await self._refresh(caller.deadline)

    def _check_caller(self, chunk: KeepChunk) -> None:
        """Raises ConflictError if the chunk's partition has moved on since the caller's layout."""
        places = self._places()
        if not places.accepts(chunk.name, chunk.version):
            why = f"the request used layout version {chunk.version}, and the current version is {places.version}"
            raise ConflictError("the chunk has been assigned to other nodes", why=why, code=OUTDATED)

    async def _put(self, name: bytes, sealed: bytes, *, is_compared: bool) -> None:
        """Store a chunk locally. `is_compared` means that this node has just encrypted or verified it."""
        if self._writer.takes(sealed):
            await self._writer.put(name, sealed)
        else:
            await self._on_disk(lambda: self._store.put(name, sealed, is_compared=is_compared))

    async def _get(self, name: bytes) -> bytes:
        found = self._store.get_at_once(name)
        return found if found is not None else await self._on_disk(lambda: self._store.get(name))

    async def _on_disk(self, act: Callable[[], ResultT]) -> ResultT:
        """Run `act` in a thread. A DiskError is raised to the caller, and also ends `run`."""
        try:
            return await self._disk.run(act)
        except DiskError as error:
            self._failure = self._failure or error
            self._failed.set()
            raise
