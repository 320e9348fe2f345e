"""The folders of one app's volumes on this node. Everything that touches the disk blocks.

volumes/APP/
    NAME.ID/             a volume's content, owned by the app's user
    .state/NAME.ID/      its mirror for snapshots
    .state/NAME.ID.from  the snapshot or the archive that an operation has filled it from
    .runs/RUN            a record of each process tree that uses the volumes
    .writer              locked by the supervisor process of the replica
    .fence               the Raft index that the node must have applied before the app may start
    .jobs/               scratch space for restic and the worker that runs it
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path

from consensus.ledger.ledger_volumes import ID, NAME
from mesh.dataclass import dataclass
from scheduler.agent.closed_folders import remove_tree

ASK_LEADER = 1 << 62
"""A fence that no copy of the cluster state reaches, so that only a linearizable read passes it."""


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
    def writer(self) -> Path:
        return self.path / ".writer"

    @property
    def jobs(self) -> Path:
        return self.path / ".jobs"

    def content(self, name: str, folder: str) -> Path:
        return self.path / f"{name}.{folder}"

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

    def contents(self) -> list[tuple[str, str]]:
        """Return the volume name and the id of each folder that exists."""
        names = (path.name for path in self.path.glob("*.*") if re.fullmatch(rf"{NAME}\.{ID}", path.name))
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

    def delete(self, name: str, folder: str) -> bool:
        """Delete a folder and its mirror, and return whether they are gone."""
        content, state = self.content(name, folder), self.state(name, folder)
        state.with_name(f"{state.name}.from").unlink(missing_ok=True)
        for path in (state, content):
            remove_tree(path)
        return not content.exists() and not state.exists()

    def delete_if_unused(self) -> None:
        """Delete the app's directory, unless it holds anything but this module's own files."""
        with suppress(FileNotFoundError):
            if all(path.name.startswith(".") for path in self.path.iterdir()):
                remove_tree(self.path)


def apps_in(root: Path) -> list[str]:
    return sorted(path.name for path in root.glob("*") if re.fullmatch(NAME, path.name) and path.is_dir())


def sync_path(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
