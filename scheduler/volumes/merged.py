"""Keeps a `writes` volume equal to the files that an app has written in its folder. It blocks.

Each file is a hard link in both places, so a change of its content reaches the volume at once. New, renamed and
deleted files reach it with `collect`. A SQLite database is a symbolic link instead, so that all of the app's runs use
one journal. A record beside the app's folder has both names' state after the last exchange, which tells a deleted
file from one that the folder never had.
"""

from __future__ import annotations

import json
import os
import secrets
import stat
from collections.abc import Collection, Iterable
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from mesh.loop.linux_calls import sync_file_system
from scheduler.agent import app_tree, file_kinds
from scheduler.agent.app_tree import UnlessGone, join, relative
from scheduler.agent.written_files import INVENTORY, Files, is_sqlite, is_written, read_inventory
from scheduler.manifest.folder_spec import is_within
from scheduler.volumes.file_copies import remove, replacing, share, share_new
from scheduler.volumes.folders import MOUNT_POINT
from scheduler.volumes.moved_links import replace_moved_links


class Stamp(NamedTuple):
    inode: int
    size: int
    mtime_ns: int


def _stamp(status: os.stat_result) -> Stamp:
    return Stamp(status.st_ino, status.st_size, status.st_mtime_ns)


class MergedVolume:
    """One exchange between a run's folder and a volume. Paths are relative to the app's folder.

    Args:
        top: The volume's path.
        others: The paths of the app's other volumes and shared folders.
        is_process: The run belongs to a process of the volume's app. In a conflict, its file gets the other name.
    """

    def __init__(
        self, work: Path, top: str, content: Path, others: Collection[str], *, is_process: bool = False
    ) -> None:
        self._work, self._top, self._content, self._is_process = work, top, content, is_process
        self._excluded = {path for path in others if path != top and is_within(path, top)}
        self._inventory = read_inventory(work.parent)
        self._record_path = work.with_name(f"merged-{content.name.partition('.')[0]}.json")
        self._record, self._known_folders = self._read_record()
        self._written, self._own_folders = self._list_work()
        self._stored, self._stored_folders = self._list_volume()

    def collect(self, *, with_deletions: bool) -> bool:
        """Put the app's changes into the volume. Return whether there were any.

        Args:
            with_deletions: False if something other than the app may have removed files from its folder.
        """
        if self._save_moved_databases():
            self._written, self._own_folders = self._list_work()
        if self._is_process and self._rename_own_conflicts():
            self._written, self._own_folders = self._list_work()
        deleted = [path for path in self._record if path not in self._written] if with_deletions else []
        for path in deleted:
            self._delete(path)
        changed = [path for path, status in self._written.items() if self._is_changed(path, status)]
        new = [relative(path, self._top) for path in changed if path not in self._stored]
        shared = self._note_shared(share_new(self._work, self._top, self._content, ".", new), self._written)
        for path in sorted(set(changed) - shared):  # a database comes before its journals
            with UnlessGone():
                self._store(path)
        self._collect_folders(with_deletions=with_deletions)
        self._write_record()
        return bool(deleted or changed)

    def provide(self, *, is_running: bool) -> None:
        """Put the volume's files into the app's folder, after `collect`."""
        databases = {path for path, status in self._stored.items() if self._is_database(path, status)}
        if is_running:  # the app may have its own copy open, with a journal beside it
            databases -= {path for path, status in self._written.items() if stat.S_ISREG(status.st_mode)}
        for path in self._record.keys() - self._stored.keys():
            self._withdraw(path)
        plain = (path for path in self._stored if file_kinds.database_of(path) not in databases)
        new = [relative(path, self._top) for path in plain if path not in self._written and path not in self._inventory]
        shared = self._note_shared(share_new(self._content, ".", self._work, self._top, new), self._stored)
        for path in self._stored.keys() - shared:
            with UnlessGone():
                if path in databases:
                    self._link_database(path)
                elif file_kinds.database_of(path) not in databases:
                    self._link_file(path)
        for folder in self._stored_folders - self._own_folders:
            app_tree.make_directory(self._work, folder)
        self._known_folders = self._stored_folders
        self._write_record()

    def withdraw(self) -> None:
        """Remove the volume's files from the app's folder. Those that `collect` would store stay."""
        paths = self._record.keys() & self._written.keys()
        staying = {path.rpartition("/")[0] for path in paths if path in self._inventory}
        if app_tree.is_directory(self._work, self._top):
            staying.add(self._top)
        for path in paths:
            if self._is_changed(path, self._written[path]):
                continue
            with UnlessGone():
                remove(self._work, path)
                app_tree.remove_if_empty(self._work, path.rpartition("/")[0])
        for folder in staying:
            app_tree.make_directory(self._work, folder)
        self._record_path.unlink(missing_ok=True)

    def collected(self) -> set[str]:
        """Return the written files that the volume has, or that are links to it, after `collect`."""
        return {path for path in self._written if path in self._record or self._is_link_to_volume(path)}

    def flush(self) -> None:
        sync_file_system(self._content)

    def unlinked_databases(self) -> list[str]:
        """Return the SQLite databases that the app has created in its folder since it started."""
        own = (path for path in self._written if self._is_kept(path))
        return [path for path in own if is_sqlite(self._work, path, self._written[path])]

    def _is_kept(self, path: str) -> bool:
        """Leave out rewritten code, and the logs and temporary files in the app's own folder."""
        if path in self._inventory and file_kinds.is_compiled(path):
            return False
        return self._top != "." or path in self._record or not file_kinds.is_scratch_at_top(path)

    def _is_changed(self, path: str, status: os.stat_result) -> bool:
        if not self._is_kept(path) or self._is_link_to_volume(path):
            return False
        if path not in self._record:
            return True
        before, stored = self._record[path][0], self._stored.get(path)
        is_shared = stored is not None and os.path.samestat(status, stored)
        if is_shared:
            self._record[path] = _stamp(status), _stamp(status)
        return not is_shared and _stamp(status) != before

    def _is_link_to_volume(self, path: str) -> bool:
        if path not in self._written or not stat.S_ISLNK(self._written[path].st_mode):
            return False
        with UnlessGone(), app_tree.entry(self._work, path) as place:
            target = place.readlink()  # it may be from before a conversion, or from a former primary's node
            volumes = self._content.parents[1 if self._content.parent.name == MOUNT_POINT else 0]
            return target.is_relative_to(volumes) or self._content.name in target.parts
        return False

    def _save_moved_databases(self) -> bool:
        """Look for the link of each database that is no longer at its path. Return whether one had moved."""
        linked = [path for path, (own, kept) in self._record.items() if own[1:] != kept[1:] and path in self._stored]
        gone = [path for path in linked if not self._is_link_to_volume(path)]
        moved = [path for path in gone if replace_moved_links(self._work, self._content, relative(path, self._top))]
        return bool(moved)

    def _collect_folders(self, *, with_deletions: bool) -> None:
        """Keep the app's empty folders too, because some programs need them."""
        own = {each for each in self._own_folders if self._top != "." or not file_kinds.is_scratch_at_top(f"{each}/")}
        if with_deletions:
            self._stored_folders -= self._known_folders
            for folder in self._known_folders - own:
                app_tree.remove_if_empty(self._content, relative(folder, self._top))
        for folder in own:
            app_tree.make_directory(self._content, relative(folder, self._top))
        self._stored_folders = self._stored_folders | own
        self._known_folders = own

    def _store(self, path: str) -> None:
        inside, stored = relative(path, self._top), self._stored.get(path)
        if stored is not None and not os.path.samestat(stored, self._written[path]):
            if self._has_conflict(path):
                self._rename_conflict(path)
            self._remove_journals(path)
        for parent in map(str, PurePosixPath(path).parents):
            if parent in self._stored:
                self._rename_conflict(parent)
        if app_tree.is_directory(self._content, inside):
            self._rename_conflict(path)
        share(self._work, path, self._content, inside)
        self._note(path)

    def _has_conflict(self, path: str) -> bool:
        """Return whether another run has stored a file at a path where this one has written its own."""
        stored, known = self._stored.get(path), self._record.get(path)
        if stored is None or os.path.samestat(stored, self._written[path]):
            return False
        is_unseen = known is None or known[1].inode != stored.st_ino
        return is_unseen and self._is_provided(path) and file_kinds.database_of(path) == path

    def _rename_own_conflicts(self) -> bool:
        """Rename the run's own version of each conflict, with its journals. Return whether there were any."""
        conflicts = [path for path in self._written if self._has_conflict(path)]
        changed = [path for path in conflicts if self._is_changed(path, self._written[path])]
        for path in changed:
            mark = f".conflict-{secrets.token_hex(3)}"
            with UnlessGone(), app_tree.entry(self._work, path) as place:
                for suffix in ("", *file_kinds.JOURNALS):
                    self._record.pop(path + suffix, None)
                    if path + suffix in self._written:
                        Path(f"{place}{suffix}").rename(f"{place}{mark}{suffix}")
        return bool(changed)

    def _rename_conflict(self, path: str) -> None:
        """Give another name to the volume's file or folder at a path where the app has written something else."""
        mark = f".conflict-{secrets.token_hex(3)}"
        with app_tree.entry(self._content, relative(path, self._top)) as place:
            for suffix in ("", *file_kinds.JOURNALS):
                if os.path.lexists(f"{place}{suffix}") and not (suffix and path + suffix in self._record):
                    Path(f"{place}{suffix}").rename(f"{place}{mark}{suffix}")
                    self._stored.pop(path + suffix, None)

    def _delete(self, path: str) -> None:
        known, stored = self._record.pop(path), self._stored.get(path)
        if stored is None or stored.st_ino != known[1].inode or self._is_excluded(path):
            return
        inside = relative(path, self._top)
        remove(self._content, inside)
        del self._stored[path]
        self._remove_journals(path)
        app_tree.remove_if_empty(self._content, inside.rpartition("/")[0])

    def _remove_journals(self, path: str) -> None:
        """Remove the journals of a database that is gone. SQLite would apply them to its successor."""
        for journal in (path + suffix for suffix in file_kinds.JOURNALS):
            if journal in self._stored and journal not in self._written:
                remove(self._content, relative(journal, self._top))
                del self._stored[journal]

    def _withdraw(self, path: str) -> None:
        """Remove a file that the volume no longer has, as after a restore."""
        known, status = self._record.pop(path), self._written.get(path)
        if status is not None and _stamp(status) == known[0]:
            with UnlessGone():
                remove(self._work, path)

    def _is_provided(self, path: str) -> bool:
        """Return whether the app sees the volume's file, and not one that its release has at that path."""
        return path not in self._inventory or not file_kinds.is_compiled(path)

    def _link_file(self, path: str) -> None:
        status, known, stored = self._written.get(path), self._record.get(path), self._stored[path]
        if status is not None and known == (_stamp(status), _stamp(stored)):
            return
        if status is not None and os.path.samestat(status, stored):
            self._record[path] = _stamp(status), _stamp(stored)
            return
        if self._is_provided(path) and not app_tree.is_directory(self._work, path):
            share(self._content, relative(path, self._top), self._work, path)
            self._note(path)

    def _link_database(self, path: str) -> None:
        with replacing(self._work, path) as fresh:
            fresh.symlink_to(self._content / relative(path, self._top))
        self._note(path)
        for journal in (path + suffix for suffix in file_kinds.JOURNALS):
            if self._record.pop(journal, None):
                remove(self._work, journal)

    def _is_database(self, path: str, status: os.stat_result) -> bool:
        return is_sqlite(self._content, relative(path, self._top), status)

    def _is_excluded(self, path: str) -> bool:
        return any(is_within(path, other) for other in self._excluded)

    def _note(self, path: str) -> None:
        with app_tree.entry(self._work, path) as own, app_tree.entry(self._content, relative(path, self._top)) as kept:
            self._written[path], self._stored[path] = own.lstat(), kept.lstat()
        self._record[path] = _stamp(self._written[path]), _stamp(self._stored[path])

    def _note_shared(self, inside: Iterable[str], statuses: Files) -> set[str]:
        """Record the files that have just got their second name, and return their paths."""
        paths = {join(self._top, each) for each in inside}
        for path in paths:
            self._written[path] = self._stored[path] = status = statuses[path]
            self._record[path] = _stamp(status), _stamp(status)
        return paths

    def _skips(self, folder: str) -> bool:
        return folder in self._excluded or file_kinds.is_cache_folder(folder)

    def _list_work(self) -> tuple[Files, set[str]]:
        """Return the files that the app has written, and the empty folders."""
        files, folders = self._split(app_tree.walk(self._work, self._top, self._skips))
        return {path: status for path, status in files.items() if is_written(self._inventory, path, status)}, folders

    def _list_volume(self) -> tuple[Files, set[str]]:
        entries = app_tree.walk(self._content, ".", lambda inside: self._skips(join(self._top, inside)))
        return self._split({join(self._top, path): status for path, status in entries.items()})

    def _split(self, entries: Files) -> tuple[Files, set[str]]:
        folders = {path for path, status in entries.items() if stat.S_ISDIR(status.st_mode)}
        files = {path: status for path, status in entries.items() if path not in folders and path not in self._excluded}
        return files, folders - {path.rpartition("/")[0] for path in entries}

    def _read_record(self) -> tuple[dict[str, tuple[Stamp, Stamp]], set[str]]:
        try:
            folder_id, files, folders = json.loads(self._record_path.read_bytes())
        except FileNotFoundError, ValueError:  # a power cut may truncate it; then no file counts as deleted
            return {}, set()
        if folder_id != self._folder_id():
            return {}, set()
        return {path: (Stamp(*own), Stamp(*kept)) for path, (own, kept) in files.items()}, set(folders)

    def _write_record(self) -> None:
        fresh = self._record_path.with_suffix(".new")
        fresh.write_text(json.dumps([self._folder_id(), self._record, sorted(self._known_folders)]))
        fresh.rename(self._record_path)

    def _folder_id(self) -> int:
        """Identify this copy of the release. The record of an earlier copy would make every file look deleted."""
        return self._work.with_name(INVENTORY).stat().st_mtime_ns
