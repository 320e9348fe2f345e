"""Linearizable reads with ReadIndex: one round of heartbeats confirms leadership for all waiting reads (thesis §6.4).

A read needs an index that covers every write completed before it. The leader notes its commit index, then confirms with
a heartbeat round, started after the read arrived, that no other leader can have committed more.

A follower that acks a round also promises not to vote for a short time (see `consensus.raft.election`). This gives the
leader a *lease*, during which it serves reads locally (§6.4.1, and docs/design/consensus.md). A follower that forwards
a read thereby confirms the leader too. If the two form a quorum, as in a group of three, that read needs no round.

Rounds have their own increasing numbers; acks are never matched against a caller's token or a follower's request id.
Otherwise a late ack for an earlier request could confirm a retried one (etcd-io/raft PR 397).
"""

from __future__ import annotations

from math import inf

from consensus.raft import quorum
from consensus.raft.core import Core
from consensus.raft.messages import Configuration, ReadReply, ReadRequest, ReplicaMark
from consensus.raft.outputs import ReadReady, ReadRefused
from mesh.dataclass import dataclass
from mesh.names import NodeId

REFUSED = -1
"""The value of `ReadReply.index` that means that the read was refused."""


@dataclass(frozen=True, slots=True)
class _Read:
    """A linearizable read that waits at the leader, requested by a local caller or forwarded by another replica."""

    token: int
    requester: ReplicaMark | None
    is_confirmed: bool = False  # the requester and the leader form a quorum, so no round is needed


