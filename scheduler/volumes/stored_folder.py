"""Keeps the folder of a run with replicated `writes` or `file` volumes in the store while the run lasts. It blocks.

The app creates and renames files beside those of its release, so only a folder in the store makes its syncs count.
The run sees this copy at the path of its own folder. Its files are hard links to the volumes' as in a plain folder, and
after a failover the next primary collects them.

replicated/.work.ID/
    work/           the copy, apart from what stays outside: caches, large parts of the release and plain volumes
    run.json        the `VolumeRun` that made it; without this, the copy is unfinished
    shipped.json, mounts.json, merged-NAME.json, collected-NAME, earlier.json    as beside the run's own folder
"""

from __future__ import annotations

import json
import os
import shutil
import stat
from collections import Counter
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from mesh.loop.linux_calls import sync_file_system
from scheduler.agent import app_tree, file_kinds
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.replica_files import MOUNTS_RECORD
from scheduler.agent.start_files import note_earlier
from scheduler.agent.written_files import INVENTORY, Files, read_inventory, written_below
from scheduler.manifest.folder_spec import is_within
from scheduler.runtimes.private_mount import note_mount, noted_mount
from scheduler.volumes import run_files
from scheduler.volumes.file_copies import remove_all, share
from scheduler.volumes.folders import MOUNT_POINT, STORED_PREFIX, spent_name, sync_path
from scheduler.volumes.run_files import VolumeRun

RECORD = "run.json"

UNKEPT = "unkept"
"""The name of the set-aside folder for the files that a run on a former primary wrote outside its volumes."""

LARGE_BYTES, FILE_BYTES = 16 << 20, 32 << 10
"""A larger part of the release is not copied. Each file counts as this much more, because it takes time too."""

CACHES_MAX = 64
HOME_CACHES = (".cache", ".npm")
"""These are created beforehand, so that they stay outside."""


def enter(run: VolumeRun, volumes: Path, spare: str = "") -> VolumeRun:
    """Copy a folder in which nothing runs, give the copy the volumes' files, and return the run with its `outside`.

    Args:
        spare: The name of a collected copy that nothing is deleting. Its links spare the time for new ones.
    """
    work, folder = Path(run.work), volumes / MOUNT_POINT / run.in_store
    inside = [path for path in (*run.files, *run.merged) if run.folder_at(path) in run.replicated]
    apart = [path for path in run.merged if not any(is_within(each, path) for each in inside)]
    for path in (each for each in run.merged if each not in apart):
        run_files.move_into_volume(run, volumes, path)
    for path in (*HOME_CACHES, *apart):
        app_tree.make_directory(work, path)
    hidden = {path for path in run.excluded if path not in run.files and path not in run.merged}
    entries, skipped = _list(work, inside, {*hidden, *apart})
    large = _large_parts(run, volumes, entries, inside)
    outside = [path for path in (*skipped, *large) if path not in hidden]
    outside = [path for path in outside if not any(path != each and is_within(path, each) for each in large)]
    uncovered = [path for path in large if any(is_within(path, each) for each in run.merged)]
    run = replace(run, outside=outside, uncovered=uncovered)
    (folder / "work").mkdir(mode=0o700, parents=True)
    if spare:
        for path in (each for each in run.merged if each in inside):
            _reuse_links(run, volumes, path, folder.with_name(spare) / "work", entries)
    _copy(work, folder / "work", entries, skipped, large)
    for name in (INVENTORY, MOUNTS_RECORD):
        if work.with_name(name).exists():
            shutil.copyfile(work.with_name(name), folder / name)
    for path in (each for each in run.merged if each not in apart):
        run_files.provide(run, volumes, path)
    note_earlier(folder, hidden | set(run.files))
    (folder / f"{RECORD}.new").write_text(json.dumps(run.stored()))
    (folder / f"{RECORD}.new").rename(folder / RECORD)  # a store keeps the order of its changes, so this needs no sync
    return run


