# ruff: noqa: PTH101, PTH102, PTH115, PTH211
# Paths are strings here, because `pathlib` would lengthen the pause.
"""Keeps a copy of a volume, which restic reads after the app has resumed.

A pass scans the volume once and copies what is not settled (see `settling`). It leaves an equal file untouched, so
restic does not read that file again. rsync cannot do this job, because it detects changes by the mtime.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from contextlib import suppress

from scheduler.volumes.tools.worker import attributes, copying
from scheduler.volumes.tools.worker.protocol import DISK, WorkerError, mebibytes, quoted
from scheduler.volumes.tools.worker.settling import Stamps, flush_mappings, settle, take_notes, write_notes
from scheduler.volumes.tools.worker.tree import GONE, Entry, entry_of, fingerprint, opened, scan, scan_unlocked

RESERVE_BYTES = 256 << 20
"""The mirror leaves this much of the disk free, or a twentieth of a small disk."""

CLONED_BYTES_MIN = 1 << 20
"""Smaller files are compared, so that an equal one stays untouched."""


class Mirror:
    """The copy of one volume.

    Args:
        state: The directory for the copy and its notes.
        boot_id: Notes from another boot are not trusted.
        keeps_owners: Copy each file's owner too.
        is_replicated: The volume is in a mounted store.
    """

    def __init__(
        self, folder: str, state: str, boot_id: str, *, keeps_owners: bool = False, is_replicated: bool = False
    ) -> None:
        self._keeps_owners, self._is_replicated = keeps_owners, is_replicated
        self._folder, self._state, self._key = folder, state, f"mirror {boot_id}"
        self.path = f"{state}/mirror"
        notes = take_notes(state, self._key)
        with suppress(FileExistsError):
            os.mkdir(self.path, 0o700)
        self._settled: Stamps = notes["settled"] if notes else {}
        self._copies = scan(self.path) if notes else scan_unlocked(self.path)
        self._touched: set[str] = set() if notes else {path for path, e in self._copies.items() if e.is_directory}
        self._needed_bytes = self._written_bytes = 0
        self.entries: dict[str, Entry] = {}  # of the volume, at the last pass
        self.is_modified = notes is None

    @property
    def fingerprint(self) -> str:
        """The fingerprint of the volume at the last pass, or "" if a change could leave it the same."""
        return fingerprint(self.entries.items()) if not self.unsettled_count else ""

    @property
    def unsettled_count(self) -> int:
        return len(self.entries) - len(self._settled)

    def save_notes(self) -> None:
        write_notes(self._state, self._key, settled=self._settled)

    def update(self, *, is_paused: bool) -> int:
        """Make one pass, and return the number of bytes written. While the app is paused, no plain file is flushed."""
        scanned_ns, self._written_bytes = time.time_ns(), 0
        if self._is_replicated:
            flush_mappings(self._folder)
        entries = self.entries = scan(self._folder)
        self._remove_stale()
        known, copies = self._settled, self._copies
        self._settled = {path: known[path] for path in copies if known.get(path) == entries[path].stamp}
        changed = {path: entry for path, entry in entries.items() if path not in self._settled}
        settled = set() if is_paused else settle(self._folder, changed, scanned_ns, is_replicated=self._is_replicated)
        self._needed_bytes = self._growth(changed)
        linked = [path for path in self._settled if entries[path].links > 1 or copies[path].links > 1]
        leaders = {entries[path].identity: path for path in linked}
        claimed = {copies[path].identity for path in linked}
        for path, entry in changed.items():
            try:
                self._copy(path, entry, leaders, claimed, is_paused=is_paused)
            except OSError as error:
                if error.errno not in GONE:
                    raise OSError(error.errno, error.strerror, path) from None
                if is_paused:
                    raise WorkerError(f"{quoted(path)} changed while the app was paused") from None
            else:
                if path in settled:
                    self._settled[path] = entry.stamp
        self._finish_directories()
        return self._written_bytes

    def _remove_stale(self) -> None:
        """Remove the copies that the volume no longer has, or has with another type."""
        for path in reversed(list(self._copies)):
            entry = self.entries.get(path)
            if entry is None or stat.S_IFMT(entry.mode) != stat.S_IFMT(self._copies[path].mode):
                self._remove(path)

    def _remove(self, path: str) -> None:
        (os.rmdir if self._copies.pop(path).is_directory else os.unlink)(self._writable(path))

    def _writable(self, path: str) -> str:
        """Prepare to create or remove a copy, and return its full path."""
        parent = path.rpartition("/")[0]
        if parent:
            self._touched.add(parent)
            if self._copies[parent].mode & 0o700 != 0o700:
                os.chmod(f"{self.path}/{parent}", 0o700)
                self._copies[parent] = self._copies[parent]._replace(mode=stat.S_IFDIR | 0o700)
        self.is_modified = True
        return f"{self.path}/{path}"

    def _copy(
        self,
        path: str,
        entry: Entry,
        leaders: dict[tuple[int, int], str],
        claimed: set[tuple[int, int]],
        *,
        is_paused: bool,
    ) -> None:
        """Update one copy.

        Args:
            leaders: For each file of the volume, a path whose copy is up to date.
            claimed: The copies that are up to date. A former hard link to one must not be written through.
        """
        target, copy = f"{self.path}/{path}", self._copies.get(path)
        if entry.is_directory:
            self._touched.add(path)
            if copy is None:
                os.mkdir(self._writable(path), 0o700)
        elif entry.is_file and entry.links > 1 and entry.identity in leaders:
            leader = leaders[entry.identity]
            if copy is None or copy.identity != self._copies[leader].identity:
                self._discard(path)
                os.link(f"{self.path}/{leader}", self._writable(path))
                self._copies[leader] = entry_of(os.lstat(target))
        elif entry.is_file:
            with opened(self._folder, path, entry) as source:
                if copy is not None and copy.identity in claimed:
                    self._discard(path)
                self._copy_file(source, path, entry, is_paused=is_paused)
            self._set_metadata(path, entry)
        else:
            self._copy_special(path, entry)
            self._set_metadata(path, entry)
        self._copies[path] = entry_of(os.lstat(target))
        if entry.is_file:
            leaders.setdefault(entry.identity, path)
            claimed.add(self._copies[path].identity)

    def _discard(self, path: str) -> None:
        if path in self._copies:
            self._remove(path)

    def _copy_file(self, source: int, path: str, entry: Entry, *, is_paused: bool) -> None:
        copy = self._copies.get(path)
        name = f"{self.path}/{path}" if copy else self._writable(path)
        if copy and copy.mode & 0o600 != 0o600:
            if copy.size == entry.size and copy.mode & 0o400 and _is_equal(source, name):
                return
            os.chmod(name, 0o600)
        target = os.open(name, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        try:
            if copy and copy.size > entry.size:
                os.ftruncate(target, entry.size)
            may_be_equal = copy and (copy.size, copy.mtime_ns) == (entry.size, entry.mtime_ns) and not is_paused
            if entry.size >= CLONED_BYTES_MIN and not may_be_equal and copying.clone(source, target):
                self.is_modified = True
            else:
                self._check_space()
                written = copying.update(source, target, entry.size)
                self._written_bytes += written
                self.is_modified |= bool(written) or copy is None or copy.size != entry.size
            if os.fstat(target).st_size != entry.size:
                os.ftruncate(target, entry.size)
        finally:
            os.close(target)

    def _copy_special(self, path: str, entry: Entry) -> None:
        if stat.S_ISFIFO(entry.mode):
            if path not in self._copies:
                os.mkfifo(self._writable(path), 0o600)
            return
        try:
            text = os.readlink(f"{self._folder}/{path}")
        except OSError as error:
            raise FileNotFoundError(errno.ENOENT, "") if error.errno == errno.EINVAL else error from None
        if path not in self._copies or os.readlink(f"{self.path}/{path}") != text:
            self._discard(path)
            os.symlink(text, self._writable(path))

    def _set_metadata(self, path: str, entry: Entry) -> None:
        target = f"{self.path}/{path}"
        if entry.is_file or entry.is_directory:
            self.is_modified |= attributes.write(target, attributes.read(f"{self._folder}/{path}"))
        found = os.lstat(target)
        if self._keeps_owners and (found.st_uid, found.st_gid) != (entry.uid, entry.gid):
            os.chown(target, entry.uid, entry.gid, follow_symlinks=False)
            found, self.is_modified = os.lstat(target), True
        if found.st_mode != entry.mode and not stat.S_ISLNK(entry.mode):
            os.chmod(target, stat.S_IMODE(entry.mode))
            self.is_modified = True
        if found.st_mtime_ns != entry.mtime_ns:
            os.utime(target, ns=(entry.mtime_ns, entry.mtime_ns), follow_symlinks=False)
            self.is_modified = True

    def _finish_directories(self) -> None:
        for path in sorted(self._touched, reverse=True):
            if path in self._copies and self._copies[path].is_directory:
                self._set_metadata(path, self.entries[path])
                self._copies[path] = entry_of(os.lstat(f"{self.path}/{path}"))
        self._touched.clear()

    def _growth(self, changed: dict[str, Entry]) -> int:
        """Estimate the disk space that copying these files takes."""
        blocks = {
            entry.identity: entry.blocks - (self._copies[path].blocks if path in self._copies else 0)
            for path, entry in changed.items()
            if entry.is_file and (path not in self._copies or self._copies[path].size < entry.size)
        }
        return 512 * sum(count for count in blocks.values() if count > 0)

    def _check_space(self) -> None:
        """Check once in a pass that its copies fit."""
        needed, self._needed_bytes = self._needed_bytes, 0
        if not needed:
            return
        disk = os.statvfs(self.path)
        free, reserve = disk.f_bavail * disk.f_frsize, min(RESERVE_BYTES, disk.f_blocks * disk.f_frsize // 20)
        if needed > free - reserve:
            raise WorkerError(
                f"its local copy needs {mebibytes(needed)} more, and this node's disk has {mebibytes(free)} free, "
                f"of which {mebibytes(reserve)} must stay free",
                hint="free some disk space, or set `pause: false` if the volume holds no database",
                kind=DISK,
            )


def _is_equal(source: int, name: str) -> bool:
    """Compare a read-only copy, whose ctime would change if it were made writable."""
    with open(name, "rb") as copy:  # noqa: PTH123
        while block := copy.read(copying.READ_BYTES):
            if os.pread(source, len(block), copy.tell() - len(block)) != block:
                return False
    return True
