"""Takes what a replica wrote out of its folder, and puts it into another one, for processes and containers alike.

Files that were taken out of work/ wait in the folder's changes/, so every step can be repeated after a crash.
"""

from __future__ import annotations

import json
import logging
import os
import stat
from collections.abc import Collection
from pathlib import Path

import trio

from mesh.errors import FailedError, MissingError
from mesh.loop.linux_calls import sync_file_system
from scheduler.agent import app_tree, replica_files, written_files
from scheduler.agent.closed_folders import open_up, remove_tree
from scheduler.agent.context import ReplicaContext
from scheduler.agent.kept import layers
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.agent.tree_size import measure
from scheduler.containers.host import ContainerHost
from scheduler.manifest.manifest import STATIC
from scheduler.runtimes.messages import ReplicaPlan

logger = logging.getLogger(__name__)


async def holds_data(plan: ReplicaPlan, around: ReplicaContext, folder: ReplicaFolder) -> bool:
    """Return whether a replica, which may be running, has written data outside its volumes."""
    if plan.container is not None:
        return bool(await _in_layer("look", plan, around, folder))
    return bool((await written_files.written_files(plan, around, folder)).data)


async def extract(plan: ReplicaPlan | None, around: ReplicaContext, folder: ReplicaFolder) -> None:
    """Move what a stopped replica wrote to changes/. That is not created for mere caches, logs and temporary files.

    Args:
        plan: None if the folder's record is damaged.
    """
    if folder.holds_container:
        await _in_layer("extract", plan, around, folder)
        return
    _, worth_keeping = await list_written(plan, around, folder)
    await trio.to_thread.run_sync(move_out, folder, worth_keeping)


async def size_of(plan: ReplicaPlan | None, around: ReplicaContext, folder: ReplicaFolder) -> int | None:
    """Return the size of a stopped process's folder, or None if nothing in it is worth keeping."""
    _, worth_keeping = await list_written(plan, around, folder)
    if not worth_keeping and not folder.changes.exists():
        return None
    return (await trio.to_thread.run_sync(measure, (folder.work, folder.changes)))[0]


async def list_written(
    plan: ReplicaPlan | None, around: ReplicaContext, folder: ReplicaFolder
) -> tuple[Collection[str], Collection[str]]:
    """Return the files that a process has written outside its volumes and caches, and those that are worth keeping."""
    if not folder.work.exists() or (plan is not None and plan.runtime == STATIC):
        return (), ()
    excluded = set[str]() if plan is None else written_files.kept_paths(plan)
    excluded -= await trio.to_thread.run_sync(written_files.read_uncollected, folder.path)
    if "." in excluded:
        return (), ()
    inventory = await _inventory(plan, around, folder)

    def find() -> tuple[Collection[str], Collection[str]]:
        written = written_files.written_below(folder.work, inventory, ".", excluded)
        changes = written_files.find_written(folder.work, inventory, excluded).changes
        return written, layers.with_neighbours(changes, written)

    return await trio.to_thread.run_sync(find)


async def _inventory(
    plan: ReplicaPlan | None, around: ReplicaContext, folder: ReplicaFolder
) -> written_files.Inventory:
    """Return the release's files in a folder. If nothing says which those are, all files count as written."""
    try:
        if plan is None:
            return await trio.to_thread.run_sync(written_files.read_inventory, folder.path)
        return await written_files.load_inventory(plan, around, folder)
    except (FileNotFoundError, ValueError, MissingError) as error:
        logger.warning("cannot tell the release's files in %s from the app's: %s", folder.path, error)
        return {}


def move_out(folder: ReplicaFolder, paths: Collection[str]) -> None:
    """Move these files from work/ to changes/."""
    if not paths:
        return
    folder.changes.mkdir(mode=0o700, exist_ok=True)
    # Logs move first, because after an interruption only their neighbours would show that they matter.
    for path in sorted(paths, key=layers.is_disposable, reverse=True):
        _move(folder.work, folder.changes, path)
    sync_file_system(folder.path)


def _move(source: Path, target: Path, path: str) -> None:
    """Rename a file from one tree to the same path in another, and give it to that tree's owner."""
    with app_tree.entry(source, path) as old, app_tree.entry(target, path, create=True) as new:
        for parent in (old.parent, new.parent):
            if not os.access(parent, os.W_OK):
                open_up(f"{parent}/.")
        owner = target.stat()
        if old.lstat().st_uid != owner.st_uid:
            os.chown(old, owner.st_uid, owner.st_gid, follow_symlinks=False)
        old.rename(new)


def put_back(folder: ReplicaFolder) -> None:
    """Move the files in changes/ into a process's work/. One that has no place there stays, and is set aside later."""
    is_complete = True
    for path, status in app_tree.walk(folder.changes, ".").items():
        if not stat.S_ISDIR(status.st_mode):
            try:
                _move(folder.changes, folder.work, path)
            except (IsADirectoryError, NotADirectoryError) as error:
                logger.warning("cannot put %s back into %s: %s", path, folder.work, error.strerror)
                is_complete = False
    sync_file_system(folder.path)
    if is_complete:
        remove_tree(folder.changes)


async def shed(plan: ReplicaPlan, around: ReplicaContext, folder: ReplicaFolder) -> None:
    """Delete the caches, logs and temporary files of a stopped replica, or all that it wrote if its owner allows it."""
    if plan.container is None:
        if not plan.discards_files:
            await extract(plan, around, folder)
        await trio.to_thread.run_sync(replica_files.remove_work, folder)
        await trio.to_thread.run_sync(remove_tree, folder.tmp)
    elif plan.discards_files:
        await (await _host(around)).remove_tree(folder.work)
    else:
        await _in_layer("clean", plan, around, folder)


async def _in_layer(task: str, plan: ReplicaPlan | None, around: ReplicaContext, folder: ReplicaFolder) -> bytes:
    upper = folder.work / "upper"
    if not await trio.Path(upper).exists():
        return b""
    targets: list[str] = []
    if plan is not None and plan.container is not None:
        targets += [path for path, _ in (*plan.container.files, *plan.container.secret_files)]
        targets += [each.path for each in plan.volumes]
        targets += [each.path for each in plan.container.mounts]
        targets += [each.path for each in plan.folders]
    host, what = await _host(around), f"cannot read the container's files in {folder.path}"
    return await host.run_module(what, layers.__name__, task, str(upper), json.dumps(targets), str(folder.changes))


async def _host(around: ReplicaContext) -> ContainerHost:
    if around.images is None:
        raise FailedError("this node cannot run containers")
    return await around.images().host()
