"""Decides which peers get no background traffic, because their relay is near its traffic allowance."""

from __future__ import annotations

from consensus.ledger.ledger import Ledger
from daemon.base.clock import wall_ms
from daemon.cluster.allowances import is_repair_paused
from mesh.names import NodeId
from mesh.peers.peers import Peers


def is_rationed(ledger: Ledger, peers: Peers, node_id: NodeId) -> bool:
    """Return whether the link to a peer passes a hosted node that must relay no repair or rebalancing now."""
    if not ledger.state.hosted or (relay := peers.relay_of(node_id)) is None:
        return False
    return is_repair_paused(ledger.state, relay, wall_ms())
