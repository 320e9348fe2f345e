"""Keeps a container's data that lies beside its image's files, such as /app/app.db. It blocks, and follows no link.

The files are in one volume under their full paths, and the replica's layer has a symbolic link to each. SQLite keeps
its journal beside the link's target. A new file, or one that was renamed over a link, is collected from the layer.
It runs as a child process with access to the files of the containers' users; see `ContainerHost.run_module`.
"""

from __future__ import annotations

import errno
import json
import os
import shutil
import stat
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path, PurePosixPath

from scheduler.agent import app_tree
from scheduler.agent.file_kinds import JOURNALS, database_of
from scheduler.volumes.layer_data import (
    Layer,
    equals_shipped,
    find,
    is_below,
    link_target,
    links_in,
    shipped,
    status_in,
)
from scheduler.volumes.tools.worker import tree
from scheduler.volumes.tools.worker.settling import sync_file_system

RECORD = "linked.json"
"""Beside the layer of a run: its `Layer`, and the volume's files that it has had, which shows its deletions."""

UNFINISHED = ".freecloud-new"


def link(layer: Layer, volume: Path, root_id: int) -> None:
    """Give a container that is about to start a link to each file of the volume."""
    if not layer.upper.exists():
        layer.upper.mkdir()
        tree.set_ownership(str(layer.upper), (root_id, root_id, 0o755))
    paths = {path for path in _stored(volume) if not is_below(path, layer.mounted)}
    present = {path for path, target in links_in(layer) if path == target}
    for path in present - paths:
        _remove(layer.upper, path)
    for path in sorted(paths - present):
        _make_folders(layer, volume, path)
        _place_link(layer.upper, path)
    _write_record(layer, paths)


def collect(layer: Layer, volume: Path, known: Collection[str], *, has_ended: bool) -> set[str]:
    """Put a layer's files into the volume, and return their paths. A running container keeps its own copies.

    Args:
        known: The volume's files that the container has had.
    """
    if not layer.upper.exists():
        return set()
    renamed = _fill_renamed_links(layer, volume) if has_ended else []
    written = {path for path in (*find(layer).linked, *renamed, *known) if _is_file(layer.upper, path)}
    for path in sorted(written):
        _make_volume_folders(layer.upper, volume, path)
        for name in (path, *(path + suffix for suffix in JOURNALS)):
            _store(layer.upper, volume, name, has_ended=has_ended)
    if not has_ended:
        return written
    for path in known:
        if (status := status_in(layer.upper, path)) is None or stat.S_ISCHR(status.st_mode):
            for name in (path, *(path + suffix for suffix in JOURNALS)):
                _remove(volume, name)
    sync_file_system(str(volume))
    for path in written:
        _place_link(layer.upper, path)
        for suffix in JOURNALS:
            _remove(layer.upper, path + suffix)
    return written


def hand_over(layer: Layer, volume: Path, others: Mapping[str, str]) -> None:
    """Move the files at whose paths the container now has another volume into that, unless it has its own.

    Args:
        others: The folders of those volumes, by their paths in the container.
    """
    for path in _stored(volume):
        top = max((each for each in others if is_below(path, [each])), key=len, default=path)
        if top == path:
            continue
        other, inner = Path(others[top]), app_tree.relative(path, top)
        if not _is_free(layer, path, other, inner):
            continue
        for folder in map(str, reversed(PurePosixPath(inner).parents[:-1])):
            if status_in(other, folder) is None and (status := status_in(volume, f"{top}/{folder}")) is not None:
                _make_folder(other, folder, status)
        suffixes = [suffix for suffix in (*JOURNALS, "") if _is_file(volume, path + suffix)]
        for suffix in suffixes:
            with app_tree.entry(volume, path + suffix) as source, app_tree.entry(other, inner + suffix) as place:
                _replace(source, place, may_link=True)
        sync_file_system(str(other))
        for suffix in reversed(suffixes):
            _remove(volume, path + suffix)


def _is_free(layer: Layer, path: str, other: Path, inner: str) -> bool:
    """Return whether a volume has nothing at a path, or only the link or the image's file that it started with."""
    if (status := status_in(other, inner)) is None:
        return True
    with app_tree.entry(other, inner) as place:
        if stat.S_ISLNK(status.st_mode):
            return str(place.readlink()) == link_target(path)
    return equals_shipped(layer, path, other, inner)


def _stored(volume: Path) -> list[str]:
    """Return the volume's files, apart from journals."""
    files = [path for path, entry in tree.walk(str(volume)) if entry.is_file and not path.endswith(UNFINISHED)]
    return [path for path in files if database_of(path) == path]


def _fill_renamed_links(layer: Layer, volume: Path) -> list[str]:
    """Replace each link that the app has renamed by its target, whose own name may then be deleted or used again."""
    renamed = [(path, target) for path, target in links_in(layer) if path != target and _is_file(volume, target)]
    for path, target in renamed:
        with app_tree.entry(volume, target) as source, app_tree.entry(layer.upper, path) as place:
            _replace(source, place, may_link=False)
    return [path for path, _ in renamed]


