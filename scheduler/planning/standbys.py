"""Finds the nodes that suit an app's replicated volumes, and decides whether the app may fail over. No I/O.

A standby is no replica: it has no assignment, and reserves nothing. Its node prepares the releases by itself; see
`scheduler.agent.standby_builds`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from consensus.ledger.features.volume_records import AppVolumes
from consensus.ledger.records import MemberStatus, ReleaseState
from gossip.record import StandbyBuildReport
from mesh.names import NodeId
from mesh.sizes import manifest_size
from scheduler.manifest.container_spec import Container
from scheduler.manifest.manifest import MIB, Manifest, Resources
from scheduler.planning import filters, sharing
from scheduler.planning.filters import NodeAllocation, PlacementRequest, refusal
from scheduler.planning.model import ClusterView, serving_release
from scheduler.planning.placement import ClusterAllocation, Placed, Unplaced, landscape_of
from scheduler.planning.rollout import wanted
from scheduler.planning.scores import score
from scheduler.replication.volume_model import Placement

STORE_SPARE_BYTES = 512 * MIB
"""The disk space that a new store must have beyond the volumes, for its log, its metadata and a reserve."""

_IS_AVAILABLE = (filters.removed, filters.out, filters.draining, filters.heard)
_HAS_TOOLS = (filters.takes_apps, filters.constraints, filters.interpreter, filters.services, filters.containers)


def known_users(view: ClusterView, owner: str) -> list[Manifest]:
    """Return the current and the serving manifests that have or mount an app's volumes."""
    keys = {(name, number) for name, app in view.apps.items() for number in (app.current, serving_release(app))}
    manifests = (view.manifest_of(*key) for key in sorted(keys))
    return [each for each in manifests if each is not None and each.volume_app == owner]


def releases_to_prepare(view: ClusterView, owner: str) -> list[tuple[str, int]]:
    """Return the serving release of each app that has or mounts an app's volumes, whether or not it runs now."""
    keys = ((name, serving_release(app)) for name, app in sorted(view.apps.items()))
    return [key for key in keys if (manifest := view.manifest_of(*key)) is not None and manifest.volume_app == owner]


def releases_to_build(view: ClusterView, owner: str) -> list[tuple[str, int]]:
    """Add the releases that are replacing those, so that a failover right after a deploy need not build."""
    serving = releases_to_prepare(view, owner)
    rolling = ((name, view.apps[name].current) for name, _ in serving if view.apps[name].state is ReleaseState.ROLLING)
    return serving + [key for key in rolling if (new := view.manifest_of(*key)) is not None and new.volume_app == owner]


def tie_of(users: Sequence[Manifest]) -> str:
    """Say what ties one of these apps to its node; "" if nothing does."""
    for user in users:
        if user.folders:
            return f"{user.name} has a shared folder"
        if user.node:
            return f"{user.name} is tied to {user.node}"
    return ""


def failover_obstacle(view: ClusterView, record: AppVolumes) -> str:
    """Say why no standby may be promoted by itself; "" if one may. It reads only the cluster state."""
    if record.replication is None:
        return "its volumes are not replicated"
    if not record.allows_promotion:
        return f"the volume {record.plain[0].name} is not replicated"
    return tie_of(known_users(view, record.app))


def may_fail_over(view: ClusterView, record: AppVolumes) -> bool:
    return not failover_obstacle(view, record)


def placement_of(view: ClusterView, record: AppVolumes, landscape: ClusterAllocation | None = None) -> Placement:
    """Judge every node for the planner of an app's members."""
    landscape = landscape or landscape_of(view)
    users, rooms = sharing.users_of(view, record.app), list(landscape.rooms())
    serving = [each for user in users if (each := sharing.serving_manifest(view, user.name)) is not None]
    # A release that has not proved itself removes no standby, because its rollout may fail.
    exclusions = {room.member.node_id: exclusion(room, serving) and exclusion(room, users) for room in rooms}
    allowed = [room for room in rooms if not exclusions[room.member.node_id]]
    own = [room for room in rooms if room.member.node_id == record.node]
    return Placement(
        may_fail_over=may_fail_over(view, record),
        excluded={node: why for node, why in exclusions.items() if why},
        holders=frozenset(room.member.node_id for room in allowed if not holder_refusal(room, record, users)),
        runners=frozenset(room.member.node_id for room in (*allowed, *own) if not runner_refusal(view, room, record)),
        built=frozenset(room.member.node_id for room in allowed if not build_status(view, record, room.member.node_id)),
        stop_grace_s=max((each.stop.grace_s for each in known_users(view, record.app)), default=0.0),
    )


def choose_successor(
    view: ClusterView, landscape: ClusterAllocation, record: AppVolumes, only: NodeId | None = None
) -> Placed | Unplaced:
    """Choose the node for a requested hand-over, or check the given one. A standby needs no copy, and comes first."""
    assert record.replication is not None
    users, able, refusals = sharing.users_of(view, record.app), [], []
    wishes = sharing.joint_requests(users) or [_without_needs(record.app)]
    for room in landscape.rooms():
        node = room.member.node_id
        if node == record.node or only not in (None, node) or room.member.status is MemberStatus.REMOVED:
            continue
        reason = holder_refusal(room, record, users) or runner_refusal(view, room, record)
        for wish in wishes:
            reason = reason or filters.pinned(room, wish) or ""
        if reason:
            refusals.append((room.member.name, reason))
        else:
            able.append(room)
    if not able:
        return Unplaced(tuple(refusals) or ((view.name_of(record.node), "is the only node"),))
    standby_nodes = {each.node for each in record.replication.replicas}

    def rank(room: NodeAllocation) -> tuple[bool, bool, float, NodeId]:
        node = room.member.node_id
        return node in standby_nodes, not build_status(view, record, node), score(room, wishes[0]), node

    return Placed(max(able, key=rank).member.node_id, "it can take over the volumes")


