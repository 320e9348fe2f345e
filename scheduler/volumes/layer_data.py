"""Tells an app's data from the other files in its container's writable layer. It blocks, and follows no link.

Images write all over the system at each start, and a file that is wrongly taken for data costs rolling updates. So a
file counts only if it is a database, or if the app wrote it after its start, among uploads or in its working directory.
It runs as a child process with access to the files of the containers' users; see `ContainerHost.run_module`.
"""

from __future__ import annotations

import filecmp
import json
import os
import re
import stat
from collections.abc import Collection, Iterator
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from scheduler.agent import app_tree, container_starts, file_kinds
from scheduler.agent.kept.layers import is_disposable
from scheduler.volumes.tools.worker import tree

LINKED_PATH = "/freecloud-files"
"""The mount point of the volume for a container's data beside the image's files. This is a stored format."""

FOLDERS_MAX = 4
"""With data in more folders, all of it is linked."""

NAMES_MAX = 5

_SYSTEM = re.compile(
    r"""
    (etc|run|tmp|boot|nix|bin|sbin|lib\w*)/ | usr/(local/)?(etc|bin|sbin|lib\w*|include|share/(?!nginx/))
    | var/(run|tmp|log|spool|lib/(apk|apt|dpkg|dnf|rpm|php|sss|ucf|ghostscript|clamav))/
    | (.*/)?((site|dist)-packages|data/caddy|storage/framework)/ | .*/(counter|gauge|histogram|summary)_\w*\d\.db$
    """,
    re.VERBOSE,
)
"""The system's folders, Caddy's and Laravel's own state, and the metrics of Prometheus's client."""

_STANDARD_FOLDER = re.compile(r"home(/[^/]+)?|root|opt|srv|mnt|usr(/(local|src|share))?|var(/(lib|local|opt|www))?")
_PLAIN_PATH = re.compile(r"[\w.@+ /-]{1,200}", re.ASCII)


class Layer(NamedTuple):
    """A container's writable layer, and what lies around it. Paths in the container have no leading slash."""

    work: str  # the replica's folder that has the layer in upper/
    image: list[str]  # the folders of the image's layers, the top one first
    workdir: str
    mounted: list[str]  # the paths whose files are not looked at

    @property
    def upper(self) -> Path:
        return Path(self.work, "upper")


class LayerData(NamedTuple):
    """The data in a layer, by the way in which it can be kept."""

    folders: dict[str, list[str]]  # the files in each folder in which the image has nothing
    linked: list[str]  # the files beside those of the image


class Finding(NamedTuple):
    """A summary of `LayerData`, which the child process prints."""

    folders: list[str]
    in_folders: list[str]  # the first files
    in_folders_count: int
    linked: list[str]  # the first files, databases before the others
    linked_count: int


def link_target(path: str) -> str:
    return f"{LINKED_PATH}/{path}"


def is_below(path: str, folders: Collection[str]) -> bool:
    return any(f"{path}/".startswith(f"{folder}/") for folder in folders)


def status_in(root: Path, path: str) -> os.stat_result | None:
    with app_tree.UnlessGone(), app_tree.entry(root, path) as place:
        return place.lstat()
    return None


def shipped(layer: Layer, path: str) -> tuple[Path, os.stat_result] | None:
    """Return the image's layer that has a path, and its status there. A device marks a deleted file."""
    for root in map(Path, layer.image):
        if (status := status_in(root, path)) is not None:
            return None if stat.S_ISCHR(status.st_mode) else (root, status)
    return None


def is_linked(root: Path, path: str, entry: tree.Entry) -> bool:
    """Return whether an entry of a layer stands for the linked file of its path."""
    if stat.S_ISLNK(entry.mode):
        with app_tree.UnlessGone(), app_tree.entry(root, path) as place:
            return str(place.readlink()) == link_target(path)
    return False


def links_in(layer: Layer) -> Iterator[tuple[str, str]]:
    """Yield each link into the volume for linked files, and the path of its target in that volume."""
    for path, entry in tree.walk(str(layer.upper)):
        if stat.S_ISLNK(entry.mode):
            with app_tree.UnlessGone(), app_tree.entry(layer.upper, path) as place:
                if (target := str(place.readlink())).startswith(link_target("")) and "/../" not in f"{target}/":
                    yield path, target.removeprefix(link_target(""))


def find(layer: Layer) -> LayerData:
    """Look at a layer, whose container may be running."""
    if not layer.upper.exists():
        return LayerData({}, [])
    starts = container_starts.load(Path(layer.work))
    files = [(path, entry) for path, entry in tree.walk(str(layer.upper)) if entry.is_file]
    data = sorted(path for path, entry in files if _is_data(layer, starts, path, entry))
    if not data:
        return LayerData({}, [])
    taken = _taken_folders(layer, {str(folder) for path in data for folder in PurePosixPath(path).parents[:-1]})
    folders: dict[str, list[str]] = {}
    for path in data:
        folders.setdefault(_own_folder(layer, path, taken), []).append(path)
    linked = folders.pop("", [])
    if len(folders) > FOLDERS_MAX:
        return LayerData({}, data)
    outermost = {folder: paths for folder, paths in folders.items() if not is_below(folder, folders.keys() - {folder})}
    return LayerData(outermost, [path for path in linked if not is_below(path, folders)])