def _store(upper: Path, volume: Path, path: str, *, has_ended: bool) -> None:
    """Make a file of the volume equal to the layer's. A journal that has gone must not stay beside its database."""
    new, old = status_in(upper, path), status_in(volume, path)
    if new is None or not stat.S_ISREG(new.st_mode):
        _remove(volume, path)
    elif has_ended or old is None or (old.st_size, old.st_mtime_ns) != (new.st_size, new.st_mtime_ns):
        with app_tree.entry(upper, path) as source, app_tree.entry(volume, path) as place:
            try:
                _replace(source, place, may_link=has_ended)
            except FileNotFoundError:
                if has_ended:  # otherwise the running app has just deleted it
                    raise


def _replace(source: Path, place: Path, *, may_link: bool) -> None:
    fresh = place.with_name(UNFINISHED)
    fresh.unlink(missing_ok=True)
    if not may_link or not _hard_link(source, fresh):
        _copy(source, fresh)
    fresh.rename(place)
    fresh.unlink(missing_ok=True)  # a rename does nothing if both are links to one file


def _hard_link(source: Path, target: Path) -> bool:
    """Return False if the volumes are on another file system."""
    try:
        os.link(source, target, follow_symlinks=False)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        return False
    return True


def _copy(source: Path, target: Path) -> None:
    with os.fdopen(os.open(source, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as old, target.open("xb") as new:
        status = os.fstat(old.fileno())
        shutil.copyfileobj(old, new)
        new.flush()
        os.fchown(new.fileno(), status.st_uid, status.st_gid)
        os.fchmod(new.fileno(), stat.S_IMODE(status.st_mode))
        os.utime(new.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))
        os.fsync(new.fileno())


def _make_volume_folders(upper: Path, volume: Path, path: str) -> None:
    """Give a file's folders the owners and modes that they have in the container, so that it can create a journal."""
    for folder in map(str, reversed(PurePosixPath(path).parents[:-1])):
        if (status := status_in(upper, folder)) is not None:
            _make_folder(volume, folder, status)


def _make_folders(layer: Layer, volume: Path, path: str) -> None:
    """Create a link's folders in the layer, as the overlay would copy them from the image."""
    for folder in map(str, reversed(PurePosixPath(path).parents[:-1])):
        if app_tree.is_directory(layer.upper, folder):
            continue
        original = shipped(layer, folder)
        status = status_in(volume, folder) if original is None else original[1]
        if status is None or not stat.S_ISDIR(status.st_mode) or status_in(layer.upper, folder) is not None:
            raise SystemExit(f"the app has data in /{path}, but /{folder} is no longer a folder")
        _make_folder(layer.upper, folder, status)


def _make_folder(root: Path, folder: str, like: os.stat_result) -> None:
    with app_tree.directory(root, folder, create=True) as place:
        tree.set_ownership(f"{place}/.", (like.st_uid, like.st_gid, like.st_mode))


def _place_link(upper: Path, path: str) -> None:
    with app_tree.entry(upper, path) as place:
        fresh, owner = place.with_name(UNFINISHED), place.parent.stat()
        fresh.unlink(missing_ok=True)
        fresh.symlink_to(link_target(path))
        os.chown(fresh, owner.st_uid, owner.st_gid, follow_symlinks=False)
        fresh.rename(place)


def _is_file(root: Path, path: str) -> bool:
    status = status_in(root, path)
    return status is not None and stat.S_ISREG(status.st_mode)


def _remove(root: Path, path: str) -> None:
    with app_tree.UnlessGone(), suppress(IsADirectoryError), app_tree.entry(root, path) as place:
        place.unlink()


def _write_record(layer: Layer, paths: Collection[str]) -> None:
    fresh = Path(layer.work, f"{RECORD}.new")
    fresh.write_text(json.dumps([layer, sorted(paths)]))
    sync_file_system(layer.work)  # a link that a power cut has lost would count as a deletion
    fresh.rename(Path(layer.work, RECORD))


def _collect_run(work: Path, volume: Path, *, has_ended: bool) -> None:
    """Collect the files of the run that got its links last, unless that has been done at its end."""
    if not (work / RECORD).exists() or not volume.exists():
        return
    fields, known = json.loads((work / RECORD).read_bytes())
    layer = Layer(*fields)._replace(work=str(work))
    written = collect(layer, volume, known, has_ended=has_ended)
    if has_ended:
        (work / RECORD).unlink()
    elif not written.issubset(known):
        _write_record(layer, written.union(known))


def main(task: str, volume: str, work: str, described: str = "", root_id: str = "0", others: str = "{}") -> None:
    """Do one of these tasks.

    running, ended: Collect the files of a replica's run.
    fill: Copy a layer's files into a new volume.
    replica, one-off: Prepare the layer for such a run.
    """
    if task in ("running", "ended"):
        _collect_run(Path(work), Path(volume), has_ended=task == "ended")
        return
    layer = Layer(*json.loads(described))
    if task == "fill":
        collect(layer, Path(volume), (), has_ended=False)
        sync_file_system(volume)
        return
    if task == "replica":
        _collect_run(Path(work), Path(volume), has_ended=True)
        collect(layer, Path(volume), (), has_ended=True)
        hand_over(layer, Path(volume), json.loads(others))
    link(layer, Path(volume), int(root_id))
