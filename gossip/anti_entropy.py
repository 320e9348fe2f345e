"""Push-pull anti-entropy: two nodes compare digests of their member states and exchange the states that differ.

The initiator runs a `PushPullInitiator`, one request and one reply at a time; the responder is stateless. When both
nodes agree, which is the usual case, the exchange is one RPC with a 16-byte hash. Only members that are in both nodes'
cluster state are compared or sent.

Source: anti-entropy of "Epidemic Algorithms" (PODC'87) §1.3; push-pull of memberlist, which sends all states each time.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Sequence

from gossip.members import Members, rank
from gossip.messages import (
    GOSSIP,
    CompareAll,
    Compared,
    ComparePage,
    FactsDigest,
    FetchFacts,
    MemberFacts,
    Merged,
    PageFacts,
    PushFacts,
    PushPull,
    PushPullReply,
    Statement,
)
from gossip.presence import Presence
from gossip.record import RecordStore
from mesh.errors import ProtocolError
from mesh.names import NodeId

PAGE_DIGESTS_MAX = 500
"""Members compared in one call: 500 × 60 B stays under the 64 KiB of a control message."""

REPLY_BYTES_MAX = 40 * 1024
"""Byte budget for the member states in one push-pull message. One node record takes up to 4 KiB."""

FETCH_MAX = 64
EXCHANGE_CALLS_MAX = 256
"""RPC limit per exchange, to stop a broken peer. A full sync of 10,000 members and their records needs fewer."""


class PushPullState:
    """This node's knowledge of every member (liveness and signed metadata), in the form that push-pull exchanges."""

    def __init__(self, members: Members, records: RecordStore, presence: Presence) -> None:
        self._members = members
        self._records = records
        self._presence = presence
        self.pages_full = 0
        """Number of times that the member states to send did not fit in one message."""

    def ids(self) -> list[NodeId]:
        return sorted([member.node_id for member in self._members] + [self._members.me])

    def statement(self, node_id: NodeId) -> Statement | None:
        if node_id == self._members.me:
            return self._presence.claim
        member = self._members.get(node_id)
        return None if member is None else member.statement

    def digest(self, node_id: NodeId) -> FactsDigest:
        incarnation, weight = rank(self.statement(node_id))
        record_boot, record_version = self._records.version(node_id)
        return FactsDigest(node_id, incarnation, weight, record_boot, record_version)

    def summary(self) -> bytes:
        """Return a 16-byte hash of all member digests. Nodes with the same gossip state get the same hash."""
        total = hashlib.blake2b(digest_size=16)
        for node_id in self.ids():
            total.update(repr(self.digest(node_id)).encode())
        return total.digest()

    def facts(self, node_id: NodeId) -> MemberFacts:
        stored = self._records.get(node_id)
        return MemberFacts(node_id, self.statement(node_id), None if stored is None else stored.signed)

    def page(self, node_ids: Sequence[NodeId]) -> tuple[MemberFacts, ...]:
        """Return these members' gossip states in order, stopping when one push-pull message is full."""
        facts = take_within(REPLY_BYTES_MAX, map(self.facts, node_ids))
        self.pages_full += len(facts) < len(node_ids)
        return facts

    def newer_than(self, theirs: FactsDigest) -> MemberFacts | None:
        """Return what this node knows about a member that is newer than the peer's digest shows, or None."""
        node_id = theirs.node_id
        statement = self.statement(node_id)
        if rank(statement) <= (theirs.incarnation, theirs.weight):
            statement = None
        record = None
        stored = self._records.get(node_id)
        if stored is not None and self._records.version(node_id) > (theirs.record_boot, theirs.record_version):
            record = stored.signed
        return None if statement is None and record is None else MemberFacts(node_id, statement, record)

    def is_behind(self, theirs: FactsDigest) -> bool:
        """Return whether the peer's digest shows newer liveness or metadata for a member than this node has."""
        return rank(self.statement(theirs.node_id)) < (theirs.incarnation, theirs.weight) or (
            self._records.version(theirs.node_id) < (theirs.record_boot, theirs.record_version)
        )

    def knows(self, node_id: NodeId) -> bool:
        return node_id == self._members.me or node_id in self._members

    def handle(self, request: PushPull, merge: Callable[[MemberFacts], None]) -> PushPullReply:
        """Handle one push-pull request from a peer and return the reply."""
        match request.step:
            case CompareAll(summary=summary):
                return PushPullReply(Compared(summary == self.summary()))
            case ComparePage(digests=digests):
                return PushPullReply(self._compare(digests))
            case FetchFacts(node_ids=node_ids):
                known = [node_id for node_id in node_ids[:FETCH_MAX] if self.knows(node_id)]
                facts = self.page(known)
                return PushPullReply(PageFacts(facts[-1].node_id if facts else "", facts, ()))
            case _:
                for fact in request.step.facts:
                    merge(fact)
                return PushPullReply(Merged())

    def _compare(self, digests: tuple[FactsDigest, ...]) -> PageFacts:
        facts: list[MemberFacts] = []
        wanted: list[NodeId] = []
        through = ""
        budget_bytes = REPLY_BYTES_MAX
        for theirs in digests[:PAGE_DIGESTS_MAX]:
            if self.knows(theirs.node_id):
                newer = self.newer_than(theirs)
                size = 0 if newer is None else size_of(newer)
                if size > budget_bytes and facts:
                    self.pages_full += 1
                    break
                budget_bytes -= size
                if newer is not None:
                    facts.append(newer)
                if self.is_behind(theirs):
                    wanted.append(theirs.node_id)
            through = theirs.node_id
        return PageFacts(through, tuple(facts), tuple(wanted))


