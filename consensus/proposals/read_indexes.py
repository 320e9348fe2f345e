"""Linearizable reads from any node: up to where a copy must be applied to be as new as any finished write."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence
from math import inf

import trio

from consensus.ledger.ledger_entries import LEDGER
from consensus.ledger.ledger_state import LedgerState
from consensus.raft.outputs import ReadReady
from consensus.replica.group import Group
from consensus.replica.group_effects import GroupOutput, Mode
from consensus.replica.transport import Answering, Asking
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, NoQuorumError
from mesh.link.mux_events import ANSWERING_S
from mesh.loop.future import Waiting
from mesh.names import NodeId, Role
from mesh.rpc.server import Caller, Lane, Method, Shape

GIVEN_UP = -1
"""In place of an index: who was to ask for others has left, and one of them asks at once."""

ASK_S = 2.0
"""How long one node is waited for before the next one is asked: a leader proves that it leads in milliseconds."""


PROMISING = 8
"""The feature level from which on all voters keep promises to their leader (`raft.election`), so that leases count."""

RENEWED_S = 0.06
"""With so much left of a lease the next one is asked for, and nobody waits: it is there within some milliseconds."""

RENEW_EVERY_S = 0.02


@LEDGER.message("read.request")
@dataclass(frozen=True, slots=True)
class ReadIndexRequest:
    """Up to which index must a copy have applied, to be as new as any write that is finished by now?"""


@LEDGER.message("read.answer")
@dataclass(frozen=True, slots=True)
class ReadIndexAnswer:
    index: int


READ_INDEX = Method(
    "ledger.read-index", ReadIndexRequest, ReadIndexAnswer, LEDGER, Role.TRUSTED, Lane.CONTROL, Shape.UNARY, early=True
)


class ReadIndexes:
    """Asks the leader, by Raft's own means where this node is a replica, else through one that is.

    Args:
        group: Whose.
        peers: How others are asked.
        server: Where the method is registered.
        sources: Whom an observer asks while it knows no leader.
        wake: Has the host look at the group.
    """

    def __init__(
        self,
        group: Group,
        peers: Asking,
        server: Answering,
        *,
        sources: Callable[[], Sequence[NodeId]],
        wake: Callable[[], None],
    ) -> None:
        self._group = group
        self._peers = peers
        self._sources = sources
        self._wake = wake
        self._tokens = itertools.count(1)
        self._reads: dict[int, Waiting[int | None]] = {}
        self._under_way: Waiting[int | None] | None = None  # the question that Raft has
        self._next: Waiting[int | None] | None = None
        self._out_of_reach: NodeId | None = None  # the leader that did not answer, the last time
        self._newest_until = -inf
        self._renew_at = -inf
        self.on_lease: Callable[[float], None] = lambda until: None
        """Is told until when reads here need not ask (`Raft.newest_until`), before others can hear why that changed."""
        server.register(READ_INDEX, self._serve)

    async def ask(self, deadline: float) -> int | None:
        """The index; None if nobody can say now."""
        if self._group.mode is Mode.REPLICA and not self._group.is_hearsay:
            return await self._ask_raft()
        for target in self._whom_to_ask():
            until = min(deadline, trio.current_time() + ASK_S)
            try:
                answer = await self._peers.call(target, READ_INDEX, ReadIndexRequest(), deadline=until)
            except FreecloudError:
                if target == self._group.leader:
                    self._out_of_reach = target
                continue  # it does not know either; the next one may
            return answer.index
        return None

    def _whom_to_ask(self) -> Sequence[NodeId]:
        """The leader; where nothing passes between it and this node, those whose Raft may know."""
        leader = self._group.leader
        others = [each for each in self._sources() if each != leader]
        if self._group.mode is Mode.OBSERVER:  # its links may all be with others that have no Raft to ask
            others += [each for each in self._group.configuration.all_voters() if each not in (leader, *others)]
        others.sort(key=lambda each: self._peers.silent_s(each) >= ANSWERING_S)
        if leader is None or self._group.is_hearsay:
            return others
        if self._out_of_reach == leader and self._peers.silent_s(leader) >= ANSWERING_S:
            return [*others, leader]
        return [leader, *others]

    def tell_lease(self) -> None:
        """Something is about to leave this node: perhaps that another one may lead, or what is not applied here yet."""
        if (until := self._group.newest_until) != self._newest_until:
            self._newest_until = until
            self.on_lease(until)

    def is_newest(self, state: LedgerState) -> bool:
        """Whether the ledger's copy has all that was acknowledged anywhere, and nobody need be asked."""
        return state.mesh is not None and state.mesh.feature_level >= PROMISING and state.is_whole and self.is_leased()

    def is_leased(self) -> bool:
        """A lease is renewed for as long as somebody wants to know (docs/design/consensus.md)."""
        now = trio.current_time()
        left_s = self._newest_until - now
        if 0 < left_s < RENEWED_S and now >= self._renew_at:
            self._renew_at = now + RENEW_EVERY_S
            self._group.read(now, next(self._tokens))  # its answer is for nobody
            self._wake()
        return left_s > 0

    def take_output(self, output: GroupOutput) -> None:
        """Raft has answered some reads."""
        for read in output.reads:
            if read.token in self._reads:
                self._reads[read.token].give(read.index if isinstance(read, ReadReady) else None)

    async def _ask_raft(self) -> int | None:
        """While a question is under way, all who come share the next one: the answer to this one may be too old."""
        while self._next is not None:
            if (shared := await self._next.wait()) != GIVEN_UP:
                return shared
        answer = self._next = Waiting[int | None]()
        try:
            if self._under_way is not None:
                await self._under_way.wait()
            self._next, self._under_way = None, answer
            index = await self._ask_raft_now()
            answer.give(index)
            return index
        finally:
            answer.give(GIVEN_UP)
            if self._next is answer:
                self._next = None
            if self._under_way is answer:
                self._under_way = None

    async def _ask_raft_now(self) -> int | None:
        token = next(self._tokens)
        waiting = self._reads[token] = Waiting[int | None]()
        try:
            self._group.read(trio.current_time(), token)
            self._wake()
            return await waiting.wait()
        finally:
            del self._reads[token]

    async def _serve(self, caller: Caller, request: ReadIndexRequest) -> ReadIndexAnswer:
        index = None
        with trio.move_on_at(caller.deadline):
            index = await self._ask_raft() if self._group.mode is Mode.REPLICA else None
        if index is None:
            raise NoQuorumError("this node cannot reach a confirmed leader")
        self._group.tell_soon(None)
        self._wake()  # that may have brought its deadline forward
        return ReadIndexAnswer(index)
