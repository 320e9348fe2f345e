"""One node's looks at the cluster while it leads: what it has seen so far, and the next plan. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from consensus.ledger.ledger_state import LedgerState
from gossip.view import MemberView
from mesh.names import NodeId
from scheduler.planning.cluster_view import look
from scheduler.planning.model import Plan, Sightings
from scheduler.planning.one_offs import observe_runs
from scheduler.planning.reconcile import reconcile
from scheduler.planning.timers import observe


class Reign:
    """Remembers from look to look, for as long as the same node leads in the same term."""

    def __init__(self) -> None:
        self._seen: Sightings | None = None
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
            self._seen, self._term = Sightings(led_since=now), term
        view = look(now, state, sights, self._seen)
        self._seen = observe_runs(self._seen, observe(self._seen, view), view)
        return reconcile(replace(view, seen=self._seen, wall_ms=wall_ms))
