"""Passes files between the folder of a process app's run and its volumes, whether those are plain or in the store."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import trio

from scheduler.agent.written_files import note_uncollected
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
    await trio.to_thread.run_sync(note_uncollected, work.parent, ())


async def collect(run: VolumeRun, folders: AppFolders, path: str, *, has_ended: bool) -> None:
    """Put the changes at one of a run's paths that its volume has not seen into that volume."""
    is_replicated = run.folder_at(path) in run.replicated
    if not run.is_outside(path) or (is_replicated and await call(None, _is_replaced, run, path)):
        await call(run.mount(folders), run_files.collect, run, folders.path, path, has_ended=has_ended)
    elif not is_replicated:
        await call(None, run_files.collect, run, folders.path, path, has_ended=has_ended)


def _is_replaced(run: VolumeRun, path: str) -> bool:
    return links.is_replaced(Path(run.work), run.spec_at(path))


async def refresh(runs: list[VolumeRun], folders: AppFolders) -> dict[Path, list[str]]:
    """Do what `run_files.exchange` does. A store is entered only if there may be something to do."""
    stored = await trio.to_thread.run_sync(lambda: [run for run in runs if run.in_store or _has_replaced_link(run)])
    mount = stored[0].mount(folders) if stored else None
    return await call(mount, run_files.exchange, runs, folders.path, is_mounted=mount is not None)


def _has_replaced_link(run: VolumeRun) -> bool:
    return any(_is_replaced(run, path) for path in run.files if run.work and run.folder_at(path) in run.replicated)


async def unlinked_databases(run: VolumeRun, folders: AppFolders) -> list[str]:
    return await call(run.mount(folders) if run.in_store else None, run_files.unlinked_databases, run, folders.path)
