"""The replicated storage layout: advertised capacities, the partition table and the progress of moves.

This is a sub-state-machine of the cluster state. Each node reports its own capacity and the partitions that it has
received; only the leader proposes tables (`consensus.layout.duty`). The entry with the last incoming replica's report
also completes the move, so no leader has to track reports.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.layout.table import PARTITIONS, Layout
from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, conflict, done, refused
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec

PART = "layout"

LAYOUT = Codec()
"""The codec for layout entries and snapshots. The whole table encodes to about 8 KiB."""

Moves = tuple[tuple[int, int], ...]
"""Partition moves, each as the partition and the layout version that identifies its move (`Place.since`)."""

CAPACITIES_MAX = 10_000
"""The most nodes that can advertise capacity; equal to the member limit."""


@LAYOUT.message("layout.offer")
@dataclass(frozen=True, slots=True)
class Offer:
    """Advertises the proposing node's capacity for file storage."""

    weight: int  # MiB, including the space that files already use; at least 1
    has_room: bool  # it has room for more


@LAYOUT.message("layout.set")
@dataclass(frozen=True, slots=True)
class SetLayout:
    """Installs the next partition table; refused as `conflict` unless its version is the current one plus one."""

    layout: Layout


@LAYOUT.message("layout.arrived")
@dataclass(frozen=True, slots=True)
class Arrived:
    """Reports that the proposing node has fully received these partitions. Superseded moves are ignored."""

    moves: Moves


@LAYOUT.message("layout.abandon")
@dataclass(frozen=True, slots=True)
class Abandon:
    """The Raft entry that cancels partition moves to full nodes. The partitions stay where they are."""

    moves: Moves


@LAYOUT.message("layout.mirrored")
@dataclass(frozen=True, slots=True)
class Mirrored:
    """Reports how complete the extra copies of the proposing part-time node are."""

    position: int  # the sum of the last applied entries of all object indexes that the report covers
    synced_ms: int  # the leader's time up to which the node has had every chunk; 0 keeps the earlier report's
    missing: int  # chunks that those indexes reference and the node lacks
    is_full: bool


Change = Offer | SetLayout | Arrived | Abandon | Mirrored


@LAYOUT.message("layout.snapshot", version=2, upgrades={1: lambda fields: [*fields, []]})
@dataclass(frozen=True, slots=True)
class LayoutSnapshot:
    table: Layout | None
    capacities: tuple[tuple[NodeId, int, bool], ...]  # by node
    arrived: tuple[tuple[NodeId, bytes], ...]  # by node; a big-endian bit set in which bit p is partition p
    mirrored: tuple[tuple[NodeId, Mirrored], ...] = ()  # by node


def for_layout(change: Change) -> ForPart:
    """Wrap a change to the storage partitions' placement in an entry for the cluster state's Raft log."""
    return ForPart(PART, LAYOUT.encode(change))


