"""Keeps one extra copy of each chunk on an untrusted node.

These copies are a last resort: no write waits for one, and none replaces a copy on a trusted node. Rendezvous hashing
selects the untrusted node. The chunk's first live trusted replica sends the copy and spot-checks it, by requesting the
hash of a random byte range with a fresh nonce. A node cannot compute that without the chunk.

Source: Juels and Kaliski, "PORs: Proofs of Retrievability for Large Files" (2007), §1: spot checks.
"""

from __future__ import annotations

import hmac
import random
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import compress, islice
from math import inf

import trio

from consensus.log.disk import NoSpace
from mesh.errors import DamagedError, FreecloudError, MissingError
from mesh.job import Jobs
from mesh.names import NodeId
from mesh.peers.peers import Peers
from storage.chunks.lazy_store import LazyChunkStore
from storage.maintenance.repair import SWEEP_EVERY_S, RepairWorker
from storage.objects.bloom import ReferencedChunks
from storage.replication.chunk_calls import NAMES_MAX, VERIFY, FetchChunk
from storage.replication.placement import ChunkPlacement
from storage.replication.rendezvous import ranked
from storage.replication.untrusted_calls import (
    NONCE_BYTES,
    UNTRUSTED_DROP,
    UNTRUSTED_HAS,
    UNTRUSTED_LIST,
    UNTRUSTED_PROVE,
    UNTRUSTED_STORE,
    ChunkNameList,
    ProveChunk,
    StoreUntrustedChunk,
    proof_of,
)

BATCH = 512
REQUEST_S = 10.0
SEND_S = 60.0
RETRY_S = 2.0
"""The first retry delay after an untrusted node did not answer, because it may just be joining. It then doubles."""

PROVE_S = 10.0
"""Enough to read a chunk from disk, but too short to fetch it from another node over a slow link."""

PROOFS = 64
"""Spot checks per round and untrusted node. A node that discarded a tenth is caught in 999 of 1,000 rounds."""

FAILURES_MAX = 3
"""The limit on consecutive wrong proofs for one chunk, since an honest node reads it correctly or reports an error. It
also limits consecutive rounds in which a node lost most of its new chunks, since no disk fails that often.
"""

CLEAN_S = 600.0
"""The time limit for cleaning one untrusted node, which could list chunks forever."""


@dataclass(slots=True)
class _RoundResult:
    """One untrusted node's results in a round of copying: the chunks that it claims to have, accepted, or has lost."""

    held: list[bytes] = field(default_factory=list)  # what it says it has
    sent: list[bytes] = field(default_factory=list)  # what it took now
    lost_chunks: list[bytes] = field(default_factory=list)  # among those that it accepted in the previous round
    is_refused: bool = False


