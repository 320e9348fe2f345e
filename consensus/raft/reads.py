"""Linearizable reads: one round of heartbeats proves for all that wait that the leader still leads (thesis §6.4).

A read asks for an index that is at least as new as any write finished before it. The leader takes its commit index,
then shows by a heartbeat round, begun after the read came, that no other leader can have committed more.
A round proves more than its own moment: whoever answers it promises to help nobody else for a while (`election`). Until
then the leader has a *lease*: its own state has all that was ever acknowledged (§6.4.1, and docs/design/consensus.md).
Who forwards a read says with it that he takes us for the leader: where the two are a quorum, as in a group of three,
that read needs no round.

Rounds have their own numbers, which only grow; a caller's token or a forwarder's number is never compared with what
followers acknowledge. Else a late acknowledgement of an earlier question would answer a repeated one (etcd-io/raft PR
397).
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
"""The index of a `ReadReply` that says no."""


@dataclass(frozen=True, slots=True)
class _Read:
    """Who asked: this replica's own caller by token, or another replica by its number."""

    token: int
    asker: ReplicaMark | None
    is_proved: bool = False  # by its asker's own word


class Reads:
    """All reads at one replica: those that the leader has to prove, and those that wait here for an answer."""

    def __init__(self, core: Core) -> None:
        self._core = core
        # Leading:
        self._waiting: list[_Read] = []  # for the next round
        self._in_round: list[_Read] = []
        self._round_index = 0
        self.round = 0
        self._round_at = -inf
        self._acknowledged: dict[NodeId, int] = {}
        self._promised: dict[NodeId, float] = {}  # when the newest round began that each has answered
        self._lease: tuple[Configuration, float] | None = None  # what follows from that, and under whom
        # Anywhere:
        # A replica that left the group and came back within one start is another `Reads`: it must not take a late
        # answer to its predecessor's question for its own.
        self._number = core.rng.getrandbits(48)
        self._forwarded: dict[int, tuple[int, float]] = {}  # number → token, deadline
        self._to_apply: list[tuple[int, int]] = []  # index, token

    def __len__(self) -> int:
        return len(self._waiting) + len(self._in_round) + len(self._forwarded) + len(self._to_apply)

    def next_deadline(self) -> float:
        return min([deadline for _, deadline in self._forwarded.values()]) if self._forwarded else inf

    @property
    def is_proving(self) -> bool:
        """Whether a round is under way, so that every answer counts."""
        return bool(self._in_round)

    @property
    def has_next(self) -> bool:
        """Whether a round has to begin: the one before it is over."""
        return bool(self._waiting) and not self._in_round

    # --- asking -----------------------------------------------------------------------------------------------

    def ask(self, token: int) -> None:
        """A caller here wants to read; answered by `ReadReady` or `ReadRefused` in some later output."""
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

    def receive_request(self, asker: ReplicaMark, request: ReadRequest, *, is_vote: bool) -> None:
        """Another replica forwards a read.

        Args:
            is_vote: It remembers what it promised, so that its word counts beside others'.
        """
        core = self._core
        if not core.is_leader or len(self) >= core.config.reads_max:
            self._answer(_Read(request.number, asker), REFUSED)
        else:
            is_proved = is_vote and quorum.is_quorum(core.members.current, (core.me, asker.node_id))
            self._waiting.append(_Read(request.number, asker, is_proved))

    def receive_reply(self, reply: ReadReply) -> None:
        """The leader's answer; one for an earlier start of this node is for nobody."""
        if reply.boot_nonce != self._core.mark.boot_nonce or reply.number not in self._forwarded:
            return
        token, _ = self._forwarded.pop(reply.number)
        if reply.index == REFUSED:
            self._refuse(token, "the leader could not confirm its leadership")
        else:
            self._ready_at(token, reply.index)

    # --- leading ----------------------------------------------------------------------------------------------

    def start_round(self, *, ready: bool) -> bool:
        """Begin a round for all that wait, if none is under way and this term's no-op is committed.

        Returns:
            Whether heartbeats with the new number have to go out.
        """
        if not ready or not self._waiting:
            return False
        self._answer_proved()
        if self._in_round or not self._waiting:
            return False
        self._in_round, self._waiting = self._waiting, []
        self._round_index = self._core.log.commit
        self._round_at = self._promised[self._core.me] = self._core.now
        self._lease = None
        self.round += 1
        self.check_round()
        return bool(self._in_round)

    def _answer_proved(self) -> None:
        waiting, self._waiting = self._waiting, []
        for read in waiting:
            if read.is_proved:
                self._answer(read, self._core.log.commit)
            else:
                self._waiting.append(read)

    def acknowledge(self, sender: NodeId, round_number: int) -> None:
        """A follower heard this round, hence it still took us for the leader after the round's reads had come."""
        if round_number > self.round:
            return  # of an earlier leadership's making or a broken peer's: nobody asked
        if round_number > self._acknowledged.get(sender, 0):
            self._acknowledged[sender] = round_number
            if round_number == self.round:
                self._promised[sender] = self._round_at
                self._lease = None
            self.check_round()

    def check_round(self) -> None:
        """Finish the round if a quorum has heard it. Also called when the configuration changes, which may make the
        answers that are there enough."""
        if not self._in_round:
            return
        heard = [node_id for node_id, number in self._acknowledged.items() if number >= self.round]
        if not quorum.is_quorum(self._core.members.current, [*heard, self._core.me]):
            return
        finished, self._in_round = self._in_round, []
        for read in finished:
            self._answer(read, self._round_index)

    def lease_until(self) -> float:
        """Until then no quorum can have elected anybody else; -inf: none has promised anything.

        By the configuration that acts now: what those have promised who decided before it counts for nothing.
        """
        members = self._core.members.current
        if self._lease is None or self._lease[0] is not members:
            heard_at = quorum.quorum_time(members, lambda voter: self._promised.get(voter, -inf))
            self._lease = members, heard_at + self._core.config.lease_s
        return self._lease[1]

    def stop_leading(self) -> None:
        """Nothing can be proved any more. Round numbers go on: none is used twice in this replica's life."""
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
        """Whoever was asked may never answer."""
        for token, _ in self._forwarded.values():
            self._refuse(token, "the leader changed")
        self._forwarded = {}

    # --- answering --------------------------------------------------------------------------------------------

    def applied_to(self, index: int) -> bool:
        """The state machine here got this far; returns whether that answers any."""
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
        if read.asker is not None:
            self._core.send(read.asker.node_id, ReadReply(read.token, read.asker.boot_nonce, index))
            if index != REFUSED:
                self._core.read_at[read.asker.node_id] = index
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
