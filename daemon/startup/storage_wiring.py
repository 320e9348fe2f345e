"""Creates and runs a node's `storage` components: the chunk store, the object service and background maintenance."""

from __future__ import annotations

import random
import shutil
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import trio

from consensus.fsm.consistency_checks import ConsistencyChecker
from consensus.fsm.parts import StoredPart
from consensus.groups.service import Groups
from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import ChangeMember
from daemon.base.changes import ChangeSignal
from daemon.base.clock import wall_ms, when
from daemon.cluster.membership import LIED
from daemon.cluster.rationing import is_rationed
from daemon.cluster.views import with_names
from daemon.cluster.voters_clock import VotersClock
from daemon.config.home import Home, NameListFile
from daemon.config.limits import NodeLimits
from daemon.local.headroom import spared_bytes
from daemon.secrets.bucket_keys import SealedBucketKeys
from daemon.secrets.sealed_secrets import SealedSecrets
from gossip.members import MemberState
from gossip.service import Gossip
from mesh.errors import DamagedError, FreecloudError
from mesh.job import Jobs
from mesh.loop.clock import boottime
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import RpcServer
from storage.chunks.compaction import Compaction
from storage.chunks.lazy_store import RESERVE_BYTES, LazyChunkStore
from storage.index.indexes import FRESH_S_MAX, Indexes
from storage.maintenance.audit import ReplicaAudit
from storage.maintenance.backlog import RepairBacklog
from storage.maintenance.eviction import Evictor
from storage.maintenance.expiry import Expirer
from storage.maintenance.full_disk import retry_while_full
from storage.maintenance.rebalance import PartitionMover
from storage.maintenance.reclaim import Reclaim
from storage.maintenance.rekey import Rekey
from storage.maintenance.release import OldCopyRelease
from storage.maintenance.repair import RepairWorker
from storage.maintenance.scrub import Scrub
from storage.maintenance.shortfall import refused_in
from storage.maintenance.untrusted_copies import UntrustedCopies
from storage.objects.objects import Objects
from storage.objects.service import Files
from storage.objects.uploads import Uploads
from storage.replication.capacity import MIB, CapacityReporter
from storage.replication.placement import ChunkPlacement, is_diskless
from storage.replication.redundancy import Redundancy
from storage.replication.replicator import ChunkReplicator
from storage.replication.room import CopyKind, Room
from storage.replication.throttle import Throttle

PROPOSE_S = 10.0

MARGIN_BYTES = 32 * MIB
"""Chunks stop this far before the disk's reserve or first threshold, so that they never make it count as full."""

LIVE_STATES = (MemberState.ALIVE, MemberState.SUSPECT)


