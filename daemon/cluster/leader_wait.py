"""Chooses how long a write to the cluster state waits for a leader before it fails."""

from __future__ import annotations

import trio

from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore

CHANGE_S = 10.0
"""The default timeout for a write to the cluster state. It covers an election and a slow disk several times over."""

CUT_OFF_AFTER_S = 5.0
CUT_OFF_CHANGE_S = 2.0
"""The shorter write timeout in a minority partition: no leader for `CUT_OFF_AFTER_S`, and no quorum reachable."""


def change_deadline(core: NodeCore, timeout_s: float = CHANGE_S) -> float:
    """Return the deadline for a write to the cluster state. It is shorter if this node is in a minority partition."""
    ledger = core.ledger
    quorum = ledger.quorum()
    leaderless_s = min(ledger.age(), trio.current_time() - core.started_at)
    cut_off = not quorum.has_leader and len(quorum.reached) < quorum.needed and leaderless_s > CUT_OFF_AFTER_S
    return deadline_in(CUT_OFF_CHANGE_S if cut_off else timeout_s)
