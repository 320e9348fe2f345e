"""Gives a release the volumes for the file databases and upload folders that its source shows. No I/O."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import PurePosixPath
from typing import NamedTuple

from daemon.apps.detection.data_folders import Folders, ImageFolders, ProcessFolders
from daemon.apps.detection.example_values import DATABASE_FILE
from daemon.apps.detection.local_data import JSON, UPLOADS, LocalData, Place
from daemon.apps.detection.project import Project
from scheduler.manifest.detected_volumes import check_may_have_volumes, is_detected, unkept_data
from scheduler.manifest.image_volumes import volume_name
from scheduler.manifest.manifest import STATIC, VOLUMES_MAX, Manifest, VolumeSpec
from scheduler.manifest.volume_specs import with_specs

ADDED_MAX = VOLUMES_MAX - 1
"""No volume is added to an app with this many, which leaves room for the data that its node finds."""

ONE_REPLICA = "run one replica, which stops briefly at each deploy; if the files may go instead, set `volumes: {}`"

_NAMES_PATH = re.compile(r"\w*(DIR|DIRECTORY|FOLDER|PATH|ROOT|DEST)")
_SENSITIVE = re.compile(r"SECRET|PASS|TOKEN|KEY|CREDENTIAL")
_SWITCH = re.compile(r"(?i)|true|false|yes|no|on|off|[01]|local")


class DataVolumes(NamedTuple):
    """A manifest with the volumes that its source needs."""

    manifest: Manifest
    changes: list[str]  # the volumes that were added or changed, and what follows from that
    warnings: list[str]


def may_get_volumes(manifest: Manifest) -> bool:
    """Return whether a release is searched. Compose files and the catalog state their volumes themselves."""
    if manifest.discards_files or manifest.runtime == STATIC or manifest.installation is not None:
        return False
    container = manifest.container
    return container is None or (container.dockerfile is not None and not container.project)


def with_data_volumes(project: Project, manifest: Manifest, secrets: Mapping[str, str], replicas: int) -> DataVolumes:
    """Add a volume for each piece of data that none keeps.

    Args:
        secrets: The app's own secrets. Only a value that names a path or switches a feature is used.
        replicas: The number that the app would have without volumes.

    Raises:
        TextsNeeded: The contents of more files are needed.
        UsageError: The data cannot be kept, and the owner has not said that it may go.
    """
    variables = _variables(manifest, secrets)
    folders: Folders
    if manifest.container is None:
        folders = ProcessFolders(project, manifest, variables)
    else:
        folders = ImageFolders(project, manifest, variables)
    result = _without_hidden_files(manifest, folders)
    unkept = [(data, place) for data in folders.data for place in data.places]
    unkept.sort(key=lambda pair: pair[1].folder.count("/"))  # a volume for an outer folder also keeps the inner ones
    added = []
    for data, place in unkept:
        if folders.is_kept(result.manifest, place):
            continue
        spec = folders.volume_for(result.manifest, data, place)
        if spec is None and folders.is_left_to_node(data, place):
            result.changes.append(f"keep {_shown(place)} in a volume once the app has written it, because {_use(data)}")
            added.append(_shown(place))
        elif spec is None:
            result.warnings.extend(_check_unkept(manifest, folders, data, place))
        elif len(result.manifest.volumes) < ADDED_MAX:
            result = _with_volume(result, spec, data)
            added.append(_shown(place))
    if added:
        check_may_have_volumes(manifest, replicas, added)
        if not manifest.volumes:
            result.changes.append(ONE_REPLICA)
    return result


def _variables(manifest: Manifest, secrets: Mapping[str, str]) -> dict[str, str | None]:
    """Return the app's environment, with None for a value that is unknown or must not appear in a path."""
    variables: dict[str, str | None] = dict(manifest.env)
    variables |= dict.fromkeys([*manifest.secrets, *manifest.generated_secrets, *dict(manifest.server_variables)])
    for name, value in secrets.items():
        is_path = DATABASE_FILE.fullmatch(value) or _NAMES_PATH.fullmatch(name)
        is_usable = _SWITCH.fullmatch(value) or (is_path and "@" not in value and not _SENSITIVE.search(name))
        variables[name] = value if is_usable else None
    for volume in manifest.volumes:
        folder = posixpath.dirname(volume.path) if volume.is_file else volume.path
        variables[f"FREECLOUD_VOLUME_{volume.name.upper().replace('-', '_')}"] = posixpath.join(".", folder)
    return variables


def _without_hidden_files(manifest: Manifest, folders: Folders) -> DataVolumes:
    """Turn each detected `path` volume in which this release has files into a `writes` volume."""
    if manifest.container is not None:
        return DataVolumes(manifest, [], [])
    volumes, changes = [], []
    for volume in manifest.volumes:
        if is_detected(volume) and volume.kind == "path" and folders.has_content(volume.path):
            volume = replace(volume, is_merged=True)
            changes.append(
                f"the release has files in {volume.path}/, so the volume {volume.name} keeps what the app writes "
                "beside them"
            )
        volumes.append(volume)
    return DataVolumes(replace(manifest, volumes=tuple(volumes)), changes, [])


def _with_volume(result: DataVolumes, spec: VolumeSpec, data: LocalData) -> DataVolumes:
    manifest = result.manifest
    spec = replace(spec, name=volume_name(spec.path), failover_s=manifest.failover_s)
    if any(other.name == spec.name for other in manifest.volumes):
        return result  # the owner has moved that volume to another path
    if spec.is_merged:
        kept = f"what the app writes in {spec.path}/"
    else:
        kept = _shown(Place(spec.path, is_folder=not spec.is_file))
    change = f"keep {kept} in the volume {manifest.name}/{spec.name}, because {_use(data)}"
    return DataVolumes(with_specs(manifest, [*manifest.volumes, spec]), [*result.changes, change], result.warnings)


def _check_unkept(manifest: Manifest, folders: Folders, data: LocalData, place: Place) -> list[str]:
    """Refuse data that is certain to be lost, and return a warning about other data that no volume can keep."""
    is_scratch = data.title in (UPLOADS, JSON) and _is_temporary(place)
    has_other_place = any(other.is_inside for other in data.places) and not place.is_inside
    if is_scratch or has_other_place:
        return []
    why, remedy = folders.obstacle(place)
    has_chosen = any(not is_detected(volume) and not volume.is_found for volume in manifest.volumes)
    if folders.is_lost(place) and not has_chosen:
        raise unkept_data(manifest.name, [_shown(place)], f"{_use(data)}, and {why}", remedy)
    return [f"{_use(data)} at {_shown(place)}, and {why}; to keep the data, {remedy}"]


def _is_temporary(place: Place) -> bool:
    return "tmp" in PurePosixPath(place.path).parts


def _use(data: LocalData) -> str:
    if data.title == UPLOADS:
        return f"{data.source} saves uploads"
    return f"{data.source} uses {data.title}"


def _shown(place: Place) -> str:
    return f"{place.path}/" if place.is_folder else place.path
