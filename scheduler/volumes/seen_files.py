"""Looks at one folder in a container's writable layer or in its volume, or deletes it from the layer. It blocks.

It runs as a child process with access to the files of the containers' users; see `ContainerHost.run_module`.
"""

from __future__ import annotations

import json
import os
import stat
from collections.abc import Collection, Sequence
from enum import Enum
from pathlib import Path

from scheduler.agent.kept.layers import RUNTIME_FILES, is_disposable
from scheduler.volumes.layer_data import is_linked
from scheduler.volumes.tools.worker import tree

LINKS_MAX = 40


class Written(Enum):
    """The changes that a container has made in a folder."""

    NOTHING = "nothing"
    CHANGES = "changes"  # only caches, logs, temporary files, links and deletions
    DATA = "data"


def resolve(layers: Sequence[Path], path: str) -> str | None:
    """Follow a path through an overlay's layers, the top one first, so that no link leads out of them.

    Returns:
        The path without links and without its leading slash, or None unless the top layer has that folder.
    """
    parts, holders = list[str](), [list(layers)]  # for each level, the layers that have it as a folder
    waiting, links = path.split("/")[::-1], 0
    while waiting and links <= LINKS_MAX:
        name = waiting.pop()
        if name == ".." and parts:
            del parts[-1], holders[-1]
        if name in ("", ".", ".."):
            continue
        inner = "/".join((*parts, name))
        present = [layer for layer in holders[-1] if os.path.lexists(layer / inner)]
        if present and (present[0] / inner).is_symlink():
            target = str((present[0] / inner).readlink())
            if target.startswith("/"):
                del parts[:], holders[1:]
            waiting += target.split("/")[::-1]
            links += 1
        else:
            parts.append(name)
            holders.append(_folders(present, inner))
    is_found = parts and links <= LINKS_MAX and layers[0] in holders[-1]
    return "/".join(parts) if is_found else None


def _folders(layers: Sequence[Path], path: str) -> list[Path]:
    """Return the layers that make up a folder. Anything else at its path hides those below."""
    found = []
    for layer in layers:
        if not stat.S_ISDIR((layer / path).lstat().st_mode):
            break
        found.append(layer)
    return found


def look(layer: Path, folder: str, mount_points: Collection[str]) -> Written:
    found = Written.NOTHING
    for name, entry in tree.walk(str(layer / folder)):
        path = f"{folder}/{name}"
        is_mount_point = (f"/{path}" in mount_points or path in RUNTIME_FILES) and not entry.size
        if entry.is_directory or is_mount_point:
            continue
        if (entry.is_file and not is_disposable(path)) or is_linked(layer, path, entry):
            return Written.DATA
        found = Written.CHANGES
    return found


def main(task: str, path: str, mount_points: str, *roots: str) -> None:
    layers = [Path(each) for each in roots]
    folder = resolve(layers, path)
    if task == "look":
        written = Written.NOTHING if folder is None else look(layers[0], folder, json.loads(mount_points))
        os.write(1, written.value.encode())
    elif folder is not None:
        tree.remove(str(layers[0] / folder))
