"""The leader's decisions about volumes: where their app runs, and when they move or fail over. No I/O.

A successor is placed beside the replica that it replaces, or on the target of a move. It builds there and then waits,
because a node lets one replica at a time write. The old replica is stopped only then, so a failed build costs nothing.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import replace
from math import inf

from consensus.ledger.features.volume_records import (
    AbortOperation,
    AllowStranding,
    AppVolumes,
    BeginOperation,
    OperationKind,
    Phase,
    VolumeOperation,
    for_volumes,
)
from consensus.ledger.ledger_entries import Entry
from consensus.ledger.records import Assignment, MemberStatus
from consensus.ledger.voters import is_stopping
from gossip.members import MemberState
from gossip.record import ReplicaStage
from mesh.names import NodeId
from mesh.sizes import manifest_size
from scheduler.manifest.container_spec import Container
from scheduler.manifest.manifest import MIB, Manifest, Resources, show_duration
from scheduler.planning import sharing
from scheduler.planning.filters import PlacementRequest, containers, refusal
from scheduler.planning.model import ClusterView, Condition, Plan, Reason, Replica, asks_for_replication, shares_lease
from scheduler.planning.placement import ClusterAllocation, Placed, Unplaced, place
from scheduler.planning.rollout import wanted

RETRY_MS = 60_000
"""The pause after an operation has failed, before the leader begins another for the same app."""

SPARE_BYTES = 256 << 20
"""The disk space that a target must have beyond the volumes and their mirror."""


def homes_of(record: AppVolumes) -> list[NodeId]:
    """Return the node of an app's volumes, followed by the target if they are leaving it."""
    target = record.node if record.operation is None else record.operation.target
    return list(dict.fromkeys((record.node, target)))


def current_on(view: ClusterView, node: NodeId, replicas: Sequence[Replica]) -> Replica | None:
    """Return the replica that is to run on a node, if it has been placed."""
    fresh = (each for each in replicas if each.assignment.index >= view.runs_of(each.assignment.app).restart_index)
    here = (each for each in fresh if each.current and each.assignment.node == node)
    return next((each for each in here if not _has_wrong_lease(view, each.assignment)), None)


def _has_wrong_lease(view: ClusterView, assignment: Assignment) -> bool:
    manifest = view.manifest_of(assignment.app, assignment.release)
    return manifest is not None and shares_lease(assignment) != sharing.needs_lease(view, manifest)


def removal_reason(view: ClusterView, record: AppVolumes, replica: Replica, replicas: Sequence[Replica]) -> str:
    """Return why a replica of an app that has or mounts these volumes must be unassigned now, or ""."""
    node, home = replica.assignment.node, view.members[record.node]
    if node in homes_of(record) and replica is current_on(view, node, replicas):
        return ""
    successor = current_on(view, record.node, replicas)
    reason = f"replaced by release {view.apps[replica.assignment.app].current}"
    if replica.current:
        is_changed = _has_wrong_lease(view, replica.assignment)
        reason = f"`failover` of {record.app} has changed" if is_changed else "the app was restarted"
    if not uses_volumes(view, replica.assignment, record.app):
        is_replaced = successor is not None and _is_healthy_or_waiting(view, successor)
        return reason if is_replaced or replica.condition is not Condition.HEALTHY else ""
    if node != record.node:
        return f"the volumes are on {home.name}"
    if successor is None or replica.condition is Condition.GONE:
        return ""
    if record.operation is not None and successor.condition is not Condition.HEALTHY:
        return ""  # the successor may have to wait for the operation, as it does to add a volume
    report = view.report(successor.assignment)
    is_built = report is not None and report.stage is ReplicaStage.WAITING_FOR_VOLUMES
    is_ready = successor.condition is Condition.HEALTHY or is_built
    return reason if is_ready or replica.condition in (Condition.BAD, Condition.FAILED) else ""


def _is_healthy_or_waiting(view: ClusterView, successor: Replica) -> bool:
    report = view.report(successor.assignment)
    return successor.condition is Condition.HEALTHY or (report is not None and report.awaits_room)


