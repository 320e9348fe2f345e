"""Makes a process app's volumes appear at their paths in its folder."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.replica_files import user_of
from scheduler.manifest.manifest import VolumeSpec
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.runtime import Launch
from scheduler.volumes.links import checked_path


def link_volume(work: Path, spec: VolumeSpec, content: Path, owner: int | None) -> None:
    """Make the volume's path in `work` a link to its content. What was at that path is moved out of the app's sight."""
    with checked_path(work, spec, content.parent, owner) as place:
        target = content / place.name if spec.is_file else content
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


def with_folders(launch: Launch, plan: ReplicaPlan, contents: Mapping[str, Path]) -> Launch:
    variables = {f"FREECLOUD_VOLUME_{name.upper().replace('-', '_')}": str(path) for name, path in contents.items()}
    environment, writable = {**launch.environment, **variables}, (*launch.writable, *contents.values())
    return replace(launch, environment=environment, writable=writable, user=user_of(plan))
