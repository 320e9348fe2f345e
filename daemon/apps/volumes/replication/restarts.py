"""Follows the announced restarts of other daemons. No I/O.

Gossip calls a restarted node alive some seconds before its daemon has adopted its primaries, so a restart lasts until
the node reports them. Every node keeps track, because the leader may change meanwhile.
"""

from __future__ import annotations

from collections.abc import Mapping

from gossip.members import MemberState
from mesh.names import NodeId
from scheduler.replication.model import State
from scheduler.replication.volume_model import NodeReport
from scheduler.replication.volume_observations import RESTART_S


class Restarts:
    """The nodes whose daemons have announced a restart, and are not back yet."""

    def __init__(self) -> None:
        self._since: dict[NodeId, float] = {}
        self._away: set[NodeId] = set()

    def see_gossip(self, states: Mapping[NodeId, MemberState], now: float) -> None:
        away = {node for node, state in states.items() if state is MemberState.AWAY}
        self._since |= dict.fromkeys(away - self._away, now)
        self._away = away
        for node in list(self._since):
            if states.get(node, MemberState.LEFT) in (MemberState.DOWN, MemberState.LEFT):
                del self._since[node]

    def see_report(self, node: NodeId, report: NodeReport, *, has_member: bool) -> None:
        """End a restart when the node is back with its members."""
        has_started = all(each.state is not State.STARTING for each in report.stores)
        is_back = node not in self._away and has_started and (bool(report.stores) or not has_member)
        if is_back:
            self._since.pop(node, None)

    def nodes(self, now: float) -> list[NodeId]:
        return [node for node, since in self._since.items() if now - since < RESTART_S]