def _is_data(layer: Layer, starts: container_starts.Starts, path: str, entry: tree.Entry) -> bool:
    if is_below(path, layer.mounted) or _SYSTEM.match(path) or is_disposable(path):
        return False
    if file_kinds.is_placeholder(path) or file_kinds.database_of(path) != path:
        return False
    if _is_database(layer, path, entry):
        return not _is_unchanged(layer, path)
    is_upload = file_kinds.is_among_uploads(_own_part(layer, path))
    if starts.has_written(entry.mtime_ns, entry.ctime_ns) and not (is_upload and starts.are_guessed):
        return False
    is_apps = is_below(path, [layer.workdir]) if layer.workdir else "/" not in path
    is_hidden = "/." in f"/{path}"
    if file_kinds.holds_records(path) and (is_upload or (is_apps and not is_hidden)):
        return not _is_unchanged(layer, path)
    return is_upload and shipped(layer, path) is None


def _own_part(layer: Layer, path: str) -> str:
    """Return a path from the working or the home directory on, whose own names say nothing about a file."""
    if layer.workdir and is_below(path, [layer.workdir]):
        return path.removeprefix(f"{layer.workdir}/")
    return re.sub(r"^home/[^/]+/", "", path)


def _is_database(layer: Layer, path: str, entry: tree.Entry) -> bool:
    if file_kinds.is_database(path.removesuffix(".wal")):  # DuckDB's log
        return True
    if not entry.size or entry.size % 512:
        return False
    return app_tree.read_head(layer.upper, path, len(file_kinds.SQLITE_HEADER)) == file_kinds.SQLITE_HEADER


def _is_unchanged(layer: Layer, path: str) -> bool:
    """Return whether a file equals the image's. Merely opening it for writing, or `chown`, copies it to the layer."""
    return equals_shipped(layer, path, layer.upper, path)


def equals_shipped(layer: Layer, path: str, root: Path, copy: str) -> bool:
    """Return whether a file below `root` has the content that the image has at a path, and no write-ahead log."""
    original, log = shipped(layer, path), status_in(root, f"{copy}-wal")
    if original is None or not stat.S_ISREG(original[1].st_mode) or (log is not None and log.st_size):
        return False
    with app_tree.UnlessGone(), app_tree.entry(root, copy) as place:
        descriptor = os.open(place, os.O_PATH | os.O_NOFOLLOW)
        try:
            filecmp.clear_cache()
            return filecmp.cmp(original[0] / path, f"/proc/self/fd/{descriptor}", shallow=False)
        finally:
            os.close(descriptor)
    return True


def _taken_folders(layer: Layer, folders: Collection[str]) -> set[str]:
    """Return those of the folders that cannot be a volume, because it would hide files of this or a later image."""
    inner = [layer.workdir, *layer.mounted, *(path for path, _ in links_in(layer))]
    around = {str(folder) for path in inner for folder in PurePosixPath(path).parents} | {layer.workdir}
    taken = {each for each in folders if each in around or _STANDARD_FOLDER.fullmatch(each)}
    for folder in set(folders) - taken:
        if any(_has_files(Path(root), folder) for root in layer.image):
            taken.add(folder)
    return taken


def _has_files(root: Path, folder: str) -> bool:
    with app_tree.UnlessGone(), app_tree.directory(root, folder) as place:
        for path, entry in tree.walk(f"{place}/."):
            if not entry.is_directory and not stat.S_ISCHR(entry.mode) and not file_kinds.is_placeholder(path):
                return True
    return False


def _own_folder(layer: Layer, path: str, taken: Collection[str]) -> str:
    """Return the folder that becomes a file's volume, or "" if the file must be linked."""
    for folder in map(str, reversed(PurePosixPath(path).parents[:-1])):
        if folder in taken or not _PLAIN_PATH.fullmatch(folder):
            continue
        own, name = _own_part(layer, folder), folder.rpartition("/")[2]
        if file_kinds.is_among_uploads(f"{name}/"):
            return folder
        # A later image may have static/, and uploads/2027/ will not be the last of its kind.
        if not file_kinds.asset_root(f"{own}/") and not name.isdigit() and not file_kinds.is_among_uploads(own):
            return folder
    return ""


def main(layer: str) -> None:
    found = find(Layer(*json.loads(layer)))
    linked = sorted(found.linked, key=lambda path: not file_kinds.is_database(path))
    in_folders = [path for paths in found.folders.values() for path in paths]
    finding = Finding(sorted(found.folders), in_folders[:NAMES_MAX], len(in_folders), linked[:NAMES_MAX], len(linked))
    os.write(1, json.dumps(finding).encode())
