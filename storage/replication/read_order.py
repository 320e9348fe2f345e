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
    placement: ChunkPlacement,
    *,
    is_alive: Callable[[NodeId], bool],
    rtt_s: Callable[[NodeId], float],
) -> list[NodeId]:
    """List the other trusted nodes: the chunk's holders in this node's zone, its other holders from the nearest, and
    then the nodes that may have a copy by chance, and the part-time nodes that are awake. Nodes that are down come
    last."""
    zones = {other.node_id: other.zone for other in (*placement.others, *placement.reserves)}
    my_zone, holders = zones.get(me), placement.holders(name)

    def cost(node_id: NodeId) -> tuple[bool, int, bool, float]:
        is_down = not is_alive(node_id)
        if node_id in placement.part_time:
            return is_down, 2, False, 0.0
        if node_id not in holders:
            return is_down, 1, False, 0.0
        is_in_my_zone = bool(my_zone) and zones.get(node_id) == my_zone
        return is_down, 0, not is_in_my_zone, min(rtt_s(node_id), RTT_S_MAX) // RTT_STEP_S

    known = () if placement.table is None else placement.table.nodes  # a draining node may have stood in for a holder
    candidates = dict.fromkeys((*placement.order(name), *known, *sorted(placement.part_time)))
    left_out = {me, *(node_id for node_id in placement.part_time if not is_alive(node_id))}
    return sorted([node_id for node_id in candidates if node_id not in left_out], key=cost)