class UntrustedCopies:
    """The background task that sends extra chunk copies to untrusted nodes and spot-checks them.

    Args:
        me: This node.
        store: The local chunk store.
        peers: Sends requests to the untrusted nodes.
        repair_worker: The garbage collector, which knows the unreferenced chunks.
        placement: Returns the current chunk placement, including the untrusted nodes.
        is_alive: Returns whether a trusted node appears to be alive.
        distrust: Reports that an untrusted node lied. The mesh stops using it until an operator allows it again.
        every_s: The interval between rounds.
        wait: Returns when the mesh changes, or at the given time.
        jobs: Records progress.
        note: Records an event, as (kind, text).
        rng: Chooses the challenges. It must be unpredictable, or a node could store only the challenged bytes.
    """

    def __init__(
        self,
        me: NodeId,
        store: LazyChunkStore,
        peers: Peers,
        repair_worker: RepairWorker,
        *,
        placement: Callable[[], ChunkPlacement],
        is_alive: Callable[[NodeId], bool],
        distrust: Callable[[NodeId], Awaitable[None]],
        every_s: float,
        wait: Callable[[float], Awaitable[None]],
        jobs: Jobs,
        note: Callable[[str, str], None],
        rng: random.Random,
    ) -> None:
        self._me = me
        self._store = store
        self._peers = peers
        self._repair_worker = repair_worker
        self._placement = placement
        self._is_alive = is_alive
        self._distrust = distrust
        self._every_s = every_s
        self._wait = wait
        self._jobs = jobs
        self._note = note
        self._rng = rng
        self._taken: dict[NodeId, dict[bytes, int]] = {}  # a sample of each node's last accepted chunks
        self._losses: Counter[NodeId] = Counter()  # rounds in a row after which most of that was gone
        self.held = 0
        """How many of the chunks that this node is responsible for were on untrusted nodes in the last round."""

    async def run(self) -> None:
        """Maintain the extra copies until cancelled.

        Raises:
            DiskError: Of this node's store: the process must end.
        """
        untrusted, due, retry_s = self._placement().untrusted, 0.0, RETRY_S
        clean_at = trio.current_time() + SWEEP_EVERY_S
        while True:
            before, untrusted = untrusted, self._placement().untrusted
            now = trio.current_time()
            if untrusted and (now >= due or untrusted != before):
                is_done = False
                with suppress(NoSpace):
                    is_done = await self.round()
                retry_s = RETRY_S if is_done or untrusted != before else 2 * retry_s
                due = trio.current_time() + (self._every_s if is_done else min(retry_s, self._every_s))
            if untrusted and now >= clean_at:
                await self.clean()
                clean_at = trio.current_time() + SWEEP_EVERY_S
            await self._wait(min(due, clean_at) if untrusted else inf)

    # --- copies and proofs -------------------------------------------------------------------------------------

    async def round(self) -> bool:
        """Send the missing copies and spot-check the others. Return whether every untrusted node accepted its share."""
        results: dict[NodeId, _RoundResult] = defaultdict(_RoundResult)
        names = await trio.to_thread.run_sync(self._store.names)
        total = self._store.statistics().chunks
        with self._jobs.running("files.guests", "checking copies on untrusted nodes", total) as job:
            while batch := await trio.to_thread.run_sync(lambda: list(islice(names, BATCH))):
                async with trio.open_nursery() as nursery:
                    for untrusted_node, wanted in self._shares(batch).items():
                        nursery.start_soon(self._provide, untrusted_node, wanted, results[untrusted_node])
                job.done += len(batch)
            self.held = sum(
                [await self._evaluate(untrusted_node, result) for untrusted_node, result in results.items()]
            )
        return not any(result.is_refused for result in results.values())

    def _shares(self, names: Sequence[bytes]) -> dict[NodeId, list[bytes]]:
        """Group the chunks that this node is responsible for by the untrusted node that should have them."""
        placement = self._placement()
        found: dict[NodeId, list[bytes]] = defaultdict(list)
        for name in names:
            first = next((node_id for node_id in placement.holders(name) if self._is_alive(node_id)), None)
            if placement.untrusted and first == self._me and not self._repair_worker.was_unreferenced(name):
                found[ranked(name, placement.untrusted)[0]].append(name)
        return found

    async def _provide(self, untrusted_node: NodeId, names: Sequence[bytes], result: _RoundResult) -> None:
        """Send an untrusted node those of these chunks that it lacks."""
        if result.is_refused:
            return
        try:
            response = await self._peers.call(
                untrusted_node, UNTRUSTED_HAS, ChunkNameList(tuple(names)), deadline=trio.current_time() + REQUEST_S
            )
            held = tuple(compress(names, response.held))
            result.held += held
            lacking = sorted({*names} - {*held})
            result.lost_chunks += [name for name in lacking if name in self._taken.get(untrusted_node, ())]
            for name in lacking:
                await self._send(untrusted_node, name)
                result.sent.append(name)
        except FreecloudError:
            result.is_refused = True  # it is away, or full: another round will do

    async def _evaluate(self, untrusted_node: NodeId, result: _RoundResult) -> int:
        """Return how many chunks an untrusted node credibly has, and drain it if it fails its checks.

        A node that discards what it accepts would otherwise be sent everything again in each round.
        """
        believed = await self._audit(untrusted_node, result)
        if believed is None:
            await self._report_cheating(untrusted_node, "failed a storage proof for a chunk that it claims to have")
            return 0
        await self._count_loss(untrusted_node, result)
        if self._losses[untrusted_node] >= FAILURES_MAX:
            await self._report_cheating(untrusted_node, "repeatedly discards the chunks that it accepts")
            return 0
        return len(result.sent) + believed

    async def _report_cheating(self, untrusted_node: NodeId, what: str) -> None:
        self._note("guest.lied", f"{untrusted_node} {what}")
        try:
            await self._distrust(untrusted_node)
        except FreecloudError as error:
            self._note("guest.failed", f"cannot drain {untrusted_node} after its failed check, will retry: {error}")
        else:  # if it is allowed again, it starts with a clean record
            self._losses.pop(untrusted_node, None)
            self._taken.pop(untrusted_node, None)

    async def _count_loss(self, untrusted_node: NodeId, result: _RoundResult) -> None:
        """Record whether a node has discarded most of the chunks that it last accepted, and sample the new ones.

        `clean` makes it delete chunks that are unreferenced for a while, such as those of a long upload. So a chunk
        counts only if it is referenced and has not been stored here again; and after a loss, only if it was referenced
        then too.
        """
        taken, sent = self._taken.get(untrusted_node, {}), result.sent
        if 2 * len(result.lost_chunks) > len(taken):
            try:
                needed = await self._repair_worker.needed()
            except FreecloudError:
                return  # no node is judged without the index
            now = await trio.to_thread.run_sync(self._store.has, result.lost_chunks)
            count = sum(name in needed and now.get(name) == taken[name] for name in result.lost_chunks)
            self._losses[untrusted_node] = self._losses[untrusted_node] + 1 if 2 * count > len(taken) else 0
            sent = [name for name in sent if name in needed]
        elif taken and result.is_refused and 2 * len(taken.keys() & {*result.held}) < len(taken):
            return  # it has not reported on them
        elif taken:
            self._losses[untrusted_node] = 0
        some = self._rng.sample(sent, min(PROOFS, len(sent)))
        self._taken[untrusted_node] = await trio.to_thread.run_sync(self._store.has, some) if some else {}

    async def _send(self, untrusted_node: NodeId, name: bytes) -> None:
        """Send a chunk to an untrusted node. Raises as `Peers.call`."""
        try:
            ciphertext = await trio.to_thread.run_sync(self._store.get, name)
        except MissingError, DamagedError:
            return  # the copy is sent after the chunk is repaired
        await self._peers.call(
            untrusted_node,
            UNTRUSTED_STORE,
            StoreUntrustedChunk(name, ciphertext),
            deadline=trio.current_time() + SEND_S,
        )

    async def _audit(self, untrusted_node: NodeId, result: _RoundResult) -> int | None:
        """Spot-check a node's chunks, and return how many it credibly has; None if it sent a wrong proof.

        The chunks that it last accepted are checked too. A chunk that it has lost is sent again.
        """
        taken, held = self._taken.get(untrusted_node, {}), result.held
        sample = {*self._rng.sample(held, min(PROOFS, len(held))), *(taken.keys() & {*held})}
        lost = 0
        try:
            for name in sorted(sample):
                proved = await self._is_proved(untrusted_node, name)
                if proved is None:
                    return None
                if not proved:
                    lost += 1
                    result.lost_chunks += [name] if name in taken else []
                    await self._send(untrusted_node, name)
                    result.sent.append(name)
        except FreecloudError as error:
            self._note("guest.failed", f"cannot verify the chunks on {untrusted_node}: {error}")
            return 0
        if lost:
            self._note("guest.failed", f"{untrusted_node} had lost {lost} chunks, which were sent again")
        return len(held) * (len(sample) - lost) // max(1, len(sample))

    async def _is_proved(self, untrusted_node: NodeId, name: bytes) -> bool | None:
        """Return whether an untrusted node has this chunk, or None if its proofs are wrong.

        Raises:
            FreecloudError: The node did not answer.
        """
        try:
            ciphertext = await trio.to_thread.run_sync(self._store.get, name)
        except MissingError, DamagedError:
            return True  # nothing to compare with: another time
        for _ in range(FAILURES_MAX):
            start, end = sorted(self._rng.sample(range(len(ciphertext) + 1), 2))
            challenge = ProveChunk(name, self._rng.randbytes(NONCE_BYTES), start, end)
            try:
                answer = await self._peers.call(
                    untrusted_node, UNTRUSTED_PROVE, challenge, deadline=trio.current_time() + PROVE_S
                )
            except MissingError, DamagedError:
                return False  # an honest report of a lost chunk
            if hmac.compare_digest(answer.digest, proof_of(ciphertext, challenge)):
                return True
        return None

    # --- cleaning ----------------------------------------------------------------------------------------------

    async def clean(self) -> None:
        """Make untrusted nodes delete unreferenced and misplaced chunks. One trusted node cleans each of them."""
        placement = self._placement()
        mine = [
            untrusted_node.node_id
            for untrusted_node in placement.untrusted
            if self._is_in_charge(placement, untrusted_node.node_id)
        ]
        if not mine:
            return
        with suppress(FreecloudError):  # an index is behind or a node is down; the next round retries
            needed = await self._repair_worker.needed()
            for untrusted_node in mine:
                with trio.move_on_after(CLEAN_S), suppress(FreecloudError):
                    await self._clean(untrusted_node, needed, placement)

    def _is_in_charge(self, placement: ChunkPlacement, untrusted_node: NodeId) -> bool:
        alive = [node_id for node_id in ranked(untrusted_node.encode(), placement.others) if self._is_alive(node_id)]
        return alive[:1] == [self._me]

    async def _clean(self, untrusted_node: NodeId, needed: ReferencedChunks, placement: ChunkPlacement) -> None:
        after, names = b"", (b"",) * NAMES_MAX
        while len(names) >= NAMES_MAX:
            deadline = trio.current_time() + REQUEST_S
            names = (await self._peers.call(untrusted_node, UNTRUSTED_LIST, FetchChunk(after), deadline=deadline)).names
            moved = [
                name for name in names if name in needed and ranked(name, placement.untrusted)[0] != untrusted_node
            ]
            unreferenced = [name for name in names if name not in needed]
            unreferenced += [name for name in moved if await self._is_verified(name, placement)]
            if unreferenced:
                await self._peers.call(
                    untrusted_node,
                    UNTRUSTED_DROP,
                    ChunkNameList(tuple(unreferenced)),
                    deadline=trio.current_time() + REQUEST_S,
                )
            after = max(names, default=after)

    async def _is_verified(self, name: bytes, placement: ChunkPlacement) -> bool:
        """Return whether a trusted node has just verified the chunk. Otherwise the extra copy may be the last."""
        for node_id in filter(self._is_alive, placement.holders(name)):
            with suppress(FreecloudError):  # the next one
                await self._peers.call(node_id, VERIFY, FetchChunk(name), deadline=trio.current_time() + REQUEST_S)
                return True
        return False
