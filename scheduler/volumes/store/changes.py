"""The changes of a store. Each is an assignment by inode number, so repeating a sequence of them is harmless."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

ROOT = 1
"""The inode number of the store's root directory."""

OWNER_MAX = 65535
TIME_MIN, TIME_MAX = -(1 << 63), (1 << 63) - 1
"""The range of a time, in nanoseconds since 1970."""


class Inode(NamedTuple):
    """All attributes of an inode. As a change, it creates the inode or replaces them.

    `size` does not affect the content. A truncation needs `SetLength` too, and a write past the end a new `size`.
    """

    number: int
    mode: int
    uid: int
    gid: int
    links: int
    size: int
    device: int
    accessed: int
    modified: int
    changed: int
    parent: int = 0
    """Of a directory; the root is its own parent."""
    target: bytes = b""
    """Of a symbolic link."""


new_inode: Callable[[tuple[int | bytes, ...]], Inode] = partial(tuple.__new__, Inode)
"""Makes an inode from all its fields, in half the time of the constructor."""


class SetName(NamedTuple):
    parent: int
    name: bytes
    inode: int


class RemoveName(NamedTuple):
    parent: int
    name: bytes


class SetXattr(NamedTuple):
    inode: int
    name: bytes
    value: bytes


class RemoveXattr(NamedTuple):
    inode: int
    name: bytes


class Write(NamedTuple):
    inode: int
    offset: int
    data: bytes


class SetLength(NamedTuple):
    """Discard the content from `length` on. It reads as zeros if the file grows again."""

    inode: int
    length: int


class DropInode(NamedTuple):
    """Delete an inode that has no name, with its extended attributes and content."""

    inode: int


class Comparison(NamedTuple):
    """The primary's digest of a range of rows, as of `position`. It changes nothing; each member compares its own."""

    position: int
    table: str
    after: tuple[int | bytes, ...]
    rows_max: int
    digest: int


type Change = Inode | SetName | RemoveName | SetXattr | RemoveXattr | Write | SetLength | DropInode | Comparison

KINDS = (Inode, SetName, RemoveName, SetXattr, RemoveXattr, Write, SetLength, DropInode, Comparison)
"""A frame names a kind by its index here, so only append."""