class StorageServices:
    """A running node's file storage components, from chunk replication to repair and garbage collection."""

    def __init__(
        self,
        me: NodeId,
        home: Home,
        *,
        ledger: Ledger,
        groups: Groups,
        gossip: Gossip,
        peers: Peers,
        server: RpcServer,
        secrets: SealedSecrets,
        check_copy: Callable[[], None],
        limits: NodeLimits,
        change_signal: ChangeSignal,
        jobs: Jobs,
        note: Callable[[str, str], None],
        is_first_start: bool,
    ) -> None:
        self._me = me
        self._note = note
        self._started_at = trio.current_time()
        self._groups, self._change_signal, self._jobs = groups, change_signal, jobs
        self._ledger = ledger
        self._gossip = gossip
        self._check_copy = check_copy
        self._home, self._limits = home, limits
        self._last_room_bytes = 0
        self._known: tuple[object, ...] = ()  # the cache key of `_places`
        self._places = ChunkPlacement(None, ())
        self._redundancy = Redundancy(me, ledger, peers, is_alive=self._is_live)
        self.chunks = LazyChunkStore(home.chunks)
        self.copies = self._make_copies(peers, server)
        self.copies.is_rationed = partial(is_rationed, ledger, peers)
        self.copies.refused_by = self._refused_by
        keys = SealedBucketKeys(ledger, secrets)
        uploads = self._make_uploads(peers, server, is_first_start=is_first_start)
        self._objects = Objects(self.copies)
        indexes = Indexes(ledger, groups, self._redundancy, self._is_down)
        self.files = Files(ledger, indexes, keys, self._objects, uploads, boottime=boottime)
        clock = VotersClock(me, ledger, peers, wall_ms)
        self.expirer = Expirer(self.files, ledger, clock.now_ms, jobs, note, boottime=boottime)
        self.rekey = Rekey(self.files, ledger, keys, jobs, note, NameListFile(home.rekey))
        throttle = self._throttle = Throttle(limits.files_repair_mib_per_second * MIB)
        self.repair = self._make_repair(uploads, throttle, change_signal, jobs)
        self.replica_audit = self._make_replica_audit(peers, jobs)
        self.untrusted_copies = self._make_untrusted_copies(
            peers, limits.untrusted_audit_interval_s, change_signal, jobs
        )
        self._moves = self._make_moves(throttle, change_signal, jobs)
        self.repair_backlog = RepairBacklog(peers, server, self.repair, self._moves, self.copies.room)
        self._capacity = CapacityReporter(
            me, ledger, self.chunks, free_bytes=self._room_bytes, wait=change_signal.reader()
        )
        self._scrub = Scrub(self.chunks, self.copies, jobs, note)
        self._checks = ConsistencyChecker(me, ledger, peers, server, diverged=self._part_diverged, groups=groups)
        self._compaction = Compaction(self.chunks, jobs)
        self.reclaim = Reclaim(self.chunks, self.files, self.repair, self._compaction, self._room_bytes)
        self._evictor = self._make_evictor()
        self.release = self._make_release()
        self.files.wait_for_room = self.release.wait_for_room

    def _make_release(self) -> OldCopyRelease:
        parts = self.chunks, self.files, self.copies.room, self.reclaim, self.repair
        return OldCopyRelease(self._me, *parts, placement=self.places, wall_ms=wall_ms, note=self._note)

    def _make_evictor(self) -> Evictor:
        return Evictor(
            self._me,
            self.chunks,
            self.copies,
            self.files,
            placement=self.places,
            is_alive=self._is_live,
            compact=self._compaction.round,
            jobs=self._jobs,
            note=self._note,
        )

    def _make_copies(self, peers: Peers, server: RpcServer) -> ChunkReplicator:
        return ChunkReplicator(
            self._me,
            self.chunks,
            peers,
            server,
            placement=self.places,
            refresh=self._refresh,
            is_alive=self._is_live,
            check_copy=self._check_copy,
            room=Room(self._measure_room, lambda: self.chunks.statistics().stored_bytes),
        )

    def _make_uploads(self, peers: Peers, server: RpcServer, *, is_first_start: bool) -> Uploads:
        return Uploads(
            peers,
            server,
            members=self._always_on,
            part_time=lambda: {each: self._is_live(each) for each in self.places().part_time},
            is_part_time=self._is_part_time,
            boottime=boottime,
            is_first_start=is_first_start,
        )

    def _make_replica_audit(self, peers: Peers, jobs: Jobs) -> ReplicaAudit:
        def boots(*, trusted: bool) -> dict[NodeId, bytes]:
            state = self._ledger.state
            members = [each for each in state.active_members().values() if not is_diskless(state, each.node_id)]
            return {
                each.node_id: each.boot.nonce for each in members if each.trusted is trusted and not each.is_part_time
            }

        return ReplicaAudit(
            self.files,
            self.copies,
            peers,
            placement=self.places,
            members=lambda: boots(trusted=True),
            alive=self._live_nodes,
            part_time=lambda: list(filter(self._is_live, self.places().part_time)),
            untrusted=lambda: boots(trusted=False),
            jobs=jobs,
            note=self._note,
        )

    def _make_repair(
        self, uploads: Uploads, throttle: Throttle, change_signal: ChangeSignal, jobs: Jobs
    ) -> RepairWorker:
        return RepairWorker(
            self._me,
            self.chunks,
            self.copies,
            self.files,
            uploads,
            self._ledger,
            placement=self.places,
            wait=change_signal.reader(),
            throttle=throttle,
            jobs=jobs,
            note=self._note,
            present=self._reachable_boots,
        )

    def _reachable_boots(self) -> frozenset[tuple[NodeId, bytes]]:
        """Return the nodes that repair can reach, so that it starts when one returns or is no longer rationed."""
        members = self._ledger.state.members
        return frozenset(
            (each, members[each].boot.nonce) for each in self._live_nodes() if not self.copies.is_rationed(each)
        )

    def _make_moves(self, throttle: Throttle, change_signal: ChangeSignal, jobs: Jobs) -> PartitionMover:
        return PartitionMover(
            self._me,
            self.chunks,
            self.copies,
            self._ledger,
            is_alive=self._is_live,
            wait=change_signal.reader(),
            throttle=throttle,
            jobs=jobs,
            note=self._note,
        )

    def _make_untrusted_copies(
        self, peers: Peers, every_s: float, change_signal: ChangeSignal, jobs: Jobs
    ) -> UntrustedCopies:
        return UntrustedCopies(
            self._me,
            self.chunks,
            peers,
            self.repair,
            placement=self.places,
            is_alive=self._is_live,
            distrust=self._drain_after_failed_audit,
            every_s=every_s,
            wait=change_signal.reader(),
            jobs=jobs,
            note=lambda kind, text: self._note(kind, with_names(text, self._ledger.state.members)),
            rng=random.SystemRandom(),
        )

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run chunk replication and all storage maintenance tasks until cancelled."""
        try:
            async with trio.open_nursery() as nursery:
                await nursery.start(self.copies.run)
                nursery.start_soon(self._objects.run)
                for task in (
                    self.repair.run,
                    self.untrusted_copies.run,
                    self._moves.run,
                    self._capacity.run,
                    self._scrub.run,
                    partial(self.replica_audit.run, self._is_part_time),
                    self.expirer.run,
                    self.rekey.run,
                    self._checks.run,
                    self._compaction.run,
                    self.reclaim.run,
                    self.release.run,
                    self._evictor.run,
                ):
                    nursery.start_soon(retry_while_full, task)
                task_status.started()
        finally:
            self.chunks.close()

    async def mirror(self, now_ms: Callable[[], Awaitable[int]]) -> None:
        """Keep extra copies of all files whenever this node is part-time, until cancelled."""
        while True:
            if self._is_part_time():
                await self._mirror_while_part_time(now_ms)
            await self._change_signal.wait_after(self._change_signal.count)

    async def _mirror_while_part_time(self, now_ms: Callable[[], Awaitable[int]]) -> None:
        from storage.maintenance.mirror import Mirror

        mirror = Mirror(
            self._me,
            self.chunks,
            self.copies,
            self.files,
            self._ledger,
            has_room=lambda: not self.reclaim.is_short(),
            now_ms=now_ms,
            throttle=self._throttle,
            jobs=self._jobs,
        )

        async def follow_groups() -> None:
            while True:
                await self._groups.change_event.wait()
                mirror.wake()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(mirror.run)
            nursery.start_soon(follow_groups)
            reachable = self._reachable_boots()
            while self._is_part_time():
                before, reachable = reachable, self._reachable_boots()
                if reachable - before:
                    mirror.retry()
                await self._change_signal.wait_after(self._change_signal.count)
            nursery.cancel_scope.cancel()

    def _part_diverged(self, part: StoredPart, why: str) -> None:
        """Discard a state file that differs from the other nodes', so that the node restarts and fetches their copy."""
        self._note("ledger.diverged", f"this node's copy of the {part.name} data differs from the other nodes': {why}")
        part.discard(
            DamagedError(f"this node's copy of the {part.name} data has diverged", why=why, code="damaged.state")
        )

    async def _drain_after_failed_audit(self, node_id: NodeId) -> None:
        """Drain and label an untrusted node that returned wrong storage proofs.

        No chunks are sent to it or read from it until the operator runs `freecloud nodes drain --off`.
        """
        labels = ((LIED, when(wall_ms())[:10]),)
        entry = ChangeMember(node_id, None, None, True, None, None, None, None, None, labels)
        await self._ledger.propose(entry, deadline=trio.current_time() + PROPOSE_S)

    async def _refresh(self, deadline: float) -> None:
        await self._ledger.read_barrier(deadline=deadline)

    def places(self) -> ChunkPlacement:
        """Return the mapping of chunks to nodes, according to the local cluster state."""
        state = self._ledger.state
        lost = self._redundancy.lost()
        may_go_alone = self._ledger.configuration.main == self._me
        known = (state.members_at, state.change_count, lost, may_go_alone)
        if known != self._known:  # cached, because this is called for every chunk
            self._places, self._known = ChunkPlacement.of(state, lost, may_go_alone=may_go_alone), known
        return self._places

    def _always_on(self) -> list[NodeId]:
        return [member.node_id for member in self._ledger.state.active_members().values() if member.is_always_on]

    def _is_part_time(self) -> bool:
        return self._me in self.places().part_time

    def _live_nodes(self) -> list[NodeId]:
        return [node_id for node_id in self._always_on() if self._is_live(node_id)]

    def _room_bytes(self) -> int:
        """Return the disk space available for more chunks, or 0 if this node is rejecting copies."""
        try:
            self._check_copy()
        except FreecloudError:
            return 0
        return 0 if self.copies.room.refused() is CopyKind.REQUIRED else self._measure_room()

    def _measure_room(self) -> int:
        """Return the free space of the chunks' disk, less what they must leave free. It is not cached."""
        with suppress(OSError):  # the disk has gone, which the chunk store reports
            kept_bytes = max(RESERVE_BYTES, spared_bytes(self._home.chunks, self._limits)) + MARGIN_BYTES
            self._last_room_bytes = shutil.disk_usage(self._home.chunks).free - kept_bytes
        return self._last_room_bytes

    def _refused_by(self, node_id: NodeId) -> CopyKind | None:
        if node_id == self._me:
            return self.copies.room.refused()
        view = self._gossip.view().get(node_id)
        return None if view is None or view.record is None else refused_in(view.record.conditions)

    def _is_down(self, node_id: NodeId) -> bool:
        """Check whether gossip has declared a node down, or doubts it while the mesh has no leader."""
        view = self._gossip.view().get(node_id)
        if node_id == self._me or view is None or view.state is MemberState.ALIVE:
            return False
        if view.state is MemberState.UNKNOWN and trio.current_time() < self._started_at + FRESH_S_MAX:
            return False  # the links may still be opening
        return view.state not in (MemberState.SUSPECT, MemberState.UNKNOWN) or self._ledger.leader is None

    def _is_live(self, node_id: NodeId) -> bool:
        view = self._gossip.view().get(node_id)
        return node_id == self._me or (view is not None and view.state in LIVE_STATES)
