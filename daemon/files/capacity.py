"""Rejects a large upload before it starts if its announced size exceeds the mesh's estimated free space."""

from __future__ import annotations

from collections.abc import Collection

from daemon.base.sizes import format_size
from daemon.cluster.core import NodeCore
from mesh.errors import ExhaustedError
from storage.chunks.lazy_store import LazyChunkStore
from storage.objects.service import Files
from storage.replication.capacity import MIB
from storage.replication.placement import WRITE_QUORUM, part_time_in, removed_in
from storage.replication.write_quorum import NO_ROOM, ROOM_ADVICE, advice_for_one_copy

LARGE_BYTES = 1 << 30
"""Smaller uploads skip the check for room, because the nodes' reports of free space are minutes old."""


def _two_copy_bytes(capacities: Collection[int]) -> int:
    """Return how much fits with two copies on different nodes, or on the only node."""
    total = sum(capacities)
    return total if len(capacities) < WRITE_QUORUM else min(total // 2, total - max(capacities))


async def check_room(core: NodeCore, chunks: LazyChunkStore, files: Files, announced_bytes: int, bucket: str) -> None:
    """Raise ExhaustedError if there cannot be room for as much in this bucket: its sender would find out after days."""
    if announced_bytes < LARGE_BYTES:
        return
    left_out = part_time_in(core.ledger.state) | removed_in(core.ledger.state)
    offers = core.ledger.state.layout.capacities
    capacities = {node_id: offer.weight * MIB for node_id, offer in offers.items() if node_id not in left_out}
    if not capacities:
        return
    await files.indexes.refresh(bucket, allow_stale=True)  # the other groups are seconds old, and this is a guess
    buckets = files.indexes.available_buckets()
    # What compresses, and what is there twice, takes less than its size; and all nodes are about as full as this one.
    mine = capacities.get(core.identity.node_id)
    fullness = 1.0 if mine is None else min(1.0, chunks.statistics().stored_bytes / mine)

    def free_bytes(all_bytes: int, sizes: Collection[int]) -> int:
        return all_bytes - min(sum(sizes), int(all_bytes * fullness))

    one_copy_bytes = free_bytes(sum(capacities.values()), [each.size_bytes for each in buckets])
    room_bytes, copies = one_copy_bytes, ""
    if len(capacities) > 1 and not any(each.name == bucket and each.min_copies < WRITE_QUORUM for each in buckets):
        sizes = [each.size_bytes for each in buckets if each.min_copies >= WRITE_QUORUM]
        room_bytes = min(one_copy_bytes, free_bytes(_two_copy_bytes(capacities.values()), sizes))
        copies = " with two copies"
    if announced_bytes > room_bytes:
        what = f"not enough space for {format_size(announced_bytes)}"
        why = f"the nodes have room for {format_size(room_bytes)}{copies}"
        hint = advice_for_one_copy(bucket) if announced_bytes <= one_copy_bytes else ROOM_ADVICE
        raise ExhaustedError(what, why=why, hint=hint, code=NO_ROOM)
