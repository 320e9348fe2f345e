"""Decides what a node does for an app's volumes, from the cluster state alone. No I/O."""

from __future__ import annotations

import sys
from collections.abc import Collection, Mapping
from enum import Enum

from consensus.ledger.features.volume_records import AppVolumes, OperationKind, Phase, Reason, SnapshotPart, Volume
from mesh.names import NodeId
from scheduler.manifest.manifest import Manifest, VolumeSpec

UNNAMED = VolumeSpec("", "")
"""The settings of a volume that the app's manifest no longer names."""


class Step(Enum):
    SAVE = "save"  # take a snapshot while the app runs
    STOP_AND_SAVE = "stop and save"
    FILL = "fill"  # make the new folders equal to their sources, and advance the operation


def next_step(record: AppVolumes, me: NodeId) -> Step | None:
    """Return this node's step in the operation that is in progress, if it is this node's turn."""
    operation = record.operation
    if operation is None:
        return None
    if operation.phase in (Phase.COPYING, Phase.FINISHING):
        return Step.FILL if operation.target == me else None
    if record.node != me:
        return None
    return Step.SAVE if operation.phase is Phase.SAVING else Step.STOP_AND_SAVE


def fill_sources(record: AppVolumes) -> dict[str, str]:
    """Return the restic snapshot or the archive for each new folder of the operation; "" for an empty folder."""
    operation = record.operation
    assert operation is not None
    if operation.kind is OperationKind.IMPORT:
        return dict.fromkeys(operation.names, operation.upload)
    return {name: "" if (part := fill_part(record, name)) is None else part.restic_id for name in operation.names}


def fill_part(record: AppVolumes, name: str) -> SnapshotPart | None:
    """Return the saved content that a move, a restore or a recovery gives a volume."""
    operation = record.operation
    assert operation is not None
    chosen = record.snapshot(operation.snapshot) if operation.kind is OperationKind.RESTORE else None
    return record.latest(name) if chosen is None else chosen.part(name)


def may_write(record: AppVolumes | None, me: NodeId, folders: Collection[str] = ()) -> bool:
    """Return whether the app may run on this node, with the folders of these names."""
    if record is None or record.node != me or record.is_held or record.stranded:
        return False
    return {f"{volume.name}.{volume.folder}" for volume in record.volumes}.issuperset(folders)


def may_save(record: AppVolumes | None, me: NodeId) -> bool:
    """Return whether this node may change the repository. It may not while another node depends on it."""
    if record is None or record.node != me:
        return False
    operation = record.operation
    return operation is None or (operation.kind is not OperationKind.RECOVER and operation.phase is not Phase.FINISHING)


def scheduled_specs(users: Collection[Manifest]) -> dict[str, VolumeSpec]:
    """Return the volumes that these current releases name. Those that they only mount have no `size`."""
    mounted = {name: VolumeSpec(name, "", size_bytes=sys.maxsize) for each in users for name in each.volume_names}
    return mounted | {spec.name: spec for each in users for spec in each.volumes}


def volumes_to_save(record: AppVolumes, specs: Mapping[str, VolumeSpec], reason: Reason) -> list[Volume]:
    """Return the volumes that a snapshot includes. One that nobody asked for leaves out those with `snapshots: off`."""
    if reason in (Reason.RESTORE, Reason.MOVE) and record.operation is not None:
        return [volume for volume in record.volumes if volume.name in record.operation.names]
    present = [volume for volume in record.volumes if not volume.is_stranded]
    if reason not in (Reason.SCHEDULE, Reason.CHANGE, Reason.DEPLOY, Reason.CHECKPOINT):
        return present
    return [
        each
        for each in present
        if (specs[each.name].snapshot_s if each.name in specs else each.snapshot or each.is_imported)
    ]


def snapshot_interval_s(volumes: Collection[Volume], specs: Mapping[str, VolumeSpec]) -> float:
    """Return the shortest interval of these scheduled volumes, which are saved together."""
    return min(specs.get(volume.name, UNNAMED).snapshot_s for volume in volumes)
