"""Detects whether an app's replicas are all on one node, and whether a replica is being moved to spread them out.

`scheduler.planning.rebalancing` starts and ends the moves.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from consensus.ledger.records import App, Assignment, ReleaseState
from scheduler.manifest.manifest import Manifest, Spread, decode_manifest
from scheduler.planning import legacy_text
from scheduler.planning.filters import PlacementRequest
from scheduler.planning.model import ClusterView
from scheduler.planning.placement import ClusterAllocation, Placed, place
from scheduler.planning.rollout import wanted


class Move(NamedTuple):
    """An app replica's move to another node: its current assignment, and that of the replica that will replace it."""

    old: Assignment
    new: Assignment


def move_reason(old: Assignment, node_name: str, over: str) -> str:
    """Return the reason of the assignment that replaces `old`."""
    return f"replaces {old.replica_id} on {node_name} to spread the replicas over {over}"


def departure_reason(old: Assignment, node_name: str) -> str:
    """Like `move_reason`, for a replica that leaves a part-time node."""
    return f"replaces {old.replica_id} on {node_name}, which is part-time"


def move_in_progress(app: App, manifest: Manifest, placed: Sequence[Assignment]) -> Move | None:
    """Return the move that explains why a stable app has one replica too many, if there is one."""
    if app.state is not ReleaseState.STABLE or len(placed) != wanted(app, manifest) + 1:
        return None
    new = max(placed, key=lambda one: one.index)
    moved_from = new.moved_from or legacy_text.moved_from(new.reason)
    old = next((one for one in placed if one.replica_id == moved_from), None)
    return Move(old, new) if old is not None and old.release == new.release == app.current else None


def crowded(view: ClusterView, app: App) -> str:
    """The debt in words; "" when there is none, or when nobody else may take a replica."""
    placed = [assignment for assignment in view.assignments.values() if assignment.app == app.name]
    nodes = {assignment.node for assignment in placed}
    if app.state is not ReleaseState.STABLE or len(placed) < 2 or len(nodes) != 1:
        return ""
    manifests = {key: decode_manifest(release.manifest) for key, release in view.releases.items()}
    manifest = manifests[app.name, app.current]
    if manifest.spread is Spread.NONE:
        return ""
    landscape = ClusterAllocation(view, {key: each.resources for key, each in manifests.items()})
    landscape.set_staying(app.name, placed[1:])
    bundle = view.releases[app.name, app.current].bundle
    best = place(landscape, PlacementRequest(app.name, app.current, bundle, manifest))
    if not isinstance(best, Placed) or best.node in nodes or view.members[best.node].is_part_time:
        return ""
    name = view.members[placed[0].node].name
    return f"all {len(placed)} replicas run on {name}, a single point of failure; deploy again to spread them now"
