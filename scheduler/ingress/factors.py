"""Load-balancing penalties for a replica that is in another zone or under pressure (high CPU or memory use).

They are small on purpose. A pressure is up to 20 s old and every ingress reacts to it at once, so a large factor would
move the whole load back and forth.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from consensus.ledger.records import Member
from gossip.view import MemberView
from mesh.names import NodeId
from scheduler.ingress.routes import Target

OTHER_ZONE_FACTOR = 1.5
PRESSURE_FACTOR_MAX = 3.0


class Factors(NamedTuple):
    """The inputs that weight a replica's load-balancing cost: its zone, and its CPU and memory use."""

    is_other_zone: bool
    cpu_percent: int
    memory_percent: int

    @property
    def zone(self) -> float:
        return OTHER_ZONE_FACTOR if self.is_other_zone else 1.0

    @property
    def pressure(self) -> float:
        """The factor of the scarcer resource: 1.5 at 100 % of its CPU share, or at 80 % of its memory."""
        return min(PRESSURE_FACTOR_MAX, max(1.0, 1 + self.cpu_percent / 200, 1 + (self.memory_percent - 75) / 10))


def factors_of(
    target: Target, me: NodeId, members: Mapping[NodeId, Member], views: Mapping[NodeId, MemberView]
) -> Factors:
    """Return a replica's factors as this node sees them. A node without a zone prefers no zone."""
    here, there = (members[node].zone if node in members else "" for node in (me, target.node))
    is_other_zone = here not in ("", there)
    view = views.get(target.node)
    for pressure in view.record.pressures if view is not None and view.record is not None else ():
        if pressure.replica_id == target.replica_id:
            return Factors(is_other_zone, pressure.cpu_percent, pressure.memory_percent)
    return Factors(is_other_zone, 0, 0)


def cost_factors(
    targets: Iterable[Target], me: NodeId, members: Mapping[NodeId, Member], views: Mapping[NodeId, MemberView]
) -> dict[Target, float]:
    """Return the product of the factors of each replica for which it is not 1."""
    found = ((target, factors_of(target, me, members, views)) for target in targets)
    return {target: product for target, factors in found if (product := factors.zone * factors.pressure) != 1.0}