def predecessor_without_volumes(view: ClusterView, manifest: Manifest, replicas: Sequence[Replica]) -> str:
    """Return the replica that must end before a process first starts on its main app's volumes, or "".

    The node keeps only the users of volumes apart, and a process such as a scheduler must not run twice.
    """
    if not manifest.uses_main_volumes:
        return ""
    outside = (each.assignment for each in replicas if not uses_volumes(view, each.assignment, manifest.main_app))
    return next((each.replica_id for each in outside), "")


def uses_volumes(view: ClusterView, assignment: Assignment, owner: str) -> bool:
    manifest = view.manifest_of(assignment.app, assignment.release)
    return assignment.app == owner if manifest is None else manifest.volume_app == owner


def choose_target(
    view: ClusterView,
    landscape: ClusterAllocation,
    app: str,
    size_bytes: int,
    only: NodeId | None = None,
    *,
    has_owners: bool = False,
) -> Placed | Unplaced:
    """Choose another node for an app's volumes, or check the given one. It must also be able to run their apps.

    Args:
        has_owners: The volumes will hold a container's files, which only a node that runs containers can store.
    """
    record, unused = view.volumes.get(app), Manifest(app, "", resources=Resources(0.0, 0, 0))
    wishes = sharing.joint_requests(sharing.users_of(view, app) or [unused])
    storing = PlacementRequest(app, 0, "", replace(unused, container=Container()))
    needed, refusals, able = 2 * size_bytes + SPARE_BYTES, [], []
    for room in landscape.rooms():
        node = room.member.node_id
        if only not in (None, node) or (record is not None and node == record.node):
            continue
        reason = sharing.joint_refusal(room, wishes, app)
        if reason is None and (has_owners or (record is not None and record.has_owners)):
            reason = refusal(room, storing, (containers,))
        if reason is None and room.record.disk_free_bytes < needed:
            free = manifest_size(room.record.disk_free_bytes // MIB * MIB)
            wanted = manifest_size(-(-needed // MIB) * MIB)
            reason = f"has {free} of disk free, but the volumes and their mirror need {wanted}"
        if reason is None:
            able.append(node)
        elif room.member.status is not MemberStatus.REMOVED:
            refusals.append((room.member.name, reason))
    if not able:
        return Unplaced(
            tuple(refusals or ([] if record is None else [(view.name_of(record.node), "is the only node")]))
        )
    return place(landscape, wishes[0], among=able)


def used_bytes(record: AppVolumes) -> int:
    return sum(volume.used_bytes for volume in record.volumes)


class VolumePlanner:
    """Collects the Raft entries that begin and abort operations on volumes during one call of `reconcile`."""

    def __init__(self, view: ClusterView, landscape: ClusterAllocation) -> None:
        self._view = view
        self._landscape = landscape
        self._entries: list[Entry] = []
        self._reasons: list[Reason] = []
        self._next_check_s = inf
        self._is_converting = False

    def plan(self) -> Plan:
        view = self._view
        for _, record in sorted(view.volumes.items()):
            member = view.members[record.node]
            if record.operation is not None:
                if error := self._abort_reason(record, record.operation):
                    self._entries.append(for_volumes(AbortOperation(record.app, record.operation.id, error)))
            elif record.replication is not None and (record.replication.is_held or record.replication.move):
                continue  # the planner of its members is changing the primary
            elif member.replaced_by:  # `nodes replace` has left these volumes for the new machine
                self._recover(record)
            elif view.is_gone(record.node):
                self._fail_over(record)
            elif record.replication is not None and record.replication.may_strand:
                self._allow_stranding(record, is_allowed=False)
            elif record.stranded:
                self._recover_stranded(record)
            elif member.status is MemberStatus.DRAINING and not is_stopping(member):
                self._drain(record)
            elif member.status is MemberStatus.ACTIVE and concerns_replication(view, record):
                self._follow_replicate(record)
        return Plan(tuple(self._entries), tuple(self._reasons), self._next_check_s)

    def _recover(self, record: AppVolumes) -> None:
        """Continue without the volumes' node. A standby has writes that a recovery from snapshots would lose."""
        if record.replication is None or not record.replication.replicas:
            self._begin(record, OperationKind.RECOVER)
        elif not record.allows_promotion:
            self._allow_stranding(record, is_allowed=True)
            self._note(record, "promote a standby, and recover the plain volumes on its node")

    def _allow_stranding(self, record: AppVolumes, *, is_allowed: bool) -> None:
        assert record.replication is not None
        entry = AllowStranding(record.app, record.replication.id, record.replication.revision, is_allowed)
        self._entries.append(for_volumes(entry))

    def _recover_stranded(self, record: AppVolumes) -> None:
        if not self._pauses_after_failure(record, OperationKind.RECOVER) and self._view.wall_ms:
            self._propose(record, VolumeOperation("", OperationKind.RECOVER, record.node, record.stranded))
            self._note(record, "recover the plain volumes from their snapshots")

    def _drain(self, record: AppVolumes) -> None:
        if leaves_by_promotion(self._view, record, self._landscape):
            self._note(record, "hand the volumes over to a standby")
        elif _has_ending_replica(self._view, record):
            self._note(record, "move the volumes once an earlier replica has ended")
        else:
            self._begin(record, OperationKind.MOVE)

    def _follow_replicate(self, record: AppVolumes) -> None:
        """Put volumes into a store, or take them out of it, if the manifest asks for that."""
        from scheduler.planning import conversion

        view = self._view
        if (due := conversion.due_operation(view, record)) is None:
            self._next_check_s = min(self._next_check_s, max(conversion.unused_left_s(view, record), 1.0))
            return
        what = "replicate the volumes"
        if due.kind is OperationKind.MOVE and not due.is_replicated:
            which = "unused volumes" if record.app in view.seen.unused_stores else "volumes with `replicate: false`"
            what = f"turn the {which} into plain folders"
        if why := conversion.obstacle(view, record):
            self._note(record, f"cannot {what}: {why}")
        elif pause_s := conversion.pause_s(view, record):
            self._note(record, f"{what} in {pause_s:.0f} s; {conversion.last_failure(view, record)}")
            self._next_check_s = min(self._next_check_s, pause_s)
        elif awaited := conversion.awaited(view, record):
            self._note(record, f"{what} after {awaited}")
        elif settle_s := conversion.settle_s(view, record):
            self._note(record, f"{what} in {settle_s:.0f} s")
            self._next_check_s = min(self._next_check_s, settle_s)
        elif self._is_converting:
            self._note(record, f"{what} after those of another app")
        elif view.facts(record.node).state is not MemberState.ALIVE or _has_ending_replica(view, record):
            self._note(record, f"{what} once {view.name_of(record.node)} is ready")
        elif view.wall_ms:
            self._propose(record, due)
            self._note(record, f"{what}; the app restarts")
            self._is_converting = True

    def _propose(self, record: AppVolumes, operation: VolumeOperation) -> None:
        seed = f"{record.app} {record.epoch} {self._view.wall_ms}".encode()
        id_ = hashlib.blake2b(seed, digest_size=8).hexdigest()
        operation = replace(operation, id=id_, is_automatic=True)
        self._entries.append(for_volumes(BeginOperation(record.app, record.epoch, operation)))

    def _abort_reason(self, record: AppVolumes, operation: VolumeOperation) -> str:
        view, source = self._view, self._view.name_of(record.node)
        if view.is_gone(operation.target):
            return f"{view.name_of(operation.target)} went down"
        if operation.kind is OperationKind.CONVERT and operation.phase is Phase.SAVING and _is_declined(view, record):
            return "the manifest now has `replicate: false`"
        if operation.kind is OperationKind.RECOVER and operation.target != record.node:
            return f"{source} came back" if operation.is_automatic and not view.is_gone(record.node) else ""
        return f"{source} went down" if view.is_gone(record.node) and operation.phase is not Phase.FINISHING else ""

    def _fail_over(self, record: AppVolumes) -> None:
        """Begin a recovery once the old writer's lease has run out, if the app asked for that."""
        view, manifest = self._view, sharing.serving_manifest(self._view, record.app)
        if manifest is None or not manifest.failover_s or is_stopping(view.members[record.node]):
            return
        has_standby = record.replication is not None and bool(record.replication.replicas)
        if has_standby and record.allows_promotion:
            return
        restored = record.plain if has_standby else record.volumes
        users = {each.name: each for each in (*sharing.users_of(view, record.app), manifest)}
        if not any(wanted(view.apps[name], each) and not view.is_stopped(name) for name, each in users.items()):
            return
        there = (each for each in view.assignments.values() if each.node == record.node)
        writers = [each for each in there if uses_volumes(view, each, record.app)]
        runs = [run for run in view.active_runs() if run.node == record.node]
        jobs = [run for run in runs if run.app in users or _mounts(view, run.app, run.release, record.app)]
        gone = view.seen.gone.get(record.node)
        left_s = manifest.failover_s - (0.0 if gone is None else view.now - gone.at)
        if not all(_stops_when_cut_off(view, each) for each in writers):
            self._note(record, "no failover, because a replica without `failover` may still be running")
        elif not all(volume.snapshot for volume in restored if _is_named(manifest, volume.name)):
            self._note(record, "no failover, because a volume has no snapshot")
        elif left_s > 0 or jobs:
            self._note(
                record, f"fail over once the volumes' node has been down for {show_duration(manifest.failover_s)}"
            )
            self._next_check_s = min(self._next_check_s, max(left_s, 1.0))
        else:
            self._recover(record)

    def _pauses_after_failure(self, record: AppVolumes, kind: OperationKind) -> bool:
        view = self._view
        last = next((each for each in reversed(view.volume_outcomes) if each.app == record.app), None)
        is_retry = last is not None and bool(last.error) and last.operation.kind is kind
        if last is not None and is_retry and 0 <= (waited_ms := view.wall_ms - last.ended_ms) < RETRY_MS:
            self._note(record, f"retry the {kind.noun} of the volumes, which failed: {last.error}")
            self._next_check_s = min(self._next_check_s, (RETRY_MS - waited_ms) / 1000)
            return True
        return False

    def _begin(self, record: AppVolumes, kind: OperationKind) -> None:
        view = self._view
        if self._pauses_after_failure(record, kind):
            return
        answer = choose_target(view, self._landscape, record.app, used_bytes(record))
        if not isinstance(answer, Placed):
            self._note(record, f"no other node can take the volumes: {answer}")
        elif view.wall_ms:
            self._propose(record, VolumeOperation("", kind, answer.node))
            self._note(record, f"{kind.value} the volumes to {view.name_of(answer.node)}")
            for user in sharing.users_of(view, record.app):
                self._landscape.add(answer.node, user.name, view.apps[user.name].current)

    def _note(self, record: AppVolumes, text: str) -> None:
        self._reasons.append(Reason(record.app, text))


def _is_declined(view: ClusterView, record: AppVolumes) -> bool:
    """Return whether the newest release keeps a volume plain that the running conversion would replicate."""
    app = view.apps.get(record.app)
    manifest = None if app is None else view.manifest_of(app.name, app.current)
    if manifest is None or record.operation is None:
        return False
    return any(spec.replicate is False and spec.name in record.operation.names for spec in manifest.volumes)


def concerns_replication(view: ClusterView, record: AppVolumes) -> bool:
    """Return whether the volumes are replicated or want to be. Others do not load the code for that."""
    manifest = sharing.serving_manifest(view, record.app)
    is_wanted = manifest is not None and asks_for_replication(manifest.volumes, view.members.values())
    return is_wanted or record.replication is not None


def leaves_by_promotion(view: ClusterView, record: AppVolumes, landscape: ClusterAllocation | None = None) -> bool:
    """Return whether a drain moves the volumes by a hand-over, because another node has or can get a standby."""
    if record.replication is None:
        return False
    from scheduler.planning.standbys import placement_of

    placement = placement_of(view, record, landscape)
    return placement.may_fail_over and bool((placement.holders & placement.runners) - {record.node})


def _has_ending_replica(view: ClusterView, record: AppVolumes) -> bool:
    """Return whether the volumes' node still reports an unassigned replica, whose end may put files into them."""
    facts = view.gossip.get(record.node)
    reports = () if facts is None or facts.record is None else facts.record.replicas
    return any(each.app == record.app and each.replica_id not in view.assignments for each in reports)


def _stops_when_cut_off(view: ClusterView, assignment: Assignment) -> bool:
    manifest = view.manifest_of(assignment.app, assignment.release)
    return shares_lease(assignment) or (manifest is not None and bool(manifest.failover_s))


def _mounts(view: ClusterView, app: str, release: int, owner: str) -> bool:
    return (manifest := view.manifest_of(app, release)) is not None and manifest.volume_app == owner


def _is_named(manifest: Manifest, name: str) -> bool:
    return any(spec.name == name for spec in manifest.volumes)
