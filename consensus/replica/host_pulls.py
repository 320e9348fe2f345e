"""The RPC client and server for pulling committed logs; the I/O side of `consensus.replica.pull`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import trio

from consensus.replica.epochs import LEDGER_GROUP
from consensus.replica.group import Group
from consensus.replica.held_pull import HELD_S, HeldPull, is_idle
from consensus.replica.pull import (
    ANSWER_S,
    NEWER,
    POLL_PEERS_S,
    PULL,
    STALE_S,
    WAIT_S,
    Pull,
    PullAnswer,
    PulledChunk,
    PullRequest,
    SnapshotChunkRequest,
)
from mesh.errors import FreecloudError, RefusedError
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer

PULL_LOG = Method(
    "ledger.pull", PullRequest, PullAnswer, PULL, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, early=True
)
PULL_CHUNK = Method(
    "ledger.piece", SnapshotChunkRequest, PulledChunk, PULL, Role.TRUSTED, Priority.BULK, CallType.UNARY, early=True
)


class Pulls:
    """Sends and serves the RPCs that fetch committed entries and snapshots from peers, for all of a node's groups.

    Args:
        peers: Sends requests to other nodes.
        server: Where the RPC methods are registered.
        group: Returns a group by number; raises MissingError if it does not run here.
        wake: Makes the host process a group's output.
        may_hold: Whether a metered link may carry a `HeldPull`.
    """

    def __init__(
        self,
        peers: Peers,
        server: RpcServer,
        *,
        group: Callable[[int], Group],
        wake: Callable[[int], None],
        may_hold: Callable[[], bool],
    ) -> None:
        self._peers = peers
        self._group = group
        self._wake = wake
        self._may_hold = may_hold
        self._held: HeldPull | None = None  # only for the cluster state, because the other groups sleep
        self._progress: dict[int, trio.Event] = {}  # for each group with a waiting long poll
        self.served = 0
        self.positions: dict[NodeId, tuple[int, float]] = {}
        """For each node that has pulled the cluster state from this one: its last log index, and when it asked."""
        self.newer_peers: set[NodeId] = set()
        """The nodes whose pull was refused because they have newer data, until the cluster state records that."""
        server.register(PULL_LOG, self._serve_pull)
        server.register(PULL_CHUNK, self._serve_chunk)

    def note_applied(self, number: int) -> None:
        """Wake the long polls that wait for new entries of this group."""
        if (moved := self._progress.pop(number, None)) is not None:
            moved.set()

    async def request(self, group: Group, pull: Pull, nursery: trio.Nursery) -> None:
        """Request committed entries or a snapshot chunk from a peer, and pass the response or failure to the group."""
        deadline = trio.current_time() + pull.timeout_s
        try:
            answer: PullAnswer | PulledChunk
            if isinstance(pull.request, PullRequest):
                answer = await self._pull_log(pull.to, pull.request, deadline, nursery)
            else:
                answer = await self._peers.call(pull.to, PULL_CHUNK, pull.request, deadline=deadline)
        except FreecloudError as error:
            group.pull_failed(trio.current_time(), pull.number, error.stable_code)
        else:
            group.pull_answered(trio.current_time(), pull.number, answer)

    async def _pull_log(self, to: NodeId, request: PullRequest, deadline: float, nursery: trio.Nursery) -> PullAnswer:
        """Request entries. On an idle metered link, a peer's silence stands for its last answer."""
        if request.group != LEDGER_GROUP:
            return await self._peers.call(to, PULL_LOG, request, deadline=deadline)
        outcome, held = None, self._held
        if held is not None and (held.to, held.request) == (to, request):
            with trio.move_on_after(request.wait_ms / 1000):
                await held.ended.wait()
            if held.outcome is None and self._held is held and self._is_holdable(to):
                return held.last
            outcome = held.outcome
        if held is not None:
            held.scope.cancel()
            self._held = None if self._held is held else self._held
        if isinstance(outcome, FreecloudError):
            raise outcome
        if outcome is None:
            answer = await self._peers.call(to, PULL_LOG, request, deadline=deadline)
        else:
            answer = outcome
        if request.wait_ms and is_idle(answer) and self._held is None and self._is_holdable(to):
            self._held = HeldPull(to, request, answer)
            nursery.start_soon(self._hold, self._held)
        return answer

    def _is_holdable(self, to: NodeId) -> bool:
        return self._may_hold() and self._peers.is_metered_relay(to)

    async def _hold(self, held: HeldPull) -> None:
        request, deadline = replace(held.request, wait_ms=int(HELD_S * 1000)), trio.current_time() + HELD_S + ANSWER_S
        with held.scope:
            try:
                held.outcome = await self._peers.call(held.to, PULL_LOG, request, deadline=deadline)
            except FreecloudError as error:
                held.outcome = error
        held.ended.set()

    async def _serve_pull(self, caller: Caller, request: PullRequest) -> PullAnswer:
        """Serve a long poll for new entries. Reply immediately if this node has lost contact with the leader."""
        group = self._group(request.group)
        self.served += 1
        is_current = request.epoch == group.epoch and request.after_index <= group.status().commit
        until = min(caller.deadline, trio.current_time() + request.wait_ms / 1000)
        is_held, leader = request.wait_ms > WAIT_S * 1000, group.leader
        while True:
            if is_current and request.group == LEDGER_GROUP:
                self.positions[caller.node_id] = request.after_index, trio.current_time()
            try:
                answer = group.serve_pull(trio.current_time(), request, caller.node_id)
            except RefusedError as error:
                if error.stable_code == NEWER:
                    self.newer_peers.add(caller.node_id)
                raise
            has_entries = answer.entries or answer.use_snapshot
            if has_entries or answer.heard_ms_ago > STALE_S * 1000 or trio.current_time() >= until:
                return answer
            if is_held and (not is_idle(answer) or answer.leader != leader):
                return answer
            with trio.move_on_at(min(until, trio.current_time() + POLL_PEERS_S) if is_held else until):
                await self._progress.setdefault(request.group, trio.Event()).wait()

    async def _serve_chunk(self, caller: Caller, request: SnapshotChunkRequest) -> PulledChunk:
        chunk = self._group(request.group).serve_chunk(trio.current_time(), request)
        self._wake(request.group)
        return chunk
