"""Finds the data in a container's writable layer, and removes the rest. It blocks.

It runs as a child process with access to the files of the containers' users; see `ContainerHost.run_module`.
"""

from __future__ import annotations

import json
import os
import re
import stat
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from scheduler.agent import file_kinds
from scheduler.volumes.tools.worker import tree

SYSTEM_SCRATCH = (
    "dev/",
    "proc/",
    "sys/",
    "var/lock/",
    "var/lib/apt/lists/",
    "var/lib/nginx/",
    "var/lib/systemd/",
    "usr/local/nginx/client_body_temp/",
)
RUNTIME_FILES = ("etc/hosts", "etc/hostname", "etc/resolv.conf", "etc/mtab")
"""The container's runtime creates these if the image lacks them."""

_PLAIN_LOG = re.compile(r"(?!.*(wal|journal|redo))\D*\.log([.-][\d._-]+(\.gz)?)?|nohup\.out", re.IGNORECASE)
"""A database's write-ahead log usually has a number in its name, such as LevelDB's 000003.log."""


def is_disposable(path: str) -> bool:
    """Return whether a file of a container, named without its leading slash, is a cache, a log or a temporary file."""
    return path in RUNTIME_FILES or path.startswith(SYSTEM_SCRATCH) or file_kinds.is_disposable(path)


def with_neighbours(changes: Collection[str], written: Iterable[str]) -> set[str]:
    """Add the other written files in the changes' folders, apart from plain logs. A database may need them."""
    folders = {path.rpartition("/")[0] for path in changes} - {""}
    kept = set(changes)
    for path in written:
        folder, _, name = path.rpartition("/")
        if folder in folders and not _PLAIN_LOG.fullmatch(name):
            kept.add(path)
    return kept


def _written(upper: Path, mount_points: Collection[str]) -> Iterator[tuple[str, tree.Entry]]:
    """Yield the files and links of a layer. Its whiteouts, which hide deleted files of the image, are devices."""
    for path, entry in tree.walk(str(upper)):
        is_mount_point = f"/{path}" in mount_points and not entry.size
        if (entry.is_file or stat.S_ISLNK(entry.mode)) and not is_mount_point:
            yield path, entry


def _data(upper: Path, mount_points: Collection[str]) -> Iterator[str]:
    return (path for path, entry in _written(upper, mount_points) if entry.is_file and not is_disposable(path))


def _worth_keeping(upper: Path, mount_points: Collection[str]) -> set[str]:
    if not (data := list(_data(upper, mount_points))):
        return set()
    written = [path for path, _ in _written(upper, mount_points) if path not in RUNTIME_FILES]
    return with_neighbours([*data, *(path for path in written if not is_disposable(path))], written)


def holds_data(upper: Path, mount_points: Collection[str]) -> bool:
    """Look at a layer, whose container may be running."""
    return next(_data(upper, mount_points), None) is not None


def clean(upper: Path, mount_points: Collection[str]) -> None:
    """Delete the caches, logs and temporary files of a stopped container. Its folders and whiteouts stay."""
    kept = _worth_keeping(upper, mount_points)
    for path, entry in list(_written(upper, mount_points)):
        if entry.is_file and path not in kept:
            (upper / path).unlink()


def extract(upper: Path, mount_points: Collection[str], into: Path) -> None:
    """Reduce a stopped container's layer to what is worth keeping, and rename it, unless nothing is."""
    if not (kept := _worth_keeping(upper, mount_points)):
        return
    for path, entry in reversed(list(tree.walk(str(upper)))):
        if path in kept:
            kept.add(path.rpartition("/")[0])
        elif entry.is_directory:
            (upper / path).rmdir()
        else:
            (upper / path).unlink()
    work = upper.parent.stat()
    os.chown(upper, work.st_uid, work.st_gid)  # a daemon that is not root can then move it
    upper.chmod(0o755)
    upper.rename(into)


def main(task: str, upper: str, mount_points: str, into: str) -> None:
    layer, targets = Path(upper), json.loads(mount_points)
    if task == "extract":
        extract(layer, targets, Path(into))
    elif task == "clean":
        clean(layer, targets)
    elif holds_data(layer, targets):
        os.write(1, b"data")
