"""`freecloud recover` for the object index's Raft groups: each continues from the surviving node with the best log.

A group's voters differ from the cluster-state group's, so either may lose its quorum alone. A group counts as lost only
if its reachable voters with intact Raft state are not a quorum, so they cannot elect a rival to the new leader. A node
that returns later learns the new epoch from the cluster state before it takes part.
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
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer
from mesh.versioned import Codec

PROPOSE_S = 5.0

RECOVERY = Codec()


@dataclass(frozen=True, slots=True)
class GroupPosition:
    """What remains of a Raft group on one node (log position and status), used to plan a recovery from quorum loss."""

    node_id: NodeId
    group: int
    epoch: int
    reserved_epoch: int  # the highest epoch number reserved for a recovery
    is_complete: bool
    term: int  # of its last entry
    index: int
    configuration: Configuration
    is_intact: bool  # its Raft state is the one that the group enrolled, and not a clone
    is_copy: bool  # its state directory is a clone, which is discarded unless the ledger recovers from it

    @property
    def rank(self) -> tuple[int, bool, int, int, NodeId]:
        """The sort key for choosing the node to recover from: the most recent and complete Raft state is highest."""
        return (self.epoch, self.is_complete, self.term, self.index, self.node_id)


@RECOVERY.message("groups.remains-request")
@dataclass(frozen=True, slots=True)
class GroupPositionsRequest:
    """Requests a node's log position and status in each Raft group of the object index, to plan a recovery."""


@RECOVERY.message("groups.remains")
@dataclass(frozen=True, slots=True)
class GroupPositions:
    groups: tuple[GroupPosition, ...]


@RECOVERY.message("groups.next-epoch")
@dataclass(frozen=True, slots=True)
class NextEpoch:
    """Asks a node to durably reserve a Raft group's next epoch (generation) number, to recover from quorum loss.

    If `opens` is set, the node also starts that epoch as the only voter.
    """

    group: int
    number: int
    opens: bool


@RECOVERY.message("groups.epoch")
@dataclass(frozen=True, slots=True)
class InEpoch:
    epoch: int


_METHOD_OPTIONS = RECOVERY, Role.TRUSTED, Priority.CONTROL, CallType.UNARY
POSITIONS = Method("groups.remains", GroupPositionsRequest, GroupPositions, *_METHOD_OPTIONS, early=True)
NEXT_EPOCH = Method("groups.next-epoch", NextEpoch, InEpoch, *_METHOD_OPTIONS, early=True)


def is_lost(survivors: Sequence[GroupPosition]) -> bool:
    """Return whether a group has lost its quorum or its state file. `survivors` must be sorted best first."""
    best = survivors[0]
    counting = [each.node_id for each in survivors if each.is_intact and each.epoch == best.epoch]
    return not (best.is_complete and quorum.is_quorum(best.configuration, counting))


