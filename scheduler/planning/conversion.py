"""Decides when an app's volumes go into a store or leave it, because the manifest's `replicate` asks for that. No I/O.

A conversion makes the store from plain folders. Later, a move on their own node takes single volumes into it or out.
"""

from __future__ import annotations

from math import inf

from consensus.ledger.features.volume_records import AppVolumes, OperationKind, Outcome, Reason, VolumeOperation
from consensus.ledger.records import MemberStatus, ReleaseState
from mesh.backoff import delay_s
from mesh.levels import GATE
from scheduler.manifest.manifest import VolumeSpec
from scheduler.planning import filters, sharing, standbys
from scheduler.planning.model import ClusterView, serving_release
from scheduler.planning.placement import Unplaced

LEVEL = 31

RETRY_FIRST_S, RETRY_S_MAX = 60.0, 6 * 3600.0
"""The pause after a failure doubles, because each attempt may restart the app."""

SETTLE_S = 10.0
"""The time after a rollout in which its deploy still requests the front page, or goes on to the app's processes."""

UNUSED_S = 3600.0
"""The time after which volumes that no app uses leave their store, so that its processes end."""

NEVER_USED = "no run has used the volumes"


def _specs(view: ClusterView, app: str) -> dict[str, VolumeSpec]:
    manifest = sharing.serving_manifest(view, app)
    return {} if manifest is None else {spec.name: spec for spec in manifest.volumes}


def names_to_replicate(view: ClusterView, record: AppVolumes) -> tuple[str, ...]:
    """Return the volumes that belong in the store.

    The volumes that the manifest does not name join if all others do, because a plain one would prevent a failover.
    """
    if unused_left_s(view, record) <= 0:
        return ()
    specs = _specs(view, record.app)
    takes_unnamed = bool(specs) and all(s.wants_replication for s in specs.values())
    names = []
    for volume in record.volumes:
        if (spec := specs.get(volume.name)) is None:
            belongs = volume.is_replicated or takes_unnamed
        else:
            belongs = spec.wants_replication
        if belongs:
            names.append(volume.name)
    return tuple(names)


def unused_left_s(view: ClusterView, record: AppVolumes) -> float:
    """Return the time until the store of a removed app ends. Nothing writes, so a snapshot then protects as well.

    A volume without any snapshot may have `snapshots: off`, and therefore keeps its standbys.
    """
    since = view.seen.unused_stores.get(record.app)
    if since is None or not all(volume.snapshot for volume in record.volumes):
        return inf
    return since + UNUSED_S - view.now


def due_operation(view: ClusterView, record: AppVolumes) -> VolumeOperation | None:
    """Return the operation that brings the volumes nearer to their manifest, if they differ from it. It has no id.

    Volumes join before others leave, so that the store and its standbys last.
    """
    wanted = names_to_replicate(view, record)
    joining = tuple(each.name for each in record.volumes if each.name in wanted and not each.is_replicated)
    leaving = tuple(each.name for each in record.volumes if each.name not in wanted and each.is_replicated)
    if not joining and not leaving:
        return None
    if record.replication is None:
        return VolumeOperation("", OperationKind.CONVERT, record.node, joining)
    return VolumeOperation("", OperationKind.MOVE, record.node, joining or leaving, is_replicated=bool(joining))


def due_kind(view: ClusterView, record: AppVolumes) -> OperationKind | None:
    return None if (due := due_operation(view, record)) is None else due.kind


def obstacle(view: ClusterView, record: AppVolumes) -> str:
    """Say what the owner must change before the due operation can begin; "" if it needs only time."""
    if (due := due_operation(view, record)) is None:
        return ""
    if due.kind is OperationKind.CONVERT and (why := mesh_obstacle(view, record)):
        return why
    return _snapshot_obstacle(view, record, due.names)


def last_failure(view: ClusterView, record: AppVolumes) -> str:
    failures = _failures(view, record)
    return f"the last attempt failed: {failures[0].error}" if failures else ""


def mesh_obstacle(view: ClusterView, record: AppVolumes) -> str:
    """Say why the mesh cannot replicate an app's volumes from their present node; "" if it can."""
    if not GATE.allows(LEVEL):
        return "not every trusted node is upgraded yet"
    rooms = [filters.empty_room(view, member) for _, member in sorted(view.members.items())]
    rooms = [room for room in rooms if room.member.is_always_on and room.member.status is not MemberStatus.REMOVED]
    if len(rooms) < 2:
        return "the mesh has only one always-on node"
    home = filters.empty_room(view, view.members[record.node])
    if home.member.is_part_time:
        return f"{home.member.name} is part-time; run `freecloud volumes move {record.app}`"
    if why := standbys.mount_refusal(home) or standbys.space_refusal(home, "its store", 0):
        return f"{home.member.name} {why}"
    users = sharing.users_of(view, record.app)
    others = [room for room in rooms if room.member.node_id != record.node]
    refusals = tuple((room.member.name, standbys.holder_refusal(room, record, users)) for room in others)
    return f"no other node can hold a standby: {Unplaced(refusals)}" if all(why for _, why in refusals) else ""


