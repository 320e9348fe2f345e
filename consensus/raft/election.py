"""Leader election: timers, pre-vote, voting and leader stickiness.

After an election timeout, a follower first runs a pre-vote (§9.6), and raises its term only if it could win. A replica
that recently heard from the leader ignores vote requests (CheckQuorum, §6.2), so that a badly connected replica cannot
depose the leader. The exceptions are a leadership transfer, and a connection closed by the leader's kernel, which is
stronger evidence of a crash than a timeout.

A follower that acks a read round also promises, for `promise_s`, to support no election except a leadership transfer.
The leader's read lease depends on this (see `consensus.raft.reads`). A restarted replica waits for the same time,
because it may have made that promise before the restart.

The main node of two voters campaigns without the other one once that has been silent for `absent_after_s`; see
`consensus.raft.solo`.

Source: thesis §3.4, §3.6, §9.6; Howard & Abraham, "Raft does not guarantee liveness in the face of network faults"
(2020), for why pre-vote and CheckQuorum are only correct together.
"""

from __future__ import annotations

from math import inf

from consensus.raft import quorum, solo
from consensus.raft.core import Core
from consensus.raft.messages import Configuration, PreVoteReply, PreVoteRequest, VoteReply, VoteRequest
from consensus.raft.outputs import RaftRole
from consensus.raft.quorum import VoteResult
from mesh.levels import GATE
from mesh.names import NodeId

RELUCTANT_TIMEOUTS = 3
"""Election timeouts skipped by a replica that prefers not to lead.

It campaigns after that, because it may have the only log that can win, or no voter may want to lead.
"""


