"""The folders of one app's volumes on this node. Everything that touches the disk blocks.

volumes/APP/
    NAME.ID/                a volume's content, owned by the app's user
    containers/NAME.ID/     the same for a container, with the owners and modes that it has chosen
    .state/NAME.ID/         its mirror for snapshots
    .state/NAME.ID.from     the snapshot or the archive that an operation has filled it from
    .state/NAME.ID.pending  exists while a container's volume is empty, or has files from elsewhere
    .runs/RUN               a record of each process tree that uses the volumes
    .writer, .writer-OTHER  locked by the supervisor process of the app's replica, or of another app's
    .fence                  the Raft index that the node must have applied before the app may start
    .jobs/                  scratch space for restic and the worker that runs it
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path

from consensus.ledger.features.volumes import ID, NAME
from mesh.dataclass import dataclass
from scheduler.agent.closed_folders import remove_tree

ASK_LEADER = 1 << 62
"""A fence that no copy of the cluster state reaches, so that only a linearizable read passes it."""


@dataclass(frozen=True, slots=True)
class Pending:
    """Says that the next app to mount a container's volume may fill it from its image, or be given its files."""

    is_foreign: bool = False  # its files come from an archive or a process app
    apps: tuple[str, ...] = ()  # those that have mounted it already


@dataclass(frozen=True, slots=True)
class AppFolders:
    """The paths of one app's volumes under the node's `volumes/` directory."""

    root: Path
    app: str

    @property
    def path(self) -> Path:
        return self.root / self.app

    @property
    def runs(self) -> Path:
        return self.path / ".runs"

    @property
    def stores(self) -> Path:
        return self.path / "stores"

    @property
    def mount_point(self) -> Path:
        return self.path / "replicated"

    @property
    def owned(self) -> Path:
        return self.path / "containers"

    def writer(self, app: str) -> Path:
        return self.path / (".writer" if app == self.app else f".writer-{app}")

    @property
    def jobs(self) -> Path:
        return self.path / ".jobs"

    def content(self, name: str, folder: str) -> Path:
        return (self.owned if self.has_owners(name, folder) else self.path) / f"{name}.{folder}"

    def has_owners(self, name: str, folder: str) -> bool:
        """Return whether a folder is a container's."""
        return os.path.lexists(self.owned / f"{name}.{folder}")

    def staging(self, name: str, folder: str) -> Path:
        return self.owned / f".{name}.{folder}"

    def state(self, name: str, folder: str) -> Path:
        return self.path / ".state" / f"{name}.{folder}"

    def prepare(self) -> None:
        """Create the directories. The app's user may pass through them, but not list them."""
        for path in (self.root, self.path, self.path / ".state", self.jobs):
            if not path.is_dir():
                path.mkdir(mode=0o700, exist_ok=True)
                path.chmod(0o711)
                sync_path(path.parent)
        self.runs.mkdir(mode=0o700, exist_ok=True)

    def prepare_stores(self) -> None:
        """Create the directory for the stores of replicated volumes, and the folder at which a primary mounts."""
        self.prepare()
        self.stores.mkdir(mode=0o700, exist_ok=True)
        self.mount_point.mkdir(mode=0o500, exist_ok=True)
        sync_path(self.path)

    def prepare_owned(self, root_id: int | None) -> Path:
        """Create the directory for containers' folders. It is closed to other users, because those may be open."""
        self.owned.mkdir(mode=0o700, exist_ok=True)
        if root_id is not None and self.owned.lstat().st_uid != root_id:
            os.chown(self.owned, root_id, root_id)
            sync_path(self.owned)
        sync_path(self.path)
        return self.owned

    def contents(self) -> list[tuple[str, str]]:
        """Return the volume name and the id of each folder that exists."""
        paths = (*self.path.glob("*.*"), *self.owned.glob("*.*"))
        names = (path.name for path in paths if re.fullmatch(rf"{NAME}\.{ID}", path.name))
        return [(name.partition(".")[0], name.partition(".")[2]) for name in sorted(names)]

    def fence(self) -> int:
        try:
            return int(self.read_note(".fence") or 0)
        except ValueError:
            return ASK_LEADER

    def set_fence(self, index: int) -> None:
        self.write_note(".fence", str(index))

    def filled_from(self, name: str, folder: str) -> str:
        """Return what a folder was completely filled from, or ""."""
        return self.read_note(f".state/{name}.{folder}.from") if self.content(name, folder).is_dir() else ""

    def set_filled_from(self, name: str, folder: str, source: str) -> None:
        sync_path(self.path)
        self.write_note(f".state/{name}.{folder}.from", source)

    def forget_filling(self, name: str, folder: str) -> None:
        (self.path / f".state/{name}.{folder}.from").unlink(missing_ok=True)

    def pending(self, name: str, folder: str) -> Pending | None:
        words = self.read_note(f".state/{name}.{folder}.pending").split()
        return Pending(words[0] == "foreign", tuple(words[1:])) if words else None

    def set_pending(self, name: str, folder: str, pending: Pending | None) -> None:
        note = f".state/{name}.{folder}.pending"
        if pending is not None:
            self.write_note(note, " ".join(("foreign" if pending.is_foreign else "empty", *pending.apps)))
            return
        with suppress(FileNotFoundError):
            (self.path / note).unlink()
            sync_path(self.path / ".state")

    def read_note(self, name: str) -> str:
        try:
            return (self.path / name).read_text(errors="replace")
        except FileNotFoundError:
            return ""

    def write_note(self, name: str, text: str) -> None:
        """Replace a small file durably."""
        self.prepare()
        path = self.path / name
        fresh = path.with_name(f"{path.name}.new")
        fresh.touch(mode=0o600)
        fresh.write_text(text)
        sync_path(fresh)
        fresh.rename(path)
        sync_path(path.parent)

    def delete_if_unused(self) -> None:
        """Delete the app's directory, unless it holds anything but this module's own files."""
        with suppress(FileNotFoundError):
            kept = (path for path in self.path.iterdir() if not path.name.startswith("."))
            if all(path in (self.owned, self.stores, self.mount_point) and not any(path.iterdir()) for path in kept):
                remove_tree(self.path)


def apps_in(root: Path) -> list[str]:
    return sorted(path.name for path in root.glob("*") if re.fullmatch(NAME, path.name) and path.is_dir())


def sync_path(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
