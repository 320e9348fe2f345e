"""Placement scores. Each rates a node from 0 to 1, and the node with the highest weighted sum wins.

Spread is decided before scoring (see `scheduler.planning.placement`), so that no amount of free memory puts two
replicas in one zone while another zone has none.
"""

from __future__ import annotations

from collections.abc import Callable
from math import log

from scheduler.manifest.manifest import Manifest
from scheduler.planning.filters import NodeAllocation, PlacementRequest

SHORT_NAME_LENGTH = 16
"""Hex digits by which a record names a bundle (gossip.record)."""

NEAR_S, FAR_S = 0.002, 0.2
"""Round trips up to the first are equally near, so that a LAN's jitter decides nothing. The second scores 0."""

Score = Callable[[NodeAllocation, PlacementRequest], float]


def free_memory(room: NodeAllocation, wish: PlacementRequest) -> float:
    """What would be left with the replica there, so that a small node is not taken for a roomy one while empty."""
    used_bytes = room.memory_used_bytes + room.memory_for(wish.app, wish.manifest.resources)
    return _share(room.record.memory_bytes - used_bytes, room.record.memory_bytes)


def free_cpu(room: NodeAllocation, wish: PlacementRequest) -> float:
    """Rate the weights for each CPU. The score keeps falling after they exceed the CPUs, so replicas still spread."""
    return _share(room.record.cpus, room.record.cpus + room.cpu_used + wish.manifest.resources.cpu)


def idle(room: NodeAllocation, wish: PlacementRequest) -> float:
    return 1.0 - _share(room.record.load_percent, 100)


def few_replicas(room: NodeAllocation, wish: PlacementRequest) -> float:
    return 1.0 / (1 + room.replicas)


def has_bundle(room: NodeAllocation, wish: PlacementRequest) -> float:
    """Rate having the source. That saves nothing for a container, and must not decide the lasting place of volumes."""
    if wish.manifest.container is not None or wish.manifest.volume_app:
        return 0.0
    return 1.0 if wish.bundle[:SHORT_NAME_LENGTH] in room.record.bundles else 0.0


def near_services(room: NodeAllocation, wish: PlacementRequest) -> float:
    return _share(len(used_here(room, wish)), len({app for _, app in wish.manifest.network.uses} - {wish.app}))


def used_here(room: NodeAllocation, wish: PlacementRequest) -> list[str]:
    """Return the other apps in `uses` that have a replica on this node."""
    return sorted({app for _, app in wish.manifest.network.uses if app != wish.app and room.apps[app] > 0})


def has_database(room: NodeAllocation, wish: PlacementRequest) -> float:
    """Rate the host of the release's database. The Raft leader counts less, because it changes more often."""
    if room.member.node_id != room.databases.host_of(wish.manifest):
        return 0.0
    return 1.0 if room.databases.is_managed(wish.manifest) else 1 / 3


def near_database(room: NodeAllocation, wish: PlacementRequest) -> float:
    """Rate the round trip to the host of the release's database, on a logarithmic scale.

    A node without a measurement counts as near if it is in the host's zone, and otherwise as the farthest known one.
    """
    if (host := room.databases.host_of(wish.manifest)) is None:
        return 0.0
    node, trips = room.member.node_id, room.databases.round_trips.get(host, {})
    if (trip_s := trips.get(node)) is None:
        trip_s = NEAR_S if node == host or host in room.hosts_in_zone else max(trips.values(), default=FAR_S)
    return 1.0 - _share(log(max(trip_s, NEAR_S) / NEAR_S), log(FAR_S / NEAR_S))


def distance_text(room: NodeAllocation, manifest: Manifest) -> str:
    """Say how near a node is to the release's database, without a subject. Return "" if that is unknown."""
    if (host := room.databases.host_of(manifest)) is None:
        return ""
    node, title = room.member.node_id, room.databases.title_of(manifest)
    if node == host:
        return f"has {title}"
    if (trip_s := room.databases.round_trips.get(host, {}).get(node)) is not None:
        return f"is {max(1, round(trip_s * 1000))} ms from {title}"
    return f"is in the zone of {title}" if host in room.hosts_in_zone else ""


SCORES: tuple[tuple[float, Score], ...] = (
    (3.0, free_memory),  # what kills when it runs out
    (3.0, near_services),  # a local connection is direct, and a remote one passes through two daemons
    (3.0, has_database),  # likewise
    (6.0, near_database),  # every statement pays the round trip; a tenfold one weighs as much as all free memory
    (2.0, free_cpu),
    (1.0, few_replicas),
    (0.5, idle),  # coarse and late, hence light
    (0.5, has_bundle),  # saves a fetch of at most seconds
)


def score(room: NodeAllocation, wish: PlacementRequest) -> float:
    """The weighted mean of all scores, 0 to 1."""
    total = sum(weight for weight, _ in SCORES)
    return sum(weight * each(room, wish) for weight, each in SCORES) / total


def _share(part: float, whole: float) -> float:
    return min(max(part / whole, 0.0), 1.0) if whole > 0 else 0.0
