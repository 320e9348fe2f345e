# ruff: noqa: PTH101, PTH208
# Paths lead through descriptors here, and `pathlib` would lengthen the time for which the node is stopped.
"""Copies a node's data folders, and compares the copy with them. It blocks, and follows no link.

It keeps owners, modes, times, holes, hard links, extended attributes and special files, in bounded memory. Every pass
can be killed and repeated. While apps run, a pass skips what changes under it. A file that was found equal is noted,
and is not read again while neither side changes; `scheduler.volumes.tools.worker.settling` explains when that is safe.
"""

from __future__ import annotations

import errno
import hashlib
import os
import sqlite3
import stat
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import NamedTuple

from mesh.errors import DiskError, ExhaustedError
from scheduler.agent.closed_folders import remove_tree
from scheduler.volumes.tools.worker import copying
from scheduler.volumes.tools.worker.settling import RECENT_NS, sync_file_system, tracks_mmap
from scheduler.volumes.tools.worker.tree import GONE

WORK = ".move"
"""A folder beside the copy, with the notes, and one more name for each file that has several."""

NO_ROOM = "disk.no-room"
STEP_BYTES = 32 << 20
NOTES_PER_COMMIT = 2000

_OPEN = os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_CHANGED = (*GONE, errno.EINVAL, errno.ENODATA, errno.EACCES)
"""The errors that a running app can cause by replacing a file, or by closing it to its own user."""

_IS_PRIVILEGED = os.geteuid() == 0


class Name(NamedTuple):
    """An entry of an open directory."""

    parent: int
    name: str

    @property
    def path(self) -> str:
        return f"/proc/self/fd/{self.parent}/{self.name}"

    def status(self) -> os.stat_result | None:
        try:
            return os.lstat(self.name, dir_fd=self.parent)
        except FileNotFoundError:
            return None


class Notes:
    """The pairs of files that were found equal. They are not flushed, so they are valid only until a reboot."""

    def __init__(self, work: Path) -> None:
        boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        self._database = sqlite3.connect(work / f"notes-{boot_id}")
        self._database.executescript(
            "PRAGMA synchronous = OFF; CREATE TABLE IF NOT EXISTS equal (pair BLOB PRIMARY KEY) WITHOUT ROWID"
        )

    def has(self, original: os.stat_result, copy: os.stat_result) -> bool:
        found = self._database.execute("SELECT 1 FROM equal WHERE pair = ?", (self._key(original, copy),))
        return found.fetchone() is not None

    def add(self, original: os.stat_result, copy: os.stat_result) -> None:
        self._database.execute("INSERT OR IGNORE INTO equal VALUES (?)", (self._key(original, copy),))
        if self._database.total_changes % NOTES_PER_COMMIT == 0 or original.st_size >= STEP_BYTES:
            self._database.commit()

    def close(self) -> None:
        self._database.commit()
        self._database.close()

    @staticmethod
    def _key(*pair: os.stat_result) -> bytes:
        stamps = [(each.st_dev, each.st_ino, each.st_size, each.st_mtime_ns, each.st_ctime_ns) for each in pair]
        return hashlib.blake2b(repr(stamps).encode(), digest_size=16).digest()