class Election:
    """A non-leader's election timers, its vote count as a candidate, and its answers to vote requests.

    Args:
        core: The replica's shared state.
        may_vote: False if the replica's log store is new. It has lost its earlier votes, so it neither votes nor
            campaigns until it is re-admitted.
    """

    def __init__(self, core: Core, *, may_vote: bool) -> None:
        self._core = core
        self.may_vote = may_vote
        self.is_reluctant = False
        self._skipped = 0  # timeouts since a leader was last heard
        self.deadline = inf
        self.early_deadline = inf
        self._leader_heard_at = -inf
        self._leader_link_closed = False
        self._votes: dict[NodeId, bool] = {}
        self._round_heard = (0, 0)  # (term, read round)
        self.promised_until = core.now + core.config.promise_s
        """Until this time the replica does not vote or campaign, because the leader may hold a read lease."""
        self.alone_at = core.now + core.absent_after_s
        """From this time a main node campaigns without the other voter."""
        self.is_solo = False
        """Whether the latest campaign is such a one."""
        self.reset_timer()

    def next_deadline(self) -> float:
        return min(self.deadline, self.early_deadline)

    # --- timers -----------------------------------------------------------------------------------------------

    def reset_timer(self) -> None:
        """Restart the election timer with a new random timeout."""
        core = self._core
        self.deadline = core.now + core.rng.uniform(core.election_min_s, core.election_max_s)
        self.early_deadline = inf

    def hear_leader(self) -> None:
        """Record a message from the current leader and reset the election timer. A granted pre-vote does not count."""
        self._leader_heard_at = self._core.now
        self._leader_link_closed = False
        self._skipped = 0
        self.alone_at = self._core.now + self._core.absent_after_s
        self.reset_timer()

    def hear_round(self, round_number: int) -> None:
        """Promise not to vote for a short time if a heartbeat starts a new ReadIndex round.

        The leader's read lease relies on this promise. An idle leader repeats its last round number, which does not
        renew the promise.
        """
        if round_number > 0 and self._round_heard != (self._core.term, round_number):
            self._round_heard = self._core.term, round_number
            self.promised_until = self._core.now + self._core.config.promise_s

    @property
    def has_promised(self) -> bool:
        return self._core.now < self.promised_until

    def leader_link_closed(self) -> None:
        """Schedule an early election, because the leader's kernel closed the connection and it has probably crashed.

        A short random delay lets one follower go first. A split vote would cost a full election timeout.
        """
        core = self._core
        self._leader_link_closed = True
        begins_at = max(core.now, self.promised_until)
        self.early_deadline = min(self.early_deadline, begins_at + core.rng.uniform(0, core.heartbeat_s / 2))

    def ignores_votes(self) -> bool:
        """Return whether to ignore vote requests, because this replica leads or recently heard from a leader."""
        core = self._core
        if core.is_leader or self.has_promised:
            return True
        if core.leader is None or self._leader_link_closed:
            return False
        return core.now - self._leader_heard_at < core.election_min_s

    # --- campaigning --------------------------------------------------------------------------------------------

    def may_campaign(self) -> bool:
        return self.may_vote and self._core.members.may_campaign(self._core.me)

    def skips_timeout(self) -> bool:
        """Count an election timeout, and return whether to skip campaigning so that another voter wins.

        A replica that should not lead, because its disk is full, skips a limited number of timeouts.
        """
        if not self.is_reluctant or self._core.members.current.all_voters() == (self._core.me,):
            return False
        self._skipped += 1
        return self._skipped <= RELUCTANT_TIMEOUTS

    def note_elected(self) -> None:
        """Handle an election win: reset the count of campaigns that this replica skipped because its disk was full."""
        self._skipped = 0

    def _electorate(self) -> Configuration:
        current = self._core.members.current
        return solo.without_second(current, self._core.me) if self.is_solo else current

    def start_pre_vote(self) -> VoteResult:
        """Become a pre-candidate and request pre-votes. This clears the known leader, but keeps the term and vote."""
        core = self._core
        core.role = RaftRole.PRE_CANDIDATE
        core.leader = None
        self.reset_timer()
        self._votes = {core.me: True}
        current = core.members.current
        is_due = solo.is_main(current, core.me) and core.now >= self.alone_at
        # After a crash, the entry that raised the level may not be known to be committed yet.
        self.is_solo = (is_due or solo.has_solo_terms(current)) and GATE.allows(solo.MAIN_NODE_LEVEL)
        request = PreVoteRequest(core.term + 1, core.log.last_index, core.log.last_term)
        for voter in self._electorate().all_voters():
            if voter != core.me:
                core.send(voter, request)
        return quorum.vote_result(self._electorate(), self._votes)

    def start_vote(self, *, transfer: bool) -> None:
        """Raise the term and request votes. The requests and the self-vote wait until the new term is durable."""
        core = self._core
        core.role = RaftRole.CANDIDATE
        core.leader = None
        self.is_solo = self.is_solo and not transfer
        step = core.rng.randint(1, solo.TERM_STEP_MAX) if self.is_solo else 1
        core.enter_term(core.term + step, core.me)
        self.reset_timer()
        self._votes = {}
        request = VoteRequest(core.log.last_index, core.log.last_term, transfer)
        for voter in self._electorate().all_voters():
            if voter != core.me:
                core.send_after_persist(voter, request)

    def count_own_vote(self) -> VoteResult:
        """Count this candidate's vote for itself, once its term and vote are durable."""
        return self._count(self._core.me, granted=True)

    def receive_pre_vote_reply(self, sender: NodeId, reply: PreVoteReply) -> VoteResult:
        if self._core.role is not RaftRole.PRE_CANDIDATE or reply.for_term != self._core.term + 1:
            return VoteResult.PENDING
        return self._count(sender, granted=reply.granted)

    def receive_vote_reply(self, sender: NodeId, reply: VoteReply) -> VoteResult:
        return self._count(sender, granted=reply.granted)

    def _count(self, voter: NodeId, *, granted: bool) -> VoteResult:
        self._votes.setdefault(voter, granted)
        return quorum.vote_result(self._electorate(), self._votes)

    # --- voting -----------------------------------------------------------------------------------------------

    def answer_pre_vote(self, sender: NodeId, request: PreVoteRequest) -> None:
        """Answer a pre-vote request without changing the term, vote or election timeout.

        Learners answer too, because they may have been promoted without knowing it. The request is ignored while a
        leader is active. Otherwise even a rejection is sent, so that a stale candidate learns the current term.
        """
        core = self._core
        if (request.last_term, request.last_index) > (core.log.last_term, core.log.last_index):
            self.alone_at = core.now + core.absent_after_s  # the sender may have entries that this log has lost
        if self.ignores_votes():
            return
        granted = (
            self._may_grant()
            and request.for_term > core.term
            and core.log.is_up_to_date(request.last_index, request.last_term)
        )
        core.send(sender, PreVoteReply(request.for_term, granted))
        if granted and self.early_deadline != inf:
            # Delay the early election, so that this candidate can go first. The regular timer keeps running.
            self.early_deadline = core.now + core.rng.uniform(core.heartbeat_s / 2, core.heartbeat_s)

    def _may_grant(self) -> bool:
        """Check the right to vote. A main node that is alone votes for no other, whose log may be of another branch."""
        current = self._core.members.current
        return self.may_vote and not (current.solo is not None and current.is_voter(self._core.me))

    def answer_vote(self, sender: NodeId, request: VoteRequest) -> None:
        """Grant at most one vote per term, to an up-to-date candidate, and send it once durable (thesis §3.6.1)."""
        core = self._core
        granted = (
            self._may_grant()
            and (request.transfer or not self.has_promised)
            and core.vote in (None, sender)
            and (core.leader is None or core.leader == sender)
            and core.log.is_up_to_date(request.last_index, request.last_term)
        )
        if not granted:
            core.send(sender, VoteReply(granted=False))
            return
        core.vote = sender
        core.role = RaftRole.FOLLOWER  # a pre-candidate that votes for another node abandons its own campaign
        self.reset_timer()
        core.send_after_persist(sender, VoteReply(granted=True))
