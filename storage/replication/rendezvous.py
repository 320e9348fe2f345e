"""In which order nodes are asked to hold a chunk that the layout has given to nobody: by lot, the same on every node.

Each node has a lot for each chunk, by a hash of both; the best lots win, in zones apart as far as there are. That is
enough to find somebody who stands in for a while. Who holds a chunk for good stands in the ledger's table,
for lots are neither balanced nor steady: `python -m bench.ring` shows by how much.

Source: Thaler and Ravishankar, "Using name-based mappings to increase hit rates" (1998).
"""

from __future__ import annotations

from collections.abc import Sequence

from blake3 import blake3

from consensus.layout.table import COPIES
from mesh.dataclass import dataclass
from mesh.names import NodeId


@dataclass(frozen=True, slots=True)
class Holder:
    """A node that may hold chunks."""

    node_id: NodeId
    zone: str


def ranked(name: bytes, holders: Sequence[Holder]) -> tuple[NodeId, ...]:
    """All of them, those first that are to hold the chunk of this name."""
    lots = sorted(holders, key=lambda holder: (_lot(name, holder), holder.node_id))
    first: list[Holder] = []
    zones: set[str] = set()
    for holder in lots:
        if len(first) < COPIES and holder.zone not in zones:
            first.append(holder)
            zones.add(holder.zone)
    chosen = {holder.node_id for holder in first}
    rest = [holder for holder in lots if holder.node_id not in chosen]
    return tuple([holder.node_id for holder in (*first, *rest)])


def _lot(name: bytes, holder: Holder) -> bytes:
    """The smaller, the better."""
    return blake3(name + holder.node_id.encode()).digest(8)
