"""One Raft group on one node: its log, its state machine, and its mode (replica or observer).

`Group` does no I/O: the trio host or the simulator drives it and performs the effects in `GroupOutput`. A *replica*
(`consensus.replica.group_replica`) runs Raft; an *observer* (`consensus.replica.group_observer`) pulls the committed
log from peers. Both modes write the same log on disk, so a node keeps its entries when its mode changes.

Only the hard state, the log and the snapshots are durable. A `Group` is rebuilt from them at startup.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import TYPE_CHECKING

from consensus.log.log_mirror import LogMirror
from consensus.log.log_records import GroupWrite, Recovered
from consensus.raft.messages import DIRECT_READS, Configuration, Envelope, IndexReply, ReplicaMark, SnapshotMeta
from consensus.raft.outputs import (
    Beat,
    BecameFollower,
    Busy,
    LeaderReady,
    NewerEpochSeen,
    NotAllowed,
    NotLeader,
    Outgoing,
    ReadRefused,
    Refusal,
)
from consensus.replica.epochs import epoch_number
from consensus.replica.group_core import GroupCore
from consensus.replica.group_effects import (
    GroupConfig,
    GroupOutput,
    GroupStatus,
    Mode,
    PeerFacts,
    ProposalOutcome,
    StateMachine,
)
from consensus.replica.group_observer import Observer
from consensus.replica.group_replica import Replica
from consensus.replica.pull import PullAnswer, PulledChunk, PullRequest, SnapshotChunkRequest
from mesh.machine import NO_DEADLINE
from mesh.names import MeshId, NodeId

if TYPE_CHECKING:
    from consensus.raft.raft import Raft
    from consensus.replica.group_reads import DirectReads


class Group:
    """This node's copy of a Raft group: a replica that runs Raft, or an observer that only pulls committed entries.

    Args:
        config: The group's settings.
        me: Identifies this node's Raft state and current boot.
        group: The group number.
        mesh_id: Requests from any other mesh are refused.
        recovered: The group's state as read from the log store.
        snapshot: The newest readable snapshot.
        machine: Applies committed entries. It must be empty, apart from state in its own files.
        facts: Looks up a node's registered Raft state in the state machine; consulted after each apply.
        rng: For election timeouts and jitter.
        now: The current time.

    Raises:
        DamagedError: The snapshot and the log do not match.
    """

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
        rng: random.Random,
        now: float,
    ) -> None:
        self._core = GroupCore(
            config,
            me,
            group=group,
            mesh_id=mesh_id,
            recovered=recovered,
            snapshot=snapshot,
            machine=machine,
            facts=facts,
            now=now,
        )
        self._rng = rng
        self._replica: Replica | None = None
        self._observer = Observer(self._core, rng)
        self._direct: DirectReads | None = None  # loaded on first use
        self._left_behind_at = -1  # the applied index when the replica learned that it was left behind; else -1
        self._lost_since = NO_DEADLINE  # when the replica, hearing no leader, started polling its peers
        self._newest_epoch = 0  # the newest epoch seen in any message
        self._choose_mode()

    # --- time -------------------------------------------------------------------------------------------------

    def next_deadline(self) -> float:
        """Return when `tick` is next due; the time may already have passed."""
        others = self._other_deadline()
        return others if self._replica is None else min(others, self._lost_at(), self._replica.raft.next_deadline())

    def _other_deadline(self) -> float:
        core = self._core
        due = min(self._observer.puller.next_deadline(), core.log.note_at, core.outgoing.drop_at, core.retry_at)
        return due if self._direct is None else min(due, self._direct.next_deadline())

    def beat(self, now: float) -> Beat | None:
        """Return the idle heartbeat to send, if nothing else is due; see `Raft.beat`."""
        if self._replica is None or self._other_deadline() <= now:
            return None
        return self._replica.beat(now)

    def tick(self, now: float) -> None:
        """Advance the clock and fire the timers that are due."""
        core = self._core
        core.now = now
        if self._replica is not None:
            self._replica.raft.tick(now)
            if now >= self._lost_at():
                self._lost_since = now
                self._observer.puller.start(now, long_poll=False)
            if now >= core.retry_at:
                self._replica.apply(())
        elif now >= core.retry_at:
            core.apply(())
        self._observer.puller.tick(now)
        core.log.tick(now)
        core.outgoing.tick(now)
        if self._direct is not None:
            self._direct.tick(self._raft)

    def _lost_at(self) -> float:
        return NO_DEADLINE if self._replica is None or self._observer.puller.is_running else self._replica.lost_at()

    # --- requests ---------------------------------------------------------------------------------------------

    def propose(self, now: float, proposals: Mapping[int, bytes]) -> dict[int, Refusal]:
        """Propose payloads in order, keyed by caller-chosen tokens, and return those refused immediately, by token.

        A `ProposalOutcome` later reports the result of each of the others.
        """
        self._core.now = now
        return self._replica.propose(proposals) if self._replica else dict.fromkeys(proposals, self._not_leader())

    def send_commit_soon(self, node_id: NodeId | None) -> None:
        """Have the leader send its commit index to a waiting node without delay; see `Raft.send_commit_soon`."""
        if self._replica is not None:
            self._replica.raft.send_commit_soon(node_id)

    def share_commit(self, now: float, reader: NodeId) -> None:
        """Have the leader bring a follower up to its commit index at once; see `Raft.share_commit`."""
        self._core.now = now
        if self._replica is not None:
            self._replica.raft.share_commit(now, reader)

    def read(self, now: float, token: int) -> None:
        """Request a linearizable read. The outcome is a `ReadReady` or `ReadRefused` with the same token."""
        self._core.now = now
        if self._replica is None:
            self._core.reads.append(ReadRefused(token, "this node is an observer"))
        else:
            self._replica.read(token)

    def read_directly(self, now: float, token: int) -> None:
        """Request a linearizable read in one round trip; see `consensus.replica.group_reads`. Answered like `read`."""
        self._core.now = now
        if self._replica is not None and self._core.is_leader and not self._replica.raft.is_confirming:
            self._replica.read(token)  # takes no longer, and renews the lease
        else:
            self._direct_reads().request(token)

    def _direct_reads(self) -> DirectReads:
        if self._direct is None:
            from consensus.replica.group_reads import DirectReads

            self._direct = DirectReads(self._core)
        return self._direct

    @property
    def _raft(self) -> Raft | None:
        return None if self._replica is None else self._replica.raft

    def change_membership(
        self, now: float, voters: frozenset[NodeId], learners: frozenset[NodeId], main: NodeId | None = None
    ) -> int | Refusal:
        """Start a membership change to the given voters, learners and main node; see `Raft.change_membership`."""
        self._core.now = now
        if self._replica is None:
            return self._not_leader()
        if self.unchecked_peer in learners:
            return NotAllowed(self._core.me, f"{self.unchecked_peer} has not shown its log since it returned")
        return self._replica.raft.change_membership(now, voters, learners, main)

    @property
    def unchecked_peer(self) -> NodeId | None:
        """The absent node of two, until its pull in this term has shown that replication would overwrite nothing."""
        solo = self.configuration.solo
        if solo is None or self.configuration.includes(solo.absent) or self._core.checked_term == self._core.term_seen:
            return None
        return solo.absent

    def go_alone(self, now: float) -> None:
        """Continue without the other voter, if this node is the main node of two; see `Raft.go_alone`."""
        self._core.now = now
        if self._replica is not None:
            self._replica.raft.go_alone(now)

    def transfer(self, now: float) -> NodeId | Refusal:
        """Transfer leadership to the voter best placed to win the election, and return its id."""
        self._core.now = now
        return self._not_leader() if self._replica is None else self._replica.raft.transfer(now)

    def step_down(self, now: float, why: str) -> None:
        """Step down in favour of the voter best placed to win, if any. Called when the event loop has stalled."""
        self._core.now = now
        if self._replica is not None and self.configuration.all_voters() != (self._core.me,):
            self._replica.raft.step_down(now, why)

    @property
    def is_full(self) -> bool:
        """Whether the log or the state machine is waiting for disk space."""
        return bool(self._core.no_room)

    @property
    def is_stalled(self) -> bool:
        """Whether a full disk keeps this node from following the log."""
        return self._core.is_stalled

    def set_read_only(self, now: float, why: str, *, has_reserve: bool = False) -> None:
        """Give up leadership and refuse proposals; an empty `why` ends this. Called repeatedly on a full disk.

        With `has_reserve`, a leader that nobody replaces still accepts proposals, so that its owner can delete data.
        """
        self._core.now = now
        self._core.read_only, self._core.has_reserve = why, has_reserve
        if self._replica is not None:
            self._replica.check_room()

    def compact_early(self, index: int) -> None:
        """Request early compaction of the log up to `index`; see `GroupCore.compact_early_to`."""
        self._core.compact_early_to = index

    def reserve_epoch(self, number: int) -> int:
        """Reserve `number` for a planned recovery from quorum loss, so that no later recovery reuses that number.

        Return the highest number that was reserved before.
        """
        return self._core.log.reserve_epoch(number)

    def recover(self, now: float, number: int) -> int | Refusal:
        """Recover from quorum loss by making this node the only voter. Only an operator may trigger this.

        Return the id of the new epoch (the period that this recovery starts), or a refusal.
        """
        core = self._core
        core.now = now
        if number != epoch_number(core.log.epoch) + 1:
            return NotAllowed(None, f"this node is in epoch {epoch_number(core.log.epoch)}")
        if self.leader is not None or not core.log.is_flushed:
            return Busy(self.leader, "there is a leader" if self.leader is not None else "a write is under way")
        self._become_observer()
        self._observer.puller.stop()
        return self._observer.open_epoch(number)

    def _not_leader(self) -> NotLeader:
        return NotLeader(self._core.leader, "this node is an observer")

    # --- network input ------------------------------------------------------------------------------------------

    def receive(self, now: float, envelope: Envelope) -> bool:
        """Process a Raft message, and return whether there may be new output (see `Raft.receive`)."""
        self._core.now = now
        if type(envelope.body) in DIRECT_READS:
            if envelope.epoch == self._core.log.epoch:
                self._direct_reads().receive(self._raft, envelope)
                if self._replica is None and isinstance(envelope.body, IndexReply):
                    self._observer.take_carried(envelope.body.entries)
            return True
        if self._replica is None:
            if not self._observer.is_called_by(envelope):
                return True
            self._become_replica()
        assert self._replica is not None
        return self._replica.receive(envelope)

    def resume(self, now: float) -> None:
        """Resume applying entries and campaigning, now that the state machine's missing data files have arrived."""
        self._core.now = now
        if self._replica is not None:
            self._replica.raft.set_paused(now, is_paused=False)

    def peer_link_closed(self, now: float, node_id: NodeId) -> None:
        """Record that a peer's kernel closed the link, which means that the peer's process has exited."""
        self._core.now = now
        if self._replica is not None:
            self._replica.raft.peer_link_closed(now, node_id)

    def set_round_trip(self, round_trip_s: float) -> None:
        """Set the measured round-trip time to the farthest voter."""
        if self._replica is not None:
            self._replica.raft.set_round_trip(round_trip_s)

    def set_sources(self, now: float, sources: Sequence[NodeId]) -> None:
        """Set the trusted peers from which the committed log can currently be pulled."""
        self._core.now = now
        configuration = self.configuration
        if (
            configuration.solo is not None
            and configuration.solo.absent == self._core.me
            and not self.all_sources_failed
        ):
            # The main node takes the absent one back only after a pull; see `unchecked_peer`.
            sources = [node_id for node_id in sources if node_id in configuration.voters] or sources
        self._observer.puller.set_sources(sources, now)

    def note_epoch(self, epoch: int) -> None:
        """Record a peer's epoch. A leader that is the only voter gets no Raft message that shows a recovery."""
        self._newest_epoch = max(self._newest_epoch, epoch)

    def catch_up(self, now: float) -> None:
        """Request committed entries from a peer immediately, because this node appears to be behind."""
        self._core.now = now
        if not self._core.is_leader:
            self._observer.puller.start(now, long_poll=self._replica is None)
            self._observer.puller.expedite(now)

    def set_mesh(self, mesh_id: MeshId) -> None:
        """Set the cluster's id once the applied state contains it. Log requests from other clusters are refused."""
        self._core.mesh_id = self._observer.puller.mesh_id = mesh_id

    def pull_answered(self, now: float, number: int, answer: PullAnswer | PulledChunk) -> None:
        """Handle a peer's response to this node's request for committed entries or a snapshot chunk."""
        self._core.now = now
        has_output = self._observer.answered(number, answer, observing=self._replica is None)
        if has_output and isinstance(answer, PullAnswer):
            # The group committed entries without this replica, and only an observer can accept pulled entries.
            self._become_observer()
            self._left_behind_at = self._core.machine.applied
            self._observer.take(answer)

    def pull_failed(self, now: float, number: int, code: str) -> None:
        """Handle a request for a peer's committed entries that timed out or was refused with error `code`."""
        self._core.now = now
        self._observer.failed(number, code)
        self._left_behind_at = -1

    # --- serving peers ------------------------------------------------------------------------------------------

    def serve_pull(self, now: float, request: PullRequest, requester: NodeId | None = None) -> PullAnswer:
        """Return committed entries to a pulling peer. Raises RefusedError if its mesh or log history differs."""
        self._core.now = now
        return self._core.serve_pull(request, requester, leader=self.leader)

    def serve_chunk(self, now: float, request: SnapshotChunkRequest) -> PulledChunk:
        """Return a snapshot chunk to a peer that is too far behind to catch up from the log."""
        self._core.now = now
        return self._core.serve_chunk(request)

    # --- disk completions ---------------------------------------------------------------------------------------

    def take_acknowledgements(self) -> Sequence[Outgoing]:
        """Return the messages that waited for the last log write to become durable. Call `written` afterwards."""
        # Drop messages of earlier terms, which their recipients no longer wait for.
        if not (waiting := self._core.log.take_waiting()):
            return ()
        term = self._core.log.hard_state.term if self._replica is None else self._replica.raft.term
        return [outgoing for outgoing in waiting if outgoing.envelope.term >= term]

    def written(self, now: float) -> bool:
        """Record that the last log write is durable, and return whether there may be new output."""
        core = self._core
        core.now = now
        done = core.log.written()
        has_output = self._replica is None or done.ticket is None or self._replica.persisted(done.ticket)
        return has_output or core.log.is_writing or bool(core.send) or not core.is_leader

    def disk_failed(self, now: float) -> None:
        """Silence this replica after a failed durable write; the process is about to exit."""
        self._core.now = now
        if self._replica is not None:
            self._replica.raft.disk_failed(now)

    def snapshot_saved(self, now: float, meta: SnapshotMeta) -> None:
        """Record that the snapshot last handed to the driver is durable."""
        core = self._core
        core.now = now
        if (save := core.log.saved(meta)) is None:
            return
        core.note_saved(save)
        if self._replica is not None:
            self._replica.snapshot_saved(meta, is_install=save.is_install)
        else:
            self._observer.snapshot_saved(meta, is_install=save.is_install)

    def snapshot_not_saved(self, now: float, meta: SnapshotMeta) -> None:
        """Record that the snapshot could not be saved because the disk is full."""
        self._core.now = now
        if self._core.log.not_saved(meta, now):
            self._core.lacks_snapshot = True
            if self._replica is not None:
                self._replica.install_failed(meta)

    # --- inspection ---------------------------------------------------------------------------------------------

    @property
    def machine(self) -> StateMachine:
        """The state machine. Callers must not modify it."""
        return self._core.machine

    @property
    def mode(self) -> Mode:
        return Mode.OBSERVER if self._replica is None else Mode.REPLICA

    @property
    def is_leader(self) -> bool:
        """Whether this node leads and has committed its term's no-op entry."""
        return self._core.is_leader

    @property
    def leader(self) -> NodeId | None:
        """The current leader, as known directly or from a peer's recent report."""
        return self._core.known_leader(observing=self._replica is None)

    @property
    def lease_until(self) -> float:
        """The time until which the leader lease allows local reads; see `Raft.lease_until`."""
        return -inf if self._replica is None else self._replica.raft.lease_until

    @property
    def is_leader_indirect(self) -> bool:
        """Whether this replica knows its leader only indirectly, from peers' reports."""
        return self._replica is not None and self._core.leader is None and self.leader is not None

    @property
    def all_sources_failed(self) -> bool:
        """Whether every peer that could supply committed entries is unreachable or has lost contact with the leader."""
        return self._observer.puller.all_failed

    @property
    def configuration(self) -> Configuration:
        """The newest membership configuration in the log, committed or not."""
        return self._core.log.mirror.latest_configuration if self._replica is None else self._replica.raft.configuration

    @property
    def epoch(self) -> int:
        """The id of the log's epoch, which changes with each forced recovery from quorum loss."""
        return self._core.log.epoch

    def age(self, now: float) -> float:
        """Return the seconds since this node was last known to be in sync with a leader; inf if never since boot."""
        return self._core.age(now)

    def status(self) -> GroupStatus:
        raft = self._replica.status() if self._replica is not None else None
        return self._core.status(raft, leader=self.leader, configuration=self.configuration)

    @property
    def log(self) -> LogMirror:
        """The durable part of the log. Callers must not modify it."""
        return self._core.log.mirror

    # --- output -------------------------------------------------------------------------------------------------

    def take_messages(self) -> Sequence[Outgoing]:
        """Return the messages that are ready now, so that the driver can send them before calling `take_output`."""
        core = self._core
        if core.send:
            messages, core.send = core.send, []
            return messages
        return () if self._replica is None else self._replica.raft.take_messages()

    def take_outcomes(self) -> Sequence[ProposalOutcome]:
        """Return finished proposals early, ahead of the slower `take_output`. Calling this is optional."""
        return () if self._replica is None else self._replica.take_outcomes()

    def take_write(self) -> GroupWrite | None:
        """Return a follower's pending log write ahead of `take_output`, because the leader is waiting for it."""
        return None if self._replica is None else self._replica.take_write()

    def take_output(self) -> GroupOutput:
        """Return the pending I/O for the caller to perform, such as messages, log writes and snapshot saves."""
        core, replica = self._core, self._replica
        if replica is not None:
            self._drain(replica)
        elif core.log.is_flushed:
            self._observer.advance()
        core.save_if_due()
        if replica is None or core.leader is None:
            self._choose_mode()
        if self._direct is not None:
            if self._replica is None:
                self._observer.copy_carried()
            self._direct.advance(self._raft)
        return core.drain(pull=self._observer.puller.take(), can_apply=replica is not None and replica.raft.can_apply)

    def _drain(self, replica: Replica) -> None:
        core = self._core
        follows = False
        if events := replica.drain():
            core.events += events
            self._newest_epoch = max([self._newest_epoch, *[e.epoch for e in events if isinstance(e, NewerEpochSeen)]])
            follows = core.leader is not None and any(isinstance(e, BecameFollower | LeaderReady) for e in events)
        if self._newest_epoch > core.log.epoch:
            # The mesh was recovered without this replica, even if it still hears a leader of the old epoch.
            self._observer.puller.start(core.now, long_poll=False)
        elif (follows or core.heard_at > self._lost_since) and not core.is_unregistered():
            self._lost_since = NO_DEADLINE
            self._observer.puller.stop()

    # --- modes ------------------------------------------------------------------------------------------------

    def _choose_mode(self) -> None:
        """Run Raft if this node is in the configuration, or else only pull committed entries, as an observer.

        The mode does not change while a disk write is pending.
        """
        core = self._core
        if not core.log.is_flushed:
            return
        included = core.log.mirror.latest_configuration.includes(core.me) and not (
            self._replica is None and core.must_not_replicate()
        )
        if self._replica is None and included and core.machine.applied != self._left_behind_at:
            self._become_replica()
        elif self._replica is not None and not included and core.leader is None:
            heard_at = max(core.heard_at, self._replica.started_at)
            if core.now >= heard_at + core.config.raft.election_max_s:
                self._become_observer()
        if self._replica is None:
            self._observer.puller.start(core.now)

    def _become_replica(self) -> None:
        self._left_behind_at = -1
        self._observer.puller.stop()
        self._replica = Replica(self._core, self._rng)

    def _become_observer(self) -> None:
        assert self._core.log.is_flushed, "nothing may be on its way to the disk"
        if self._replica is not None:
            self._replica.end()
        self._replica = None
