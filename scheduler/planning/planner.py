"""The leader's per-term planner, which updates its timers and computes the next scheduling plan. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from consensus.ledger.ledger_entries import SetApp
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import ReleaseState
from gossip.view import MemberView
from mesh.names import NodeId
from scheduler.planning.cluster_view import look
from scheduler.planning.model import ClusterView, LeaderObservations, Plan
from scheduler.planning.one_offs import observe_runs
from scheduler.planning.reconcile import reconcile
from scheduler.planning.timers import observe

if TYPE_CHECKING:
    from scheduler.planning.rebalancing import Rebalancer


class TermPlanner:
    """Computes the leader's scheduling plans, and keeps its timers between them for one Raft term.

    Args:
        rebalance_after_s: The time for which a node must be up before replicas spread to it; 0 spreads none.
        leader: This node, near which apps that use the built-in database are placed.
    """

    def __init__(self, rebalance_after_s: float = 0.0, leader: NodeId | None = None) -> None:
        self.round_trips: Mapping[NodeId, Mapping[NodeId, float]] = {}
        """See `DatabaseHosts`. The caller keeps them current."""
        self.main_node: NodeId | None = None
        """That of a mesh of two. The caller keeps it current."""
        self._leader = leader
        self._rebalance_after_s = rebalance_after_s
        self._rebalancer: Rebalancer | None = None
        self._seen: LeaderObservations | None = None
        self._term = 0

    def end(self) -> None:
        """This node does not lead any more: what it has seen is past."""
        self._seen = None

    def plan(
        self, now: float, term: int, state: LedgerState, sights: Mapping[NodeId, MemberView], wall_ms: int = 0
    ) -> Plan:
        """What to propose now.

        Args:
            now: The node's monotonic clock.
            term: In which it leads.
            state: The ledger as applied here.
            sights: What gossip sees.
            wall_ms: The node's wall clock, for cron.
        """
        if self._seen is None or term != self._term:
            # Another led meanwhile, perhaps unnoticed: what it did between two looks was not seen.
            self._seen, self._term, self._rebalancer = LeaderObservations(led_since=now), term, None
        view = look(now, state, sights, self._seen, leader=self._leader, round_trips=self.round_trips)
        self._seen = observe_runs(self._seen, observe(self._seen, view), view)
        view = replace(view, seen=self._seen, wall_ms=wall_ms, main_node=self.main_node)
        plan = reconcile(view)
        if any(isinstance(entry, SetApp) and _needs_amendments(view, entry) for entry in plan.entries):
            from scheduler.planning.rollbacks import with_amendments

            plan = with_amendments(view, plan)
        has_part_time = any(member.is_part_time for member in view.members.values())
        if self._rebalancer is None and len(view.assignments) > (0 if has_part_time else 1):
            from scheduler.planning.rebalancing import Rebalancer

            self._rebalancer = Rebalancer(self._rebalance_after_s)
        return plan if self._rebalancer is None else self._rebalancer.extend(view, plan)


def _needs_amendments(view: ClusterView, verdict: SetApp) -> bool:
    """Check whether a release fails now, or has failed before. Others do not load the code of rollbacks."""
    manifest = view.manifest_of(verdict.app.name, verdict.expected_current)
    return verdict.app.state is ReleaseState.FAILED or (manifest is not None and manifest.origin.has_failed)
