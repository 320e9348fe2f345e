"""Takes a snapshot of the cluster state and the gossip membership for one planning pass."""

from __future__ import annotations

from collections.abc import Mapping

from consensus.ledger.ledger_state import LedgerState
from gossip.view import MemberView
from mesh.names import NodeId
from scheduler.planning.model import LONG_SEEN, ClusterView, DatabaseHosts, LeaderObservations, NodeFacts


def look(
    now: float,
    state: LedgerState,
    seen_by_gossip: Mapping[NodeId, MemberView],
    seen: LeaderObservations = LONG_SEEN,
    *,
    leader: NodeId | None = None,
    round_trips: Mapping[NodeId, Mapping[NodeId, float]] | None = None,
) -> ClusterView:
    """The view that `reconcile` and the explanations are made from; later changes do not reach it."""
    return ClusterView(
        now=now,
        apps=dict(state.apps),
        releases=dict(state.releases),
        assignments=dict(state.assignments),
        outs=dict(state.outs),
        memories=dict(state.log_resets),
        members=dict(state.members),
        gossip={node_id: NodeFacts(view.state, view.record) for node_id, view in seen_by_gossip.items()},
        seen=seen,
        runs=dict(state.runs.apps),
        hosted=frozenset(state.hosted),
        sleepers=state.sleep.nodes,
        stops=dict(state.runs.stops),
        volumes=dict(state.volumes.apps),
        volume_outcomes=state.volumes.outcomes,
        databases=DatabaseHosts(
            leader,
            state.postgres.server.primary.node if state.postgres.server else None,
            {name: database.app for name, database in state.postgres.databases.items()},
            round_trips or {},
        ),
    )