class LayoutState:
    """The sub-state-machine for the storage layout; only committed entries change it."""

    name = PART

    def __init__(self) -> None:
        self.table: Layout | None = None
        """The partition table; None until a node has advertised capacity."""
        self._capacities: dict[NodeId, Offer] = {}
        self._mirrored: dict[NodeId, Mirrored] = {}
        self._arrived: dict[NodeId, int] = {}  # partitions as the bits of a number
        self._awaited: dict[NodeId, dict[int, int]] = {}  # per-node cache of `awaited`, cleared on each change
        self._encoded: bytes | None = b""  # cached snapshot, which is requested more often than the layout changes

    @property
    def capacities(self) -> Mapping[NodeId, Offer]:
        return MappingProxyType(self._capacities)

    @property
    def mirrored(self) -> Mapping[NodeId, Mirrored]:
        """The last report of each node that is or was part-time."""
        return MappingProxyType(self._mirrored)

    def awaited(self, node_id: NodeId) -> Mapping[int, int]:
        """Return the partitions still moving to a node, each with the layout version at which its move began."""
        if node_id not in self._awaited:  # cached, because each node asks on every change in the mesh
            self._awaited[node_id] = self._find_awaited(node_id)
        return MappingProxyType(self._awaited[node_id])

    def _find_awaited(self, node_id: NodeId) -> dict[int, int]:
        table = self.table
        if table is None or node_id not in table.nodes:
            return {}
        me, arrived = table.nodes.index(node_id), self._arrived.get(node_id, 0)
        return {
            partition: place.since
            for partition, place in enumerate(table.places)
            if me in place.incoming and me not in place.holders and not arrived >> partition & 1
        }

    # --- the `Part` interface -----------------------------------------------------------------------------------

    def run(self, payload: bytes, context: Context) -> Result:
        try:
            change: object = LAYOUT.decode(payload)
        except ProtocolError as error:  # deterministic on every node; this version never writes such an entry
            return refused("unreadable", "this entry about the layout cannot be read", str(error))
        self._encoded = None
        self._awaited.clear()
        match change:
            case Offer():
                return self._set_capacity(context.proposer, change)
            case SetLayout(layout=layout):
                return self._set(layout)
            case Arrived(moves=moves):
                return self._note_arrived(context.proposer, moves)
            case Abandon(moves=moves):
                if self.table is not None:
                    self._set_table(self.table.abandoned(dict(moves)))
                return done()
            case Mirrored():
                return self._note_mirrored(context.proposer, change)
        return refused("unreadable", f"a {type(change).__name__} changes nothing")

    def snapshot(self, at: int = 0) -> bytes:
        if self._encoded is None:
            capacities = tuple(
                (node, capacity.weight, capacity.has_room) for node, capacity in sorted(self._capacities.items())
            )
            arrived = [(node, bits.to_bytes(PARTITIONS // 8, "big")) for node, bits in sorted(self._arrived.items())]
            mirrored = tuple(sorted(self._mirrored.items()))
            self._encoded = LAYOUT.encode_oldest(LayoutSnapshot(self.table, capacities, tuple(arrived), mirrored))
        return self._encoded

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        snapshot = _read(payload)
        self.table = snapshot.table
        self._capacities = {node: Offer(weight, has_room) for node, weight, has_room in snapshot.capacities}
        self._arrived = {node: int.from_bytes(bits, "big") for node, bits in snapshot.arrived}
        self._mirrored = dict(snapshot.mirrored)
        self._encoded = payload
        self._awaited.clear()

    # --- changes ----------------------------------------------------------------------------------------------

    def _set_capacity(self, proposer: NodeId, capacity: Offer) -> Result:
        if capacity.weight < 1:
            return refused("offer", "a node cannot offer less than nothing", f"it says {capacity.weight} MiB")
        if proposer not in self._capacities and len(self._capacities) >= CAPACITIES_MAX:
            return refused("limit.offers", "too many nodes have offered something")
        self._capacities[proposer] = capacity
        return done()

    def _note_mirrored(self, proposer: NodeId, report: Mirrored) -> Result:
        before = self._mirrored.get(proposer)
        if before is None and len(self._mirrored) >= CAPACITIES_MAX:
            return refused("limit.offers", "too many nodes have reported extra copies")
        synced_ms = report.synced_ms or (before.synced_ms if before else 0)
        self._mirrored[proposer] = replace(report, synced_ms=synced_ms)
        return done()

    def _set(self, layout: Layout) -> Result:
        version = 0 if self.table is None else self.table.version
        if layout.version != version + 1:
            return conflict("this is not the next layout", f"the present one has version {version}")
        self._set_table(layout)
        self._end(dict(layout.moving()))  # moves that need no copying finish immediately
        return done()

    def _note_arrived(self, proposer: NodeId, moves: Iterable[tuple[int, int]]) -> Result:
        awaited = self.awaited(proposer)
        arrived = {partition: since for partition, since in moves if awaited.get(partition) == since}
        if arrived:
            bits = sum(1 << partition for partition in arrived)
            self._arrived[proposer] = self._arrived.get(proposer, 0) | bits
            self._awaited.clear()
            self._end(arrived)
        return done()

    def _end(self, moves: Mapping[int, int]) -> None:
        """Mark each of these partition moves as finished if all its destination nodes have received the data."""
        table = self.table
        assert table is not None, "it moves"
        ended = {}
        for partition, since in moves.items():
            place = table.places[partition]
            coming = [table.nodes[newcomer] for newcomer in place.incoming if newcomer not in place.holders]
            if all(self._arrived.get(node, 0) >> partition & 1 for node in coming):
                ended[partition] = since
        self._set_table(table.finished(ended))

    def _set_table(self, table: Layout) -> None:
        """Switch to a new partition table, and forget the progress of any partition move that it ends or changes."""
        before, self.table = self.table, table
        self._awaited.clear()
        if before is None or before is table:
            return
        continuing = sum(
            1 << partition
            for partition, (old, new) in enumerate(zip(before.places, table.places, strict=True))
            if new.incoming and old.since == new.since
        )
        self._arrived = {node: bits & continuing for node, bits in self._arrived.items() if bits & continuing}


def _read(payload: bytes) -> LayoutSnapshot:
    """Decode a layout snapshot. Raises DamagedError if it is invalid."""
    try:
        return LAYOUT.decode(payload, LayoutSnapshot) if payload else LayoutSnapshot(None, (), ())
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the storage layout", why=str(error)) from error
