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
from storage.replication.chunk_calls import NAMES_MAX, VOUCH, FetchChunk
from storage.replication.placement import ChunkPlacement
from storage.replication.rendezvous import ranked
from storage.replication.untrusted_calls import (
    GUEST_ASK,
    GUEST_DROP,
    GUEST_KEEP,
    GUEST_LIST,
    GUEST_PROVE,
    NONCE_BYTES,
    KeepForOthers,
    Named,
    ProveChunk,
    proof_of,
)

BATCH = 512
ASK_S = 10.0
GIVE_S = 60.0
AGAIN_S = 2.0
"""The first retry delay after an untrusted node did not answer, because it may just be joining. It then doubles."""

PROVE_S = 10.0
"""Enough to read a chunk from disk, but too short to fetch it from another node over a slow link."""

PROOFS = 64
"""Spot checks per round and untrusted node. A node that discarded a tenth is caught in 999 of 1,000 rounds."""

LIES_MAX = 3
"""The limit on consecutive wrong proofs for one chunk, since an honest node reads it correctly or reports an error. It
also limits consecutive rounds in which a node lost most of its new chunks, since no disk fails that often.
"""

CLEAN_S = 600.0
"""The time limit for cleaning one untrusted node, which could list chunks forever."""


@dataclass(slots=True)
class _Part:
    """One untrusted node's results in a round of copying: the chunks that it claims to have, accepted, or has lost."""

    held: list[bytes] = field(default_factory=list)  # what it says it has
    given: list[bytes] = field(default_factory=list)  # what it took now
    forgotten: list[bytes] = field(default_factory=list)  # among those that it accepted in the previous round
    is_refused: bool = False


