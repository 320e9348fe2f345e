"""Describes how far an app's replicas are from its database, for `apps why`."""

from __future__ import annotations

from scheduler.manifest.manifest import Manifest
from scheduler.planning.filters import empty_room
from scheduler.planning.model import ClusterView
from scheduler.planning.scores import NEAR_S, distance_text


def describe_distances(view: ClusterView, manifest: Manifest) -> list[str]:
    """Say where an app's database is now, and how far from it each node with a replica is."""
    if (host := view.databases.host_of(manifest)) is None:
        return []
    lines = [f"new replicas prefer nodes near {view.databases.title_of(manifest)}, which is on {view.name_of(host)}"]
    trips = view.databases.round_trips.get(host, {})
    nodes = {one.node for one in view.assignments.values() if one.app == manifest.name}
    for node in sorted((nodes - {host}) & view.members.keys(), key=view.name_of):
        text = distance_text(empty_room(view, view.members[node]), manifest)
        lines.append(f"{view.name_of(node)} {text or 'has no measured round trip to it'}")
    if nodes and not manifest.volume_app and all(trips.get(node, 0.0) > NEAR_S for node in nodes):
        lines.append(f"running replicas do not follow it; `freecloud apps restart {manifest.name}` places them again")
    return [f"database: {line}" for line in lines]