class PushPullInitiator:
    """The initiator's side of a push-pull exchange. `request` is the next request to send, or None when finished.

    Args:
        wanted: Fetch only these members' states. If empty, compare all members.
        merge: Called with each member state received.
    """

    def __init__(
        self, state: PushPullState, merge: Callable[[MemberFacts], None], *, wanted: tuple[NodeId, ...] = ()
    ) -> None:
        self._push_pull_state = state
        self._merge = merge
        self._to_fetch = list(wanted)
        self._to_push: list[NodeId] = []
        self._after: str | None = None  # the last node id compared; None before paging starts
        self._calls = 0
        self.request: PushPull | None = self._fetch() if wanted else PushPull(CompareAll(state.summary()))

    def receive(self, reply: PushPullReply) -> None:
        """Process the peer's reply to `request`, and set `request` to the next one.

        Raises:
            ProtocolError: The reply does not match the request. This ends the exchange.
        """
        sent, self.request = self.request, None
        self._calls += 1
        if sent is None or self._calls > EXCHANGE_CALLS_MAX:
            raise ProtocolError("the gossip state exchange did not finish within its message limit")
        match sent.step, reply.step:
            case CompareAll(), Compared(equal=equal):
                if equal:
                    return
                self._after = ""
            case ComparePage(digests=digests), PageFacts(through=through, facts=facts, wanted=wanted):
                offered = [digest.node_id for digest in digests]
                if through not in offered:
                    raise ProtocolError("the gossip state exchange returned members that were not requested")
                self._after = through
                for fact in facts:
                    self._merge(fact)
                self._to_push.extend(node_id for node_id in wanted if node_id in offered)
            case FetchFacts(), PageFacts(facts=facts):
                for fact in facts:
                    self._merge(fact)
                got = {fact.node_id for fact in facts}
                self._to_fetch = [node_id for node_id in self._to_fetch if node_id not in got] if got else []
            case PushFacts(), Merged():
                pass
            case _:
                raise ProtocolError(f"{type(reply.step).__name__} is not a valid reply to {type(sent.step).__name__}")
        self.request = self._next()

    def _next(self) -> PushPull | None:
        if self._to_push:
            facts = self._push_pull_state.page(self._to_push)
            del self._to_push[: len(facts)]
            return PushPull(PushFacts(facts))
        if self._to_fetch:
            return self._fetch()
        if self._after is not None:
            after = self._after
            rest = [node_id for node_id in self._push_pull_state.ids() if node_id > after][:PAGE_DIGESTS_MAX]
            if rest:
                return PushPull(ComparePage(tuple(self._push_pull_state.digest(node_id) for node_id in rest)))
        return None

    def _fetch(self) -> PushPull:
        return PushPull(FetchFacts(tuple(self._to_fetch[:FETCH_MAX])))


def size_of(facts: MemberFacts) -> int:
    """Return an upper estimate of the encoded size of one member's state, in bytes."""
    statement = 0 if facts.statement is None else len(GOSSIP.encode(facts.statement))
    record = 0 if facts.record is None else len(facts.record.record) + 128
    return 48 + statement + record


def take_within(budget_bytes: int, facts: Iterable[MemberFacts]) -> tuple[MemberFacts, ...]:
    """Return the leading member states that fit in `budget_bytes`, but at least one, so that push-pull progresses."""
    taken: list[MemberFacts] = []
    for fact in facts:
        budget_bytes -= size_of(fact)
        if budget_bytes < 0 and taken:
            break
        taken.append(fact)
    return tuple(taken)
