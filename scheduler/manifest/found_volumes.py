"""Keeps a process app's data attached from one release to the next. No I/O.

A release inherits the volumes that a deploy or a node has added for data that it found. A volume with a new name at
the place of an earlier one gets that one as a source of its first files.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from dataclasses import replace

from scheduler.manifest.detected_volumes import check_may_have_volumes, is_detected
from scheduler.manifest.folder_spec import HostFolder, is_within
from scheduler.manifest.manifest import STATIC, FormerVolume, Manifest, VolumeSpec
from scheduler.manifest.volume_specs import hides, with_specs

SOURCES_MAX = 16


def overlaps(one: str, other: str) -> bool:
    return is_within(one, other) or is_within(other, one)


def volume_obstacle(manifest: Manifest, replicas: int) -> str:
    """Return why a process app with this many replicas cannot have a volume, or ""."""
    if max(replicas, manifest.autoscale.max if manifest.autoscale else 0) > 1:
        return "an app with volumes cannot have more than one replica"
    if manifest.runtime == STATIC:
        return "a static site cannot have volumes"
    return ""


def inherit_volumes(manifest: Manifest, before: Manifest) -> Manifest:
    """Give a process app's next release the found volumes of the one before, and the sources of its new volumes.

    Raises:
        UsageError: The release cannot have volumes, and does not give up the data.
    """
    if manifest.container is not None or before.container is not None:
        return manifest
    if manifest.discards_files or manifest.runtime == STATIC:
        return manifest
    stated = list(manifest.volumes)
    found = [each for each in before.volumes if _is_inherited(each, manifest)]
    if found:
        check_may_have_volumes(manifest, manifest.replicas, [each.path for each in found])
    if not stated and not found:
        return manifest
    names = {each.name for each in (*stated, *found)}
    volumes = [_with_sources(each, before.volumes, names) for each in stated]
    return with_specs(manifest, [*volumes, *(_beside(each, stated, manifest.folders) for each in found)])


def with_added(manifest: Manifest, added: Iterable[VolumeSpec]) -> Manifest:
    """Add volumes to a stored release, for later ones to inherit. Each replaces those whose files it takes."""
    volumes = list(manifest.volumes)
    for spec in added:
        absorbed = {each.name for each in spec.sources if is_within(each.path, spec.path)}
        kept = [each for each in volumes if each.name not in absorbed and not _is_replaced(each, [spec])]
        new = replace(spec, is_found=True, failover_s=manifest.failover_s)
        if {each.replicate for each in manifest.volumes} == {False}:
            new = replace(new, replicate=False)  # the owner has declined a store
        volumes = [*(_with_room_for(each, spec) for each in kept), new]
    if (autoscale := manifest.autoscale) is not None:
        autoscale = replace(autoscale, min=min(autoscale.min, 1), max=1)
    single = replace(manifest, replicas=min(manifest.replicas, 1), autoscale=autoscale, discards_files=False)
    return with_specs(single, volumes)


def _sources_for(spec: VolumeSpec, earlier: Iterable[VolumeSpec], staying: Container[str]) -> tuple[FormerVolume, ...]:
    """Return the earlier volumes whose files a new one starts with.

    Args:
        staying: The names of the volumes that the app keeps. They keep their files if they are inside a `writes`.
    """
    sources: list[FormerVolume] = []
    for each in earlier:
        stays_inside = each.name in staying and is_within(each.path, spec.path) and not hides(spec, each)
        if overlaps(each.path, spec.path) and not stays_inside:
            sources.append(FormerVolume(each.name, each.path, each.is_file, each.is_merged))
            sources += [replace(older, successor=older.successor or each.name) for older in each.sources]
    return tuple(sources[:SOURCES_MAX])


def _with_sources(spec: VolumeSpec, earlier: tuple[VolumeSpec, ...], staying: Container[str]) -> VolumeSpec:
    same = next((each for each in earlier if each.name == spec.name), None)
    if same is None:
        return replace(spec, sources=_sources_for(spec, earlier, staying))
    is_restated = same.is_found and is_detected(spec)  # as by the dashboard, which writes all volumes
    return replace(spec, sources=same.sources, is_found=spec.is_found or is_restated)


def _is_inherited(spec: VolumeSpec, manifest: Manifest) -> bool:
    is_in_share = any(is_within(spec.path, folder.path) for folder in manifest.folders)
    return (spec.is_found or is_detected(spec)) and not is_in_share and not _is_replaced(spec, manifest.volumes)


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
