"""The scheduler's part on the node that leads: look, reconcile, propose; at every change, and when a plan asked for it.

Whatever is refused was planned from a view that is past: the next look makes a new plan. A leader that was deposed in
the middle does no harm, for each entry names what it expects.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Mapping

import trio

from consensus.ledger.leadership import Term, while_leading
from consensus.ledger.ledger import Ledger
from gossip.view import MemberView
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler.planning.model import Plan
from scheduler.planning.planner import TermPlanner

PROPOSE_S = 5.0
AGAIN_S = 0.5
"""After a refusal; what refused it is applied here within a heartbeat."""

CHECK_S_MAX = 60.0


class SchedulerLeader:
    """One task for the life of the daemon; does something only while this node leads.

    Args:
        ledger: Told when this node leads, and proposed to.
        sights: What gossip sees now.
        wait: Returns when the ledger or gossip changed since the last call, or at the given time.
        note: Told of what was refused, as (kind, text).
        now_ms: The wall clock, for cron.
        rebalance_after_s: The time for which a node must be up before replicas move to it; 0 starts no moves.
    """

    def __init__(
        self,
        ledger: Ledger,
        *,
        sights: Callable[[], Mapping[NodeId, MemberView]],
        wait: Callable[[float], Awaitable[None]],
        note: Callable[[str, str], None],
        now_ms: Callable[[], int] = lambda: time.time_ns() // 1_000_000,
        rebalance_after_s: float = 0.0,
    ) -> None:
        self._ledger = ledger
        self._sights = sights
        self._wait = wait
        self._note = note
        self._now_ms = now_ms
        self._rebalance_after_s = rebalance_after_s

    async def run(self) -> None:
        """Reconcile whenever this node leads, until cancelled."""
        await while_leading(self._ledger, self._wait, self._lead)

    async def _lead(self, term: Term) -> None:
        planner = TermPlanner(self._rebalance_after_s)
        while term.is_current():
            now = trio.current_time()
            plan = planner.plan(now, term.number, self._ledger.state, self._sights(), self._now_ms())
            if await self._propose(plan):
                await self._wait(now + min(plan.next_check_s, CHECK_S_MAX))
            else:
                await self._wait(trio.current_time() + AGAIN_S)

    async def _propose(self, plan: Plan) -> bool:
        """False if something was refused or did not get through."""
        for entry in plan.entries:
            try:
                await self._ledger.propose(entry, deadline=trio.current_time() + PROPOSE_S)
            except FreecloudError as error:
                self._note("scheduler.refused", str(error))
                return False
        return True