class Reads:
    """One replica's pending linearizable reads, waiting for a quorum, the leader's reply, or the local apply."""

    def __init__(self, core: Core) -> None:
        self._core = core
        # Leader only:
        self._waiting: list[_Read] = []  # for the next round
        self._in_round: list[_Read] = []
        self._round_index = 0
        self.round = 0
        self._round_at = -inf
        self._acknowledged: dict[NodeId, int] = {}
        self._promised: dict[NodeId, float] = {}  # start time of the newest round that each replica acked
        self._lease: tuple[Configuration, float] | None = None  # cached lease expiry, and the configuration used for it
        # Any role:
        # Request ids start at random. A replica that rejoins the group within one boot gets a new `Reads`, which must
        # not accept late replies meant for the old one.
        self._number = core.rng.getrandbits(48)
        self._forwarded: dict[int, tuple[int, float]] = {}  # number → token, deadline
        self._to_apply: list[tuple[int, int]] = []  # index, token

    def __len__(self) -> int:
        return len(self._waiting) + len(self._in_round) + len(self._forwarded) + len(self._to_apply)

    def next_deadline(self) -> float:
        return min([deadline for _, deadline in self._forwarded.values()]) if self._forwarded else inf

    @property
    def is_confirming(self) -> bool:
        """Whether a heartbeat round is confirming leadership for pending reads, so heartbeats must request replies."""
        return bool(self._in_round)

    @property
    def has_next(self) -> bool:
        """Whether to start a ReadIndex heartbeat round: reads are waiting and no round is in progress."""
        return bool(self._waiting) and not self._in_round

    # --- requests -----------------------------------------------------------------------------------------------

    def request(self, token: int) -> None:
        """Start a linearizable read for a local caller. A later output has its `ReadReady` or `ReadRefused`."""
        core = self._core
        if len(self) >= core.config.reads_max:
            self._refuse(token, "too many reads are waiting")
        elif core.is_leader:
            self._waiting.append(_Read(token, None))
        elif core.leader is None:
            self._refuse(token, "no leader is known")
        else:
            self._number += 1
            self._forwarded[self._number] = (token, core.now + 2 * core.election_max_s)
            core.send(core.leader, ReadRequest(self._number))

    def receive_request(self, requester: ReplicaMark, request: ReadRequest, *, is_vote: bool) -> None:
        """Handle a ReadIndex request forwarded by another replica.

        Args:
            is_vote: The requester's log id matches the cluster state, so its request helps to confirm leadership.
        """
        core = self._core
        if not core.is_leader or len(self) >= core.config.reads_max:
            self._answer(_Read(request.number, requester), REFUSED)
        else:
            is_confirmed = is_vote and quorum.is_quorum(core.members.current, (core.me, requester.node_id))
            self._waiting.append(_Read(request.number, requester, is_confirmed))

    def receive_reply(self, reply: ReadReply) -> None:
        """Handle the leader's ReadIndex reply, ignoring one that is meant for an earlier boot of this node."""
        if reply.boot_nonce != self._core.mark.boot_nonce or reply.number not in self._forwarded:
            return
        token, _ = self._forwarded.pop(reply.number)
        if reply.index == REFUSED:
            self._refuse(token, "the leader could not confirm its leadership")
        else:
            self._ready_at(token, reply.index)

    # --- leading ----------------------------------------------------------------------------------------------

    def start_round(self, *, ready: bool) -> bool:
        """Start a heartbeat round for all waiting reads, if none is in progress and this term's no-op is committed.

        Returns:
            Whether the caller must broadcast heartbeats with the new round number.
        """
        if not ready or not self._waiting:
            return False
        self._answer_confirmed()
        if self._in_round or not self._waiting:
            return False
        self._in_round, self._waiting = self._waiting, []
        self._round_index = self._core.log.commit
        self._round_at = self._promised[self._core.me] = self._core.now
        self._lease = None
        self.round += 1
        self.check_round()
        return bool(self._in_round)

    def _answer_confirmed(self) -> None:
        waiting, self._waiting = self._waiting, []
        for read in waiting:
            if read.is_confirmed:
                self._answer(read, self._core.log.commit)
            else:
                self._waiting.append(read)

    def acknowledge(self, sender: NodeId, round_number: int) -> None:
        """Record a follower's ack of a read round, which confirms leadership after that round's reads arrived."""
        if round_number > self.round:
            return  # this round was never started: from an earlier leadership or a buggy peer
        if round_number > self._acknowledged.get(sender, 0):
            self._acknowledged[sender] = round_number
            if round_number == self.round:
                self._promised[sender] = self._round_at
                self._lease = None
            self.check_round()

    def check_round(self) -> None:
        """Complete the read round if a quorum has acked it. Also called when a new configuration changes the quorum."""
        if not self._in_round:
            return
        heard = [node_id for node_id, number in self._acknowledged.items() if number >= self.round]
        if not quorum.is_quorum(self._core.members.current, [*heard, self._core.me]):
            return
        finished, self._in_round = self._in_round, []
        for read in finished:
            self._answer(read, self._round_index)

    def lease_until(self) -> float:
        """Return the read lease's expiry, before which no other leader can be elected, or -inf without a lease.

        Only acks from voters of the current configuration count.
        """
        members = self._core.members.current
        if self._lease is None or self._lease[0] is not members:
            heard_at = quorum.quorum_time(members, lambda voter: self._promised.get(voter, -inf))
            self._lease = members, heard_at + self._core.config.lease_s
        return self._lease[1]

    def stop_leading(self) -> None:
        """Refuse unconfirmed reads and drop the read lease on step-down. ReadIndex round numbers are never reused."""
        for read in [*self._in_round, *self._waiting]:
            self._answer(read, REFUSED)
        self._in_round = []
        self._waiting = []
        self._core.read_at.clear()
        self._acknowledged = {}
        self._promised = {}
        self._lease = None
        self._round_at = -inf

    def leader_changed(self) -> None:
        """Refuse the reads forwarded to the previous leader, which may never reply."""
        for token, _ in self._forwarded.values():
            self._refuse(token, "the leader changed")
        self._forwarded = {}

    # --- answering --------------------------------------------------------------------------------------------

    def applied_to(self, index: int) -> bool:
        """Complete the reads that waited for entries up to `index` to be applied, and return whether there were any."""
        if not self._to_apply:
            return False
        ready = [(at, token) for at, token in self._to_apply if at <= index]
        if ready:
            self._to_apply = [(at, token) for at, token in self._to_apply if at > index]
            self._core.answers.extend(ReadReady(token, index) for _, token in ready)
        return bool(ready)

    def tick(self) -> None:
        late = [number for number, (_, deadline) in self._forwarded.items() if deadline <= self._core.now]
        for number in late:
            token, _ = self._forwarded.pop(number)
            self._refuse(token, "the leader did not answer in time")

    def _answer(self, read: _Read, index: int) -> None:
        if read.requester is not None:
            self._core.send(read.requester.node_id, ReadReply(read.token, read.requester.boot_nonce, index))
            if index != REFUSED:
                self._core.read_at[read.requester.node_id] = index
        elif index == REFUSED:
            self._refuse(read.token, "leadership ended")
        else:
            self._ready_at(read.token, index)

    def _ready_at(self, token: int, index: int) -> None:
        if self._core.log.applied >= index:
            self._core.answers.append(ReadReady(token, self._core.log.applied))
        else:
            self._to_apply.append((index, token))

    def _refuse(self, token: int, reason: str) -> None:
        self._core.answers.append(ReadRefused(token, reason))