class Pass(ABC):
    """One walk through the folders and their copies.

    Args:
        is_live: Apps may be changing the folders.
        advance: Is given the bytes that have been dealt with since its last call.
    """

    verb = ""

    def __init__(self, source: Path, target: Path, *, is_live: bool, advance: Callable[[int], None]) -> None:
        self._source, self._target, self._is_live, self._advance = source, target, is_live, advance
        (target / WORK).mkdir(mode=0o700, exist_ok=True)
        self._notes = Notes(target / WORK)

    def run(self, folders: tuple[str, ...]) -> None:
        roots = (self._source, self._target, self._target / WORK)
        source, target, self._work = (os.open(each, os.O_DIRECTORY) for each in roots)
        try:
            for name in folders:
                self._visit(Name(source, name), Name(target, name), name)
        finally:
            self._notes.close()
            for descriptor in (source, target, self._work):
                os.close(descriptor)

    def _visit(self, original: Name, copy: Name, path: str) -> None:
        try:
            self._entry(original, os.lstat(original.name, dir_fd=original.parent), copy, path)
        except OSError as error:
            what = f"cannot {self.verb} {str(self._source / path)[-500:]!r}"
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                raise ExhaustedError(what, why=f"the disk of {self._target} is full", code=NO_ROOM) from error
            if not self._is_live or error.errno not in _CHANGED:
                raise DiskError(what, why=str(error.strerror)) from error

    @abstractmethod
    def _entry(self, original: Name, status: os.stat_result, copy: Name, path: str) -> None: ...

    def _opened(self, original: Name, status: os.stat_result) -> AbstractContextManager[int]:
        return _opened(original, status, may_unlock=not self._is_live)

    def _shared_name(self, status: os.stat_result) -> Name | None:
        """Return the name in `WORK` through which the copies of a file's hard links find each other."""
        if status.st_nlink == 1 or stat.S_ISDIR(status.st_mode):
            return None
        return Name(self._work, f"{status.st_dev}-{status.st_ino}-{_type(status)}")


@contextmanager
def _opened(entry: Name, status: os.stat_result, *, to_write: bool = False, may_unlock: bool = True) -> Iterator[int]:
    """Open a file or directory that must still be the listed one.

    An ordinary user may lack the permission for a file of their own, and gets it for the time of the block. A file that
    is opened to write keeps it, because the block sets the mode.
    """
    is_directory, mode = stat.S_ISDIR(status.st_mode), stat.S_IMODE(status.st_mode)
    needed = (0o600 if to_write else 0o400) | (0o100 if is_directory else 0)
    unlocks = may_unlock and not _IS_PRIVILEGED and mode & needed != needed
    if unlocks:
        os.chmod(entry.path, mode | needed)
    flags = os.O_RDWR if to_write else os.O_RDONLY
    descriptor = os.open(entry.name, (os.O_DIRECTORY if is_directory else flags) | _OPEN, dir_fd=entry.parent)
    try:
        found = os.fstat(descriptor)
        if not os.path.samestat(found, status) or _type(found) != _type(status):
            raise FileNotFoundError(errno.ENOENT, "it was replaced")
        yield descriptor
    finally:
        if unlocks and not to_write:
            os.chmod(descriptor, mode)
        os.close(descriptor)


