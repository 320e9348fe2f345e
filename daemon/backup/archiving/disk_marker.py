"""An empty marker file in the destination folder of scheduled backups, to detect a missing or different disk.

Device numbers and file system ids can change with a reboot or a new mount, but a file stays with its disk.
"""

from __future__ import annotations

import os
import re
import secrets
from contextlib import suppress
from pathlib import Path

from daemon.backup.archiving import catalog
from daemon.backup.archiving.locations import Folder
from mesh.errors import FailedError

PREFIX = ".freecloud-disk-"
_NAME = re.compile(rf"{re.escape(PREFIX)}[0-9a-f]{{16}}")


def mark(folder: Folder) -> str:
    """Return the name of the folder's marker, which is created if there is none."""
    if found := sorted(filter(_NAME.fullmatch, folder.files())):
        return found[0]
    name = PREFIX + secrets.token_hex(8)
    with folder.at(name).create():
        return name


def check(folder: Folder, marker: str) -> None:
    if marker not in folder.files():
        raise _other_disk(folder, f"it lacks the file {marker}")


def require(folder: Folder, marker: str) -> None:
    """Raise unless the folder has this marker, and keep the marker safe from scripts that delete old files."""
    check(folder, marker)
    with suppress(OSError):  # some file systems cannot set times
        os.utime(folder.path / marker)


def adopt(folder: Folder, mesh_id: str, home: Path, *, has_run: bool) -> str:
    """Mark the folder of a schedule that was set without a marker, unless it looks like a bare mount point."""
    has_archives = any(each.is_scheduled_by(mesh_id) for each in catalog.archives(folder.files()))
    is_own_disk = folder.path.stat().st_dev in (Path("/").stat().st_dev, home.stat().st_dev)
    if has_run and is_own_disk and not has_archives:
        raise _other_disk(folder, "it is on the node's own disk, and has none of the earlier archives")
    return mark(folder)


def _other_disk(folder: Folder, why: str) -> FailedError:
    hint = "mount that disk, or accept this one with `freecloud backup schedule set`"
    return FailedError(f"{folder.name} is not on the disk that the schedule was set for", why=why, hint=hint)
