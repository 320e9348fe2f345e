"""Decides which replicas leave a node that shuts down, and which serve there until it stops. No I/O."""

from __future__ import annotations

from consensus.ledger.features.volume_records import AppVolumes
from consensus.ledger.records import Assignment
from mesh.names import NodeId
from scheduler.planning.filters import PlacementRequest, draining, heard, out, refusal
from scheduler.planning.model import ClusterView
from scheduler.planning.placement import ClusterAllocation, Placed, landscape_of, place
from scheduler.planning.rollout import wanted


def is_tied(view: ClusterView, replica: Assignment) -> bool:
    """Check whether a replica stays on its node during a shutdown, because of its volumes or its `node` key."""
    app = view.apps.get(replica.app)
    manifest = None if app is None else view.manifest_of(app.name, app.current)
    if manifest is None:
        return False
    if manifest.volume_app in view.volumes:
        return not _is_handed_over(view, view.volumes[manifest.volume_app], replica.node)
    return manifest.node == view.name_of(replica.node)


def _is_handed_over(view: ClusterView, record: AppVolumes, node: NodeId) -> bool:
    """Check whether a standby has taken over from this node, or can without a new copy."""
    if record.replication is None:
        return False
    if record.node != node:
        return True
    from scheduler.planning.standbys import placement_of

    placement = placement_of(view, record)
    able = placement.holders & placement.runners
    return placement.may_fail_over and any(each.node in able for each in record.replication.replicas)


def movable_replicas(view: ClusterView, node: NodeId) -> list[Assignment]:
    """Return the replicas on a node that other nodes are taking over, or could take over."""
    landscape = landscape_of(view)
    return [each for each in view.assignments.values() if each.node == node and _can_move(view, landscape, each)]


def _can_move(view: ClusterView, landscape: ClusterAllocation, replica: Assignment) -> bool:
    app = view.apps.get(replica.app)
    manifest = None if app is None else view.manifest_of(app.name, app.current)
    if app is None or manifest is None or is_tied(view, replica):
        return False
    if manifest.volume_app in view.volumes:
        return True
    wish = PlacementRequest(app.name, app.current, view.releases[app.name, app.current].bundle, manifest)
    rooms = (room for room in landscape.rooms() if refusal(room, wish, (out, draining, heard)) is None)
    takers = {room.member.node_id for room in rooms} - {replica.node}
    placed = [each.node for each in view.assignments.values() if each.app == app.name]
    if sum(node == replica.node or node in takers for node in placed) > wanted(app, manifest):
        return True  # its successor is starting, and may have taken the last room
    return isinstance(place(landscape, wish, among=takers), Placed)
