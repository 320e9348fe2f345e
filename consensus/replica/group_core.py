"""A Raft group's local log, state machine, known leader and pending output.

They are kept when the node switches between running Raft (replica) and only pulling committed entries (observer).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from math import inf

from consensus.log.disk import NoSpace
from consensus.log.log_records import Recovered
from consensus.raft.messages import (
    Configuration,
    EntryKind,
    LogEntry,
    ReplicaMark,
    SnapshotMeta,
    size_of,
    tail_within,
)
from consensus.raft.outputs import Event, Outgoing, RaftStatus, ReadReady, ReadRefused
from consensus.replica.epochs import opening_term
from consensus.replica.group_effects import (
    Fenced,
    GroupConfig,
    GroupOutput,
    GroupStatus,
    Mode,
    PeerFacts,
    ProposalOutcome,
    SaveSnapshot,
    StateMachine,
    Unfinished,
)
from consensus.replica.group_log import GroupLog
from consensus.replica.group_serving import OutgoingSnapshot, check_branch, check_request, pull_answer
from consensus.replica.pull import STALE_S, Pull, PullAnswer, PulledChunk, PullRequest, SnapshotChunkRequest
from mesh.errors import DamagedError
from mesh.machine import NO_DEADLINE
from mesh.names import MeshId, NodeId

HAND_OVER_S = 2.0
HAND_OVER_S_MAX = 60.0
"""Backoff range between a read-only leader's attempts to hand over leadership. An election takes about a second."""

STAGGER = 1 / 4
"""Largest fraction by which a replica snapshots earlier than configured. Source: hashicorp/raft, `SnapshotInterval`."""

FULL_RETRY_S = 1.0
"""Retry interval on a full disk, because no event signals that space was freed."""

DISK_FULL = "the leader's disk is full; writes resume when it has free space"

STEP_PAUSE_S = 0.005
"""Pause between the steps of a long-running entry, so that other tasks can use the event loop."""

RETAINED_BYTES_MAX = 64 * 1024 * 1024
"""Most log bytes retained for a peer that is fetching a snapshot. Beyond this, its transfer must restart."""


def empty_output(applied: int) -> GroupOutput:
    """Return the output of an idle Raft group: nothing to send, write or report."""
    return GroupOutput((), None, None, 0, None, (), (), (), applied)