def _list(work: Path, inside: Collection[str], left_out: Collection[str]) -> tuple[Files, list[str]]:
    """Return the entries to copy, and the folders that are not entered."""
    skipped: list[str] = []

    def skips(folder: str) -> bool:
        is_cache = file_kinds.is_cache_folder(folder) and not folder.endswith("__pycache__")
        may_skip = is_cache and len(skipped) < CACHES_MAX and not any(is_within(each, folder) for each in inside)
        if may_skip or folder in left_out:
            skipped.append(folder)
            return True
        return False

    return app_tree.walk(work, ".", skips), skipped


def _large_parts(run: VolumeRun, volumes: Path, entries: Files, inside: Collection[str]) -> list[str]:
    """Choose the large files and folders of the release in which the app is not expected to write data."""
    sizes, large = Counter[str](), list[str]()
    needed = [*inside, *filter(file_kinds.is_database, entries)]
    for path, status in reversed(entries.items()):
        size = sizes[path] + status.st_size + FILE_BYTES
        may_stay = size > LARGE_BYTES and not any(is_within(each, path) for each in needed)
        if may_stay and not _may_hold_data(run, volumes, path):
            large = [*(each for each in large if not is_within(each, path)), path]
        else:
            sizes[path.rpartition("/")[0]] += size
    return large


def _may_hold_data(run: VolumeRun, volumes: Path, path: str) -> bool:
    for top in (each for each in run.merged if is_within(path, each)):
        content, inner = run.content_at(volumes, top), app_tree.relative(path, top)
        if path == top or file_kinds.is_among_uploads(f"{path}/"):
            return True
        if not app_tree.is_directory(content, inner):
            if os.path.lexists(content / inner):
                return True
        elif any(not stat.S_ISDIR(each.st_mode) for each in app_tree.walk(content, inner).values()):
            return True
    return False


def _reuse_links(run: VolumeRun, volumes: Path, top: str, spare: Path, entries: Files) -> None:
    """Move a volume's folders from a collected copy into the new one, and keep only the present files in them."""
    copy, content = run.work_at(volumes, top), run.content_at(volumes, top)
    others = tuple(f"{path}/" for path in (*run.excluded, *run.outside) if not is_within(top, path))

    def skips(inner: str) -> bool:
        return file_kinds.is_cache_folder(app_tree.join(top, inner))

    stored = {app_tree.join(top, inner): status for inner, status in app_tree.walk(content, ".", skips).items()}
    stored[top] = content.lstat()

    def is_current(path: str, status: os.stat_result) -> bool:
        if path not in stored or f"{path}/".startswith(others):
            return False
        if stat.S_ISDIR(status.st_mode):
            return stat.S_ISDIR(stored[path].st_mode) and stat.S_ISDIR(entries.get(path, status).st_mode)
        is_journal = file_kinds.database_of(path) != path  # SQLite keeps those beside the target of a link
        return os.path.samestat(status, stored[path]) and path not in entries and not is_journal

    for folder in [top] if top != "." else [path for path in stored if "/" not in path and path != "."]:
        parents = [entries[parent] for parent in map(str, Path(folder).parents) if parent in entries]
        is_free = not os.path.lexists(copy / folder) and all(stat.S_ISDIR(each.st_mode) for each in parents)
        is_wanted = stat.S_ISDIR(stored[folder].st_mode) and is_current(folder, stored[folder])
        if not (is_free and is_wanted and app_tree.is_directory(spare, folder)):
            continue
        with app_tree.entry(spare, folder) as source, app_tree.entry(copy, folder, create=True) as target:
            source.rename(target)
        for path, status in reversed(app_tree.walk(copy, folder).items()):
            if not is_current(path, status):
                (shutil.rmtree if stat.S_ISDIR(status.st_mode) else os.unlink)(copy / path)


def _copy(work: Path, copy: Path, entries: Files, skipped: Collection[str], large: Collection[str]) -> None:
    """Copy the entries with their times, by which the inventory knows them. What stays outside gets a mount point."""
    prefixes = tuple(f"{path}/" for path in large)
    for path, status in entries.items():
        target = copy / path
        if path.startswith(prefixes):
            continue
        if stat.S_ISDIR(status.st_mode):
            target.mkdir(mode=stat.S_IMODE(status.st_mode) | 0o700, exist_ok=True)
            continue
        if path in large:
            target.touch()
        else:
            with app_tree.entry(work, path) as source:
                _copy_file(source, target, status)
        os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns), follow_symlinks=False)
    for path in skipped:
        if not path.startswith(prefixes):
            (copy / path).mkdir()


