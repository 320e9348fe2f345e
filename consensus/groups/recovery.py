"""`freecloud recover` for the groups beside the ledger: each goes on from its own best survivor.

A group has other voters than the ledger, so either may have lost its majority while the other has not. One counts as
lost only if those of its voters who answer, and remember what they promised, are no quorum: then no leader can arise
beside the new one. Who returns later learns of the new epoch from the ledger, before it takes part in anything.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress

import trio

from consensus.groups.directory import NoteEpoch, for_directory
from consensus.groups.hosted import HostedGroup
from consensus.groups.service import Groups
from consensus.ledger.ledger import RETRY_S, Ledger
from consensus.ledger.recovery import ASK_S
from consensus.raft import quorum
from consensus.raft.messages import Configuration
from consensus.raft.outputs import Busy, Refusal
from consensus.replica.epochs import epoch_number
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, DeadlineError, FreecloudError, MissingError
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, Lane, Method, RpcServer, Shape
from mesh.versioned import Codec

NOTE_S = 5.0

RECOVERY = Codec()


@dataclass(frozen=True, slots=True)
class Remains:
    """What one node has of one group."""

    node_id: NodeId
    group: int
    epoch: int
    announced: int  # the highest number of an epoch that anybody was about to open
    is_complete: bool
    term: int  # of its last entry
    index: int
    configuration: Configuration
    remembers: bool  # it is the memory that the group has enrolled, and no copy of it
    is_copy: bool  # its home is one, and will be given up unless the ledger goes on from there

    @property
    def rank(self) -> tuple[int, bool, int, int, NodeId]:
        """As `consensus.ledger.recovery.Survivor`."""
        return (self.epoch, self.is_complete, self.term, self.index, self.node_id)


@RECOVERY.message("groups.remains-request")
@dataclass(frozen=True, slots=True)
class RemainsRequest:
    """What do you have of each group?"""


@RECOVERY.message("groups.remains")
@dataclass(frozen=True, slots=True)
class AllRemains:
    groups: tuple[Remains, ...]


@RECOVERY.message("groups.next-epoch")
@dataclass(frozen=True, slots=True)
class NextEpoch:
    """Note durably that this one is about to be opened; and open it, if you are the best survivor."""

    group: int
    number: int
    opens: bool


@RECOVERY.message("groups.epoch")
@dataclass(frozen=True, slots=True)
class InEpoch:
    epoch: int


_ASKED = RECOVERY, Role.TRUSTED, Lane.CONTROL, Shape.UNARY
REMAINS = Method("groups.remains", RemainsRequest, AllRemains, *_ASKED, early=True)
NEXT_EPOCH = Method("groups.next-epoch", NextEpoch, InEpoch, *_ASKED, early=True)


def is_lost(survivors: Sequence[Remains]) -> bool:
    """Whether a group needs an operator's word; the best survivor is the first."""
    best = survivors[0]
    counting = [each.node_id for each in survivors if each.remembers and each.epoch == best.epoch]
    return not (best.is_complete and quorum.is_quorum(best.configuration, counting))