class GroupCore:
    """A Raft group's local log, state machine and pending output, restored from disk.

    They are used whether the node runs Raft or only pulls committed entries. See `Group` for the arguments.
    """

    checked_term = 0
    """The last term in which this node led alone, and the absent node pulled without a conflict."""

    def __init__(
        self,
        config: GroupConfig,
        me: ReplicaMark,
        *,
        group: int,
        mesh_id: MeshId,
        recovered: Recovered,
        snapshot: tuple[SnapshotMeta, bytes] | None,
        machine: StateMachine,
        facts: Callable[[StateMachine], PeerFacts],
        now: float,
    ) -> None:
        self.config = config
        self.mark, self.me = me, me.node_id
        self.group = group
        self.mesh_id = mesh_id
        self.now = now
        self.machine = machine
        self.facts = facts(self.machine)
        meta = None if snapshot is None else snapshot[0]
        self.log = GroupLog(group, recovered, meta, commit_note_s=config.commit_note_s)
        self.outgoing = OutgoingSnapshot(self.take_snapshot, config.chunk_bytes)
        self.leader: NodeId | None = None
        self.is_leader = False
        self.term_seen = recovered.hard_state.term
        self.heard_at = -inf  # when this node was last known to be in sync with a live leader
        self._reported_leader: NodeId | None = None
        self._reported_at = -inf  # when the peer that reported the leader last heard from it
        self.read_only = ""
        self.has_reserve = False  # the log still takes writes although the disk is full
        self.lacks_snapshot = False  # a peer's snapshot did not fit on the disk
        self._blocked_at = 0  # the last entry that could not be applied because the disk was full
        self._hand_over_at = 0.0
        self._hand_over_s = HAND_OVER_S
        self.limit_hits: Counter[str] = Counter()  # how often each Raft limit was hit; see `Raft`
        self.send: list[Outgoing] = []
        self.outcomes: list[ProposalOutcome] = []
        self.reads: list[ReadReady | ReadRefused] = []
        self.events: list[Event | Fenced] = []
        self.compact_to = 0
        self._empty_output = empty_output(0)  # cached empty output, which most calls of `drain` return
        self._drained_at = 0  # the applied index at the last `drain`
        self._was_known = False
        self._grown_bytes = 0  # size of the entries applied since the last snapshot
        # Randomized per boot, so that the replicas do not all snapshot at the same entry.
        self._snapshot_entries = max(1, round(config.snapshot_entries * (1 - STAGGER * me.boot_nonce[0] / 256)))
        self._saved_bytes = 0 if snapshot is None else len(snapshot[1])
        self._saved_at, self._saved_index = now, 0 if meta is None else meta.index
        self._unapplied: Sequence[LogEntry] = ()  # committed, but waiting for disk space or for a long entry
        self._is_partly_applied = False  # the first entry of `_unapplied` is partly applied
        self.retry_at = NO_DEADLINE
        """When to retry the committed entries that could not be applied yet."""
        self.compact_early_to = 0
        """Compact the log up to this index soon, ignoring retention, to free log segments shared with other groups."""
        self.tail_entries = 0
        """Entries retained for lagging peers: those since the previous snapshot, or few if a snapshot is cheaper."""
        if snapshot is not None:
            self.machine.restore(snapshot[1])
        self._replay(recovered.commit)

    def _replay(self, commit: int) -> None:
        mirror = self.log.mirror
        if not self.machine.is_complete:
            self.machine.restore_gap({entry.term for entry in mirror.entries(mirror.snapshot.index + 1, mirror.last)})
        if self.machine.is_complete:
            self.apply(mirror.entries(mirror.snapshot.index + 1, min(commit, mirror.last)))

    # --- applying ---------------------------------------------------------------------------------------------

    def apply(self, entries: Sequence[LogEntry]) -> list[tuple[LogEntry, bytes]]:
        """Apply committed, durable entries in order, and return the NORMAL ones with their results.

        An entry that hits a full disk or needs more time is deferred, with all entries after it. Deferred entries are
        applied by the next call, at `retry_at` at the latest.
        """
        was_full = bool(self._unapplied) and not self._is_partly_applied
        entries = waiting = [*self._unapplied, *entries] if self._unapplied else entries
        results: list[tuple[LogEntry, bytes]] = []
        if self._is_partly_applied and entries:
            self._is_partly_applied = False
            results = self._apply_each(entries[:1])
            if self._unapplied:
                self._unapplied = entries
                return results
            waiting = entries[1:]
        if len(waiting) > 1 and not was_full:
            with self.machine.batch():
                results += self._apply_each(waiting)
        elif waiting:
            results += self._apply_each(waiting)
        if entries:
            self._grown_bytes += size_of(entries[: len(entries) - len(self._unapplied)])
            self.note_applied()
        return results

    def drop_unapplied(self) -> None:
        """Drop the entries waiting to be applied when Raft restarts on this node, because Raft delivers them again."""
        self._unapplied, self.retry_at = (), NO_DEADLINE

    def _apply_each(self, entries: Sequence[LogEntry]) -> list[tuple[LogEntry, bytes]]:
        """Apply committed entries until one hits a full disk or needs more time, and keep the rest for a retry.

        The earlier results stand, even if the full disk undoes a transaction that those entries share.
        """
        results: list[tuple[LogEntry, bytes]] = []
        self._unapplied, self.retry_at = (), NO_DEADLINE
        machine, normal = self.machine, EntryKind.NORMAL
        for position, entry in enumerate(entries):
            if entry.index <= machine.applied:
                continue  # already covered by a snapshot
            try:
                if entry.kind is normal:
                    results.append((entry, machine.apply(entry.index, entry.term, entry.payload)))
                else:
                    machine.advance(entry.index)
            except Unfinished:
                self._unapplied, self.retry_at, self._is_partly_applied = (
                    entries[position:],
                    self.now + STEP_PAUSE_S,
                    True,
                )
                break
            except NoSpace:
                self._blocked_at = entry.index
                self._unapplied, self.retry_at = entries[position:], self.now + FULL_RETRY_S
                break
        return results

    @property
    def is_blocked(self) -> bool:
        """Whether a committed entry waits for disk space. The log is preallocated, so it may still take writes."""
        return self.machine.applied < self._blocked_at

    @property
    def is_stalled(self) -> bool:
        """Whether a full disk keeps this node from storing or applying further entries."""
        return self.is_blocked or self.lacks_snapshot or (bool(self.read_only) and not self.has_reserve)

    @property
    def no_room(self) -> str:
        """The reason why this node should not lead, or "" if its disk has room."""
        return self.read_only or (DISK_FULL if self.is_blocked else "")

    def note_applied(self) -> None:
        """Record the new applied index, and stop this replica if the cluster state shows that a clone replaced it."""
        self.log.note_commit(self.machine.applied, self.now)
        self.lacks_snapshot = False
        mine = self.facts(self.me)
        if mine is None:
            return
        if mine.mark.boot_nonce == self.mark.boot_nonce:
            self._was_known = True
        elif mine.store_id != self.mark.store_id and self._was_known:
            self.events.append(Fenced("the other copy has registered its own Raft log", is_replaced=True))

    def is_known(self) -> bool:
        """Return whether the applied cluster state lists this node with the id of its current on-disk log."""
        mine = self.facts(self.me)
        return mine is not None and mine.store_id == self.mark.store_id

    def is_unregistered(self) -> bool:
        """Return whether leaders ignore this replica, because the cluster does not know its current on-disk log.

        That is assumed if nothing is applied yet, or the cluster state records another log id for this node. The
        replica must then pull entries from peers even if it is in the configuration.
        """
        mine = self.facts(self.me)
        return self.machine.applied == 0 if mine is None else mine.store_id != self.mark.store_id

    def must_not_replicate(self) -> bool:
        """Return whether this node must stay out of Raft, because its log is not the one registered with the cluster.

        That happens after a disk is cloned or wiped. Entries that it acknowledged could be lost unnoticed: the original
        node, or this one after a resync, would be assumed to hold them.
        """
        mine = self.facts(self.me)
        return mine is not None and mine.store_id != self.mark.store_id and not self.has_opened_epoch()

    def has_opened_epoch(self) -> bool:
        """Return whether this node ran the latest recovery from quorum loss and is still the only voter.

        A node that merely copied such a log from a peer has not persisted the recovery's term, and returns False. So
        does a copy of the state directory, because its original may have added voters since.
        """
        log = self.log
        if log.epoch == 1 or log.hard_state.term < opening_term(log.epoch):
            return False
        mine = self.facts(self.me)
        is_copy = mine is not None and mine.is_copy
        return not is_copy and log.mirror.latest_configuration.all_voters() == (self.me,)

    def position(self) -> tuple[int, int]:
        """Return the index and term of the last applied entry."""
        index = self.machine.applied
        term = self.log.mirror.term_at(index)
        assert term is not None, f"entry {index} was applied and its term is not known"
        return index, term

    # --- snapshots --------------------------------------------------------------------------------------------

    def take_snapshot(self) -> tuple[SnapshotMeta, bytes]:
        """Return a snapshot of the state machine at its applied index."""
        return self._applied_meta(), self.machine.snapshot()

    def _applied_meta(self) -> SnapshotMeta:
        index, term = self.position()
        return SnapshotMeta(index, term, self.log.mirror.configuration_at(index))

    def save_if_due(self) -> None:
        """Schedule a snapshot if enough has been applied since the last one."""
        config, enough, age_s = self.config, self._snapshot_entries, self.now - self._saved_at
        if self.compact_early_to and self._can_compact_early():
            enough = 0
        elif self._grown_bytes >= max(config.snapshot_bytes, self._saved_bytes):
            enough = 1
        elif age_s >= config.idle_s or (
            age_s >= config.cheap_s and self._grown_bytes >= self._saved_bytes and not self.machine.has_files
        ):
            enough = min(enough, config.idle_entries)
        if self.log.wants_snapshot(self.machine.applied, enough, self.now) and not self._is_in_gap():
            self.log.save(*self.take_snapshot())

    def _is_in_gap(self) -> bool:
        """Return whether snapshots must wait, because applying has not yet reached a disaster recovery that lost data.

        A snapshot taken now would label the state after that loss with an index and term from before it.
        """
        gap_term = self.machine.gap_term
        return gap_term > 0 and self.position()[1] < gap_term

    def _can_compact_early(self) -> bool:
        """Return whether a requested early log compaction can run now; not while a snapshot transfer needs the log."""
        log, fetched = self.log.mirror, self.outgoing.index
        if fetched is not None and log.base <= fetched <= self.compact_early_to:
            return False
        # Right after a snapshot install, the whole log is about to be discarded anyway.
        return (
            log.base < self.compact_early_to <= self.machine.applied
            and self.machine.is_complete
            and log.reaches_snapshot
        )

    def note_saved(self, save: SaveSnapshot) -> None:
        """Update log retention after a snapshot became durable, and restore the state from it if a peer sent it."""
        self._grown_bytes, self._saved_bytes = 0, len(save.payload)
        worth = save.meta.index - self._saved_index
        if not self.machine.has_files:
            first = max(self._saved_index, self.log.mirror.base) + 1
            worth = tail_within(self.log.mirror.entries(first, save.meta.index), self._saved_bytes)
        self._saved_at, self._saved_index = self.now, save.meta.index
        self.tail_entries = min(self.config.raft.log_keep_entries, max(self.config.idle_entries, worth))
        if 0 < self.compact_early_to <= min(save.meta.index, self.retain_after()):
            self.tail_entries, self.compact_early_to = (
                min(self.tail_entries, save.meta.index - self.compact_early_to),
                0,
            )
        if save.is_install:
            self.machine.restore(save.payload)
            self.note_applied()

    def compact_behind(self, meta: SnapshotMeta) -> None:
        """Compact the log up to a durable snapshot, keeping a tail, on a node that only pulls committed entries.

        On a node that runs Raft, the Raft algorithm decides this.
        """
        cut = self.log.mirror.cut_before(meta.index, self.tail_entries, self.config.raft.log_keep_bytes)
        self.compact_to = int(max(0, min(cut, self.retain_after())))

    def retain_after(self) -> float:
        """Return the highest index that may be compacted while a peer fetches a snapshot; inf if there is no limit.

        The snapshot is useless without the entries after it, so over a slow link compaction would restart the transfer
        forever. CockroachDB also delays log truncation for snapshots in flight.
        """
        index, mirror = self.outgoing.index, self.log.mirror
        if index is None or index < mirror.base:
            return inf
        size = size_of(mirror.entries(index + 1, mirror.last))
        return inf if size > RETAINED_BYTES_MAX else index - 1  # keep that entry too: its term is compared

    def install(self, meta: SnapshotMeta, payload: bytes) -> bool:
        """Schedule a peer's snapshot to be saved and then installed. Return False if it is unreadable."""
        try:
            self.machine.check(payload)
        except DamagedError:
            return False
        self.log.save(meta, payload, is_install=True)
        return True

    # --- the leader -------------------------------------------------------------------------------------------

    def age(self, now: float) -> float:
        """Return the seconds since this node was last known to be in sync with a live leader."""
        return 0.0 if self.is_leader else now - max(self.heard_at, self._reported_at)

    def note_reported_leader(self, leader: NodeId | None, heard_s_ago: float) -> None:
        """Record the leader that a peer reported, for a replica that hears no leader itself.

        Raft never sees this, so it neither starts nor suppresses elections. It lets a node that is cut off from only
        the leader keep reading, writing and running apps through other nodes.
        """
        if leader != self.me:
            self._reported_leader = leader
            self._reported_at = max(self._reported_at, self.now - heard_s_ago)

    @property
    def reported_leader(self) -> NodeId | None:
        """The leader that a peer reported, or None if the report is stale."""
        return self._reported_leader if self.now - self._reported_at <= STALE_S else None

    def known_leader(self, *, observing: bool) -> NodeId | None:
        """Return the leader that this node hears directly, or else the one that a peer recently reported."""
        if observing:
            return self.leader if self.age(self.now) <= STALE_S else None
        return self.leader or self.reported_leader

    def hands_over(self) -> bool:
        """Return whether a leader with a full disk should now try to transfer leadership to another voter.

        One attempt is not enough, because this node's unacknowledged entries may win it the election again. Attempts
        back off, because every voter's disk may be full.
        """
        if not self.no_room:
            self._hand_over_at, self._hand_over_s = self.now, HAND_OVER_S
            return False
        if (
            not self.is_leader
            or self.now < self._hand_over_at
            or len(self.log.mirror.latest_configuration.all_voters()) == 1
        ):
            return False
        self._hand_over_at = self.now + self._hand_over_s
        self._hand_over_s = min(2 * self._hand_over_s, HAND_OVER_S_MAX)
        return True

    def end_leading(self) -> None:
        if self.is_leader:
            self.heard_at = self.now
        self.is_leader = False

    # --- inspection ---------------------------------------------------------------------------------------------

    def status(self, raft: RaftStatus | None, *, leader: NodeId | None, configuration: Configuration) -> GroupStatus:
        """Return the group's status. `raft` is None on a node that only pulls committed entries and runs no Raft."""
        return GroupStatus(
            mesh_id=self.mesh_id,
            epoch=self.log.epoch,
            reserved_epoch=self.log.reserved_epoch,
            mode=Mode.OBSERVER if raft is None else Mode.REPLICA,
            leader=leader,
            is_leader=self.is_leader,
            term=raft.term if raft is not None else self.term_seen,
            commit=raft.commit if raft is not None else self.machine.applied,
            applied=self.machine.applied,
            last_index=raft.last_index if raft is not None else self.log.mirror.last,
            snapshot_index=self.log.mirror.snapshot.index,
            configuration=configuration,
            heard_at=self.now if self.is_leader else self.heard_at,
            raft=raft,
            limit_hits=dict(self.limit_hits),
        )

    # --- serving peers ------------------------------------------------------------------------------------------

    def serve_pull(self, request: PullRequest, requester: NodeId | None, *, leader: NodeId | None) -> PullAnswer:
        """Return committed entries to a pulling peer; see `Group.serve_pull`."""
        check_request(request, self.mesh_id, self.log.epoch)
        solo = self.log.mirror.latest_configuration.solo
        if solo is not None and request.epoch == self.log.epoch:
            check_branch(
                request, solo, applied=self.machine.applied, last=self.log.mirror.last if self.is_leader else None
            )
            if self.is_leader and requester == solo.absent and request.after_index <= self.machine.applied:
                self.checked_term = self.term_seen
        is_stuck = self.is_blocked or not self.machine.is_complete
        return pull_answer(
            request,
            self.log.mirror,
            applied=self.machine.applied,
            epoch=self.log.epoch,
            leader=leader,
            term=self.term_seen,
            age_s=inf if is_stuck else self.age(self.now),  # so that the observer asks another node
            gap_term=self.machine.gap_term,
        )

    def serve_chunk(self, request: SnapshotChunkRequest) -> PulledChunk:
        """Return a snapshot chunk to a peer, or an empty chunk if this node cannot make a usable snapshot."""
        check_request(request, self.mesh_id, self.log.epoch)
        if not self.machine.is_complete or self._is_in_gap():
            return PulledChunk(self._applied_meta(), 0, b"", done=True)
        self.outgoing.drop_before(self.machine.gap_term)
        return self.outgoing.chunk(request.index, request.offset, at_least=self.log.mirror.base, now=self.now)

    # --- output -------------------------------------------------------------------------------------------------

    def drain(self, *, pull: Pull | None, can_apply: bool) -> GroupOutput:
        """Return and clear the group's pending I/O and events. `can_apply`: committed entries await applying."""
        applied = self.machine.applied
        has_more = can_apply and applied == self._drained_at  # after applying some entries, yield first
        self._drained_at = applied
        if self.compact_to:
            self.log.mirror.note_compacted(self.compact_to)
        write, save = self.log.take_write(), self.log.take_save()
        queued = self.send or self.outcomes or self.reads or self.events
        if not (queued or write or save or pull or self.compact_to):
            if self._empty_output.applied_to != applied:
                self._empty_output = empty_output(applied)
            return self._empty_output
        output = GroupOutput(
            send=tuple(self.send),
            write=write,
            save=save,
            compact_to=self.compact_to,
            pull=pull,
            outcomes=tuple(self.outcomes),
            reads=tuple(self.reads),
            events=tuple(self.events),
            applied_to=applied,
            has_more=has_more,
        )
        self.compact_to = 0
        for drained in (self.send, self.outcomes, self.reads, self.events):
            if drained:  # usually only one is non-empty
                drained.clear()
        return output
