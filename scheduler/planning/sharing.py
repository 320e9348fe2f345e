"""Finds the apps that use one app's volumes, and what they need from a node together. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from mesh.names import NodeId
from scheduler.manifest.manifest import Manifest, Spread
from scheduler.planning.filters import NodeAllocation, PlacementRequest, refusal
from scheduler.planning.model import ClusterView, serving_release
from scheduler.planning.placement import ClusterAllocation


def users_of(view: ClusterView, owner: str) -> list[Manifest]:
    """Return the current manifests that have or mount an app's volumes, the owner's first."""
    manifests = (view.manifest_of(name, app.current) for name, app in view.apps.items())
    found = (each for each in manifests if each is not None and each.volume_app == owner)
    return sorted(found, key=lambda each: (each.name != owner, each.name))


def serving_manifest(view: ClusterView, name: str) -> Manifest | None:
    """Return the manifest of an app's last stable release, or else of its first."""
    if (app := view.apps.get(name)) is None:
        return None
    return view.manifest_of(name, serving_release(app) or app.current)


def needs_lease(view: ClusterView, manifest: Manifest) -> bool:
    """Check whether an app mounts the volumes of another one that has `failover`."""
    if manifest.volume_app in ("", manifest.name):
        return False
    owner = serving_manifest(view, manifest.volume_app)
    return owner is not None and bool(owner.failover_s)


def joint_requests(manifests: Sequence[Manifest]) -> list[PlacementRequest]:
    """Return a request for each of these apps, with the others as its companions."""
    return [
        PlacementRequest(
            one.name,
            0,
            "",
            replace(one, spread=Spread.NONE),
            companions=tuple(other for other in manifests if other is not one),
        )
        for one in manifests
    ]


def joint_refusal(room: NodeAllocation, wishes: Sequence[PlacementRequest], owner: str) -> str | None:
    """Return the first reason why a node cannot run all of these apps, or None."""
    for wish in wishes:
        if (reason := refusal(room, wish)) is not None:
            others = ", ".join(each.app for each in wishes if each.app != owner)
            return f"{reason} (the volumes move with {others})" if others else reason
    return None


def first_nodes(view: ClusterView, landscape: ClusterAllocation, manifest: Manifest) -> set[NodeId]:
    """Return the nodes to prefer for a run that may create volumes.

    The apps that share them must follow it. So must the app's running replica, with any data that it writes meanwhile.
    """
    owner = manifest.volume_app
    if not owner:
        return set()
    if manifest.container is None or len(users := users_of(view, owner)) < 2:
        return {each.node for each in view.assignments.values() if each.app == manifest.name}
    names, wishes = {each.name for each in users}, joint_requests(users)
    taken = {room.member.node_id for room in landscape.rooms() if any(room.apps[name] > 0 for name in names)}
    return taken or {room.member.node_id for room in landscape.rooms() if joint_refusal(room, wishes, owner) is None}
