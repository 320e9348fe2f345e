"""Makes a process app's volumes appear at their paths in its folder. It blocks.

A `path` volume is mounted there if the sandbox has a mount namespace, and is a link otherwise. A `file` volume is
always a link, because SQLite's journal would lie outside a mounted file's volume.

All processes in one folder must see its volumes in the same way. So a record beside the folder, which the app cannot
reach, lists the mounts. A folder without that record has only links, to the volumes' paths on the machine.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path, PurePosixPath

from mesh.errors import UnavailableError
from mesh.levels import GATE
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.replica_files import MOUNTS_RECORD, read_mounts, user_of
from scheduler.manifest.manifest import VolumeSpec
from scheduler.runtimes.fixed_paths import FixedPaths
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.private_mount import noted_mount
from scheduler.runtimes.runtime import Bind, Launch
from scheduler.runtimes.sandbox import Sandbox
from scheduler.volumes.links import checked_path

MOUNTS_LEVEL = 31
"""Below this feature level the node may return to the previous release, which starts apps only with its own links."""


def place_volumes(
    work: Path, plan: ReplicaPlan, contents: Mapping[str, Path], sandbox: Sandbox, running: Iterable[Path]
) -> None:
    """Create the mount points and links for a run in `work`.

    Args:
        contents: The folder of each volume, by its name.
        running: The run folders of the app's processes that have not ended.
    """
    owner, record = sandbox.owner_of(user_of(plan)), work.with_name(MOUNTS_RECORD)
    specs = [spec for spec in plan.volumes if not spec.is_merged]
    are_links_in_use = not record.exists() and any(folder.parent == work.parent for folder in running)
    if sandbox.fixed_paths is None or are_links_in_use or not GATE.allows(MOUNTS_LEVEL):
        record.unlink(missing_ok=True)
        for spec in specs:
            link_volume(work, spec, contents[spec.name], owner)
        return
    for spec in specs:
        if spec.is_file:
            link_volume(work, spec, contents[spec.name], owner, seen_at=sandbox.fixed_paths.volumes / spec.name)
        else:
            make_mount_point(work, spec, contents[spec.name], owner)
    fresh = record.with_suffix(".new")
    fresh.touch(mode=0o600)
    fresh.write_text(json.dumps({spec.path: str(contents[spec.name]) for spec in specs}))
    fresh.rename(record)


def link_volume(work: Path, spec: VolumeSpec, content: Path, owner: int | None, seen_at: Path | None = None) -> None:
    """Make the volume's path in `work` a link to its content. What was at that path is moved out of the app's sight.

    Args:
        seen_at: The path of `content` in the sandbox, if that differs.
    """
    with checked_path(work, spec, content.parent, owner) as place:
        folder = seen_at or content
        target = folder / place.name if spec.is_file else folder
        if place.is_symlink():
            if place.readlink() == target:
                return
            place.unlink()
        elif place.exists():
            hidden = work.with_name(f"hidden-{spec.name}")
            remove_tree(hidden)
            hidden.mkdir(mode=0o700)
            place.rename(hidden / place.name)
        place.symlink_to(target)


def make_mount_point(work: Path, spec: VolumeSpec, content: Path, owner: int | None) -> None:
    """Make the volume's path in `work` a folder. What the release has in it stays there, under the mount."""
    with checked_path(work, spec, content.parent, owner) as place:
        if place.is_symlink():
            place.unlink()
        if not place.exists():
            place.mkdir()
            if owner is not None:
                os.chown(place, owner, owner, follow_symlinks=False)


def with_folders(launch: Launch, plan: ReplicaPlan, contents: Mapping[str, Path]) -> Launch:
    """Give a launch the app's volumes, and the variables that name them."""
    mounts, variables = read_mounts(launch.work), {}
    for spec in plan.volumes:
        if spec.is_merged:
            folder = launch.directory / spec.path
        elif spec.path in mounts:
            folder = _mount_target(launch, spec)
        else:
            folder = contents[spec.name]
        variables[f"FREECLOUD_VOLUME_{spec.name.upper().replace('-', '_')}"] = str(folder)
    specs = [spec for spec in plan.volumes if not spec.is_merged]
    # The paths on the machine stay usable too, because an app that has resolved a link may have stored them.
    # The databases of a `writes` volume are links to them.
    writable = (*launch.writable, *(contents[spec.name] for spec in plan.volumes))
    launch = replace(launch, environment={**launch.environment, **variables}, writable=writable, user=user_of(plan))
    return _with_binds(launch, specs, mounts)


def with_served_folders(launch: Launch, plan: ReplicaPlan) -> Launch:
    """Give the launch of an app's front end the mounted volumes that hold files of its `root`."""
    mounts, root = read_mounts(launch.work), PurePosixPath(plan.root)
    folders = [spec for spec in plan.volumes if spec.path in mounts and not spec.is_file]
    served = [spec for spec in folders if root.is_relative_to(spec.path) or root in PurePosixPath(spec.path).parents]
    readable = (*launch.readable, *(mounts[spec.path] for spec in served))
    launch = replace(launch, readable=readable, joins=noted_mount(launch.work))
    return _with_binds(launch, served, mounts, writable=False)


def _with_binds(
    launch: Launch, specs: Sequence[VolumeSpec], mounts: Mapping[str, Path], *, writable: bool = True
) -> Launch:
    mounted = [spec for spec in specs if spec.path in mounts]
    binds = [Bind(mounts[spec.path], _mount_target(launch, spec), writable) for spec in mounted]
    return replace(launch, binds=(*launch.binds, *binds))


def _mount_target(launch: Launch, spec: VolumeSpec) -> Path:
    if launch.work_at is None:
        why = "the replica has it mounted, and the node's sandbox now has no mount namespace"
        raise UnavailableError(f"cannot attach volume {spec.name}", why=why, hint="restart the app")
    if spec.is_file:
        return FixedPaths(launch.work_at).volumes / spec.name
    return launch.work_at / spec.path