def _copy_file(source: Path, target: Path, status: os.stat_result) -> None:
    """Copy a file or a link with the fewest calls, because each is a request to the store."""
    if stat.S_ISLNK(status.st_mode):
        target.symlink_to(source.readlink())
        return
    with (
        os.fdopen(os.open(source, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as reader,
        os.fdopen(os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, status.st_mode & 0o777), "wb") as writer,
    ):
        shutil.copyfileobj(reader, writer)


def leave(volumes: Path, names: Collection[str]) -> list[str]:
    """Collect the folders of runs that have ended, and return the ids of the `UNKEPT` folders. It can be repeated.

    They are only renamed, because the next start can reuse them, and should not wait for their deletion.
    """
    root, unkept = volumes / MOUNT_POINT, []
    for name in sorted(names):
        folder, id_ = root / name, name.removeprefix(STORED_PREFIX)
        own = None
        if (folder / RECORD).exists():
            run = VolumeRun(**json.loads((folder / RECORD).read_bytes()))
            rest, own = _collect(run, volumes, folder), _own_folder(run, folder)
            if own is not None:
                _copy_back(run, volumes, folder / "work", rest)
            elif _set_aside(folder / "work", rest, root / f"{UNKEPT}.{id_}"):
                unkept.append(id_)
        folder.rename(root / spent_name(name))
        if own is not None:
            note_mount(own, None)
    sync_path(root)
    return unkept


def _own_folder(run: VolumeRun, folder: Path) -> Path | None:
    """Return the folder of which this is a copy, if this node has it."""
    try:
        noted = noted_mount(Path(run.work))
    except PermissionError, NotADirectoryError:  # that path is another machine's
        return None
    return Path(run.work) if noted is not None and noted.stored_work == folder / "work" else None


def _collect(run: VolumeRun, volumes: Path, folder: Path) -> Files:
    """Put a folder's files into their volumes. Return the written files that no volume has taken."""
    taken = {*run.outside, *(path for path in run.excluded if path not in (*run.files, *run.merged))}
    for path in (*run.files, *run.merged):
        if not run.is_outside(path):
            taken |= run_files.collect_last(run, volumes, path)
    return written_below(folder / "work", read_inventory(folder), ".", taken)


def _copy_back(run: VolumeRun, volumes: Path, copy: Path, rest: Files) -> None:
    """Give the run's own folder what the app has written outside its volumes, as if it had run there."""
    work = Path(run.work)
    if not work.exists():
        return
    if run.uncovered:
        for path in (each for each in run.merged if not run.is_outside(each)):
            run_files.move_into_volume(run, volumes, path)
    others = {*run.outside, *(path for path in run.excluded if path not in run.merged)}
    earlier = written_below(work, read_inventory(work.parent), ".", others)
    remove_all(work, [path for path in earlier if not os.path.lexists(copy / path)])
    for path, status in rest.items():
        known = earlier.get(path)
        if known is None or (known.st_size, known.st_mtime_ns) != (status.st_size, status.st_mtime_ns):
            _clear_way(work, path)
            share(copy, path, work, path)
    if rest:
        sync_file_system(work)


def _clear_way(work: Path, path: str) -> None:
    """Remove what the app has replaced by a folder on the way to a file, or by that file."""
    for parent in reversed(Path(path).parents[:-1]):
        if not app_tree.is_directory(work, str(parent)):
            with app_tree.UnlessGone(), app_tree.entry(work, str(parent)) as place:
                place.unlink()
    if app_tree.is_directory(work, path):
        with app_tree.entry(work, path) as place:
            remove_tree(place)


def _set_aside(copy: Path, rest: Files, target: Path) -> bool:
    kept = [path for path, status in rest.items() if stat.S_ISREG(status.st_mode) and file_kinds.is_worth_keeping(path)]
    if kept:
        target.mkdir(mode=0o700, exist_ok=True)
    for path in kept:
        share(copy, path, target, path)
    return bool(kept)
