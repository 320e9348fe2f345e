"""The scheduler's loop on the Raft leader: plans replica placement and proposes it, after each change or on a timer.

A rejected entry was planned from a stale view, so the loop plans again. A leader that is deposed midway does no harm,
because each entry carries its preconditions.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Mapping
from math import inf

import trio

from consensus.ledger.leadership import Term, while_leading
from consensus.ledger.ledger import Ledger
from gossip.view import MemberView
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler.planning.cluster_view import look
from scheduler.planning.model import AskRoundTrips, Plan
from scheduler.planning.planner import TermPlanner

PROPOSE_S = 5.0
AGAIN_S = 0.5
"""The longest wait to plan again after a rejected proposal. The conflicting entry applies within a heartbeat."""

CHECK_S_MAX = 60.0

DISTANCES_S = 10.0
"""For how long the round trips from a database's host are used. They are only asked for when there is work to do."""


class SchedulerLeader:
    """Plans and proposes replica placement whenever this node is the Raft leader, and is idle otherwise.

    Args:
        sights: Returns the current view of each member.
        wait: Returns when the cluster state or gossip has changed since the last call, or at the given time.
        note: Adds an event, given its kind and text, when a proposal fails.
        round_trips: Asks a node for its round trips.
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
        round_trips: AskRoundTrips,
        now_ms: Callable[[], int] = lambda: time.time_ns() // 1_000_000,
        rebalance_after_s: float = 0.0,
    ) -> None:
        self._ledger = ledger
        self._sights = sights
        self._wait = wait
        self._note = note
        self._round_trips = round_trips
        self._asked_at: dict[NodeId, float] = {}  # by database host, in this term
        self._now_ms = now_ms
        self._rebalance_after_s = rebalance_after_s

    async def run(self) -> None:
        """Reconcile whenever this node leads, until cancelled."""
        await while_leading(self._ledger, self._wait, self._lead)

    async def _lead(self, term: Term) -> None:
        planner = TermPlanner(self._rebalance_after_s, self._ledger.leader)
        self._asked_at = {}
        while term.is_current():
            now = trio.current_time()
            planner.main_node = pair.main if (pair := self._ledger.pair) else None
            plan = planner.plan(now, term.number, self._ledger.state, self._sights(), self._now_ms())
            if plan.entries and await self._measure(planner):
                continue
            if await self._propose(plan):
                await self._wait(now + min(plan.next_check_s, CHECK_S_MAX))
            else:
                await self._wait(trio.current_time() + AGAIN_S)

    async def _measure(self, planner: TermPlanner) -> bool:
        """Renew the planner's round trips if they are outdated. Return whether to plan again."""
        now = trio.current_time()
        view = look(now, self._ledger.state, self._sights(), leader=self._ledger.leader)
        hosts = view.live_hosts(view.manifest_of(app.name, app.current) for app in view.apps.values())
        if all(now < self._asked_at.get(host, -inf) + DISTANCES_S for host in hosts):
            return False
        planner.round_trips = {host: await self._round_trips(host) for host in hosts}
        self._asked_at = dict.fromkeys(hosts, trio.current_time())
        return True

    async def _propose(self, plan: Plan) -> bool:
        """Propose a plan's entries in order. Stop and return False at the first one that fails."""
        for entry in plan.entries:
            try:
                await self._ledger.propose(entry, deadline=trio.current_time() + PROPOSE_S)
            except FreecloudError as error:
                self._note("scheduler.refused", str(error))
                return False
        return True
