"""Exchanges files between the folder of a process app's run and its volumes. It blocks."""

from __future__ import annotations

from collections.abc import Container, Mapping
from dataclasses import asdict, field, replace
from pathlib import Path

from mesh.dataclass import dataclass
from scheduler.agent.written_files import INVENTORY, kept_paths, read_inventory, shipped_folders
from scheduler.manifest.manifest import VolumeSpec
from scheduler.runtimes import procfs
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.private_mount import PrivateMount
from scheduler.volumes import first_files, links
from scheduler.volumes.folders import AppFolders
from scheduler.volumes.merged import MergedVolume
from scheduler.volumes.place_checks import follow_file_name


@dataclass(frozen=True, slots=True)
class VolumeRun:
    """The record of a replica's process, a one-off command or an `apps exec` command that uses volumes."""

    run_id: str
    run_folder: str
    role: str
    index: int  # of the cluster state that allowed it
    folders: list[str]  # by their names on disk
    work: str  # the folder that holds its links; "" if they are another run's
    paths: list[str]  # of those links, in the order of `folders`
    files: list[str]  # those of the paths that stand for one file
    app: str = ""  # its own app, if that only mounts the volumes
    merged: list[str] = field(default_factory=list)  # those of the paths that have a `writes` volume
    excluded: list[str] = field(default_factory=list)  # the paths that such a volume leaves out
    linked: str = ""  # the folder of a container replica's linked files; see `scheduler.volumes.linked_files`
    replicated: list[str] = field(default_factory=list)  # those of the folders that are in the store
    primary: list[int] = field(default_factory=list)  # the pid and start time of the process that has mounted that

    def has_lost_mount(self) -> bool:
        """Return whether the primary that served its replicated volumes has ended. No other one can serve this run."""
        return bool(self.primary) and not procfs.is_running(*self.primary)

    def uses(self, folder: str, *, is_replicated: bool) -> bool:
        """Return whether it has the folder with this name. A converted volume keeps the name of its plain folder."""
        return folder in self.folders and (folder in self.replicated) == is_replicated

    def folder_at(self, path: str) -> str:
        return self.folders[self.paths.index(path)]

    def spec_at(self, path: str) -> VolumeSpec:
        return VolumeSpec(self.folder_at(path).partition(".")[0], path, is_file=path in self.files)

    def mount(self, folders: AppFolders) -> PrivateMount:
        """Return the mount that has its replicated volumes."""
        return PrivateMount(self.primary[0], self.primary[1], str(folders.mount_point))

    def stored(self) -> dict[str, object]:
        """Return the fields for its file. The previous release can read those of a run that needs no newer one."""
        newer = ("merged", "excluded", "linked", "replicated", "primary")
        return {name: value for name, value in asdict(self).items() if value or name not in newer}


def with_mixed_folders(plan: ReplicaPlan, replica: Path, new: Container[str]) -> ReplicaPlan:
    """Treat a found folder as a `writes` volume if this release has files in it, which a mount would hide.

    Args:
        new: The volumes that do not exist yet, and will start with those files.
    """
    found = [spec for spec in plan.volumes if spec.is_found and spec.kind == "path" and spec.name not in new]
    if not found or plan.container is not None:
        return plan
    shipped = shipped_folders(read_inventory(replica))
    mixed = [spec for spec in found if spec.path in shipped]
    return replace(
        plan, volumes=tuple(replace(each, is_merged=True) if each in mixed else each for each in plan.volumes)
    )


def take_files(work: Path, plan: ReplicaPlan, contents: Mapping[str, Path]) -> None:
    """Put what the app has written in a folder in which nothing runs into these volumes, and give it theirs."""
    for spec in (each for each in plan.volumes if each.name in contents):
        content = contents[spec.name]
        if spec.is_file:
            follow_file_name(spec.path, content)
        if spec.is_merged:
            links.remove_link(work, spec.path, content.parent)
            volume = MergedVolume(work, spec.path, content, kept_paths(plan), is_process=plan.uses_main_volumes)
            if volume.collect(with_deletions=False):
                volume.flush()
            volume.provide(is_running=False)
        else:
            first_files.move_in(work, spec, content)


def collect(run: VolumeRun, volumes: Path, path: str, *, has_ended: bool) -> None:
    """Put the changes at one of a run's paths that its plain volume has not seen into that volume."""
    if path not in run.merged:
        links.collect(Path(run.work), run.spec_at(path), volumes / run.folder_at(path), has_ended=has_ended)
        return
    volume = _merged(run, volumes, path)
    # The folder of an `apps exec` command is a replica's, and may be deleted while the command runs.
    if volume is not None and volume.collect(with_deletions=run.role != "exec") and has_ended:
        volume.flush()


def refresh(run: VolumeRun, volumes: Path) -> None:
    """Give a running replica the files that another run has put into its plain `file` and `writes` volumes."""
    if not run.work:
        return
    for path in run.files:
        if run.folder_at(path) not in run.replicated:
            collect(run, volumes, path, has_ended=False)
    for path in run.merged:
        if (volume := _merged(run, volumes, path)) is not None:
            volume.collect(with_deletions=True)
            volume.provide(is_running=True)


def unlinked_databases(run: VolumeRun, volumes: Path) -> list[str]:
    """Return the SQLite databases that a run has created in a `writes` volume, which no other run can open safely."""
    merged = (_merged(run, volumes, path) for path in run.merged)
    return [path for volume in merged if volume is not None for path in volume.unlinked_databases()]


def _merged(run: VolumeRun, volumes: Path, path: str) -> MergedVolume | None:
    work, content = Path(run.work), volumes / run.folder_at(path)
    if not (run.work and work.is_dir() and work.with_name(INVENTORY).exists() and content.is_dir()):
        return None  # the run's folder or the volume has been removed
    return MergedVolume(work, path, content, run.excluded, is_process=bool(run.app))
