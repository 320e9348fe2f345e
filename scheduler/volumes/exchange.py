"""Passes files between the folder of a process app's run and its volumes, whether those are plain or in the store."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import trio

from scheduler.runtimes.messages import ReplicaPlan
from scheduler.volumes import first_files, links, place_checks, run_files
from scheduler.volumes.calls import call
from scheduler.volumes.folders import AppFolders, Place
from scheduler.volumes.mounted import mount_of
from scheduler.volumes.run_files import VolumeRun


async def take_files(work: Path, plan: ReplicaPlan, places: Mapping[str, Place]) -> None:
    """Do what `run_files.take_files` does. A store is entered only if there may be something to do."""

    def concerned() -> dict[str, Place]:
        found = {}
        for spec in plan.volumes:
            place = places[spec.name]
            if place.mount is None or first_files.written_at(work, spec, place.content):
                found[spec.name] = place
        return found

    chosen = await trio.to_thread.run_sync(concerned)
    contents = {name: place.content for name, place in chosen.items()}
    await call(mount_of(chosen.values()), run_files.take_files, work, plan, contents)
    for spec in plan.volumes:
        if spec.is_file and spec.name not in chosen:  # its child imports a quarter as much, and each start waits for it
            place = places[spec.name]
            await call(place.mount, place_checks.follow_file_name, spec.path, place.content)


async def collect(run: VolumeRun, folders: AppFolders, path: str, *, has_ended: bool) -> None:
    """Put the changes at one of a run's paths that its volume has not seen into that volume."""
    if run.folder_at(path) not in run.replicated:
        await call(None, run_files.collect, run, folders.path, path, has_ended=has_ended)
    elif await call(None, links.is_replaced, Path(run.work), run.spec_at(path)):
        await _collect_replaced(run, folders, path, has_ended=has_ended)


async def refresh(run: VolumeRun, folders: AppFolders) -> None:
    """Give a running replica the files that another run has put into its `file` and `writes` volumes."""
    await trio.to_thread.run_sync(run_files.refresh, run, folders.path)
    await exchange_replicated(run, folders)


async def exchange_replicated(run: VolumeRun, folders: AppFolders) -> None:
    """Exchange the files that have replaced the links of a run's replicated `file` volumes with those volumes."""
    for path in _replicated_files(run):
        await collect(run, folders, path, has_ended=False)


def changed_replacements(run: VolumeRun) -> list[str]:
    """Return the paths of replicated `file` volumes at which a run has a file that the volume lacks. Blocks."""
    work = Path(run.work)
    return [path for path in _replicated_files(run) if links.is_replaced(work, run.spec_at(path), is_news_needed=True)]


def _replicated_files(run: VolumeRun) -> list[str]:
    return [path for path in run.files if run.work and run.folder_at(path) in run.replicated]


async def _collect_replaced(run: VolumeRun, folders: AppFolders, path: str, *, has_ended: bool) -> None:
    content = folders.mount_point / run.folder_at(path)
    await call(run.mount(folders), links.collect, Path(run.work), run.spec_at(path), content, has_ended=has_ended)
