"""`freecloud recover`: going on without a lost majority, by an operator's decision alone.

Every survivor says how far its log reaches. They note that an epoch is about to be
opened, so that its number is never used again. The one with the best log opens it: it writes, with itself as
the only voter, a configuration behind everything that it has, in a term that no replica of the old epoch can ever
reach. What any survivor holds was in that log, so nothing acknowledged that a survivor holds is lost. Messages carry
the epoch: who returns from the old one is told so, gives up its tail and learns.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import trio

from consensus.ledger.boot import Doubt
from consensus.ledger.ledger_entries import LEDGER
from consensus.raft.outputs import Refusal
from consensus.replica.group import Group
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FreecloudError, RefusedError
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, Lane, Method, RpcServer, Shape

ASK_S = 3.0


@LEDGER.message("recover.position-request")
@dataclass(frozen=True, slots=True)
class PositionRequest:
    """How far does your log reach?"""


@LEDGER.message("recover.position", version=2, upgrades={1: lambda fields: [*fields, True]})
@dataclass(frozen=True, slots=True)
class Survivor:
    """A member's log; the best one is that of the latest term, then of the highest index.

    But whoever was still to fetch the file of a part comes last: what it wanted is nowhere else, or it would have it.
    """

    node_id: NodeId
    epoch: int
    term: int  # of its last entry
    index: int
    leader: NodeId | None  # whom it hears; someone who hears one needs no recovery
    is_complete: bool

    @property
    def rank(self) -> tuple[int, bool, int, int, NodeId]:
        return (self.epoch, self.is_complete, self.term, self.index, self.node_id)


@LEDGER.message("recover.announcement")
@dataclass(frozen=True, slots=True)
class Announcement:
    """Somebody is about to open an epoch of this number."""

    number: int


@LEDGER.message("recover.announced")
@dataclass(frozen=True, slots=True)
class Announced:
    before: int  # the highest number that this survivor had heard of


@LEDGER.message("recover.open")
@dataclass(frozen=True, slots=True)
class OpenRequest:
    epoch: int  # the number that follows on the survivor's


@LEDGER.message("recover.opened")
@dataclass(frozen=True, slots=True)
class Opened:
    epoch: int


POSITION = Method(
    "ledger.position", PositionRequest, Survivor, LEDGER, Role.TRUSTED, Lane.CONTROL, Shape.UNARY, early=True
)
ANNOUNCE = Method(
    "ledger.announce-epoch", Announcement, Announced, LEDGER, Role.TRUSTED, Lane.CONTROL, Shape.UNARY, early=True
)
OPEN = Method("ledger.open-epoch", OpenRequest, Opened, LEDGER, Role.TRUSTED, Lane.CONTROL, Shape.UNARY, early=True)


class Recovery:
    """Looks at the survivors and has the best one go on.

    Args:
        me: This node.
        group: The ledger's.
        peers: How survivors are asked.
        server: Where the methods are registered.
        doubt: Ends when an epoch is opened from here: that is the owner's word for this memory.
        sources: The other trusted members, reachable or not.
        wake: Has the host look at the group.
    """

    def __init__(
        self,
        me: NodeId,
        group: Group,
        peers: Peers,
        server: RpcServer,
        *,
        doubt: Doubt,
        sources: Callable[[], Sequence[NodeId]],
        wake: Callable[[], None],
    ) -> None:
        self._me = me
        self._group = group
        self._doubt = doubt
        self._peers = peers
        self._sources = sources
        self._wake = wake
        self._moved: trio.Event | None = None  # somebody waits for a number to be durable here
        server.register(POSITION, self._serve_position)
        server.register(ANNOUNCE, self._serve_announcement)
        server.register(OPEN, self._serve_open)

    async def survivors(self, *, deadline: float) -> tuple[Survivor, ...]:
        """Everyone who answers, this node included, the best log first."""
        found = [self._position()]

        async def ask(node_id: NodeId) -> None:
            try:
                found.append(await self._peers.call(node_id, POSITION, PositionRequest(), deadline=until))
            except FreecloudError:
                return  # not a survivor, as far as can be seen from here

        until = min(deadline, trio.current_time() + ASK_S)
        async with trio.open_nursery() as nursery:
            for node_id in self._sources():
                nursery.start_soon(ask, node_id)
        return tuple(sorted(found, key=lambda survivor: survivor.rank, reverse=True))

    def take_output(self) -> None:
        """The group has done something: what is waited for may be durable."""
        if self._moved is not None:
            self._moved.set()
            self._moved = None

    async def open_epoch(self, number: int, *, deadline: float) -> tuple[NodeId, int]:
        """Have the best survivor open the epoch after its own, which has this number; returns who, and the epoch.

        Raises:
            RefusedError: A survivor hears a leader: nothing is lost.
            ConflictError: The survivors are in another epoch than the one before.
        """
        survivors = await self.survivors(deadline=deadline)
        best = survivors[0]
        hearing = next((survivor for survivor in survivors if survivor.leader is not None), None)
        if hearing is not None:
            raise RefusedError(
                "the mesh has a leader, so there is nothing to recover",
                why=f"node {hearing.node_id} follows leader {hearing.leader}",
                hint="run `freecloud status` on that node",
                code="recover.not-needed",
            )
        await self._announce(number, survivors, deadline)
        if best.node_id == self._me:
            return self._me, self._open(number)
        opened = await self._peers.call(best.node_id, OPEN, OpenRequest(number), deadline=deadline)
        return best.node_id, opened.epoch

    async def _announce(self, number: int, survivors: Sequence[Survivor], deadline: float) -> None:
        """Have every survivor note this number, or the first one above it that nobody has heard of."""
        while True:
            heard = 0
            for survivor in survivors:
                try:
                    answer = await self._peers.call(survivor.node_id, ANNOUNCE, Announcement(number), deadline=deadline)
                except FreecloudError:
                    continue  # it is none any more; or an older program, which notes nothing
                heard = max(heard, answer.before)
            if heard < number:
                return
            number = heard + 1

    def _position(self) -> Survivor:
        status = self._group.status()
        term, index = self._group.log.last_entry()
        return Survivor(self._me, status.epoch, term, index, status.leader, self._group.machine.is_complete)

    def _open(self, number: int) -> int:
        taken = self._group.recover(trio.current_time(), number)
        if isinstance(taken, Refusal):
            raise ConflictError("cannot recover the mesh from this node now", why=taken.reason)
        self._doubt.doubted = False
        self._wake()
        return taken

    async def _serve_position(self, caller: Caller, request: PositionRequest) -> Survivor:
        return self._position()

    async def _serve_open(self, caller: Caller, request: OpenRequest) -> Opened:
        return Opened(self._open(request.epoch))

    async def _serve_announcement(self, caller: Caller, request: Announcement) -> Announced:
        before = self._group.announce(request.number)
        self._wake()
        while self._group.status().announced < request.number:
            self._moved = trio.Event() if self._moved is None else self._moved
            await self._moved.wait()
        return Announced(before)
