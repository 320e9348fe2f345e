"""What both modes of a group share: its log, its state machine, what it knows of the leader, its way out."""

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
    SaveSnapshot,
    Settled,
    StateMachine,
    Unfinished,
)
from consensus.replica.group_log import GroupLog
from consensus.replica.group_serving import OutgoingSnapshot, check_asker, pull_answer
from consensus.replica.pull import STALE_S, Piece, PieceRequest, Pull, PullAnswer, PullRequest
from mesh.errors import DamagedError
from mesh.machine import ASLEEP
from mesh.names import MeshId, NodeId

HAND_OVER_S = 2.0
HAND_OVER_S_MAX = 60.0
"""Between two tries of a leader that is read-only to be rid of it: an election takes a second."""

STAGGER = 1 / 4
"""By how much sooner than configured a replica may take its snapshots. Source: hashicorp/raft, `SnapshotInterval`."""

FULL_RETRY_S = 1.0
"""Nothing signals that a disk has room again."""

DISK_FULL = "the leader's disk is full; writes resume when it has free space"

REST_S = 0.005
"""Between two parts of an entry that takes long, for all else that waits for this loop."""

HELD_BACK_BYTES_MAX = 64 * 1024 * 1024
"""Of log that is kept for who fetches a snapshot: a slower link than that begins anew."""


def at_rest(applied: int) -> GroupOutput:
    """Nothing is to be done."""
    return GroupOutput((), None, None, 0, None, (), (), (), applied)


