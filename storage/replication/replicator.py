"""Replicates chunks to their assigned nodes, and fetches them back.

`storage.replication.placement` selects the nodes. A write is acknowledged once it is durable on a quorum of them and,
while the partition moves, on one incoming replica. The last copy completes in the background
(`storage.chunks.last_copies`); if it fails, `storage.maintenance.repair` restores it. Every fetched chunk is verified
against its hash.

Each copy says how much the chunk needs it, so that a node with little room can refuse it (`storage.replication.room`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain, compress
from math import inf

import trio

from mesh.dataclass import dataclass
from mesh.errors import ConflictError, DeadlineError, DiskError, FreecloudError, UnavailableError
from mesh.levels import GATE
from mesh.loop.threads import Threads
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, RpcServer
from mesh.transports.kinds import Transport
from storage.chunks.chunk_store import Decrypt
from storage.chunks.chunk_writer import ChunkWriter
from storage.chunks.chunks import Plain
from storage.chunks.last_copies import LastCopies
from storage.chunks.lazy_store import LazyChunkStore
from storage.replication.chunk_calls import (
    FETCH,
    HAS,
    LIST,
    NAMES_MAX,
    ONLY_COPY,
    OUTDATED,
    STORE,
    STORE_UNSYNCED,
    VERIFY,
    AskChunks,
    ChunkContent,
    ChunkNames,
    ChunksHeld,
    ChunkStored,
    ChunkTaken,
    FetchChunk,
    ListChunks,
    OnlyCopy,
    StoreChunk,
)
from storage.replication.hedged_fetch import fetch_hedged
from storage.replication.latency import WriteLatency
from storage.replication.outside import Outside, nodes_then_outside
from storage.replication.placement import JOIN_POLL_S, JOIN_S, WRITE_QUORUM, ChunkPlacement
from storage.replication.read_order import read_order
from storage.replication.rendezvous import ranked
from storage.replication.room import CopyKind, Room, is_no_room, unlimited_room
from storage.replication.write_quorum import WriteQuorum

STORE_S = 10.0
"""The time that one node gets to store a chunk before a handoff node is asked instead."""

SLOW_STORE_S = 25.0
"""The same without a TCP link. The chunks of an upload then share one connection, often a home's uplink."""

QUICK_S = 0.025
"""A node that stores a copy within this time is near, and its link has room for one more copy."""

LATE_BYTES_MAX = 16 * 1024 * 1024
"""The limit on acknowledged chunks whose last copy is in flight, so that a slow peer cannot exhaust memory."""

RESTORING_MAX = 8
"""Chunks from a remote that are being stored on the nodes in the background. A reader waits for any further one."""

ALONE_POLL_S = 0.25

DISK_THREADS = 12
"""These threads mostly wait for the disk, and concurrent ones share one sync of the journal."""


@dataclass(frozen=True, slots=True)
class _ChunkWrite:
    """One chunk write in progress to all of its replicas."""

    chunk: StoreChunk  # as it is sent until the write is safe
    handoff_nodes: Iterator[NodeId]
    quorum: WriteQuorum
    deadline: float


def _of_kind(chunk: StoreChunk, kind: CopyKind) -> StoreChunk:
    return StoreChunk(chunk.name, chunk.ciphertext, chunk.version, kind if GATE.allows(31) else CopyKind.REQUIRED)


