"""The replica audit: walks the object index and counts the copies of every referenced chunk.

Repair starts from the chunks that a node has. So only the audit finds an object with no copy left, or notices that a
node about to be removed has the last copies. Nodes answer from their chunk indexes, which cannot detect bit rot, so the
copies that justify removing another node are also read and verified.

Part-time nodes are asked only for chunks that no always-on node has, and their copies are not counted.

Source: `hdfs fsck`, and the scan by which HDFS ends a decommissioning.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import field
from functools import partial
from itertools import compress

import trio

from consensus.layout.table import COPIES
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, FreecloudError, MissingError, UnavailableError
from mesh.job import Jobs
from mesh.names import NodeId
from mesh.peers.peers import Peers
from storage.chunks.chunks import name_of
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import INLINE, StoredObject, Version
from storage.index.index_rules import is_old_copy
from storage.objects.bloom import PART, pages_of
from storage.objects.service import Files
from storage.replication.chunk_calls import FETCH, VERIFY, FetchChunk
from storage.replication.hedged_fetch import fetch_hedged
from storage.replication.placement import WRITE_QUORUM, ChunkPlacement
from storage.replication.replicator import ChunkReplicator
from storage.replication.room import CopyKind, is_no_room
from storage.replication.untrusted_calls import UNTRUSTED_HAS, ChunkNameList

EVERY_S = 6 * 3600.0
RETRY_S = 600.0
"""The interval between audits while objects are lost, because a node may return with their chunks."""

REMOVAL_CHECK_VALID_S = 600.0
"""How long a successful removal check stays valid. Chunks written since the audit began have a copy on one other,
unknown node, so it is valid only while no member is removed, silent, restarted or draining.
"""

NAMED_MAX = 1000
BATCH = 512
CONCURRENT_READS = 4
REQUEST_S = 5.0
SEND_S = 60.0

Owner = tuple[str, str, int]
"""A chunk's bucket, key and old version number; -1 for the current version, and `PART` for an upload."""

Readers = Callable[[set[NodeId], set[NodeId]], set[NodeId]]
"""Takes the nodes that claim a chunk and the responsive nodes, and returns those that must verify their copy."""


@dataclass(slots=True)
class Count:
    """The running totals of a replica audit. Old versions count as objects, and a chunk counts once per object."""

    answering: set[NodeId]
    stale: list[int]  # groups without a quorum: they may have objects that this node does not know
    readers: Readers
    untrusted: set[NodeId]  # untrusted nodes that have not failed a request
    part_time: set[NodeId]  # that are awake, and have not failed to answer
    only_part_time: set[bytes] = field(default_factory=set)  # chunks of this batch that were found only there
    may_be_single: set[bytes] = field(default_factory=set)  # chunks of this batch whose bucket allows one copy
    full: dict[NodeId, CopyKind] = field(default_factory=dict)  # the most important kind that each had no room for
    one_copy_buckets: set[str] = field(default_factory=set)  # the buckets that allow one copy
    objects: int = 0
    chunks: int = 0
    short: int = 0  # chunks with fewer copies than possible on the responsive nodes
    single: int = 0  # those of them with one copy
    lost: int = 0  # objects that need a chunk which none of those has
    named: list[Owner] = field(default_factory=list)  # the first of these
    unlisted: int = 0  # other objects, whose list of chunks could not be read this time
    rescued: int = 0  # chunks that only an untrusted node had
    returned: int = 0  # chunks that only a part-time node had
    restored: int = 0  # chunks that only a remote had
    silent_remotes: set[str] = field(default_factory=set)
    last_lost: Owner | None = None
    last_incomplete: Owner | None = None  # the same, or an old copy

    def lose(self, owner: Owner) -> None:
        """Count an object as lost. Its lost chunks are reported consecutively."""
        if owner != self.last_lost:
            self.lost, self.last_lost = self.lost + 1, owner
            if len(self.named) < NAMED_MAX:
                self.named.append(owner)