def _snapshot_obstacle(view: ClusterView, record: AppVolumes, affected: tuple[str, ...]) -> str:
    """The operation takes snapshots. An owner who has switched them off agrees by taking one after the deploy."""
    specs, app = _specs(view, record.app), view.apps.get(record.app)
    if app is None or (release := view.releases.get((app.name, serving_release(app) or app.current))) is None:
        return ""
    recent = [
        each for each in record.snapshots if each.reason is Reason.MANUAL and each.created_ms >= release.created_ms
    ]
    for name in affected:
        if name in specs and not specs[name].snapshot_s and not any(each.part(name) for each in recent):
            return (
                f"the volume {name} has `snapshots: off`, and the change needs a snapshot; "
                f"it begins after `freecloud volumes snapshot {record.app}`"
            )
    return ""


def _failures(view: ClusterView, record: AppVolumes) -> list[Outcome]:
    """Return the attempts that have failed since the last change that succeeded, the latest first."""
    failures = []
    for outcome in reversed(view.volume_outcomes):
        if outcome.app != record.app or not is_conversion(record, outcome.operation):
            continue
        if not outcome.error:
            break
        failures.append(outcome)
    return failures


def is_conversion(record: AppVolumes, operation: VolumeOperation) -> bool:
    """Check whether an operation puts volumes into a store or takes them out of it, on their own node."""
    is_in_place = operation.kind is OperationKind.MOVE and operation.target == record.node
    return operation.kind is OperationKind.CONVERT or is_in_place


def pause_s(view: ClusterView, record: AppVolumes) -> float:
    """Return the time until a failed operation is tried again; 0 if it may be now."""
    if not (failures := _failures(view, record)):
        return 0.0
    waited_s = (view.wall_ms - failures[0].ended_ms) / 1000
    return 0.0 if waited_s < 0 else max(delay_s(RETRY_FIRST_S, len(failures) - 1, RETRY_S_MAX) - waited_s, 0.0)


def settle_s(view: ClusterView, record: AppVolumes) -> float:
    """Return the time until the last deploy of the volumes' apps has had `SETTLE_S` to finish; 0 if it has."""
    changed_ms = max((view.apps[each.name].changed_ms for each in standbys.known_users(view, record.app)), default=0)
    waited_s = (view.wall_ms - changed_ms) / 1000
    return SETTLE_S - waited_s if 0 <= waited_s < SETTLE_S else 0.0


def awaited(view: ClusterView, record: AppVolumes) -> str:
    """Name what must end before the due operation begins, because that restarts the app; "" if nothing must."""
    users = {each.name for each in standbys.known_users(view, record.app)}
    for name in sorted(users):
        if view.apps[name].state is ReleaseState.ROLLING and not view.is_stopped(name):
            return f"the rollout of {name}"
    for run in view.active_runs():
        if run.app in users:
            return f"the run {run.run_id}"
    for _, other in sorted(view.volumes.items()):
        if other.operation is not None and is_conversion(other, other.operation):
            return f"the conversion of the volumes of {other.app}"
    return ""


def first_conversion(view: ClusterView, record: AppVolumes, operation_id: str) -> VolumeOperation | None:
    """Return the conversion of volumes that a new app's first run has just created, if they can be replicated.

    It needs no snapshot, because they hold only files of the release.
    """
    app, specs = view.apps.get(record.app), _specs(view, record.app)
    if app is None or serving_release(app) or any(spec.is_found for spec in specs.values()):
        return None
    earlier = (view.manifest_of(*key) for key in view.releases if key[0] == app.name and key[1] != app.current)
    if any(each is None or not each.volumes for each in earlier):  # its replica may have left files for the volumes
        return None
    if due_kind(view, record) is not OperationKind.CONVERT or mesh_obstacle(view, record):
        return None
    names = names_to_replicate(view, record)
    return VolumeOperation(
        operation_id, OperationKind.CONVERT, record.node, names, is_automatic=True, unsaved=NEVER_USED
    )


def why_plain(view: ClusterView, record: AppVolumes, name: str) -> str:
    """Say why a volume that wants replication is a plain folder; "" if its conversion is running or about to."""
    return why_not_begun(view, record) if name in names_to_replicate(view, record) else ""


def why_not_begun(view: ClusterView, record: AppVolumes) -> str:
    """Say why the due operation has not begun; "" if it has, or needs only time."""
    if record.operation is not None and is_conversion(record, record.operation):
        return ""
    return obstacle(view, record) or last_failure(view, record)
