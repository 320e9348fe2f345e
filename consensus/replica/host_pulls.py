"""The RPC client and server for pulling committed logs; the I/O side of `consensus.replica.pull`."""

from __future__ import annotations

from collections.abc import Callable

import trio

from consensus.replica.epochs import LEDGER_GROUP
from consensus.replica.group import Group
from consensus.replica.pull import PULL, STALE_S, Piece, PieceRequest, Pull, PullAnswer, PullRequest
from mesh.errors import FreecloudError
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer

PULL_LOG = Method(
    "ledger.pull", PullRequest, PullAnswer, PULL, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, early=True
)
PULL_PIECE = Method("ledger.piece", PieceRequest, Piece, PULL, Role.TRUSTED, Priority.BULK, CallType.UNARY, early=True)


class Pulls:
    """Sends and serves the RPCs that fetch committed entries and snapshots from peers, for all of a node's groups.

    Args:
        peers: Sends requests to other nodes.
        server: Where the RPC methods are registered.
        group: Returns a group by number; raises MissingError if it does not run here.
        wake: Makes the host process a group's output.
    """

    def __init__(
        self, peers: Peers, server: RpcServer, *, group: Callable[[int], Group], wake: Callable[[int], None]
    ) -> None:
        self._peers = peers
        self._group = group
        self._wake = wake
        self._moved: dict[int, trio.Event] = {}  # for each group with a waiting long poll
        self.served = 0
        self.positions: dict[NodeId, tuple[int, float]] = {}
        """For each node that has pulled the cluster state from this one: its last log index, and when it asked."""
        server.register(PULL_LOG, self._serve_pull)
        server.register(PULL_PIECE, self._serve_piece)

    def note_applied(self, number: int) -> None:
        """Wake the long polls that wait for new entries of this group."""
        if (moved := self._moved.pop(number, None)) is not None:
            moved.set()

    async def ask(self, group: Group, pull: Pull) -> None:
        """Request committed entries or a snapshot chunk from a peer, and pass the response or failure to the group."""
        deadline = trio.current_time() + pull.timeout_s
        try:
            answer: PullAnswer | Piece
            if isinstance(pull.request, PullRequest):
                answer = await self._peers.call(pull.to, PULL_LOG, pull.request, deadline=deadline)
            else:
                answer = await self._peers.call(pull.to, PULL_PIECE, pull.request, deadline=deadline)
        except FreecloudError as error:
            group.pull_failed(trio.current_time(), pull.number, error.stable_code)
        else:
            group.pull_answered(trio.current_time(), pull.number, answer)

    async def _serve_pull(self, caller: Caller, request: PullRequest) -> PullAnswer:
        """Serve a long poll for new entries. Reply immediately if this node has lost contact with the leader."""
        group = self._group(request.group)
        self.served += 1
        if (
            request.group == LEDGER_GROUP
            and request.epoch == group.epoch
            and request.after_index <= group.status().commit
        ):
            self.positions[caller.node_id] = request.after_index, trio.current_time()
        until = min(caller.deadline, trio.current_time() + request.wait_ms / 1000)
        while True:
            answer = group.serve_pull(trio.current_time(), request)
            has_news = answer.entries or answer.use_snapshot
            if has_news or answer.heard_ms_ago > STALE_S * 1000 or trio.current_time() >= until:
                return answer
            with trio.move_on_at(until):
                await self._moved.setdefault(request.group, trio.Event()).wait()

    async def _serve_piece(self, caller: Caller, request: PieceRequest) -> Piece:
        piece = self._group(request.group).serve_piece(trio.current_time(), request)
        self._wake(request.group)
        return piece
