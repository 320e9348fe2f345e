"""`freecloud recover`: operator-triggered recovery of the cluster state after its quorum is lost.

Every survivor reports its log position and reserves the new epoch's number, so that the number is never reused. The
survivor with the best log then appends a configuration with itself as the only voter, in a term that no replica of the
old epoch can reach. That log includes every acknowledged entry that any survivor holds. Messages carry the epoch, so a
node that returns from the old one gives up its conflicting tail and catches up.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import trio

from consensus.ledger.clone_checks import CloneGuard
from consensus.ledger.ledger_entries import LEDGER
from consensus.raft.outputs import Refusal
from consensus.replica.group import Group
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FreecloudError, RefusedError
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer

ASK_S = 3.0


@LEDGER.message("recover.position-request")
@dataclass(frozen=True, slots=True)
class PositionRequest:
    """Requests a node's last log position, for choosing the node to recover from."""


@LEDGER.message("recover.position", version=2)
@dataclass(frozen=True, slots=True)
class Survivor:
    """A reachable member's Raft log position, used to choose the node to recover from after quorum loss.

    The best log has the latest term, then the highest index. A node that still lacks a state machine's SQLite file
    ranks last: no peer has that data, or it would have fetched it.
    """

    node_id: NodeId
    epoch: int
    term: int  # of its last entry
    index: int
    leader: NodeId | None  # the leader that it hears; if there is one, no recovery is needed
    is_complete: bool

    @property
    def rank(self) -> tuple[int, bool, int, int, NodeId]:
        return (self.epoch, self.is_complete, self.term, self.index, self.node_id)


@LEDGER.message("recover.announcement")
@dataclass(frozen=True, slots=True)
class Announcement:
    """Asks a node to durably reserve the number (epoch) of a recovery from quorum loss, so that it is never reused."""

    number: int


@LEDGER.message("recover.announced")
@dataclass(frozen=True, slots=True)
class Announced:
    before: int  # the highest epoch number that this survivor had already reserved


@LEDGER.message("recover.open")
@dataclass(frozen=True, slots=True)
class OpenRequest:
    epoch: int  # the epoch number after the survivor's current one


@LEDGER.message("recover.opened")
@dataclass(frozen=True, slots=True)
class Opened:
    epoch: int


POSITION = Method(
    "ledger.position", PositionRequest, Survivor, LEDGER, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, early=True
)
ANNOUNCE = Method(
    "ledger.announce-epoch", Announcement, Announced, LEDGER, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, early=True
)
OPEN = Method(
    "ledger.open-epoch", OpenRequest, Opened, LEDGER, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, early=True
)


class Recovery:
    """Recovers the cluster state from quorum loss: the node with the best log becomes the only Raft voter.

    Each recovery opens a new epoch, a generation of the Raft group that supersedes the old one.

    Args:
        me: This node.
        group: The cluster-state group.
        peers: Sends requests to the survivors.
        server: Where the RPC methods are registered.
        clone_guard: Cleared when this node opens an epoch, because the operator has then accepted its state.
        sources: Returns the other trusted members, reachable or not.
        wake: Makes the host process the group's output.
    """

    def __init__(
        self,
        me: NodeId,
        group: Group,
        peers: Peers,
        server: RpcServer,
        *,
        clone_guard: CloneGuard,
        sources: Callable[[], Sequence[NodeId]],
        wake: Callable[[], None],
    ) -> None:
        self._me = me
        self._group = group
        self._clone_guard = clone_guard
        self._peers = peers
        self._sources = sources
        self._wake = wake
        self._progress: trio.Event | None = None  # exists while a request waits for a reservation to be durable
        server.register(POSITION, self._serve_position)
        server.register(ANNOUNCE, self._serve_announcement)
        server.register(OPEN, self._serve_open)

    async def survivors(self, *, deadline: float) -> tuple[Survivor, ...]:
        """Return the log positions of all nodes that respond, including this one, best first."""
        found = [self._position()]

        async def ask(node_id: NodeId) -> None:
            try:
                found.append(await self._peers.call(node_id, POSITION, PositionRequest(), deadline=until))
            except FreecloudError:
                return  # unreachable, so not counted as a survivor

        until = min(deadline, trio.current_time() + ASK_S)
        async with trio.open_nursery() as nursery:
            for node_id in self._sources():
                nursery.start_soon(ask, node_id)
        return tuple(sorted(found, key=lambda survivor: survivor.rank, reverse=True))

    def take_output(self) -> None:
        """Wake the disaster-recovery RPC handlers that wait for a Raft log write; called after each Raft step."""
        if self._progress is not None:
            self._progress.set()
            self._progress = None

    async def open_epoch(self, number: int, *, deadline: float) -> tuple[NodeId, int]:
        """Make the node with the best log the sole voter of the Raft group's next epoch (generation), `number`.

        Return that node and the epoch's id.

        Raises:
            RefusedError: A survivor hears a leader, so no recovery is needed.
            ConflictError: `number` does not follow the survivors' epoch.
        """
        survivors = await self.survivors(deadline=deadline)
        best = survivors[0]
        follower = next((survivor for survivor in survivors if survivor.leader is not None), None)
        if follower is not None:
            raise RefusedError(
                "the mesh has a leader, so there is nothing to recover",
                why=f"node {follower.node_id} follows leader {follower.leader}",
                hint="run `freecloud status` on that node",
                code="recover.not-needed",
            )
        await self._reserve_epoch(number, survivors, deadline)
        if best.node_id == self._me:
            return self._me, self._open(number)
        opened = await self._peers.call(best.node_id, OPEN, OpenRequest(number), deadline=deadline)
        return best.node_id, opened.epoch

    async def _reserve_epoch(self, number: int, survivors: Sequence[Survivor], deadline: float) -> None:
        """Reserve a unique number for this recovery on every reachable node: `number`, or higher if it is taken."""
        while True:
            highest = 0
            for survivor in survivors:
                try:
                    answer = await self._peers.call(survivor.node_id, ANNOUNCE, Announcement(number), deadline=deadline)
                except FreecloudError:
                    continue  # it has become unreachable
                highest = max(highest, answer.before)
            if highest < number:
                return
            number = highest + 1

    def _position(self) -> Survivor:
        status = self._group.status()
        term, index = self._group.log.last_entry()
        return Survivor(self._me, status.epoch, term, index, status.leader, self._group.machine.is_complete)

    def _open(self, number: int) -> int:
        result = self._group.recover(trio.current_time(), number)
        if isinstance(result, Refusal):
            raise ConflictError("cannot recover the mesh from this node now", why=result.reason)
        self._clone_guard.is_suspected = False
        self._wake()
        return result

    async def _serve_position(self, caller: Caller, request: PositionRequest) -> Survivor:
        return self._position()

    async def _serve_open(self, caller: Caller, request: OpenRequest) -> Opened:
        return Opened(self._open(request.epoch))

    async def _serve_announcement(self, caller: Caller, request: Announcement) -> Announced:
        before = self._group.reserve_epoch(request.number)
        self._wake()
        while self._group.status().reserved_epoch < request.number:
            self._progress = trio.Event() if self._progress is None else self._progress
            await self._progress.wait()
        return Announced(before)
