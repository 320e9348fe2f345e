"""Turns the `VOLUME`s of an image into volumes of its app, and keeps them in later releases. No I/O.

Such a volume is known by its name, which follows from its path. A compose project plans its own volumes instead.
"""

from __future__ import annotations

import hashlib
import posixpath
import re
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from pathlib import PurePosixPath

from mesh.errors import UsageError
from scheduler.manifest.container_spec import SharedMount
from scheduler.manifest.manifest import CONTAINER_VOLUMES_MAX, Manifest, VolumeSpec
from scheduler.manifest.volume_specs import with_specs

OPT_OUT = "`volumes: {}`"


def volume_name(path: str) -> str:
    """Name the volume for a path. This is a stored format: a change would separate apps from their data."""
    slug = re.sub(r"[^a-z0-9]+", "-", path.rpartition("/")[2].lower())[:23].strip("-")
    return f"{slug or 'v'}-{hashlib.sha256(path.encode('utf-8', 'surrogatepass')).hexdigest()[:6]}"


def image_volumes_of(manifest: Manifest) -> list[VolumeSpec]:
    return [each for each in manifest.volumes if manifest.container and each.name == volume_name(each.path)]


def is_for_found_data(volume: VolumeSpec) -> bool:
    """Return whether a node has added a container's volume, and has chosen its name."""
    names = {volume_name("./" * attempt + volume.path) for attempt in range(CONTAINER_VOLUMES_MAX)}
    return volume.is_found and volume.name in names


def with_inherited(manifest: Manifest, before: Manifest) -> Manifest:
    """Give a new release the image volumes of the one that it replaces, whatever its own image declares.

    It also gets those that a failed deploy has added to that one.

    Raises:
        UsageError: The manifest cannot keep one of them, and does not give it up.
    """
    if manifest.container is None or gives_up_files(manifest):
        return manifest
    carried = [each for each in before.volumes if each.is_found and before.container is not None]
    if manifest.container.project:  # its plan decides about the volumes that the compose file has had
        inheritable = [each for each in carried if is_for_found_data(each)]
    else:
        inheritable = [*carried, *image_volumes_of(before)]
    for volume in dict.fromkeys(inheritable):
        if any(each.name == volume.name for each in manifest.volumes):
            continue
        what = f"the data of {manifest.name} in {volume.path} is in the volume {volume.name}, which would not be used"
        known = {each.name for each in before.volumes}
        if other := next((each for each in manifest.volumes if each.path == volume.path), None):
            if other.name not in known:
                hint = (
                    f"to keep the data, name the volume {volume.name}; "
                    f"to start empty, first run `freecloud apps set {manifest.name} 'volumes={{}}'`"
                )
                raise UsageError(what, why=f"the new volume {other.name} has that path", hint=hint, code="app.settings")
        elif volume.path not in mounted_paths(manifest):
            if why := own_volume_obstacle(manifest, manifest.replicas):
                hint = f"undo that, or set {OPT_OUT} to run without this data"
                raise UsageError(what, why=why, hint=hint, code="app.settings")
            inherited = volume if volume.is_found else VolumeSpec(volume.name, volume.path)
            manifest = with_specs(manifest, [*manifest.volumes, replace(inherited, failover_s=manifest.failover_s)])
    return manifest


def with_declared(
    manifest: Manifest, declared: Iterable[str], *, replicas: int, existing: Collection[str]
) -> tuple[Manifest, list[str]]:
    """Add volumes for the `VOLUME`s at which nothing is mounted, if the app can have them. Return notices too.

    Args:
        replicas: The number that the app will have.
        existing: The names of the volumes that the mesh has for this app.
    """
    notices = []
    for path in _uncovered(manifest, declared):
        if _may_keep(manifest) and not own_volume_obstacle(manifest, replicas):
            manifest, name = _with_volume(manifest, path), volume_name(path)
            state = "existing" if name in existing else "new"
            notices.append(
                f"the image stores data in {path}, which is kept in the {state} volume {manifest.name}/{name}"
            )
    return manifest, notices


