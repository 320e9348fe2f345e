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
    .linked                 the id of the last conversion whose store was completed
    .jobs/                  scratch space for restic and the worker that runs it
    stores/MEMBER/          a store of the replicated volumes
    replicated/             empty; in the primary's mount namespace it is that store, with these entries:
        NAME.ID/            a volume's content
        .NAME.ID.pending    as above, and the same after a failover
        .work.ID/           the folder of a run; see `scheduler.volumes.stored_folder`
        .spent.ID/          the same after it was collected, until it is deleted

Paths in `replicated/` must be used only through `scheduler.volumes.calls`, or by a launch that joins the mount.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from mesh import file_checks
from mesh.dataclass import dataclass
from scheduler.agent.closed_folders import remove_tree
from scheduler.runtimes.private_mount import PrivateMount

MOUNT_POINT = "replicated"
STORED_PREFIX, SPENT_PREFIX = ".work.", ".spent."

ASK_LEADER = 1 << 62
"""A fence that no copy of the cluster state reaches, so that only a linearizable read passes it."""


@dataclass(frozen=True, slots=True)
class Pending:
    """Says that the next app to mount a container's volume may fill it from its image, or be given its files."""

    is_foreign: bool = False  # its files come from an archive or a process app
    apps: tuple[str, ...] = ()  # those that have mounted it already


@dataclass(frozen=True, slots=True)
class MountedStore:
    """The store of an app's replicated volumes, while this node's primary has it mounted."""

    mount: PrivateMount
    group: str  # the id of its `Replication`
    has_owners: bool  # all of its folders are containers'


@dataclass(frozen=True, slots=True)
class AppFolders:
    """The paths of one app's volumes under the node's `volumes/` directory: the plain ones, or those in its store."""

    root: Path
    app: str
    store: MountedStore | None = None

    @property
    def mount(self) -> PrivateMount | None:
        return None if self.store is None else self.store.mount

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
        return self.path / MOUNT_POINT

    @property
    def owned(self) -> Path:
        return self.path / "containers"

    def writer(self, app: str) -> Path:
        return self.path / (".writer" if app == self.app else f".writer-{app}")

    @property
    def jobs(self) -> Path:
        return self.path / ".jobs"

    def content(self, name: str, folder: str) -> Path:
        if self.store is not None:
            return self.mount_point / f"{name}.{folder}"
        return (self.owned if self.has_owners(name, folder) else self.path) / f"{name}.{folder}"

    def has_owners(self, name: str, folder: str) -> bool:
        """Return whether a folder is a container's."""
        if self.store is not None:
            return self.store.has_owners
        return os.path.lexists(self.owned / f"{name}.{folder}")

    def staging(self, name: str, folder: str) -> Path:
        return (self.owned if self.store is None else self.mount_point) / f".{name}.{folder}"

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
        parents = (self.path, self.owned) if self.store is None else (self.mount_point,)
        return _folders_in(parents)

    def mirrors(self) -> list[tuple[str, str]]:
        """Return the volume name and the id of each folder that has a mirror."""
        return _folders_in([self.path / ".state"])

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

    def pending_note(self, name: str, folder: str) -> Path:
        if self.store is not None:
            return self.mount_point / pending_name(name, folder)
        return self.path / f".state/{name}.{folder}.pending"

    def pending(self, name: str, folder: str) -> Pending | None:
        words = self.read_note(self.pending_note(name, folder)).split()
        return Pending(words[0] == "foreign", tuple(words[1:])) if words else None

    def set_pending(self, name: str, folder: str, pending: Pending | None) -> None:
        note = self.pending_note(name, folder)
        if pending is not None:
            self.write_note(note, " ".join(("foreign" if pending.is_foreign else "empty", *pending.apps)))
            return
        with suppress(FileNotFoundError):
            note.unlink()
            sync_path(note.parent)

    def read_note(self, name: str | Path) -> str:
        try:
            return (self.path / name).read_text(errors="replace")
        except FileNotFoundError:
            return ""

    def write_note(self, name: str | Path, text: str) -> None:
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


@dataclass(frozen=True, slots=True)
class Place:
    """One folder of a volume on this node."""

    folders: AppFolders
    name: str
    folder: str

    @property
    def mount(self) -> PrivateMount | None:
        """The mount that has the folder; None for a plain one."""
        return self.folders.mount

    @property
    def content(self) -> Path:
        return self.folders.content(self.name, self.folder)

    def exists(self) -> bool:
        # A conversion may move it between the two calls.
        return file_checks.is_dir(self.content) or file_checks.is_dir(self.content)

    @property
    def has_owners(self) -> bool:
        return self.folders.has_owners(self.name, self.folder)

    def pending(self) -> Pending | None:
        return self.folders.pending(self.name, self.folder)

    def set_pending(self, pending: Pending | None) -> None:
        self.folders.set_pending(self.name, self.folder, pending)

    def needs_preparing(self, app: str, *, is_container: bool) -> bool:
        """Check whether the folder must be converted or seeded before this app uses it."""
        if self.has_owners != is_container:
            return True
        return self.has_owners and (pending := self.pending()) is not None and app not in pending.apps

    def create(self, owner: int | None, *, has_owners: bool) -> None:
        """Create the folder durably. In a store, what the daemon creates belongs to the app or the containers' root."""
        self.folders.prepare()
        if self.mount is not None:
            parent, owner = self.folders.mount_point, None
        else:
            parent = self.folders.prepare_owned(owner) if has_owners else self.folders.path
        self.set_pending(Pending() if has_owners else None)
        content = parent / self.content.name
        content.mkdir(mode=0o700)
        content.chmod(0o755 if has_owners else 0o700)
        if owner is not None and content.lstat().st_uid != owner:
            os.chown(content, owner, owner, follow_symlinks=False)
        sync_path(content)
        sync_path(parent)


def pending_name(name: str, folder: str) -> str:
    """Return the name of a folder's `Pending` note in the root of a store."""
    return f".{name}.{folder}.pending"


def spent_name(stored: str) -> str:
    """Return the name that a run's folder in a store gets when it has been collected."""
    return SPENT_PREFIX + stored.removeprefix(STORED_PREFIX)


def _folders_in(parents: Iterable[Path]) -> list[tuple[str, str]]:
    from consensus.ledger.features.volume_records import ID, NAME  # imported late, for the children of `calls`

    paths = (path for parent in parents for path in parent.glob("*.*"))
    names = (path.name for path in paths if re.fullmatch(rf"{NAME}\.{ID}", path.name))
    return [(name.partition(".")[0], name.partition(".")[2]) for name in sorted(names)]


def apps_in(root: Path) -> list[str]:
    from consensus.ledger.features.volume_records import NAME

    return sorted(path.name for path in root.glob("*") if re.fullmatch(NAME, path.name) and path.is_dir())


def sync_path(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
