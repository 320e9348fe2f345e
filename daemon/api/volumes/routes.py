"""The API routes for volumes. The code behind them is imported at the first request."""

from __future__ import annotations

from functools import partial
from typing import Any

from daemon.api.operations import ARCHIVE, LazyHandler, Operation
from daemon.api.services import NodeHooks, Services
from daemon.apps.volumes import warnings
from daemon.documents.volumes import (
    ImportRoom,
    ReplicationSupport,
    SnapshotEntry,
    SnapshotFiles,
    SnapshotVolume,
    VolumeOperation,
    VolumeProgress,
    Volumes,
    VolumeSnapshots,
    VolumesRemoved,
)
from daemon.web.answers import CONTENT, LINES
from daemon.web.validation import schema

SNAPSHOT = schema((), reason="string")
RESTORE = schema(("snapshot",), snapshot="integer", volume="string")
MOVE = schema((), node="string", plain="boolean")
RECOVER = schema((), node="string", force="boolean", from_snapshot="boolean", dry_run="boolean")

ROOM = schema(("sizes",), sizes="object")

PATH = "/v1/volumes/{app}"

_handler = partial(LazyHandler, "daemon.api.volumes.handlers")
_files_handler = partial(LazyHandler, "daemon.api.volumes.snapshot_files")


def _streamed(
    verb: str, scope: str, summary: str, handler: str, body: dict[str, Any], **more: Any
) -> Operation[VolumeProgress]:
    summary += ", and stream the progress"
    return Operation("POST", f"{PATH}/{verb}", scope, summary, _handler(handler), VolumeProgress, body, LINES, **more)


def _is_used(services: Services) -> bool:
    volumes = services.ledger.state.volumes
    return bool(volumes.apps or volumes.leftovers or volumes.retired)


def status_warnings(services: Services) -> list[str]:
    unkept = services.volumes.written.warnings()
    if not _is_used(services):
        return unkept
    from daemon.api.volumes.losses import replication_warnings

    return [*warnings.status_warnings(services), *replication_warnings(services), *unkept]


def node_hooks(services: Services) -> NodeHooks | None:
    if not _is_used(services):
        return None
    from daemon.api.volumes.hooks import NODE_HOOKS

    return NODE_HOOKS


OPERATIONS: tuple[Operation[Any], ...] = (
    Operation(
        "GET", "/v1/volumes", "read", "List volumes", _handler("list_volumes"), Volumes, query=schema((), app="string")
    ),
    Operation(
        "GET", f"{PATH}/snapshots", "read", "List an app's snapshots", _handler("list_snapshots"), VolumeSnapshots
    ),
    _streamed("snapshots", "deploy", "Take a snapshot of an app's volumes", "take_snapshot", SNAPSHOT),
    _streamed("restore", "admin", "Restore volumes from a snapshot", "restore_volumes", RESTORE),
    _streamed("move", "admin", "Move an app's volumes to another node", "move_volumes", MOVE),
    _streamed(
        "recover", "admin", "Continue on another node, from its store or the last snapshot", "recover_volumes", RECOVER
    ),
    _streamed(
        "import",
        "admin",
        "Replace a volume's content with a tar archive",
        "import_volume",
        ARCHIVE,
        adds_data=True,
        query=schema((), volume="string", node="string", create="boolean", app_port="integer"),
        is_job=True,
    ),
    Operation(
        "POST",
        "/v1/imports/check",
        "deploy",
        "Check that imports of these sizes, in bytes by app, would fit",
        _handler("check_imports"),
        ImportRoom,
        ROOM,
    ),
    Operation(
        "GET",
        "/v1/replication/support",
        "read",
        "Check that this node can mount replicated volumes",
        LazyHandler("daemon.api.volumes.support", "check_replication"),
        ReplicationSupport,
    ),
    Operation(
        "GET",
        f"{PATH}/export",
        "admin",
        "Download a volume of a snapshot, or a set-aside folder, as a tar archive",
        _handler("export_volume"),
        SnapshotVolume,
        media_type=CONTENT,
        query=schema((), volume="string", snapshot="integer", set_aside="string"),
        is_job=True,
    ),
    Operation(
        "GET",
        f"{PATH}/files",
        "admin",
        "List a folder of a volume's snapshot",
        _files_handler("list_files"),
        SnapshotFiles,
        query=schema((), volume="string", snapshot="integer", path="string", offset="integer"),
    ),
    Operation(
        "GET",
        f"{PATH}/files/content",
        "admin",
        "Download a file of a volume's snapshot, or a folder as a tar archive",
        _files_handler("download_file"),
        SnapshotEntry,
        media_type=CONTENT,
        query=schema((), volume="string", snapshot="integer", path="string"),
        is_job=True,
    ),
    Operation(
        "POST",
        f"{PATH}/cancel",
        "admin",
        "Cancel the operation on an app's volumes",
        _handler("cancel_operation"),
        VolumeOperation,
    ),
    Operation(
        "DELETE",
        PATH,
        "admin",
        "Delete a volume with its snapshots",
        _handler("remove_volume"),
        VolumesRemoved,
        query=schema((), volume="string", dry_run="boolean"),
    ),
    Operation(
        "DELETE",
        f"{PATH}/set-aside",
        "admin",
        "Delete an app's set-aside folders, or those with this volume name and id",
        _handler("remove_set_aside"),
        VolumesRemoved,
        query=schema((), volume="string", id="string", dry_run="boolean"),
    ),
)