class Copy(Pass):
    """Makes the copy equal to the folders. While apps run, it trusts an equal size and time."""

    verb = "copy"

    def _entry(self, original: Name, status: os.stat_result, copy: Name, path: str) -> None:
        found = copy.status()
        if found is not None and not self._is_reusable(status, found):
            _remove(copy, found)
            found = None
        if stat.S_ISDIR(status.st_mode):
            self._directory(original, status, copy, found, path)
            return
        shared = self._shared_name(status)
        if shared is not None and found is None and (found := shared.status()) is not None:
            _link(shared, copy)
        if stat.S_ISREG(status.st_mode):
            self._file(original, status, copy, found)
        else:
            self._special(original, status, copy, found)
        if shared is not None and shared.status() is None:
            _link(copy, shared)

    def _is_reusable(self, status: os.stat_result, found: os.stat_result) -> bool:
        """Check that a copy has the right type, and that a change of it would change no other file's copy."""
        if _type(status) != _type(found):
            return False
        if (shared := self._shared_name(status)) is not None and (linked := shared.status()) is not None:
            return os.path.samestat(linked, found)
        return stat.S_ISDIR(found.st_mode) or found.st_nlink == 1

    def _directory(
        self, original: Name, status: os.stat_result, copy: Name, found: os.stat_result | None, path: str
    ) -> None:
        if found is None:
            os.mkdir(copy.name, 0o700, dir_fd=copy.parent)
            found = os.lstat(copy.name, dir_fd=copy.parent)
        with self._opened(original, status) as source, _opened(copy, found, to_write=True) as target:
            names = os.listdir(source)
            for name in set(os.listdir(target)).difference(names):
                _remove(Name(target, name), os.lstat(name, dir_fd=target))
            for name in names:
                self._visit(Name(source, name), Name(target, name), f"{path}/{name}")
            _set_metadata(target, status, _attributes(source))

    def _file(self, original: Name, status: os.stat_result, copy: Name, found: os.stat_result | None) -> None:
        if found is None:
            with self._opened(original, status) as source:
                target = os.open(copy.name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | _OPEN, 0o600, dir_fd=copy.parent)
                try:
                    self._fill(source, target, status.st_size)
                    _set_metadata(target, status, _attributes(source))
                finally:
                    os.close(target)
            return
        seems_equal = self._is_live and _metadata(found) == _metadata(status)
        if not seems_equal and not self._notes.has(status, found):
            with self._opened(original, status) as source, _opened(copy, found, to_write=True) as target:
                os.ftruncate(target, status.st_size)
                copying.update(source, target, status.st_size)
                _set_metadata(target, status, _attributes(source))
        self._advance(status.st_blocks * 512)

    def _fill(self, source: int, target: int, size: int) -> None:
        """Copy the data into an empty file, and leave out the holes."""
        offset = 0
        while offset < size and (start := copying.next_data(source, offset)) is not None and start < size:
            end = min(size, start + STEP_BYTES, os.lseek(source, start, os.SEEK_HOLE))
            os.lseek(target, start, os.SEEK_SET)
            if not (count := os.sendfile(target, source, start, end - start)):
                break  # the app has truncated it
            offset = start + count
            self._advance(count)
        if offset != size:
            os.ftruncate(target, size)

    def _special(self, original: Name, status: os.stat_result, copy: Name, found: os.stat_result | None) -> None:
        content = _special_content(original, status)
        if found is not None and _special_content(copy, found) != content:
            _remove(copy, found)
            if (shared := self._shared_name(status)) is not None and (linked := shared.status()) is not None:
                _remove(shared, linked)
            found = None
        if found is None and isinstance(content, str):
            os.symlink(content, copy.name, dir_fd=copy.parent)
        elif found is None:
            os.mknod(copy.name, _type(status) | 0o600, status.st_rdev, dir_fd=copy.parent)
        _set_metadata(copy.path, status, _attributes(original.path))


class Check(Pass):
    """Compares the folders with the copy as the disk returns it. Unless apps run, a difference raises DiskError."""

    verb = "check"

    def run(self, folders: tuple[str, ...]) -> None:
        self._settled_ns = time.time_ns() - RECENT_NS if tracks_mmap(str(self._source)) else 0
        if self._is_live:
            sync_file_system(str(self._source))
        sync_file_system(str(self._target))
        super().run(folders)

    def _entry(self, original: Name, status: os.stat_result, copy: Name, path: str) -> None:
        difference = self._difference(original, status, copy, path)
        if difference and not self._is_live:
            what = f"the copy of {str(self._source / path)[-500:]!r} is wrong"
            raise DiskError(what, why=difference, hint="nothing was deleted; check the new disk, and repeat the move")

    def _difference(self, original: Name, status: os.stat_result, copy: Name, path: str) -> str:
        if (found := copy.status()) is None:
            return "it is missing"
        if stat.S_ISDIR(status.st_mode) and stat.S_ISDIR(found.st_mode):
            with self._opened(original, status) as source, _opened(copy, found) as target:
                names = os.listdir(source)
                for name in names:
                    self._visit(Name(source, name), Name(target, name), f"{path}/{name}")
                if len(names) != len(os.listdir(target)):
                    return "it has other entries"
                is_equal = _metadata(status) == _metadata(found) and _attributes(source) == _attributes(target)
                return "" if is_equal else "its owner, mode, time or attributes differ"
        if _metadata(status) != _metadata(found):
            return "its type, size, owner, mode or time differs"
        shared = self._shared_name(status)
        if shared is not None and not ((linked := shared.status()) and os.path.samestat(linked, found)):
            return "it is not a hard link"
        if stat.S_ISREG(status.st_mode):
            return self._file_difference(original, status, copy, found)
        if _special_content(original, status) != _special_content(copy, found):
            return "its target differs"
        return "" if _attributes(original.path) == _attributes(copy.path) else "its attributes differ"

    def _file_difference(self, original: Name, status: os.stat_result, copy: Name, found: os.stat_result) -> str:
        if self._notes.has(status, found):
            self._advance(status.st_blocks * 512)
            return ""
        with self._opened(original, status) as source, _opened(copy, found) as target:
            if _attributes(source) != _attributes(target):
                return "its attributes differ"
            os.posix_fadvise(target, 0, 0, os.POSIX_FADV_DONTNEED)
            if not self._has_same_content(source, target, status.st_size):
                return "its content differs"
        if self._is_live and status.st_ctime_ns < self._settled_ns:
            self._notes.add(status, found)
        return ""

    def _has_same_content(self, source: int, target: int, size: int) -> bool:
        offset = 0
        while offset < size:
            starts = [start for each in (source, target) if (start := copying.next_data(each, offset)) is not None]
            if not starts:
                break
            offset = min(starts)
            block = os.pread(source, copying.READ_BYTES, offset)
            if not block or block != os.pread(target, copying.READ_BYTES, offset):
                return False
            offset += len(block)
            self._advance(len(block))
        return True