def exclusion(room: NodeAllocation, users: Sequence[Manifest]) -> str:
    """Say why a node must hold no member. Only settings and the kind of machine count, because they last."""
    if not room.member.trusted:
        return "is untrusted"
    if room.member.is_part_time:
        return "is part-time"
    for user in users:
        if reason := filters.constraints(room, PlacementRequest(user.name, 0, "", user)):
            return reason
        if reason := _other_architecture(room, user):
            return reason
    return ""


def _other_architecture(room: NodeAllocation, user: Manifest) -> str:
    if user.container is None or room.facts.record is None or not (own := room.record.architecture):
        return ""
    needed = [image.architecture for image in user.container.images] or [user.container.architecture or own]
    return "" if own in needed else f"has the architecture {own}, but the image of {user.name} is for {needed[0]}"


def holder_refusal(room: NodeAllocation, record: AppVolumes, users: Sequence[Manifest]) -> str:
    """Say why a node cannot get a new standby now; "" if it can. A member's store has its room already."""
    if reason := refusal(room, _without_needs(record.app), _IS_AVAILABLE) or exclusion(room, users):
        return reason
    if not room.member.is_always_on or room.may_sleep:
        return "is not always on"
    if record.replication is not None and record.replication.member_on(room.member.node_id) is not None:
        return ""
    return space_refusal(room, "a standby", sum(volume.used_bytes for volume in record.volumes))


def space_refusal(room: NodeAllocation, store: str, content_bytes: int) -> str:
    """Say why a node's disk is too full for a new store; "" if it is not."""
    needed = content_bytes + STORE_SPARE_BYTES
    if room.record.disk_free_bytes >= needed:
        return ""
    free = manifest_size(room.record.disk_free_bytes // MIB * MIB)
    return f"has {free} of disk free, but {store} needs {manifest_size(-(-needed // MIB) * MIB)}"


def mount_refusal(room: NodeAllocation) -> str:
    """Say why a node cannot be a primary; "" if it can."""
    why = None if room.facts.record is None else room.record.why_no_mount
    if why is None:
        return "has not reported yet whether it can mount a replicated volume"
    return f"cannot mount a replicated volume, because {why} (run `freecloud doctor` on it)" if why else ""


def runner_refusal(view: ClusterView, room: NodeAllocation, record: AppVolumes) -> str:
    """Say why a node could not run the apps of these volumes now; "" if it could.

    Only the apps that are meant to run need room, and a replica that is on the node has its room already.
    """
    nothing, users = _without_needs(record.app), sharing.users_of(view, record.app)
    if reason := refusal(room, nothing, (filters.removed, filters.out, filters.heard)):
        return reason
    if room.record.why_no_mount:  # a node reports that only while a release has a replicated volume
        return mount_refusal(room)
    if record.replication is not None and record.replication.has_owners:
        storing = replace(nothing, manifest=replace(nothing.manifest, container=Container()))
        if reason := filters.containers(room, storing):
            return reason
    for wish in sharing.joint_requests(users):
        if reason := refusal(room, wish, _HAS_TOOLS):
            return reason
    running = [each for each in users if wanted(view.apps[each.name], each) and not view.is_stopped(each.name)]
    here = {each.app for each in view.assignments.values() if each.node == room.member.node_id}
    for wish in sharing.joint_requests([each for each in running if each.name not in here]):
        if reason := refusal(room, wish, (filters.memory, filters.cpu, filters.disk)):
            return reason
    return ""


def build_status(view: ClusterView, record: AppVolumes, node: NodeId) -> str:
    """Say which serving release a node has not prepared; "" if it lacks none that it should have."""
    if node == record.node or not may_fail_over(view, record):  # the node of a standby then prepares nothing
        return ""
    own = view.facts(node).record
    reports: dict[tuple[str, int], StandbyBuildReport] = {}
    if own is not None:
        reports = {(each.app, each.release): each for each in own.standby_builds}
    for app, release in releases_to_prepare(view, record.app):
        if (report := reports.get((app, release))) is None:
            return f"has not prepared release {release} of {app} yet"
        if report.problem:
            return f"cannot prepare release {release} of {app}: {report.problem}"
    return ""


def hand_over_obstacle(view: ClusterView, record: AppVolumes) -> str:
    """Name a failed build if every standby has one, because a drain waits for a prepared standby; otherwise ""."""
    if record.replication is None or not record.replication.replicas:
        return ""
    needed = releases_to_prepare(view, record.app)
    for standby in record.replication.replicas:
        own = view.facts(standby.node).record
        if own is None or not any(each.problem and (each.app, each.release) in needed for each in own.standby_builds):
            return ""
    node = record.replication.replicas[0].node
    return f"{view.name_of(node)} {build_status(view, record, node)}"


def _without_needs(app: str) -> PlacementRequest:
    return PlacementRequest(app, 0, "", Manifest(app, "", resources=Resources(0.0, 0, 0)))
