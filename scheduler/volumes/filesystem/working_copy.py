"""The store as the app sees it: its committed state, and the changes that are not committed yet."""

from __future__ import annotations

import os
from collections import deque

from mesh.errors import DamagedError
from scheduler.volumes.filesystem.pending_content import PendingContent
from scheduler.volumes.store.changes import (
    Change,
    DropInode,
    Inode,
    RemoveName,
    RemoveXattr,
    SetLength,
    SetName,
    SetXattr,
    Write,
)
from scheduler.volumes.store.checksums import BLOCK_BYTES
from scheduler.volumes.store.data_files import path_of
from scheduler.volumes.store.store import Store

CACHED_INODES_MAX = 2048
MERGED_BYTES_MAX = 64 << 10
CHANGE_BYTES = 128
"""More than a frame needs for a change, apart from its names and data."""


class WorkingCopy:
    """Collects the changes of the next frame.

    Names and extended attributes go into the store's open transaction at once. An inode goes there when the frame is
    cut, so that many writes to a file set it once. Content stays in memory until its frame is committed.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self.meta = store.meta
        self._cached: dict[int, Inode] = {}
        self._changed_inodes: dict[int, Inode] = {}
        self._changes: list[Change] = []
        self._content = PendingContent()
        self._content_inodes: list[int] = []  # one for each write and truncation in `_changes`
        self._uncommitted: deque[tuple[int, list[int]]] = deque()  # those lists, after the positions of their frames
        self._checked_block = (0, 0)  # since the last frame
        self._absent_name = (0, b"")
        self.pending_bytes = 0
        """The size of the next frame at most. It grows with every change."""

    def inode(self, number: int) -> Inode:
        """Return an inode that a name or the kernel refers to."""
        inode = self._changed_inodes.get(number) or self._cached.get(number)
        if inode is not None:
            return inode
        inode = self.meta.inode(number)
        if inode is None:
            raise DamagedError(f"cannot read {self.meta.path}", why=f"inode {number} is missing")
        if len(self._cached) >= CACHED_INODES_MAX:
            self._cached.clear()
        self._cached[number] = inode
        return inode

    def lookup(self, parent: int, name: bytes) -> int | None:
        """Return a name's inode. The kernel looks a name up before it creates it, so the last miss is remembered."""
        if (parent, name) == self._absent_name:
            return None
        number = self.meta.lookup(parent, name)
        if number is None:
            self._absent_name = (parent, name)
        return number

    def read(self, number: int, offset: int, size: int) -> bytes | bytearray:
        """Return exactly `size` bytes of a file."""
        committed = self._store.read(number, offset, size)
        if number not in self._content:
            return committed.ljust(size, b"\0")
        content = bytearray(size)
        content[: len(committed)] = committed
        self._content.overlay(number, offset, content)
        return content

    def check_block(self, number: int, offset: int) -> None:
        """Raise DamagedError if an offset is inside a damaged block. After a change there, no repair would fit."""
        block, within = divmod(offset, BLOCK_BYTES)
        if within and (number, block) != self._checked_block:
            self._store.content.check_block(number, block)
            self._checked_block = (number, block)

    def stored_bytes(self, number: int) -> int:
        """Return the disk space of a file's committed content."""
        try:
            return os.stat(path_of(self._store.content.files.folder, number)).st_blocks * 512  # noqa: PTH116
        except FileNotFoundError:
            return 0

    def set_inode(self, inode: Inode) -> None:
        self._changed_inodes[inode.number] = inode
        self.pending_bytes += CHANGE_BYTES + len(inode.target)

    def change_name(self, change: SetName | RemoveName | RemoveXattr) -> None:
        self._absent_name = (0, b"")
        self._add_metadata(change, len(change.name))

    def set_xattr(self, change: SetXattr) -> None:
        self._add_metadata(change, len(change.name) + len(change.value))

    def drop_inode(self, number: int) -> None:
        self._changed_inodes.pop(number, None)
        self._cached.pop(number, None)
        self._add_metadata(DropInode(number), 0)

    def _add_metadata(self, change: Change, size: int) -> None:
        self.pending_bytes += CHANGE_BYTES + size
        self._changes.append(change)
        self.meta.apply(change)

    def write(self, number: int, offset: int, data: bytes) -> None:
        """Write, as part of the previous change if this continues it. Every member then makes one system call less."""
        last = self._changes[-1] if self._changes else None
        if type(last) is Write and _continues(last, number, offset, len(data)):
            self.pending_bytes += len(data)
            self._changes[-1] = merged = Write(number, last.offset, last.data + data)
            self._content.replace_newest(merged)
        else:
            self._add_content(Write(number, offset, data), len(data))

    def shorten(self, number: int, length: int) -> None:
        self._add_content(SetLength(number, length), 0)

    def _add_content(self, change: Write | SetLength, size: int) -> None:
        self.pending_bytes += CHANGE_BYTES + size
        self._changes.append(change)
        self._content.add(change)
        self._content_inodes.append(change.inode)

    def take_changes(self, position: int) -> list[Change]:
        """Return the changes since the last call, which become the frame at `position`."""
        changes, inodes = self._changes, self._changed_inodes
        self.meta.set_inodes(inodes)
        changes += inodes.values()
        self._cached.update(inodes)
        if len(self._cached) > CACHED_INODES_MAX:
            self._cached.clear()
        self._uncommitted.append((position, self._content_inodes))
        self._changes, self._changed_inodes, self._content_inodes = [], {}, []
        self.pending_bytes, self._checked_block = 0, (0, 0)
        return changes

    def committed(self, position: int) -> None:
        """Free the content of the frames up to `position`, which the store now has."""
        while self._uncommitted and self._uncommitted[0][0] <= position:
            for number in self._uncommitted.popleft()[1]:
                self._content.remove_oldest(number)


def _continues(write: Write, number: int, offset: int, size: int) -> bool:
    length = len(write.data)
    return write.inode == number and write.offset + length == offset and length + size <= MERGED_BYTES_MAX
