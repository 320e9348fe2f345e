"""POSIX operations on inodes and names, as changes of the working copy.

The kernel has checked permissions, the types of the operands and cycles of directories, and holds their locks. Each
operation reads and checks everything before its first change, so a refusal or a damaged row changes nothing.

Source: POSIX.1-2024; rename(2), chown(2), xattr(7) and inode(7) of Linux.
"""

from __future__ import annotations

import errno
import os
from array import array
from stat import S_IFDIR, S_IFMT, S_IMODE, S_ISDIR, S_ISGID, S_ISUID, S_IXGRP
from time import time_ns
from typing import NamedTuple

from scheduler.volumes.filesystem.inode_set import InodeSet
from scheduler.volumes.filesystem.lookup_counts import LookupCounts
from scheduler.volumes.filesystem.space import FILE_BYTES, RESERVE_BYTES, Space
from scheduler.volumes.filesystem.working_copy import WorkingCopy
from scheduler.volumes.store.changes import Inode, RemoveName, RemoveXattr, SetName, SetXattr, new_inode

NAME_BYTES_MAX = 255
LINKS_MAX = 65_000
FILE_BYTES_MAX = 1 << 41
"""Every member's disk must be able to hold the file, and ext4 with small blocks ends at 4 TiB."""

XATTR_PREFIXES = (b"user.", b"trusted.", b"security.")
XATTR_LIST_BYTES_MAX = 65_536

ROW_BYTES = 512
"""Claimed for an inode or a name in meta.db."""

ORPHANS_PER_QUERY = 1024
FRESH_NS = 60 * 10**9
"""A sync of an older file does not make its deletion wait. A snapshot syncs all files, and `rm -r` would be slow."""


class Refusal(Exception):
    """An operation fails with an errno, and has changed nothing."""

    def __init__(self, number: int) -> None:
        self.errno = number


class NewFile(NamedTuple):
    mode: int
    owner: int
    group: int
    device: int = 0
    target: bytes = b""


class Attributes(NamedTuple):
    """The attributes to set. `None` keeps one."""

    mode: int | None = None
    owner: int | None = None
    group: int | None = None
    size: int | None = None
    accessed: int | None = None
    modified: int | None = None
    drops_privileges: bool = False