class GroupCore:
    """One group's shared state; made from what the disk has, see `group.Group`."""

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
        self.outgoing = OutgoingSnapshot(self.take_snapshot, config.piece_bytes)
        self.leader: NodeId | None = None
        self.is_leader = False
        self.term_seen = recovered.hard_state.term
        self.heard_at = -inf  # when this copy was last known to be a live leader's
        self._told_leader: NodeId | None = None
        self._told_at = -inf  # when a leader was last heard by whoever told this replica of it
        self.read_only = ""
        self._blocked_at = 0  # the last entry that found no room on the disk
        self._hand_over_at = 0.0
        self._hand_over_s = HAND_OVER_S
        self.reached: Counter[str] = Counter()  # see `Raft`
        self.send: list[Outgoing] = []
        self.settled: list[Settled] = []
        self.reads: list[ReadReady | ReadRefused] = []
        self.events: list[Event | Fenced] = []
        self.compact_to = 0
        self._at_rest = at_rest(0)  # what most calls of `drain` find
        self._drained_at = 0  # how far the state was then
        self._was_known = False
        self._grown_bytes = 0  # of entries that were applied since the last snapshot
        # Each start has its own: else all replicas would be busy with their snapshots at the same entry.
        self._snapshot_entries = max(1, round(config.snapshot_entries * (1 - STAGGER * me.boot_nonce[0] / 256)))
        self._saved_bytes = 0 if snapshot is None else len(snapshot[1])
        self._saved_at, self._saved_index = now, 0 if meta is None else meta.index
        self._left: Sequence[LogEntry] = ()  # committed, and not applied for want of room, or of time
        self._is_under_way = False  # the first of them
        self.retry_at = ASLEEP
        """When to try that again."""
        self.shed_to = 0
        """Up to this entry the log is to go soon, whatever is worth keeping: it is in the way of others."""
        self.tail_entries = 0
        """So many stay before the newest snapshot: no more than came since the one before it, so that what a mesh does
        in a few minutes can be copied; and no more than a few if the snapshot is sooner sent."""
        if snapshot is not None:
            self.machine.restore(snapshot[1])
        self._apply_again(recovered.commit)

    def _apply_again(self, commit: int) -> None:
        mirror = self.log.mirror
        if not self.machine.is_complete:
            self.machine.recall_gap({entry.term for entry in mirror.entries(mirror.snapshot.index + 1, mirror.last)})
        if self.machine.is_complete:
            self.apply(mirror.entries(mirror.snapshot.index + 1, min(commit, mirror.last)))
        if self.is_blocked and len(self._left) > 1:  # the state is too far behind to start from; the caller tries again
            raise NoSpace("the disk is full", why="cannot replay the Raft log", hint="free some disk space")

    # --- applying ---------------------------------------------------------------------------------------------

    def apply(self, entries: Sequence[LogEntry]) -> list[tuple[LogEntry, bytes]]:
        """Apply committed, durable entries in order. Returns the NORMAL ones with their results.

        On a full disk some may be left, because of an entry whose effect finds no room. They are applied
        with the next ones, or by themselves at `retry_at`. So is one that takes long, and all behind it.
        """
        was_full = bool(self._left) and not self._is_under_way
        entries = waiting = [*self._left, *entries] if self._left else entries
        results: list[tuple[LogEntry, bytes]] = []
        if self._is_under_way and entries:
            self._is_under_way = False
            results = self._apply_each(entries[:1])
            if self._left:
                self._left = entries
                return results
            waiting = entries[1:]
        if len(waiting) > 1 and not was_full:
            with self.machine.batch():
                results += self._apply_each(waiting)
        elif waiting:
            results += self._apply_each(waiting)
        if entries:
            self._grown_bytes += size_of(entries[: len(entries) - len(self._left)])
            self.note_applied()
        return results

    def hand_back(self) -> None:
        """What is left will come again: a new replica of Raft is told how far this state is, and hands out the rest."""
        self._left, self.retry_at = (), ASLEEP

    def _apply_each(self, entries: Sequence[LogEntry]) -> list[tuple[LogEntry, bytes]]:
        """Apply entries until one has to wait.

        A part that is short of room opens no transaction for the batch, so the earlier results stand. If it had opened
        one and the disk filled up meanwhile, the end of the batch raises `NoSpace` again and no result is returned.
        """
        results: list[tuple[LogEntry, bytes]] = []
        self._left, self.retry_at = (), ASLEEP
        machine, normal = self.machine, EntryKind.NORMAL
        for place, entry in enumerate(entries):
            if entry.index <= machine.applied:
                continue  # a snapshot holds it
            try:
                if entry.kind is normal:
                    results.append((entry, machine.apply(entry.index, entry.term, entry.payload)))
                else:
                    machine.advance(entry.index)
            except Unfinished:
                self._left, self.retry_at, self._is_under_way = entries[place:], self.now + REST_S, True
                break
            except NoSpace:
                self._blocked_at = entry.index
                self._left, self.retry_at = entries[place:], self.now + FULL_RETRY_S
                break
        return results

    @property
    def is_blocked(self) -> bool:
        """Whether a committed entry waits for disk space. The log is preallocated, so it may still take writes."""
        return self.machine.applied < self._blocked_at

    @property
    def no_room(self) -> str:
        """The reason why this node should not lead, or "" if its disk has room."""
        return self.read_only or (DISK_FULL if self.is_blocked else "")

    def note_applied(self) -> None:
        """The state is another: note how far, and whether it still knows this node's memory."""
        self.log.note_commit(self.machine.applied, self.now)
        mine = self.facts(self.me)
        if mine is None:
            return
        if mine.mark.boot_nonce == self.mark.boot_nonce:
            self._was_known = True
        elif mine.store_id != self.mark.store_id and self._was_known:
            self.events.append(Fenced("the other copy has registered its own Raft log", is_replaced=True))

    def is_known(self) -> bool:
        """Whether the agreed state, as far as it is applied here, names this node's present memory."""
        mine = self.facts(self.me)
        return mine is not None and mine.store_id == self.mark.store_id

    def is_stranger(self) -> bool:
        """Whether a leader does not hear this replica: the state is empty, or names another memory of this node.

        Such a one can be in the configuration and still has to copy, for nobody will send it anything.
        """
        mine = self.facts(self.me)
        return self.machine.applied == 0 if mine is None else mine.store_id != self.mark.store_id

    def keeps_still(self) -> bool:
        """Whether this memory is not the one that the mesh knows: a copy, or one that is new.

        It takes no part in the group, for all that it acknowledged would be gone with it, and nobody would know: its
        original, or itself after it has learnt anew, would be taken for one that remembers.
        """
        mine = self.facts(self.me)
        return mine is not None and mine.store_id != self.mark.store_id and not self.has_opened_epoch()

    def has_opened_epoch(self) -> bool:
        """This very log was continued with this node as the only voter; one that was copied has no such term."""
        log = self.log
        return (
            log.epoch > 1
            and log.hard_state.term >= opening_term(log.epoch)
            and log.mirror.acting.all_voters() == (self.me,)
        )

    def position(self) -> tuple[int, int]:
        """Index and term of the last applied entry."""
        index = self.machine.applied
        term = self.log.mirror.term_at(index)
        assert term is not None, f"entry {index} was applied and its term is not known"
        return index, term

    # --- snapshots --------------------------------------------------------------------------------------------

    def take_snapshot(self) -> tuple[SnapshotMeta, bytes]:
        """Of the state as it is now."""
        return self._applied_meta(), self.machine.snapshot()

    def _applied_meta(self) -> SnapshotMeta:
        index, term = self.position()
        return SnapshotMeta(index, term, self.log.mirror.configuration_at(index))

    def save_if_due(self) -> None:
        """Have a snapshot saved when enough was applied since the last one."""
        config, enough, age_s = self.config, self._snapshot_entries, self.now - self._saved_at
        if self.shed_to and self._can_shed():
            enough = 0
        elif self._grown_bytes >= max(config.snapshot_bytes, self._saved_bytes):
            enough = 1
        elif age_s >= config.calm_s or (
            age_s >= config.cheap_s and self._grown_bytes >= self._saved_bytes and not self.machine.has_files
        ):
            enough = min(enough, config.calm_entries)
        if self.log.wants_snapshot(self.machine.applied, enough, self.now) and not self._is_in_gap():
            self.log.save(*self.take_snapshot())

    def _is_in_gap(self) -> bool:
        """Whether a snapshot would name an entry of an old epoch, with a state that this epoch never had."""
        gap_term = self.machine.gap_term
        return gap_term > 0 and self.position()[1] < gap_term

    def _can_shed(self) -> bool:
        """Not while what is to go is kept for somebody who fetches a snapshot: the wish stands until that is over."""
        log, fetched = self.log.mirror, self.outgoing.index
        if fetched is not None and log.base <= fetched <= self.shed_to:
            return False
        # The log of one that has just installed a snapshot is about to go as a whole.
        return log.base < self.shed_to <= self.machine.applied and self.machine.is_complete and log.reaches_snapshot

    def note_saved(self, save: SaveSnapshot) -> None:
        """It is durable; one from elsewhere becomes the state."""
        self._grown_bytes, self._saved_bytes = 0, len(save.payload)
        worth = save.meta.index - self._saved_index
        if not self.machine.has_files:
            first = max(self._saved_index, self.log.mirror.base) + 1
            worth = tail_within(self.log.mirror.entries(first, save.meta.index), self._saved_bytes)
        self._saved_at, self._saved_index = self.now, save.meta.index
        self.tail_entries = min(self.config.raft.log_keep_entries, max(self.config.calm_entries, worth))
        if 0 < self.shed_to <= min(save.meta.index, self.held_back()):
            self.tail_entries, self.shed_to = min(self.tail_entries, save.meta.index - self.shed_to), 0
        if save.is_install:
            self.machine.restore(save.payload)
            self.note_applied()

    def compact_behind(self, meta: SnapshotMeta) -> None:
        """Forget what a durable snapshot stands for, but for a tail; in a replica Raft says so."""
        cut = self.log.mirror.cut_before(meta.index, self.tail_entries, self.config.raft.log_keep_bytes)
        self.compact_to = int(max(0, min(cut, self.held_back())))

    def held_back(self) -> float:
        """The entry that the log has to follow on, whatever is compacted; inf: any.

        Somebody fetches a snapshot of that index, which is of no use without what follows. Over a slow link it would
        begin anew for ever, if the log were cut meanwhile; in CockroachDB, too, truncation waits for such snapshots.
        """
        index, mirror = self.outgoing.index, self.log.mirror
        if index is None or index < mirror.base:
            return inf
        size = size_of(mirror.entries(index + 1, mirror.last))
        return inf if size > HELD_BACK_BYTES_MAX else index - 1  # with the entry itself: its term is compared

    def install(self, meta: SnapshotMeta, payload: bytes) -> bool:
        """Have a snapshot from elsewhere saved, to be installed then. False: it cannot be read."""
        try:
            self.machine.check(payload)
        except DamagedError:
            return False
        self.log.save(meta, payload, is_install=True)
        return True

    # --- the leader -------------------------------------------------------------------------------------------

    def age(self, now: float) -> float:
        """Seconds since this copy was known to be a live leader's."""
        return 0.0 if self.is_leader else now - max(self.heard_at, self._told_at)

    def hear_tell(self, leader: NodeId | None, heard_s_ago: float) -> None:
        """A peer that this replica asked, because it hears no leader itself, says who leads.

        Kept apart from what Raft knows: with this nobody is elected and nobody shielded. But a node that the leader
        alone cannot reach is no minority: it reads, writes and runs its apps by way of the others.
        """
        if leader != self.me:
            self._told_leader = leader
            self._told_at = max(self._told_at, self.now - heard_s_ago)

    @property
    def told_leader(self) -> NodeId | None:
        """Who leads by hearsay that is not too old."""
        return self._told_leader if self.now - self._told_at <= STALE_S else None

    def known_leader(self, *, observing: bool) -> NodeId | None:
        """Who leads, by what this node hears itself, else by what it is told."""
        if observing:
            return self.leader if self.age(self.now) <= STALE_S else None
        return self.leader or self.told_leader

    def hands_over(self) -> bool:
        """Whether a leader that is read-only gives up now, in favour of a voter that is not.

        Whoever is told to take over may lose the election to this node, whose log is longer by what nobody
        acknowledged: so once is not enough. All voters may be full: so it is tried less and less often.
        """
        if not self.no_room:
            self._hand_over_at, self._hand_over_s = self.now, HAND_OVER_S
            return False
        if not self.is_leader or self.now < self._hand_over_at or len(self.log.mirror.acting.all_voters()) == 1:
            return False
        self._hand_over_at = self.now + self._hand_over_s
        self._hand_over_s = min(2 * self._hand_over_s, HAND_OVER_S_MAX)
        return True

    def end_leading(self) -> None:
        if self.is_leader:
            self.heard_at = self.now
        self.is_leader = False

    # --- looking ----------------------------------------------------------------------------------------------

    def status(self, raft: RaftStatus | None, *, leader: NodeId | None, configuration: Configuration) -> GroupStatus:
        """See `Group.status`; `raft` is None in an observer."""
        return GroupStatus(
            mesh_id=self.mesh_id,
            epoch=self.log.epoch,
            announced=self.log.announced,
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
            reached=dict(self.reached),
        )

    # --- what others ask --------------------------------------------------------------------------------------

    def serve_pull(self, request: PullRequest, *, leader: NodeId | None) -> PullAnswer:
        """See `Group.serve_pull`."""
        check_asker(request, self.mesh_id, self.log.epoch)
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

    def serve_piece(self, request: PieceRequest) -> Piece:
        """See `Group.serve_piece`."""
        check_asker(request, self.mesh_id, self.log.epoch)
        if not self.machine.is_complete or self._is_in_gap():
            return Piece(self._applied_meta(), 0, b"", done=True)
        self.outgoing.drop_before(self.machine.gap_term)
        return self.outgoing.piece(request.index, request.offset, at_least=self.log.mirror.base, now=self.now)

    # --- the way out ------------------------------------------------------------------------------------------

    def drain(self, *, pull: Pull | None, can_apply: bool) -> GroupOutput:
        """What was gathered since the last call, as one value; `can_apply`: more is committed than was applied."""
        applied = self.machine.applied
        has_more = can_apply and applied == self._drained_at  # else it was enough for now
        self._drained_at = applied
        if self.compact_to:
            self.log.mirror.note_compacted(self.compact_to)
        write, save = self.log.take_write(), self.log.take_save()
        said = self.send or self.settled or self.reads or self.events
        if not (said or write or save or pull or self.compact_to):
            if self._at_rest.applied_to != applied:
                self._at_rest = at_rest(applied)
            return self._at_rest
        output = GroupOutput(
            send=tuple(self.send),
            write=write,
            save=save,
            compact_to=self.compact_to,
            pull=pull,
            settled=tuple(self.settled),
            reads=tuple(self.reads),
            events=tuple(self.events),
            applied_to=applied,
            has_more=has_more,
        )
        self.compact_to = 0
        for drained in (self.send, self.settled, self.reads, self.events):
            if drained:  # one of them, mostly
                drained.clear()
        return output
