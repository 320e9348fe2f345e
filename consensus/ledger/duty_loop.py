"""Carries out the leader's duties while this node leads; a deposed leader's proposals are refused by the ledger."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

import trio

from consensus.layout.duty import MOVED_AFTER_S
from consensus.ledger.leader_duties import Duties, GroupFacts, KeyMaker, MemberObservation, Plan
from consensus.ledger.leadership import Term, while_leading
from consensus.ledger.ledger import MAJORITY_LOST, Ledger
from consensus.ledger.ledger_entries import Entry, OpenEpoch
from consensus.ledger.voters import VoterStep
from mesh.errors import FreecloudError, OutcomeUnknown, UnavailableError
from mesh.names import NodeId

PROPOSE_S = 5.0
RETRY_S = 1.0
"""After a refusal or a timeout the plan is made anew, from what is known then; this is the pause before."""


class DutyLoop:
    """One task for the life of the daemon.

    Args:
        ledger: Told when this node leads, and proposed to.
        me: This node.
        keys: What a rotation needs.
        sights: What gossip sees now.
        group: The ledger's Raft group as its leader knows it.
        wait: Returns when the ledger or gossip changed since the last call, or at the given time.
        wall_ms: The wall clock.
        moved_after_s: Down for so long, and a node's copies of files are made anew elsewhere.
        note: Told of what was done, as (kind, text).
    """

    def __init__(
        self,
        ledger: Ledger,
        me: NodeId,
        keys: KeyMaker,
        *,
        sights: Callable[[], Mapping[NodeId, MemberObservation]],
        group: Callable[[], GroupFacts],
        wait: Callable[[float], Awaitable[None]],
        wall_ms: Callable[[], int],
        moved_after_s: float = MOVED_AFTER_S,
        note: Callable[[str, str], None],
    ) -> None:
        self._ledger = ledger
        self._me = me
        self._keys = keys
        self._sights = sights
        self._group = group
        self._wait = wait
        self._wall_ms = wall_ms
        self._moved_after_s = moved_after_s
        self._note = note

    async def run(self) -> None:
        """Perform the duties whenever this node leads, until cancelled."""
        await while_leading(self._ledger, self._wait, self._lead)

    async def _lead(self, term: Term) -> None:
        duties = Duties(self._me, self._keys, moved_after_s=self._moved_after_s, began=trio.current_time())
        while term.is_current():
            plan = duties.plan(trio.current_time(), self._wall_ms(), self._ledger.state, self._sights(), self._group())
            if await self._carry_out(plan):
                await self._wait(plan.again_at)
            else:
                await trio.sleep(RETRY_S)

    def _epoch_untold(self) -> tuple[Entry, ...]:
        """What the ledger is still to hear of an epoch: who opened it may have ended before it could say so."""
        mesh, epoch = self._ledger.state.mesh, self._ledger.status().epoch
        return (OpenEpoch(epoch, MAJORITY_LOST),) if mesh is not None and mesh.epoch < epoch else ()

    async def _carry_out(self, plan: Plan) -> bool:
        """False if something was refused or did not get through: the view it was made from is past.

        What is refused holds up nothing that follows: it may be refused for ever.
        """
        is_done = True
        for entry in (*self._epoch_untold(), *plan.entries):
            try:
                await self._ledger.propose(entry, deadline=trio.current_time() + PROPOSE_S)
            except (UnavailableError, OutcomeUnknown) as error:
                self._note("duty.refused", str(error))
                return False
            except FreecloudError as error:
                self._note("duty.refused", str(error))
                is_done = False
        return await self._change_voters(plan.step) and is_done

    async def _change_voters(self, step: VoterStep | None) -> bool:
        if step is None:
            return True
        self._note("ledger.voters", step.reason)
        try:
            await self._ledger.change_membership(step.voters, step.learners, deadline=trio.current_time() + PROPOSE_S)
        except FreecloudError as error:
            self._note("duty.refused", str(error))
            return False
        return True
