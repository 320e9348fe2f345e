"""Gives a process app's volume the files that the app has seen at its path. It blocks.

The app must be stopped. Its own files get a second name in the volume, which costs neither time nor space, and lose
their first one only when the cluster state has the volume. The files of the release and of former volumes are copied.
"""

from __future__ import annotations

import os
import secrets
import stat
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

from mesh.loop.linux_calls import sync_file_system
from scheduler.agent import app_tree
from scheduler.agent.app_tree import UnlessGone, join, relative
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.file_kinds import JOURNALS, database_of
from scheduler.agent.written_files import is_written, read_inventory, written_below
from scheduler.manifest.folder_spec import is_within
from scheduler.manifest.manifest import FormerVolume, VolumeSpec
from scheduler.volumes.choice import covers
from scheduler.volumes.file_copies import copy_checked, remove_all, share, share_new
from scheduler.volumes.links import checked_path, give_volume, is_volume_link


def create_volume(
    work: Path, spec: VolumeSpec, content: Path, owner: int | None, sources: Mapping[FormerVolume, Path]
) -> None:
    """Create a volume's folder, and flush it.

    Args:
        sources: The former volumes whose files it takes, each with its folder.
    """
    is_covered = any(is_within(spec.path, each.path) and not each.is_merged for each in sources)
    with ExitStack() as undo:
        undo.callback(remove_tree, content)
        content.mkdir(mode=0o700)
        for source, folder in sources.items():
            _copy_former(source, folder, spec, content)
        if not spec.is_merged and not is_covered:  # a `writes` volume collects the app's files before each run
            with checked_path(work, spec, content.parent, owner):
                _take_own(work, spec, content)
        give_volume(content, owner)
        sync_file_system(content)
        undo.pop_all()


def remove_moved(source: FormerVolume, folder: Path, spec: VolumeSpec) -> None:
    """Remove the files that a new volume has taken over from a `writes` volume around it."""
    files = [path for path, status in app_tree.walk(folder, ".").items() if not stat.S_ISDIR(status.st_mode)]
    remove_all(folder, [path for path in files if covers(spec, join(source.path, path))])


def move_in(work: Path, spec: VolumeSpec, content: Path) -> None:
    """Move the files that the app has written at a volume's path into the volume, which would hide them.

    A file that differs from the volume's, as when two replicas overlapped, is kept under another name.
    """
    files = written_at(work, spec, content)
    stored = app_tree.walk(content, ".") if files else {}
    missing = {path for path, status in files.items() if not _is_same(stored.get(_inside(spec, path)), status)}
    conflicts = {database_of(path) for path in missing if _inside(spec, path) in stored}
    mark = f".conflict-{secrets.token_hex(3)}"
    for path in files:
        if (name := database_of(path)) in conflicts:
            share(work, path, content, _inside(spec, name + mark + path.removeprefix(name)))
        elif path in missing:
            share(work, path, content, _inside(spec, path))
    if missing:
        sync_file_system(content)
    remove_all(work, files)


def written_at(work: Path, spec: VolumeSpec, content: Path) -> dict[str, os.stat_result]:
    """Return the files that `move_in` would move. This does not look at the volume."""
    inventory = read_inventory(work.parent)
    if spec.is_file:
        files = dict(_with_journals(work, spec.path))
        files = {path: status for path, status in files.items() if is_written(inventory, path, status)}
    else:
        files = written_below(work, inventory, spec.path, ())
    return {path: status for path, status in files.items() if not _is_volume_link(work, path, status, content)}


def _take_own(work: Path, spec: VolumeSpec, content: Path) -> None:
    inventory = read_inventory(work.parent)
    entries = dict(_with_journals(work, spec.path)) if spec.is_file else app_tree.walk(work, spec.path)
    written = []
    for path, status in entries.items():
        inside = _inside(spec, path)
        if stat.S_ISDIR(status.st_mode):
            app_tree.make_directory(content, inside)
        elif _is_volume_link(work, path, status, content):
            continue
        elif is_written(inventory, path, status):
            written.append(inside)
        elif _status(content, inside) is None:  # otherwise a former volume has given it the app's version
            copy_checked(work, path, content, inside)
    top = _top(spec.path, spec.is_file)
    for inside in set(written) - share_new(work, top, content, ".", written):
        share(work, join(top, inside), content, inside)


def _copy_former(source: FormerVolume, folder: Path, spec: VolumeSpec, content: Path) -> None:
    top = _top(source.path, source.is_file)
    for stored, status in app_tree.walk(folder, ".").items():
        path = join(top, stored)
        if not covers(spec, path):
            continue
        if stat.S_ISDIR(status.st_mode):
            app_tree.make_directory(content, _inside(spec, path))
        else:
            copy_checked(folder, stored, content, _inside(spec, path))


def _top(path: str, is_file: bool) -> str:
    """Return the folder of the app to which a volume's own folder corresponds."""
    return (path.rpartition("/")[0] or ".") if is_file else path


def _inside(spec: VolumeSpec, path: str) -> str:
    return relative(path, _top(spec.path, spec.is_file))


def _with_journals(work: Path, database: str) -> Iterator[tuple[str, os.stat_result]]:
    for path in (database + suffix for suffix in ("", *JOURNALS)):
        if (status := _status(work, path)) is not None and stat.S_ISREG(status.st_mode):
            yield path, status


def _status(root: Path, path: str) -> os.stat_result | None:
    with UnlessGone(), app_tree.entry(root, path) as place:
        return place.lstat()
    return None


def _is_same(stored: os.stat_result | None, status: os.stat_result) -> bool:
    """Return whether a volume has a file already. A copy across file systems has the same size and time."""
    return stored is not None and (stored.st_size, stored.st_mtime_ns) == (status.st_size, status.st_mtime_ns)


def _is_volume_link(work: Path, path: str, status: os.stat_result, content: Path) -> bool:
    if not stat.S_ISLNK(status.st_mode):
        return False
    with app_tree.entry(work, path) as place:
        return is_volume_link(place, content.parent)
