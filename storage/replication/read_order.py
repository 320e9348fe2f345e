"""The order in which a node asks other nodes for a chunk. It does no I/O."""

from __future__ import annotations

from collections.abc import Callable

from mesh.names import NodeId
from storage.replication.placement import ChunkPlacement

RTT_STEP_S = 0.005
"""Round-trip times within one step count as equal, so that reads on a LAN are spread over all holders."""

RTT_S_MAX = 10.0


def read_order(
    me: NodeId,
    name: bytes,
    places: ChunkPlacement,
    *,
    is_here: Callable[[NodeId], bool],
    rtt_s: Callable[[NodeId], float],
) -> list[NodeId]:
    """List the other trusted nodes: the chunk's holders in this node's zone, its other holders from the nearest, and
    then the nodes that may have a copy by chance. Nodes that are down come last."""
    zones = {other.node_id: other.zone for other in (*places.others, *places.reserves)}
    my_zone, holders = zones.get(me), places.holders(name)

    def cost(node_id: NodeId) -> tuple[bool, bool, bool, float]:
        is_down = not is_here(node_id)
        if node_id not in holders:
            return is_down, True, False, 0.0
        is_in_my_zone = bool(my_zone) and zones.get(node_id) == my_zone
        return is_down, False, not is_in_my_zone, min(rtt_s(node_id), RTT_S_MAX) // RTT_STEP_S

    known = () if places.table is None else places.table.nodes  # a draining node may have stood in for a holder
    return sorted([node_id for node_id in dict.fromkeys((*places.order(name), *known)) if node_id != me], key=cost)
