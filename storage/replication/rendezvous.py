"""Rendezvous hashing: a deterministic order of nodes for chunk copies that the layout does not place.

Nodes are ranked by a hash of the node and the chunk, preferring distinct zones. That suffices for temporary handoff
nodes. Permanent placement uses the layout in the cluster state, because hashing is less balanced and less stable.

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
    """Return all nodes in order of preference for the chunk of this name."""
    scored = sorted(holders, key=lambda holder: (_score(name, holder), holder.node_id))
    first: list[Holder] = []
    zones: set[str] = set()
    for holder in scored:
        if len(first) < COPIES and holder.zone not in zones:
            first.append(holder)
            zones.add(holder.zone)
    chosen = {holder.node_id for holder in first}
    rest = [holder for holder in scored if holder.node_id not in chosen]
    return tuple([holder.node_id for holder in (*first, *rest)])


def _score(name: bytes, holder: Holder) -> bytes:
    """Return a node's score for a chunk. The lowest wins."""
    return blake3(name + holder.node_id.encode()).digest(8)
