"""The blocking steps on the folders of volumes that `calls.py` runs most often. They import little."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path, PurePosixPath

from mesh import file_checks
from mesh.errors import FailedError
from mesh.loop.linux_calls import sync_file_system
from scheduler.agent import app_tree
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.file_kinds import JOURNALS, SQLITE_HEADER, database_of
from scheduler.volumes.folders import SPENT_PREFIX, STORED_PREFIX, Place, sync_path

SQLITE_SUFFIXES = (".db", ".db3", ".s3db", ".sqlite", ".sqlite3")


def missing_folder(app: str, name: str) -> FailedError:
    hint = f"put it back, or see `freecloud volumes snapshots {app}`"
    return FailedError(f"the folder of volume {name} is missing", hint=hint, code="volume.missing")


def existing(places: Sequence[Place]) -> list[Place]:
    return [place for place in places if place.exists()]


def require(places: Sequence[Place]) -> None:
    for place in places:
        if not place.exists():
            raise missing_folder(place.folders.app, place.name)


def unprepared(places: Sequence[Place], app: str, *, is_container: bool) -> list[Place]:
    """Return the folders that must be converted or seeded before this app uses them. All must exist."""
    require(places)
    return [place for place in places if place.needs_preparing(app, is_container=is_container)]


def follow_file_name(path: str, content: Path) -> None:
    """Rename the one file of a `file` volume, with its journals, if the volume's path now ends in another name."""
    wanted, names = PurePosixPath(path).name, [each.name for each in content.iterdir()]
    files = {database_of(name) for name in names if ".conflict-" not in name} - {wanted}
    if wanted in names or len(files) != 1:
        return
    old = files.pop()
    if (content / old).is_file():
        for suffix in (*JOURNALS, ""):  # the file comes last, so that the next start completes an interrupted change
            if old + suffix in names:
                (content / (old + suffix)).rename(content / (wanted + suffix))
        sync_file_system(content)


def holds_sqlite(path: str, content: Path) -> bool:
    """Return whether the file of a `file` volume is a SQLite database. Until it has content, its name decides."""
    head = app_tree.read_head(content, PurePosixPath(path).name, len(SQLITE_HEADER))
    return head == SQLITE_HEADER if head else path.lower().endswith(SQLITE_SUFFIXES)


def stored_folders(mount_point: Path) -> list[str]:
    return [each.name for each in mount_point.iterdir() if each.name.startswith((STORED_PREFIX, SPENT_PREFIX))]


def delete_spent(mount_point: Path, names: Collection[str]) -> None:
    for name in names:
        remove_tree(mount_point / name)


def delete_in_store(place: Place) -> None:
    """Delete a folder with its notes, and return when the standbys have that too."""
    for path in (place.folders.staging(place.name, place.folder), place.content):
        remove_tree(path)
        if file_checks.exists(path):
            raise FailedError(f"cannot delete {path}")
    place.set_pending(None)
    sync_path(place.folders.mount_point)
