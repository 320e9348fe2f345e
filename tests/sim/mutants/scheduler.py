"""Planted bugs of the scheduler: 24 to 26 of the faults page, and one of our own.

Not here: 23 (no ring yet).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from consensus.ledger.records import Assignment
from gossip.members import MemberState
from mesh.names import NodeId
from scheduler.planning import placement, reconcile
from scheduler.planning.model import ClusterView
from tests.sim import scheduling
from tests.sim.mutants.mutant import Mutant, replacing
from tests.sim.options import Options, patient

Made = Callable[..., Any]


def _nodes_come_back(options: Options) -> Options:
    """Daemons that are away until their apps have moved, and return with the ledger of yesterday."""
    return replace(
        patient(options), nodes=7, voters=3, safety_s=90.0, faults=("crash",), fault_gap_s=15.0, outage_s=30.0
    )


def _anywhere(original: Made) -> Made:
    return lambda room, wish, zones: (0, 0)


def _down_is_gone(original: Made) -> Made:
    def is_gone(self: ClusterView, node_id: NodeId) -> bool:
        return bool(original(self, node_id)) or self.facts(node_id).state is MemberState.DOWN

    return is_gone


def _whatever_was_assigned(original: Made) -> Made:
    """Each node goes on with what it was told once, whatever it was told since."""
    told: dict[NodeId, dict[str, Assignment]] = {}

    def assigned_to(node_id: NodeId, *rest: Any) -> dict[str, Assignment]:
        mine = told.setdefault(node_id, {})
        mine |= original(node_id, *rest)
        return dict(mine)

    return assigned_to


MUTANTS: tuple[Mutant, ...] = (
    Mutant(
        24,
        "replicas in one zone",
        replacing(placement, "_spread_rank", _anywhere),
        checkers=("placed",),
        adjust=patient,
    ),
    Mutant(
        25,
        "down moves replicas without out",
        replacing(ClusterView, "is_gone", _down_is_gone),
        checkers=("patience",),
        adjust=_nodes_come_back,
    ),
    Mutant(
        26,
        "stale assignment applied after a newer one",
        replacing(scheduling, "assigned_to", _whatever_was_assigned),
        checkers=("exclusive", "stale-assignment"),
        adjust=_nodes_come_back,
    ),
    Mutant(
        105,
        "an exclusive app moves at once",
        replacing(reconcile, "EXCLUSIVE_WAIT_S", lambda original: 1.0),
        checkers=("exclusive",),
        adjust=_nodes_come_back,
    ),
)
