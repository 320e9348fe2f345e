"""Checks, locks and links a node's data directory. The caller holds the state directory's lock. It blocks."""

from __future__ import annotations

import fcntl
import os
import secrets
import shlex
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from consensus.log.disk import NoSpace
from daemon.cluster.origin import file_identity
from daemon.config.data_record import (
    INCOMING,
    MARKER,
    MOVED,
    Directory,
    Marker,
    Phase,
    Record,
    read_marker,
    read_record,
    write_marker,
    write_record,
)
from daemon.config.home import DATA_FOLDERS, Home, sync_folder
from mesh.errors import RefusedError

FOREIGN, STALE = "disk.foreign", "disk.stale"


def why_absent(directory: Path, opened: os.stat_result | None = None) -> str:
    """Say why a data directory cannot be used until its disk is mounted or repaired, or return "".

    Args:
        opened: Its status when the node began to use it.
    """
    try:
        (directory / MARKER).read_bytes()
        if opened is not None and not os.path.samestat(opened, directory.stat()):
            return f"{directory} was replaced"
        if os.statvfs(directory).f_flag & os.ST_RDONLY:
            return f"the disk of {directory} is read-only"
    except FileNotFoundError, NotADirectoryError:
        return f"the node's data is not in {directory}"
    except OSError as error:
        return f"cannot read {directory}: {error.strerror}"
    return ""


def checked_marker(home: Home, current: Directory) -> Marker:
    """Return the marker. Raise RefusedError unless the directory is the node's own, as the node has left it."""
    path = Path(current.path)
    if (why := why_absent(path)) or (marker := read_marker(path)) is None:
        raise RefusedError("the data disk is not available", why=why, hint="mount it", code="disk.absent")
    what = f"cannot use the data in {current.path}"
    if marker.id != current.id:
        why = f"it belongs to another node or to an earlier move (its state directory was {marker.home})"
        raise RefusedError(what, why=why, hint="mount this node's data disk there", code=FOREIGN)
    if current.matches(marker):
        own_home, own_data = _identities(home, path).split()
        if not marker.in_use.startswith(f"{own_home} ") or marker.in_use.endswith(f" {own_data}"):
            return marker
        why = "it is a copy that was made while the node was running"
    elif marker.generation < current.generation:
        why = "it is an older copy of this node's data"
    else:
        why = f"another copy of this state directory has used it since (in {marker.home})"
    command = shlex.join(["freecloud", "disk", "move", current.path, "--accept"])
    hint = f"use the two directories that belong together; if one is lost, accept the loss of writes with `{command}`"
    raise RefusedError(what, why=why, hint=hint, code=STALE)


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Keep a copy of the state directory from using the same data. The open descriptor also keeps the disk mounted."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            hint = "a copy of a state directory needs its own copy of the data directory; name it with --data-dir"
            raise RefusedError(f"another node is using {directory}", hint=hint, code="disk.in-use") from error
        yield
    finally:
        os.close(descriptor)


@contextmanager
def data_in_use(home: Home) -> Iterator[None]:
    """Provide the data folders at their paths in the state directory, after completing an interrupted switch.

    Raises:
        RefusedError: The data directory is absent, incomplete, in use or not the node's.
    """
    record = read_record(home)
    if record.current is None:
        if home.data_record.exists():
            _link_folders(home, record)
        yield
        return
    path = Path(record.current.path)
    checked_marker(home, record.current)
    with locked(path):
        checked_marker(home, record.current)  # another node may have used it until now
        if missing := [name for name in DATA_FOLDERS if not (path / name).is_dir()]:
            hint = "restore it; if its data is lost, create an empty folder there"
            raise RefusedError(f"{path / missing[0]} is missing", hint=hint, code="disk.incomplete")
        _link_folders(home, record)
        _renew_stamp(home, record.current.id, in_use=_identities(home, path))
        try:
            yield
        finally:
            if not why_absent(path):
                _renew_stamp(home, record.current.id, in_use="")


def _identities(home: Home, directory: Path) -> str:
    """Return a word for each of the two directories. A copy of a directory has another."""
    found = (file_identity(path.resolve()) for path in (home.identity, directory / DATA_FOLDERS[0]))
    return " ".join(each.hex() if isinstance(each, bytes) else str(each) for each in found)


def _renew_stamp(home: Home, directory_id: str, *, in_use: str) -> None:
    """Give the record and the marker a new stamp. They match after every step, so a full disk only skips the rest."""
    record = read_record(home)
    if record.current is None or record.current.id != directory_id:
        return  # the data has moved
    path = Path(record.current.path)
    if (marker := read_marker(path)) is None or not record.current.matches(marker):
        return  # another disk is mounted there by now
    generation, token = marker.generation, secrets.token_hex(8)
    with suppress(NoSpace):
        write_record(home, replace(record, current=Directory(str(path), directory_id, generation, marker.token, token)))
        write_marker(path, Marker(directory_id, str(home.root), generation + 1, token, in_use))
        write_record(home, replace(record, current=Directory(str(path), directory_id, generation + 1, token)))


def _link_folders(home: Home, record: Record) -> None:
    """Make the data folders of the state directory lead to the current copy. It can be repeated after a crash."""
    is_switching = record.phase is Phase.SWITCHING
    for name in DATA_FOLDERS:
        place = home.root / name
        if record.current is not None:
            if is_switching and place.is_dir() and not place.is_symlink():
                (home.root / MOVED).mkdir(mode=0o700, exist_ok=True)
                place.rename(home.root / MOVED / name)
            _link(place, Path(record.current.path, name))
        elif is_switching and (home.root / INCOMING / name).exists():
            place.unlink(missing_ok=True)
            (home.root / INCOMING / name).rename(place)
        else:
            make_data_folder(place)
    sync_folder(home.root)
    if is_switching:
        write_record(home, replace(record, phase=Phase.DELETING))


def make_data_folder(place: Path) -> None:
    """Create a data folder if it is missing. The users of apps and PostgreSQL must be able to pass through."""
    if not place.exists():
        place.mkdir()
        place.chmod(0o700 if place.name == "chunks" else 0o711)


def _link(place: Path, folder: Path) -> None:
    if place.is_symlink() and place.readlink() == folder:
        return
    if place.exists() and not place.is_symlink():
        hint = "move it out of the state directory; the node then creates the link again"
        raise RefusedError(f"{place} must be a link to {folder}", hint=hint, code=FOREIGN)
    fresh = place.with_suffix(".new")
    fresh.unlink(missing_ok=True)
    fresh.symlink_to(folder)
    fresh.rename(place)


def adopt(home: Home, path: Path, *, accepts_loss: bool = False) -> bool:
    """If the node's data is at this path already, as after a restore or a new mount point, use it there.

    Args:
        accepts_loss: Use it even if it is from another time than the state directory.

    Returns:
        Whether the node's data is there.
    """
    record = read_record(home)
    if record.current is None or why_absent(path):
        return False
    if (marker := read_marker(path)) is None or marker.id != record.current.id:
        return False
    with locked(path):
        if accepts_loss:
            write_marker(path, replace(marker, in_use=""))
        else:
            checked_marker(home, replace(record.current, path=str(path)))
        write_record(home, replace(record, current=Directory(str(path), marker.id, marker.generation, marker.token)))
    return True
