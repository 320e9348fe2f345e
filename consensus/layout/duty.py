"""What the leader owes the layout: the next table when the members, or what they offer, have become others.

A machine, a part of `consensus.ledger.leader_duties`. It proposes nothing but what follows from the ledger and from how
long things have been so: who is down keeps its partitions for ten minutes, who was removed loses them at once.
"""

from __future__ import annotations

from collections.abc import Collection

from consensus.layout.change import Holder, next_layout
from consensus.layout.state import FEATURE_LEVEL, Abandon, Moves, SetLayout, for_layout
from consensus.layout.table import COPIES, Layout
from consensus.ledger.ledger_entries import Entry
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import MemberStatus
from mesh.names import NodeId

MOVED_AFTER_S = 600.0
"""Down for so long, and its copies are made anew elsewhere: most machines are back before."""

DRAINED_AFTER_S = 30.0
"""Whoever drains a node and leaves it running for so long wants to take it away. `freecloud down` drains one as well,
for the moment until its apps have moved, and it may be back in a minute."""

STEADY_S = 3.0
"""Without another change before newcomers are given anything: who starts five nodes would else have everything moved
five times."""


class LayoutDuty:
    """One leadership's memory of the members, as far as files care.

    Args:
        moved_after_s: For a node that is down.
    """

    def __init__(self, moved_after_s: float = MOVED_AFTER_S) -> None:
        self._moved_after_s = moved_after_s
        self._drained_after_s = min(DRAINED_AFTER_S, moved_after_s)
        self._steady_s = min(STEADY_S, moved_after_s)
        self._draining: dict[NodeId, float] = {}  # since when
        self._members: tuple[Holder, ...] = ()
        self._since = 0.0  # when they became these
        self._asked: tuple[Layout | None, tuple[Holder, ...]] = (None, ())  # for which the answer below was computed
        self._answer: Layout | None = None

    def plan(
        self, now: float, now_ms: int, state: LedgerState, here: Collection[NodeId], again: list[float]
    ) -> list[Entry]:
        """What is to be proposed now.

        Args:
            now: The machine's clock.
            now_ms: The leader's wall clock, by which the ledger says since when a node is out.
            here: The members that are alive, as gossip sees them.
            again: Is told when to look again.
        """
        if state.mesh is None or state.mesh.feature_level < FEATURE_LEVEL:
            return []
        members = self._holders(now, now_ms, state, here, again)
        if members != self._members:
            self._members, self._since = members, now
        table = state.layout.table
        if table is not None and (stuck := stuck_moves(table, members)):
            return [for_layout(Abandon(stuck))]
        if table is not None and not _is_urgent(table, members) and now < self._since + self._steady_s:
            again.append(self._since + self._steady_s)
            return []
        wish = self._next(table, members)
        return [] if wish is None or wish is table else [for_layout(SetLayout(wish))]

    def _next(self, table: Layout | None, members: tuple[Holder, ...]) -> Layout | None:
        """It takes 30 ms to compute, and the duties look at every change in the mesh."""
        known, known_members = self._asked
        if known is not table or known_members != members:
            self._asked = (table, members)
            self._answer = next_layout(table, members, COPIES) if members else table
        return self._answer

    def _holders(
        self, now: float, now_ms: int, state: LedgerState, here: Collection[NodeId], again: list[float]
    ) -> tuple[Holder, ...]:
        """The members that the layout is for."""
        before, self._draining = self._draining, {}
        found = []
        for node_id, member in sorted(state.active_members().items()):
            offer, out = state.layout.offers.get(node_id), state.outs.get(node_id)
            if offer is None or not member.trusted:
                continue
            if out is not None:
                left_s = self._moved_after_s - (now_ms - out.since_ms) / 1000
                if left_s <= 0:
                    continue
                again.append(now + left_s)
            weight = offer.weight
            if member.status is MemberStatus.DRAINING and (node_id in before or node_id in here):
                since = self._draining[node_id] = before.get(node_id, now)
                if now >= since + self._drained_after_s:
                    weight = 0
                elif node_id in here:
                    again.append(since + self._drained_after_s)
                else:
                    del self._draining[node_id]  # it went, and will be back
            found.append(Holder(node_id, weight, member.zone, offer.takes))
        return tuple(found)


def stuck_moves(table: Layout, members: Collection[Holder]) -> Moves:
    """The moves to nodes that have no room, and do not hold the partition already."""
    full = {member.node_id for member in members if not member.takes}
    indexes = {index for index, node_id in enumerate(table.nodes) if node_id in full}
    if not indexes:
        return ()
    return tuple(
        (partition, place.since)
        for partition, place in enumerate(table.places)
        if indexes.intersection(place.heirs).difference(place.holders)
    )


def _is_urgent(table: Layout, members: Collection[Holder]) -> bool:
    """Whether somebody who holds anything is gone, or wants to go."""
    staying = {member.node_id for member in members if member.weight}
    return not staying.issuperset(table.nodes)
