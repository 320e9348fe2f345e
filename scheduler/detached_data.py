"""Finds the data that a new release would leave behind, which needs the owner's consent. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

from consensus.ledger.records import Release, ReleaseState
from scheduler.manifest.manifest import ENGINE, Manifest, VolumeSpec, decode_manifest
from scheduler.manifest.servers import SERVERS
from scheduler.shared_databases import BUILT_IN, database_name

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState
    from scheduler.manifest.drafts import Draft

VolumeId = tuple[str, str]
"""The app that owns a volume, and the volume's name."""


def detached_data(state: LedgerState, draft: Draft) -> list[str]:
    """Describe the data that an app has now and that this release would not give it, one sentence each."""
    app = state.apps.get(draft.manifest.name)
    base = draft.removed if app is None else draft.base
    if base is None:
        return []
    before, after = decode_manifest(base.manifest), draft.manifest
    has_run = app is None or app.state is not ReleaseState.FAILED or bool(app.previous_stable)
    lost = []
    if not _gives_up_volumes(draft, base):
        lost += _volumes(before, after, _existing_volumes(state, has_run=has_run))
        if before.uses_main_volumes and not after.uses_main_volumes and before.main_app in state.volumes.apps:
            lost.append(f"the volumes of {before.main_app}")
    if has_run:
        lost += _untrusted_files(state, before, after)
        lost += _databases(state, before, after)
        if before.bucket and before.bucket != after.bucket:
            lost.append(f"the bucket {before.bucket}")
    return [f"{after.name} would no longer use {each}" for each in lost]


def _gives_up_volumes(draft: Draft, base: Release) -> bool:
    """Check for `volumes: {}`. It does not count if the app.yaml had it before a stored setting added the volumes."""
    from scheduler.manifest.flat_yaml import flatten  # an idle node loads no YAML reader

    if flatten(draft.text).get("volumes") != "{}":
        return False
    return "volumes" in dict(draft.manifest.stored) or flatten(base.manifest_text).get("volumes") != "{}"


def _existing_volumes(state: LedgerState, *, has_run: bool) -> set[VolumeId]:
    """List the mesh's volumes. For an app whose first release failed, an empty one does not count."""
    existing = set()
    for owner, record in state.volumes.apps.items():
        for volume in record.volumes:
            if has_run or volume.used_bytes or volume.snapshot or volume.is_imported:
                existing.add((owner, volume.name))
    return existing


def _volumes(before: Manifest, after: Manifest, existing: set[VolumeId]) -> list[str]:
    if before.container is None and after.container is None:
        kept = [each for each in before.volumes if (before.name, each.name) in existing]
        return [loss for each in kept if (loss := _loss_of(each, after, existing))]
    lost, new_paths = [], _mount_points(after)
    has_same_paths = before.container is not None and after.container is not None  # a process has relative ones
    for (owner, name), paths in _mount_points(before).items():
        if (owner, name) not in existing or _is_only_read(before, owner, name):
            continue
        if (owner, name) in new_paths and (not has_same_paths or not paths or paths & new_paths[owner, name]):
            continue
        shown = name if owner == before.name else f"{owner}/{name}"
        lost.append(f"the volume {shown} at {min(paths)}" if paths else f"the volume {shown}")
    return lost


def _loss_of(volume: VolumeSpec, after: Manifest, existing: set[VolumeId]) -> str:
    """Describe what a process app loses of a volume. Return "" if it keeps it, or a new one starts with its files."""
    for other in after.volumes:
        is_new = (after.name, other.name) not in existing
        if is_new and PurePosixPath(volume.path).is_relative_to(other.path):
            return ""
    successor = next((each for each in after.volumes if each.name == volume.name), None)
    if successor is None:
        return f"the volume {volume.name} at {volume.path}"
    if hidden := _hidden_files(volume, successor):
        return f"{hidden} (give the volume a new name to carry over the files at {successor.path})"
    return ""


def _hidden_files(old: VolumeSpec, new: VolumeSpec) -> str:
    """Describe the files that an app no longer finds when a volume changes under the same name, or return ""."""
    from scheduler.manifest.detected_volumes import is_detected

    if new.is_file:
        return "" if old.is_file else f"the files of the volume {old.name} at {old.path}, apart from one"
    old_top = PurePosixPath(old.path).parent if old.is_file else PurePosixPath(old.path)
    new_top = PurePosixPath(new.path)
    if old_top != new_top and (old_top.is_relative_to(new_top) or new_top.is_relative_to(old_top)):
        return f"the volume {old.name} at {old.path}, whose files would shift into {new.path}"
    # Detection chooses `path` only for a folder in which the release has no files.
    if old_top == new_top and old.is_merged and not new.is_merged and not is_detected(new):
        return f"the release's files in {old.path}, which the volume {old.name} would hide"
    return ""


def _mount_points(manifest: Manifest) -> Mapping[VolumeId, set[str]]:
    """Return the paths at which an app sees each volume that it owns or mounts."""
    paths: dict[VolumeId, set[str]] = {}
    for volume in manifest.volumes:
        paths[manifest.name, volume.name] = {volume.path} if volume.path else set()
    if manifest.container is not None:
        for mount in manifest.container.mounts:
            paths.setdefault((mount.app, mount.volume), set()).add(mount.path)
    return paths


def _is_only_read(manifest: Manifest, owner: str, name: str) -> bool:
    """Check whether a volume belongs to another app, and this one does not write to it."""
    if owner == manifest.name or manifest.container is None:
        return False
    return all(each.read_only for each in manifest.container.mounts if (each.app, each.volume) == (owner, name))


def _untrusted_files(state: LedgerState, before: Manifest, after: Manifest) -> list[str]:
    """Describe the files on untrusted nodes, with which the app's new volumes cannot start."""
    if not (before.untrusted or before.hosted) or before.discards_files or before.volumes or not after.volumes:
        return []
    nodes = {state.members[each.node] for each in state.assignments.values() if each.app == before.name}
    names = sorted(each.name for each in nodes if not each.trusted)
    return [f"the files that it has written on the untrusted node {name}" for name in names]


def _databases(state: LedgerState, before: Manifest, after: Manifest) -> list[str]:
    lost = []
    database = _describe_database(state, before)
    if _has_database(state, before) and database != _describe_database(state, after):
        lost.append(database)
    for key, server in before.servers:
        if server in state.apps and dict(after.servers).get(key) != server:
            lost.append(f"the {SERVERS[key].title} server {server}")
    return lost


def _has_database(state: LedgerState, manifest: Manifest) -> bool:
    """Check whether a release names a database that has been neither dropped nor detached."""
    if manifest.engine:
        return ENGINE + manifest.engine in state.secrets
    return bool(manifest.database_app) and manifest.database_app not in state.postgres.unbound_apps


def _describe_database(state: LedgerState, manifest: Manifest) -> str:
    name = database_name(state, manifest)
    if name == BUILT_IN:
        return f"the database of {manifest.database_app} in the built-in engine"
    return f"the database {name}" if name else ""
