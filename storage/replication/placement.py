"""Computes which nodes store a chunk, as a pure function of the layout in the cluster state.

If an assigned node is down or full, a *handoff node* takes its copy. That copy counts towards the quorum, because
readers search all nodes, and repair moves it later. So writes continue with the same durability even if two nodes fail
at once. Part-time nodes take no part in this: they fetch their extra copies (`storage.maintenance.mirror`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING

from consensus.layout.table import COPIES, PARTITION_BITS, Layout
from consensus.ledger.records import MemberStatus
from mesh.dataclass import dataclass
from mesh.names import NodeId
from storage.replication.rendezvous import Holder, ranked

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState


WRITE_QUORUM = 2
"""The durable copies that a write needs before it is acknowledged; fewer if there are fewer nodes."""

JOIN_S = 10.0
"""The longest time that an upload waits for a node that has just joined."""

JOIN_POLL_S = 0.05

NAME_BITS = 256


def partition_of_chunk(name: bytes) -> int:
    """Return a chunk's partition: the first bits of its name, so that each partition is contiguous on disk."""
    return int.from_bytes(name[:2], "big") >> (16 - PARTITION_BITS)


def before(partition: int) -> bytes:
    """Return the last name before this partition's; b"" for the first partition."""
    first = partition << (NAME_BITS - PARTITION_BITS)
    return (first - 1).to_bytes(NAME_BITS // 8, "big") if first else b""


def handoff_candidates_in(state: LedgerState) -> tuple[Holder, ...]:
    """List the possible handoff nodes: always-on members that are not out, and are not draining if possible."""
    always_on = [member for member in state.active_members().values() if member.is_always_on and member.seen_alive]
    staying = [member for member in always_on if member.status is MemberStatus.ACTIVE] or always_on
    return tuple([Holder(member.node_id, member.zone) for member in staying if member.node_id not in state.outs])


def lost_in(state: LedgerState, *, is_away: Callable[[NodeId], bool]) -> frozenset[NodeId]:
    """Find the members that a recovered mesh continues without. One that was stopped after a drain is not lost."""
    if state.mesh is None or state.mesh.epoch <= 1:
        return frozenset()
    return frozenset(
        node_id
        for node_id, member in state.active_members().items()
        if member.seen_alive and member.status is MemberStatus.ACTIVE and is_away(node_id)
    )


def removed_in(state: LedgerState) -> frozenset[NodeId]:
    """Find the removed members, which the layout may still name for a moment."""
    return frozenset(node_id for node_id, member in state.members.items() if member.status is MemberStatus.REMOVED)


def part_time_in(state: LedgerState) -> frozenset[NodeId]:
    """Find the part-time members."""
    return frozenset(node_id for node_id, member in state.active_members().items() if member.is_part_time)


def counted_in(state: LedgerState, lost: Collection[NodeId]) -> tuple[Holder, ...]:
    """List the always-on members that decide whether an upload needs a second copy.

    A member counts from the moment it joins, even while it is down or stopped, until it is removed or `lost`.
    """
    members = state.active_members().values()
    return tuple(Holder(each.node_id, each.zone) for each in members if each.is_always_on and each.node_id not in lost)


def reserves_in(state: LedgerState, lost: Collection[NodeId] = ()) -> tuple[Holder, ...]:
    """List the members that must take a copy because handoff nodes are too few: new, draining or down ones."""
    others = handoff_candidates_in(state)
    if sum(other.node_id not in lost for other in others) >= WRITE_QUORUM:
        return ()
    return tuple([holder for holder in counted_in(state, lost) if holder not in others])


def has_newcomers(state: LedgerState) -> bool:
    """Check whether an always-on member has joined and not yet advertised its capacity, so may still be starting."""
    return any(
        member.is_always_on and node_id not in state.layout.capacities and node_id not in state.outs
        for node_id, member in state.active_members().items()
    )


def is_diskless(state: LedgerState, node_id: NodeId) -> bool:
    """Check whether a member is a hosted node that loses its disk when it restarts."""
    return node_id in state.hosted and state.hosted[node_id].diskless


def untrusted_in(state: LedgerState) -> tuple[Holder, ...]:
    """List the untrusted members that may hold extra copies: those that have a disk and are not draining."""
    untrusted = [
        one for one in state.active_members().values() if not one.trusted and not is_diskless(state, one.node_id)
    ]
    return tuple([Holder(one.node_id, one.zone) for one in untrusted if one.status is MemberStatus.ACTIVE])


@dataclass(frozen=True, slots=True)
class ChunkPlacement:
    """A snapshot of chunk placement, from this node's copy of the cluster state.

    Args:
        table: The partition layout. None if none is committed yet; rendezvous hashing then places chunks.
        others: The possible handoff nodes, including nodes that have just joined (`handoff_candidates_in`).
        untrusted: Untrusted nodes, whose extra copies never count towards a quorum (`untrusted_in`).
        reserves: Nodes that are asked for a copy when `others` are too few (`reserves_in`).
        has_newcomers: Whether a node that refuses a copy now may take it in a moment.
        gone: Nodes that are not asked for a copy, although the table may name them: lost, removed and part-time.
        part_time: Nodes whose extra copies never count towards a quorum, and are read last (`part_time_in`).
        may_go_alone: Whether this is the main node of two, which continues alone if the second is silent.
        full: Nodes that get no partitions, because they have advertised that they have no room.
    """

    table: Layout | None
    others: tuple[Holder, ...]
    untrusted: tuple[Holder, ...] = ()
    reserves: tuple[Holder, ...] = ()
    has_newcomers: bool = False
    gone: frozenset[NodeId] = frozenset()
    part_time: frozenset[NodeId] = frozenset()
    may_go_alone: bool = False
    full: frozenset[NodeId] = frozenset()

    @classmethod
    def of(
        cls, state: LedgerState, lost: frozenset[NodeId] = frozenset(), *, may_go_alone: bool = False
    ) -> ChunkPlacement:
        """Read the placement from the cluster state. `lost` is the result of `lost_in`."""
        nodes, part_time = (
            (handoff_candidates_in(state), untrusted_in(state), reserves_in(state, lost)),
            part_time_in(state),
        )
        gone = lost | removed_in(state) | part_time
        full = frozenset(node_id for node_id, offer in state.layout.capacities.items() if not offer.has_room)
        return cls(state.layout.table, *nodes, has_newcomers(state), gone, part_time, may_go_alone, full)

    @property
    def version(self) -> int:
        """The layout version that nodes send with their requests; 0 without a layout."""
        return 0 if self.table is None else self.table.version

    @property
    def has_moves(self) -> bool:
        return self.table is not None and any(place.incoming for place in self.table.places)

    def holders(self, name: bytes) -> tuple[NodeId, ...]:
        """Return the nodes that should store this chunk now."""
        if self.table is None:
            return ranked(name, self.others)[:COPIES]
        return self.table.holders(partition_of_chunk(name))

    def repair_targets(self, name: bytes) -> tuple[NodeId, ...]:
        """Return the always-on holders of a chunk, and the full nodes for lack of which it has too few holders."""
        holders = tuple([node_id for node_id in self.holders(name) if node_id not in self.part_time])
        if len(holders) >= COPIES or not self.full or self.is_moving(name):
            return holders
        full = [node_id for node_id in ranked(name, self.others) if node_id in self.full and node_id not in holders]
        return (*holders, *full)[:COPIES]

    def is_moving(self, name: bytes) -> bool:
        return self.table is not None and bool(self.table.places[partition_of_chunk(name)].incoming)

    def slots(self, name: bytes) -> tuple[NodeId | None, ...]:
        """Return the intended node of each copy of a new chunk, including incoming replicas.

        None stands for a copy without an assigned node, because the table may list fewer nodes than there are.
        """
        assigned = self.holders(name) if self.table is None else self.table.all_holders(partition_of_chunk(name))
        free = len(self._all_nodes(assigned)) - len(assigned)
        return (*assigned, *[None] * min(free, COPIES - len(assigned)))

    def handoff_nodes(self, name: bytes) -> tuple[NodeId, ...]:
        """Return the handoff nodes for a chunk, best first."""
        assigned = self.slots(name)
        return tuple([node_id for node_id in self._candidates(name) if node_id not in assigned])

    def is_safe(self, name: bytes, filled: Collection[NodeId | None], copies: int) -> bool:
        """Return whether the write of a chunk may be acknowledged.

        Args:
            name: The chunk's name.
            filled: Those of its `slots` that have a copy, on that node or a handoff node, or have no node left to try.
            copies: How many distinct nodes have one.
        """
        if copies < self.quorum_size(name):
            return False
        partition = partition_of_chunk(name)
        if self.table is None or not self.table.places[partition].holders:
            return True
        return self.table.is_written(partition, [node_id for node_id in filled if node_id is not None])

    def quorum_size(self, name: bytes) -> int:
        """Return the least number of copies with which a write may be acknowledged."""
        return max(1, min(WRITE_QUORUM, len(self._all_nodes(self.slots(name)) - self.gone)))

    def order(self, name: bytes) -> tuple[NodeId, ...]:
        """Return all nodes that could have this chunk, its holders first."""
        assigned = [node_id for node_id in self.slots(name) if node_id is not None]
        return tuple(dict.fromkeys([*assigned, *self._candidates(name)]))

    def accepts(self, name: bytes, version: int) -> bool:
        """Return whether a caller with this layout version knows the chunk's current placement."""
        return self.table is None or self.table.accepts(partition_of_chunk(name), version)

    def _all_nodes(self, assigned: Collection[NodeId | None]) -> set[NodeId]:
        known = {other.node_id for other in (*self.others, *self.reserves)}
        return known | {node_id for node_id in assigned if node_id is not None}

    def _candidates(self, name: bytes) -> tuple[NodeId, ...]:
        return (*ranked(name, self.others), *ranked(name, self.reserves))
