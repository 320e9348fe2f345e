"""Gives the files of an ended replica to its successor, and takes them back if a crash came before that was recorded.

Before work/ or changes/ leaves a kept folder, a link such as `work.taken` there names the replica that gets it.
"""

from __future__ import annotations

import os
from pathlib import Path

import trio

from scheduler.agent import replica_files
from scheduler.agent.context import ReplicaContext
from scheduler.agent.kept import changes, model
from scheduler.agent.kept.model import TAKEN, VOLUMES_NOTE
from scheduler.agent.replica_files import MOUNTS_RECORD, ReplicaFolder
from scheduler.agent.written_files import INVENTORY
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.volumes.folders import sync_path

WORK_RECORDS = (INVENTORY, MOUNTS_RECORD, "merged-*.json", "collected-*")
"""The files beside work/ that describe it."""


async def spares_copy(
    old: ReplicaFolder, old_plan: ReplicaPlan, around: ReplicaContext, new: ReplicaFolder, plan: ReplicaPlan
) -> bool:
    """Return whether a process can start in a kept work/, and so needs no copy of its release.

    It must have the same build, which a changed secret prevents. Its volumes must not have been restored, imported or
    deleted meanwhile, because they may then need files of the release that they had displaced in that folder.
    """
    if not old.work.exists() or not await trio.to_thread.run_sync(_has_same_build, old, new):
        return False
    if not old_plan.volumes and not plan.volumes:
        return True
    folders = None if around.ledger is None else model.volume_folders(around.ledger.state, plan)
    note = trio.Path(old.path / VOLUMES_NOTE)
    return folders is not None and await note.exists() and await note.read_bytes() == folders


async def take_over(
    old: ReplicaFolder, old_plan: ReplicaPlan, around: ReplicaContext, new: ReplicaFolder, plan: ReplicaPlan
) -> None:
    """Give a replica that has never run the files of an ended one.

    A process that has its own copy of the release keeps that if it has another build, or volumes. It then gets only
    the written files.
    """
    is_same_build = await trio.to_thread.run_sync(_has_same_build, old, new)
    keeps_copy = not is_same_build or bool(old_plan.volumes or plan.volumes)
    is_whole = plan.container is not None or not new.work.exists() or not keeps_copy
    if not is_whole:
        written, worth_keeping = await changes.list_written(old_plan, around, old)
        await trio.to_thread.run_sync(changes.move_out, old, written if is_same_build else worth_keeping)
    if old.changes.exists() and not new.changes.exists():
        await trio.to_thread.run_sync(_move, old.changes, new)
    if is_whole and old.work.exists():
        await trio.to_thread.run_sync(_replace_work, old, new)


def settle(old: ReplicaFolder) -> bool:
    """Undo a takeover that the successor has not recorded. Return True if it has, and the folder is spent. Blocks."""
    for mark in list(old.path.glob(f"*{TAKEN}")):
        new = ReplicaFolder(old.path.with_name(mark.readlink().name))
        record = replica_files.read_record(new, new.path.name)
        if record is not None and record.run_id:
            return True
        if not (old.path / mark.stem).exists() and (new.path / mark.stem).exists():
            (new.path / mark.stem).rename(old.path / mark.stem)
            sync_path(old.path)
        mark.unlink()
    return False


def _has_same_build(old: ReplicaFolder, new: ReplicaFolder) -> bool:
    old_build, new_build = replica_files.read_built(old.path), replica_files.read_built(new.path)
    return (old_build and old_build.key) == (new_build and new_build.key)


def _replace_work(old: ReplicaFolder, new: ReplicaFolder) -> None:
    """Move work/ after giving its records a second name, so that it has them on either side of the rename."""
    replica_files.remove_work(new)
    for pattern in WORK_RECORDS:
        for record in list(new.path.glob(pattern)):
            record.unlink()
        for record in old.path.glob(pattern):
            os.link(record, new.path / record.name)
    sync_path(new.path)
    _move(old.work, new)


def _move(source: Path, new: ReplicaFolder) -> None:
    mark = source.with_suffix(TAKEN)
    mark.unlink(missing_ok=True)
    mark.symlink_to(new.path.name)
    sync_path(source.parent)
    source.rename(new.path / source.name)
