"""Describes volumes, snapshots and operations for the API."""

from __future__ import annotations

from typing import TYPE_CHECKING

from consensus.ledger.features import volume_records as records
from consensus.ledger.features.replica_sets import Keep
from consensus.ledger.features.volume_records import AppVolumes, Leftover, OperationKind
from daemon.apps.volumes.mounts import Borrowers, borrowers_in
from daemon.apps.volumes.warnings import absence, current_view, is_up, specs_of, why_not_replicated
from daemon.base.clock import when
from daemon.documents.volumes import (
    KeptStore,
    SetAsideFolder,
    Volume,
    VolumeOperation,
    Volumes,
    VolumeSnapshot,
    VolumeState,
)
from scheduler.manifest.manifest import VolumeSpec
from scheduler.planning.model import ClusterView

if TYPE_CHECKING:
    from daemon.apps.volumes.stores.health import Health
    from daemon.apps.volumes.stores.overview import Reports
    from daemon.deploys.components import AppComponents

STATES: dict[OperationKind, VolumeState] = {
    OperationKind.MOVE: "moving",
    OperationKind.RESTORE: "restoring",
    OperationKind.IMPORT: "importing",
    OperationKind.RECOVER: "recovering",
    OperationKind.CONVERT: "converting",
}


def volumes_document(core: AppComponents, app: str | None = None, reports: Reports | None = None) -> Volumes:
    """Describe the volumes of all apps, or those that one app has or mounts.

    Args:
        reports: Newer reports of the members than those that this node has.
    """
    view = current_view(core)
    healths = core.volumes.healths(view, reports)
    borrowers = borrowers_in(view)
    apps = sorted({*view.apps, *view.volumes, *borrowers})
    apps = [name for name in apps if app in (None, name, *borrowers.get(name, ()))]
    kept = (each for each in core.ledger.state.volumes.leftovers if each.is_kept and app in (None, each.app))
    operations = ((name, operation_of(view.volumes[name])) for name in apps if name in view.volumes)
    volumes = (volume for name in apps for volume in volume_documents(view, name, borrowers, healths.get(name)))
    document: Volumes = {
        "volumes": [each for each in volumes if app in (None, each["app"], *each["mounted_by"])],
        "set_aside": [set_aside_document(view, each) for each in kept],
        "operations": [operation_document(view, name, each) for name, each in operations if each is not None],
    }
    stores = [each for each in core.ledger.state.volumes.retired if each.copy.is_kept and app in (None, each.app)]
    if stores:
        document["kept_stores"] = [kept_store_document(view, each) for each in stores]
    return document


def operation_of(record: AppVolumes) -> records.VolumeOperation | None:
    """Return the operation in progress, or the move that waits for a hand-over."""
    return record.operation or (None if record.replication is None else record.replication.move)


def volume_documents(
    view: ClusterView, app: str, borrowers: Borrowers | None = None, health: Health | None = None
) -> list[Volume]:
    """Describe an app's volumes, including those that its manifest or an import is about to create."""
    record, specs = view.volumes.get(app), specs_of(view, app)
    others = (borrowers_in(view) if borrowers is None else borrowers).get(app, {})
    names = set(specs).union(*others.values())
    if record is not None:
        names.update((volume.name for volume in record.volumes), record.operation.names if record.operation else ())
    documents = [
        _volume_document(view, app, name, specs.get(name), [each for each in others if name in others[each]])
        for name in sorted(names)
    ]
    if record is not None:
        for document in documents:
            _add_replication(view, record, document, health)
    return documents


def _add_replication(view: ClusterView, record: AppVolumes, document: Volume, health: Health | None) -> None:
    if (volume := record.volume(document["name"])) is None:
        return
    if not volume.is_replicated:
        if why := why_not_replicated(view, record, volume.name):
            document["why_not_replicated"] = why
    elif health is not None:
        from daemon.api.volumes.stores import replication_document

        document["replication"] = replication_document(health)
        critical = [each for each in health.problems() if each.is_critical]
        if critical and document["state"] == "in-use":
            document["state"], document["detail"] = "problem", critical[0].summary


def _volume_document(view: ClusterView, app: str, name: str, spec: VolumeSpec | None, mounted_by: list[str]) -> Volume:
    record = view.volumes.get(app)
    volume = None if record is None else record.volume(name)
    saved_ms = 0 if record is None or volume is None else record.saved_ms(volume)
    state, detail = _state(view, record, name, spec, bool(mounted_by))
    document: Volume = {
        "app": app,
        "name": name,
        "node": None if record is None else view.name_of(record.node),
        "node_up": record is not None and is_up(view, record.node),
        "state": state,
        "detail": detail,
        "path": None if spec is None else spec.path,
        "mounted_by": mounted_by,
        "is_file": spec is not None and spec.is_file,
        "used_bytes": 0 if volume is None else volume.used_bytes,
        "size_bytes": None if spec is None else spec.size_bytes,
        "snapshot_every_s": None if spec is None else spec.snapshot_s or None,
        "snapshot": volume.snapshot if volume is not None and saved_ms else None,
        "saved_at": when(saved_ms) or None,
        "saved_age_s": max(view.wall_ms - saved_ms, 0) / 1000 if saved_ms else None,
    }
    if record is not None and record.port:
        document["app_port"] = record.port
    return document


def _state(
    view: ClusterView, record: AppVolumes | None, name: str, spec: VolumeSpec | None, is_mounted: bool
) -> tuple[VolumeState, str]:
    if record is not None and (operation := operation_of(record)) is not None and name in operation.names:
        is_elsewhere = operation.target != record.node
        return STATES[operation.kind], f"to {view.name_of(operation.target)}" if is_elsewhere else ""
    if record is None or (volume := record.volume(name)) is None:
        return "pending", "the app's next replica creates it"
    if gone := absence(view, record.node):
        return "node-down", f"{view.name_of(record.node)} {gone}"
    if record.problem:
        return "problem", record.problem
    if spec is None:
        why = "the app does not name it" if record.app in view.apps else "there is no such app"
        return ("in-use", "") if is_mounted else ("unused", why)
    if volume.used_bytes > spec.size_bytes:
        return "problem", "it is larger than its `size`"
    return "in-use", "the app is stopped" if view.is_stopped(record.app) and not is_mounted else ""


def set_aside_document(view: ClusterView, leftover: Leftover) -> SetAsideFolder:
    return {
        "app": leftover.app,
        "name": leftover.name,
        "id": leftover.folder,
        "node": view.name_of(leftover.node),
        "node_up": is_up(view, leftover.node),
        "since": when(leftover.since_ms),
        "expires_at": when(leftover.expires_ms) or None,
        "size_bytes": leftover.size_bytes if leftover.expires_ms else None,
    }


def kept_store_document(view: ClusterView, store: records.RetiredStore) -> KeptStore:
    copy = store.copy
    reason = "a recovery has left it" if copy.keep is Keep.ALWAYS else "the primary has no standby yet"
    return {
        "app": store.app,
        "id": copy.id,
        "node": view.name_of(copy.node),
        "node_up": is_up(view, copy.node),
        "since": when(copy.since_ms),
        "reason": copy.reason or reason,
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
