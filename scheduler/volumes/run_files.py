"""Exchanges files between the folder of a process app's run and its volumes. It blocks."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from dataclasses import asdict, field, replace
from pathlib import Path

from mesh.dataclass import dataclass
from scheduler.agent import app_tree
from scheduler.agent.file_kinds import JOURNALS, is_worth_keeping
from scheduler.agent.written_files import INVENTORY, kept_paths, read_inventory, shipped_folders, written_below
from scheduler.manifest.folder_spec import is_within
from scheduler.manifest.manifest import VolumeSpec
from scheduler.runtimes import procfs
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.private_mount import PrivateMount
from scheduler.volumes import first_files, links
from scheduler.volumes.folders import MOUNT_POINT, AppFolders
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
    in_store: str = ""  # the name of the copy of its folder in the store; see `scheduler.volumes.stored_folder`
    outside: list[str] = field(default_factory=list)  # the paths at which it sees its own folder instead of that copy
    uncovered: list[str] = field(default_factory=list)  # those of them that a `writes` volume includes

    def has_lost_mount(self) -> bool:
        """Return whether the primary that served its replicated volumes has ended. No other one can serve this run."""
        return bool(self.primary) and not procfs.is_running(*self.primary)

    def uses(self, folder: str, *, is_replicated: bool) -> bool:
        """Return whether it has the folder with this name. A converted volume keeps the name of its plain folder."""
        return folder in self.folders and (folder in self.replicated) == is_replicated

    def folder_at(self, path: str) -> str:
        return self.folders[self.paths.index(path)]

    def content_at(self, volumes: Path, path: str) -> Path:
        folder = self.folder_at(path)
        return volumes / MOUNT_POINT / folder if folder in self.replicated else volumes / folder

    def is_outside(self, path: str) -> bool:
        """Return whether the run has a path in its own folder, and not in a copy of that in the store."""
        return not self.in_store or any(is_within(path, each) for each in self.outside)

    def work_at(self, volumes: Path, path: str) -> Path:
        return Path(self.work) if self.is_outside(path) else volumes / MOUNT_POINT / self.in_store / "work"

    def spec_at(self, path: str) -> VolumeSpec:
        return VolumeSpec(self.folder_at(path).partition(".")[0], path, is_file=path in self.files)

    def mount(self, folders: AppFolders) -> PrivateMount:
        """Return the mount that has its replicated volumes."""
        return PrivateMount(self.primary[0], self.primary[1], str(folders.mount_point))

    def stored(self) -> dict[str, object]:
        """Return the fields for its file. The previous release can read those of a run that needs no newer one."""
        newer = ("merged", "excluded", "linked", "replicated", "primary", "in_store", "outside", "uncovered")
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
            if content.parent.name == MOUNT_POINT:  # the copy of this folder in the store gets the files
                volume.withdraw()
            else:
                volume.provide(is_running=False)
        else:
            first_files.move_in(work, spec, content)


def move_into_volume(run: VolumeRun, volumes: Path, path: str) -> None:
    """Move the files of a `writes` volume out of a run's own folder, in which nothing runs."""
    if (volume := _merged(run, volumes, path, is_own=True)) is not None:
        if volume.collect(with_deletions=False):
            volume.flush()
        volume.withdraw()


def withdraw(folders: Sequence[tuple[Path, ReplicaPlan]], contents: Mapping[str, Path]) -> None:
    """Remove the files of these `writes` volumes from the folders of stopped replicas. A start provides them again."""
    for work, plan in folders:
        for spec in plan.volumes:
            if spec.name in contents and work.with_name(f"merged-{spec.name}.json").exists():
                MergedVolume(work, spec.path, contents[spec.name], kept_paths(plan)).withdraw()


def provide(run: VolumeRun, volumes: Path, path: str) -> None:
    """Give the files of a `writes` volume to a run that has not started."""
    if (volume := _merged(run, volumes, path)) is not None:
        volume.provide(is_running=False)


