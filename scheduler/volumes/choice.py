"""Chooses the volumes for the data that a node has found in a process app's folder. No I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Container, Iterable, Sequence
from pathlib import PurePosixPath

from scheduler.agent.file_kinds import database_of, is_among_uploads, is_database
from scheduler.manifest.folder_spec import is_within
from scheduler.manifest.image_volumes import volume_name
from scheduler.manifest.manifest import VolumeSpec

FOUND_MAX = 4
"""With more, the app gets one volume for all that it writes."""

_PLAIN_PATH = re.compile(r"[\w.@+ /-]{1,200}", re.ASCII)


def covers(spec: VolumeSpec, path: str) -> bool:
    """Return whether a volume of a process app would keep the file at this path."""
    if spec.is_file:
        return database_of(path) == spec.path
    return path != spec.path and is_within(path, spec.path)


def can_take_over(spec: VolumeSpec) -> bool:
    """Return whether the code that has used a volume's sources can use the volume in their place."""
    for source in spec.sources:
        if is_within(source.path, spec.path) and spec.is_file and not (source.is_file and source.path == spec.path):
            return False
        if is_within(spec.path, source.path) and source.is_file and not (spec.is_file and source.path == spec.path):
            return False
    return True


def volumes_for(
    data: Iterable[str],
    shipped: Container[str],
    present: Sequence[VolumeSpec],
    shares: Collection[str],
    names: Collection[str],
) -> list[VolumeSpec]:
    """Return new volumes that keep these files.

    Args:
        shipped: The folders in which the release has files.
        present: The app's volumes.
        shares: The paths of its shared folders.
        names: The names that a new volume cannot have.
    """
    taken = [*(each.path for each in present), *shares]
    chosen: list[VolumeSpec] = []
    for path in sorted(data, key=lambda each: not is_database(each)):
        if any(covers(spec, path) for spec in (*present, *chosen)):
            continue
        folder, is_own = _folder_of(path, shipped, [*taken, *(each.path for each in chosen)])
        if not _PLAIN_PATH.fullmatch(folder) or sum(each.is_found for each in (*present, *chosen)) >= FOUND_MAX:
            folder, is_own = ".", False
        name = free_name(folder, {*names, *(each.name for each in (*present, *chosen))})
        # An app may rename uploads into their folder, which fails across a mount.
        is_mount = is_own and is_database(path)
        chosen.append(VolumeSpec(name, folder, is_merged=not is_mount, is_found=True))
    return chosen


def _folder_of(path: str, shipped: Container[str], taken: Collection[str]) -> tuple[str, bool]:
    """Return the folder for a file's volume, and whether it is the app's own, without files of the release."""
    mixed = "."
    for folder in map(str, reversed(PurePosixPath(path).parents[:-1])):
        if folder in shipped or any(is_within(each, folder) for each in taken):
            mixed = folder
        elif mixed == "." or is_database(path) or is_among_uploads(f"{folder.rpartition('/')[2]}/"):
            return folder, True
        else:
            break  # such as static/2027/, which will not be the last of its kind
    return mixed, False


def free_name(folder: str, names: Container[str]) -> str:
    """Name a volume so that the owner does not choose the same name by accident."""
    path = "files" if folder == "." else folder
    while (name := volume_name(path)) in names:
        path = f"./{path}"
    return name