def _type(status: os.stat_result) -> int:
    return stat.S_IFMT(status.st_mode)


def _metadata(status: os.stat_result) -> tuple[int, ...]:
    size = status.st_size if stat.S_ISREG(status.st_mode) else 0
    return status.st_mode, status.st_uid, status.st_gid, status.st_mtime_ns, size


def _special_content(entry: Name, status: os.stat_result) -> str | int:
    """Return a link's target, or a device's number. Containers record a deleted file of their image as a device."""
    return os.readlink(entry.name, dir_fd=entry.parent) if stat.S_ISLNK(status.st_mode) else status.st_rdev


def _attributes(file: int | str) -> dict[str, bytes]:
    """Return the extended attributes, which include ACLs. The SELinux label is left to the new disk's policy."""
    follow = isinstance(file, int)
    try:
        names = os.listxattr(file, follow_symlinks=follow)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return {}
    return {name: os.getxattr(file, name, follow_symlinks=follow) for name in names if name != "security.selinux"}


def _set_metadata(file: int | str, wanted: os.stat_result, attributes: dict[str, bytes]) -> None:
    """Set what differs. `chown` clears set-id bits and capabilities, and an ACL changes the mode, so order matters."""
    follow = isinstance(file, int)
    found = os.stat(file, follow_symlinks=follow)  # noqa: PTH116
    if (found.st_uid, found.st_gid) != (wanted.st_uid, wanted.st_gid):
        os.chown(file, wanted.st_uid, wanted.st_gid, follow_symlinks=follow)
    present = _attributes(file)
    for name in present.keys() - attributes.keys():
        os.removexattr(file, name, follow_symlinks=follow)
    for name in sorted(attributes, reverse=True):  # `user.*` needs the write permission, which an ACL may take away
        if present.get(name) != attributes[name]:
            os.setxattr(file, name, attributes[name], follow_symlinks=follow)
    if not stat.S_ISLNK(wanted.st_mode):
        os.chmod(file, stat.S_IMODE(wanted.st_mode))
    if found.st_mtime_ns != wanted.st_mtime_ns:
        os.utime(file, ns=(wanted.st_atime_ns, wanted.st_mtime_ns), follow_symlinks=follow)


def _link(existing: Name, new: Name) -> None:
    os.link(existing.name, new.name, src_dir_fd=existing.parent, dst_dir_fd=new.parent, follow_symlinks=False)


def _remove(entry: Name, status: os.stat_result) -> None:
    if stat.S_ISDIR(status.st_mode):
        remove_tree(Path(entry.path))
    else:
        os.unlink(entry.name, dir_fd=entry.parent)