def collect(run: VolumeRun, volumes: Path, path: str, *, has_ended: bool) -> None:
    """Put the changes at one of a run's paths that its volume has not seen into that volume."""
    if path not in run.merged:
        links.collect(run.work_at(volumes, path), run.spec_at(path), run.content_at(volumes, path), has_ended=has_ended)
        return
    volume = _merged(run, volumes, path)
    # The folder of an `apps exec` command is a replica's, and may be deleted while the command runs.
    if volume is not None and volume.collect(with_deletions=run.role != "exec") and has_ended:
        volume.flush()
    if run.uncovered and (own := _merged(run, volumes, path, is_own=True)) is not None and not run.is_outside(path):
        own.collect(with_deletions=False)


def collect_last(run: VolumeRun, volumes: Path, path: str) -> set[str]:
    """Collect a `file` or `writes` volume from a copy in the store that no run uses. Return the files that it has."""
    work, content = run.work_at(volumes, path), run.content_at(volumes, path)
    if path in run.merged:
        if (volume := _merged(run, volumes, path)) is None:
            return set()
        volume.collect(with_deletions=True)
        volume.flush()
        return volume.collected()
    if not content.is_dir() or app_tree.is_directory(work, path):
        return set()
    if links.is_replaced(work, run.spec_at(path)):
        links.collect(work, run.spec_at(path), content, has_ended=True)
    return {path + suffix for suffix in ("", *JOURNALS)}


def uncollected(run: VolumeRun, *, is_news_needed: bool = False) -> list[str]:
    """Return the paths of replicated volumes at which a run has files that no sync puts into the store.

    Args:
        is_news_needed: Leave out a `file` volume whose file is unchanged since it was collected.
    """
    work = Path(run.work)
    if not run.work or not work.with_name(INVENTORY).exists():
        return []
    linked = (path for path in run.files if run.folder_at(path) in run.replicated and run.is_outside(path))
    found = [path for path in linked if links.is_replaced(work, run.spec_at(path), is_news_needed=is_news_needed)]
    if run.uncovered:
        written = written_below(work, read_inventory(work.parent), ".", set(run.excluded) - set(run.merged))
        files = [path for path in written if is_worth_keeping(path) and run.is_outside(path)]
        tops = (path for path in run.merged if run.folder_at(path) in run.replicated)
        found += [top for top in tops if any(is_within(path, top) for path in files)]
    return found


def exchange(runs: Sequence[VolumeRun], volumes: Path, *, is_mounted: bool) -> dict[Path, list[str]]:
    """Give running replicas the volumes' and each other's files. Return the databases that are left out, by run folder.

    A database that a replica has created has its journal in that replica's folder, so no other one may open it yet.

    Args:
        is_mounted: The caller sees the store.
    """
    unlinked = {Path(run.run_folder): unlinked_databases(run, volumes) for run in runs if len(runs) > 1}
    databases = [path for paths in unlinked.values() for path in paths]
    left_out = [path + suffix for path in databases for suffix in ("", *JOURNALS)]
    for run in sorted(runs, key=lambda each: each.app):  # the main app comes first
        if run.work:
            _refresh(replace(run, excluded=[*run.excluded, *left_out]), volumes, is_mounted=is_mounted)
    return unlinked


def _refresh(run: VolumeRun, volumes: Path, *, is_mounted: bool) -> None:
    for path in run.files:
        if is_mounted or run.folder_at(path) not in run.replicated:
            collect(run, volumes, path, has_ended=False)
    for path in run.merged:
        if (volume := _merged(run, volumes, path)) is not None:
            volume.collect(with_deletions=True)
            volume.provide(is_running=True)


def unlinked_databases(run: VolumeRun, volumes: Path) -> list[str]:
    """Return the SQLite databases that a run has created in a `writes` volume, which no other run can open safely."""
    merged = (_merged(run, volumes, path) for path in run.merged)
    return [path for volume in merged if volume is not None for path in volume.unlinked_databases()]


def _merged(run: VolumeRun, volumes: Path, path: str, *, is_own: bool = False) -> MergedVolume | None:
    """Return the exchange with a `writes` volume. With `is_own`, it is that of the folder of which a run has a copy."""
    work, content = Path(run.work) if is_own else run.work_at(volumes, path), run.content_at(volumes, path)
    if not (run.work and work.is_dir() and work.with_name(INVENTORY).exists() and content.is_dir()):
        return None  # the run's folder or the volume has been removed
    excluded = run.excluded if is_own or run.is_outside(path) else [*run.excluded, *run.outside]
    return MergedVolume(work, path, content, excluded, is_process=bool(run.app))
