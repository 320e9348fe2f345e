"""The comparison of a local folder with a folder in a bucket. Planning changes neither of them."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from cli.storage import file_names, file_uploads, local_tree
from cli.storage.attributes import Attributes, is_folder
from cli.storage.excludes import Excludes
from cli.storage.file_downloads import needs_attributes, place_of
from cli.storage.file_uploads import Source
from cli.storage.local_tree import Tree, read_error
from cli.storage.local_work import LocalWork
from cli.storage.object_store import ObjectStore
from cli.storage.summary import Outcome, Summary
from cli.storage.transfers import check_apart
from mesh.errors import FailedError, UsageError

if TYPE_CHECKING:
    from cli.documents import Action
    from daemon.documents.files import StoredObject


@dataclass(frozen=True, slots=True)
class Sync:
    """The local folder and the bucket prefix that one `storage sync` compares, with its options and results."""

    store: ObjectStore
    folder: Path
    prefix: str  # empty, or ending in a slash
    objects: dict[str, StoredObject]
    excludes: Excludes
    summary: Summary
    work: LocalWork
    deletes: bool
    removed: list[Step] = field(default_factory=list)  # so far; in a dry run, the removals that were shown


@dataclass(frozen=True, slots=True)
class Step:
    """One change that `storage sync` plans for a local file, a local folder or an object in the bucket."""

    action: Action
    key: str
    path: Path
    size_bytes: int
    outcome: Outcome
    source: Source | None = None  # of an upload
    replaces_newer: bool = False  # it replaces or deletes local work; see `local_work`

    @property
    def is_folder(self) -> bool:
        return self.key.endswith("/") and not self.size_bytes


@dataclass(frozen=True, slots=True)
class DownPlan:
    """The planned changes that make a local folder match a bucket (`sync --down`), and the local paths involved."""

    steps: list[Step]
    tree: Tree  # the local folder as it is now
    places: dict[str, Path]  # of the objects that are not excluded, by key
    files: set[Path]  # that the objects need
    folders: set[Path]  # that the objects need, and those above them


def plan_up(sync: Sync) -> list[Step]:
    """Find the steps that make the bucket like the local folder."""
    tree = file_uploads.scan(sync.folder, sync.excludes, sync.summary)
    sources = sorted(file_uploads.sources_in(sync.folder, tree, sync.prefix, sync.objects), key=lambda s: s.path)
    steps = []
    for source in sources:
        stored = sync.objects.get(source.key)
        try:
            difference = file_uploads.compare(sync.store, source, stored)
        except (FailedError, UsageError) as error:
            sync.summary.errors.append(error)
            continue
        if difference == "none":
            sync.summary.add("unchanged")
            continue
        outcome: Outcome = "updated" if difference == "attributes" else "folder" if source.is_folder else "file"
        action: Action = "upload" if stored is None else "replace"
        steps.append(Step(action, source.key, source.path, source.size_bytes, outcome, source))
    if sync.deletes:
        steps += _extra_objects(sync, tree, {source.key for source in sources})
    return steps


def _extra_objects(sync: Sync, tree: Tree, local_keys: set[str]) -> Iterator[Step]:
    """Yield a removal for each object whose file or folder is known to be gone."""
    unknown = tree.unsupported | tree.unreadable | tree.excluded
    extra: dict[str, Path] = {}
    holding: set[Path] = set()  # folders with spared objects, which still need their markers
    for key, stored in sync.objects.items():
        if key in local_keys:
            continue
        relative = key.removeprefix(sync.prefix)
        path = sync.folder / relative
        if sync.excludes.covers(relative) or not unknown.isdisjoint((path, *path.parents)):
            holding.update(path.parents)
        elif not (is_folder(stored) and path in tree.folders):
            extra[key] = path
    for key, path in extra.items():
        if not (is_folder(sync.objects[key]) and path in holding):
            yield Step("remove", key, path, sync.objects[key]["size_bytes"], "removed")


def plan_down(sync: Sync) -> DownPlan:
    """Find the steps that make the local folder like the bucket."""
    places: dict[str, Path] = {}
    for key, stored in sync.objects.items():
        if sync.excludes.covers(key.removeprefix(sync.prefix)):
            sync.summary.add("excluded")
        else:
            places[key] = sync.folder / place_of(stored, sync.prefix)
    check_apart(((str(path), key) for key, path in places.items()), file_names.folded)
    files = {path for key, path in places.items() if not is_folder(sync.objects[key])}
    folders = {sync.folder, *(set(places.values()) - files), *(up for path in places.values() for up in path.parents)}
    tree = local_tree.scan(sync.folder, sync.excludes, sync.summary) if sync.folder.exists() else Tree()
    spellings: dict[str, set[Path]] = {}
    for path in tree.files:
        spellings.setdefault(file_names.folded(path), set()).add(path)
    steps, extra = [], set(tree.files)
    for key, path in places.items():
        if tree.unreadable and not tree.unreadable.isdisjoint((path, *path.parents)):
            continue  # the scan has reported it
        try:
            # Where letter case is ignored, the folder may list this very file under another spelling.
            alike = spellings.get(file_names.folded(path), ()) if path in files else ()
            found = {each for each in alike if each == path or (path.exists() and each.samefile(path))}
            extra -= found
            if step := _step_down(sync, sync.objects[key], path, is_present=bool(found)):
                steps.append(step)
            else:
                sync.summary.add("unchanged")
        except OSError as error:
            sync.summary.errors.append(read_error(path, error))
        except (FailedError, UsageError) as error:
            sync.summary.errors.append(error)
    if sync.deletes:
        steps += _extra_files(sync, tree, extra)
        steps += _extra_folders(sync, tree, folders)
    return DownPlan(steps + _links_to(sync, steps, places), tree, places, files, folders)


def _step_down(sync: Sync, stored: StoredObject, path: Path, *, is_present: bool) -> Step | None:
    key, size_bytes = stored["key"], stored["size_bytes"]
    if is_folder(stored):
        if not path.is_dir():
            return Step("download", key, path, 0, "folder")
        path_itself = path.resolve() if path == sync.folder else path
        return Step("replace", key, path, 0, "updated") if needs_attributes(stored, path_itself) else None
    if not is_present:
        return Step("download", key, path, size_bytes, "file")
    if not sync.store.has_content_of(stored, path):
        return Step("replace", key, path, size_bytes, "file", replaces_newer=sync.work.is_at(path, stored))
    return Step("replace", key, path, size_bytes, "updated") if needs_attributes(stored, path) else None


def _extra_files(sync: Sync, tree: Tree, extra: set[Path]) -> Iterator[Step]:
    for path in sorted(extra):
        if os.access(path, os.R_OK):
            size_bytes, is_work = tree.files[path].st_size, sync.work.is_at(path, None)
            yield Step("remove", _key_of(sync, path), path, size_bytes, "removed", replaces_newer=is_work)
        else:
            sync.summary.errors.append(read_error(path, OSError(errno.EACCES, os.strerror(errno.EACCES))))


def _extra_folders(sync: Sync, tree: Tree, needed: set[Path]) -> Iterator[Step]:
    """Yield a removal for each empty folder that the bucket lacks.

    Objects without modes come from a program that may not store empty folders, so then their absence proves nothing.
    """
    if all(Attributes.of_object(stored).mode is None for stored in sync.objects.values()):
        return
    occupied = {path.parent for path in (*tree.excluded, *tree.unsupported)}
    kept = {file_names.folded(path) for path in needed}
    for path in sorted(tree.empty_folders() - occupied):
        if file_names.folded(path) not in kept:
            yield Step("remove", _key_of(sync, path) + "/", path, 0, "removed")


def _key_of(sync: Sync, path: Path) -> str:
    return sync.prefix + path.relative_to(sync.folder).as_posix()


def _links_to(sync: Sync, steps: list[Step], places: dict[str, Path]) -> list[Step]:
    """Return steps that turn links into files, if the other steps would replace or remove their targets."""
    links = {key: path for key, path in places.items() if os.path.islink(path) and os.path.isfile(path)}  # noqa: PTH113, PTH114 (these never raise)
    taken = {step.key for step in steps}
    changed = {os.path.realpath(step.path) for step in steps if links and step.outcome != "updated"}
    return [
        Step("replace", key, path, sync.objects[key]["size_bytes"], "file")
        for key, path in links.items()
        if key not in taken and os.path.realpath(path) in changed
    ]
