"""Direct reads: linearizable reads in one round trip on any node, without a lease.

With ReadIndex, a node asks the leader, which then asks a quorum. Here the reading node asks both at once: the leader
for its commit index, and other voters for their terms. If a quorum is still in the leader's term after the read began,
no later leader had been elected by then, so that index covers every write that completed before the read.

Rounds overlap and have increasing numbers. A reply confirms its own round and all earlier ones, never a later one.
A read that cannot be confirmed this way is refused, and the caller falls back to ReadIndex.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from consensus.raft.messages import Body, Envelope, IndexReply, LogEntry, ReadProbe, TermReply, size_of
from consensus.raft.outputs import Outgoing, ReadReady, ReadRefused
from consensus.raft.raft import Raft
from consensus.replica.group_core import GroupCore
from mesh.dataclass import dataclass
from mesh.machine import NO_DEADLINE
from mesh.names import NodeId

RACE_EVERY_S = 1.0
"""How often all voters are probed. In between, only those that were needed for the quorum are."""

LATE_S = 0.02
"""A round is repeated with all voters once it has taken twice as long as the previous one, plus this."""

CARRIED_ENTRIES_MAX = 64
CARRIED_BYTES_MAX = 64 * 1024
"""Limits of the entries in one reply to an observer. One that lacks more pulls them as usual."""

OBSERVERS_MAX = 1024


@dataclass(slots=True)
class _Round:
    number: int
    began_at: float
    tokens: list[int]
    reply: IndexReply | None = None  # the leader's first reply to this round or a later one
    term: int = 0  # of that reply


class DirectReads:
    """One node's pending direct reads, and its replies to those of other nodes. On an observer, `raft` is None."""

    def __init__(self, core: GroupCore) -> None:
        self._core = core
        self._number = int.from_bytes(core.mark.boot_nonce[:6], "big")  # so that no reply to another boot matches
        self._queued: list[int] = []  # tokens for the next round
        self._rounds: deque[_Round] = deque()
        self._confirmed: deque[tuple[int, _Round]] = deque()  # waiting for this index to be applied
        self._pending = 0
        self._terms: dict[NodeId, tuple[int, int, bytes]] = {}  # each voter's latest round, term and boot nonce
        self._epoch_and_leader: tuple[int, NodeId | None] = (0, None)  # the epoch and leader of all pending rounds
        self._works = False  # whether the last round under this leader succeeded
        self._nearest: list[NodeId] = []
        self._race_at = self._took_s = 0.0
        self._repeated = 0  # the number of the last round that repeated a late one
        self._carried: dict[NodeId, int] = {}  # the last index that was sent to each observer

    def request(self, token: int) -> None:
        """Start a read. A later output has its `ReadReady` or `ReadRefused`."""
        self._pending += 1
        if self._pending > self._core.config.raft.reads_max:
            self._refuse([token], "too many reads are waiting")
        else:
            self._queued.append(token)

    def next_deadline(self) -> float:
        return min(self._expires_at(), self._late_at()) if self._rounds or self._confirmed else NO_DEADLINE

    def _expires_at(self) -> float:
        oldest = self._confirmed[0][1] if self._confirmed else self._rounds[0]
        return oldest.began_at + self._core.config.raft.election_max_s

    def _late_at(self) -> float:
        if not (self._works and self._rounds) or self._rounds[0].number <= self._repeated:
            return NO_DEADLINE
        return self._rounds[0].began_at + 2 * self._took_s + LATE_S

    def tick(self, raft: Raft | None) -> None:
        """Repeat a late round with all voters, and refuse the reads that have waited for an election timeout."""
        if self._core.now < self.next_deadline():
            return
        if self._core.now >= self._expires_at():
            self._refuse_all("the read was not confirmed in time")
        else:
            self._begin_round(raft, [], is_race=True)
            self._repeated = self._number

    def advance(self, raft: Raft | None) -> None:
        """Start one round for all new reads, and complete those whose index is confirmed and applied."""
        if not (self._pending or self._rounds):
            return
        core = self._core
        if (epoch_and_leader := (core.log.epoch, core.leader)) != self._epoch_and_leader:
            self._refuse_all("the leader changed")
            self._epoch_and_leader = epoch_and_leader
        if self._queued:
            self._start(raft)
        self._confirm()
        while self._confirmed and self._confirmed[0][0] <= core.machine.applied:
            tokens = self._confirmed.popleft()[1].tokens
            self._pending -= len(tokens)
            core.reads += [ReadReady(token, core.machine.applied) for token in tokens]

    def _start(self, raft: Raft | None) -> None:
        """Start a round. Until one has succeeded no read waits for it, because this node may not reach a quorum."""
        tokens, self._queued = self._queued, []
        if self._works:
            self._begin_round(raft, tokens, is_race=bool(self._nearest) and self._core.now >= self._race_at)
            return
        self._refuse(tokens, "no quorum has answered this node yet")
        if not self._rounds:
            self._begin_round(raft, [], is_race=True)

    def _begin_round(self, raft: Raft | None, tokens: list[int], *, is_race: bool) -> None:
        core, leader = self._core, self._epoch_and_leader[1]
        if leader is None:
            return
        self._number += 1
        self._rounds.append(_Round(self._number, core.now, tokens))
        if is_race:
            self._race_at = core.now + RACE_EVERY_S
        voters = core.log.mirror.latest_configuration.all_voters() if is_race else self._nearest
        probe = ReadProbe(self._number, core.machine.applied)
        envelope = self._envelope(raft, probe)
        core.send += [Outgoing(to, envelope) for to in dict.fromkeys((leader, *voters)) if to != core.me]
        if raft is not None:
            self._handle_reply(core.me, raft.term, core.mark.boot_nonce, self._reply(raft, core.me, probe))

    def _confirm(self) -> None:
        """Confirm the rounds in which a quorum of the voters that the leader vouches for were in the leader's term."""
        while self._rounds and (reply := (first := self._rounds[0]).reply) is not None:
            agreeing = [
                voter
                for voter, (number, term, boot) in self._terms.items()
                if number >= first.number and term == first.term and boot in reply.boots
            ]
            if len(agreeing) < reply.quorum:
                return
            self._rounds.popleft()
            if first.tokens:
                self._confirmed.append((reply.index, first))
            others = [voter for voter in agreeing if voter not in (self._core.me, self._epoch_and_leader[1])]
            self._nearest = others[: max(0, len(others) - (len(agreeing) - reply.quorum))]
            self._works, self._took_s = True, self._core.now - first.began_at

    def _refuse_all(self, why: str) -> None:
        for each in (*(each for _, each in self._confirmed), *self._rounds):
            self._refuse(each.tokens, why)
        self._confirmed.clear()
        self._rounds.clear()
        self._terms.clear()
        self._works = False

    def _refuse(self, tokens: Iterable[int], why: str) -> None:
        for token in tokens:
            self._pending -= 1
            self._core.reads.append(ReadRefused(token, why))

    # --- messages ---------------------------------------------------------------------------------------------

    def receive(self, raft: Raft | None, envelope: Envelope) -> None:
        """Answer a probe or count a reply. Neither changes this replica's term or its timers."""
        sender, body = envelope.sender, envelope.body
        if isinstance(body, TermReply | IndexReply):
            self._handle_reply(sender.node_id, envelope.term, sender.boot_nonce, body)
        elif isinstance(body, ReadProbe) and raft is not None:
            reply = self._reply(raft, sender.node_id, body)
            self._core.send.append(Outgoing(sender.node_id, self._envelope(raft, reply)))

    def _handle_reply(self, sender: NodeId, term: int, boot: bytes, reply: TermReply | IndexReply) -> None:
        if not self._rounds or not self._rounds[0].number <= reply.number <= self._number:
            return
        if sender not in self._terms or self._terms[sender][0] < reply.number:
            self._terms.pop(sender, None)  # keeps the voters in the order of their replies
            self._terms[sender] = reply.number, term, boot
        if sender != self._epoch_and_leader[1]:
            return
        if isinstance(reply, TermReply):
            self._refuse_all("the leader gave no read index")
            return
        for each in self._rounds:
            if each.reply is None and each.number <= reply.number:
                each.reply, each.term = reply, term

    def _reply(self, raft: Raft, requester: NodeId, probe: ReadProbe) -> TermReply | IndexReply:
        if (offer := raft.offer_index(self._core.now, requester)) is None:
            return TermReply(probe.number)
        is_observer = not raft.configuration.includes(requester)
        entries = self._entries_for(raft, requester, probe.applied) if is_observer else ()
        return IndexReply(probe.number, raft.commit, *offer, entries)

    def _entries_for(self, raft: Raft, observer: NodeId, applied: int) -> tuple[LogEntry, ...]:
        """Return the committed entries that an observer lacks, once each. Pulling them costs another round trip."""
        after = max(applied, self._carried.get(observer, 0))
        if after >= raft.commit:
            return ()
        entries = raft.committed_after(after) if raft.commit - after <= CARRIED_ENTRIES_MAX else ()
        if not entries or size_of(entries) > CARRIED_BYTES_MAX:
            raft.send_commit_soon(None)  # it may pull from any follower
            return ()
        if len(self._carried) >= OBSERVERS_MAX:
            self._carried.clear()
        self._carried[observer] = entries[-1].index
        return entries

    def _envelope(self, raft: Raft | None, body: Body) -> Envelope:
        core = self._core
        return Envelope(core.group, core.log.epoch, 0 if raft is None else raft.term, core.mark, body)
