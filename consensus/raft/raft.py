"""The driver's interface to one replica of one Raft group: inputs, output and status.

The replica is a state machine with no I/O, clock or randomness of its own. Each input takes `now`, in seconds on one
monotonic clock.

Source: thesis §3; `send` and `send_after_persist` correspond to `msgs` and `msgsAfterAppend` in etcd-io/raft.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Mapping, Sequence
from math import inf

from consensus.raft.config import RaftConfig
from consensus.raft.core import Core
from consensus.raft.idle_heartbeat import IdleHeartbeat
from consensus.raft.log_view import LogView
from consensus.raft.messages import (
    Configuration,
    Envelope,
    HardState,
    LogEntry,
    ReplicaMark,
    SnapshotChunk,
    SnapshotMeta,
    SnapshotReply,
)
from consensus.raft.outputs import (
    NO_OUTPUT,
    Beat,
    ConfigurationChanged,
    NotLeader,
    Outgoing,
    Output,
    Persist,
    PersistTicket,
    RaftStatus,
    Refusal,
)
from consensus.raft.roles import Roles
from consensus.raft.sleep import Sleep
from mesh.machine import NO_DEADLINE
from mesh.names import NodeId

ROUND_TRIPS_PER_ELECTION = 10
"""The minimum election timeout, in measured round trips. An election takes two, and the rest allows for jitter."""


class Raft:
    """One Raft replica, constructed from its persisted state.

    Args:
        config: Timeouts and limits.
        me: This replica's node, log store and boot.
        group: The Raft group's id.
        epoch: The mesh's recovery epoch. Messages from an older epoch are rejected.
        hard_state: As last persisted; `HardState(0, None)` for a new replica.
        snapshot: The newest durable snapshot. For a new group: index 0, term 0 and the initial configuration. For a
            replica that joins an existing group: an empty configuration.
        entries, base_term: The recovered log, and the term of the entry before it if that is still known.
        applied: The state machine's applied index.
        rng: Randomizes election timeouts.
        now: The current monotonic time.
        may_vote: False if the log store is new and the cluster state has not re-admitted it; see `allow_votes`.
        limit_hits: Counts how often each limit is hit, by setting name. It may outlive this replica.
        decides_absence: Whether a main node continues alone after a timeout, or only when `go_alone` is called.
    """

    def __init__(
        self,
        config: RaftConfig,
        me: ReplicaMark,
        *,
        group: int,
        epoch: int,
        hard_state: HardState,
        snapshot: SnapshotMeta,
        entries: Sequence[LogEntry],
        applied: int,
        rng: random.Random,
        now: float,
        base_term: int | None = None,
        may_vote: bool = True,
        limit_hits: Counter[str] | None = None,
        decides_absence: bool = True,
    ) -> None:
        log = LogView(snapshot, entries, applied, base_term)
        self._core = Core(
            config,
            me,
            group=group,
            epoch=epoch,
            hard_state=hard_state,
            log=log,
            rng=rng,
            now=now,
            decides_absence=decides_absence,
        )
        if limit_hits is not None:
            self._core.limit_hits = limit_hits
        self._roles = Roles(self._core, may_vote=may_vote)
        self._reads, self._receiver, self._writes = self._roles.reads, self._roles.receiver, self._roles.writes
        self.sleep = Sleep(self._core, self._roles)
        self._compact_to = 0
        self._idle_heartbeat: IdleHeartbeat | None = None
        self._is_flushed = False  # whether the leader has queued all messages that result from the inputs so far

    # --- time -------------------------------------------------------------------------------------------------

    def next_deadline(self) -> float:
        if self._idle_heartbeat is not None:
            return self._idle_heartbeat.next_deadline()
        if self._writes.failed:
            return NO_DEADLINE
        if self.can_apply:
            return self._core.now
        return self._roles.next_deadline()

    @property
    def can_apply(self) -> bool:
        """Whether committed entries are ready to apply. `take_output` returns them, after starting any due write."""
        log = self._core.log  # hot path: `log.ready` is inlined
        is_ready = log.handed < log.commit and log.handed < log.stable
        return is_ready and self._receiver.installing is None and not self._core.is_paused

    def tick(self, now: float) -> None:
        self._at(now)
        if not self._writes.failed:
            self._roles.tick()
            leadership = self._roles.leadership
            if leadership is not None and self._writes.since is None and leadership.is_idle():
                self._idle_heartbeat = IdleHeartbeat(self._core, leadership, self._reads.round)

    def beat(self, now: float) -> Beat | None:
        """Return an idle leader's due heartbeat, as a fast path for `tick` followed by `take_output`.

        Returns:
            None if the fast path does not apply. Nothing has changed then, and the driver must call `tick`.
        """
        return None if self._idle_heartbeat is None else self._idle_heartbeat.beat(now)

    def _at(self, now: float) -> None:
        assert now >= self._core.now, "time runs backwards"
        self._core.now = now
        self._idle_heartbeat = None
        self._is_flushed = False

    # --- requests ---------------------------------------------------------------------------------------------

    def propose(self, now: float, payloads: Sequence[bytes]) -> tuple[int, int] | Refusal:
        """Append the payloads to the leader's log as consecutive NORMAL entries.

        Returns:
            (first index, term), or a refusal. A proposal succeeds when an entry with its index *and* term commits,
            and is lost if an entry of another term commits at that index.
        """
        self._at(now)
        if self._roles.leadership is None:
            return self._not_leader()
        return self._roles.leadership.propose(payloads)

    def change_membership(
        self, now: float, voters: frozenset[NodeId], learners: frozenset[NodeId], main: NodeId | None = None
    ) -> int | Refusal:
        """Change the group's voters, learners or main node. A new voter must be a learner that has caught up.

        Returns:
            The index of the configuration entry, or a refusal. A joint configuration is left automatically.
        """
        self._at(now)
        if self._roles.leadership is None:
            return self._not_leader()
        index = self._roles.leadership.change_membership(voters, learners, main)
        self._roles.step_down_if_due()
        return index

    def transfer(self, now: float) -> NodeId | Refusal:
        """Start a leadership transfer and return its target. A `TransferEnded` event reports the result."""
        self._at(now)
        if self._roles.leadership is None:
            return self._not_leader()
        return self._roles.leadership.start_transfer()

    def go_alone(self, now: float) -> None:
        """Make this replica the only voter, if it is the main node of two and may campaign now."""
        self._at(now)
        if not self._writes.failed:
            self._roles.go_alone()

    def read_index(self, now: float, token: int) -> None:
        """Ask for a linearizable read; `ReadReady` or `ReadRefused` with this token answers it."""
        self._at(now)
        self._reads.request(token)

    def offer_index(self, now: float, reader: NodeId) -> tuple[int, tuple[bytes, ...]] | None:
        """Let a node read at the commit index, if it confirms this term itself. A follower is sent that index at once.

        Returns:
            How many voters must confirm the term, and the boot nonces of those that count. None unless this replica is
            a ready leader with a plain configuration and enough such voters.
        """
        core, leadership = self._core, self._roles.leadership
        if leadership is None or not leadership.ready or core.members.current.is_joint:
            return None
        self._at(now)
        core.read_at[reader] = core.log.commit
        voters = core.members.current.all_voters()
        needed, boots = len(voters) // 2 + 1, tuple(filter(None, map(self._roles.fences.trusted_boot, voters)))
        return (needed, boots) if len(boots) >= needed else None

    def share_commit(self, now: float, reader: NodeId) -> None:
        """Send a follower its missing entries and the commit index now, in messages that need no reply first."""
        if self._roles.leadership is not None:
            self._at(now)
            self._core.read_at[reader] = self._core.log.commit

    def committed_after(self, index: int) -> tuple[LogEntry, ...]:
        """Return the committed entries after `index`, or none if some of them are compacted."""
        log = self._core.log
        return log.entries(index + 1, log.commit) if index + 1 >= log.first_index else ()

    def step_down(self, now: float, why: str) -> None:
        """Give up leadership, for example on overload or a full disk, and ask an up-to-date voter to campaign."""
        self._at(now)
        if self._roles.leadership is not None:
            self._roles.end_leadership(why)

    def _not_leader(self) -> NotLeader:
        return NotLeader(self._core.leader, "this node is not the leader")

    # --- notifications from the driver --------------------------------------------------------------------------

    def persisted(self, now: float, ticket: PersistTicket) -> bool:
        """Record that the outstanding disk write is durable, and return whether there may be new output."""
        self._at(now)
        self._writes.finish(ticket)
        return self._roles.written()

    def applied_to(self, now: float, index: int) -> bool:
        """Record that the state machine has applied up to `index`, and return whether there may be new output."""
        self._at(now)
        self._core.log.applied_to(index)
        has_output = self._reads.applied_to(self._core.log.applied)
        if self._roles.leadership is not None and self._roles.leadership.leave_joint():
            self._roles.step_down_if_due()
            has_output = True
        return has_output

    def snapshot_meta(self, index: int) -> SnapshotMeta:
        """Return the metadata for a snapshot taken at `index`, which must be applied."""
        log = self._core.log
        term = log.term_at(index)
        assert term is not None and index <= log.applied, f"no snapshot can be taken at {index}"
        return SnapshotMeta(index, term, self._core.members.at(index))

    def snapshot_taken(
        self, now: float, meta: SnapshotMeta, *, keep_entries: int | None = None, retain_after: float = inf
    ) -> None:
        """Compact the log after a local snapshot became durable. `Output.compact_to` reports what may be deleted.

        Args:
            keep_entries: Entries to keep for slow followers; None means `RaftConfig.log_keep_entries`.
            retain_after: Also keep all entries after this index.
        """
        self._at(now)
        config = self._core.config
        self._compact_to = self._core.log.compact(
            meta,
            keep_entries=config.log_keep_entries if keep_entries is None else keep_entries,
            keep_bytes=config.log_keep_bytes,
            retain_after=retain_after,
        )
        self._core.members.note_compacted(self._core.log.snapshot)

    def snapshot_chunk(
        self, now: float, to: NodeId, meta: SnapshotMeta, offset: int, payload: bytes, *, done: bool
    ) -> None:
        """Supply the snapshot chunk requested by `NeedSnapshot`. Call this before any other input."""
        self._at(now)
        assert self._roles.leadership is not None, "only a leader needs bytes for others"
        self._roles.leadership.send_chunk(to, SnapshotChunk(meta, offset, payload, done))

    def snapshot_installed(self, now: float, meta: SnapshotMeta) -> None:
        """Record that the snapshot of `Output.install` is durable and the state machine is restored from it."""
        self._at(now)
        assert self._receiver.installing == meta, "another snapshot was to be installed"
        self._receiver.finish()
        core = self._core
        core.log.restore(meta)
        core.members.note_restored(meta)
        core.emit(ConfigurationChanged(core.members.current_index, core.members.current))
        self._reads.applied_to(core.log.applied)
        if core.leader is not None:
            core.acknowledge(core.leader, meta.index)

    def snapshot_failed(self, now: float, meta: SnapshotMeta) -> None:
        """Discard a corrupt incoming snapshot and ask the leader to resend it. The log is unchanged."""
        self._at(now)
        assert self._receiver.installing == meta, "another snapshot was to be installed"
        self._receiver.finish()
        if self._core.leader is not None:
            self._core.send(self._core.leader, SnapshotReply(meta.index, 0))

    def disk_failed(self, now: float) -> None:
        """Step down after a failed disk write, and stop sending any message that depends on durability."""
        self.step_down(now, "a durable write failed")
        self._writes.fail()

    def send_commit_soon(self, node_id: NodeId | None) -> None:
        """Stop delaying replication to a node where a client is waiting. See `Replication.expedite`."""
        self._is_flushed = False
        if self._roles.leadership is not None:
            self._roles.leadership.replication.expedite(node_id)

    def peer_link_closed(self, now: float, node_id: NodeId) -> None:
        """Handle a connection closed by the peer's kernel (FIN or RST), which suggests that its process has died.

        A leader probes that follower again. A follower schedules an early election if the peer was its leader or, with
        no leader known, the candidate that it voted for.
        """
        self._at(now)
        if self._roles.leadership is not None:
            self._roles.leadership.replication.link_closed(node_id)
        elif node_id == (self._core.leader or self._core.vote):
            self._roles.election.leader_link_closed()

    def set_known_marks(self, known: Mapping[NodeId, ReplicaMark]) -> None:
        """Set each node's log id and latest process run from the applied cluster state.

        Replies that do not match, such as those from a wiped or cloned node, are ignored.
        """
        self._idle_heartbeat = None
        self._is_flushed = False
        self._roles.fences.set_known(known)
        if self._roles.leadership is not None:
            for peer in self._roles.leadership.replication.peers.values():
                mark = known.get(peer.node_id)
                if peer.store_id is not None and mark is not None and peer.store_id != mark.store_id:
                    peer.reset()

    def allow_votes(self, now: float) -> None:
        """Let a replica that started with a new, empty log vote and campaign, once the cluster has re-admitted it."""
        self._at(now)
        self._roles.election.may_vote = True

    def set_paused(self, now: float, *, is_paused: bool) -> None:
        """Pause or resume applying entries. While paused, this replica neither campaigns nor counts towards commits."""
        self._at(now)
        self._core.is_paused = is_paused

    def set_reluctant(self, *, is_reluctant: bool) -> None:
        """Set whether this replica lets other voters campaign first. It still votes and counts towards commits."""
        self._roles.election.is_reluctant = is_reluctant

    def set_round_trip(self, round_trip_s: float) -> None:
        """Scale the election timeouts for slow links, given the measured round trip to the farthest voter."""
        wanted = ROUND_TRIPS_PER_ELECTION * round_trip_s / self._core.config.election_min_s
        self._core.set_timeout_factor(max(1.0, wanted))

    # --- messages ---------------------------------------------------------------------------------------------

    def receive(self, now: float, envelope: Envelope) -> bool:
        """Process a Raft message, which may be late, duplicated, reordered, or from a fenced sender.

        Returns:
            Whether there may be new output. Idle heartbeats and their replies usually produce none, provided that the
            output was taken after the previous input.
        """
        idle_heartbeat = self._idle_heartbeat
        self._at(now)
        self._core.has_output = True
        if not self._writes.failed:
            self._roles.receive(envelope)
        if not self._core.has_output:
            self._idle_heartbeat = idle_heartbeat
        return self._core.has_output

    # --- output -------------------------------------------------------------------------------------------------

    def take_messages(self) -> Sequence[Outgoing]:
        """Take the messages of `Output.send` early, so that they can be sent before the other output is processed.

        Returns none while committed entries are unapplied. Messages reveal the commit index, and a leader that serves
        lease reads must apply those entries before any follower does.
        """
        core = self._core
        if core.log.applied < core.log.commit:
            return ()
        self._flush()
        if not core.to_send:
            return ()
        messages, core.to_send = core.to_send, []
        return messages

    def take_committed(self) -> tuple[LogEntry, ...]:
        """Take the entries to apply ahead of `take_output`, to cut latency; () if other output must come first."""
        core, writes = self._core, self._writes
        if core.events or core.is_paused or writes.failed or (writes.since is None and core.log.is_dirty):
            return ()
        return core.log.take_committed() if self._receiver.installing is None else ()

    def take_write(self) -> tuple[Persist | None, tuple[Outgoing, ...]]:
        """Take a follower's pending disk write and the replies to send after it, ahead of `take_output`.

        Return nothing if events or other messages must be handled first.
        """
        is_first = not (self._core.events or self._core.to_send) and self._roles.leadership is None
        return self._writes.take() if is_first else (None, ())

    def _flush(self) -> None:
        if self._roles.leadership is not None and not self._is_flushed:
            self._roles.leadership.flush()
            self._is_flushed = True

    def take_output(self) -> Output:
        """Return and clear all pending work for the driver.

        If the output starts a disk write, committed entries are left for the next call, which is due immediately.
        Applying them therefore does not delay the write.
        """
        core = self._core
        self._flush()
        persist, after = self._writes.take()
        waits = self._receiver.installing is not None or self._writes.failed or core.is_paused
        committed = () if waits or persist is not None else core.log.take_committed()
        queued = core.to_send or core.answers or core.needs or core.chunks or core.events
        if persist is None and not (after or committed or queued or waits or self._compact_to):
            return NO_OUTPUT
        output = Output(
            persist=persist,
            send=tuple(core.to_send),
            send_after_persist=after,
            committed=committed,
            reads=tuple(core.answers),
            snapshot_needed=tuple(core.needs),
            chunks=tuple(core.chunks),
            install=self._receiver.take_install() if waits else None,
            compact_to=self._compact_to,
            events=tuple(core.events),
        )
        for drained in (core.to_send, core.answers, core.needs, core.chunks, core.events):
            if drained:  # usually only one is non-empty
                drained.clear()
        self._compact_to = 0
        return output

    # --- status -------------------------------------------------------------------------------------------------

    @property
    def term(self) -> int:
        return self._core.term

    @property
    def commit(self) -> int:
        return self._core.log.commit

    @property
    def leader(self) -> NodeId | None:
        return self._core.leader

    @property
    def is_confirming(self) -> bool:
        """Whether a ReadIndex round is in progress, so that a new read would have to wait for the next one."""
        return self._reads.is_confirming

    @property
    def lease_until(self) -> float:
        """The time until which this leader's lease allows linearizable local reads; -inf if `read_index` is needed."""
        leadership, log = self._roles.leadership, self._core.log
        if (
            leadership is None
            or not leadership.ready
            or leadership.transfer.has_sent_timeout_now
            or log.applied < log.commit
        ):
            return -inf
        return self._reads.lease_until()

    @property
    def configuration(self) -> Configuration:
        """The newest configuration in the log, committed or not."""
        return self._core.members.current

    @property
    def is_being_removed(self) -> bool:
        """Whether this replica is being removed: it is in the committed configuration, but the newest drops it."""
        core = self._core
        return not core.members.current.keeps(core.me) and core.members.committed().includes(core.me)

    def status(self) -> RaftStatus:
        core = self._core
        leading = self._roles.leadership
        return RaftStatus(
            role=core.role,
            term=core.term,
            leader=core.leader,
            ready=leading is not None and leading.ready,
            commit=core.log.commit,
            applied=core.log.applied,
            first_index=core.log.first_index,
            last_index=core.log.last_index,
            stable_index=core.log.stable,
            snapshot_index=core.log.snapshot.index,
            configuration=core.members.current,
            configuration_index=core.members.current_index,
            uncommitted_bytes=leading.replication.uncommitted_bytes if leading else 0,
            reads_waiting=len(self._reads),
            transferring_to=leading.transfer.target if leading else None,
            progress=leading.statuses() if leading else (),
        )
