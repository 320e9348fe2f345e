"""Chooses a node for a replica: filter the nodes, prefer the best spread over zones and nodes, then rank by score.

A part-time node is chosen only if no other node passes the filters. In a mesh of two, an app's first replica
goes to the main node, because that keeps running without the other one.

Source: the two steps of Nomad's scheduler (feasible, then rank). Here, spread is a rule instead of a score.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Mapping

from consensus.ledger.records import Assignment
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.manifest.manifest import AppKind, Resources, Spread
from scheduler.planning.filters import NodeAllocation, PlacementRequest, empty_room, refusal
from scheduler.planning.model import ClusterView
from scheduler.planning.reservations import measured_memory
from scheduler.planning.scores import distance_text, score, used_here


@dataclass(frozen=True, slots=True)
class Placed:
    node: NodeId
    why: str


@dataclass(frozen=True, slots=True)
class Unplaced:
    """The result when no node can take a replica: each node's name, and the reason it was rejected."""

    refusals: tuple[tuple[str, str], ...]

    def __str__(self) -> str:
        if not self.refusals:
            return "the mesh has no nodes"
        counted = Counter(reason for _, reason in self.refusals)
        first = {reason: name for name, reason in reversed(self.refusals)}
        parts = [
            f"{first[reason]} {reason}" if n == 1 else f"each of {n} nodes {reason}" for reason, n in counted.items()
        ]
        return "; ".join(parts[:6]) + (f"; and {len(parts) - 6} more" if len(parts) > 6 else "")


class ClusterAllocation:
    """The resources reserved on every node, updated as one planning pass adds and removes replicas.

    Args:
        view: The cluster snapshot to start from.
        resources: The resources that one replica needs, by (app, release).
    """

    def __init__(self, view: ClusterView, resources: Mapping[tuple[str, int], Resources]) -> None:
        self._resources = resources
        self._rooms = {node_id: empty_room(view, member) for node_id, member in sorted(view.members.items())}
        measured = measured_memory(view)
        for room in self._rooms.values():
            room.measured = measured
        self.zones = {node_id: zone_of(room) for node_id, room in self._rooms.items()}
        for assignment in view.assignments.values():
            self.add(assignment.node, assignment.app, assignment.release)
        for run in view.active_runs():
            self.add(run.node, run.app, run.release, one_off=True)

    def room(self, node_id: NodeId) -> NodeAllocation | None:
        return self._rooms.get(node_id)

    def rooms(self) -> Iterable[NodeAllocation]:
        return self._rooms.values()

    def add(self, node_id: NodeId, app: str, release: int, sign: int = 1, *, one_off: bool = False) -> None:
        """Count a replica of this release on a node, or take it out again with sign -1."""
        room = self._rooms.get(node_id)
        if room is not None:
            room.take(app, self.resources_of(app, release), sign, one_off=one_off)

    def resources_of(self, app: str, release: int) -> Resources:
        return self._resources.get((app, release), Resources())

    def set_staying(self, app: str, replicas: Iterable[Assignment]) -> None:
        """These are the replicas that spread is counted over: the ones that will still be there afterwards.

        Said once for each app: a landscape is made for one plan.
        """
        for node_id, count in Counter(assignment.node for assignment in replicas).items():
            room = self._rooms.get(node_id)
            if room is not None:
                room.of_app[app] = count

    def put(self, node_id: NodeId, wish: PlacementRequest, sign: int = 1) -> None:
        """Follow a placement, or with sign -1 forget one that was only tried."""
        room = self._rooms[node_id]
        room.take(wish.app, wish.manifest.resources, sign)
        room.of_app[wish.app] = room.of_app.get(wish.app, 0) + sign


def landscape_of(view: ClusterView) -> ClusterAllocation:
    manifests = ((key, view.manifest_of(*key)) for key in view.releases)
    return ClusterAllocation(view, {key: manifest.resources for key, manifest in manifests if manifest is not None})


def place(
    landscape: ClusterAllocation,
    wish: PlacementRequest,
    prefer: Container[NodeId] = (),
    *,
    among: Container[NodeId] | None = None,
) -> Placed | Unplaced:
    """Return the best node for one more replica, or every node's reason against it.

    Args:
        prefer: Eligible nodes among these win, unless they are part-time.
        among: The nodes to consider; all by default.
    """
    refusals = []
    able = []
    for room in landscape.rooms():
        if among is not None and room.member.node_id not in among:
            continue
        reason = refusal(room, wish)
        if reason is None:
            able.append(room)
        else:
            refusals.append((room.member.name, reason))
    if not able:
        return Unplaced(tuple(refusals))
    zones = by_zone(landscape, wish)
    steady = [room for room in able if not room.member.is_part_time] or able
    preferred = [room for room in steady if room.member.node_id in prefer] or steady
    main = [room for room in preferred if room.is_main and not zones.total() and not wish.one_off]
    best = max(main or preferred, key=lambda room: _rank(room, wish, zones))
    why = _why(best, wish, zones, len(steady))
    if main and len(steady) > 1:
        why += "; it is the main node"
    if best.member.is_part_time:
        why += "; it is part-time, but no other node could take the replica"
    elif len(steady) < len(able):
        why += "; part-time nodes are a last resort"
    return Placed(best.member.node_id, why)


def zone_of(room: NodeAllocation) -> str:
    """A node that was given no zone shares its fate with nobody we know of: it is a zone of its own."""
    return room.member.zone or f"node:{room.member.node_id}"


def by_zone(landscape: ClusterAllocation, wish: PlacementRequest) -> Counter[str]:
    """Replicas of the wish's app that stay, by zone."""
    zones: Counter[str] = Counter()
    for room in landscape.rooms():
        zones[zone_of(room)] += room.of_app.get(wish.app, 0)
    return zones


def _rank(
    room: NodeAllocation, wish: PlacementRequest, zones: Counter[str]
) -> tuple[bool, tuple[int, int], bool, float, NodeId]:
    """Rank a node; higher is better. A worker would keep a node from sleeping, and any replica would wake it."""
    keeps_awake = room.may_sleep and wish.manifest.kind is AppKind.WORKER
    return not keeps_awake, _spread_rank(room, wish, zones), not room.is_asleep, score(room, wish), room.member.node_id


def _spread_rank(room: NodeAllocation, wish: PlacementRequest, zones: Counter[str]) -> tuple[int, int]:
    """Higher is better: fewer of this app in the zone, then fewer on the node."""
    here = room.of_app.get(wish.app, 0)
    match wish.manifest.spread:
        case Spread.ZONE:
            return -zones[zone_of(room)], -here
        case Spread.NODE:
            return 0, -here
        case Spread.NONE:
            return 0, 0


def _why(room: NodeAllocation, wish: PlacementRequest, zones: Counter[str], able: int) -> str:
    text = f"best of {able} eligible nodes" if able > 1 else "the only eligible node"
    if wish.manifest.spread is Spread.ZONE and room.member.zone:
        text += f"; zone {room.member.zone} had {_replicas(zones[zone_of(room)])} of {wish.app}"
    elif wish.manifest.spread is not Spread.NONE:
        text += f"; it had {_replicas(room.of_app.get(wish.app, 0))} of {wish.app}"
    if used := used_here(room, wish):
        text += f"; it runs {', '.join(used)}"
    if distance := distance_text(room, wish.manifest):
        text += f"; it {distance}"
    return text


def _replicas(count: int) -> str:
    return "1 replica" if count == 1 else f"{count} replicas"
