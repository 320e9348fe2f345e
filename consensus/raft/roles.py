"""Raft's role transitions, and the dispatch of incoming messages to the replica's components.

    FOLLOWER ──timeout──▶ PRE_CANDIDATE ──could win──▶ CANDIDATE ──won──▶ LEADER
        ▲                       │                          │                │
        └───────────────────────┴── a leader, a later term ┴── steps down ──┘

Source: thesis figure 3.3, with the pre-candidate of §9.6.
"""

from __future__ import annotations

from consensus.raft import following, solo
from consensus.raft.core import Core
from consensus.raft.election import Election
from consensus.raft.fences import Fences
from consensus.raft.leadership import Leadership
from consensus.raft.messages import (
    FROM_LEADER,
    Append,
    Appended,
    Body,
    Envelope,
    Heartbeat,
    PreVoteReply,
    PreVoteRequest,
    ReadReply,
    ReadRequest,
    ReplicaMark,
    SnapshotChunk,
    TermOver,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from consensus.raft.outputs import BecameFollower, BecameLeader, RaftRole, SteppedDown
from consensus.raft.quorum import VoteResult
from consensus.raft.reads import Reads
from consensus.raft.snapshots import SnapshotReceiver
from consensus.raft.writes import Writes
from mesh.names import NodeId


class Roles:
    """Performs one replica's role transitions. `leadership` is None unless the replica is the leader."""

    def __init__(self, core: Core, *, may_vote: bool) -> None:
        self._core = core
        self.election = Election(core, may_vote=may_vote)
        self.reads = Reads(core)
        self.receiver = SnapshotReceiver(core)
        self.fences = Fences(core)
        self.writes = Writes(core)
        self.leadership: Leadership | None = None
        if core.members.current.everyone() == (core.me,):
            # The only replica can campaign immediately: no other leader or lease can exist.
            self.election.deadline = self.election.promised_until = core.now

    # --- time and disk ----------------------------------------------------------------------------------------

    def next_deadline(self) -> float:
        if self.leadership is not None:
            timer = self.leadership.next_deadline(writing=self.writes.since is not None)
        else:
            timer = self.election.next_deadline()
        return min(timer, self.reads.next_deadline())

    def tick(self) -> None:
        self.reads.tick()
        if self.leadership is not None:
            self.leadership.tick(is_stalled=self.writes.is_stalled)
            self.step_down_if_due()
            if self.leadership is not None and self.leadership.is_held_up:
                self.go_alone()
        elif self.election.next_deadline() <= self._core.now:
            self._campaign()

    def written(self) -> bool:
        """Handle a completed disk write, which may let a candidate's self-vote or a leader's own entries count.

        Returns:
            Whether there may be new output. False on a leader that is only waiting for its followers.
        """
        core = self._core
        if self.leadership is not None:
            replication = self.leadership.replication
            advanced = core.log.stable > core.log.commit and self.leadership.check_commit()
            self.step_down_if_due()
            has_more = core.log.is_dirty or core.log.ready > 0
            return advanced or has_more or replication.is_deferred_due or not replication.is_replicating_to_all
        if core.role is RaftRole.CANDIDATE and self.writes.durable == core.hard_state:
            self._decide(self.election.count_own_vote())
        return True

    # --- messages ---------------------------------------------------------------------------------------------

    def receive(self, envelope: Envelope) -> None:
        if not self.fences.admits(envelope):
            return
        core = self._core
        sender = envelope.sender
        body = envelope.body
        if envelope.term == core.term and self.leadership is not None and type(body) is Appended:
            self.leadership.receive(sender, body)  # fast path: the most frequent message, and on the commit path
            self.step_down_if_due()
            return
        if isinstance(body, PreVoteRequest):
            self.election.answer_pre_vote(sender.node_id, body)
            return
        if isinstance(body, PreVoteReply):
            self._receive_pre_vote_reply(envelope, body)
            return
        if envelope.term < core.term:
            self._answer_old_term(sender.node_id, body)
            return
        if envelope.term > core.term:
            if isinstance(body, VoteRequest) and not body.transfer and self.election.ignores_votes():
                return
            self._become_follower(envelope.term, None)
        if isinstance(body, FROM_LEADER):
            self._hear_leader(sender.node_id)
        self._dispatch(sender, body)

    def _answer_old_term(self, sender: NodeId, body: Body) -> None:
        """Send the current term to a stale candidate or leader, so that it steps down. Ignore stale replies."""
        if isinstance(body, VoteRequest):
            self._core.send(sender, VoteReply(granted=False))
        elif isinstance(body, FROM_LEADER):
            self._core.send(sender, TermOver())

    def _receive_pre_vote_reply(self, envelope: Envelope, reply: PreVoteReply) -> None:
        """Count a pre-vote reply by its proposed term, because the voter's own term may be older."""
        if envelope.term > self._core.term:
            self._become_follower(envelope.term, None)
        else:
            self._decide(self.election.receive_pre_vote_reply(envelope.sender.node_id, reply))

    def _hear_leader(self, leader: NodeId) -> None:
        core = self._core
        assert core.role is not RaftRole.LEADER, f"{leader} leads in term {core.term}, too"
        if core.leader != leader or core.role is not RaftRole.FOLLOWER:
            self._become_follower(core.term, leader)
        self.election.hear_leader()

    def _dispatch(self, sender: ReplicaMark, body: Body) -> None:
        """Route a message of the current term to its handler."""
        core = self._core
        match body:
            case Append():
                if self.receiver.installing is None and following.well_formed(body):
                    following.receive_append(core, sender.node_id, body)
            case Heartbeat():
                self.election.hear_round(body.round)
                if self.receiver.installing is None:
                    following.receive_heartbeat(core, sender.node_id, body)
                else:
                    following.answer_heartbeat(core, sender.node_id, body)
            case SnapshotChunk():
                self.receiver.receive_chunk(sender.node_id, sender.boot_nonce, body)
            case TimeoutNow():
                if self._may_campaign() and not self.election.is_reluctant:
                    self._start_vote(transfer=True)
            case VoteRequest():
                self.election.answer_vote(sender.node_id, body)
            case VoteReply() if core.role is RaftRole.CANDIDATE:
                self._decide(self.election.receive_vote_reply(sender.node_id, body))
            case ReadRequest():
                self.reads.receive_request(sender, body, is_vote=not self.fences.is_foreign(sender))
            case ReadReply():
                self.reads.receive_reply(body)
            case _:
                if self.leadership is not None:
                    self.leadership.receive(sender, body)
                    self.step_down_if_due()

    # --- roles ------------------------------------------------------------------------------------------------

    def _may_campaign(self) -> bool:
        """Return whether this replica may campaign for leadership.

        It may not while installing a snapshot, with applying paused, with a stalled disk, or if its log id differs from
        the one that the cluster state records for this node, as after a disk wipe.
        """
        return (
            self.election.may_campaign()
            and self.receiver.installing is None
            and not self._core.is_paused
            and not self.writes.is_stalled
            and not self.fences.is_foreign(self._core.mark)
        )

    def go_alone(self) -> None:
        """Campaign now without the other voter, if this replica is the main node of two. A leader begins a new term."""
        core = self._core
        if not solo.is_main(core.members.current, core.me) or core.role is RaftRole.CANDIDATE:
            return
        if self.leadership is not None:
            core.emit(SteppedDown(core.term, "the other voter is absent"))
            self._become_follower(core.term, None)
        self.election.alone_at = core.now
        self._campaign()

    def _campaign(self) -> None:
        """Handle an election timeout: forget the leader, and start a pre-vote if this replica may campaign."""
        core = self._core
        had_leader = core.leader is not None
        if self._may_campaign() and not self.election.has_promised and not self.election.skips_timeout():
            result = self.election.start_pre_vote()
        else:
            core.role = RaftRole.FOLLOWER
            core.leader = None
            self.election.reset_timer()
            result = VoteResult.PENDING
        if had_leader:
            self.reads.leader_changed()
            core.emit(BecameFollower(core.term, None))
        self._decide(result)

    def _decide(self, result: VoteResult) -> None:
        """Advance after a won vote or pre-vote. After a loss, wait for the timer, because a retry now would lose
        too.
        """
        if result is not VoteResult.WON:
            return
        if self._core.role is RaftRole.PRE_CANDIDATE:
            self._start_vote(transfer=False)
        else:
            self._become_leader()

    def _start_vote(self, *, transfer: bool) -> None:
        had_leader = self._core.leader is not None
        self.election.start_vote(transfer=transfer)
        if had_leader:
            self.reads.leader_changed()
            self._core.emit(BecameFollower(self._core.term, None))

    def _become_leader(self) -> None:
        core = self._core
        core.role = RaftRole.LEADER
        core.leader = core.me
        core.emit(BecameLeader(core.term))
        self.election.note_elected()
        self.leadership = Leadership(core, self.reads, is_solo=self.election.is_solo)

    def _become_follower(self, term: int, leader: NodeId | None) -> None:
        core = self._core
        was = core.role
        changed = core.leader != leader or was is RaftRole.LEADER
        if self.leadership is not None:
            self.leadership.transfer.end(done=term > core.term)
            self.leadership = None
            self.reads.stop_leading()
            # A leader steps down when the other voter has been silent for one election timeout already.
            self.election.alone_at = core.now + core.absent_after_s - core.election_max_s
        if term > core.term:
            core.enter_term(term, None)
        core.role = RaftRole.FOLLOWER
        core.leader = leader
        if was is not RaftRole.FOLLOWER:
            self.election.reset_timer()
        if changed:
            self.reads.leader_changed()
            core.emit(BecameFollower(term, leader))

    def step_down_if_due(self) -> None:
        if self.leadership is not None and self.leadership.step_down_reason is not None:
            self.end_leadership(self.leadership.step_down_reason)

    def end_leadership(self, why: str) -> None:
        """Step down to follower, keeping the current term and vote."""
        core = self._core
        assert self.leadership is not None, "only a leader gives up"
        self.leadership.hand_over()
        core.emit(SteppedDown(core.term, why))
        self._become_follower(core.term, None)
