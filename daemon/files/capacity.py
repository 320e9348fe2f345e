"""Rejects a large upload before it starts if its announced size exceeds the mesh's estimated free space."""

from __future__ import annotations

from consensus.layout.table import COPIES
from daemon.cluster.core import NodeCore
from mesh.errors import ExhaustedError
from storage.chunks.lazy_store import LazyChunkStore
from storage.objects.service import Files
from storage.replication.capacity import MIB
from storage.replication.placement import part_time_in

LARGE_BYTES = 1 << 30
"""Smaller uploads skip the check for room, because the nodes' reports of free space are minutes old."""


async def check_room(core: NodeCore, chunks: LazyChunkStore, files: Files, announced_bytes: int) -> None:
    """Raise ExhaustedError if there cannot be room for as much: its sender would find out after days."""
    if announced_bytes < LARGE_BYTES:
        return
    part_time = part_time_in(core.ledger.state)
    offers = {
        node_id: offer for node_id, offer in core.ledger.state.layout.capacities.items() if node_id not in part_time
    }
    if not offers:
        return
    await files.indexes.refresh_ledger()  # the copies of groups are seconds old at most, and this is a guess
    all_bytes = sum(offer.weight for offer in offers.values()) * MIB // min(COPIES, len(offers))
    # What compresses, and what is there twice, takes less than its size; and all nodes are about as full as this one.
    held_bytes = sum(bucket.size_bytes for bucket in files.indexes.available_buckets())
    if (mine := offers.get(core.identity.node_id)) is not None:
        held_bytes = min(held_bytes, all_bytes * chunks.statistics().stored_bytes // (mine.weight * MIB))
    room_bytes = max(0, all_bytes - held_bytes)
    if announced_bytes > room_bytes:
        what = f"not enough space for {announced_bytes >> 30} GiB"
        why = f"the nodes have {room_bytes >> 30} GiB free in total"
        raise ExhaustedError(what, why=why, hint="add a node with more disk space", code="limit.room")
