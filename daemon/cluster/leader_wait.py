"""Chooses how long a write to the cluster state waits for a leader before it fails."""

from __future__ import annotations

from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore

CHANGE_S = 10.0
"""The default timeout for a write to the cluster state. It covers an election and a slow disk several times over."""

CUT_OFF_CHANGE_S = 2.0
"""The shorter timeout on a node that has lost its quorum. It limits the steps that only wait for other nodes."""


def change_deadline(core: NodeCore, timeout_s: float = CHANGE_S) -> float:
    """Return the deadline for a write to the cluster state. It is shorter if this node is in a minority partition."""
    return deadline_in(CUT_OFF_CHANGE_S if core.ledger.has_lost_quorum() else timeout_s)
