"""Finds what a process app has written in its replica's folder, and which of that is data.

The folder's *inventory* has the size and the modification time of each file that the release shipped or built.
The functions that are not `async` block. Child processes call them too, so the others import trio late.
"""

from __future__ import annotations

import filecmp
import json
import os
import secrets
import stat
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from mesh.dataclass import dataclass
from scheduler.agent import app_tree, file_kinds
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.generated_assets import generated_assets
from scheduler.agent.replica_files import ReplicaFolder, read_built
from scheduler.manifest.manifest import STATIC
from scheduler.runtimes.private_mount import PrivateMount, noted_mount

if TYPE_CHECKING:
    from scheduler.agent.context import ReplicaContext
    from scheduler.runtimes.messages import ReplicaPlan

INVENTORY = "shipped.json"
UNCOLLECTED = "uncollected.json"

Inventory = Mapping[str, tuple[int, int]]
Files = dict[str, os.stat_result]


@dataclass(frozen=True, slots=True)
class WrittenFiles:
    """The files that an app has created or changed outside its volumes, apart from caches, logs and temporary files."""

    changes: tuple[str, ...] = ()  # relative to the app's folder, sorted
    data: tuple[str, ...] = ()  # those that no start of a release would write again


async def written_files(plan: ReplicaPlan, around: ReplicaContext, folder: ReplicaFolder) -> WrittenFiles:
    """Look at the folder of a replica, which may be running. A container's folder gives nothing."""
    if plan.container is not None or plan.runtime == STATIC or not folder.work.exists():
        return WrittenFiles()
    await ensure_inventory(plan, around, folder)
    found = await look_at(folder.work, find_written, kept_paths(plan))
    changes, data = {path for each in found for path in each.changes}, {path for each in found for path in each.data}
    return WrittenFiles(tuple(sorted(changes)), tuple(sorted(data)))


async def look_at[*A, R](work: Path, look: Callable[[Path, Inventory, *A], R], *arguments: *A) -> list[R]:
    """Call a function with a folder and its inventory, and again with its copy in a store while a run uses that."""
    from scheduler.volumes.calls import NotMountedError, call

    found = [await call(None, partial(_with_inventory, look, arguments), work)]
    if (mount := stored_mount(work)) is not None and mount.stored_work is not None:
        with suppress(NotMountedError, FileNotFoundError):  # the run has just ended
            found.append(await call(mount, partial(_with_inventory, look, arguments), mount.stored_work))
    return found


def _with_inventory[R](look: Callable[..., R], arguments: tuple[object, ...], work: Path) -> R:
    return look(work, read_inventory(work.parent), *arguments)


def stored_mount(work: Path) -> PrivateMount | None:
    """Return the mount that has the copy of a folder, if a run uses one."""
    mount = noted_mount(work)
    return mount if mount is not None and mount.cover and mount.is_alive() else None


def note_uncollected(replica: Path, paths: Collection[str]) -> None:
    """Note the paths of volumes that lack some of the folder's files there. Those files are then set aside with it."""
    if paths:
        (replica / UNCOLLECTED).write_text(json.dumps(sorted(paths)))
    else:
        (replica / UNCOLLECTED).unlink(missing_ok=True)


def read_uncollected(replica: Path) -> set[str]:
    try:
        paths = json.loads((replica / UNCOLLECTED).read_bytes())
    except FileNotFoundError, ValueError:
        return set()
    return {path + suffix for path in paths for suffix in ("", *file_kinds.JOURNALS)}


def kept_paths(plan: ReplicaPlan) -> set[str]:
    """Return the paths of a process app's volumes and shared folders."""
    journals = [each.path + suffix for each in plan.volumes if each.is_file for suffix in file_kinds.JOURNALS]
    return {*(each.path for each in plan.volumes), *(each.path for each in plan.folders), *journals}


async def load_inventory(plan: ReplicaPlan, around: ReplicaContext, folder: ReplicaFolder) -> Inventory:
    import trio

    await ensure_inventory(plan, around, folder)
    return await trio.to_thread.run_sync(read_inventory, folder.path)


async def ensure_inventory(plan: ReplicaPlan, around: ReplicaContext, folder: ReplicaFolder) -> None:
    """Give an inventory to a folder that an earlier version prepared, by comparing it with the release."""
    import trio

    from scheduler.agent.context import fetch_source
    from scheduler.builds.store import AppBuilds

    if not (folder.path / INVENTORY).exists():
        built = await trio.to_thread.run_sync(read_built, folder.path)
        unpacked = original = folder.path / f"original.{secrets.token_hex(4)}"
        if built is not None and built.key:
            original = AppBuilds(around.folders, built.app).source(built.key)
        try:
            if not original.exists():
                await fetch_source(plan, around, original := unpacked)
            await trio.to_thread.run_sync(write_inventory, folder.path, folder.work, original)
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(remove_tree, unpacked)