class GroupRecovery:
    """Finds the groups that have lost their majority, and has them go on.

    Args:
        groups: Those of this node.
        ledger: Told of new epochs.
        peers: How survivors are asked.
        server: Where the methods are registered.
        is_copy: Whether this home is a copy that the mesh has not taken back.
    """

    def __init__(
        self, groups: Groups, ledger: Ledger, peers: Peers, server: RpcServer, *, is_copy: Callable[[], bool]
    ) -> None:
        self._groups = groups
        self._ledger = ledger
        self._peers = peers
        self._is_copy = is_copy
        server.register(REMAINS, self._serve_remains)
        server.register(NEXT_EPOCH, self._serve_next_epoch)

    async def run(self) -> None:
        """Tell the ledger of epochs that it does not know, until cancelled: who opened one may not have lived to."""
        while True:
            news = self._groups.news
            try:
                await self.tell_ledger(deadline=trio.current_time() + NOTE_S)
            except FreecloudError:
                await trio.sleep(RETRY_S)
            else:
                await news.wait()

    async def tell_ledger(self, *, deadline: float) -> None:
        """Of the epochs that this node's groups are in. Raises as `Ledger.propose`."""
        for slot, hosted in tuple(self._groups.hosted.items()):
            if hosted.group.epoch > hosted.group.noted_epoch:
                await self._ledger.propose(for_directory(NoteEpoch(slot, hosted.group.epoch)), deadline=deadline)

    async def lost(self, *, deadline: float) -> dict[int, list[Remains]]:
        """By their numbers, each with its survivors, the best first. Nothing is changed."""
        found: dict[int, list[Remains]] = {}
        until = min(deadline, trio.current_time() + ASK_S)
        alive: set[int] = set()

        async def ask(node_id: NodeId) -> None:
            with suppress(FreecloudError):  # not a survivor, as far as can be seen from here
                for remains in (await self._peers.call(node_id, REMAINS, RemainsRequest(), deadline=until)).groups:
                    found.setdefault(remains.group, []).append(remains)

        async def try_out(hosted: HostedGroup) -> None:
            with suppress(FreecloudError):
                await hosted.read_barrier(deadline=until)
                alive.add(hosted.number)  # others reach whom this node does not

        async with trio.open_nursery() as nursery:
            for member in self._ledger.state.active_members().values():
                if member.trusted:
                    nursery.start_soon(ask, member.node_id)
            for hosted in self._groups.hosted.values():
                nursery.start_soon(try_out, hosted)
        for survivors in found.values():
            survivors.sort(key=lambda remains: remains.rank, reverse=True)
        return {number: them for number, them in sorted(found.items()) if number not in alive and is_lost(them)}

    async def recover(self, survivors: Sequence[Remains], *, stays: NodeId | None, deadline: float) -> None:
        """Have the best of a group's survivors open its next epoch. An operator's decision alone.

        Args:
            survivors: As `lost` has them.
            stays: From whom the ledger is about to go on. No other copy of a home outlives that, so none is chosen;
                what it has applied, the others have copied from it by now.
            deadline: For all of it.

        Raises:
            FreecloudError: A survivor has gone since, or somebody else was quicker.
        """
        survivors = sorted(survivors, key=lambda each: each.is_copy and each.node_id != stays)
        best = survivors[0]
        noted = [each.epoch for each in self._ledger.state.directory.groups.values() if each.number == best.group]
        known = [*map(epoch_number, noted), *(max(epoch_number(each.epoch), each.announced) for each in survivors)]
        for each in reversed(survivors):
            asked = NextEpoch(best.group, max(known) + 1, opens=each is best)
            await self._peers.call(each.node_id, NEXT_EPOCH, asked, deadline=deadline)

    async def see_through(self, numbers: Collection[int], *, deadline: float) -> None:
        """Wait until these groups work again, as seen from here, and the ledger knows. Raises as `Ledger.propose`."""
        for hosted in await self._groups.open_all(deadline=deadline):
            if hosted.number in numbers:
                await hosted.read_barrier(deadline=deadline)
        await self.tell_ledger(deadline=deadline)

    async def _serve_remains(self, caller: Caller, request: RemainsRequest) -> AllRemains:
        return AllRemains(tuple(map(self._remains_of, await self._groups.open_all(deadline=caller.deadline))))

    def _remains_of(self, hosted: HostedGroup) -> Remains:
        group, state, me = hosted.group, hosted.state, hosted.group.mark
        remembers = group.has_opened_epoch or (state.stores.get(me.node_id) == me.store_id and not self._is_copy())
        reach = group.epoch, group.status().announced, state.is_complete, *group.log.last_entry()
        return Remains(me.node_id, hosted.number, *reach, group.configuration, remembers, self._is_copy())

    async def _serve_next_epoch(self, caller: Caller, asked: NextEpoch) -> InEpoch:
        hosted = next((each for each in self._groups.hosted.values() if each.number == asked.group), None)
        if hosted is None:
            raise MissingError(f"this node does not host Raft group {asked.group}")
        group = hosted.group
        if group.announce(asked.number) >= asked.number:
            raise ConflictError("another recovery is in progress", hint="check `freecloud status`, then try again")
        await self._written(hosted, caller.deadline)
        if asked.opens:
            while isinstance(taken := group.recover(trio.current_time(), epoch_number(group.epoch) + 1), Busy):
                await self._written(hosted, caller.deadline)
            assert not isinstance(taken, Refusal), "it was asked for the next one"
            await self._written(hosted, caller.deadline)
        return InEpoch(group.epoch)

    async def _written(self, hosted: HostedGroup, deadline: float) -> None:
        hosted.wake()
        await trio.lowlevel.checkpoint()
        while not hosted.group.is_quiet:
            if trio.current_time() >= deadline:
                raise DeadlineError("timed out writing the recovery to disk")
            await hosted.wait_moved(RETRY_S / 10)
