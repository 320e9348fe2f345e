"""Whether all nodes have the same in the files of stored parts.

The log makes them equal; a bug, a disk, or somebody's hand in a file may make them different, and no checksum tells. So
now and then the leader has an entry written that means nothing but "look": each node takes the digest of its state as
it is at that entry, in the background, and asks the others for theirs. Whoever stands against a majority is wrong,
throws its file away, and fetches another.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import field

import trio

from consensus.fsm.parts import CHECK, PartView, StoredPart
from consensus.groups.hosted import HostedGroup
from consensus.groups.service import Groups
from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import ForPart
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, FreecloudError, MissingError
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, Lane, Method, RpcServer, Shape
from mesh.versioned import Codec

CHECK_EVERY_S = 3600.0

DIGEST_S = 600.0
"""For the slowest disk to read all of its state."""

PROPOSE_S = 10.0

WAIT_S = 60.0
"""For a node that has not come by the entry yet. One that fetched its file meanwhile never will."""

DIGESTS = Codec()


@DIGESTS.message("part.ask-digest")
@dataclass(frozen=True, slots=True)
class AskDigest:
    """What was the digest of this part at this entry? Waits for it."""

    part: str
    index: int


@DIGESTS.message("part.digest")
@dataclass(frozen=True, slots=True)
class Digest:
    digest: bytes  # the version of the tables, a colon, the digest of their rows


DIGEST = Method("ledger.part-digest", AskDigest, Digest, DIGESTS, Role.TRUSTED, Lane.CONTROL, Shape.UNARY)


@dataclass(slots=True)
class _Looked:
    """The last look at one part."""

    index: int = 0
    digest: bytes = b""
    done: trio.Event = field(default_factory=trio.Event)


class PartChecks:
    """One task for the life of the daemon.

    Args:
        me: This node.
        ledger: Whose parts they are.
        peers: How others are asked.
        server: Where the method is registered.
        diverged: Told of a part that is another one here than with most, and why.
        groups: Whose parts they are as well.
        check_every_s: How often a leader has all look.
    """

    def __init__(
        self,
        me: NodeId,
        ledger: Ledger,
        peers: Peers,
        server: RpcServer,
        *,
        diverged: Callable[[StoredPart, str], None],
        groups: Groups | None = None,
        check_every_s: float = CHECK_EVERY_S,
    ) -> None:
        self._me = me
        self._ledger = ledger
        self._peers = peers
        self._diverged = diverged
        self._check_every_s = check_every_s
        self._groups = groups
        self._looked: dict[str, _Looked] = {}
        self._has_looked = trio.Event()  # at some part, since somebody waited for that
        self._threads = trio.CapacityLimiter(1)
        server.register(DIGEST, self._serve)

    async def run(self) -> None:
        """Look when a log says so, until cancelled."""
        async with trio.open_nursery() as nursery, self._ledger.watch() as changes:
            nursery.start_soon(self._have_all_look)
            nursery.start_soon(self._follow_groups, nursery)
            async for _ in changes:
                self._look(nursery)

    async def _follow_groups(self, nursery: trio.Nursery) -> None:
        while self._groups is not None:
            news = self._groups.news
            self._look(nursery)
            await news.wait()

    def _parts(self) -> dict[str, tuple[StoredPart, Ledger | HostedGroup]]:
        """By name, each with whose it is."""
        hosted = () if self._groups is None else self._groups.hosted.values()
        return {
            **{name: (part, self._ledger) for name, part in self._ledger.state.stored_parts.items()},
            **{group.part.name: (group.part, group) for group in hosted},
        }

    def _look(self, nursery: trio.Nursery) -> None:
        for part, _ in self._parts().values():
            if (view := part.take_view()) is not None:
                looked = self._looked[part.name] = _Looked(view.applied)
                nursery.start_soon(self._compare, part, looked, view)
                self._has_looked.set()
                self._has_looked = trio.Event()

    async def _have_all_look(self) -> None:
        while True:
            await trio.sleep(self._check_every_s)
            for part, log in self._parts().values():
                if log.is_leader and part.applied:
                    with suppress(FreecloudError):  # the next one will do
                        await self.propose(part.name)

    async def propose(self, part: str) -> None:
        """Have all nodes compare this part now. Raises as `Ledger.propose`."""
        _, log = self._parts()[part]
        await log.propose(ForPart(part, CHECK), deadline=trio.current_time() + PROPOSE_S)

    async def _compare(self, part: StoredPart, looked: _Looked, view: PartView) -> None:
        try:
            looked.digest = await trio.to_thread.run_sync(view.take_digest, limiter=self._threads)
        except DamagedError as error:  # it reads what nobody else does
            part.discard(error)
            return
        looked.done.set()
        found = Counter([looked.digest])
        members = self._ledger.state.active_members()
        others = [node_id for node_id, member in members.items() if member.trusted and node_id != self._me]

        async def ask(node_id: NodeId) -> None:
            with suppress(FreecloudError):  # it is away, or past it: the others will do
                deadline = trio.current_time() + DIGEST_S
                answer = await self._peers.call(node_id, DIGEST, AskDigest(part.name, looked.index), deadline=deadline)
                if answer.digest.partition(b":")[0] == looked.digest.partition(b":")[0]:  # else of another program
                    found[answer.digest] += 1

        async with trio.open_nursery() as nursery:
            for node_id in others:
                nursery.start_soon(ask, node_id)
        digest, count = found.most_common(1)[0]
        if digest != looked.digest and 2 * count > found.total():
            why = f"its checksum at entry {looked.index} differs from that on {count} of {found.total()} nodes"
            self._diverged(part, why)

    async def _serve(self, caller: Caller, ask: AskDigest) -> Digest:
        """The asker may have come by the entry a moment before this node."""
        with trio.move_on_after(WAIT_S):
            while (looked := self._looked.get(ask.part, _Looked())).index < ask.index and ask.part in self._parts():
                await self._has_looked.wait()
        if looked.index != ask.index:
            raise MissingError(f"this node has no checksum of {ask.part!r} at entry {ask.index}")
        await looked.done.wait()
        return Digest(looked.digest)