class ChunkReplicator:
    """Writes and fetches chunks across nodes, and serves the chunk requests of other nodes.

    Args:
        me: This node.
        store: The local chunk store.
        peers: Sends requests to other nodes.
        server: The RPC server on which the handlers are registered.
        placement: Returns this node's view of the chunk placement.
        refresh: A read barrier, with a deadline, that brings `placement` up to date. It may raise `FreecloudError`.
        is_alive: Returns whether a node appears to be alive. Other nodes are tried last.
        check_copy: Raises an error while there is no space for copies from other nodes.
        room: Decides which kinds of copies this node takes.
    """

    def __init__(
        self,
        me: NodeId,
        store: LazyChunkStore,
        peers: Peers,
        server: RpcServer,
        *,
        placement: Callable[[], ChunkPlacement],
        refresh: Callable[[float], Awaitable[object]],
        is_alive: Callable[[NodeId], bool],
        check_copy: Callable[[], None],
        room: Room | None = None,
    ) -> None:
        self._me = me
        self._store = store
        self._peers = peers
        self._placement = placement
        self._refresh = refresh
        self._is_alive = is_alive
        self._check_copy = check_copy
        self.room = room or unlimited_room()
        self.refused_by: Callable[[NodeId], CopyKind | None] = lambda node_id: None
        """Returns the most important kind of copy that a node has said it has no room for. It may be out of date."""
        self.only_copies = 0
        """How often this node has been told that it has the only copy of a chunk."""
        self._latency = WriteLatency()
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
        server.register(STORE, self._serve_store)
        server.register(STORE_UNSYNCED, self._serve_store_unsynced)
        server.register(VERIFY, self._serve_verify)
        server.register(ONLY_COPY, self._serve_only_copy)
        server.register(FETCH, self._serve_fetch)
        server.register(HAS, self._serve_has)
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
                await self._disk.shutdown()

    # --- writing -----------------------------------------------------------------------------------------------

    async def replicate(
        self, name: bytes, ciphertext: bytes, *, deadline: float, min_copies: int = WRITE_QUORUM
    ) -> None:
        """Replicate a chunk. A quorum of copies is durable when this returns.

        Args:
            min_copies: 1 accepts a single copy if a node has no room for the second.

        Raises:
            UnavailableError: Too few nodes stored it in time. Those that did may collect it later.
        """
        may_be_single = min_copies < WRITE_QUORUM
        kind = CopyKind.SECOND if may_be_single else CopyKind.REQUIRED
        quorum = await self._reach_quorum(name, ciphertext, kind, deadline)
        if may_be_single and quorum.full and not quorum.stored:
            quorum = await self._reach_quorum(name, ciphertext, CopyKind.REQUIRED, deadline)
        if not quorum.is_safe and not (may_be_single and await self._accept_one_copy(quorum, deadline)):
            raise quorum.error()
        if self._me in quorum.placement.part_time:
            await self._repair_local(name, ciphertext)  # its extra copy, which it would otherwise download again

    async def _accept_one_copy(self, quorum: WriteQuorum, deadline: float) -> bool:
        """Return whether a write lacks its second copy for lack of room, and has its first on a node that stays."""
        staying = quorum.stored_on.intersection(each.node_id for each in self._placement().others)
        if not (quorum.full and staying) or quorum.is_outdated:
            return False
        return await self.leave_only_copy(quorum.name, min(staying), deadline=deadline)

    async def leave_only_copy(self, name: bytes, node_id: NodeId, *, deadline: float) -> bool:
        """Tell a node that it has the only copy of a chunk, and return whether it has confirmed that."""
        try:
            await self._peers.call(node_id, ONLY_COPY, OnlyCopy(name), deadline=deadline)
        except FreecloudError:
            return False
        return True

    async def _reach_quorum(self, name: bytes, ciphertext: bytes, kind: CopyKind, deadline: float) -> WriteQuorum:
        """Try to replicate a chunk, again after a change of the layout and while a new node is starting."""
        until = min(deadline, trio.current_time() + JOIN_S)
        while True:
            quorum = await self._try_to_replicate(name, ciphertext, kind, deadline)
            if quorum.is_outdated and not quorum.is_safe:
                await self._refresh(deadline)
                quorum = await self._try_to_replicate(name, ciphertext, kind, deadline)
            if quorum.is_safe or not quorum.may_succeed_soon or trio.current_time() >= until:
                return quorum
            await trio.sleep(4 * JOIN_POLL_S)  # each try sends the whole chunk

    async def renew(self, name: bytes, *, deadline: float, min_copies: int = WRITE_QUORUM) -> None:
        """Restart a chunk's grace period in garbage collection, and store it again if too few holders still have it.

        Raises as `fetch` and `replicate`.
        """
        placement, copies = self._placement(), 0
        for node_id in placement.holders(name):
            if node_id not in placement.gone and self._is_alive(node_id):
                copies += await self.verify_on(name, (node_id,), deadline=min(deadline, trio.current_time() + STORE_S))
        if copies < placement.quorum_size(name):
            ciphertext = await self.fetch(name, deadline=deadline)
            await self.replicate(name, ciphertext, deadline=deadline, min_copies=min_copies)

    async def _try_to_replicate(self, name: bytes, ciphertext: bytes, kind: CopyKind, deadline: float) -> WriteQuorum:
        """Make one attempt to replicate a chunk, with the current layout."""
        assert self._nursery is not None, "`run` carries the copies"
        placement = self._placement()
        slots = placement.slots(name)
        quorum = WriteQuorum(name, placement, len(slots), placement.quorum_size(name))
        if slots:
            await trio.lowlevel.checkpoint_if_cancelled()  # the nursery closes at shutdown
            self._nursery.start_soon(
                self._send_copies, StoreChunk(name, ciphertext, placement.version, kind), slots, quorum, deadline
            )
            try:
                await self._wait_decided(quorum, deadline)
            finally:
                if not quorum.is_safe:
                    quorum.scope.cancel()
        return quorum

    async def _wait_decided(self, quorum: WriteQuorum, deadline: float) -> None:
        """Wait for the outcome of a write. A main node stops waiting for the second node once it continues alone."""
        while quorum.placement.may_go_alone and trio.current_time() + ALONE_POLL_S < deadline:
            await quorum.wait_until(trio.current_time() + ALONE_POLL_S)
            if quorum.decided.is_set():
                return
            if self._placement().gone > quorum.placement.gone:
                quorum.mark_outdated()
        await quorum.wait_until(deadline)

    async def _send_copies(
        self, chunk: StoreChunk, slots: Sequence[NodeId | None], quorum: WriteQuorum, deadline: float
    ) -> None:
        """Send all copies of one chunk."""
        write = _ChunkWrite(chunk, self._handoff_nodes(quorum), quorum, deadline)
        order, first_count = sorted(slots, key=self._cost), self._first_count(quorum)
        first, expected_s = order[:first_count], self._expected_s(order[:first_count][-1])
        try:
            with quorum.scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._note_decided, write, trio.current_time())
                    for slot in [slot for slot in first if slot != self._me]:
                        if slot is not None:
                            self._latency.begin(slot)  # now: the next chunk may choose before that task has begun
                        nursery.start_soon(self._fill, slot, write)
                    for slot in order[first_count:]:
                        nursery.start_soon(self._fill_last, slot, write, expected_s)
                    if self._me in first:  # at once: this disk works while the copies for the others are encrypted
                        await self._fill(self._me, write)
        finally:
            self.late_bytes -= quorum.late_bytes

    async def _note_decided(self, write: _ChunkWrite, began: float) -> None:
        quorum = write.quorum
        await quorum.decided.wait()
        if quorum.is_safe:
            self._latency.note_safe(trio.current_time() - began)
        quorum.late_bytes = len(write.chunk.ciphertext)
        self.late_bytes += quorum.late_bytes
        if self.late_bytes > LATE_BYTES_MAX:
            quorum.scope.cancel()  # repair restores the missing copies

    def _first_count(self, quorum: WriteQuorum) -> int:
        """Return how many copies to send first. If the last copies lag, send all, which slows the uploader down."""
        is_late = self.late_bytes > LATE_BYTES_MAX // 4
        return quorum.pending if is_late or quorum.placement.is_moving(quorum.name) else quorum.required

    def _cost(self, slot: NodeId | None) -> tuple[int, float]:
        """Order the nodes for a write: those with the most room, and among them the fastest."""
        if slot is None or not self._is_alive(slot):
            return len(CopyKind) + 1, inf
        refused = self.refused_by(slot)
        return 0 if refused is None else len(CopyKind) - refused.value, self._expected_s(slot)

    def _expected_s(self, slot: NodeId | None) -> float:
        """Return the expected latency of the copy for this node."""
        if slot is None or not self._is_alive(slot) or slot in self._placement().part_time:
            return inf
        return 0.0 if slot == self._me else self._latency.expected_s(slot)

    def _handoff_nodes(self, quorum: WriteQuorum) -> Iterator[NodeId]:
        """Yield each handoff node once. They are computed lazily, because they are rarely needed."""
        yield from sorted(quorum.placement.handoff_nodes(quorum.name), key=lambda node_id: not self._is_alive(node_id))

    async def _fill(self, slot: NodeId | None, write: _ChunkWrite, *, is_suspect: bool = False) -> None:
        """Store one copy on its intended node, or else on the first handoff node that accepts. A down node is tried
        last.
        """
        quorum, own = write.quorum, [] if slot is None else [slot]
        is_alive = slot is not None and self._is_alive(slot) and not is_suspect
        for node_id in chain(own if is_alive else (), write.handoff_nodes, () if is_alive else own):
            kind = CopyKind.THIRD if quorum.is_safe else write.chunk.kind
            if node_id in quorum.placement.gone:
                continue
            if kind is not CopyKind.REQUIRED and kind.is_covered_by(self.refused_by(node_id)):
                quorum.note_full(node_id)  # repair sends the copy if the node has room after all
                continue
            began = trio.current_time()
            self._latency.begin(node_id)
            limit_s = STORE_S if self._peers.transport_of(node_id) in (None, Transport.TCP) else SLOW_STORE_S
            chunk = write.chunk if kind is write.chunk.kind else _of_kind(write.chunk, kind)
            try:
                await self._peers.call(node_id, STORE, chunk, deadline=min(write.deadline, began + limit_s))
            except FreecloudError as error:
                if error.stable_code == OUTDATED:
                    quorum.mark_outdated()
                    return
                if is_no_room(error):
                    quorum.note_full(node_id)
                else:
                    quorum.reasons.append(str(error))
            else:
                self._latency.end(node_id, began, trio.current_time())
                quorum.stored_on.add(node_id)
                quorum.end(slot, is_stored=True)
                return
        quorum.end(slot, is_stored=False)

    async def _fill_last(self, slot: NodeId | None, write: _ChunkWrite, expected_s: float) -> None:
        """Store a copy that counts only if the quorum's copies, which should take `expected_s`, are late."""
        quorum, now, is_suspect = write.quorum, trio.current_time(), False
        due = now + self._latency.hedge_delay_s()
        is_large = not self._writer.accepts(write.chunk.ciphertext)
        is_short = slot is not None and self.refused_by(slot) is not None
        may_defer_sync = is_large and slot not in quorum.placement.part_time and not is_short
        if slot is not None and may_defer_sync and self._is_alive(slot) and self._latency.may_defer_sync(slot, now):
            # Fast copies have left this node after a third of their time; the rest is spent on their disks.
            is_early = expected_s < QUICK_S
            await quorum.hold_back(now + expected_s / 3 if is_early else due)
            if (is_early and not quorum.full) or quorum.is_safe:
                refusal = await self._send_unsynced(slot, write)
                await quorum.hold_back(due)
                if refusal is None and quorum.is_safe:
                    return
                is_suspect = isinstance(refusal, DeadlineError)
        await quorum.hold_back(due)
        await self._fill(slot, write, is_suspect=is_suspect)

    async def _send_unsynced(self, slot: NodeId, write: _ChunkWrite) -> FreecloudError | None:
        """Send a copy that the node need not sync immediately. Return the error if it refuses."""
        deadline = min(write.deadline, trio.current_time() + STORE_S)
        try:
            await self._peers.call(slot, STORE_UNSYNCED, write.chunk, deadline=deadline)
        except FreecloudError as error:
            self._latency.refused(slot, trio.current_time())
            return error
        return None

    async def store_on(
        self, node_id: NodeId, name: bytes, ciphertext: bytes, *, deadline: float, kind: CopyKind = CopyKind.REQUIRED
    ) -> None:
        """Store a copy on one specific node. Raises as `Peers.call`."""
        chunk = _of_kind(StoreChunk(name, ciphertext, self._placement().version), kind)
        await self._peers.call(node_id, STORE, chunk, deadline=deadline)

    async def store_locally(self, name: bytes, ciphertext: bytes) -> None:
        """Store a chunk that `fetch` returned on this node. Raises NoSpace, or DiskError, which also ends `run`."""
        await self._put(name, ciphertext, is_verified=True)

    # --- querying ----------------------------------------------------------------------------------------------

    async def query(self, node_id: NodeId, names: Sequence[bytes], *, deadline: float) -> ChunksHeld:
        """Ask a node which of these chunks it has. Raises as `Peers.call`."""
        return await self._peers.call(
            node_id, HAS, AskChunks(tuple(names), self._placement().version), deadline=deadline
        )

    async def locate(self, names: Sequence[bytes], nodes: Iterable[NodeId]) -> dict[NodeId, set[bytes]]:
        """Return those of these chunks that each node has. Nodes that are down or do not answer are left out."""
        held: dict[NodeId, set[bytes]] = {}

        async def ask(node_id: NodeId) -> None:
            with suppress(FreecloudError):
                response = await self.query(node_id, names, deadline=trio.current_time() + STORE_S)
                held[node_id] = set(compress(names, response.held))

        async with trio.open_nursery() as nursery:
            for node_id in nodes:
                if self._is_alive(node_id) and not self.is_rationed(node_id):
                    nursery.start_soon(ask, node_id)
        return held

    async def names_on(self, node_id: NodeId, partitions: Sequence[int], *, deadline: float) -> list[bytes]:
        """List a node's chunks in these partitions. Raises as `Peers.call`."""
        found: list[bytes] = []
        while True:
            after = found[-1] if found else b""
            assigned = ListChunks(tuple(sorted(partitions)), after, self._placement().version)
            page = (await self._peers.call(node_id, LIST, assigned, deadline=deadline)).names
            found += page
            if len(page) < NAMES_MAX:
                return found

    async def verify_on(self, name: bytes, nodes: Iterable[NodeId], *, deadline: float) -> bool:
        """Return whether each of these nodes has just verified its copy and restarted the copy's grace period.

        A copy that a node merely lists may be corrupt, or about to be collected.
        """
        try:
            for node_id in nodes:
                await self._peers.call(node_id, VERIFY, FetchChunk(name), deadline=deadline)
        except FreecloudError:
            return False
        return True

    # --- reading -----------------------------------------------------------------------------------------------

    def decrypt_local_nowait(self, name: bytes, opened: Decrypt) -> Plain | None:
        """Like `decrypt_local` for one chunk, but return None instead of blocking."""
        try:
            return self._store.get_decrypted_nowait(name, opened)
        except FreecloudError:
            return None

    async def decrypt_local(self, wanted: Mapping[bytes, Decrypt]) -> dict[bytes, Plain]:
        """Decrypt those of these chunks that are stored here, in one call to a thread. Use `fetch` for the others.

        Args:
            wanted: For each name, as for `ChunkStore.get_decrypted`.
        """
        try:
            return await self._on_disk(lambda: self._store.get_each_decrypted(wanted))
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
            await self._restore(name, found, min(deadline, trio.current_time() + STORE_S))
        elif is_from_outside:
            self._nursery.start_soon(self._restore, name, found, trio.current_time() + SLOW_STORE_S)
        elif (
            self._me in self._placement().slots(name)
            and self.late_bytes < LATE_BYTES_MAX
            and self.room.takes(CopyKind.THIRD)
        ):
            self._nursery.start_soon(self._repair_local, name, found)
        return found

    async def fetch_for_repair(self, name: bytes, *, deadline: float) -> bytes:
        """Fetch a chunk for background work, which no user waits for. Like `fetch`, but it skips rationed nodes."""
        placement = self._placement()
        others = read_order(self._me, name, placement, is_alive=self._is_alive, rtt_s=self._peers.rtt_s)
        if not any(map(self.is_rationed, others)):
            return await self.fetch(name, deadline=deadline)
        others = [node_id for node_id in others if not self.is_rationed(node_id)]
        if (found := await fetch_hedged(self._peers, name, others, (), deadline=deadline)) is None:
            why = "the other nodes are behind a relay that is near its traffic allowance"
            raise UnavailableError("cannot fetch a chunk", why=why, hint="see `freecloud status`")
        return found

    async def _from_nodes(self, name: bytes, deadline: float) -> bytes | None:
        found = await self._ask_all(name, deadline)
        if found is None:
            # It may have moved to nodes that this one has not heard of.
            version = self._placement().version
            with suppress(FreecloudError):
                await self._refresh(deadline)
            if self._placement().version != version:
                found = await self._ask_all(name, deadline)
        return found

    async def _restore(self, name: bytes, ciphertext: bytes, deadline: float) -> None:
        self._restoring += 1
        try:
            with suppress(FreecloudError):  # the remote still has it, and a check tries again
                await self.replicate(name, ciphertext, deadline=deadline)
        finally:
            self._restoring -= 1

    async def _ask_all(self, name: bytes, deadline: float) -> bytes | None:
        """Ask the trusted nodes in `read_order`, and then the untrusted ones."""
        placement = self._placement()
        others = read_order(self._me, name, placement, is_alive=self._is_alive, rtt_s=self._peers.rtt_s)
        return await fetch_hedged(self._peers, name, others, ranked(name, placement.untrusted), deadline=deadline)

    async def _repair_local(self, name: bytes, ciphertext: bytes) -> None:
        """Store a chunk that was missing or damaged here, while other nodes may still have intact copies."""
        self.late_bytes += len(ciphertext)
        try:
            self._check_copy()
            await self._put(name, ciphertext, is_verified=True)
        except FreecloudError:
            pass  # `RepairWorker` retries; a failed disk ends `run`
        finally:
            self.late_bytes -= len(ciphertext)

    # --- serving -----------------------------------------------------------------------------------------------

    async def _serve_store(self, caller: Caller, chunk: StoreChunk) -> ChunkStored:
        await self._admit(caller, chunk, chunk.kind)
        await self._put(chunk.name, chunk.ciphertext, is_verified=caller.node_id == self._me)
        self._check_caller(chunk)  # an incoming replica may have listed this node's chunks meanwhile
        return ChunkStored()

    async def _serve_store_unsynced(self, caller: Caller, chunk: StoreChunk) -> ChunkTaken:
        await self._admit(caller, chunk, CopyKind.THIRD)
        await self._last_copies.put(chunk.name, chunk.ciphertext)
        return ChunkTaken()

    async def _serve_verify(self, caller: Caller, assigned: FetchChunk) -> ChunkStored:
        await self._on_disk(lambda: self._store.renew(assigned.name))
        return ChunkStored()

    async def _serve_only_copy(self, caller: Caller, request: OnlyCopy) -> ChunkStored:
        self.only_copies += 1
        return ChunkStored()

    async def _serve_fetch(self, caller: Caller, assigned: FetchChunk) -> ChunkContent:
        return ChunkContent(await self._get(assigned.name))

    async def _serve_has(self, caller: Caller, assigned: AskChunks) -> ChunksHeld:
        await self._catch_up(assigned.version, caller)
        held = await self._on_disk(lambda: self._store.has(assigned.names))
        placement = self._placement()
        agrees = placement.version > 0 and all(placement.accepts(name, assigned.version) for name in assigned.names)
        return ChunksHeld(tuple([name in held for name in assigned.names]), agrees)

    async def _serve_list(self, caller: Caller, assigned: ListChunks) -> ChunkNames:
        await self._catch_up(assigned.version, caller)
        return ChunkNames(
            await self._on_disk(lambda: self._store.names_in(assigned.partitions, assigned.after, NAMES_MAX))
        )

    async def _admit(self, caller: Caller, chunk: StoreChunk, kind: CopyKind) -> None:
        """Raise unless the chunk belongs here and there is room for it."""
        if chunk.version > self._placement().version:
            self._check_copy()  # a full node may be unable to catch up, and the sender must not wait for that
        await self._catch_up(chunk.version, caller)
        self._check_caller(chunk)
        if not self.room.takes(kind) and not await self._on_disk(lambda: self._store.has([chunk.name])):
            await self.room.admit(kind)
        self._check_copy()

    async def _catch_up(self, version: int, caller: Caller) -> None:
        """Catch up with the cluster state if the caller has a newer layout."""
        if version > self._placement().version:
            await self._refresh(caller.deadline)

    def _check_caller(self, chunk: StoreChunk) -> None:
        """Raises ConflictError if the chunk's partition has moved on since the caller's layout."""
        placement = self._placement()
        if not placement.accepts(chunk.name, chunk.version):
            why = f"the request used layout version {chunk.version}, and the current version is {placement.version}"
            raise ConflictError("the chunk has been assigned to other nodes", why=why, code=OUTDATED)

    async def _put(self, name: bytes, ciphertext: bytes, *, is_verified: bool) -> None:
        """Store a chunk locally. `is_verified` means that this node has just encrypted or verified it."""
        if self._writer.accepts(ciphertext):
            await self._writer.put(name, ciphertext)
        else:
            await self._on_disk(lambda: self._store.put(name, ciphertext, is_verified=is_verified))

    async def _get(self, name: bytes) -> bytes:
        found = self._store.get_nowait(name)
        return found if found is not None else await self._on_disk(lambda: self._store.get(name))

    async def _on_disk[ResultT](self, act: Callable[[], ResultT]) -> ResultT:
        """Run `act` in a thread. A DiskError is raised to the caller, and also ends `run`."""
        try:
            return await self._disk.run(act)
        except DiskError as error:
            self._failure = self._failure or error
            self._failed.set()
            raise