class UntrustedCopies:
    """The background task that sends extra chunk copies to untrusted nodes and spot-checks them.

    Args:
        me: This node.
        store: The local chunk store.
        peers: Sends requests to the untrusted nodes.
        upkeep: The garbage collector, which knows the unreferenced chunks.
        places: Returns the current chunk placement, including the untrusted nodes.
        is_here: Returns whether a trusted node appears to be alive.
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
        upkeep: RepairWorker,
        *,
        places: Callable[[], ChunkPlacement],
        is_here: Callable[[NodeId], bool],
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
        self._upkeep = upkeep
        self._places = places
        self._is_here = is_here
        self._distrust = distrust
        self._every_s = every_s
        self._wait = wait
        self._jobs = jobs
        self._note = note
        self._rng = rng
        self._taken: dict[NodeId, dict[bytes, int]] = {}  # a sample of each node's last accepted chunks
        self._lapses: Counter[NodeId] = Counter()  # rounds in a row after which most of that was gone
        self.held = 0
        """How many of the chunks that this node is responsible for were on untrusted nodes in the last round."""

    async def run(self) -> None:
        """Maintain the extra copies until cancelled.

        Raises:
            DiskError: Of this node's store: the process must end.
        """
        guests, due, again_s = self._places().guests, 0.0, AGAIN_S
        clean_at = trio.current_time() + SWEEP_EVERY_S
        while True:
            before, guests = guests, self._places().guests
            now = trio.current_time()
            if guests and (now >= due or guests != before):
                is_done = False
                with suppress(NoSpace):
                    is_done = await self.round()
                again_s = AGAIN_S if is_done or guests != before else 2 * again_s
                due = trio.current_time() + (self._every_s if is_done else min(again_s, self._every_s))
            if guests and now >= clean_at:
                await self.clean()
                clean_at = trio.current_time() + SWEEP_EVERY_S
            await self._wait(min(due, clean_at) if guests else inf)

    # --- copies and proofs -------------------------------------------------------------------------------------

    async def round(self) -> bool:
        """Send the missing copies and spot-check the others. Return whether every untrusted node accepted its share."""
        parts: dict[NodeId, _Part] = defaultdict(_Part)
        names = await trio.to_thread.run_sync(self._store.names)
        total = self._store.statistics().chunks
        with self._jobs.running("files.guests", "checking copies on untrusted nodes", total) as job:
            while batch := await trio.to_thread.run_sync(lambda: list(islice(names, BATCH))):
                async with trio.open_nursery() as nursery:
                    for guest, wanted in self._shares(batch).items():
                        nursery.start_soon(self._provide, guest, wanted, parts[guest])
                job.done += len(batch)
            self.held = sum([await self._judge(guest, part) for guest, part in parts.items()])
        return not any(part.is_refused for part in parts.values())

    def _shares(self, names: Sequence[bytes]) -> dict[NodeId, list[bytes]]:
        """Group the chunks that this node is responsible for by the untrusted node that should have them."""
        places = self._places()
        found: dict[NodeId, list[bytes]] = defaultdict(list)
        for name in names:
            first = next((node_id for node_id in places.holders(name) if self._is_here(node_id)), None)
            if places.guests and first == self._me and not self._upkeep.was_needless(name):
                found[ranked(name, places.guests)[0]].append(name)
        return found

    async def _provide(self, guest: NodeId, names: Sequence[bytes], part: _Part) -> None:
        """Send an untrusted node those of these chunks that it lacks."""
        if part.is_refused:
            return
        try:
            told = await self._peers.call(guest, GUEST_ASK, Named(tuple(names)), deadline=trio.current_time() + ASK_S)
            held = tuple(compress(names, told.held))
            part.held += held
            lacking = sorted({*names} - {*held})
            part.forgotten += [name for name in lacking if name in self._taken.get(guest, ())]
            for name in lacking:
                await self._give(guest, name)
                part.given.append(name)
        except FreecloudError:
            part.is_refused = True  # it is away, or full: another round will do

    async def _judge(self, guest: NodeId, part: _Part) -> int:
        """Return how many chunks an untrusted node credibly has, and drain it if it fails its checks.

        A node that discards what it accepts would otherwise be sent everything again in each round.
        """
        believed = await self._audit(guest, part)
        if believed is None:
            await self._call_liar(guest, "failed a storage proof for a chunk that it claims to have")
            return 0
        await self._count_lapse(guest, part)
        if self._lapses[guest] >= LIES_MAX:
            await self._call_liar(guest, "repeatedly discards the chunks that it accepts")
            return 0
        return len(part.given) + believed

    async def _call_liar(self, guest: NodeId, what: str) -> None:
        self._note("guest.lied", f"{guest} {what}")
        try:
            await self._distrust(guest)
        except FreecloudError as error:
            self._note("guest.failed", f"cannot drain {guest} after its failed check, will retry: {error}")
        else:  # if it is allowed again, it starts with a clean record
            self._lapses.pop(guest, None)
            self._taken.pop(guest, None)

    async def _count_lapse(self, guest: NodeId, part: _Part) -> None:
        """Record whether a node has discarded most of the chunks that it last accepted, and sample the new ones.

        `clean` makes it delete chunks that are unreferenced for a while, such as those of a long upload. So a chunk
        counts only if it is referenced and has not been stored here again; and after a loss, only if it was referenced
        then too.
        """
        taken, given = self._taken.get(guest, {}), part.given
        if 2 * len(part.forgotten) > len(taken):
            try:
                needed = await self._upkeep.needed()
            except FreecloudError:
                return  # no node is judged without the index
            now = await trio.to_thread.run_sync(self._store.has, part.forgotten)
            count = sum(name in needed and now.get(name) == taken[name] for name in part.forgotten)
            self._lapses[guest] = self._lapses[guest] + 1 if 2 * count > len(taken) else 0
            given = [name for name in given if name in needed]
        elif taken and part.is_refused and 2 * len(taken.keys() & {*part.held}) < len(taken):
            return  # it has not reported on them
        elif taken:
            self._lapses[guest] = 0
        some = self._rng.sample(given, min(PROOFS, len(given)))
        self._taken[guest] = await trio.to_thread.run_sync(self._store.has, some) if some else {}

    async def _give(self, guest: NodeId, name: bytes) -> None:
        """Send a chunk to an untrusted node. Raises as `Peers.call`."""
        try:
            sealed = await trio.to_thread.run_sync(self._store.get, name)
        except (MissingError, DamagedError):
            return  # the copy is sent after the chunk is repaired
        await self._peers.call(guest, GUEST_KEEP, KeepForOthers(name, sealed), deadline=trio.current_time() + GIVE_S)

    async def _audit(self, guest: NodeId, part: _Part) -> int | None:
        """Spot-check a node's chunks, and return how many it credibly has; None if it sent a wrong proof.

        The chunks that it last accepted are checked too. A chunk that it has lost is sent again.
        """
        taken, held = self._taken.get(guest, {}), part.held
        asked = {*self._rng.sample(held, min(PROOFS, len(held))), *(taken.keys() & {*held})}
        lost = 0
        try:
            for name in sorted(asked):
                proved = await self._is_proved(guest, name)
                if proved is None:
                    return None
                if not proved:
                    lost += 1
                    part.forgotten += [name] if name in taken else []
                    await self._give(guest, name)
                    part.given.append(name)
        except FreecloudError as error:
            self._note("guest.failed", f"cannot verify the chunks on {guest}: {error}")
            return 0
        if lost:
            self._note("guest.failed", f"{guest} had lost {lost} chunks, which were sent again")
        return len(held) * (len(asked) - lost) // max(1, len(asked))

    async def _is_proved(self, guest: NodeId, name: bytes) -> bool | None:
        """Return whether an untrusted node has this chunk, or None if its proofs are wrong.

        Raises:
            FreecloudError: The node did not answer.
        """
        try:
            sealed = await trio.to_thread.run_sync(self._store.get, name)
        except (MissingError, DamagedError):
            return True  # nothing to compare with: another time
        for _ in range(LIES_MAX):
            start, end = sorted(self._rng.sample(range(len(sealed) + 1), 2))
            asked = ProveChunk(name, self._rng.randbytes(NONCE_BYTES), start, end)
            try:
                answer = await self._peers.call(guest, GUEST_PROVE, asked, deadline=trio.current_time() + PROVE_S)
            except (MissingError, DamagedError):
                return False  # an honest report of a lost chunk
            if hmac.compare_digest(answer.digest, proof_of(sealed, asked)):
                return True
        return None

    # --- cleaning ----------------------------------------------------------------------------------------------

    async def clean(self) -> None:
        """Make untrusted nodes delete unreferenced and misplaced chunks. One trusted node cleans each of them."""
        places = self._places()
        mine = [guest.node_id for guest in places.guests if self._is_in_charge(places, guest.node_id)]
        if not mine:
            return
        with suppress(FreecloudError):  # an index is behind or a node is down; the next round retries
            needed = await self._upkeep.needed()
            for guest in mine:
                with trio.move_on_after(CLEAN_S), suppress(FreecloudError):
                    await self._clean(guest, needed, places)

    def _is_in_charge(self, places: ChunkPlacement, guest: NodeId) -> bool:
        here = [node_id for node_id in ranked(guest.encode(), places.others) if self._is_here(node_id)]
        return here[:1] == [self._me]

    async def _clean(self, guest: NodeId, needed: ReferencedChunks, places: ChunkPlacement) -> None:
        after, names = b"", (b"",) * NAMES_MAX
        while len(names) >= NAMES_MAX:
            deadline = trio.current_time() + ASK_S
            names = (await self._peers.call(guest, GUEST_LIST, FetchChunk(after), deadline=deadline)).names
            moved = [name for name in names if name in needed and ranked(name, places.guests)[0] != guest]
            needless = [name for name in names if name not in needed]
            needless += [name for name in moved if await self._is_vouched_for(name, places)]
            if needless:
                await self._peers.call(guest, GUEST_DROP, Named(tuple(needless)), deadline=trio.current_time() + ASK_S)
            after = max(names, default=after)

    async def _is_vouched_for(self, name: bytes, places: ChunkPlacement) -> bool:
        """Return whether a trusted node has just verified the chunk. Otherwise the extra copy may be the last."""
        for node_id in filter(self._is_here, places.holders(name)):
            with suppress(FreecloudError):  # the next one
                await self._peers.call(node_id, VOUCH, FetchChunk(name), deadline=trio.current_time() + ASK_S)
                return True
        return False