def unkept_paths(manifest: Manifest, declared: Iterable[str], replicas: int) -> tuple[list[str], str]:
    """Return the `VOLUME`s that an app cannot keep and that its owner has not given up, and the reason."""
    why = own_volume_obstacle(manifest, replicas)
    if manifest.discards_files or not why:
        return [], ""
    return _uncovered(manifest, declared), why


def with_carried(manifest: Manifest, added: Sequence[VolumeSpec], mounts: Sequence[SharedMount] = ()) -> Manifest:
    """Add volumes that start with a container's files to its stored release. Later releases inherit its own.

    Args:
        mounts: Those of another app. This release can write to them, as it could to its layer.
    """
    assert manifest.container is not None
    by_path = {each.path: each for each in manifest.container.mounts}
    by_path |= {each.path: replace(each, read_only=False) for each in mounts}
    container = replace(manifest.container, mounts=tuple(by_path[path] for path in sorted(by_path)))
    manifest = replace(manifest, container=container)
    new = [replace(each, is_found=True, failover_s=manifest.failover_s) for each in added]
    names, paths = {each.name for each in new}, {each.path for each in new}
    kept = [each for each in manifest.volumes if each.name not in names and each.path not in paths]
    if (autoscale := manifest.autoscale) is not None:
        autoscale = replace(autoscale, min=min(autoscale.min, 1), max=1)
    single = replace(manifest, replicas=min(manifest.replicas, 1), autoscale=autoscale, discards_files=False)
    return with_specs(single, [*kept, *new])


def gives_up_files(manifest: Manifest) -> bool:
    """Return whether a container has `volumes: {}`. A release of version 0.3.0 shows that only by naming the key."""
    assert manifest.container is not None
    return manifest.discards_files or (not manifest.volumes and "volumes" in manifest.container.named)


def _may_keep(manifest: Manifest) -> bool:
    return manifest.container is not None and not manifest.container.project and not gives_up_files(manifest)


def own_volume_obstacle(manifest: Manifest, replicas: int) -> str:
    """Say why an app cannot get one more volume, or return ""."""
    if max(replicas, manifest.autoscale.max if manifest.autoscale else 0) > 1:
        return "an app with volumes cannot have more than one replica"
    if manifest.volume_app not in ("", manifest.name):
        return "an app that mounts the volumes of another cannot have its own"
    return f"an app has at most {CONTAINER_VOLUMES_MAX} volumes" * (len(manifest.volumes) >= CONTAINER_VOLUMES_MAX)


def mounted_paths(manifest: Manifest) -> list[str]:
    container = manifest.container
    assert container is not None
    paths = [volume.path for volume in manifest.volumes if volume.path] + [mount.path for mount in container.mounts]
    paths += [folder.path for folder in manifest.folders]
    return paths + [path for path, _ in (*container.tmpfs, *container.files, *container.secret_files)]


def _uncovered(manifest: Manifest, declared: Iterable[str]) -> list[str]:
    """List the declared paths that are inside no mount of the manifest, and at which a volume can be mounted."""
    if manifest.uses_main_volumes:  # the main app has the same image
        return []
    own = {each.path for each in image_volumes_of(manifest)}
    mounted = [path for path in mounted_paths(manifest) if path not in own]
    paths = {posixpath.normpath("/" + path.lstrip("/")) for path in declared if path.isprintable() and len(path) < 1024}
    return [
        path
        for path in sorted(paths - own)
        if PurePosixPath(path).parts[1:2] not in ((), ("proc",), ("sys",), ("dev",))
        and not any(PurePosixPath(path).is_relative_to(each) for each in mounted)
    ]


def _with_volume(manifest: Manifest, path: str) -> Manifest:
    return with_specs(
        manifest, [*manifest.volumes, VolumeSpec(volume_name(path), path, failover_s=manifest.failover_s)]
    )
