"""Recognizes a backup destination that would be lost together with a node's data. It blocks."""

from __future__ import annotations

import os
from pathlib import Path

from daemon.config.data_record import MARKER
from daemon.config.home import DATA_FOLDERS, Home
from mesh.errors import RefusedError
from mesh.security.identity import KEY_FILE


def node_folder_around(destination: Path, home: Path) -> str:
    """Name the state or data directory of any node of this machine that holds a path, or return "".

    The files in a directory identify it, so a symbolic link or a second mount does not hide it.
    """
    real = Path(os.path.realpath(destination))
    linked = [Path(os.path.realpath(home / name)) for name in DATA_FOLDERS]  # the owner may have moved them
    found = ""
    for folder in (real, *real.parents):
        if os.path.lexists(Home(folder).identity / KEY_FILE):
            return f"the state directory {folder}"
        if os.path.lexists(folder / MARKER):
            return f"the data directory {folder}"
        if folder in linked:
            found = f"the node's data folder {folder}"
    return found


def refuse_node_folder(destination: Path, home: Path, shown: str = "") -> None:
    if around := node_folder_around(destination, home):
        raise RefusedError(
            f"cannot back up to {shown or destination}",
            why=f"it is in {around}, so the backups would be lost with the node's data",
            hint="choose a folder on another disk, or an S3 bucket",
            code="backup.own-folder",
        )
