"""The volumes that a deploy adds for the data that an app's source shows, and that later releases inherit. No I/O.

Like the volume for an image's `VOLUME`, such a volume is known by its name, which follows from its path.
"""

from __future__ import annotations

from pathlib import PurePosixPath

from mesh.errors import UsageError
from scheduler.manifest.image_volumes import volume_name
from scheduler.manifest.manifest import Manifest, VolumeSpec


def is_detected(volume: VolumeSpec) -> bool:
    return volume.name == volume_name(volume.path)


def has_mount_in(manifest: Manifest, folder: str) -> bool:
    """Return whether a volume or a shared folder lies inside a folder of the app."""
    paths = [volume.path for volume in manifest.volumes] + [shared.path for shared in manifest.folders]
    return any(path != folder and PurePosixPath(path).is_relative_to(folder) for path in paths)


def check_may_have_volumes(manifest: Manifest, replicas: int, paths: list[str]) -> None:
    """Refuse a release that has data at these paths and that cannot have a volume, until its owner has chosen."""
    if manifest.autoscale is not None and manifest.autoscale.max > 1:
        why = f"a volume has one writer, and the app scales to {manifest.autoscale.max} replicas"
        change = "remove `autoscale`"
    elif replicas > 1:
        why = f"a volume has one writer, and the app has {replicas} replicas"
        change = "set `replicas: 1`"
    else:
        return
    raise unkept_data(manifest.name, paths, why, f"{change}, or move it to a database or a bucket")


def unkept_data(app: str, paths: list[str], why: str, remedy: str) -> UsageError:
    """Make the error for data that no volume can keep."""
    return UsageError(
        f"cannot keep the data of {app} in {', '.join(paths)}",
        why=why,
        hint=f"to keep it, {remedy}; if the files may go, set `volumes: {{}}`. Settings go in app.yaml, which "
        f"`freecloud init` creates, or for a deployed app in `freecloud apps set {app} KEY=VALUE`",
        code="app.local-data",
    )
