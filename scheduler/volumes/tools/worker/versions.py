"""Keeps the versions of one file in a container's volume. The worker is root of the containers' user namespace.

NAME.DIGEST   the container's copy of the shipped file that has this digest
.current      the name of the copy that was last in use
"""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
from pathlib import Path
from typing import Any

from scheduler.volumes.tools.worker.owners import user_in
from scheduler.volumes.tools.worker.protocol import USAGE, WorkerError, quoted
from scheduler.volumes.tools.worker.settling import sync_file_system

CURRENT, UNFINISHED = ".current", ".new"
NAME_BYTES_MAX = 200
DIGEST_CHARACTERS = 16


def choose(request: dict[str, Any]) -> tuple[str, str]:
    """Provide the copy for a shipped file. Return its name, and that of a changed copy that it replaces, or ""."""
    folder, shipped = Path(request["folder"]), Path(request["shipped"])
    if not shipped.is_file():
        raise WorkerError("`files` has a folder at its path", hint="mount the volume elsewhere", kind=USAGE)
    stem = os.fsencode(Path(request["path"]).name)[:NAME_BYTES_MAX].decode(errors="ignore")
    digest = _digest(shipped)
    copy = folder / f"{stem}.{digest}"
    if not os.path.lexists(copy):
        _create(copy, shipped, user_in(request["image"], request["user"]))
    if not _is_file(copy):
        raise WorkerError(f"{quoted(copy.name)} is not a regular file", hint="import the volume again", kind=USAGE)
    if request["is_mounted"]:  # another run may still change its copy
        return copy.name, ""
    previous = _swap_current(folder, copy.name)
    replaced = ""
    for other in list(folder.iterdir()):
        if other == copy or other.name.rpartition(".")[0] != stem or not _is_file(other):
            continue
        found = _digest(other)
        if other.name == f"{stem}.{found}":
            other.unlink()
        elif other.name == previous and found != digest:
            replaced = other.name
    return copy.name, replaced


def _digest(path: Path) -> str:
    """Hash a file's content and its execute bit. This is a stored format."""
    with path.open("rb") as file:
        hashed = hashlib.sha256()
        while block := file.read(1 << 20):
            hashed.update(block)
        hashed.update(b"x" if os.fstat(file.fileno()).st_mode & stat.S_IXUSR else b"-")
    return hashed.hexdigest()[:DIGEST_CHARACTERS]


def _is_file(path: Path) -> bool:
    return os.path.lexists(path) and stat.S_ISREG(path.lstat().st_mode)


def _create(copy: Path, shipped: Path, owner: tuple[int, int]) -> None:
    unfinished = copy.with_name(UNFINISHED)
    unfinished.unlink(missing_ok=True)
    with shipped.open("rb") as source, unfinished.open("xb") as target:
        shutil.copyfileobj(source, target)
        target.flush()
        os.fchown(target.fileno(), *owner)
        os.fchmod(target.fileno(), stat.S_IMODE(shipped.stat().st_mode))
        os.fsync(target.fileno())
    unfinished.rename(copy)
    sync_file_system(str(copy.parent))


def _swap_current(folder: Path, name: str) -> str:
    """Record the copy that is in use, and return the one before."""
    record, previous = folder / CURRENT, ""
    if _is_file(record):
        with record.open("rb") as file:
            previous = os.fsdecode(file.read(2 * NAME_BYTES_MAX))
    if previous != name:
        record.unlink(missing_ok=True)
        with record.open("xb") as file:
            file.write(os.fsencode(name))
    return previous