@dataclass(slots=True)
class RemovalCheck:
    """The result of checking whether a member can be removed without losing chunks."""

    left: int = 0  # chunks that too few others have still; an object whose chunks are not known counts as one
    relies_on: set[NodeId] = field(default_factory=set)  # none of them may be removed before it
    full: set[NodeId] = field(default_factory=set)  # nodes that had no room for a required copy
    needs_drain: bool = False  # until then it may get only copies, and other nodes may evict theirs on its account


Counted = Callable[[Count, Mapping[bytes, set[NodeId]]], Awaitable[None]]
"""Receives each batch of audited chunks, with the nodes that have them."""


def _readers_for(member: NodeId, holding: set[NodeId], answering: set[NodeId]) -> set[NodeId]:
    """Choose the nodes that must verify a chunk. A silent member may have any chunk that lacks a copy."""
    may_have = member in holding if member in answering else len(holding) < COPIES
    return holding - {member} if may_have else set()


class ReplicaAudit:
    """Audits the number of copies of all chunks, periodically and on request.

    Args:
        files: The objects that reference chunks.
        replicator, peers: Access to the chunks on other nodes.
        placement: Returns the current chunk placement.
        members: Returns the always-on members, each with a value that changes when it restarts.
        alive: Returns the always-on members that appear to be alive.
        part_time: Returns the part-time members that appear to be awake. Chunks that only they have are copied back.
        untrusted: Returns the untrusted members. Chunks that only they have are copied back.
        jobs: Records progress.
        note: Reports losses, as (kind, text).
    """

    def __init__(
        self,
        files: Files,
        replicator: ChunkReplicator,
        peers: Peers,
        *,
        placement: Callable[[], ChunkPlacement],
        members: Callable[[], Mapping[NodeId, object]],
        alive: Callable[[], Collection[NodeId]],
        untrusted: Callable[[], Collection[NodeId]],
        jobs: Jobs,
        note: Callable[[str, str], None],
        part_time: Callable[[], Collection[NodeId]] = tuple,
    ) -> None:
        self._part_time = part_time
        self._files, self._replicator, self._peers = files, replicator, peers
        self._placement, self._members, self._alive, self._untrusted = placement, members, alive, untrusted
        self._jobs, self._note = jobs, note
        self._removal_lock = trio.Lock()
        self._removal_checks: dict[NodeId, tuple[RemovalCheck, float]] = {}  # and until when that holds
        self._checked_among: object = None
        self.lost = 0
        """The number of lost objects at this node's last audit."""

    async def run(self, is_part_time: Callable[[], bool] = bool) -> None:
        """Audit periodically until cancelled. A part-time node does not, because offline it would report losses."""
        due = trio.current_time() + EVERY_S
        while True:
            await trio.sleep(RETRY_S)
            if self.lost or (trio.current_time() >= due and not is_part_time()):
                with suppress(FreecloudError):  # an index is being fetched: it stays due
                    await self.audit()
                    due = trio.current_time() + EVERY_S

    async def audit(self, counted: Counted | None = None, readers: Readers = lambda *_: set()) -> Count:
        """Audit all chunks. For a group without a quorum, use this node's copy of the index.

        Raises:
            UnavailableError: This node has no copy of some index for now.
        """
        stale = sorted(await self._files.indexes.refresh_all())
        if lacking := self._files.indexes.unavailable():
            why = f"it has not downloaded index group {lacking[0]} yet"
            raise UnavailableError("the file index on this node is incomplete", why=why, hint="try another node")
        count, waiting = (
            Count(set(self._alive()), stale, readers, set(self._untrusted()), set(self._part_time())),
            list[tuple[Owner, bytes | None]](),
        )
        buckets = self._files.buckets(or_removed=True)
        total = sum(bucket.kept_count for bucket in buckets)
        count.one_copy_buckets = {bucket.name for bucket in buckets if bucket.min_copies < WRITE_QUORUM}
        with self._jobs.running("files.census", "checking the copies of all files", total) as job:
            for opened in self._files.indexes.each():
                async for page in pages_of(opened):
                    for bucket, version in page:
                        await self._add(bucket, version, count, waiting, counted)
                    job.done += sum(version.number != PART for _, version in page)
            await self._count(count, waiting, counted)
        if count.rescued:
            self._note("files.rescued", f"{count.rescued} chunks were restored from untrusted nodes")
        if count.returned:
            self._note("files.rescued", f"{count.returned} chunks were restored from part-time nodes")
        if count.restored:
            self._note("files.rescued", f"{count.restored} chunks were restored from remotes")
        if (count.rescued or count.returned or count.restored) and count.unlisted:  # their lists may be among them
            return await self.audit(counted, readers)
        if count.short or count.lost:
            self._removal_checks.clear()
        if count.lost > self.lost:
            self._note("files.lost", f"{count.lost} objects cannot be read; run `freecloud storage check` to list them")
        self.lost = count.lost
        return count

    async def check_removal(self, member: NodeId) -> RemovalCheck:
        """Copy the chunks that would have too few copies without this member to other nodes.

        If the member is silent, it is assumed to have every chunk that no other node has.

        Raises:
            UnavailableError: As `audit`; or the member answers, and may have chunks of objects that are not known here.
        """
        async with self._removal_lock:
            among = dict(self._members()), set(self._alive()), self._placement().others
            if among != self._checked_among:
                self._removal_checks, self._checked_among = {}, among
            if member in self._removal_checks and trio.current_time() < self._removal_checks[member][1]:
                return self._removal_checks[member][0]
            check = RemovalCheck(relies_on=set(self._members()) - {member})
            count = await self.audit(partial(self._hand_over, member, check), partial(_readers_for, member))
            if count.stale and member in count.answering:
                raise UnavailableError("cannot list all files", why=f"index group {count.stale[0]} has no quorum")
            check.left += count.unlisted
            check.full = {node_id for node_id, kind in count.full.items() if kind is CopyKind.REQUIRED}
            if not (check.left or check.needs_drain or count.stale or count.one_copy_buckets):
                self._removal_checks[member] = check, trio.current_time() + REMOVAL_CHECK_VALID_S
            return check

    async def _hand_over(
        self, member: NodeId, check: RemovalCheck, count: Count, held: Mapping[bytes, set[NodeId]]
    ) -> None:
        others = set(self._alive()) - {member}
        in_service = {each.node_id for each in self._placement().others}
        staying = others & in_service or others
        if member in in_service and member in count.answering:
            is_short = bool(held) and any(self._replicator.refused_by(each) is not None for each in staying)
            check.needs_drain |= is_short or bool(count.one_copy_buckets)
        if check.needs_drain:
            return
        for name, holding in held.items():
            if member in holding:
                is_spare = member in in_service  # another node would evict a copy to make room for this one
                check.left += not await self._spread(name, holding, staying, count, is_spare=is_spare)
            elif member in count.part_time:
                check.left += not holding and name in count.only_part_time
            elif member not in count.answering:
                check.left += not holding

    async def _spread(
        self,
        name: bytes,
        holding: set[NodeId],
        others: set[NodeId],
        count: Count,
        untrusted: Sequence[NodeId] = (),
        ciphertext: bytes | None = None,
        *,
        is_spare: bool = False,
    ) -> bool:
        """Copy a chunk until enough of `others` have it, and return whether they do. Updates `holding`.

        One copy is enough if the chunk's bucket allows that and a node has no room for the second. With `is_spare`, the
        copies are sent as third ones.
        """
        wanted, may_be_single = max(1, min(WRITE_QUORUM, len(others))), name in count.may_be_single
        deadline, lacking = trio.current_time() + SEND_S, (others & count.answering) - holding
        for node_id in dict.fromkeys([*self._placement().order(name), *sorted(lacking)]):
            kind = CopyKind.SECOND if may_be_single and holding & others else CopyKind.REQUIRED
            if is_spare:
                kind = CopyKind.THIRD
            if len(holding & others) >= wanted or node_id not in lacking or kind.is_covered_by(count.full.get(node_id)):
                continue
            ciphertext = ciphertext or await fetch_hedged(
                self._peers, name, sorted(holding), untrusted, deadline=deadline
            )
            if ciphertext is None:
                break
            try:
                await self._replicator.store_on(node_id, name, ciphertext, deadline=deadline, kind=kind)
            except FreecloudError as error:  # try the next node; the caller counts a chunk that none accepts
                if is_no_room(error):
                    count.full[node_id] = kind
            else:
                holding.add(node_id)
        if may_be_single and not lacking.isdisjoint(count.full):
            wanted = 1
        return len(holding & others) >= wanted

    async def _add(
        self,
        bucket: BucketFacts,
        version: Version,
        count: Count,
        waiting: list[tuple[Owner, bytes | None]],
        counted: Counted | None,
    ) -> None:
        """Queue the chunks of one version for counting. None stands for the chunks of an unreadable list."""
        if not isinstance(version.record, StoredObject):
            return
        count.objects += version.number != PART and version.old_copy is None
        owner = bucket.name, version.record.key, -1 if version.is_newest else version.number
        if version.record.content.depth == INLINE:
            return
        names = self._files.chunks_of(bucket, version.record.content)
        while True:
            try:
                waiting.append((owner, await anext(names)))
            except StopAsyncIteration:
                return
            except FreecloudError:
                waiting.append((owner, None))
            if len(waiting) >= BATCH:
                await self._count(count, waiting, counted)

    async def _count(self, count: Count, waiting: list[tuple[Owner, bytes | None]], counted: Counted | None) -> None:
        """Count the copies of the queued chunks: ask their holders, and all nodes if the holders have too few."""
        placement, copies = self._placement(), min(COPIES, len(self._members()))
        held: dict[bytes, set[NodeId]] = {name: set() for _, name in waiting if name is not None}
        await self._ask({name: placement.holders(name) for name in held}, held, count.answering)
        few = {name: count.answering.difference(placement.holders(name)) for name in held if len(held[name]) < COPIES}
        await self._ask(few, held, count.answering)
        await self._read(held, count)
        count.only_part_time.clear()
        count.may_be_single = {name for (bucket, _, _), name in waiting if name and bucket in count.one_copy_buckets}
        for node_id in sorted(count.part_time):
            if names := [name for name, holding in held.items() if not holding]:
                await self._restore_from_part_time(node_id, names, held, count)
        for untrusted_node in sorted(count.untrusted):
            if names := [name for name, holding in held.items() if not holding]:
                await self._restore_from_untrusted(untrusted_node, names, held, count)
        await self._restore_from_remotes(held, count)
        for owner, name in waiting:
            count.chunks += name is not None
            if name is None:
                if owner == count.last_incomplete:  # even an old copy's lost list stops garbage collection
                    count.lose(owner)
                count.unlisted += owner != count.last_lost  # else the list itself is what is lost
            elif not held[name] and name not in count.only_part_time:
                count.last_incomplete = owner
                if not is_old_copy(owner[2]):  # removing a lost object must end the alert
                    count.lose(owner)
            elif len(held[name]) < copies:
                count.short += 1
                count.single += len(held[name]) == 1
        waiting.clear()
        if counted is not None:
            await counted(count, held)

    async def _ask(
        self, targets: Mapping[bytes, Collection[NodeId]], held: Mapping[bytes, set[NodeId]], answering: set[NodeId]
    ) -> None:
        """Add the nodes that have each chunk to `held`. A silent node is not asked again."""
        by_node: dict[NodeId, list[bytes]] = defaultdict(list)
        for name, nodes in targets.items():
            for node_id in answering.intersection(nodes):
                by_node[node_id].append(name)

        async def ask(node_id: NodeId, names: Sequence[bytes]) -> None:
            try:
                response = await self._replicator.query(node_id, names, deadline=trio.current_time() + REQUEST_S)
            except FreecloudError:
                answering.discard(node_id)
                return
            for name, has in zip(names, response.held, strict=False):
                if has:
                    held[name].add(node_id)

        async with trio.open_nursery() as nursery:
            for node_id, names in by_node.items():
                nursery.start_soon(ask, node_id, names)

    async def _read(self, held: Mapping[bytes, set[NodeId]], count: Count) -> None:
        """Remove the nodes that cannot read their copies from `held`. They have then quarantined those copies."""

        async def read(node_id: NodeId, names: Iterator[bytes]) -> None:
            for name in names:
                if node_id not in count.answering:
                    held[name].remove(node_id)
                    continue
                try:
                    await self._peers.call(node_id, VERIFY, FetchChunk(name), deadline=trio.current_time() + REQUEST_S)
                except FreecloudError as error:
                    held[name].remove(node_id)
                    if not isinstance(error, MissingError | DamagedError):
                        count.answering.discard(node_id)

        by_node: dict[NodeId, list[bytes]] = defaultdict(list)
        for name, holding in held.items():
            for node_id in count.readers(holding, count.answering):
                by_node[node_id].append(name)
        async with trio.open_nursery() as nursery:
            for node_id, names in by_node.items():
                for shared in [iter(names)] * CONCURRENT_READS:
                    nursery.start_soon(read, node_id, shared)

    async def _restore_from_part_time(
        self, node_id: NodeId, names: list[bytes], held: Mapping[bytes, set[NodeId]], count: Count
    ) -> None:
        """Give always-on nodes those of these chunks that a part-time node has."""
        try:
            response = await self._replicator.query(node_id, names, deadline=trio.current_time() + REQUEST_S)
            for name in compress(names, response.held):
                with suppress(MissingError, DamagedError):  # it has no good copy after all
                    deadline = trio.current_time() + SEND_S
                    ciphertext = (
                        await self._peers.call(node_id, FETCH, FetchChunk(name), deadline=deadline)
                    ).ciphertext
                    if name_of(ciphertext) == name:
                        await self._spread(name, held[name], set(count.answering), count, ciphertext=ciphertext)
                        count.returned += bool(held[name])
                        count.only_part_time.add(name)
        except FreecloudError:
            count.part_time.remove(node_id)  # it has fallen asleep, and is not asked again

    async def _restore_from_untrusted(
        self, untrusted_node: NodeId, names: list[bytes], held: Mapping[bytes, set[NodeId]], count: Count
    ) -> None:
        """Copy those of these chunks that an untrusted node has to trusted nodes."""
        count.untrusted.remove(untrusted_node)
        try:
            response = await self._peers.call(
                untrusted_node, UNTRUSTED_HAS, ChunkNameList(tuple(names)), deadline=trio.current_time() + REQUEST_S
            )
        except FreecloudError:
            return
        for name in compress(names, response.held):
            deadline = trio.current_time() + SEND_S
            await self._spread(name, held[name], set(count.answering), count, (untrusted_node,))
            count.rescued += bool(held[name])
            if trio.current_time() >= deadline:
                return
        count.untrusted.add(untrusted_node)

    async def _restore_from_remotes(self, held: Mapping[bytes, set[NodeId]], count: Count) -> None:
        """Give trusted nodes the chunks that no node has and a remote does."""
        if (outside := self._replicator.outside) is None:
            return
        names = iter([name for name, holding in held.items() if not holding])

        async def restore() -> None:
            for name in names:
                if ciphertext := await outside(name, trio.current_time() + SEND_S, count.silent_remotes):
                    await self._spread(name, held[name], set(count.answering), count, ciphertext=ciphertext)
                    count.restored += bool(held[name])

        async with trio.open_nursery() as nursery:
            for _ in range(CONCURRENT_READS):
                nursery.start_soon(restore)
