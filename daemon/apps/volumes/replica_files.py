"""Sets aside the files that ended replicas wrote outside their volumes, and discards them when their time is over."""

from __future__ import annotations

import errno
import shutil
from math import inf
from pathlib import Path

import trio

from consensus.ledger.features.volume_records import DiscardLeftovers, Leftover, Tidied
from daemon.apps.volumes.context import VolumeContext
from daemon.base.clock import wall_ms
from mesh.loop.linux_calls import sync_file_system
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.disk_watch import is_disk_low
from scheduler.agent.kept.model import KEEP_S, KeptFolder, SetAside, due_to_go
from scheduler.agent.tree_size import measure
from scheduler.containers.host import ContainerHost
from scheduler.volumes.folders import sync_path

CHECK_EVERY_S = 30.0
"""The time between two looks at the clock and at the disk's free space."""


async def set_aside(context: VolumeContext, kept: KeptFolder) -> None:
    """Record a folder's changes as a leftover that expires, and then move them to its place. It can be repeated."""
    name, source, folders = f"replica-{kept.number}", kept.folder.changes, context.attachments.folders(kept.app)
    host = (await context.contents.job(folders, has_owners=kept.folder.holds_container)).host
    if host is None:
        size_bytes, _ = await trio.to_thread.run_sync(measure, (source,))
    else:
        size_bytes = await host.measure(source)
    expires_ms = wall_ms() + 1000 * KEEP_S
    leftover = Leftover(kept.app, context.me, name, kept.id, True, expires_ms=expires_ms, size_bytes=size_bytes)
    await context.propose(Tidied(found=(leftover,)))

    def prepare() -> Path:
        folders.prepare()
        return folders.path if host is None else folders.prepare_owned(host.root_id)

    async with context.attachments.locks[kept.app]:
        parent = await trio.to_thread.run_sync(prepare)
        if not (target := parent / f"{name}.{kept.id}").exists():
            await _move(source, target, host)
            await trio.to_thread.run_sync(sync_path, parent)


async def _move(source: Path, target: Path, host: ContainerHost | None) -> None:
    """Rename a folder, or copy it if the node has its volumes on another file system."""
    try:
        await trio.to_thread.run_sync(source.rename, target)
        return
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
    staging = target.with_name(f".{target.name}")
    if host is None:
        await trio.to_thread.run_sync(remove_tree, staging)
        await trio.to_thread.run_sync(lambda: shutil.copytree(source, staging, symlinks=True))
    else:
        await host.remove_tree(staging)
        await host.copy_tree(source, staging)
    await trio.to_thread.run_sync(sync_file_system, target.parent)
    await trio.to_thread.run_sync(staging.rename, target)


async def discard_expired(context: VolumeContext) -> float:
    """Give up the files that are too old or too many, or that fill the disk. Return when to look again."""
    leftovers = context.core.ledger.state.volumes.leftovers
    own = {each.folder: each for each in leftovers if each.node == context.me and each.is_kept and each.expires_ms}
    if not own:
        return inf
    files = [SetAside(each.folder, each.app, each.expires_ms / 1000, each.size_bytes) for each in own.values()]
    root = context.core.home.volumes
    is_low = root.exists() and is_disk_low(root)
    for folder, reason in due_to_go(files, wall_ms() / 1000, is_disk_low=is_low).items():
        app, name = own[folder].app, own[folder].name
        await context.propose(DiscardLeftovers(app, ((name, folder),)))
        context.core.events.add("volume.expired", f"deleted the set-aside files {app}/{name}, because {reason}")
    return trio.current_time() + CHECK_EVERY_S
