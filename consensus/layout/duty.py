"""The leader's planner for a new partition table when members or their advertised capacities change.

It does no I/O and is driven by `consensus.ledger.leader_duties`. Its proposals depend only on the cluster state and
elapsed time: a node that is down keeps its partitions for ten minutes, and a removed node loses them immediately.
A node that becomes part-time loses them as soon as each has an always-on holder.
"""

from __future__ import annotations

from collections.abc import Collection

from consensus.layout.change import Holder, next_layout
from consensus.layout.state import Abandon, Moves, SetLayout, for_layout
from consensus.layout.table import COPIES, Layout
from consensus.ledger.ledger_entries import Entry
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import MemberStatus
from mesh.names import NodeId

MOVED_AFTER_S = 600.0
"""How long a node may be down before its partitions are re-replicated elsewhere. Most machines return sooner."""

DRAINED_AFTER_S = 30.0
"""How long a draining node must keep running before its partitions move.

`freecloud down` also drains a node, but only until its apps have moved, and that node may be back in a minute.
"""

STEADY_S = 3.0
"""How long membership must be stable before new nodes get partitions, so that five joins cause one rebalance."""


class LayoutDuty:
    """Plans changes to the partition table during one leadership term.

    Args:
        moved_after_s: How long a node may be down before its partitions move.
    """

    def __init__(self, moved_after_s: float = MOVED_AFTER_S) -> None:
        self._moved_after_s = moved_after_s
        self._drained_after_s = min(DRAINED_AFTER_S, moved_after_s)
        self._steady_s = min(STEADY_S, moved_after_s)
        self._draining: dict[NodeId, float] = {}  # when each node started draining
        self._members: tuple[Holder, ...] = ()
        self._since = 0.0  # when `_members` last changed
        self._cache_key: tuple[Layout | None, tuple[Holder, ...]] = (None, ())  # the cache key of `_cached_layout`
        self._cached_layout: Layout | None = None

    def plan(
        self, now: float, now_ms: int, state: LedgerState, alive: Collection[NodeId], wake_times: list[float]
    ) -> list[Entry]:
        """Return the Raft entries to propose now to change which nodes store each partition.

        Args:
            now: The monotonic time.
            now_ms: The leader's wall clock, which the cluster state uses to record when a node went down.
            alive: The members that gossip considers alive.
            wake_times: Times at which to plan again are appended to this list.
        """
        if state.mesh is None:
            return []
        members = self._holders(now, now_ms, state, alive, wake_times)
        if members != self._members:
            self._members, self._since = members, now
        table = state.layout.table
        if table is not None and (stuck := stuck_moves(table, members)):
            return [for_layout(Abandon(stuck))]
        if table is not None and not _is_urgent(table, members) and now < self._since + self._steady_s:
            wake_times.append(self._since + self._steady_s)
            return []
        desired = self._next(table, members)
        return [] if desired is None or desired is table else [for_layout(SetLayout(desired))]

    def _next(self, table: Layout | None, members: tuple[Holder, ...]) -> Layout | None:
        """Return the next layout, cached because it takes 30 ms and planning runs on every change in the mesh."""
        known, known_members = self._cache_key
        if known is not table or known_members != members:
            self._cache_key = (table, members)
            self._cached_layout = next_layout(table, members, COPIES) if members else table
        return self._cached_layout

    def _holders(
        self, now: float, now_ms: int, state: LedgerState, alive: Collection[NodeId], wake_times: list[float]
    ) -> tuple[Holder, ...]:
        """Return the members that are eligible to hold partitions, with their weights."""
        before, self._draining = self._draining, {}
        found = []
        for node_id, member in sorted(state.active_members().items()):
            capacity, out = state.layout.capacities.get(node_id), state.outs.get(node_id)
            if capacity is None or not member.trusted or (member.is_part_time and not is_needed(state, node_id)):
                continue
            if out is not None:
                left_s = self._moved_after_s - (now_ms - out.since_ms) / 1000
                if left_s <= 0:
                    continue
                wake_times.append(now + left_s)
            if member.is_part_time:
                found.append(Holder(node_id, 0, member.zone, has_room=False))
                continue
            weight = capacity.weight
            if member.status is MemberStatus.DRAINING and (node_id in before or node_id in alive):
                since = self._draining[node_id] = before.get(node_id, now)
                if now >= since + self._drained_after_s:
                    weight = 0
                elif node_id in alive:
                    wake_times.append(since + self._drained_after_s)
                else:
                    del self._draining[node_id]  # it has stopped, and is expected back
            found.append(Holder(node_id, weight, member.zone, capacity.has_room))
        return tuple(found)


def is_needed(state: LedgerState, node_id: NodeId) -> bool:
    """Return whether a node holds a partition that has no always-on holder."""
    table = state.layout.table
    if table is None or node_id not in table.nodes:
        return False
    members, index = state.active_members(), table.nodes.index(node_id)
    always_on = {at for at, each in enumerate(table.nodes) if each in members and members[each].is_always_on}
    return any(index in place.holders and always_on.isdisjoint(place.holders) for place in table.places)


def stuck_moves(table: Layout, members: Collection[Holder]) -> Moves:
    """Return the partition moves that should be cancelled, because a node that must receive the data is full."""
    full = {member.node_id for member in members if not member.has_room}
    indexes = {index for index, node_id in enumerate(table.nodes) if node_id in full}
    if not indexes:
        return ()
    return tuple(
        (partition, place.since)
        for partition, place in enumerate(table.places)
        if indexes.intersection(place.incoming).difference(place.holders)
    )


def _is_urgent(table: Layout, members: Collection[Holder]) -> bool:
    """Return whether rebalancing cannot wait, because a node in the partition table is gone or draining."""
    staying = {member.node_id for member in members if member.weight}
    return not staying.issuperset(table.nodes)