def write_inventory(replica: Path, work: Path, original: Path | None = None) -> None:
    """Record the release's files in `work`.

    Args:
        original: The release's own copy of them, if the app has run in `work` already.
    """
    present = _files(work, ".", ())
    shipped = present if original is None else _files(original, ".", ())
    inventory = dict.fromkeys(shipped, (-1, -1))
    for path in shipped.keys() & present.keys():
        if original is None or _is_same(original / path, shipped[path], work / path, present[path]):
            inventory[path] = _stamp(present[path])
    _write(replica, inventory, is_flushed=original is not None)  # the caller flushes a new copy as a whole


def add_to_inventory(replica: Path, files: Files) -> None:
    """Count these files as the release's. The inventory keeps its time, which identifies this copy of the release."""
    inventory = {**read_inventory(replica), **{path: _stamp(status) for path, status in files.items()}}
    _write(replica, inventory, is_flushed=True, time_ns=(replica / INVENTORY).stat().st_mtime_ns)


def _write(replica: Path, inventory: Inventory, *, is_flushed: bool, time_ns: int | None = None) -> None:
    fresh = replica / f"{INVENTORY}.{secrets.token_hex(4)}"
    with fresh.open("w") as file:
        json.dump(inventory, file)
        file.flush()
        if time_ns is not None:
            os.utime(file.fileno(), ns=(time_ns, time_ns))
        if is_flushed:
            os.fsync(file.fileno())
    fresh.rename(replica / INVENTORY)


def read_inventory(replica: Path) -> Inventory:
    return {path: (size, time) for path, (size, time) in json.loads((replica / INVENTORY).read_bytes()).items()}


def shipped_folders(inventory: Inventory) -> set[str]:
    """Return the folders at any depth below which the release has files, other than placeholders for Git."""
    parents = {path.rpartition("/")[0] for path in inventory if not file_kinds.is_placeholder(path)}
    return {str(folder) for parent in parents for folder in (PurePosixPath(parent), *PurePosixPath(parent).parents)}


def written_below(work: Path, inventory: Inventory, top: str, excluded: Collection[str]) -> Files:
    """Return the files and links below `top` that differ from the release's. Caches are left out."""
    files = _files(work, top, excluded)
    return {path: status for path, status in files.items() if is_written(inventory, path, status)}


def is_written(inventory: Inventory, path: str, status: os.stat_result) -> bool:
    return inventory.get(path) != _stamp(status)


def find_written(work: Path, inventory: Inventory, excluded: Collection[str]) -> WrittenFiles:
    """Look at a replica's folder, apart from the excluded paths, which are its volumes and shared folders."""
    if "." in excluded:
        return WrittenFiles()
    return classify(work, inventory, written_below(work, inventory, ".", excluded))


def classify(work: Path, inventory: Inventory, written: Files) -> WrittenFiles:
    """Tell the data among written files. Only those that the release ships too are read in `work`."""
    changes = {path: status for path, status in written.items() if file_kinds.is_worth_keeping(path)}
    own = changes.keys() - generated_assets(changes, inventory)  # that is a guess, so those are still changes
    data = [path for path in own if _is_data(work, inventory, path, changes[path])]
    return WrittenFiles(tuple(sorted(changes)), tuple(sorted(data)))


def is_sqlite(root: Path, path: str, status: os.stat_result) -> bool:
    """Return whether a file is a SQLite database. A new one is empty until its first commit."""
    if not stat.S_ISREG(status.st_mode) or status.st_size % 512:
        return False
    if status.st_size == 0:
        return file_kinds.is_database(path)
    return app_tree.read_head(root, path, len(file_kinds.SQLITE_HEADER)) == file_kinds.SQLITE_HEADER


def _is_data(work: Path, inventory: Inventory, path: str, status: os.stat_result) -> bool:
    if not stat.S_ISREG(status.st_mode) or file_kinds.is_placeholder(path) or file_kinds.is_disposable(path):
        return False
    if file_kinds.is_compiled(path) and not file_kinds.is_among_uploads(path):
        return False
    return path not in inventory or file_kinds.holds_records(path) or is_sqlite(work, path, status)


def _files(root: Path, top: str, excluded: Collection[str]) -> Files:
    def skips(folder: str) -> bool:
        return folder in excluded or file_kinds.is_cache_folder(folder)

    entries = app_tree.walk(root, top, skips).items()
    return {path: status for path, status in entries if not stat.S_ISDIR(status.st_mode) and path not in excluded}


def _stamp(status: os.stat_result) -> tuple[int, int]:
    return status.st_size, status.st_mtime_ns


def _is_same(original: Path, before: os.stat_result, copy: Path, now: os.stat_result) -> bool:
    if stat.S_ISLNK(before.st_mode) or stat.S_ISLNK(now.st_mode):
        return stat.S_IFMT(before.st_mode) == stat.S_IFMT(now.st_mode)
    return filecmp.cmp(original, copy)
