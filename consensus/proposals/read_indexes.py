"""Linearizable reads on any node: obtains the read index that the local state must reach before it is read."""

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
from consensus.replica.transport import RpcCaller, RpcRegistry
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, NoQuorumError
from mesh.link.mux_events import UNRESPONSIVE_S
from mesh.loop.future import OneShotFuture
from mesh.names import NodeId, Role
from mesh.rpc.server import Caller, CallType, Method, Priority

ABANDONED = -1
"""Sentinel for a shared read-index request whose owner was cancelled. One of the other waiters then repeats it."""

REQUEST_S = 2.0
"""Timeout of a read-index RPC before the next node is tried. Confirming leadership normally takes milliseconds."""


RENEWED_S = 0.06
"""A read lease is renewed in the background when this much of it is left. Renewal takes a few milliseconds."""

RENEW_EVERY_S = 0.02


@LEDGER.message("read.request")
@dataclass(frozen=True, slots=True)
class ReadIndexRequest:
    """Requests a read index: a log index that covers every write completed before this request."""


@LEDGER.message("read.answer")
@dataclass(frozen=True, slots=True)
class ReadIndexAnswer:
    index: int


READ_INDEX = Method(
    "ledger.read-index",
    ReadIndexRequest,
    ReadIndexAnswer,
    LEDGER,
    Role.TRUSTED,
    Priority.CONTROL,
    CallType.UNARY,
    early=True,
)


class ReadIndexes:
    """Obtains read indexes from the leader, through the local Raft replica or by RPC to a node that has one.

    Args:
        group: The Raft group to read from.
        peers: The RPC client.
        server: The RPC server on which the handler is registered.
        sources: Returns the nodes to try when the leader is unknown or unreachable.
        wake: Makes the host process the group's output.
    """

    def __init__(
        self,
        group: Group,
        peers: RpcCaller,
        server: RpcRegistry,
        *,
        sources: Callable[[], Sequence[NodeId]],
        wake: Callable[[], None],
    ) -> None:
        self._group = group
        self._peers = peers
        self._sources = sources
        self._wake = wake
        self._tokens = itertools.count(1)
        self._reads: dict[int, Callable[[int | None], None]] = {}
        self._in_progress: OneShotFuture[int | None] | None = None  # the ReadIndex request in progress
        self._next: OneShotFuture[int | None] | None = None
        self._unreachable: NodeId | None = None  # the leader that most recently failed to reply
        self._lease_until = -inf
        self._renew_at = -inf
        self.on_lease: Callable[[float], None] = lambda until: None
        """Called with the read lease's new expiry, before any message can reveal the cause of the change to peers."""
        server.register(READ_INDEX, self._serve)

    async def read_index(self, deadline: float) -> int | None:
        """Return a read index, or None if no node can provide one now."""
        if self._group.mode is Mode.REPLICA and not self._group.is_leader_indirect:
            return await self._read_from_raft()
        for target in self._targets():
            until = min(deadline, trio.current_time() + REQUEST_S)
            try:
                answer = await self._peers.call(target, READ_INDEX, ReadIndexRequest(), deadline=until)
            except FreecloudError:
                if target == self._group.leader:
                    self._unreachable = target
                continue  # try the next node
            return answer.index
        return None

    def read_directly(self, on_done: Callable[[int | None], None]) -> None:
        """Try a read in one round trip. `on_done` gets its index once applied, or None if `read_index` is needed."""
        token = next(self._tokens)
        self._reads[token] = on_done
        with self._peers.batch:  # sends the probes without waiting for the event loop
            self._group.read_directly(trio.current_time(), token)
            self._wake()

    def _targets(self) -> Sequence[NodeId]:
        """Return the nodes to ask for a read index, in order: the leader first, unless it is unreachable."""
        leader = self._group.leader
        others = [each for each in self._sources() if each != leader]
        if self._group.mode is Mode.OBSERVER:  # its connected peers may all be observers too
            others += [each for each in self._group.configuration.all_voters() if each not in (leader, *others)]
        others.sort(key=lambda each: self._peers.silent_s(each) >= UNRESPONSIVE_S)
        if leader is None or self._group.is_leader_indirect:
            return others
        if self._unreachable == leader and self._peers.silent_s(leader) >= UNRESPONSIVE_S:
            return [*others, leader]
        return [leader, *others]

    def publish_lease(self) -> None:
        """Report a change in the leader's read lease to `on_lease`, so that SQL knows when it may read locally.

        Call this before sending Raft messages, because one may invalidate the lease: it may transfer leadership, or
        reveal a commit that is not yet applied locally.
        """
        if (until := self._group.lease_until) != self._lease_until:
            self._lease_until = until
            self.on_lease(until)

    def has_lease(self, state: LedgerState) -> bool:
        """Return whether a read lease allows a linearizable read of the local cluster state without a round trip."""
        return state.is_in_sync and self.is_leased()

    def is_leased(self) -> bool:
        """Return whether this node holds a valid read lease, and start renewing it if it is about to expire."""
        now = trio.current_time()
        left_s = self._lease_until - now
        if 0 < left_s < RENEWED_S and now >= self._renew_at:
            self._renew_at = now + RENEW_EVERY_S
            self._group.read(now, next(self._tokens))  # only renews the lease; the result is ignored
            self._wake()
        return left_s > 0

    def take_output(self, output: GroupOutput) -> None:
        """Deliver the read results in the group's output to the waiting callers."""
        for read in output.reads:
            if (on_done := self._reads.pop(read.token, None)) is not None:
                on_done(read.index if isinstance(read, ReadReady) else None)

    async def _read_from_raft(self) -> int | None:
        """Get a read index from the local Raft replica, batching concurrent callers.

        Callers that arrive during a request share the next one, because the current result may be too old for them.
        """
        while self._next is not None:
            if (shared := await self._next.wait()) != ABANDONED:
                return shared
        answer = self._next = OneShotFuture[int | None]()
        try:
            if self._in_progress is not None:
                await self._in_progress.wait()
            self._next, self._in_progress = None, answer
            index = await self._read_from_raft_now()
            answer.set_result(index)
            return index
        finally:
            answer.set_result(ABANDONED)
            if self._next is answer:
                self._next = None
            if self._in_progress is answer:
                self._in_progress = None

    async def _read_from_raft_now(self) -> int | None:
        token = next(self._tokens)
        waiting = OneShotFuture[int | None]()
        self._reads[token] = waiting.set_result
        try:
            self._group.read(trio.current_time(), token)
            self._wake()
            return await waiting.wait()
        finally:
            self._reads.pop(token, None)

    async def _serve(self, caller: Caller, request: ReadIndexRequest) -> ReadIndexAnswer:
        index = None
        with trio.move_on_at(caller.deadline):
            index = await self._read_from_raft() if self._group.mode is Mode.REPLICA else None
        if index is None:
            raise NoQuorumError("this node cannot reach a confirmed leader")
        self._group.send_commit_soon(None)
        self._wake()  # `send_commit_soon` may have moved the group's deadline forward
        return ReadIndexAnswer(index)
