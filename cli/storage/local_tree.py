"""Scans a local folder for an upload or sync, and determines the folder's name in the bucket."""

from __future__ import annotations

import errno
import os
import stat
from dataclasses import dataclass, field
from pathlib import Path

from cli import output
from cli.storage import partials
from cli.storage.excludes import Excludes
from cli.storage.summary import Summary
from mesh.errors import UsageError

_BROKEN_LINK = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


@dataclass(slots=True)
class Tree:
    """The files and subfolders found in a local folder. Every path begins with that folder as the user typed it."""

    files: dict[Path, os.stat_result] = field(default_factory=dict)  # a link to a file counts as that file
    folders: dict[Path, os.stat_result] = field(default_factory=dict)  # those that could be read, parents first
    partials: list[Path] = field(default_factory=list)  # unfinished downloads
    excluded: set[Path] = field(default_factory=set)
    unsupported: set[Path] = field(default_factory=set)  # special files, broken links and links to folders
    unreadable: set[Path] = field(default_factory=set)

    def empty_folders(self) -> set[Path]:
        """Return the folders that contain nothing, or only excluded and unsupported entries."""
        entries = (*self.files, *list(self.folders)[1:], *self.partials, *self.unreadable)
        return set(self.folders) - {path.parent for path in entries}


def scan(top: Path, excludes: Excludes, summary: Summary) -> Tree:
    """List a folder. An entry that cannot be read is added to the summary's errors, and the scan continues."""
    tree = Tree()

    def fail(error: OSError) -> None:
        tree.unreadable.add(Path(error.filename))
        summary.errors.append(read_error(Path(error.filename), error))

    for name, folders, others in os.walk(top, onerror=fail):
        folder = Path(name)
        try:
            tree.folders[folder] = folder.stat()
        except OSError as error:
            fail(error)
            folders.clear()
            continue
        listed_folders, prefix = set(folders), "".join(f"{part}/" for part in folder.relative_to(top).parts)
        folders.clear()
        for entry in sorted([*listed_folders, *others]):
            path, is_folder = folder / entry, entry in listed_folders
            try:
                if partials.is_partial(entry) and not is_folder:
                    tree.partials.append(path)
                elif excludes.matches(prefix + entry, is_folder=is_folder):
                    tree.excluded.add(path)
                elif is_folder and not path.is_symlink():
                    folders.append(entry)
                elif (status := _file_status(path)) is not None:
                    tree.files[path] = status
                else:
                    skip(path, "it is a special file, a broken link or a link to a folder", summary)
                    tree.unsupported.add(path)
            except OSError as error:
                fail(error)
    return tree


def _file_status(path: Path) -> os.stat_result | None:
    """Return the status of a regular file or of the one that a link leads to; None for anything else."""
    try:
        status = path.stat()
    except OSError as error:
        if error.errno in _BROKEN_LINK:
            return None
        raise
    return status if stat.S_ISREG(status.st_mode) else None


def skip(path: Path, reason: str, summary: Summary) -> None:
    """Warn about an entry that cannot be stored."""
    output.warn(f"skipped {path}: {reason}")
    summary.add("unsupported")


def read_error(path: Path, error: OSError) -> UsageError:
    return UsageError(f"cannot read {path}", why=error.strerror or "")


def name_of(folder: Path) -> str:
    """Return a folder's name as the user knows it: a link keeps its own name, and `.` is named as in the shell."""
    if folder.name not in ("", ".."):
        return folder.name
    shown = Path(os.path.normpath(Path(os.environ.get("PWD", ""), folder)))
    try:
        if shown.is_absolute() and shown.samefile(folder):
            return shown.name
    except OSError:  # PWD is inherited, and may name a folder that is gone
        pass
    return folder.resolve().name
