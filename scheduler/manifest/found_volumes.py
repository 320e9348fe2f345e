"""Keeps a process app's data attached from one release to the next. No I/O.

A release inherits the volumes that a node has added for data that it found. A volume with a new name at the place of
an earlier one gets that one as a source of its first files.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from mesh.errors import UsageError
from scheduler.manifest.folder_spec import HostFolder, is_within
from scheduler.manifest.manifest import STATIC, FormerVolume, Manifest, VolumeSpec
from scheduler.manifest.volumes import hides, with_specs

SOURCES_MAX = 16


def overlaps(one: str, other: str) -> bool:
    return is_within(one, other) or is_within(other, one)


def volume_obstacle(manifest: Manifest, replicas: int) -> str:
    """Return why a process app with this many replicas cannot have a volume, or ""."""
    if max(replicas, manifest.autoscale.max if manifest.autoscale else 0) > 1:
        return "an app with volumes cannot have more than one replica"
    if manifest.untrusted or manifest.hosted:
        return "an app with volumes cannot run on untrusted nodes"
    if manifest.runtime == STATIC:
        return "a static site cannot have volumes"
    return ""


def inherit_volumes(manifest: Manifest, before: Manifest) -> Manifest:
    """Give a process app's next release the found volumes of the one before, and the sources of its new volumes.

    Raises:
        UsageError: The release cannot have volumes, and does not give up the data.
    """
    if manifest.container is not None or before.container is not None or manifest.discards_files:
        return manifest
    stated = [_with_sources(each, before.volumes) for each in manifest.volumes]
    found = [each for each in before.volumes if each.is_found and not _is_replaced(each, stated)]
    if found and (why := volume_obstacle(manifest, manifest.replicas)):
        raise UsageError(
            f"{manifest.name} keeps data in the volume {found[0].name}, which would not be used",
            why=why,
            hint="undo that, or set `volumes: {}` to run without this data",
            code="app.settings",
        )
    if not stated and not found:
        return manifest
    return with_specs(manifest, [*stated, *(_beside(each, stated, manifest.folders) for each in found)])


def with_added(manifest: Manifest, added: Iterable[VolumeSpec]) -> Manifest:
    """Add volumes to a stored release. Each takes the place of those that it leaves no room for."""
    volumes = list(manifest.volumes)
    for spec in added:
        kept = [each for each in volumes if not _is_replaced(each, [spec])]
        new = replace(spec, is_found=True, failover_s=manifest.failover_s)
        volumes = [*(_with_room_for(each, spec) for each in kept), new]
    return with_specs(manifest, volumes)


def _with_sources(spec: VolumeSpec, earlier: tuple[VolumeSpec, ...]) -> VolumeSpec:
    """Name the earlier volumes whose files a volume starts with, if it does not exist yet."""
    same = next((each for each in earlier if each.name == spec.name), None)
    if same is not None:
        return replace(spec, sources=same.sources)
    sources: list[FormerVolume] = []
    for each in earlier:
        if overlaps(each.path, spec.path):
            sources += [FormerVolume(each.name, each.path, each.is_file), *each.sources]
    return replace(spec, sources=tuple(dict.fromkeys(sources))[:SOURCES_MAX])


def _is_replaced(spec: VolumeSpec, others: Iterable[VolumeSpec]) -> bool:
    return any(other.name == spec.name or hides(other, spec) for other in others)


def _with_room_for(spec: VolumeSpec, other: VolumeSpec) -> VolumeSpec:
    """Turn a folder into a `writes` volume, which has the same content, if another volume lies inside it."""
    return replace(spec, is_merged=True) if hides(spec, other) else spec


def _beside(spec: VolumeSpec, stated: list[VolumeSpec], folders: tuple[HostFolder, ...]) -> VolumeSpec:
    """Adapt an inherited volume to the volumes and the shared folders that the manifest states."""
    for other in stated:
        spec = _with_room_for(replace(spec, failover_s=other.failover_s), other)
    if any(overlaps(spec.path, folder.path) for folder in folders):
        return replace(spec, is_merged=True)
    return spec
