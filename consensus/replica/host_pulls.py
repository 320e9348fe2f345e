"""How the groups of a host copy committed logs from peers, and give their own: the shell of `pull`."""

from __future__ import annotations

from collections.abc import Callable

import trio

from consensus.replica.group import Group
from consensus.replica.pull import PULL, STALE_S, Piece, PieceRequest, Pull, PullAnswer, PullRequest
from mesh.errors import FreecloudError
from mesh.names import Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, Lane, Method, RpcServer, Shape

PULL_LOG = Method("ledger.pull", PullRequest, PullAnswer, PULL, Role.TRUSTED, Lane.CONTROL, Shape.UNARY, early=True)
PULL_PIECE = Method("ledger.piece", PieceRequest, Piece, PULL, Role.TRUSTED, Lane.BULK, Shape.UNARY, early=True)


class Pulls:
    """Of all groups of a node.

    Args:
        peers: Who is asked.
        server: Where the methods are registered.
        group: The one of this number; raises MissingError if it does not run here.
        wake: Has the host look at a group.
    """

    def __init__(
        self, peers: Peers, server: RpcServer, *, group: Callable[[int], Group], wake: Callable[[int], None]
    ) -> None:
        self._peers = peers
        self._group = group
        self._wake = wake
        self._moved: dict[int, trio.Event] = {}  # of the groups at which somebody's question is open
        self.served = 0
        server.register(PULL_LOG, self._serve_pull)
        server.register(PULL_PIECE, self._serve_piece)

    def note_applied(self, number: int) -> None:
        """Whoever waits for more of this group looks at his question again."""
        if (moved := self._moved.pop(number, None)) is not None:
            moved.set()

    async def ask(self, group: Group, pull: Pull) -> None:
        """Ask a peer for what it has, and tell the group."""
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
        """Answer with what follows; wait for it as long as the asker likes, unless this copy is out of touch itself."""
        group = self._group(request.group)
        self.served += 1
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