class Files:
    def __init__(self, copy: WorkingCopy, space: Space) -> None:
        self._copy = copy
        self._meta = copy.meta
        self._space = space
        self.lookups = LookupCounts()
        self._open_orphans: set[int] = set()
        self.closed_orphans = array("Q")
        """Inodes without a name or a reference of the kernel, which wait for `drop_orphan`."""
        self._synced, self._synced_fresh = InodeSet(), InodeSet()
        self._first_new = self._meta.next_inode  # an earlier primary may have synced the inodes before this one
        self.needs_commit = False
        """Set by an operation whose answer must wait like that of `fsync`. The server resets it."""
        after = 0
        while numbers := self._meta.orphans(ORPHANS_PER_QUERY, after):
            self.closed_orphans.extend(numbers)
            after = numbers[-1]

    # Names.

    def lookup(self, parent: int, name: bytes) -> Inode | None:
        if len(name) > NAME_BYTES_MAX:
            raise Refusal(errno.ENAMETOOLONG)
        number = self._copy.lookup(parent, name)
        return None if number is None else self._copy.inode(number)

    def _existing(self, parent: int, name: bytes) -> Inode:
        inode = self.lookup(parent, name)
        if inode is None:
            raise Refusal(errno.ENOENT)
        return inode

    def _require_unused(self, parent: int, name: bytes) -> None:
        if self.lookup(parent, name) is not None:
            raise Refusal(errno.EEXIST)

    def _require_removable(self, inode: Inode) -> None:
        if S_ISDIR(inode.mode) and self._meta.has_entries(inode.number):
            raise Refusal(errno.ENOTEMPTY)

    def create(self, parent: int, name: bytes, new: NewFile) -> Inode:
        directory = self._copy.inode(parent)
        self._require_unused(parent, name)
        inode = self._new_inode(directory, new, links=2 if S_ISDIR(new.mode) else 1)
        self._copy.change_name(SetName(parent, name, inode.number))
        self._touch_directory(directory, inode.changed, int(S_ISDIR(new.mode)))
        return inode

    def create_unnamed(self, parent: int, new: NewFile) -> Inode:
        """Create a file for O_TMPFILE."""
        inode = self._new_inode(self._copy.inode(parent), new, links=0)
        self._open_orphans.add(inode.number)
        return inode

    def _new_inode(self, directory: Inode, new: NewFile, links: int) -> Inode:
        mode, owner, group, device, target = new
        self._claim(2 * ROW_BYTES + len(target))
        if directory.mode & S_ISGID:
            group = directory.gid
            if S_ISDIR(mode):
                mode |= S_ISGID
        parent = directory.number if S_ISDIR(mode) else 0
        number, now = self._meta.allocate_inode(), time_ns()
        inode = new_inode((number, mode, owner, group, links, len(target), device, now, now, now, parent, target))
        self._copy.set_inode(inode)
        return inode

    def link(self, number: int, parent: int, name: bytes) -> Inode:
        inode, directory = self._copy.inode(number), self._copy.inode(parent)
        self._require_unused(parent, name)
        if inode.links >= LINKS_MAX:
            raise Refusal(errno.EMLINK)
        self._claim(ROW_BYTES)
        inode = inode._replace(links=inode.links + 1, changed=time_ns())
        self._copy.set_inode(inode)
        self._copy.change_name(SetName(parent, name, number))
        self._touch_directory(directory, inode.changed)
        self._open_orphans.discard(number)
        return inode

    def remove(self, parent: int, name: bytes) -> None:
        """Remove the name of a file, or an empty directory."""
        inode, directory = self._existing(parent, name), self._copy.inode(parent)
        self._require_removable(inode)
        now = time_ns()
        self._copy.change_name(RemoveName(parent, name))
        self._touch_directory(directory, now, -S_ISDIR(inode.mode))
        self._drop_link(inode, now)
        self.needs_commit |= inode.number in self._synced_fresh

    def rename(self, parent: int, name: bytes, new_parent: int, new_name: bytes, *, may_replace: bool) -> None:
        inode, replaced = self._existing(parent, name), self.lookup(new_parent, new_name)
        source, target = self._copy.inode(parent), self._copy.inode(new_parent)
        gained = int(S_ISDIR(inode.mode))
        if replaced is not None:
            if not may_replace:
                raise Refusal(errno.EEXIST)
            if replaced.number == inode.number:
                return
            self._require_removable(replaced)
        now = time_ns()
        self._copy.change_name(RemoveName(parent, name))
        self._move(inode, new_parent, new_name, now)
        if replaced is not None:
            self._drop_link(replaced, now)
            self.needs_commit |= replaced.number in self._synced
            gained -= S_ISDIR(replaced.mode)
        self._touch_directories(source, -S_ISDIR(inode.mode), target, gained, now)

    def exchange(self, parent: int, name: bytes, other_parent: int, other_name: bytes) -> None:
        inode, other = self._existing(parent, name), self._existing(other_parent, other_name)
        source, target = self._copy.inode(parent), self._copy.inode(other_parent)
        now = time_ns()
        self._move(inode, other_parent, other_name, now)
        self._move(other, parent, name, now)
        gained = S_ISDIR(inode.mode) - S_ISDIR(other.mode)
        self._touch_directories(source, -gained, target, gained, now)

    def _move(self, inode: Inode, parent: int, name: bytes, now: int) -> None:
        self._copy.change_name(SetName(parent, name, inode.number))
        self._copy.set_inode(inode._replace(changed=now, parent=parent if S_ISDIR(inode.mode) else 0))
        if inode.number in self._synced or inode.number < self._first_new:
            self.needs_commit = True

    def _drop_link(self, inode: Inode, now: int) -> None:
        links = 0 if S_ISDIR(inode.mode) else inode.links - 1
        self._copy.set_inode(inode._replace(links=links, changed=now))
        if links == 0 and inode.number in self.lookups:
            self._open_orphans.add(inode.number)
        elif links == 0:
            self.closed_orphans.append(inode.number)

    def _touch_directories(self, first: Inode, first_gain: int, second: Inode, second_gain: int, now: int) -> None:
        if first.number == second.number:
            self._touch_directory(first, now, first_gain + second_gain)
        else:
            self._touch_directory(first, now, first_gain)
            self._touch_directory(second, now, second_gain)

    def _touch_directory(self, directory: Inode, now: int, subdirectories_gained: int = 0) -> None:
        number, mode, owner, group, links, size, device, accessed, _, _, parent, _ = directory
        links = max(2, links + subdirectories_gained)
        self._copy.set_inode(
            new_inode((number, mode, owner, group, links, size, device, accessed, now, now, parent, b""))
        )

    # References.

    def forget(self, number: int, lookups: int) -> None:
        if self.lookups.forget(number, lookups) and number in self._open_orphans:
            self._open_orphans.remove(number)
            self.closed_orphans.append(number)

    def drop_orphan(self) -> None:
        number = self.closed_orphans.pop()
        self._synced.discard(number)
        self._synced_fresh.discard(number)
        self._copy.drop_inode(number)

    def sync(self, number: int) -> None:
        """Wait for a commit now, and when the file is deleted or renamed: SQLite commits by deleting its journal."""
        if time_ns() - self._copy.inode(number).changed < FRESH_NS:
            self._synced_fresh.add(number)
        self._synced.add(number)
        self.needs_commit = True

    # Content and attributes.

    def read(self, number: int, offset: int, size: int) -> bytes | bytearray:
        size = min(size, self._copy.inode(number).size - offset)
        return self._copy.read(number, offset, size) if size > 0 else b""

    def write(self, number: int, offset: int, data: bytes, *, is_mapped: bool) -> None:
        """Write at an offset. Pages from `mmap` may use half of the reserve, because a refusal would discard them."""
        _, mode, owner, group, links, size, device, accessed, _, _, _, _ = self._copy.inode(number)
        length = len(data)
        if offset + length > FILE_BYTES_MAX:
            raise Refusal(errno.EFBIG)
        if offset < size:
            self._copy.check_block(number, offset)
            self._copy.check_block(number, offset + length)
        needed = length if offset == size > 0 else length + FILE_BYTES
        self._claim(needed, RESERVE_BYTES // 2 if is_mapped else 0)
        size, now = max(size, offset + length), time_ns()
        self._copy.write(number, offset, data)
        self._copy.set_inode(new_inode((number, mode, owner, group, links, size, device, accessed, now, now, 0, b"")))

    def allocate(self, number: int, offset: int, length: int, *, keeps_size: bool) -> None:
        """Extend a file if the disk has room for it now. Nothing is reserved."""
        size, end = self._copy.inode(number).size, offset + length
        if end > FILE_BYTES_MAX:
            raise Refusal(errno.EFBIG)
        if end <= size:
            return
        if end - max(offset, size) > self._space.measure()[1]:
            raise Refusal(errno.ENOSPC)
        if not keeps_size:
            self.set_attributes(number, Attributes(size=end))

    def set_attributes(self, number: int, wanted: Attributes) -> Inode:
        _, mode, owner, group, links, size, device, accessed, modified, _, parent, target = self._copy.inode(number)
        now = time_ns()
        if wanted.size is not None:
            if wanted.size > FILE_BYTES_MAX:
                raise Refusal(errno.EFBIG)
            if wanted.size < size:
                self._copy.check_block(number, wanted.size)
                self._copy.shorten(number, wanted.size)
            size, modified = wanted.size, now
        if wanted.drops_privileges:
            mode = _without_privileges(mode)
        if wanted.mode is not None:
            mode = S_IFMT(mode) | S_IMODE(wanted.mode)
        if wanted.owner is not None:
            owner = wanted.owner
        if wanted.group is not None:
            group = wanted.group
        if wanted.accessed is not None:
            accessed = wanted.accessed
        if wanted.modified is not None:
            modified = wanted.modified
        inode = new_inode((number, mode, owner, group, links, size, device, accessed, modified, now, parent, target))
        self._copy.set_inode(inode)
        return inode

    # Extended attributes.

    def xattr(self, number: int, name: bytes) -> bytes:
        _require_supported(name)
        value = self._meta.xattr(number, name)
        if value is None:
            raise Refusal(errno.ENODATA)
        return value

    def xattr_list(self, number: int) -> bytes:
        """Return the names, each followed by a NUL."""
        return b"".join(name + b"\0" for name in self._meta.xattr_names(number) if name.startswith(XATTR_PREFIXES))

    def set_xattr(self, number: int, name: bytes, value: bytes, flags: int) -> None:
        _require_supported(name)
        inode = self._copy.inode(number)
        if self._meta.xattr(number, name) is not None:
            if flags & os.XATTR_CREATE:
                raise Refusal(errno.EEXIST)
        elif flags & os.XATTR_REPLACE:
            raise Refusal(errno.ENODATA)
        elif len(self.xattr_list(number)) + len(name) >= XATTR_LIST_BYTES_MAX:
            raise Refusal(errno.ENOSPC)
        self._claim(ROW_BYTES + len(value))
        self._copy.set_xattr(SetXattr(number, name, value))
        self._copy.set_inode(inode._replace(changed=time_ns()))

    def remove_xattr(self, number: int, name: bytes) -> None:
        inode = self._copy.inode(number)
        self.xattr(number, name)
        self._copy.change_name(RemoveXattr(number, name))
        self._copy.set_inode(inode._replace(changed=time_ns()))

    def _claim(self, size: int, reserve_allowed: int = 0) -> None:
        if not self._space.has_room(size - reserve_allowed):
            raise Refusal(errno.ENOSPC)
        self._space.claim(size)


def _without_privileges(mode: int) -> int:
    """Clear the set-user-ID bit of a file, and its set-group-ID bit if the group may execute it."""
    if S_IFMT(mode) == S_IFDIR:
        return mode
    return mode & ~(S_ISUID | S_ISGID) if mode & S_IXGRP else mode & ~S_ISUID


def _require_supported(xattr_name: bytes) -> None:
    if not xattr_name.startswith(XATTR_PREFIXES):
        raise Refusal(errno.EOPNOTSUPP)
    if xattr_name in XATTR_PREFIXES:
        raise Refusal(errno.EINVAL)
