"""Keeps the data of a node that returns to a mesh of two after the other node has taken over, and finds it later.

Its Raft state moves to lost+found. That state names chunks and sources which the mesh does not know, and which garbage
collection would delete, so the folder gets these too. PostgreSQL, volumes and SQL shards are set aside in their places.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from daemon.cluster.membership import load_mesh_file
from daemon.config.home import Home
from storage.chunks.chunk_store import INDEX, PACKED

SUFFIX = ".set-aside"
"""Ends the names of these folders in lost+found."""

SET_ASIDE = "set-aside"
"""The condition in the gossip record of a node that has such a folder."""


def is_one_of_two(home: Home) -> bool:
    """Check whether the mesh had two always-on nodes when this node last knew it, including this one."""
    known = load_mesh_file(home)
    names = [] if known is None else [each.name for each in known.members if each.is_always_on]
    return known is not None and len(names) == 2 and known.name in names


def keep_content(home: Home, name: str) -> None:
    """Give the folder `name` in lost+found this node's chunks and sources. No node may be running. Blocks."""
    folder = home.lost_and_found / name
    folder.mkdir(mode=0o700, parents=True)
    for source in (home.chunks.resolve(), home.bundles.resolve()):
        is_on_data_disk = source.parent != home.root.resolve()  # hard links cannot leave that disk
        target = (source.parent / name if is_on_data_disk else folder) / source.name
        target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            _duplicate(source, target)
        except OSError:  # no room, or no hard links; the node fetches from its peer what it needs
            shutil.rmtree(target, ignore_errors=True)
            source.rename(target)
            source.mkdir(mode=0o700)
        if is_on_data_disk:
            (folder / source.name).symlink_to(target)
    os.sync()


def _duplicate(source: Path, target: Path) -> None:
    """Link the files that never change, and copy the segments of small chunks. The store rebuilds its index."""
    target.mkdir(mode=0o700)
    for path in source.iterdir():
        if path.name == PACKED:
            shutil.copytree(path, target / path.name)
        elif path.is_file():
            (target / path.name).hardlink_to(path)
        elif path.name != INDEX:
            _duplicate(path, target / path.name)


def on_data_disk(folder: Path) -> list[Path]:
    """List the parts of a set-aside folder that are on a data disk, where a later move leaves them."""
    return sorted({path.readlink().parent for path in folder.iterdir() if path.is_symlink()})


def set_aside_folders(home: Home) -> list[Path]:
    """List these folders, oldest first. One without a Raft log is from an attempt that a crash has cut short."""
    return sorted(log.parent for log in home.lost_and_found.glob(f"*{SUFFIX}/{home.log.name}"))
