"""Runs the leader's duties, such as changing voters, recording failed nodes and rotating keys, while this node leads.

The ledger rejects a deposed leader's proposals.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace

import trio

from consensus.layout.duty import MOVED_AFTER_S
from consensus.ledger.leader_duties import Duties, GroupFacts, KeyMaker, MemberObservation, Plan
from consensus.ledger.leadership import Term, while_leading
from consensus.ledger.ledger import Ledger, epoch_entry
from consensus.ledger.ledger_entries import Entry, MarkNewerData
from consensus.ledger.voters import VoterStep
from mesh.errors import FreecloudError, OutcomeUnknown, UnavailableError
from mesh.names import NodeId

PROPOSE_S = 5.0
RETRY_S = 1.0
"""The pause before planning again after a proposal was rejected or timed out."""


class DutyLoop:
    """Plans and proposes cluster maintenance, such as voter changes and key rotation, whenever this node leads.

    Args:
        keys: Creates keys and re-encrypts secrets for a key rotation.
        observations: Returns each member's current liveness.
        group: Returns the Raft group's configuration and replication progress.
        wait: Returns when the cluster state or gossip has changed since the last call, or at the given time.
        wall_ms: The wall clock.
        moved_after_s: The time for which a node must be down before its chunks are replicated to other nodes.
        note: Adds an event, given its kind and text.
    """

    def __init__(
        self,
        ledger: Ledger,
        me: NodeId,
        keys: KeyMaker,
        *,
        observations: Callable[[], Mapping[NodeId, MemberObservation]],
        group: Callable[[], GroupFacts],
        wait: Callable[[float], Awaitable[None]],
        wall_ms: Callable[[], int],
        moved_after_s: float = MOVED_AFTER_S,
        note: Callable[[str, str], None],
    ) -> None:
        self._ledger = ledger
        self._me = me
        self._keys = keys
        self._observations = observations
        self._group = group
        self._wait = wait
        self._wall_ms = wall_ms
        self._moved_after_s = moved_after_s
        self._note = note

    async def run(self) -> None:
        """Run cluster maintenance, such as voter changes, whenever this node is the Raft leader, until cancelled."""
        await while_leading(self._ledger, self._wait, self._lead)

    async def _lead(self, term: Term) -> None:
        duties = Duties(self._me, self._keys, moved_after_s=self._moved_after_s, began=trio.current_time())
        while term.is_current():
            plan = duties.plan(
                trio.current_time(), self._wall_ms(), self._ledger.state, self._observations(), self._group()
            )
            if await self._execute(replace(plan, entries=(*self._newer_data(), *plan.entries))):
                await self._wait(plan.again_at)
            else:
                await trio.sleep(RETRY_S)

    def _unrecorded_epoch(self) -> tuple[Entry, ...]:
        """Return the entry that records a forced recovery from quorum loss, if the cluster state still lacks it.

        The node that ran the recovery may have stopped before it proposed that entry.
        """
        mesh, epoch = self._ledger.state.mesh, self._ledger.status().epoch
        return (epoch_entry(epoch, self._me),) if mesh is not None and mesh.epoch < epoch else ()

    def _newer_data(self) -> list[Entry]:
        """Return the entries that record the nodes whose pulls showed that this one was rolled back."""
        refused, members = self._ledger.host.newer_peers, self._ledger.state.active_members()
        refused &= {node for node, member in members.items() if not member.has_newer_data}
        return [MarkNewerData(node) for node in sorted(refused)]

    async def _execute(self, plan: Plan) -> bool:
        """Propose a plan's entries and voter change. Return False if any failed, which calls for a new plan.

        A rejected entry does not block the later ones, because it may be rejected every time.
        """
        is_done = True
        for entry in (*self._unrecorded_epoch(), *plan.entries):
            try:
                await self._ledger.propose(entry, deadline=trio.current_time() + PROPOSE_S)
            except (UnavailableError, OutcomeUnknown) as error:
                self._note("duty.refused", str(error))
                return False
            except FreecloudError as error:
                self._note("duty.refused", str(error))
                is_done = False
        return await (self._hand_over() if plan.hands_over else self._change_voters(plan.step)) and is_done

    async def _hand_over(self) -> bool:
        self._note(
            "ledger.voters", "transferring leadership, because this node is drained, part-time or not the main node"
        )
        try:
            await self._ledger.transfer_leadership(deadline=trio.current_time() + PROPOSE_S)
        except FreecloudError as error:
            self._note("duty.refused", str(error))
            await trio.sleep(PROPOSE_S)  # each attempt blocks writes
            return False
        return True

    async def _change_voters(self, step: VoterStep | None) -> bool:
        if step is None:
            return True
        self._note("ledger.voters", step.reason)
        try:
            await self._ledger.change_membership(
                step.voters, step.learners, step.main, deadline=trio.current_time() + PROPOSE_S
            )
        except FreecloudError as error:
            self._note("duty.refused", str(error))
            return False
        return True
