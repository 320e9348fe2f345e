"""The leader's decisions about volumes: where their app runs, and when they move or fail over. No I/O.

A successor is placed beside the replica that it replaces, or on the target of a move. It builds there and then waits,
because a node lets one replica at a time write. The old replica is stopped only then, so a failed build costs nothing.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import replace
from math import inf

from consensus.ledger.ledger_entries import Entry
from consensus.ledger.records import Assignment, MemberStatus
from consensus.ledger.volume_records import (
    AbortOperation,
    AppVolumes,
    BeginOperation,
    OperationKind,
    Phase,
    VolumeOperation,
    for_volumes,
)
from consensus.ledger.voters import is_stopping
from mesh.names import NodeId
from scheduler.manifest.manifest import Manifest, Resources, Spread, show_duration, show_size
from scheduler.planning.filters import PlacementRequest, refusal
from scheduler.planning.model import WAITING_FOR_VOLUMES, ClusterView, Condition, Plan, Reason, Replica
from scheduler.planning.one_offs import serving_release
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
    return next((each for each in fresh if each.current and each.assignment.node == node), None)


def removal_reason(view: ClusterView, record: AppVolumes, replica: Replica, replicas: Sequence[Replica]) -> str:
    """Return why a replica of an app with volumes must be unassigned now, or ""."""
    node, home = replica.assignment.node, view.members[record.node]
    if node == record.node and is_stopping(home):
        return f"{home.name} is shutting down, and keeps the volumes"
    if node in homes_of(record) and replica is current_on(view, node, replicas):
        return ""
    successor = current_on(view, record.node, replicas)
    reason = "the app was restarted" if replica.current else f"replaced by release {view.apps[record.app].current}"
    if not uses_volumes(view, replica.assignment):
        is_replaced = successor is not None and successor.condition is Condition.HEALTHY
        return reason if is_replaced or replica.condition is not Condition.HEALTHY else ""
    if node != record.node:
        return f"the volumes are on {home.name}"
    if successor is None or replica.condition is Condition.GONE:
        return ""
    if record.operation is not None and successor.condition is not Condition.HEALTHY:
        return ""  # the successor may have to wait for the operation, as it does to add a volume
    report = view.report(successor.assignment)
    is_ready = successor.condition is Condition.HEALTHY or (report is not None and report.detail == WAITING_FOR_VOLUMES)
    return reason if is_ready or replica.condition in (Condition.BAD, Condition.FAILED) else ""


def uses_volumes(view: ClusterView, assignment: Assignment) -> bool:
    manifest = view.manifest_of(assignment.app, assignment.release)
    return manifest is None or bool(manifest.volumes)


def choose_target(
    view: ClusterView, landscape: ClusterAllocation, app: str, size_bytes: int, only: NodeId | None = None
) -> Placed | Unplaced:
    """Choose another node for an app's volumes, or check the given one. It must also be able to run the app."""
    record, known = view.volumes.get(app), view.apps.get(app)
    manifest = None if known is None else view.manifest_of(app, known.current)
    if manifest is None or not manifest.volumes:
        manifest = Manifest(app, "", resources=Resources(0.0, 0, 0))
    wish = PlacementRequest(app, 0, "", replace(manifest, spread=Spread.NONE))
    needed, refusals, able = 2 * size_bytes + SPARE_BYTES, [], []
    for room in landscape.rooms():
        node = room.member.node_id
        if only not in (None, node) or (record is not None and node == record.node):
            continue
        reason = refusal(room, wish)
        if reason is None and room.record.disk_free_bytes < needed:
            free = show_size(room.record.disk_free_bytes)
            reason = f"has {free} of disk free, but the volumes and their mirror need {show_size(needed)}"
        if reason is None:
            able.append(node)
        elif room.member.status is not MemberStatus.REMOVED:
            refusals.append((room.member.name, reason))
    if not able:
        return Unplaced(
            tuple(refusals or ([] if record is None else [(view.name_of(record.node), "is the only node")]))
        )
    return place(landscape, wish, among=able)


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

    def plan(self) -> Plan:
        view = self._view
        for _, record in sorted(view.volumes.items()):
            member = view.members[record.node]
            if record.operation is not None:
                if error := self._abort_reason(record, record.operation):
                    self._entries.append(for_volumes(AbortOperation(record.app, record.operation.id, error)))
            elif view.is_gone(record.node):
                self._fail_over(record)
            elif member.status is MemberStatus.DRAINING and not is_stopping(member):
                self._begin(record, OperationKind.MOVE)
        return Plan(tuple(self._entries), tuple(self._reasons), self._next_check_s)

    def _abort_reason(self, record: AppVolumes, operation: VolumeOperation) -> str:
        view, source = self._view, self._view.name_of(record.node)
        if view.is_gone(operation.target):
            return f"{view.name_of(operation.target)} went down"
        if operation.kind is OperationKind.RECOVER:
            return f"{source} came back" if operation.is_automatic and not view.is_gone(record.node) else ""
        return f"{source} went down" if view.is_gone(record.node) and operation.phase is not Phase.FINISHING else ""

    def _fail_over(self, record: AppVolumes) -> None:
        """Begin a recovery once the old writer's lease has run out, if the app asked for that."""
        view, app = self._view, self._view.apps.get(record.app)
        manifest = None if app is None else view.manifest_of(app.name, serving_release(app) or app.current)
        if app is None or manifest is None or not manifest.failover_s:
            return
        if view.is_stopped(app.name) or not wanted(app, manifest) or is_stopping(view.members[record.node]):
            return
        there = (each for each in view.assignments.values() if (each.app, each.node) == (app.name, record.node))
        manifests = [view.manifest_of(app.name, each.release) for each in there]
        gone = view.seen.gone.get(record.node)
        left_s = manifest.failover_s - (0.0 if gone is None else view.now - gone.at)
        if any(each is None or (each.volumes and not each.failover_s) for each in manifests):
            self._note(record, "no failover, because a replica without `failover` may still be running")
        elif not all(volume.snapshot for volume in record.volumes if _is_named(manifest, volume.name)):
            self._note(record, "no failover, because a volume has no snapshot")
        elif left_s > 0 or any((run.app, run.node) == (app.name, record.node) for run in view.active_runs()):
            self._note(
                record, f"fail over once the volumes' node has been down for {show_duration(manifest.failover_s)}"
            )
            self._next_check_s = min(self._next_check_s, max(left_s, 1.0))
        else:
            self._begin(record, OperationKind.RECOVER)

    def _begin(self, record: AppVolumes, kind: OperationKind) -> None:
        view = self._view
        last = next((each for each in reversed(view.volume_outcomes) if each.app == record.app), None)
        is_retry = last is not None and bool(last.error) and last.operation.kind is kind
        if last is not None and is_retry and 0 <= (waited_ms := view.wall_ms - last.ended_ms) < RETRY_MS:
            self._note(record, f"retry the {kind.value} of the volumes, which failed: {last.error}")
            self._next_check_s = min(self._next_check_s, (RETRY_MS - waited_ms) / 1000)
            return
        answer = choose_target(view, self._landscape, record.app, used_bytes(record))
        if not isinstance(answer, Placed):
            self._note(record, f"no other node can take the volumes: {answer}")
        elif view.wall_ms:
            id_ = hashlib.blake2b(f"{record.app} {record.epoch} {view.wall_ms}".encode(), digest_size=8).hexdigest()
            operation = VolumeOperation(id_, kind, answer.node, is_automatic=True)
            self._entries.append(for_volumes(BeginOperation(record.app, record.epoch, operation)))
            self._note(record, f"{kind.value} the volumes to {view.name_of(answer.node)}")
            if (app := view.apps.get(record.app)) is not None:
                self._landscape.add(answer.node, app.name, app.current)

    def _note(self, record: AppVolumes, text: str) -> None:
        self._reasons.append(Reason(record.app, text))


def _is_named(manifest: Manifest, name: str) -> bool:
    return any(spec.name == name for spec in manifest.volumes)