class GroupRecovery:
    """Finds the index groups that have lost their quorum, and recovers them.

    Args:
        groups: This node's groups.
        ledger: Where new epochs are recorded.
        peers: Sends requests to the survivors.
        server: Where the RPC methods are registered.
        is_copy: Whether this state directory is a clone that the mesh has not accepted.
    """

    def __init__(
        self, groups: Groups, ledger: Ledger, peers: Peers, server: RpcServer, *, is_copy: Callable[[], bool]
    ) -> None:
        self._groups = groups
        self._ledger = ledger
        self._peers = peers
        self._is_copy = is_copy
        server.register(POSITIONS, self._serve_positions)
        server.register(NEXT_EPOCH, self._serve_next_epoch)

    async def run(self) -> None:
        """Watch for Raft groups that were recovered from quorum loss, and record each recovery in the cluster state.

        This covers for a node that ran a recovery and crashed before recording it.
        """
        while True:
            changed = self._groups.change_event
            try:
                await self.record_epochs(deadline=trio.current_time() + PROPOSE_S)
            except FreecloudError:
                await trio.sleep(RETRY_S)
            else:
                await changed.wait()

    async def record_epochs(self, *, deadline: float) -> None:
        """Update the cluster state (the ledger) for each local Raft group recovered from quorum loss, if still needed.

        Raises as `Ledger.propose`.
        """
        for slot, hosted in tuple(self._groups.hosted.items()):
            if hosted.group.epoch > hosted.group.recorded_epoch:
                await self._ledger.propose(for_directory(NoteEpoch(slot, hosted.group.epoch)), deadline=deadline)

    async def lost(self, *, deadline: float) -> dict[int, list[GroupPosition]]:
        """Return the groups that need recovery by number, each with its survivors, best first. Changes nothing."""
        found: dict[int, list[GroupPosition]] = {}
        until = min(deadline, trio.current_time() + ASK_S)
        alive: set[int] = set()

        async def ask(node_id: NodeId) -> None:
            with suppress(FreecloudError):  # unreachable, so not counted as a survivor
                for position in (
                    await self._peers.call(node_id, POSITIONS, GroupPositionsRequest(), deadline=until)
                ).groups:
                    found.setdefault(position.group, []).append(position)

        async def probe(hosted: HostedGroup) -> None:
            with suppress(FreecloudError):
                await hosted.read_barrier(deadline=until, is_recovering=True)
                alive.add(hosted.number)  # it has a quorum, even if this node cannot reach all of it

        async with trio.open_nursery() as nursery:
            for member in self._ledger.state.active_members().values():
                if member.trusted:
                    nursery.start_soon(ask, member.node_id)
            for hosted in self._groups.hosted.values():
                nursery.start_soon(probe, hosted)
        for survivors in found.values():
            survivors.sort(key=lambda position: position.rank, reverse=True)
        return {number: ranked for number, ranked in sorted(found.items()) if number not in alive and is_lost(ranked)}

    async def recover(
        self, survivors: Sequence[GroupPosition], *, ledger_source: NodeId | None, deadline: float
    ) -> None:
        """Restart a Raft group that lost its quorum, with the most up-to-date surviving node as its only voter.

        Only an operator may trigger this.

        Args:
            survivors: As returned by `lost`.
            ledger_source: The node from which the cluster state is about to recover. All other cloned state directories
                are then discarded, so they are chosen last; their peers have already pulled what they applied.
            deadline: For the whole operation.

        Raises:
            FreecloudError: A survivor has become unreachable, or another recovery started first.
        """
        survivors = sorted(survivors, key=lambda each: each.is_copy and each.node_id != ledger_source)
        best = survivors[0]
        recorded = [each.epoch for each in self._ledger.state.directory.groups.values() if each.number == best.group]
        known = [
            *map(epoch_number, recorded),
            *(max(epoch_number(each.epoch), each.reserved_epoch) for each in survivors),
        ]
        for each in reversed(survivors):
            request = NextEpoch(best.group, max(known) + 1, opens=each is best)
            await self._peers.call(each.node_id, NEXT_EPOCH, request, deadline=deadline)

    async def finish(self, numbers: Collection[int], *, deadline: float) -> None:
        """Wait until these recovered Raft groups serve reads, then record their recoveries in the cluster state.

        Raises as `Ledger.propose`.
        """
        for hosted in await self._groups.open_all(deadline=deadline):
            if hosted.number in numbers:
                await hosted.read_barrier(deadline=deadline, is_recovering=True)
        await self.record_epochs(deadline=deadline)

    async def _serve_positions(self, caller: Caller, request: GroupPositionsRequest) -> GroupPositions:
        return GroupPositions(tuple(map(self._position_of, await self._groups.open_all(deadline=caller.deadline))))

    def _position_of(self, hosted: HostedGroup) -> GroupPosition:
        group, state, me = hosted.group, hosted.state, hosted.group.mark
        is_intact = group.has_opened_epoch or (state.stores.get(me.node_id) == me.store_id and not self._is_copy())
        position = group.epoch, group.status().reserved_epoch, state.is_complete, *group.log.last_entry()
        return GroupPosition(me.node_id, hosted.number, *position, group.configuration, is_intact, self._is_copy())

    async def _serve_next_epoch(self, caller: Caller, request: NextEpoch) -> InEpoch:
        hosted = next((each for each in self._groups.hosted.values() if each.number == request.group), None)
        if hosted is None:
            raise MissingError(f"this node does not host Raft group {request.group}")
        group = hosted.group
        if group.reserve_epoch(request.number) >= request.number:
            raise ConflictError("another recovery is in progress", hint="check `freecloud status`, then try again")
        await self._wait_written(hosted, caller.deadline)
        if request.opens:
            while isinstance(taken := group.recover(trio.current_time(), epoch_number(group.epoch) + 1), Busy):
                await self._wait_written(hosted, caller.deadline)
            assert not isinstance(taken, Refusal), "it was asked for the next one"
            await self._wait_written(hosted, caller.deadline)
        return InEpoch(group.epoch)

    async def _wait_written(self, hosted: HostedGroup, deadline: float) -> None:
        hosted.wake_host()
        await trio.lowlevel.checkpoint()
        while not hosted.group.is_flushed:
            if trio.current_time() >= deadline:
                raise DeadlineError("timed out writing the recovery to disk")
            await hosted.wait_progress(RETRY_S / 10)
