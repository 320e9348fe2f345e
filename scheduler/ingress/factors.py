"""Load-balancing penalties for a replica on another node, in another zone, or under pressure (high CPU or memory use).

They are small on purpose. A pressure is up to 20 s old and every ingress reacts to it at once, so a large factor would
move the whole load back and forth.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from math import inf
from typing import NamedTuple

from consensus.ledger.records import Member
from gossip.view import MemberView
from mesh.names import NodeId
from scheduler.ingress.routes import Target

OTHER_ZONE_FACTOR = 1.5
PRESSURE_FACTOR_MAX = 3.0

FULL_DISK_FACTOR = 1e6
"""An app's SQL and S3 requests go through its own node, which then refuses writes. Less traffic does not end that."""

OTHER_NODE_FACTOR = 1.5
DISTANCE_FACTOR_MAX = 3.0
DISTANCE_STEP_S = 0.01
"""Each whole step of the round trip adds 0.5 to the factor. The steps are coarse, so the nodes of a LAN are equal."""

RoundTrip = Callable[[NodeId], float]
"""Returns the round trip to a node in seconds, or infinity if it is unknown."""


class Factors(NamedTuple):
    """The inputs that weight a replica's load-balancing cost: its zone, its CPU and memory use, and its distance."""

    is_other_zone: bool
    cpu_percent: int
    memory_percent: int
    distance: float = 1.0
    is_disk_full: bool = False

    @property
    def zone(self) -> float:
        return OTHER_ZONE_FACTOR if self.is_other_zone else 1.0

    @property
    def pressure(self) -> float:
        """The factor of the scarcer resource: 1.5 at 100 % of its CPU share, or at 80 % of its memory."""
        if self.is_disk_full:
            return FULL_DISK_FACTOR
        return min(PRESSURE_FACTOR_MAX, max(1.0, 1 + self.cpu_percent / 200, 1 + (self.memory_percent - 75) / 10))


def distance_factor(round_trip_s: float) -> float:
    """Return the factor of a replica on another node."""
    steps = 0.0 if round_trip_s == inf else round_trip_s // DISTANCE_STEP_S
    return min(DISTANCE_FACTOR_MAX, OTHER_NODE_FACTOR + steps / 2)


def factors_of(
    target: Target, me: NodeId, members: Mapping[NodeId, Member], views: Mapping[NodeId, MemberView], rtt_s: RoundTrip
) -> Factors:
    """Return a replica's factors as this node sees them. A node without a zone prefers no zone."""
    here, there = (members[node].zone if node in members else "" for node in (me, target.node))
    is_other_zone = here not in ("", there)
    distance = 1.0 if target.node == me else distance_factor(rtt_s(target.node))
    view = views.get(target.node)
    if view is None or (record := view.record) is None:
        return Factors(is_other_zone, 0, 0, distance)
    is_full = record.disk_free_bytes == 0 and target.node in members and members[target.node].trusted
    for pressure in record.pressures:
        if pressure.replica_id == target.replica_id:
            return Factors(is_other_zone, pressure.cpu_percent, pressure.memory_percent, distance, is_full)
    return Factors(is_other_zone, 0, 0, distance, is_full)


def cost_factors(
    targets: Iterable[Target],
    me: NodeId,
    members: Mapping[NodeId, Member],
    views: Mapping[NodeId, MemberView],
    rtt_s: RoundTrip,
) -> dict[Target, float]:
    """Return the product of the factors of each replica for which it is not 1."""
    found = ((target, factors_of(target, me, members, views, rtt_s)) for target in targets)
    return {target: product for target, each in found if (product := each.distance * each.zone * each.pressure) != 1.0}
