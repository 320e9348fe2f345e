"""Describes volumes, snapshots and operations for the API."""

from __future__ import annotations

from consensus.ledger import volume_records as records
from consensus.ledger.volume_records import AppVolumes, Leftover, OperationKind
from daemon.apps.volumes.warnings import absence, current_view, is_up, specs_of
from daemon.base.clock import when
from daemon.cluster.core import NodeCore
from daemon.documents.volumes import SetAsideFolder, Volume, VolumeOperation, Volumes, VolumeSnapshot, VolumeState
from scheduler.manifest.manifest import VolumeSpec
from scheduler.planning.model import ClusterView

STATES: dict[OperationKind, VolumeState] = {
    OperationKind.MOVE: "moving",
    OperationKind.RESTORE: "restoring",
    OperationKind.IMPORT: "importing",
    OperationKind.RECOVER: "recovering",
}


def volumes_document(core: NodeCore, app: str | None = None) -> Volumes:
    """Describe the volumes of all apps, or of one."""
    view = current_view(core)
    apps = sorted({*view.apps, *view.volumes}) if app is None else [app]
    kept = (each for each in core.ledger.state.volumes.leftovers if each.is_kept and app in (None, each.app))
    operations = ((name, view.volumes[name].operation) for name in apps if name in view.volumes)
    return {
        "volumes": [volume for name in apps for volume in volume_documents(view, name)],
        "set_aside": [set_aside_document(view, each) for each in kept],
        "operations": [operation_document(view, name, each) for name, each in operations if each is not None],
    }


def volume_documents(view: ClusterView, app: str) -> list[Volume]:
    """Describe an app's volumes, including those that its manifest or an import is about to create."""
    record, specs = view.volumes.get(app), specs_of(view, app)
    names = set(specs)
    if record is not None:
        names.update((volume.name for volume in record.volumes), record.operation.names if record.operation else ())
    return [_volume_document(view, app, name, specs.get(name)) for name in sorted(names)]


def _volume_document(view: ClusterView, app: str, name: str, spec: VolumeSpec | None) -> Volume:
    record = view.volumes.get(app)
    volume = None if record is None else record.volume(name)
    saved_ms = 0 if record is None or volume is None else record.saved_ms(volume)
    state, detail = _state(view, record, name, spec)
    return {
        "app": app,
        "name": name,
        "node": None if record is None else view.name_of(record.node),
        "node_up": record is not None and is_up(view, record.node),
        "state": state,
        "detail": detail,
        "path": None if spec is None else spec.path,
        "is_file": spec is not None and spec.is_file,
        "used_bytes": 0 if volume is None else volume.used_bytes,
        "size_bytes": None if spec is None else spec.size_bytes,
        "snapshot_every_s": None if spec is None else spec.snapshot_s or None,
        "snapshot": volume.snapshot if volume is not None and saved_ms else None,
        "saved_at": when(saved_ms) or None,
        "saved_age_s": max(view.wall_ms - saved_ms, 0) / 1000 if saved_ms else None,
    }


def _state(view: ClusterView, record: AppVolumes | None, name: str, spec: VolumeSpec | None) -> tuple[VolumeState, str]:
    if record is not None and (operation := record.operation) is not None and name in operation.names:
        is_elsewhere = operation.target != record.node
        return STATES[operation.kind], f"to {view.name_of(operation.target)}" if is_elsewhere else ""
    if record is None or (volume := record.volume(name)) is None:
        return "pending", "the app's next replica creates it"
    if gone := absence(view, record.node):
        return "node-down", f"{view.name_of(record.node)} {gone}"
    if record.problem:
        return "problem", record.problem
    if spec is None:
        return "unused", "the app does not name it" if record.app in view.apps else "there is no such app"
    if volume.used_bytes > spec.size_bytes:
        return "problem", "it is larger than its `size`"
    return "in-use", "the app is stopped" if view.is_stopped(record.app) else ""


def set_aside_document(view: ClusterView, leftover: Leftover) -> SetAsideFolder:
    return {
        "app": leftover.app,
        "name": leftover.name,
        "id": leftover.folder,
        "node": view.name_of(leftover.node),
        "node_up": is_up(view, leftover.node),
        "since": when(leftover.since_ms),
    }


def operation_document(view: ClusterView, app: str, operation: records.VolumeOperation) -> VolumeOperation:
    return {
        "id": operation.id,
        "app": app,
        "action": operation.kind.value,
        "volumes": list(operation.names),
        "node": view.name_of(operation.target),
        "phase": operation.phase.value,
        "automatic": operation.is_automatic,
        "started_at": when(operation.started_ms),
    }


def snapshot_document(snapshot: records.VolumeSnapshot) -> VolumeSnapshot:
    return {
        "number": snapshot.number,
        "reason": snapshot.reason.value,
        "created_at": when(snapshot.created_ms),
        "volumes": [{"name": part.name, "size_bytes": part.size_bytes} for part in snapshot.parts],
    }
