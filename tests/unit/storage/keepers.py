"""Nodes that hold chunks, over real links; what they have agreed on is at hand, and each may be behind."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import trio

from consensus.layout.change import Holder as Member
from consensus.layout.change import next_layout
from consensus.layout.state import LayoutState, SetLayout, for_layout
from consensus.layout.table import COPIES, Layout
from consensus.ledger.ledger_entries import Done, ForPart
from consensus.ledger.ledger_facts import Context
from mesh.errors import UnavailableError
from mesh.job import Jobs
from mesh.names import NodeId
from storage.chunks.lazy_store import LazyChunkStore
from storage.maintenance.rebalance import PartitionMover
from storage.maintenance.repair import RepairWorker
from storage.objects.objects import Objects
from storage.replication.placement import ChunkPlacement
from storage.replication.rendezvous import Holder
from storage.replication.replicator import ChunkReplicator
from storage.replication.throttle import Throttle
from tests.unit.mesh.nodes import Node, make_nodes, running
from tests.unit.storage.chunk_stores import chunk_store_at
from tests.unit.storage.fake_files import lone_uploads


@dataclass
class Mesh:
    """What all have agreed on; the tests change it."""

    layout: LayoutState = field(default_factory=LayoutState)
    others: tuple[Holder, ...] = ()
    away: set[NodeId] = field(default_factory=set)
    part_time: frozenset[NodeId] = frozenset()
    behind: dict[NodeId, Layout | None] = field(default_factory=dict)  # who has not heard of the newest table
    refreshed: int = 0
    throttle: Throttle = field(default_factory=Throttle)  # of all nodes

    @property
    def table(self) -> Layout:
        assert self.layout.table is not None
        return self.layout.table

    def placement(self, node_id: NodeId) -> ChunkPlacement:
        table = self.behind.get(node_id, self.layout.table)
        return ChunkPlacement(table, self.others, gone=self.part_time, part_time=self.part_time)

    async def refresh(self, node_id: NodeId) -> None:
        await trio.lowlevel.checkpoint()
        self.refreshed += 1
        self.behind.pop(node_id, None)

    def say(self, node_id: NodeId, entry: ForPart) -> None:
        assert isinstance(self.layout.run(entry.payload, Context(1, 1, 0, node_id)), Done)

    def give_to(self, nodes: Sequence[NodeId], draining: Sequence[NodeId] = ()) -> None:
        """Agree on the layout that these members should have."""
        members = [Member(node_id, 0 if node_id in draining else 1000, "") for node_id in nodes]
        self.say(nodes[0], for_layout(SetLayout(next_layout(self.layout.table, members, COPIES))))


@dataclass
class Keeper:
    """One node with its chunks."""

    node: Node
    chunk_store: LazyChunkStore
    copies: ChunkReplicator
    repair_worker: RepairWorker
    moves: PartitionMover

    @property
    def id(self) -> NodeId:
        return self.node.id

    @property
    def objects(self) -> Objects:
        return Objects(self.copies)

    def holds(self, name: bytes) -> bool:
        return name in self.chunk_store.has([name])


@asynccontextmanager
async def keepers(folder: Path, count: int, *, holding: int | None = None) -> AsyncIterator[tuple[list[Keeper], Mesh]]:
    """So many nodes, of which the first ones hold all partitions; 0: nothing is agreed on yet."""
    nodes = make_nodes(folder, count)
    mesh = Mesh(others=tuple(Holder(node.id, "") for node in nodes))
    if holding != 0:
        mesh.give_to([node.id for node in nodes[:holding]])
    made = [_keeper(node, folder / f"chunks{number}", mesh) for number, node in enumerate(nodes)]
    async with running(nodes) as nursery:
        for keeper in made:
            await nursery.start(keeper.copies.run)
        yield made, mesh


def _keeper(node: Node, chunks: Path, mesh: Mesh) -> Keeper:
    chunks.mkdir()
    chunk_store = chunk_store_at(chunks)

    async def never(until: float) -> None:
        await trio.sleep_forever()

    async def refresh(deadline: float) -> None:
        await mesh.refresh(node.id)

    async def propose(entry: ForPart, *, deadline: float) -> None:
        await trio.lowlevel.checkpoint()
        mesh.say(node.id, entry)

    async def read_barrier(*, deadline: float) -> int:
        raise UnavailableError("nobody says which objects there are")

    def is_here(node_id: NodeId) -> bool:
        return node_id not in mesh.away

    copies = ChunkReplicator(
        node.id,
        chunk_store,
        node.peers,
        node.server,
        placement=lambda: mesh.placement(node.id),
        refresh=refresh,
        is_alive=is_here,
        check_copy=lambda: None,
    )
    ledger: Any = SimpleNamespace(state=SimpleNamespace(layout=mesh.layout), propose=propose, read_barrier=read_barrier)
    nothing: Any = None  # what refers to chunks is not asked here
    told = {"wait": never, "throttle": mesh.throttle, "jobs": Jobs(), "note": lambda kind, text: None}
    uploads = lone_uploads()
    repair_worker = RepairWorker(
        node.id, chunk_store, copies, nothing, uploads, ledger, placement=lambda: mesh.placement(node.id), **told
    )
    moves = PartitionMover(node.id, chunk_store, copies, ledger, is_alive=is_here, **told)
    return Keeper(node, chunk_store, copies, repair_worker, moves)
